//! The model as the JSON that `script/data.js` reads, cut down to what a browser draws fluently. Times are in
//! milliseconds since the start of their run.

use super::focus::Focus;
use super::model::{
    CallMark, EventKind, Finding, MessageFate, Micros, PageModel, RoleChange, RunModel, ShownCall,
    ShownEvent, ShownMessage, ShownRole,
};
use super::summary::Slicing;
use super::{reasons, words};
use serde_json::{Value, json};
use std::ops::Range;

/// The most single calls and messages of a run.
const CALLS_MAX: usize = 30_000;
const MESSAGES_MAX: usize = 40_000;
/// The most calls of a violation that are kept wherever they are.
const MARKED_MAX: usize = 1000;
const EVENTS_MAX: usize = 10_000;

pub(super) fn facts(page: PageModel) -> Value {
    let PageModel { title, platform, headline, remarks, scenario, has_dates, runs } = page;
    let mut facts = json!({
        "title": title,
        "platform": platform,
        "headline": headline,
        "remarks": remarks,
        "scenario": scenario,
        "epoch": runs.first().filter(|_| has_dates).map(|run| run.time.start),
        "kinds": words::KINDS,
    });
    facts["runs"] = runs.into_iter().map(run_facts).collect();
    facts
}

fn run_facts(mut run: RunModel) -> Value {
    let (axis, slicing) = (Axis(run.time.start), run.summary.coarsen(Slicing::of(&run.time)));
    let moments = moments(&run);
    // Calls may have begun before the run's time. A slice counts only if it lacks none.
    let first = run.calls.iter().map(|call| call.time.start).fold(run.time.start, Micros::min);
    let complete = |from: Micros| from.max(slicing.start(first))..run.time.end;
    let begins = run.calls.iter().map(|call| call.time.start);
    let calls = Focus::choose(slicing, &complete(run.calls_from), &moments, begins, CALLS_MAX);
    let sends = run.messages.iter().map(|message| message.sent);
    let messages =
        Focus::choose(slicing, &complete(run.messages_from), &moments, sends, MESSAGES_MAX);
    let (events, events_left_out) = events(&mut run);
    let mut facts = json!({
        "server": run.server,
        "hasPassed": run.has_passed,
        "finding": run.finding.as_ref().map(|it| axis.finding(it)),
        "figures": run.figures,
        "lasted": axis.millis(run.time.end),
        "measuredFrom": axis.millis(run.measured_from.max(run.time.start)),
        "quiet": run.quiet.map(|at| axis.millis(at)),
        "gap": run.longest_gap.as_ref().map(|gap| axis.span(gap)),
        "members": run.members,
        "slice": millis(slicing.length()),
        "callTimes": Vec::from_iter(calls.times().iter().map(|it| axis.span(it))),
        "messageTimes": Vec::from_iter(messages.times().iter().map(|it| axis.span(it))),
        "hasMessages": !run.messages.is_empty(),
        "eventsLeftOut": events_left_out,
    });
    facts["faults"] = run.faults.iter().map(|it| json!([axis.span(&it.time), it.text])).collect();
    facts["roles"] = run.roles.iter().map(|it| axis.role(it)).collect();
    facts["events"] = events.iter().map(|it| axis.event(it)).collect();
    let groups = run.summary.groups().filter(|(group, _)| !calls.contains(group.slice));
    facts["groups"] = groups
        .map(|(it, tally)| {
            json!([axis.millis(it.slice), millis(tally.longest), it.has_failed, tally.count])
        })
        .collect();
    facts["calls"] = shown_calls(&run.calls, &calls).map(|it| axis.call(it)).collect();
    let shown = run.messages.iter().filter(|it| messages.contains(it.sent));
    facts["messages"] = shown.map(|it| axis.message(it)).collect();
    let commits = run.commits.iter().filter(|(at, ..)| messages.contains(*at));
    facts["commits"] =
        commits.map(|(at, member, it)| json!([axis.millis(*at), member, it])).collect();
    facts
}

