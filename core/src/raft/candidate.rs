//! Elections and pre-votes (Raft §5.2, thesis §9.6).
//!
//! An election takes two syncs in a row, the candidate's and a voter's, which may be far more than
//! an election timeout. It ends all the same: a member that is writing its vote neither starts nor
//! supports another election, a candidate allows for the voters' syncs, and late votes count.

use super::follower::election_deadline;
use super::members::Tally;
use super::{Body, Message, Raft, RaftRole, Ready};
use crate::basics::{Instant, NodeId, Term};
use crate::report::Note;
use alloc::collections::BTreeMap;
use core::mem::take;
use core::time::Duration;

/// The syncs for which an election allows: this member's, another's, and one that the other had in
/// progress.
const ELECTION_SYNCS: u32 = 3;
/// The longest sync for which it allows, in election timeouts. A disk that took longer has hung,
/// which says nothing about the others.
const ELECTION_SYNC_MAX: u32 = 3;

/// A candidate or pre-candidate.
#[derive(Debug)]
pub(super) struct Candidate {
    /// Whether this is a pre-vote, which does not change the term.
    pub(super) pre: bool,
    /// When the next campaign starts.
    pub(super) due: Instant,
    /// The first response of each voter to the last pre-vote.
    pre_votes: BTreeMap<NodeId, bool>,
    /// The same for the vote, if this member has campaigned in this term.
    votes: Option<BTreeMap<NodeId, bool>>,
}

code!(struct Candidate { pre, due, pre_votes, votes });

impl Candidate {
    /// Whether the vote is split, with no answer to wait for, and this member is the one to try
    /// again. If its rivals did so, too, they would all be writing their terms at once again.
    fn retries_first(&self, me: NodeId) -> bool {
        self.votes.as_ref().is_some_and(|votes| {
            let first_refusal = votes.iter().find(|(_, granted)| !**granted);
            first_refusal.is_some_and(|(rival, _)| me < *rival)
                && self.pre_votes.keys().all(|voter| votes.contains_key(voter))
        })
    }
}

impl Raft {
    /// Starts a campaign after an election timeout.
    pub(super) fn on_election_due(&mut self) {
        let defers = self.defers_campaign() || self.awaits_first_append();
        let due = match defers {
            true => self.now.after(self.options.heartbeat),
            false => election_deadline(&self.options, &mut self.rng, self.now),
        };
        match &mut self.role {
            RaftRole::Follower(follower) => follower.due = due,
            RaftRole::Candidate(candidate) => candidate.due = due,
            RaftRole::Leader(_) => unreachable!("a leader waits for no election"),
        }
        if defers || self.has_relayed_leader() {
            return;
        }
        if !self.is_writing_vote() {
            self.begin_campaign(self.options.pre_vote, false);
        } else if self.leader != NodeId::NONE {
            self.become_follower(self.term, NodeId::NONE);
        }
    }

    /// Postpones the next campaign, since writing the term and the vote took `sync`.
    pub(super) fn extend_election(&mut self, sync: Duration) {
        let election = self.options.election;
        match &mut self.role {
            RaftRole::Follower(follower) if self.leader == NodeId::NONE => {
                follower.due = follower.due.after(sync.min(election));
            }
            RaftRole::Candidate(candidate) => {
                let syncs = sync.min(election * ELECTION_SYNC_MAX) * ELECTION_SYNCS;
                candidate.due = candidate.due.after(syncs);
            }
            RaftRole::Follower(_) | RaftRole::Leader(_) => {}
        }
    }

    /// Whether this member has won a pre-vote or was handed the leadership, and still has time for its campaign.
    /// Its peers go on reporting their old leader until its request for votes is durable and has reached them.
    pub(super) fn is_replacing_leader(&self) -> bool {
        self.options.pre_vote
            && matches!(&self.role, RaftRole::Candidate(it) if !it.pre && self.now < it.due)
    }

    pub(super) fn begin_campaign(&mut self, pre: bool, transfer: bool) {
        // A committed change that is not applied yet may have removed this member's vote.
        let stale = self.log.has_unapplied_change(self.log.applied);
        if !self.config.votes(self.options.id) || stale || self.unsettled || self.is_damaged() {
            return;
        }
        self.leader = NodeId::NONE;
        let due = self.campaign_due();
        let (pre_votes, votes) = match &mut self.role {
            // A pre-vote leaves the term as it is, so the campaign in it can still be won.
            RaftRole::Candidate(candidate) if pre => (BTreeMap::new(), candidate.votes.take()),
            RaftRole::Candidate(candidate) => {
                (take(&mut candidate.pre_votes), Some(BTreeMap::new()))
            }
            _ => (BTreeMap::new(), (!pre).then(BTreeMap::new)),
        };
        self.role = RaftRole::Candidate(Candidate { pre, due, pre_votes, votes });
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
                self.grant(voter, term, pre);
            } else if self.config.votes(voter) {
                let body = Body::Vote { pre, last, last_term, transfer };
                if pre || mutant!(AsksBeforeDurable) {
                    // A pre-vote need not wait for the disk: it does not change the term.
                    let message = Message { term, body };
                    self.out.push_back(Ready::Send { to: voter, message });
                } else {
                    // The term must be durable before the request is sent, so that a candidate
                    // always remembers the terms of its campaigns.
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
        let answers = if pre { Some(&mut candidate.pre_votes) } else { candidate.votes.as_mut() };
        let Some(answers) = answers else { return };
        answers.entry(from).or_insert(granted);
        if pre && !candidate.pre {
            return;
        }
        match self.config.tally(|id| answers.get(&id).copied()) {
            // No disk is worth waiting for any more: the usual timeout applies again.
            Tally::Pending
                if candidate.retries_first(self.options.id)
                    && candidate.due > self.now.after(self.options.election * 2) =>
            {
                candidate.due = election_deadline(&self.options, &mut self.rng, self.now);
            }
            Tally::Pending => {}
            Tally::Lost => self.become_follower(self.term, NodeId::NONE),
            Tally::Won if pre && !mutant!(PreVotesElect) => self.begin_campaign(false, false),
            Tally::Won => self.become_leader(),
        }
    }
}
