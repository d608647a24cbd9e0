//! Joins the lanes of an incident into the model of one run.

use super::Incident;
use super::lane::{Lane, LaneState, PeerMessage};
use crate::page::picture::model::{
    EventKind, MessageFate, Micros, PageModel, RoleChange, RunModel, SECOND, ShownCall, ShownEvent,
    ShownFault, ShownMessage, ShownRole,
};
use crate::page::picture::{reasons, verdict, words};
use crate::run::{Clue, Role};
use jiff::Timestamp;
use keel_core::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// A send and an arrival that are further apart are not taken for one message.
const TRANSIT_MAX: Micros = 60 * SECOND;

/// The members, in the order of the page.
struct Rows(Vec<NodeId>);

impl Rows {
    fn of(&self, id: NodeId) -> usize {
        self.0.iter().position(|it| *it == id).expect("each member that appears has a row")
    }
}

pub(super) fn page_model(incident: &Incident) -> PageModel {
    let rows = rows(incident);
    let members = rows.0.iter().map(|id| label(incident, *id)).collect();
    let mut run = RunModel { server: String::from("keel"), members, ..RunModel::default() };
    let mut clues = Vec::new();
    for (id, lane) in &incident.lanes {
        add_lane(&mut run, rows.of(*id), lane, &rows);
        clues.extend(lane.clues.items.iter().map(|(at, clue)| (*at, rows.of(*id), *clue)));
        clues.extend(
            lane.handovers.items.iter().map(|(at, by)| (*at, rows.of(*by), Clue::Handover)),
        );
    }
    reasons::explain(&mut run.roles, clues, &run.members);
    let [begin, end] = [run.roles.first(), run.roles.last()].map(|it| it.map_or(0, |it| it.at));
    run.time = begin..end.max(begin.saturating_add(1));
    // A lane that only ends with the window has no reason to.
    run.roles.retain(|change| change.role != ShownRole::Down || change.reason.is_some());
    run.messages = messages(&incident.lanes, &rows);
    run.figures = figures(&run);
    PageModel {
        title: format!(
            "{} of {} members, from {}",
            incident.lanes.len(),
            rows.0.len(),
            date(begin)
        ),
        platform: "recorded",
        headline: verdict::describe(&run),
        remarks: remarks(incident),
        scenario: None,
        has_dates: true,
        runs: vec![run],
    }
}

fn add_lane(run: &mut RunModel, member: usize, lane: &Lane, rows: &Rows) {
    let name = &run.members[member];
    let names = rows.0.iter().zip(&run.members).map(|(id, it)| (id.to_string(), &**it)).collect();
    run.roles.extend(lane.roles.items.iter().map(|(at, LaneState { role, term, reason })| {
        let role = match *role {
            Role::Down => ShownRole::Down,
            Role::Suspended => ShownRole::Suspended,
            Role::WithoutLeader => ShownRole::WithoutLeader,
            Role::Follows(leader) => ShownRole::Follows(Some(rows.of(leader))),
            Role::Leads => ShownRole::Leads,
        };
        RoleChange { at: *at, member, role, term: *term, reason: reason.clone() }
    }));
    run.events.extend(lane.events.items.iter().map(|(at, text)| {
        let text = format!("{name} {}", words::with_names(text, &names));
        ShownEvent { at: *at, kind: EventKind::Note, text }
    }));
    let stall = |it: &ShownFault| ShownFault { text: format!("{name} {}", it.text), ..it.clone() };
    run.faults.extend(lane.stalls.items.iter().map(|(_, it)| stall(it)));
    let requests = lane.requests.items.iter();
    run.calls.extend(requests.map(|(_, it)| ShownCall { member: Some(member), ..it.clone() }));
    run.commits.extend(lane.commits.items.iter().map(|(at, commit)| (*at, member, *commit)));
    run.summary.append(&lane.summary);
    let complete_from = |dropped: Option<Micros>| dropped.map_or(0, |at| at + 1);
    run.calls_from = run.calls_from.max(complete_from(lane.requests.dropped_until));
    let dropped = lane.sent.dropped_until.max(lane.received.dropped_until);
    run.messages_from =
        run.messages_from.max(complete_from(dropped.max(lane.commits.dropped_until)));
}

