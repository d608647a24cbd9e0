//! Applies committed entries to the state in log order, and answers their pending requests.

use super::Node;
use super::quota;
use crate::command::{AlarmKind, Command, Refusal, Reply};
use crate::entry::{Entry, Payload, Proposal};
use crate::limits::APPLY_MAX;
use crate::note::{Note, Work};
use crate::types::{LeaseId, Term, Ticket};
use alloc::sync::Arc;

impl Node {
    /// Applies committed entries, until they have visited [`APPLY_MAX`] keys or one needs more steps.
    pub(super) fn apply_committed(&mut self) {
        self.apply_committed_within(usize::MAX);
    }

    /// The same, until the large ones have `large_bytes`. If more are committed, the next deadline is
    /// due at once.
    pub(super) fn apply_committed_within(&mut self, large_bytes: usize) {
        self.backlog.complete(self.raft.cluster_commit());
        if !self.may_apply() {
            return;
        }
        let most = if self.prepared.is_some() { 1 } else { APPLY_MAX };
        let (first, before) = self.applied;
        let (mut work, mut visited) = (Work::default(), 0);
        let entries = self.raft.next_committed_within(most, large_bytes);
        if self.prepared.is_none() && !entries.is_empty() {
            self.store.announce_writes(entries.iter().filter_map(|entry| entry.payload.command()));
        }
        for entry in entries {
            let (index, term) = (entry.index, entry.term);
            assert!(index == self.applied.0.next(), "entries are applied without a gap");
            let has_room = visited < APPLY_MAX as u64 && !self.is_heap_full();
            let keys = if has_room { self.prepare(&entry) } else { None };
            let Some(keys) = keys else {
                self.raft.put_back(index);
                self.is_apply_behind = true;
                break;
            };
            visited += keys;
            self.apply(entry, &mut work);
            self.applied = (index, term);
        }
        if self.applied.0 == first {
            return;
        }
        work.set_operations(self.store.take_operations());
        self.changed = true;
        self.raft.applied(self.applied.0);
        self.note(Note::Applied { index: self.applied.0, work });
        if self.applied.1 > before {
            self.retry_before(self.applied.1);
        }
        self.checkpoint_if_due();
    }

    pub(super) fn may_apply(&self) -> bool {
        !self.is_heap_full() && !self.raft.is_damaged() && !self.awaits_spill()
    }

    fn apply(&mut self, entry: Entry, work: &mut Work) {
        // A start holds all entries since the last checkpoint, and holds them parsed.
        let entry_bytes = entry.payload.bytes().len().max(entry.payload.parsed_bytes());
        let earlier_events = self.events.len();
        match entry.payload {
            Payload::Empty if entry.term > self.applied.1 || mutant!(PromotesAgain) => {
                self.on_term_begun(entry.term)
            }
            // It stands for a membership change that came while another one was pending.
            Payload::Empty => {}
            Payload::Command(proposal) => {
                let done = self.apply_proposal(&proposal);
                work.add(proposal.command.kind(), done);
            }
            Payload::Change { bytes, change } => self.apply_change(&bytes, &change),
        }
        // A small entry can delete many keys, or copy a large value.
        let changes = self.events[earlier_events..].iter().map(|event| event.record.len());
        self.checkpoints.count_applied(entry_bytes.max(changes.sum()));
    }

    /// Applies the first entry of a leader's term. All entries of earlier terms are applied, so the
    /// leader can start the leases' timers.
    fn on_term_begun(&mut self, term: Term) {
        if !self.leads || term != self.raft.term() {
            return;
        }
        assert!(!self.lessor.is_primary(), "a lease that has expired is not revived");
        self.lessor.promote(self.now, self.config.election);
        self.inherit_lease_times();
        self.retry_read_round();
        self.update_cluster_version();
        self.disarm_orphans();
    }

    /// Applies a proposal and answers it. Returns whether it succeeded; as in etcd's metrics, a
    /// compacted revision is no failure.
    fn apply_proposal(&mut self, proposal: &Proposal) -> bool {
        let Some(reply) = self.apply_command(proposal) else {
            self.retry.remove_in_flight(proposal.ticket);
            return true;
        };
        self.note_own_proposal(proposal);
        let done = matches!(reply, Ok(_) | Err(Refusal::Compacted));
        self.send_reply(proposal.ticket, reply);
        done
    }

    /// Reports how long a proposal of this member itself took: nobody else measures it.
    fn note_own_proposal(&mut self, proposal: &Proposal) {
        if !self.own.contains_key(&proposal.ticket) {
            return;
        }
        if let Some(at) = self.tickets.opened_at(proposal.ticket) {
            let (kind, took) = (proposal.command.kind(), self.now.since(at));
            self.note(Note::OwnProposalApplied { kind, took });
        }
    }

    /// Applies one command. Returns `None` if its reply is sent later.
    fn apply_command(&mut self, proposal: &Proposal) -> Option<Result<Reply, Refusal>> {
        let (ticket, command) = (proposal.ticket, &*proposal.command);
        // A large write was permitted when it began.
        let prepared = self.prepared.take();
        if prepared.is_none()
            && let Err(refusal) = self.permit(proposal)
        {
            return Some(Err(refusal));
        }
        let lacked_space = self.is_over_quota(quota::cost(command)) && !self.store.compacting();
        let reply = match prepared {
            Some(prepared) => self.finish_large_write(proposal, prepared),
            None => self.execute(ticket, command),
        };
        self.collect_events();
        if reply.is_ok()
            && lacked_space
            && self.tickets.is_open(ticket)
            && !self.uses_headroom(command)
        {
            // Every member applies the change, whatever its own space usage. Only the client of the
            // member whose quota is exhausted gets an error.
            self.raise_no_space(Some(ticket));
            return None;
        }
        match command {
            Command::Compact { physical: true, .. } => self.reply_after_compaction(ticket, reply),
            _ => Some(reply),
        }
    }

