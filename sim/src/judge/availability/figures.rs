//! Counts the figures of a run.

use super::{CallKind, CallRecord, Monitor};
use crate::run::{Availability, MeasuredCall, Timeline};
use keel_core::Instant;
use std::ops::Range;
use tonic::Code;

impl Monitor {
    /// The figures of a run that has ended at this time, which is early after a violation.
    pub(crate) fn availability(&self, now: Instant) -> Availability {
        let from = self.measured_from();
        let calls = || self.calls_until(now).filter(|call| call.begun >= from);
        let gap = self.longest_gap(now);
        let missed_action_lines: Vec<String> = self.effects.lines().collect();
        Availability {
            calls: calls().count() as u64,
            served: calls().filter(|call| call.is_served()).count() as u64,
            longest_gap: gap.end.since(gap.start),
            cut_short: (now < self.end()).then(|| now.since(Instant(0))),
            elections: self.leaders.len().saturating_sub(1) as u64,
            sessions: self.knobs.sessions,
            leases_lost: self.lost_leases.len() as u64,
            silent_watches: self.silent_watches.len() as u64,
            missed_actions: missed_action_lines.len() as u64,
            missed_action_lines,
        }
    }

    /// Adds what the figures rest on to the timeline of a run that has ended at this time.
    pub(crate) fn add_to(&self, timeline: &mut Timeline, now: Instant) {
        let measured = |call: &CallRecord| MeasuredCall {
            operation: call.operation,
            member: call.member,
            time: call.begun..call.ended,
            code: call.code,
        };
        (timeline.measured_from, timeline.end) = (self.measured_from(), now);
        timeline.calls = self.calls_until(now).map(measured).collect();
        timeline.longest_gap = Some(self.longest_gap(now)).filter(|gap| !gap.is_empty());
        let quiet = self.calls.iter().map(|call| call.ended).fold(self.end(), Instant::max);
        timeline.quiet = (quiet <= now).then_some(quiet);
    }

    /// The first election is no outage.
    fn measured_from(&self) -> Instant {
        let first_write = self.writes().filter(|it| it.code == Code::Ok).map(|it| it.ended).min();
        let from = first_write.into_iter().chain(self.first_fault).min().unwrap_or_default();
        from.max(Instant(0).after(self.knobs.measure_from))
    }

    /// All calls but those that an early end of the run has left open.
    fn calls_until(&self, now: Instant) -> impl Iterator<Item = &CallRecord> {
        self.calls.iter().filter(move |call| now >= self.end() || call.ended <= now)
    }

    fn longest_gap(&self, now: Instant) -> Range<Instant> {
        let from = self.measured_from();
        let writes =
            self.calls_until(now).filter(|it| it.kind == CallKind::Write && it.ended > from);
        longest_gap(writes.collect(), from..now.min(self.end()))
    }

    pub(super) fn writes(&self) -> impl Iterator<Item = &CallRecord> {
        self.calls.iter().filter(|call| call.kind == CallKind::Write)
    }
}

/// Time in which nobody tried to write is no gap. A gap lasts beyond the run if its writes wait that long.
fn longest_gap(mut writes: Vec<&CallRecord>, run: Range<Instant>) -> Range<Instant> {
    writes.sort_by_key(|write| write.ended);
    let (mut longest, mut acknowledged) = (run.start..run.start, run.start);
    for stretch in writes.split_inclusive(|write| write.code == Code::Ok) {
        let tried = stretch.iter().map(|write| write.begun).min().unwrap_or(run.start);
        let last = stretch[stretch.len() - 1];
        let until = if last.code == Code::Ok { last.ended } else { last.ended.max(run.end) };
        let since = tried.max(acknowledged);
        if until.since(since) > longest.end.since(longest.start) {
            longest = since..until;
        }
        acknowledged = until;
    }
    longest
}
