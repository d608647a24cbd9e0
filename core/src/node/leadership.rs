//! Who leads, and what passes from one leader to the next.
//!
//! After an election each lease gets its whole time again, since nobody knows its last renewal. A leader that
//! hands over does know. It takes the remaining times when it has stepped down, so it renews nothing after
//! that, and they count only in the very next term, so no other leader has either.

use crate::basics::{Instant, NodeId, Ticket};
use crate::command::Command;
use crate::raft::{Extension, LeaseTimes, Raft};
use crate::store::lease::Lessor;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// The most leases in a handover, about 2 MB. The others get their whole time.
const HANDED_LEASES_MAX: usize = 100_000;

#[derive(Debug)]
pub(super) struct Leadership {
    /// The leader as of the last step, and whether this member was leading.
    leader: NodeId,
    leads: bool,
    /// When the current leader became known.
    led_since: Instant,
    /// Pending leadership transfers: the request and the new leader.
    transfers: Vec<(Ticket, NodeId)>,
    /// What the previous leader has handed over, until this member's timers run.
    lease_times: Option<LeaseTimes>,
}

code!(struct Leadership { leader, leads, led_since, transfers, lease_times });

impl Leadership {
    pub(super) fn new(now: Instant) -> Leadership {
        Leadership {
            leader: NodeId::NONE,
            leads: false,
            led_since: now,
            transfers: Vec::new(),
            lease_times: None,
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.leads
    }

    /// Catches up with raft. Returns whether a new leader is known.
    pub(super) fn follow(&mut self, now: Instant, raft: &mut Raft) -> bool {
        self.leads = raft.leads();
        if raft.leader() == self.leader {
            return false;
        }
        self.leader = raft.leader();
        raft.update_health();
        if self.leader == NodeId::NONE {
            return false;
        }
        self.led_since = now;
        true
    }

    /// Whether the leader has been known for less than `span`.
    pub(super) fn is_leader_new(&self, now: Instant, span: Duration) -> bool {
        now.since(self.led_since) < span
    }

    /// Whether the leader became known less than `span` after `at`.
    pub(super) fn was_elected_within(&self, at: Instant, span: Duration) -> bool {
        let span = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Instant(self.led_since.0.saturating_sub(span)) < at && at < self.led_since
    }

    pub(super) fn transfer(&mut self, now: Instant, ticket: Ticket, to: NodeId, raft: &mut Raft) {
        self.transfers.push((ticket, to));
        raft.transfer_leader(now, to);
    }

    /// The transfers whose target leads.
    pub(super) fn take_finished_transfers(&mut self) -> Vec<Ticket> {
        let finished = self.transfers.extract_if(.., |(_, to)| *to == self.leader);
        finished.map(|(ticket, _)| ticket).collect()
    }

    /// Whether a request waits for a leadership transfer.
    pub(super) fn is_transfer(&self, ticket: Ticket) -> bool {
        self.transfers.iter().any(|(waiting, _)| *waiting == ticket)
    }

    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.transfers.retain(|(waiting, _)| *waiting != ticket);
    }

    pub(super) fn on_lease_times(&mut self, times: LeaseTimes) {
        self.lease_times = Some(times);
    }

    /// Applies the predecessor's times, once they have arrived and this member's timers run.
    pub(super) fn inherit_lease_times(&mut self, start: Instant, raft: &Raft, lessor: &mut Lessor) {
        let Some(times) = self.lease_times.take_if(|_| lessor.is_primary()) else { return };
        let is_next_term = times.term.0.checked_add(1) == Some(raft.term().0);
        if is_next_term && raft.leads() && !mutant!(HandoverRenewsLeases) {
            lessor.inherit(start, times.remaining);
        }
    }
}

/// Sends the remaining times to the successor, if this member has stepped down for one.
pub(super) fn hand_over_leases(now: Instant, raft: &mut Raft, lessor: &Lessor) {
    let Some((successor, term)) = raft.take_successor() else { return };
    // These ids may be those of other leases by the time the successor leads.
    let granted = raft.unapplied_commands().filter_map(|command| match command {
        Command::Grant { lease, .. } => Some(*lease),
        _ => None,
    });
    let granted: BTreeSet<_> = granted.collect();
    let mut times = LeaseTimes { term, remaining: lessor.remaining(now, HANDED_LEASES_MAX) };
    times.remaining.retain(|(id, _)| !granted.contains(id));
    if !times.remaining.is_empty() {
        raft.send_extension(successor, Extension::LeaseTimes(times));
    }
}
