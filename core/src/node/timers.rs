//! Timed work: request timeouts, retries of reads, lease expiry, automatic compaction.

use super::proposals::InternalProposal;
use super::reads::RETRY;
use super::{Node, PendingTicket};
use crate::command::{Command, Refusal};
use crate::limits::LEASE_REVOKE_RATE;
use crate::note::Note;
use crate::types::{Instant, NodeId, Ticket};
use alloc::vec::Vec;

impl Node {
    /// Runs all timers that are due.
    pub(super) fn run_due_timers(&mut self) {
        self.expire_tickets();
        self.retry_reads();
        if self.raft.leads() || mutant!(OldLeaderExpires) {
            self.expire_leases();
        }
        let revision = self.store.revision();
        // One at a time, as in etcd: on slow disks the repeats would crowd out the clients' writes.
        let is_compaction =
            |own: &InternalProposal| matches!(own, InternalProposal::AutoCompaction { .. });
        if let Some(revision) = self.compactor.tick(self.now, revision, self.leads)
            && !self.own.values().any(is_compaction)
        {
            let command = Command::Compact { revision, physical: false };
            self.propose_internal(command, InternalProposal::AutoCompaction { revision });
        }
    }

    fn expire_tickets(&mut self) {
        while let Some((ticket, asked)) = self.tickets.expire(self.now) {
            // As in etcd, the timeout ends when a compaction is applied. Its work takes as long as it takes.
            if self.store.compacting()
                && self.compacting.iter().any(|(waiting, _)| *waiting == ticket)
            {
                self.tickets.open(self.now, ticket);
                continue;
            }
            let refusal = self.timeout_refusal(ticket, asked);
            self.retry.remove_in_flight(ticket);
            self.transfers.retain(|(waiting, _)| *waiting != ticket);
            self.compacting.retain(|(waiting, _)| *waiting != ticket);
            match self.own.remove(&ticket) {
                Some(own) => self.on_internal_reply(own, &Err(refusal)),
                None => self.replies.push((ticket, Err(refusal))),
            }
        }
        // Clients may retry for hours without a leader, so proposals do not stay after their tickets.
        while self.parked.pop_front_if(|parked| !self.tickets.is_open(parked.ticket)).is_some() {}
    }

    /// The error for a request that timed out, by etcd's rules.
    fn timeout_refusal(&self, ticket: Ticket, asked: PendingTicket) -> Refusal {
        if self.is_transfer(ticket) {
            return Refusal::TransferTimeout;
        }
        if self.parked.iter().any(|parked| parked.ticket == ticket) {
            return Refusal::DeadlineExceeded;
        }
        let lost = Instant(self.led_since.0.saturating_sub(
            u64::try_from((self.config.election * 2).as_nanos()).unwrap_or(u64::MAX),
        ));
        if lost < asked.at && asked.at < self.led_since {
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
        self.reads.retain(|ticket| self.tickets.is_open(ticket));
        if let Some(before) = self.reads.current_context()
            && let Some(context) = self.reads.retry_round(self.now, self.rng.next_u64())
        {
            // While no leader is known, as at a cluster's start, no request was sent.
            if self.raft.leader() != NodeId::NONE {
                self.note(Note::ReadAskedAgain { context: before, after: RETRY });
            }
            self.raft.read_index(self.now, context);
        }
    }

    fn expire_leases(&mut self) {
        for lease in self.lessor.due(self.now, LEASE_REVOKE_RATE / 2) {
            self.note(Note::LeaseExpired { lease });
            self.propose_internal(Command::Revoke { lease }, InternalProposal::Revoke);
        }
        let checkpoints = self.lessor.checkpoints_due(self.now);
        if !checkpoints.is_empty() {
            self.propose_internal(
                Command::Checkpoint(checkpoints),
                InternalProposal::LeaseCheckpoint { renewals: Vec::new() },
            );
        }
    }
}
