//! The model of a run that has left a [`Timeline`].

use super::logs::MemberLogs;
use super::model::{
    EventKind, MILLISECOND, MessageFate, Micros, RoleChange, RunModel, ShownCall, ShownEvent,
    ShownMessage, ShownRole, micros,
};
use super::reasons::{self, TimedClue};
use super::{faults, words};
use crate::language::Action;
use crate::machine::member::number;
use crate::run::history::{Operation, Outcome};
use crate::run::{
    Clue, Delivery, MeasuredCall, MessageContent, Role, SentMessage, Timeline, is_served,
};
use keel_core::raft::Body;
use std::collections::BTreeSet;
use tonic::Code;

/// The end of a process and its cause are dated at most this far apart, and on turmoil in either order.
const AT_ONCE: Micros = 200 * MILLISECOND;

/// `told` are the events that the driver has logged.
pub(super) fn run_model(
    timeline: &Timeline,
    names: Vec<impl Into<String>>,
    told: Vec<(Micros, &str)>,
    show_values: bool,
) -> RunModel {
    let members = Vec::from_iter(names.into_iter().map(Into::into));
    let logs = MemberLogs::of(timeline, members.len());
    let mut run = RunModel {
        time: 0..micros(timeline.end).max(1),
        measured_from: micros(timeline.measured_from),
        quiet: timeline.quiet.map(micros),
        longest_gap: timeline.longest_gap.as_ref().map(|gap| micros(gap.start)..micros(gap.end)),
        faults: faults::of_actions(timeline),
        roles: roles(timeline, &logs, members.len()),
        commits: timeline
            .member_states
            .iter()
            .map(|it| (micros(it.at), it.member, it.commit))
            .collect(),
        calls: calls(timeline, members.len(), show_values),
        messages: timeline.sent_messages.iter().map(message).collect(),
        events: logs.events(&members),
        members,
        ..RunModel::default()
    };
    if timeline.actions.is_empty() {
        run.faults.extend(logs.injected_faults(&run.members));
    }
    run.messages.retain(|it| it.from.max(it.to) < run.members.len());
    run.calls.iter().for_each(|call| run.summary.add(&call.time, call.has_failed));
    explain_processes(&mut run, timeline, &told);
    reasons::explain(&mut run.roles, clues(timeline, &logs, run.members.len()), &run.members);
    run.events.extend(notes(timeline, &told, show_values));
    run
}

fn roles(timeline: &Timeline, logs: &MemberLogs, members: usize) -> Vec<RoleChange> {
    if timeline.member_states.is_empty() {
        return (0..members).flat_map(|member| logs.roles(member, timeline)).collect();
    }
    let (mut last, mut roles) = (vec![None; members], Vec::new());
    for state in timeline.member_states.iter().filter(|state| state.member < members) {
        let role = match state.role {
            Role::Down => ShownRole::Down,
            Role::Suspended => ShownRole::Suspended,
            Role::WithoutLeader => ShownRole::WithoutLeader,
            Role::Follows(id) => ShownRole::Follows(Some(number(id)).filter(|it| *it < members)),
            Role::Leads => ShownRole::Leads,
        };
        let (at, member, term) = (micros(state.at), state.member, state.term);
        if last[member].replace((role, term)) != Some((role, term)) {
            roles.push(RoleChange { at, member, role, term, reason: None });
        }
    }
    roles
}

/// A process ends or stands still because of an action, or for a reason that the driver has told.
fn explain_processes(run: &mut RunModel, timeline: &Timeline, told: &[(Micros, &str)]) {
    let mut started = vec![None; run.members.len()];
    for change in &mut run.roles {
        let since = match change.role {
            ShownRole::Down => started[change.member].take(),
            _ => Some(*started[change.member].get_or_insert(change.at)),
        };
        let (Some(since), ShownRole::Down | ShownRole::Suspended) = (since, change.role) else {
            continue;
        };
        let name = &run.members[change.member];
        change.reason = causing_action(change, since, timeline)
            .map(|action| format!("`{action}`"))
            .or_else(|| told_ending(change.at, name, told));
    }
}

fn causing_action<'a>(
    change: &RoleChange,
    started: Micros,
    timeline: &'a Timeline,
) -> Option<&'a Action> {
    let before = timeline.actions.partition_point(|(at, _)| micros(*at) <= change.at + AT_ONCE);
    let actions =
        timeline.actions[..before].iter().rev().take_while(|(at, _)| micros(*at) >= started);
    let actions = actions.filter(|(_, it)| it.these.contains(&change.member));
    actions.map(|(_, it)| &it.action).find(|action| match action {
        Action::Pause(..) => change.role == ShownRole::Suspended,
        Action::Kill(_) | Action::PowerOff(_) | Action::WipeDisk(_) => {
            change.role == ShownRole::Down
        }
        _ => is_graceful_stop(action) && change.role == ShownRole::Down,
    })
}

fn is_graceful_stop(action: &Action) -> bool {
    matches!(action, Action::Stop(_) | Action::Restart(_) | Action::RestartWith(..))
}

