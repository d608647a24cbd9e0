//! Applies committed entries to the state in log order, and answers their pending requests.

use super::Node;
use super::checkpoints::ChangedBytes;
use crate::basics::limits::{APPLY_MAX, STEP_KEYS};
use crate::basics::{Term, Ticket};
use crate::command::{self, Command, Entry, Payload, Proposal, Refusal};
use crate::node::Output;
use crate::report::{Note, Work};
use crate::store::Reply;
use crate::store::auth::{AuthReply, Request, SimpleToken, Token};

impl Node {
    /// Applies committed entries, until they have visited [`APPLY_MAX`] keys, the large ones have
    /// `large_bytes`, or one needs more steps. If more are committed, the next deadline is due at once.
    pub(super) fn apply_committed(&mut self, large_bytes: usize) {
        self.incarnation.on_cluster_commit(self.raft.cluster_commit());
        if !self.may_apply() {
            return;
        }
        let most = if self.state.is_preparing() { 1 } else { APPLY_MAX };
        let (first, before) = (self.state.index(), self.state.term());
        let (mut work, mut visited) = (Work::default(), 0);
        let entries = self.raft.next_committed_within(most, large_bytes);
        if !self.state.is_preparing() && !entries.is_empty() {
            self.state
                .store()
                .announce_writes(entries.iter().filter_map(|entry| entry.payload.command()));
        }
        if self.raft.is_disk_full() && !entries.is_empty() {
            self.state.lend_keys();
        }
        for entry in entries {
            let (index, term) = (entry.index, entry.term);
            assert!(index == self.state.index().next(), "entries are applied without a gap");
            let has_room = visited < APPLY_MAX as u64 && !self.checkpoints.is_heap_full(&self.raft);
            let keys = if has_room { self.prepare(&entry) } else { None };
            let Some(keys) = keys else {
                self.raft.put_back(index);
                self.is_apply_behind = true;
                break;
            };
            visited += keys;
            self.apply(entry, &mut work);
            self.state.advance(index, term);
        }
        if self.state.index() == first {
            return;
        }
        work.set_operations(self.state.take_operations());
        self.raft.applied(self.state.index());
        self.outbox.note(Note::Applied { index: self.state.index(), work });
        if self.state.term() > before {
            self.retry_before(self.state.term());
        }
        self.checkpoint_if_due();
    }

    pub(super) fn may_apply(&self) -> bool {
        !self.checkpoints.is_heap_full(&self.raft)
            && !self.raft.is_damaged()
            && !self.state.is_restoring_leases()
    }

    /// The keys that applying the next entry visits at most. If it is a large write, one step of it runs
    /// here, and `None` says that it needs more.
    fn prepare(&mut self, entry: &Entry) -> Option<u64> {
        let Payload::Command(proposal) = &entry.payload else { return Some(1) };
        if !self.state.is_preparing() {
            let small = self.state.small_write(&proposal.command);
            if let Some(keys) = small.or(mutant!(WritesAtOnce).then_some(1)) {
                return Some(keys);
            }
            if self.state.permit(proposal).is_err() {
                return Some(1);
            }
            // What cannot run beside a large write gets its turn between two.
            if self.maintenance.is_owed_steps()
                || self.lease_waiters.has_answerable(self.state.index())
                || self.long_work.has_next_request()
            {
                return None;
            }
            self.state.begin_large_write(&proposal.command);
        }
        self.state.step_large_write(self.raft.budget()).then_some(STEP_KEYS as u64)
    }

