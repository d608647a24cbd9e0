//! Timed work: request timeouts, retries of reads, lease expiry, automatic compaction.

use super::Node;
use super::reads::RETRY;
use super::requests::{ExpiredRequest, InternalProposal};
use crate::basics::limits::{EXPIRE_MAX, LEASE_REVOKE_RATE};
use crate::basics::{Instant, NodeId};
use crate::command::{Command, Refusal};
use crate::report::Note;
use alloc::vec::Vec;

impl Node {
    /// Gives leases the time since the last step if the process did not run: nobody could renew them.
    pub(super) fn discount_pause(&mut self, now: Instant) {
        if now >= self.now.after(self.config.election) && !mutant!(PauseExpiresLeases) {
            self.state.lease_timers().postpone(now.since(self.now));
        }
    }

    /// Runs the timers that are due. Those of which many can be due at once get a step with the first of the inputs
    /// that come together.
    pub(super) fn run_due_timers(&mut self, is_first: bool) {
        if is_first {
            self.expire_tickets();
        }
        self.retry_reads();
        if is_first && (self.raft.leads() || mutant!(OldLeaderExpires)) {
            self.expire_leases();
        }
        let revision = self.state.store().revision();
        // One at a time, as in etcd: on slow disks the repeats would crowd out the clients' writes.
        if let Some(revision) =
            self.maintenance.auto_compaction_due(self.now, revision, self.leadership.leads())
            && !self.requests.has_auto_compaction()
        {
            let command = Command::Compact { revision, physical: false };
            self.propose_internal(command, InternalProposal::AutoCompaction { revision });
        }
    }

    fn expire_tickets(&mut self) {
        // As in etcd, the timeout ends when a compaction is applied. Its work takes as long as it takes.
        for _ in 0..EXPIRE_MAX {
            let is_exempt =
                |ticket| self.state.store().compacting() && self.maintenance.is_waiting(ticket);
            let Some(expired) = self.requests.expire(self.now, is_exempt) else { return };
            self.work += 1;
            let refusal = self.timeout_refusal(&expired);
            self.leadership.forget(expired.ticket);
            self.maintenance.forget(expired.ticket);
            self.deliver(expired.requester, Err(refusal));
        }
    }

    /// The error for a request that timed out, by etcd's rules.
    fn timeout_refusal(&self, expired: &ExpiredRequest) -> Refusal {
        if self.leadership.is_transfer(expired.ticket) {
            return Refusal::TransferTimeout;
        }
        if expired.was_parked {
            return Refusal::DeadlineExceeded;
        }
        if self.leadership.was_elected_within(expired.opened_at, self.config.election * 2) {
            return Refusal::TimeoutLeaderFailure;
        }
        if !self.raft.hears_quorum() {
            return Refusal::TimeoutConnectionLost;
        }
        Refusal::Timeout
    }

    fn retry_reads(&mut self) {
        if !self.reads.is_retry_due(self.now) {
            return;
        }
        self.reads.retain(|ticket| self.requests.is_open(ticket));
        if let Some(before) = self.reads.current_context()
            && let Some(context) = self.reads.retry_round(self.now, self.rng.next_u64())
        {
            // While no leader is known, as at a cluster's start, no request was sent.
            if self.raft.leader() != NodeId::NONE {
                self.outbox.note(Note::ReadAskedAgain { context: before, after: RETRY });
            }
            self.raft.read_index(self.now, context);
        }
    }

    fn expire_leases(&mut self) {
        for lease in self.state.lease_timers().due(self.now, LEASE_REVOKE_RATE / 2) {
            self.outbox.note(Note::LeaseExpired { lease });
            self.propose_internal(Command::Revoke { lease }, InternalProposal::Revoke);
        }
        let checkpoints = self.state.lease_timers().checkpoints_due(self.now);
        if !checkpoints.is_empty() {
            self.propose_internal(
                Command::Checkpoint(checkpoints),
                InternalProposal::LeaseCheckpoint { renewals: Vec::new() },
            );
        }
    }
}
