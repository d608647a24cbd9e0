//! The figures that every verdict prints.

use super::{CallKind, CallRecord, Monitor};
use crate::scenario::Share;
use keel_core::Instant;
use std::fmt;
use std::time::Duration;
use tonic::Code;

/// What clients saw, from the first acknowledged write or the first fault to the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Availability {
    /// The calls that clients made.
    pub calls: u64,
    /// Those that were answered within their timeout.
    pub served: u64,
    /// The longest time from an attempt to write until any write was acknowledged.
    pub longest_gap: Duration,
    /// The leaders that were elected after the first.
    pub elections: u64,
    /// The clients that kept a lease alive and watched.
    pub sessions: u64,
    /// Those that lost their lease.
    pub leases_lost: u64,
    /// Those whose watch fell silent.
    pub silent_watches: u64,
    /// The actions that had no effect, such as a refused request or a fault of a leader that did not exist.
    pub missed_actions: u64,
}

impl Availability {
    /// The share of the calls that were served, rounded down.
    #[must_use]
    pub fn share_served(&self) -> Share {
        Share((self.served * 1000).checked_div(self.calls).unwrap_or(0))
    }
}

impl fmt::Display for Availability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Availability { calls, elections, leases_lost, silent_watches, .. } = self;
        let (share, gap) = (self.share_served(), self.longest_gap.as_secs_f64());
        write!(f, "served {share} of {calls} calls, longest gap {gap:.3}s, elections {elections}")?;
        if self.sessions > 0 {
            write!(f, ", leases lost {leases_lost}, silent watches {silent_watches}")?;
        }
        if self.missed_actions > 0 {
            write!(f, ", actions without effect {}", self.missed_actions)?;
        }
        Ok(())
    }
}

impl Monitor {
    pub(crate) fn availability(&self) -> Availability {
        // The first election is no outage.
        let first_write = self.writes().filter(|it| it.code == Code::Ok).map(|it| it.ended).min();
        let first_fault = self.phases.get(1).map(|phase| phase.from);
        let from = first_write.into_iter().chain(first_fault).min().unwrap_or_default();
        let from = from.max(Instant(0).after(self.knobs.measure_from));
        let calls = || self.calls.iter().filter(|call| call.begun >= from);
        Availability {
            calls: calls().count() as u64,
            served: calls().filter(|call| call.is_served()).count() as u64,
            longest_gap: self.longest_gap(from),
            elections: self.leaders.len().saturating_sub(1) as u64,
            sessions: self.knobs.sessions,
            leases_lost: self.lost_leases.len() as u64,
            silent_watches: self.silent_watches.len() as u64,
            missed_actions: self.missed.len() as u64,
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
        for stretch in writes.split_inclusive(|write| write.is_served()) {
            let tried = stretch.iter().map(|write| write.begun).min().unwrap_or(from);
            let served = stretch.last().filter(|write| write.is_served());
            let until = served.map_or(self.end(), |write| write.ended.min(self.end()));
            longest = longest.max(until.since(tried.max(acknowledged)));
            acknowledged = until;
        }
        longest
    }
}
