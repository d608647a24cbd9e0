//! Elections and pre-votes (Raft §5.2, thesis §9.6).

use super::follower::election_deadline;
use super::members::Tally;
use super::{Body, Message, Raft, RaftRole, Ready};
use crate::note::Note;
use crate::types::{Instant, NodeId, Term};
use alloc::collections::BTreeMap;

/// A candidate or pre-candidate.
#[derive(Debug)]
pub(super) struct Candidate {
    /// Whether this is a pre-vote, which does not change the term.
    pub(super) pre: bool,
    /// When the next campaign starts.
    pub(super) due: Instant,
    /// The first response of each voter.
    answers: BTreeMap<NodeId, bool>,
}

crate::code::code!(struct Candidate { pre, due, answers });

impl Raft {
    /// Starts a campaign after an election timeout.
    pub(super) fn on_election_due(&mut self) {
        let due = election_deadline(&self.options, &mut self.rng, self.now);
        match &mut self.role {
            RaftRole::Follower(follower) => follower.due = due,
            RaftRole::Candidate(candidate) => candidate.due = due,
            RaftRole::Leader(_) => unreachable!("a leader waits for no election"),
        }
        self.begin_campaign(self.options.pre_vote, false);
    }

    pub(super) fn begin_campaign(&mut self, pre: bool, transfer: bool) {
        // A committed change that is not applied yet may have removed this member's vote.
        let stale = self.log.has_unapplied_change(self.log.applied);
        if !self.config.votes(self.options.id) || stale || self.unsettled {
            return;
        }
        self.leader = NodeId::NONE;
        let due = self.campaign_due();
        self.role = RaftRole::Candidate(Candidate { pre, due, answers: BTreeMap::new() });
        let term = Term(self.term.0 + 1);
        if pre {
            self.note(Note::BecamePreCandidate { term: self.term });
        } else {
            self.term = term;
            self.vote = self.options.id;
            self.note(Note::BecameCandidate { term });
        }
        let (last, last_term) = (self.log.last(), self.log.last_term());
        for voter in self.config.everybody() {
            if voter == self.options.id {
                // The member's own vote counts once it is durable.
                self.send_when_durable(voter, term, Body::VoteReply { pre, reject: false });
            } else if self.config.votes(voter) {
                let body = Body::Vote { pre, last, last_term, transfer };
                if pre || mutant!(AsksBeforeDurable) {
                    // A pre-vote need not wait for the disk: it does not change the term.
                    let message = Message { term, body };
                    self.out.push_back(Ready::Send { to: voter, message });
                } else {
                    // The term must be durable before the request is sent, so that a candidate
                    // always remembers the terms of its campaigns. `node::repaired` relies on this.
                    self.send_when_durable(voter, term, body);
                }
            }
        }
    }

    pub(super) fn candidate_step(&mut self, from: NodeId, body: Body) {
        match body {
            Body::VoteReply { pre, reject } => self.on_vote_reply(from, pre, !reject),
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => {
                // Another candidate has won this term.
                self.become_follower(self.term, from);
                self.follower_step(from, body);
            }
            _ => {}
        }
    }

    fn on_vote_reply(&mut self, from: NodeId, pre: bool, granted: bool) {
        let RaftRole::Candidate(candidate) = &mut self.role else { return };
        if candidate.pre != pre {
            return;
        }
        candidate.answers.entry(from).or_insert(granted);
        let answers = &candidate.answers;
        match self.config.tally(|id| answers.get(&id).copied()) {
            Tally::Pending => {}
            Tally::Lost => self.become_follower(self.term, NodeId::NONE),
            Tally::Won if pre && !mutant!(PreVotesElect) => self.begin_campaign(false, false),
            Tally::Won => self.become_leader(),
        }
    }
}
