//! The verdict and the violations in plain words, and the calls that a violation is about.

use super::model::{CallMark, Finding, Micros, RoleChange, RunModel, SECOND, ShownCall, ShownRole};
use super::timeline::operation_numbers;
use super::words;
use crate::judge::invariants::linear;
use crate::language::Expect;
use crate::run::history::{Call, Operation, Outcome};
use crate::run::{Availability, Timeline, Violation};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

/// What the violation of each invariant means.
const MEANINGS: &[(&[&str], &str)] = &[
    (&["gap"], "writes stopped for longer than the scenario allows"),
    (&["served"], "fewer calls were served than the scenario expects"),
    (&["elections"], "the leader changed more often than the scenario allows"),
    (&["leases-lost"], "more clients lost their leases than the scenario allows"),
    (&["silent-watches"], "more watches fell silent than the scenario allows"),
    (&["scenario"], "an action had no effect, so the figures prove nothing"),
    (&["availability"], "a healthy majority did not serve its clients"),
    (&["relay"], "a sick member did not serve, although a peer could relay for it"),
    (&["liveness"], "the cluster did not recover after the faults had ended"),
    (&["linearizable", "search"], "clients got answers that no order of their calls explains"),
    (&["lease"], "a lease or its keys ended earlier than promised"),
    (&["watch"], "a watch got other events than those that happened"),
    (&["versions"], "a key has a wrong version or creation revision"),
    (&["durable", "data-loss"], "a write that was acknowledged is lost"),
    (&["copies"], "an automatic step left too few copies of a write"),
    (&["equal", "state-machine-safety", "reference"], "members hold different data"),
    (&["log-matching"], "two members have different entries at the same place in their logs"),
    (&["election-safety"], "two members led in the same term"),
    (&["terms"], "a member used a term in which nobody had campaigned"),
    (&["leader-completeness"], "a new leader lacks an entry that was committed"),
    (&["commit-on-quorum"], "an entry was committed before a majority had it on disk"),
    (&["persist-before-send"], "a member promised something that was not on its disk"),
    (&["once"], "a write was applied twice"),
    (&["one-reply"], "a request did not get exactly one reply"),
    (&["crash", "ends"], "a member exited although nothing had given it a reason"),
    (&["assertion", "panic"], "a program panicked"),
    (&["recovery"], "a member could not start on its own disk"),
    (&["sealed-log", "scrub"], "a member overlooked damage to its files"),
    (&["disk-budget"], "a member exited for lack of disk space"),
    (&["space"], "the alarm about the quota was wrong"),
    (&["memory", "bounds", "connections"], "a member exceeded a limit on its resources"),
    (&["short-steps"], "a member did too much work without a pause"),
    (&["handover", "health"], "a member misjudged its own health or that of its peers"),
    (&["auth", "permits", "tokens"], "a client got access that it must not have"),
    (&["archive", "snapshot"], "a backup does not hold a state that the cluster had"),
    (&["way-back", "final-database"], "etcd could not take over a member's files"),
    (&["shadow"], "a shadow sent something that could change its cluster"),
    (&["stranger"], "two separate clusters mixed"),
    (&["twins"], "a client was worse off for being redirected"),
    (&["application"], "the application did not finish"),
    (&["livelock"], "the run kept working without coming to an end"),
    (&["determinism"], "two runs of the same scenario differ"),
];
/// The most of a violation's own text that is shown.
const DETAIL_CHARS_MAX: usize = 2000;

/// The sentence at the top of a scenario's page.
pub(super) fn headline(expect: &Expect, runs: &[RunModel], figures: &[Availability]) -> String {
    let ([run], [seen]) = (runs, figures) else {
        let clauses = runs.iter().zip(figures).map(|(run, seen)| clause(run, seen));
        return clauses.collect::<Vec<_>>().join("; ") + ".";
    };
    match (&run.finding, run.has_passed, expect) {
        (Some(found), Some(true), _) => format!("As the scenario expects, {}.", found.summary),
        (Some(found), ..) => format!("The run failed: {}.", found.summary),
        (None, _, Expect::Broken(invariant)) => {
            format!(
                "The run failed: it should have violated `{invariant}`, but every check passed."
            )
        }
        (None, ..) if seen.calls == 0 => String::from("Every check passed."),
        (None, ..) => format!(
            "Every check passed: {} of {} calls were served, and the longest gap in writes was {}.",
            seen.share_served(),
            words::count(seen.calls),
            words::duration(seen.longest_gap),
        ),
    }
}

