//! Counts the figures of a run.

use super::{CallKind, CallRecord, Monitor};
use crate::run::Availability;
use keel_core::Instant;
use std::time::Duration;
use tonic::Code;

impl Monitor {
    pub(crate) fn availability(&self) -> Availability {
        // The first election is no outage.
        let first_write = self.writes().filter(|it| it.code == Code::Ok).map(|it| it.ended).min();
        let first_fault = self.phases.get(1).map(|phase| phase.from);
        let from = first_write.into_iter().chain(first_fault).min().unwrap_or_default();
        let from = from.max(Instant(0).after(self.knobs.measure_from));
        let calls = || self.calls.iter().filter(|call| call.begun >= from);
        let missed_action_lines: Vec<String> = self.effects.lines().collect();
        Availability {
            calls: calls().count() as u64,
            served: calls().filter(|call| call.is_served()).count() as u64,
            longest_gap: self.longest_gap(from),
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

    /// Time in which nobody tried to write is no gap.
    fn longest_gap(&self, from: Instant) -> Duration {
        let mut writes: Vec<&CallRecord> = self.writes().filter(|it| it.ended > from).collect();
        writes.sort_by_key(|write| write.ended);
        let (mut longest, mut acknowledged) = (Duration::ZERO, from);
        let is_acknowledged = |write: &&CallRecord| write.code == Code::Ok;
        for stretch in writes.split_inclusive(is_acknowledged) {
            let tried = stretch.iter().map(|write| write.begun).min().unwrap_or(from);
            let served = stretch.last().copied().filter(is_acknowledged);
            let until = served.map_or(self.end(), |write| write.ended.min(self.end()));
            longest = longest.max(until.since(tried.max(acknowledged)));
            acknowledged = until;
        }
        longest
    }
}
