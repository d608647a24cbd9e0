//! The page's data as JSON. Times are in milliseconds; members and clients are numbers.

use super::faults::end_of_first;
use super::words;
use crate::language::Scenario;
use crate::run::history::{Operation, Outcome};
use crate::run::{Delivery, MemberState, Report, Role, SentMessage, Timeline};
use keel_core::Instant;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) fn facts(scenario: &Scenario, report: &Report, timeline: &Timeline) -> Value {
    let Timeline { member_states: stands, sent_messages: parcels, operations, reached, .. } =
        timeline;
    let operation =
        |(number, one): (usize, &Operation)| operation(one, reached.get(&number).copied());
    json!({
        "why": scenario.why.join(" "),
        "plan": scenario.to_string(),
        "broken": report.violation.as_ref().map(ToString::to_string),
        "availability": (report.availability.calls > 0).then(|| report.availability.to_string()),
        "faults": faults(report, timeline),
        "lasted": millis(Instant(0).after(report.simulated_time)),
        "members": scenario.knobs.members + scenario.knobs.spare,
        "clients": scenario.knobs.clients,
        "kinds": words::KINDS,
        "story": report.event_log,
        "stands": stands.iter().map(state_json).collect::<Vec<_>>(),
        "parcels": parcels.iter().map(message_json).collect::<Vec<_>>(),
        "operations": operations.iter().enumerate().map(operation).collect::<Vec<_>>(),
    })
}

/// The begin, the end and the text of each marked line of the log. Only actions last.
fn faults(report: &Report, timeline: &Timeline) -> Vec<Value> {
    let marked = report.event_log.iter().filter_map(|line| {
        let (seconds, text) = line.split_once(" -- ")?;
        Some((Instant(0).after(Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?), text))
    });
    let quiet = marked.clone().find(|(_, text)| *text == "quiet").map(|(at, _)| at);
    let mut actions = timeline.actions.as_slice();
    let named = actions.iter().flat_map(|(_, it)| it.these.iter().chain(&it.those));
    let machines = named.max().map_or(0, |last| last + 1);
    let span = |(at, text)| match actions {
        [(begin, action), later @ ..] if action.to_string() == text => {
            let end = end_of_first(actions, machines, quiet);
            actions = later;
            json!([millis(*begin), end.map(millis), text])
        }
        _ => json!([millis(at), millis(at), text]),
    };
    marked.map(span).collect()
}

fn millis(at: Instant) -> f64 {
    // A double represents microseconds exactly for many years.
    (at.0 / 1000) as f64 / 1000.0
}

pub(super) fn role_name(role: Role) -> &'static str {
    match role {
        Role::Down => "down",
        Role::Suspended => "still",
        Role::WithoutLeader => "seeks",
        Role::Follows(_) => "follows",
        Role::Leads => "leads",
    }
}

fn state_json(stand: &MemberState) -> Value {
    let role = role_name(stand.role);
    let leader =
        if let Role::Follows(id) = stand.role { crate::machine::member::number(id) + 1 } else { 0 };
    json!([millis(stand.at), stand.member, role, stand.term, stand.commit, leader])
}

fn message_json(sent: &SentMessage) -> Value {
    let (kind, line) = words::content(&sent.what);
    let (fate, arrives) = match sent.fate {
        Delivery::Arrives(at) => ("arrives", Some(millis(at))),
        Delivery::Held => ("held", None),
        Delivery::Cut => ("cut", None),
        Delivery::Lost => ("lost", None),
    };
    json!([millis(sent.at), arrives, sent.from, sent.to, kind, fate, line])
}

fn operation(operation: &Operation, reached: Option<usize>) -> Value {
    let Operation { client, call, begun, end } = operation;
    // Operations of the scenario itself have no client.
    let client = (*client != usize::MAX).then_some(client);
    let result = end.as_ref().map(|(_, outcome)| words::outcome(outcome));
    let fine = match end {
        None => "unknown",
        Some((_, Outcome::Refused { .. })) => "refused",
        Some(_) => "done",
    };
    let end = end.as_ref().map(|(at, _)| millis(*at));
    json!([millis(*begun), end, client, words::call(call), result, fine, reached])
}
