//! Counts the figures of a run.

use super::{CallKind, CallRecord, Monitor};
use crate::run::Availability;
use keel_core::Instant;
use std::ops::Range;
use std::time::Duration;
use tonic::Code;

impl Monitor {
    /// The figures of a run that has ended at this time, which is early after a violation.
    pub(crate) fn availability(&self, now: Instant) -> Availability {
        // The first election is no outage.
        let first_write = self.writes().filter(|it| it.code == Code::Ok).map(|it| it.ended).min();
        let from = first_write.into_iter().chain(self.first_fault).min().unwrap_or_default();
        let from = from.max(Instant(0).after(self.knobs.measure_from));
        let cut_short = (now < self.end()).then_some(now);
        let ended = || self.calls.iter().filter(|call| cut_short.is_none_or(|at| call.ended <= at));
        let calls = || ended().filter(|call| call.begun >= from);
        let writes = ended().filter(|call| call.kind == CallKind::Write && call.ended > from);
        let missed_action_lines: Vec<String> = self.effects.lines().collect();
        Availability {
            calls: calls().count() as u64,
            served: calls().filter(|call| call.is_served()).count() as u64,
            longest_gap: longest_gap(writes.collect(), from..now.min(self.end())),
            cut_short: cut_short.map(|at| at.since(Instant(0))),
            elections: self.leaders.len().saturating_sub(1) as u64,
            sessions: self.knobs.sessions,
            leases_lost: self.lost_leases.len() as u64,
            silent_watches: self.silent_watches.len() as u64,
            missed_actions: missed_action_lines.len() as u64,
            missed_action_lines,
        }
    }

    pub(super) fn writes(&self) -> impl Iterator<Item = &CallRecord> {
        self.calls.iter().filter(|call| call.kind == CallKind::Write)
    }
}

/// Time in which nobody tried to write is no gap. A gap lasts beyond the run if its writes wait that long.
fn longest_gap(mut writes: Vec<&CallRecord>, run: Range<Instant>) -> Duration {
    writes.sort_by_key(|write| write.ended);
    let (mut longest, mut acknowledged) = (Duration::ZERO, run.start);
    for stretch in writes.split_inclusive(|write| write.code == Code::Ok) {
        let tried = stretch.iter().map(|write| write.begun).min().unwrap_or(run.start);
        let last = stretch[stretch.len() - 1];
        let until = if last.code == Code::Ok { last.ended } else { last.ended.max(run.end) };
        longest = longest.max(until.since(tried.max(acknowledged)));
        acknowledged = until;
    }
    longest
}
