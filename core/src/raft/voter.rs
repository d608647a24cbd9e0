//! How a member answers requests for its vote (Raft §5.2, §5.4.1).

use super::{Body, Message, Raft, RaftRole};
use crate::basics::{Index, NodeId, Term};

impl Raft {
    /// Grants at most one vote in a term, and only to a candidate whose log is at least as up to
    /// date as this one: a quorum of such votes includes a member with every committed entry.
    pub(super) fn on_vote(
        &mut self,
        from: NodeId,
        term: Term,
        pre: bool,
        last: Index,
        last_term: Term,
    ) {
        if pre && self.is_writing_vote() {
            return; // The election in progress still waits for this member's disk.
        }
        let repeats_vote = self.vote == from;
        let is_undecided = self.vote == NodeId::NONE && self.leader == NodeId::NONE;
        let asks_about_later_term = pre && term > self.term;
        let may_vote = repeats_vote || is_undecided || asks_about_later_term || mutant!(VotesTwice);
        let is_up_to_date = self.log.is_up_to_date(last, last_term) || mutant!(VotesForShorterLog);
        if let RaftRole::Follower(follower) = &mut self.role {
            follower.is_needed |= !is_up_to_date;
        }
        if !may_vote || !is_up_to_date {
            self.send_when_durable(from, self.term, Body::VoteReply { pre, reject: true });
            return;
        }
        if !pre {
            self.vote = from;
            self.reset_election_timer();
        }
        self.grant(from, term, pre);
    }

    /// A vote counts once it is durable. A pre-vote promises nothing: if it waited for a slow disk,
    /// other members would begin theirs meanwhile, and split the vote.
    pub(super) fn grant(&mut self, candidate: NodeId, term: Term, pre: bool) {
        let body = Body::VoteReply { pre, reject: false };
        match pre && !self.is_writing_vote() {
            true => self.deliver(candidate, Message { term, body }),
            false => self.send_when_durable(candidate, term, body),
        }
    }

    /// Whether the term or the vote is not durable yet.
    pub(super) fn is_writing_vote(&self) -> bool {
        self.vote_write.is_some() || (self.term, self.vote) != (self.saved.term, self.saved.vote)
    }

    /// Whether this member has heard from a leader within the election timeout.
    pub(super) fn has_recent_leader(&self) -> bool {
        if !self.options.check_quorum || self.leader == NodeId::NONE {
            return false;
        }
        match &self.role {
            RaftRole::Follower(follower) => {
                self.now.since(follower.last_contact) < self.options.election
            }
            RaftRole::Leader(_) => true,
            RaftRole::Candidate(_) => false,
        }
    }
}
