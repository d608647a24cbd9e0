//! Writes and messages. A message that depends on a write is sent only after the write's [`Mark`]
//! is durable.

use super::{Body, Message, Raft, RaftRole, Ready};
use crate::basics::limits::FORWARDED_MAX;
use crate::basics::{Index, Instant, Mark, NodeId, Term};
use crate::command::{Entry, HardState, Payload, Write};
use alloc::vec::Vec;

impl Raft {
    /// Reports that all writes up to this mark are durable.
    pub fn persisted(&mut self, now: Instant, mark: Mark) {
        assert!(mark.0 < self.next_mark, "only a write that was handed out becomes durable");
        self.now = self.now.max(now);
        self.durable = self.durable.max(mark);
        while let Some((_, last, since)) =
            self.writing.pop_front_if(|(writing, ..)| *writing <= mark)
        {
            self.log.durable = self.log.durable.max(last);
            self.monitor.last_write = self.now.since(since);
            self.monitor.writes.measure(self.monitor.last_write);
        }
        if let Some((_, since)) = self.vote_write.take_if(|(writing, _)| *writing <= mark) {
            self.extend_election(self.now.since(since));
        }
        while let Some((_, to, message)) = self.held.pop_front_if(|(held, ..)| *held <= mark) {
            self.deliver(to, message);
        }
        self.resume_commit();
    }

    /// The next output. All entries since the last call are combined into one write.
    pub fn poll(&mut self) -> Option<Ready> {
        if self.out.is_empty() {
            self.review_followers();
            self.resume_appends();
            self.replicate();
            self.serve_fetches();
            self.emit_write();
            self.assert_invariants();
        }
        self.out.pop_front()
    }

    /// Whether all outputs were polled.
    #[must_use]
    pub fn is_polled(&self) -> bool {
        self.out.is_empty()
    }

    /// Hands out a write with everything that is not written yet.
    pub(super) fn emit_write(&mut self) {
        let hard = self.hard();
        if !self.is_dirty() {
            return;
        }
        let saved = self.saved;
        assert!(hard.term >= saved.term, "the term never goes back");
        let keeps_vote = saved.vote == NodeId::NONE || saved.vote == hard.vote;
        assert!(hard.term > saved.term || keeps_vote, "a member votes once in a term");
        let (cut_from, entries) = self.log.take_unwritten();
        let changed = hard != self.saved;
        let mark = Mark(self.next_mark);
        if hard.term != self.saved.term {
            self.term_mark = mark;
        }
        if (hard.term, hard.vote) != (saved.term, saved.vote) {
            self.vote_write = Some((mark, self.now));
        }
        self.saved = hard;
        self.next_mark += 1;
        let last = self.log.last();
        self.writing.push_back((mark, last, self.now));
        if !entries.is_empty() && matches!(self.role, RaftRole::Leader(_)) {
            // The leader counts its own log only once it is durable.
            let body = Body::AppendAck { index: last, reject: None };
            self.held.push_back((mark, self.options.id, Message { term: self.term, body }));
        }
        let write = Write { hard: changed.then_some(hard), cut_from, entries };
        self.out.push_back(Ready::Persist { mark, write });
    }

    /// The hard state and the entries after an index, if all are in memory and were handed out as writes.
    pub(crate) fn written_after(&self, index: Index) -> Option<(HardState, Vec<Entry>)> {
        let is_whole = !self.is_dirty() && self.is_polled() && self.log.first() <= index.next();
        is_whole.then(|| (self.saved, self.log.slice(index.next(), usize::MAX)))
    }

    /// Whether messages must wait for a write. The commit index mostly needs none: a quorum knows it.
    fn is_dirty(&self) -> bool {
        let hard = self.hard();
        self.log.has_unwritten()
            || (hard.term, hard.vote) != (self.saved.term, self.saved.vote)
            || self.pending_commit.is_some_and(|(_, mark)| mark.0 == self.next_mark)
    }

    fn hard(&self) -> HardState {
        let vote = if mutant!(VoteForgotten) { NodeId::NONE } else { self.vote };
        let commit = self.pending_commit.map_or(self.log.commit, |(index, _)| index);
        HardState { term: self.term, vote, commit }
    }

