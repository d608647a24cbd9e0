//! Keep-alives of leases. The leader renews a lease in its memory alone.
//!
//! A new leader gives each lease its time to live plus an election timeout. That covers the
//! renewals of its predecessor only if those ended within an election timeout of the election, and
//! a deposed leader may not know of that for longer. So a leader renews at once only for a short
//! time after a quorum last followed it: every later leader was elected after that moment.
//! Otherwise a quorum confirms the leadership first, as for a read.

use super::Node;
use super::lease_waiters::LinearizableRequest;
use super::reads::{Purpose, ReadWaiter};
use super::requests::InternalProposal;
use crate::basics::{Instant, LeaseId, Ticket};
use crate::command::{Command, Refusal};
use crate::store::Reply;
use crate::store::lease::Renewal;

impl Node {
    /// Whether this member leads and need not confirm its leadership first. Half of the election
    /// timeout is left for clocks that run at different speeds.
    fn is_confirmed_leader(&self) -> bool {
        let election = self.config.election;
        let window = if mutant!(DeposedLeaderRenews) { election * 2 } else { election / 2 };
        let is_recent = |at: Instant| self.now.since(at) <= window;
        let is_confirmed = self.raft.confirmed_at().is_some_and(is_recent);
        self.leadership.leads() && (is_confirmed || mutant!(DoubtfulLeaderRenews))
    }

    /// Renews a lease without opening a ticket. Nearly all keep-alives end here.
    pub(super) fn renew_at_once(&mut self, lease: LeaseId) -> Option<Reply> {
        if !self.is_confirmed_leader() {
            return None;
        }
        let Renewal::Granted { ttl } = self.state.lease_timers().renew(self.now, lease) else {
            return None;
        };
        Some(Reply::Renew { lease, ttl, revision: self.state.store().revision() })
    }

    /// Renews leases for the clients of another member.
    pub(super) fn renew_all(&mut self, leases: &[LeaseId]) -> Result<Reply, Refusal> {
        if !self.is_confirmed_leader() {
            return Err(Refusal::NotPrimary);
        }
        let granted = |lease: &LeaseId| match self.state.lease_timers().renew(self.now, *lease) {
            Renewal::Granted { ttl } => ttl,
            _ => 0,
        };
        Ok(Reply::RenewAll(leases.iter().map(granted).collect()))
    }

    /// Processes a keep-alive. Only the leader renews leases, after it has confirmed its leadership
    /// if that is in doubt.
    pub(super) fn admit_renewal(&mut self, ticket: Ticket, lease: LeaseId) {
        if !self.leadership.leads() && !mutant!(FollowerRenews) {
            self.send_reply(ticket, Err(Refusal::NotPrimary));
        } else if !self.is_confirmed_leader() && self.leadership.leads() {
            self.reads.add_waiter(ReadWaiter { ticket, purpose: Purpose::Renew(lease) });
        } else {
            self.renew(ticket, lease);
        }
    }

    /// Processes a keep-alive of a lease that was unknown, now that all earlier entries are applied.
    pub(super) fn renew_after_wait(&mut self, ticket: Ticket, lease: LeaseId) {
        if self.is_confirmed_leader() && !self.state.lessor().knows(lease) {
            let revision = self.state.store().revision();
            return self.send_reply(ticket, Ok(Reply::Renew { lease, ttl: 0, revision }));
        }
        self.admit_renewal(ticket, lease);
    }

    /// Renews a lease as the confirmed leader. If the lease is unknown, the entry that grants it
    /// may be committed but not applied yet.
    pub(super) fn renew(&mut self, ticket: Ticket, lease: LeaseId) {
        if !self.state.lessor().knows(lease) && self.state.index() < self.raft.commit() {
            self.lease_waiters.wait_for_committed(ticket, LinearizableRequest::Renew(lease));
            return;
        }
        let revision = self.state.store().revision();
        match self.state.lease_timers().renew(self.now, lease) {
            Renewal::Granted { ttl } => {
                self.send_reply(ticket, Ok(Reply::Renew { lease, ttl, revision }));
            }
            Renewal::Clear => {
                let command = Command::Checkpoint(alloc::vec![(lease, 0)]);
                let renewals = alloc::vec![(ticket, lease)];
                self.propose_internal(command, InternalProposal::LeaseCheckpoint { renewals });
            }
            Renewal::Unknown => {
                self.send_reply(ticket, Ok(Reply::Renew { lease, ttl: 0, revision }));
            }
            Renewal::NotPrimary => self.send_reply(ticket, Err(Refusal::NotPrimary)),
            // The lease has expired: the reply waits until it is revoked, or until this member
            // loses the leadership.
            Renewal::Expired => self.lease_waiters.hold_renewal(ticket, lease),
        }
    }
}