fn told_ending(at: Micros, name: &str, told: &[(Micros, &str)]) -> Option<String> {
    const ENDINGS: [&str; 6] =
        ["ends:", "has ended", "stops:", "leaves", "loses its power", "is struck"];
    let near = &told[told.partition_point(|(logged, _)| logged + AT_ONCE < at)..];
    let near = near.iter().take_while(|(logged, _)| *logged <= at);
    let mut about = near.filter_map(|(_, text)| text.strip_prefix(name)?.strip_prefix(' '));
    let ending = about.find(|text| ENDINGS.iter().any(|ending| text.starts_with(ending)))?;
    Some(format!("it {}", words::without_quotations(ending)))
}

fn clues(timeline: &Timeline, logs: &MemberLogs, members: usize) -> Vec<TimedClue> {
    let mut clues = Vec::from_iter(logs.clues());
    clues.extend(timeline.clues.iter().map(|(at, member, clue)| (micros(*at), *member, *clue)));
    let hands_over = |sent: &&SentMessage| matches!(&sent.what, MessageContent::Message(it) if it.body == Body::TimeoutNow);
    let handovers = timeline.sent_messages.iter().filter(hands_over);
    clues.extend(handovers.map(|sent| (micros(sent.at), sent.from, Clue::Handover)));
    for (at, resolved) in &timeline.actions {
        if matches!(resolved.action, Action::MoveLeader(_)) {
            let others = (0..members).filter(|member| !resolved.these.contains(member));
            clues.extend(others.map(|member| (micros(*at), member, Clue::Asked)));
        } else if is_graceful_stop(&resolved.action) {
            clues
                .extend(resolved.these.iter().map(|member| (micros(*at), *member, Clue::Stopping)));
        }
    }
    clues
}

/// The driver's events, apart from those that the page knows better: actions, elections and the verdict.
fn notes(timeline: &Timeline, told: &[(Micros, &str)], show_values: bool) -> Vec<ShownEvent> {
    let actions = timeline.actions.iter().map(|(_, it)| it.to_string());
    let actions = BTreeSet::from_iter(actions);
    let note = |(at, text): &(Micros, &str)| {
        let text = match text.trim_start_matches("-- ") {
            "quiet" => "all faults end",
            text if actions.contains(text) || text == "ok" || text.starts_with("broken ") => {
                return None;
            }
            text if text.contains(" leads in term ") || text.contains(" became leader ") => {
                return None;
            }
            text => text,
        };
        let text = if show_values { text.to_owned() } else { words::without_quotations(text) };
        Some(ShownEvent { at: *at, kind: EventKind::Note, text })
    };
    told.iter().filter_map(note).collect()
}

/// The calls of the clients, in the order of [`operation_numbers`].
fn calls(timeline: &Timeline, members: usize, show_values: bool) -> Vec<ShownCall> {
    let shown = |call: MeasuredCall| {
        let operation = call.operation.and_then(|number| timeline.operations.get(number));
        let response = match (operation.and_then(|it| it.end.as_ref()), call.code) {
            (_, Code::DeadlineExceeded) => String::from("no response in time"),
            (Some((_, outcome)), _) => words::outcome(outcome, show_values),
            (None, Code::Ok) => String::from("done"),
            (None, code) => format!("refused: {code:?}"),
        };
        ShownCall {
            time: micros(call.time.start)..micros(call.time.end),
            member: call.member.filter(|member| *member < members),
            request: operation.map_or(String::from("put"), |it| words::call(&it.call, show_values)),
            response,
            has_failed: !is_served(call.code),
            mark: None,
        }
    };
    all_calls(timeline).map(shown).collect()
}

/// For each call of the model, its number in the history.
pub(super) fn operation_numbers(timeline: &Timeline) -> Vec<Option<usize>> {
    all_calls(timeline).map(|call| call.operation).collect()
}

/// The figures count the calls that were due during the faults. Later ones are only in the history.
fn all_calls(timeline: &Timeline) -> impl Iterator<Item = MeasuredCall> {
    let mut is_measured = vec![false; timeline.operations.len()];
    for number in timeline.calls.iter().filter_map(|call| call.operation) {
        if let Some(it) = is_measured.get_mut(number) {
            *it = true;
        }
    }
    let later = move |(number, operation): (usize, &Operation)| {
        let (ended, outcome) = operation.end.as_ref().filter(|_| !is_measured[number])?;
        let has_failed = matches!(outcome, Outcome::Refused { passes: true, .. });
        Some(MeasuredCall {
            operation: Some(number),
            member: timeline.reached.get(&number).copied(),
            time: operation.begun..*ended,
            code: if has_failed { Code::Unavailable } else { Code::Ok },
        })
    };
    timeline.calls.iter().cloned().chain(timeline.operations.iter().enumerate().filter_map(later))
}

fn message(SentMessage { at, from, to, what, fate }: &SentMessage) -> ShownMessage {
    let (kind, text) = words::content(what);
    let fate = match fate {
        Delivery::Arrives(at) => MessageFate::Arrives(micros(*at)),
        Delivery::Held => MessageFate::Held,
        Delivery::Cut | Delivery::Lost => MessageFate::Lost,
    };
    ShownMessage { sent: micros(*at), from: *from, to: *to, kind, text, fate }
}