    /// Checks a proposal against alarms and permissions.
    pub(super) fn permit(&self, proposal: &Proposal) -> Result<(), Refusal> {
        if let Some(refusal) = self.alarm_refusal(&proposal.command) {
            return Err(refusal);
        }
        Ok(self.auth.permit(proposal.by.as_deref(), &proposal.command, &self.lessor)?)
    }

    /// The error if a raised alarm forbids the command. An alarm of any member affects all members.
    fn alarm_refusal(&self, command: &Command) -> Option<Refusal> {
        let writes = matches!(
            command,
            Command::Put(_)
                | Command::Delete(_)
                | Command::Txn(_)
                | Command::Compact { .. }
                | Command::Grant { .. }
                | Command::Revoke { .. }
        );
        if writes && self.alarms.is_raised(AlarmKind::Corrupt) {
            return Some(Refusal::Corrupt);
        }
        if quota::cost(command) > 0 && self.alarms.is_raised(AlarmKind::NoSpace) {
            return Some(Refusal::NoSpace);
        }
        None
    }

    fn execute(&mut self, ticket: Ticket, command: &Command) -> Result<Reply, Refusal> {
        match command {
            Command::Put(put) => {
                let lessor = &self.lessor;
                self.store.put(put, &|lease| lessor.knows(lease)).map(Reply::Put)
            }
            Command::Delete(delete) => Ok(Reply::Delete(self.store.delete(delete))),
            Command::Txn(txn) => {
                let lessor = &self.lessor;
                self.store.txn(txn, &|lease| lessor.knows(lease)).map(Reply::Txn)
            }
            Command::Compact { revision, .. } => self.compact(*revision),
            Command::Grant { lease, ttl } => self.grant(*lease, *ttl),
            Command::Revoke { lease } => self.revoke(*lease),
            Command::Checkpoint(leases) => {
                self.lessor.apply_checkpoint(leases);
                Ok(Reply::Done)
            }
            Command::Alarm { action, member, kind } => {
                Ok(Reply::Alarms(self.apply_alarm(ticket, *action, *member, *kind)))
            }
            Command::Publish { member, name, client_urls } => {
                self.on_published(*member, name, client_urls);
                Ok(Reply::Done)
            }
            Command::ClusterVersion(version) => {
                Arc::make_mut(&mut self.cluster).version.clone_from(version);
                self.note(Note::ClusterVersion { version: version.clone() });
                self.versions_moved = true;
                Ok(Reply::Done)
            }
            Command::Downgrade { target } => {
                Arc::make_mut(&mut self.cluster).downgrade = Some(target.clone());
                self.note(Note::Downgrade { target: target.clone() });
                self.versions_moved = true;
                Ok(Reply::Done)
            }
            Command::Range(_) => Ok(Reply::Done),
            Command::Auth(request) => self.apply_auth(ticket, request),
        }
    }

    fn compact(&mut self, revision: i64) -> Result<Reply, Refusal> {
        self.store.compact(revision)?;
        self.note(Note::CompactionScheduled { revision });
        Ok(Reply::Compact { revision: self.store.revision() })
    }

    /// Delays the reply until the old versions are removed. This includes requests that failed
    /// because the revision was compacted already.
    fn reply_after_compaction(
        &mut self,
        ticket: Ticket,
        reply: Result<Reply, Refusal>,
    ) -> Option<Result<Reply, Refusal>> {
        let waits = matches!(reply, Ok(_) | Err(Refusal::Compacted)) && self.store.compacting();
        if !waits || !self.tickets.is_open(ticket) {
            return Some(reply);
        }
        self.compacting.push((ticket, reply));
        None
    }

    fn grant(&mut self, lease: LeaseId, ttl: i64) -> Result<Reply, Refusal> {
        let ttl = self.lessor.grant(self.now, lease, ttl)?;
        self.store.set_leases(self.lessor.len());
        self.note(Note::LeaseGranted { lease, ttl });
        Ok(Reply::Grant { lease, ttl, revision: self.store.revision() })
    }

    pub(super) fn revoke(&mut self, lease: LeaseId) -> Result<Reply, Refusal> {
        let keys = self.lessor.revoke(lease)?;
        self.store.set_leases(self.lessor.len());
        let revision = self.store.remove(if mutant!(RevokeKeepsKeys) { &[] } else { &keys });
        if mutant!(RevokesInSilence) {
            self.store.take_events();
        }
        for ticket in self.renewals.remove(&lease).unwrap_or_default() {
            self.send_reply(ticket, Ok(Reply::Renew { lease, ttl: 0, revision }));
        }
        Ok(Reply::Revoke { revision })
    }

    /// Takes the store's changes: updates the keys of leases and collects the events for watchers.
    fn collect_events(&mut self) {
        for event in self.store.take_events() {
            self.lessor.follow(&event);
            self.events.push(event);
        }
    }
}