/// The verdict on one of several servers.
fn clause(run: &RunModel, seen: &Availability) -> String {
    let verdict = match (run.has_passed, &run.finding) {
        (Some(false), Some(found)) => format!("failed, because {}", found.summary),
        (Some(false), None) => {
            String::from("failed, because the expected violation did not happen")
        }
        _ => String::from("passed"),
    };
    match seen.calls {
        0 => format!("{} {verdict}", run.server),
        _ => format!("{} served {} of the calls and {verdict}", run.server, seen.share_served()),
    }
}

/// The sentence at the top of a page whose run nothing has checked.
pub(super) fn describe(run: &RunModel) -> String {
    let leader_term = |it: &RoleChange| {
        matches!(it.role, ShownRole::Leads | ShownRole::Follows(_)).then_some(it.term)
    };
    let terms = BTreeSet::from_iter(run.roles.iter().filter_map(leader_term));
    let mut clauses = vec![match terms.len() {
        0 => String::from("there was no leader"),
        1 => String::from("the leader never changed"),
        2 => String::from("a new leader was elected once"),
        terms => format!("a new leader was elected {} times", terms - 1),
    }];
    let longest = run.faults.iter().max_by_key(|it| it.time.end - it.time.start);
    clauses.extend(longest.filter(|it| !it.time.is_empty()).map(|it| it.text.clone()));
    clauses.extend(match (run.summary.total(true).count, run.summary.total(false).count) {
        (0, 0) => None,
        (0, _) => Some(String::from("no call failed")),
        (failed, served) => Some(format!(
            "{} of {} calls failed",
            words::count(failed),
            words::count(failed + served)
        )),
    });
    let last = clauses.pop().unwrap_or_default();
    let list = match clauses.len() {
        0 => last,
        _ => format!("{}, and {last}", clauses.join(", ")),
    };
    format!("In {}, {list}.", words::span(&run.time))
}

/// Explains a violation, and marks its calls.
pub(super) fn finding(
    violation: &Violation,
    timeline: &Timeline,
    run: &mut RunModel,
    show_values: bool,
) -> Finding {
    let meaning = MEANINGS.iter().find(|(names, _)| names.contains(&violation.invariant));
    let detail = violation.to_string();
    let detail = if show_values { detail } else { words::without_quotations(&detail) };
    let mut finding = Finding {
        summary: meaning.map_or("a member broke one of the simulator's rules", |(_, it)| it),
        story: String::new(),
        detail: format!("{detail:.DETAIL_CHARS_MAX$}"),
        time: run.time.end..run.time.end,
    };
    let numbered = explain(violation, &timeline.operations, &mut finding);
    let outage = outage(violation, run);
    for (call, number) in run.calls.iter_mut().zip(operation_numbers(timeline)) {
        let operation = number.and_then(|number| timeline.operations.get(number));
        call.mark = match numbered.iter().position(|it| Some(*it) == number) {
            Some(place) => Some(CallMark::Numbered(place + 1)),
            None => is_involved(violation, call, operation, outage.as_ref())
                .then_some(CallMark::Involved),
        };
    }
    let marked = || run.calls.iter().filter(|call| call.mark.is_some()).map(|call| &call.time);
    // Of two calls in the wrong order, the end of the first matters.
    let from = marked().map(|it| if numbered.len() > 1 { it.end } else { it.start }).min();
    let calls = from.zip(marked().map(|it| it.end).max()).map(|(from, to)| from..to);
    finding.time = outage.or(calls).unwrap_or(finding.time);
    if let Some(objective) =
        violation.what.strip_prefix("expected ").filter(|it| it.starts_with(violation.invariant))
    {
        finding.story = format!("The scenario has `expect {objective}`.");
    }
    finding
}