    /// Sends a message that depends only on the term: immediately if the term is durable.
    pub(super) fn send(&mut self, to: NodeId, body: Body) {
        let durable = self.term == self.saved.term && self.term_mark <= self.durable;
        if !durable && !mutant!(SpeaksInUndurableTerm) {
            return self.send_when_durable(to, self.term, body);
        }
        let message = Message { term: self.term, body };
        self.out.push_back(Ready::Send { to, message });
    }

    /// Forwards a client's request, without a term.
    pub(super) fn forward(&mut self, to: NodeId, body: Body) {
        let message = Message { term: Term::default(), body };
        self.out.push_back(Ready::Send { to, message });
    }

    /// Forwards a proposal to the leader, combined with earlier ones that were not polled yet.
    pub(super) fn forward_proposal(&mut self, payload: Payload, term: Term) {
        let upstream = self.upstream();
        if let Some(Ready::Send { to, message }) = self.out.back_mut()
            && (*to, message.term) == (upstream, term)
            && let Body::Propose { payloads } = &mut message.body
            && payloads.len() < FORWARDED_MAX
        {
            payloads.push(payload);
            return;
        }
        let message = Message { term, body: Body::Propose { payloads: alloc::vec![payload] } };
        self.out.push_back(Ready::Send { to: upstream, message });
    }

    /// Sends a message once everything up to now is durable.
    pub(super) fn send_when_durable(&mut self, to: NodeId, term: Term, body: Body) {
        let mark = Mark(if self.is_dirty() { self.next_mark } else { self.next_mark - 1 });
        self.drop_superseded(mark, to, term, &body);
        let hasty = match &body {
            Body::VoteReply { reject: false, .. } => mutant!(VotesBeforeDurable),
            Body::AppendAck { reject: None, .. } => {
                mutant!(AcksBeforeDurable) || mutant!(DuplicateOvertakes) && !self.is_dirty()
            }
            _ => false,
        };
        let message = Message { term, body };
        if mark <= self.durable && self.held.is_empty() || hasty {
            self.deliver(to, message);
        } else {
            self.held.push_back((mark, to, message));
        }
    }

    /// Drops the waiting message that a new one makes redundant. Otherwise a member whose disk hangs would hold a
    /// response for each heartbeat.
    fn drop_superseded(&mut self, mark: Mark, to: NodeId, term: Term, body: &Body) {
        let supersedes = |held: &Body| match (held, body) {
            (
                Body::AppendAck { index: claimed, reject: None },
                Body::AppendAck { index, reject: None },
            ) => claimed <= index,
            // One without a context confirms no read.
            (Body::HeartbeatAck { .. }, Body::HeartbeatAck { context }) if !context.is_empty() => {
                true
            }
            _ => held == body,
        };
        let mut of_mark = self.held.iter().rev().take_while(|(held, ..)| *held == mark);
        let found = of_mark
            .position(|(_, peer, it)| (*peer, it.term) == (to, term) && supersedes(&it.body));
        if let Some(from_back) = found {
            self.held.remove(self.held.len() - 1 - from_back);
        }
    }

    pub(super) fn deliver(&mut self, to: NodeId, message: Message) {
        if let Body::AppendAck { index, reject: None } = message.body {
            assert!(index <= self.log.last(), "only entries of the log are acknowledged");
        }
        if to == self.options.id {
            let now = self.now;
            self.step(now, to, message);
        } else if to != NodeId::NONE {
            self.out.push_back(Ready::Send { to, message });
        }
    }

    /// The entries after `kept` have left the log. Writes in progress do not cover those that take
    /// their place, and they are not acknowledged any more.
    pub(super) fn on_entries_dropped(&mut self, kept: Index) {
        for (_, last, _) in &mut self.writing {
            *last = kept.min(*last);
        }
        let is_void =
            |body: &Body| matches!(*body, Body::AppendAck { index, reject: None } if index > kept);
        self.held.retain(|(.., message)| !is_void(&message.body) || mutant!(AcksDroppedEntries));
    }
}
