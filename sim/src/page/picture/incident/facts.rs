//! The lanes of an incident as the page's data.

use super::Incident;
use super::lane::{ClientRequest, DETAILS_MAX, EVENTS_MAX, Lane, Micros, PeerMessage};
use crate::page::picture::facts::role_name;
use crate::page::picture::words::KINDS;
use crate::run::Role;
use keel_core::NodeId;
use keel_host::format_timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A send and an arrival that are further apart are not taken for one message.
const TRANSIT_MAX: Micros = 60_000_000;

/// Places dates and members on the page.
struct Axes {
    begin: Micros,
    ids: Vec<NodeId>,
}

impl Axes {
    fn millis(&self, at: Micros) -> f64 {
        (at as f64 - self.begin as f64) / 1000.0
    }

    fn row(&self, id: NodeId) -> Option<usize> {
        self.ids.iter().position(|it| *it == id)
    }
}

pub(super) fn facts(incident: &Incident) -> Value {
    let lanes = &incident.lanes;
    let dates = || lanes.values().flat_map(|lane| &lane.roles.items).map(|(at, _)| *at);
    let (begin, end) = (dates().min().unwrap_or(0), dates().max().unwrap_or(0));
    let axes = Axes { begin, ids: members(incident) };
    let (recorded, all) = (lanes.len(), axes.ids.len());
    json!({
        "title": format!("Recordings of {recorded} of {all} members, {} to {}", date(begin), date(end)),
        "why": omissions(incident).join("\n"),
        "broken": null,
        "epoch": begin,
        "lasted": axes.millis(end.max(begin.saturating_add(1))),
        "members": all,
        "ids": axes.ids.iter().map(NodeId::to_string).collect::<Vec<_>>(),
        "names": axes.ids.iter().map(|id| label(incident, *id)).collect::<Vec<_>>(),
        "clients": all,
        "kinds": KINDS,
        "story": events(incident, &axes),
        "faults": [],
        "stands": lanes.iter().flat_map(|(id, lane)| states(*id, lane, &axes)).collect::<Vec<_>>(),
        "parcels": messages(lanes, &axes),
        "operations": lanes.iter().flat_map(|(id, lane)| requests(*id, lane, &axes)).collect::<Vec<_>>(),
    })
}

fn date(at: Micros) -> String {
    format_timestamp(Duration::from_micros(at))
}

/// Every member that appears, also one that was removed since, by name.
fn members(Incident { lanes, names, .. }: &Incident) -> Vec<NodeId> {
    let mut ids: BTreeSet<NodeId> = lanes.keys().chain(names.keys()).copied().collect();
    for lane in lanes.values() {
        ids.extend(lane.sent.items.iter().chain(&lane.received.items).map(|(_, it)| it.peer));
        ids.extend(lane.roles.items.iter().filter_map(|(_, state)| leader(state.role)));
    }
    let mut ids = Vec::from_iter(ids);
    ids.sort_by_key(|id| names.get(id));
    ids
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

fn omissions(incident: &Incident) -> Vec<String> {
    let dropped = incident.lanes.values().filter_map(Lane::dropped_until).max().map(|at| {
        format!(
            "Incomplete before {}: a page keeps the last {DETAILS_MAX} requests, {DETAILS_MAX} messages \
             each way and {EVENTS_MAX} events of a member. Use --until-time to see earlier ones.",
            date(at)
        )
    });
    incident.failures.iter().map(|why| format!("Missing: {why}")).chain(dropped).collect()
}

/// Lines as in the simulator's log of events.
fn events(incident: &Incident, axes: &Axes) -> Vec<String> {
    let mut events = Vec::new();
    for (id, lane) in &incident.lanes {
        events.extend(lane.events.items.iter().map(|(at, text)| (*at, id, text)));
    }
    events.sort_by_key(|(at, ..)| *at);
    let names: BTreeMap<_, _> =
        axes.ids.iter().map(|id| (id.to_string(), label(incident, *id))).collect();
    let name = |word: &str| {
        let id = word.trim_end_matches(',');
        names.get(id).map_or_else(|| word.to_owned(), |name| word.replacen(id, name, 1))
    };
    let line = |(at, id, text)| {
        let words: Vec<_> = format!("{id} {text}").split(' ').map(name).collect();
        format!("{:.6} {}", axes.millis(at) / 1000.0, words.join(" "))
    };
    events.into_iter().map(line).collect()
}

fn states(id: NodeId, lane: &Lane, axes: &Axes) -> impl Iterator<Item = Value> {
    let mut states: Vec<_> = lane.samples.items.iter().chain(&lane.roles.items).collect();
    states.sort_by_key(|(at, _)| *at);
    states.into_iter().map(move |(at, state)| {
        let leader = leader(state.role).and_then(|id| axes.row(id)).map_or(0, |row| row + 1);
        let role = role_name(state.role);
        json!([axes.millis(*at), axes.row(id), role, state.term, state.commit, leader])
    })
}

fn requests(id: NodeId, lane: &Lane, axes: &Axes) -> impl Iterator<Item = Value> {
    lane.requests.items.iter().map(move |(begun, ClientRequest { text, ended, result })| {
        let (outcome, response) = match result {
            Some(Ok(response)) => ("done", response.as_str()),
            Some(Err(refusal)) => ("refused", refusal.as_str()),
            None => ("unknown", "no response"),
        };
        let row = axes.row(id);
        json!([axes.millis(*begun), axes.millis(*ended), row, text, response, outcome, row])
    })
}

/// Messages have no ids, so an arrival is paired with the equal send that is nearest in time. That
/// may be a later one, since the clocks of two machines differ.
fn messages(lanes: &BTreeMap<NodeId, Lane>, axes: &Axes) -> Vec<Value> {
    let mut sends: BTreeMap<_, BTreeSet<(Micros, usize)>> = BTreeMap::new();
    for (id, lane) in lanes {
        for (number, (at, PeerMessage { peer, kind, text })) in lane.sent.items.iter().enumerate() {
            sends.entry((*id, *peer, *kind, text)).or_default().insert((*at, number));
        }
    }
    let mut messages = Vec::new();
    let mut add = |(from, to, kind, text), sent, arrived: Option<Micros>, fate| {
        let (sent, arrived) = (axes.millis(sent), arrived.map(|at| axes.millis(at)));
        messages.push(json!([sent, arrived, axes.row(from), axes.row(to), kind, fate, text]));
    };
    for (id, lane) in lanes {
        for (at, PeerMessage { peer, kind, text }) in &lane.received.items {
            let message = (*peer, *id, *kind, text);
            let sent = sends.get_mut(&message).and_then(|dates| take_nearest(dates, *at));
            add(message, sent.unwrap_or(*at), Some(*at), "arrives");
        }
    }
    for (message @ (_, to, ..), dates) in sends {
        for (at, _) in dates {
            let is_lost = lanes.get(&to).is_some_and(|lane| lane.has_arrivals_at(at));
            add(message, at, None, if is_lost { "lost" } else { "receiver not recorded" });
        }
    }
    messages
}

fn take_nearest(dates: &mut BTreeSet<(Micros, usize)>, at: Micros) -> Option<Micros> {
    let neighbours = [dates.range(..(at, 0)).next_back(), dates.range((at, 0)..).next()];
    let nearest = *neighbours.into_iter().flatten().min_by_key(|(date, _)| date.abs_diff(at))?;
    (nearest.0.abs_diff(at) <= TRANSIT_MAX && dates.remove(&nearest)).then_some(nearest.0)
}