    fn apply(&mut self, entry: Entry, work: &mut Work) {
        // A start holds all entries since the last checkpoint, and holds them parsed.
        let entry_bytes = entry.payload.bytes().len().max(entry.payload.parsed_bytes());
        let earlier_events = self.state.events().len();
        match entry.payload {
            Payload::Empty if entry.term > self.state.term() || mutant!(PromotesAgain) => {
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
        let changes = ChangedBytes::of(&self.state.events()[earlier_events..]);
        self.checkpoints.count_applied(changes.at_least(entry_bytes));
    }

    /// Applies the first entry of a leader's term. All entries of earlier terms are applied, so the
    /// leader can start the leases' timers.
    fn on_term_begun(&mut self, term: Term) {
        if !self.leadership.leads() || term != self.raft.term() {
            return;
        }
        assert!(!self.state.lessor().is_primary(), "a lease that has expired is not revived");
        self.state.lease_timers().begin_promotion(self.now, self.config.election);
        self.inherit_lease_times();
        self.retry_read_round();
        self.update_cluster_version();
        self.disarm_orphans();
    }

    /// Applies a proposal and answers it. Returns whether it succeeded; as in etcd's metrics, a
    /// compacted revision is no failure.
    fn apply_proposal(&mut self, proposal: &Proposal) -> bool {
        let Some(reply) = self.apply_command(proposal) else {
            self.requests.on_applied(proposal.ticket);
            return true;
        };
        self.note_own_proposal(proposal);
        let done = matches!(reply, Ok(_) | Err(Refusal::Compacted));
        self.send_reply(proposal.ticket, reply);
        done
    }

    /// Reports how long a proposal of this member itself took: nobody else measures it.
    fn note_own_proposal(&mut self, proposal: &Proposal) {
        if !self.requests.is_internal(proposal.ticket) {
            return;
        }
        if let Some(at) = self.requests.opened_at(proposal.ticket) {
            let (kind, took) = (proposal.command.kind(), self.now.since(at));
            self.outbox.note(Note::OwnProposalApplied { kind, took });
        }
    }

    /// Applies one command. Returns `None` if its reply is sent later.
    fn apply_command(&mut self, proposal: &Proposal) -> Option<Result<Reply, Refusal>> {
        let (ticket, command) = (proposal.ticket, &*proposal.command);
        // A large write was permitted when it began.
        if !self.state.is_preparing()
            && let Err(refusal) = self.state.permit(proposal)
        {
            return Some(Err(refusal));
        }
        let lacked_space =
            self.is_over_quota(command::cost(command)) && !self.state.store().compacting();
        let reply = self.execute(proposal);
        if let Ok(reply) = &reply {
            self.on_executed(ticket, command, reply);
        }
        if reply.is_ok()
            && lacked_space
            && self.requests.is_open(ticket)
            && !self.quota.uses_headroom(command, &self.raft, &self.state)
        {
            // Every member applies the change, whatever its own space usage. Unlike in etcd, its client is
            // told so: the alarm refuses the next one.
            self.raise_no_space(None);
        }
        match command {
            Command::Compact { physical: true, .. } => self.reply_after_compaction(ticket, reply),
            _ => Some(reply),
        }
    }

    fn execute(&mut self, Proposal { ticket, command, .. }: &Proposal) -> Result<Reply, Refusal> {
        if !self.state.is_preparing() {
            return self.state.execute(self.now, command, &mut self.outbox);
        }
        let is_awaited = self.requests.is_open(*ticket);
        let (reply, omitted_bytes) = self.state.finish_large_write(command, is_awaited);
        self.checkpoints.count_applied(omitted_bytes);
        reply
    }

    /// What a command means for this member alone.
    fn on_executed(&mut self, ticket: Ticket, command: &Command, reply: &Reply) {
        match (command, reply) {
            (&Command::Revoke { lease }, &Reply::Revoke { revision }) => {
                for ticket in self.lease_waiters.take_renewals(lease) {
                    self.send_reply(ticket, Ok(Reply::Renew { lease, ttl: 0, revision }));
                }
            }
            (&Command::Alarm { action, member, kind }, _) => {
                self.on_alarm(ticket, action, member, kind)
            }
            (Command::Auth(request), Reply::Auth { answer: AuthReply::Token(token), .. }) => {
                self.issue_token(ticket, request, token)
            }
            _ => {}
        }
    }

    fn issue_token(&mut self, ticket: Ticket, request: &Request, token: &SimpleToken) {
        let Request::Authenticate { user, prefix } = request else { return };
        // The token of an old entry may have expired long ago, and this member cannot tell.
        let is_new = !self.incarnation.may_be_older(self.state.index().next())
            || self.requests.is_open(ticket);
        if !prefix.expose_secret().is_empty() && (is_new || mutant!(ReplayIssuesTokens)) {
            self.outbox
                .push(Output::Token(Token::Issued { token: token.clone(), user: user.clone() }));
        }
    }

    /// Delays the reply until the old versions are removed. This includes requests that failed
    /// because the revision was compacted already.
    fn reply_after_compaction(
        &mut self,
        ticket: Ticket,
        reply: Result<Reply, Refusal>,
    ) -> Option<Result<Reply, Refusal>> {
        let waits =
            matches!(reply, Ok(_) | Err(Refusal::Compacted)) && self.state.store().compacting();
        if !waits || !self.requests.is_open(ticket) {
            return Some(reply);
        }
        self.maintenance.wait_for_compaction(ticket, reply);
        None
    }
}