/// When something has happened, in order.
fn moments(run: &RunModel) -> Vec<Micros> {
    let spans = run.faults.iter().map(|it| &it.time).chain(run.finding.iter().map(|it| &it.time));
    let ends = spans.chain(&run.longest_gap).flat_map(|time| [time.start, time.end]);
    let mut moments = Vec::from_iter(ends.chain(run.roles.iter().map(|change| change.at)));
    moments.sort_unstable();
    moments
}

fn shown_calls<'a>(calls: &'a [ShownCall], focus: &Focus) -> impl Iterator<Item = &'a ShownCall> {
    let mut marked = 0;
    calls.iter().filter(move |call| {
        marked += usize::from(call.mark.is_some());
        focus.contains(call.time.start) || call.mark.is_some() && marked <= MARKED_MAX
    })
}

/// All events by time, and how many of the least important ones were too many.
fn events(run: &mut RunModel) -> (Vec<ShownEvent>, usize) {
    let event = |at, kind, text: &str| ShownEvent { at, kind, text: text.to_owned() };
    let mut events = std::mem::take(&mut run.events);
    events.extend(run.faults.iter().map(|it| event(it.time.start, EventKind::Fault, &it.text)));
    events.extend(reasons::events(&run.roles, &run.members));
    events
        .extend(run.finding.iter().map(|it| event(it.time.end, EventKind::Violation, it.summary)));
    events.sort_by_key(|event| event.kind);
    let left_out = events.len().saturating_sub(EVENTS_MAX);
    events.truncate(EVENTS_MAX);
    events.sort_by_key(|event| event.at);
    (events, left_out)
}

/// A double represents microseconds exactly for centuries.
fn millis(time: Micros) -> f64 {
    time as f64 / 1000.0
}

/// The start of a run.
struct Axis(Micros);

impl Axis {
    fn millis(&self, at: Micros) -> f64 {
        (at as f64 - self.0 as f64) / 1000.0
    }

    fn span(&self, time: &Range<Micros>) -> [f64; 2] {
        [self.millis(time.start), self.millis(time.end)]
    }

    fn finding(&self, Finding { summary, story, detail, time }: &Finding) -> Value {
        json!({ "summary": summary, "story": story, "detail": detail, "time": self.span(time) })
    }

    fn role(&self, RoleChange { at, member, role, term, reason }: &RoleChange) -> Value {
        let (role, leader) = match *role {
            ShownRole::Down => ("down", None),
            ShownRole::Suspended => ("suspended", None),
            ShownRole::WithoutLeader => ("leaderless", None),
            ShownRole::Follows(leader) => ("follower", leader),
            ShownRole::Leads => ("leader", None),
        };
        json!([self.millis(*at), member, role, term, leader, reason])
    }

    fn event(&self, ShownEvent { at, kind, text }: &ShownEvent) -> Value {
        let kind = match kind {
            EventKind::Violation => "violation",
            EventKind::Fault => "fault",
            EventKind::Role => "role",
            EventKind::Note => "note",
            EventKind::Warning => "warning",
        };
        json!([self.millis(*at), kind, text])
    }

    fn call(&self, call: &ShownCall) -> Value {
        let ShownCall { time, member, request, response, has_failed, mark } = call;
        let mark = mark.map(|mark| if let CallMark::Numbered(number) = mark { number } else { 0 });
        let latency = millis(time.end.saturating_sub(time.start));
        json!([self.millis(time.start), latency, has_failed, member, request, response, mark])
    }

    fn message(&self, ShownMessage { sent, from, to, kind, text, fate }: &ShownMessage) -> Value {
        let (fate, end) = match fate {
            MessageFate::Arrives(at) => ("arrived", at),
            MessageFate::Lost => ("lost", sent),
            MessageFate::Held => ("held", sent),
            MessageFate::Unknown => ("unknown", sent),
        };
        json!([self.millis(*sent), self.millis(*end), from, to, kind, fate, text])
    }
}