fn figures(run: &RunModel) -> Vec<(&'static str, String)> {
    let (failed, served) = (run.summary.total(true), run.summary.total(false));
    let mut figures = vec![
        ("calls", words::count(failed.count + served.count)),
        ("failed", words::count(failed.count)),
    ];
    figures
        .extend((served.count > 0).then(|| ("slowest served", words::span(&(0..served.longest)))));
    figures
}

fn date(at: Micros) -> String {
    let date = i64::try_from(at / SECOND).ok().and_then(|it| Timestamp::from_second(it).ok());
    date.unwrap_or_default().to_string()
}

/// Every member that appears, also one that was removed since, by name.
fn rows(Incident { lanes, names, .. }: &Incident) -> Rows {
    let mut ids: BTreeSet<NodeId> = lanes.keys().chain(names.keys()).copied().collect();
    for lane in lanes.values() {
        ids.extend(lane.sent.items.iter().chain(&lane.received.items).map(|(_, it)| it.peer));
        ids.extend(lane.roles.items.iter().filter_map(|(_, state)| leader(state.role)));
        ids.extend(lane.handovers.items.iter().map(|(_, by)| *by));
    }
    let mut ids = Vec::from_iter(ids);
    ids.sort_by_key(|id| names.get(id));
    Rows(ids)
}

/// A member's name, with its id where that does not tell it apart: a replacement takes the same name.
fn label(Incident { names, .. }: &Incident, id: NodeId) -> String {
    match names.get(&id).filter(|name| !name.is_empty()) {
        Some(name) if names.values().filter(|it| *it == name).count() == 1 => {
            name.escape_debug().to_string()
        }
        Some(name) => format!("{}/{id}", name.escape_debug()),
        None => id.to_string(),
    }
}

fn leader(role: Role) -> Option<NodeId> {
    if let Role::Follows(leader) = role { Some(leader) } else { None }
}

fn remarks(incident: &Incident) -> Vec<String> {
    let dropped = |lane: &Lane| {
        [lane.roles.dropped_until, lane.stalls.dropped_until, lane.events.dropped_until]
    };
    let dropped = incident.lanes.values().flat_map(dropped).flatten().max().map(|at| {
        format!("Events before {} are incomplete. Use `--until-time` to see them.", date(at))
    });
    incident.failures.iter().map(|why| format!("Missing: {why}")).chain(dropped).collect()
}

/// Messages have no ids, so an arrival is paired with the equal send that is nearest in time. That
/// may be a later one, since the clocks of two machines differ.
fn messages(lanes: &BTreeMap<NodeId, Lane>, rows: &Rows) -> Vec<ShownMessage> {
    let mut sends: BTreeMap<_, BTreeSet<(Micros, usize)>> = BTreeMap::new();
    for (id, lane) in lanes {
        for (number, (at, PeerMessage { peer, kind, text })) in lane.sent.items.iter().enumerate() {
            sends.entry((*id, *peer, *kind, text)).or_default().insert((*at, number));
        }
    }
    let mut messages = Vec::new();
    let mut add = |(from, to, kind, text): (_, _, _, &String), sent, fate| {
        let (from, to) = (rows.of(from), rows.of(to));
        messages.push(ShownMessage { sent, from, to, kind, text: text.clone(), fate });
    };
    for (id, lane) in lanes {
        for (at, PeerMessage { peer, kind, text }) in &lane.received.items {
            let message = (*peer, *id, *kind, text);
            let sent = sends.get_mut(&message).and_then(|dates| take_nearest(dates, *at));
            add(message, sent.unwrap_or(*at), MessageFate::Arrives(*at));
        }
    }
    for (message @ (_, to, ..), dates) in sends {
        for (at, _) in dates {
            let is_lost = lanes.get(&to).is_some_and(|lane| lane.has_arrivals_at(at));
            add(message, at, if is_lost { MessageFate::Lost } else { MessageFate::Unknown });
        }
    }
    messages
}

fn take_nearest(dates: &mut BTreeSet<(Micros, usize)>, at: Micros) -> Option<Micros> {
    let neighbours = [dates.range(..(at, 0)).next_back(), dates.range((at, 0)..).next()];
    let nearest = *neighbours.into_iter().flatten().min_by_key(|(date, _)| date.abs_diff(at))?;
    (nearest.0.abs_diff(at) <= TRANSIT_MAX && dates.remove(&nearest)).then_some(nearest.0)
}
