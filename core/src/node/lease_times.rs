//! Keeps the time of leases true when the leader is suspended, or hands over.
//!
//! After an election each lease gets its whole time again, since nobody knows its last renewal. A leader that
//! hands over does know. It takes the remaining times when it has stepped down, so it renews nothing after
//! that, and they count only in the very next term, so no other leader has either.

use super::Node;
use crate::command::Command;
use crate::raft::{Extension, LeaseTimes};
use crate::types::Instant;
use alloc::collections::BTreeSet;

/// The most leases in a handover, about 2 MB. The others get their whole time.
const HANDED_LEASES_MAX: usize = 100_000;

impl Node {
    /// Gives leases the time since the last step if the process did not run: nobody could renew them.
    pub(super) fn discount_pause(&mut self, now: Instant) {
        let is_timely = self.raft.review_deadline().is_some();
        if now >= self.now.after(self.config.election) && is_timely && !mutant!(PauseExpiresLeases)
        {
            self.lessor.postpone(self.now, now.since(self.now));
        }
    }

    /// Sends the remaining times to the successor, if this member has stepped down for one.
    pub(super) fn hand_over_leases(&mut self) {
        let Some((successor, term)) = self.raft.take_successor() else { return };
        // These ids may be those of other leases by the time the successor leads.
        let granted = self.raft.unapplied_commands().filter_map(|command| match command {
            Command::Grant { lease, .. } => Some(*lease),
            _ => None,
        });
        let granted: BTreeSet<_> = granted.collect();
        let remaining = self.lessor.remaining(self.now).filter(|(id, _)| !granted.contains(id));
        let times = LeaseTimes { term, remaining: remaining.take(HANDED_LEASES_MAX).collect() };
        if !times.remaining.is_empty() {
            self.raft.send_extension(successor, Extension::LeaseTimes(times));
        }
    }

    pub(super) fn on_lease_times(&mut self, times: LeaseTimes) {
        self.lease_times = Some(times);
        self.inherit_lease_times();
    }

    /// Applies the predecessor's times, once they have arrived and this member's timers run.
    pub(super) fn inherit_lease_times(&mut self) {
        let Some(times) = self.lease_times.take_if(|_| self.lessor.is_primary()) else { return };
        let is_next_term = times.term.0.checked_add(1) == Some(self.raft.term().0);
        if is_next_term && self.raft.leads() && !mutant!(HandoverRenewsLeases) {
            // As after an election, clients get an election timeout to find the new leader.
            self.lessor.inherit(self.now.after(self.config.election), &times.remaining);
        }
    }
}