/// Tells the story of a violation that is about a few operations, and returns these in its order.
fn explain(violation: &Violation, operations: &[Operation], finding: &mut Finding) -> Vec<usize> {
    let (summary, story, numbered) = match violation.invariant {
        "linearizable" => {
            let Some(accused) = linear::accused(violation, operations) else { return Vec::new() };
            explain_order(accused, operations)
        }
        "lease" => {
            let Some(promise) = last_promise(violation, operations) else { return Vec::new() };
            let story =
                "Call 1 was promised a time to live, but the lease ended before that had passed.";
            (finding.summary, story.to_owned(), vec![promise])
        }
        _ => return Vec::new(),
    };
    (finding.summary, finding.story) = (summary, story);
    numbered
}

fn explain_order(accused: usize, operations: &[Operation]) -> (&'static str, String, Vec<usize>) {
    let operation = &operations[accused];
    let earlier = operations.iter().enumerate().filter_map(|(number, it)| {
        let (ended, revision) = (it.successful_outcome()?.0, linearized_at(it)?);
        (ended < operation.begun).then_some((revision, Reverse(ended), number))
    });
    let changes = matches!(operation.end, Some((_, Outcome::Wrote { changed: true, .. })));
    match (linearized_at(operation), earlier.max()) {
        (Some(own), Some((newest, _, witness))) if own < newest || changes && own == newest => {
            let (summary, verb) = match changes {
                true => ("the store went back to an earlier revision", "was written at"),
                false => ("a read returned stale data", "saw the store as it was at"),
            };
            let story = format!(
                "Call 1 was answered with revision {newest}. Call 2 began after that answer, and yet it {verb} \
                 revision {own}."
            );
            (summary, story, vec![witness, accused])
        }
        _ if changes => {
            let story = "Call 1 was acknowledged, but the cluster's history does not have it as it was requested.";
            ("a write that was acknowledged is lost or changed", story.to_owned(), vec![accused])
        }
        _ => {
            let story = "The result of call 1 does not fit what the cluster's history has at that revision.";
            ("a call contradicts the cluster's history", story.to_owned(), vec![accused])
        }
    }
}

/// The revision at which an operation has taken effect. A serializable read may be stale.
fn linearized_at(operation: &Operation) -> Option<i64> {
    match (&operation.call, operation.successful_outcome()?.1) {
        (Call::SerializableGet { .. }, _) => None,
        (_, Outcome::Wrote { revision, .. } | Outcome::Read { revision, .. }) => Some(*revision),
        _ => None,
    }
}

/// The last grant or renewal of the lease that a violation names.
fn last_promise(violation: &Violation, operations: &[Operation]) -> Option<usize> {
    let named: i64 = violation.what.strip_prefix("lease ")?.split(' ').next()?.parse().ok()?;
    operations.iter().rposition(|it| {
        matches!(it.call, Call::Grant { lease, .. } | Call::Renew { lease } if lease.0 == named)
            && matches!(it.end, Some((_, Outcome::Lease { ttl: 1.. })))
    })
}

/// The time of a violation that is an outage.
fn outage(violation: &Violation, run: &RunModel) -> Option<Range<Micros>> {
    let seconds = |text: &str| Some((text.parse::<f64>().ok()? * SECOND as f64) as Micros);
    match violation.invariant {
        "gap" => run.longest_gap.clone(),
        "availability" | "relay" => {
            let (from, rest) = violation.what.split_once(" from ")?.1.split_once("s to ")?;
            Some(seconds(from)?..seconds(rest.split_once("s;")?.0)?)
        }
        _ => None,
    }
}

/// Whether a call is one of the many that a violation is about.
fn is_involved(
    violation: &Violation,
    call: &ShownCall,
    operation: Option<&Operation>,
    outage: Option<&Range<Micros>>,
) -> bool {
    match (violation.invariant, outage) {
        (_, Some(time)) => call.has_failed && time.contains(&call.time.start),
        ("served", _) => call.has_failed,
        ("search", _) => operation
            .and_then(|it| words::key(&it.call))
            .is_some_and(|key| violation.what.contains(&format!(" on {key} have "))),
        _ => false,
    }
}
