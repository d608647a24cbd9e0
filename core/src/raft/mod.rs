//! Raft as etcd runs it: leader election and log replication (Raft thesis).
//!
//! ```text
//!   step, tick, propose ──► Raft { term, vote, log, config, role }
//!                             role: Follower | Candidate (also pre-vote) | Leader
//!   poll ◄── Ready: messages, writes, confirmed reads, notes
//! ```
//!
//! Each role is a type with its own file. This file has what they share: the rules about terms, and
//! the invariants that hold between two turns.

mod budget;
mod candidate;
mod diagnosis;
mod extension;
mod flow;
mod follower;
mod handover;
mod leader;
mod link;
mod log;
mod members;
mod message;
mod monitor;
mod outputs;
mod progress;
mod relay;
mod samples;
mod shadow;
mod spill;
mod succession;
mod voter;

pub use crate::command::{Change, ChangeStep};
pub(crate) use budget::Budget;
pub use budget::Resources;
pub(crate) use extension::{Extension, LeaseTimes, QuotaReport};
pub use members::Configuration;
pub use message::{Body, Hint, Message};
pub use progress::{Feed, Progress};
pub use spill::SpillBatch;

use crate::basics::limits::LOG_FORGET_MAX;
use crate::basics::{Index, Instant, Mark, NodeId, Rng, Term};
use crate::command::{Command, Entry, HardState, Payload, Refusal, Write};
use crate::report::Note;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use candidate::Candidate;
use core::time::Duration;
use flow::Flow;
use follower::{Follower, election_deadline};
use leader::Leader;
use log::{RaftLog, ReadyQueue};
use monitor::HealthMonitor;

/// The configuration of raft.
#[derive(Clone, Debug)]
pub struct RaftOptions {
    /// This member's id.
    pub id: NodeId,
    /// The interval of a leader's heartbeats.
    pub heartbeat: Duration,
    /// The election timeout: a member campaigns after one to two of these without a leader.
    pub election: Duration,
    /// Whether a pre-vote precedes each election (Raft thesis §9.6).
    pub pre_vote: bool,
    /// Whether leaders need an active quorum and voters reject disruptive campaigns (thesis §6.2).
    pub check_quorum: bool,
    /// The maximum number of append messages in flight to one follower.
    pub window: usize,
    /// The maximum size of the entries in one append message, in bytes.
    pub append_bytes: usize,
}

code!(struct RaftOptions {
    id,
    heartbeat,
    election,
    pre_vote,
    check_quorum,
    window,
    append_bytes,
});

/// The state that raft starts from.
#[derive(Debug, Default)]
pub struct Start {
    /// The hard state.
    pub hard: HardState,
    /// The configuration as of `snapshot`.
    pub config: Configuration,
    /// The index and term of the last entry before the log, which a checkpoint covers.
    pub snapshot: (Index, Term),
    /// The durable log entries after it.
    pub entries: Vec<Entry>,
    /// The applied index.
    pub applied: Index,
}

/// An output of raft.
#[derive(Clone, Debug)]
pub enum Ready {
    /// Send a message.
    Send {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Write to the log, then call [`Raft::persisted`].
    Persist {
        /// The mark to report.
        mark: Mark,
        /// The data to write.
        write: Write,
    },
    /// A linearizable read was confirmed: it may read once `index` is applied.
    Read {
        /// The context of the read.
        context: u64,
        /// The read index.
        index: Index,
    },
    /// Install a newer snapshot from the leader, then call [`Raft::restored`].
    Restore {
        /// The leader.
        from: NodeId,
        /// The last entry that the snapshot covers.
        index: Index,
        /// The term of that entry.
        term: Term,
        /// The configuration as of that entry.
        config: Box<Configuration>,
    },
    /// An event to log or count.
    Note(Note),
}

#[derive(Debug)]
enum RaftRole {
    Follower(Follower),
    Candidate(Candidate),
    Leader(Leader),
}

code!(enum RaftRole { 1 Follower(role), 2 Candidate(role), 3 Leader(role) });

/// The timers of raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The election timeout has passed without a leader.
    Election,
    /// The leader must send a heartbeat.
    Heartbeat,
    /// The leader must check whether a quorum is still active.
    Quorum,
}

/// The raft state of one member.
#[derive(Debug)]
pub struct Raft {
    options: RaftOptions,
    rng: Rng,
    now: Instant,
    term: Term,
    vote: NodeId,
    leader: NodeId,
    config: Configuration,
    log: RaftLog,
    flow: Flow,
    monitor: HealthMonitor,
    is_shadow: bool,
    /// The highest commit index in a leader's append since the start; `None` before the first one.
    announced: Option<Index>,
    role: RaftRole,
    /// The number of fast campaigns since the last leader's process ended; otherwise `None`.
    fast_campaigns: Option<u32>,
    /// The hard state of the last write.
    saved: HardState,
    /// The write that contains the current term.
    term_mark: Mark,
    /// The write of the current term and vote, and when it was handed out, until it is durable.
    vote_write: Option<(Mark, Instant)>,
    /// A commit index that counts only when this write, which has it, is durable.
    pending_commit: Option<(Index, Mark)>,
    next_mark: u64,
    durable: Mark,
    /// Whether an installed snapshot is not durable yet.
    unsettled: bool,
    /// The writes that are not durable yet: mark, last index, and when the write was handed out.
    writing: VecDeque<(Mark, Index, Instant)>,
    /// Messages that must wait for a write, including those to this member itself.
    held: VecDeque<(Mark, NodeId, Message)>,
    out: ReadyQueue,
}

code!(struct Raft {
    options,
    rng,
    now,
    term,
    vote,
    leader,
    config,
    log,
    flow,
    monitor,
    is_shadow,
    announced,
    role,
    fast_campaigns,
    saved,
    term_mark,
    vote_write,
    pending_commit,
    next_mark,
    durable,
    unsettled,
    writing,
    held,
} with nothing in out);

impl Raft {
    /// Creates a member that continues from `start`. `seed` determines its election timeouts.
    #[must_use]
    pub fn new(options: RaftOptions, start: Start, seed: u64, now: Instant) -> Raft {
        let Start { hard, config, snapshot, entries, applied } = start;
        let log = RaftLog::new(snapshot, entries, hard.commit, applied);
        let mut rng = Rng::new(seed);
        let role =
            RaftRole::Follower(Follower::new(now, election_deadline(&options, &mut rng, now)));
        Raft {
            options,
            rng,
            now,
            term: hard.term,
            vote: hard.vote,
            leader: NodeId::NONE,
            config,
            log,
            flow: Flow::new(Budget::UNLIMITED),
            monitor: HealthMonitor::default(),
            is_shadow: false,
            announced: None,
            role,
            fast_campaigns: None,
            saved: hard,
            term_mark: Mark(0),
            vote_write: None,
            pending_commit: None,
            next_mark: 1,
            durable: Mark(0),
            unsettled: false,
            writing: VecDeque::new(),
            held: VecDeque::new(),
            out: ReadyQueue::new(),
        }
    }

    /// Runs all timers that are due.
    pub fn tick(&mut self, now: Instant) {
        self.now = self.now.max(now);
        while let Some((due, reason)) = self.deadline()
            && due <= self.now
        {
            match reason {
                Reason::Election => self.on_election_due(),
                Reason::Heartbeat => self.on_heartbeat_due(),
                Reason::Quorum => self.on_quorum_due(),
            }
        }
    }

    /// The next timer and its deadline.
    #[must_use]
    pub fn deadline(&self) -> Option<(Instant, Reason)> {
        match &self.role {
            RaftRole::Leader(leader) => Some(leader.deadline()),
            RaftRole::Follower(follower) => Some((follower.due, Reason::Election)),
            RaftRole::Candidate(candidate) => Some((candidate.due, Reason::Election)),
        }
    }

    /// Processes a message: first the rules about terms, then those of the role.
    pub fn step(&mut self, now: Instant, from: NodeId, message: Message) {
        self.now = self.now.max(now);
        self.on_peer_heard(from, &message.body);
        if message.is_for_one_term() {
            return self.on_proposals_of_term(from, message);
        }
        let Message { term, body } = message;
        if self.is_second_leader(term, &body) {
            self.note(Note::LogDiverged { index: self.log.commit });
        }
        if term > self.term {
            if !self.on_higher_term(from, term, &body) {
                return;
            }
        } else if term < self.term && term != Term::default() {
            self.on_lower_term(from, &body);
            return;
        }
        if self.has_leader_stepped_down()
            && matches!(body, Body::Append { .. } | Body::Heartbeat { .. })
        {
            return;
        }
        if let Body::Vote { pre, last, last_term, .. } = body {
            self.on_vote(from, term, pre, last, last_term);
            return;
        }
        match self.role {
            RaftRole::Follower(_) => self.follower_step(from, body),
            RaftRole::Candidate(_) => self.candidate_step(from, body),
            RaftRole::Leader(_) => self.leader_step(from, body),
        }
    }

    /// Proposals that were forwarded in a term are only for the leader of that term. Only a relay
    /// passes them on, and their term does not affect the receiver's.
    fn on_proposals_of_term(&mut self, from: NodeId, message: Message) {
        if self.leads() && (message.term == self.term || mutant!(AppendsInAnyTerm)) {
            self.leader_step(from, message.body);
        } else if message.term == self.term && self.relays_for(from) {
            self.out.push_back(Ready::Send { to: self.leader, message });
        } else {
            self.note(Note::ProposalDropped);
        }
    }

    /// Handles the term of a message from a newer term; `false` if the message must be ignored.
    fn on_higher_term(&mut self, from: NodeId, term: Term, body: &Body) -> bool {
        match body {
            // A voter that hears from its leader ignores other candidates (Raft §4.2.3).
            Body::Vote { transfer: false, .. } if self.has_recent_leader() => return false,
            _ if mutant!(LeaderIgnoresTerms) && self.leads() => return false,
            Body::VoteReply { pre: true, reject: false } => return true,
            _ => {}
        }
        match body {
            Body::Vote { pre: true, .. } if !mutant!(PreVoteRaisesTerms) => {}
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => {
                self.become_follower(term, from);
            }
            _ => self.become_follower(term, NodeId::NONE),
        }
        true
    }

    /// Responds to a message from an older term. Its leader gets a response with the current term,
    /// so that it steps down; a pre-vote is rejected; all other messages are ignored.
    fn on_lower_term(&mut self, from: NodeId, body: &Body) {
        let body = match body {
            // The voters may have gone back to that term, and their leader would step down.
            Body::Append { .. } | Body::Heartbeat { .. } if self.is_shadow => return,
            Body::Append { .. } | Body::Heartbeat { .. }
                if self.options.check_quorum || self.options.pre_vote =>
            {
                Body::AppendAck { index: Index::default(), reject: None }
            }
            Body::Vote { pre: true, .. } => Body::VoteReply { pre: true, reject: true },
            Body::VoteReply { .. } if mutant!(OldVotesCount) => {
                return self.candidate_step(from, body.clone());
            }
            Body::AppendAck { .. } if mutant!(OldAcksCount) && self.leads() => {
                return self.leader_step(from, body.clone());
            }
            _ => return,
        };
        self.send(from, body);
    }

    fn become_follower(&mut self, term: Term, leader: NodeId) {
        assert!(term >= self.term, "terms don't go back");
        let changed = term > self.term || leader != self.leader || !self.is_follower();
        if term > self.term {
            self.term = term;
            self.vote = if mutant!(VoteOutlivesTerm) { self.vote } else { NodeId::NONE };
        }
        self.leader = leader;
        self.role = RaftRole::Follower(Follower::new(self.now, self.campaign_due()));
        if changed {
            self.note(Note::BecameFollower { term, leader });
        }
    }

    fn is_follower(&self) -> bool {
        matches!(self.role, RaftRole::Follower(_))
    }

    /// Starts a campaign immediately, even if there is a leader.
    pub fn campaign(&mut self, now: Instant) {
        self.now = self.now.max(now);
        if !matches!(self.role, RaftRole::Leader(_)) {
            self.begin_campaign(self.options.pre_vote, false);
        }
    }

    /// Appends an entry, or forwards it to the leader. Returns its index if this member leads. A
    /// leader that receives a forwarded entry may append it much later, in another term.
    pub fn propose(&mut self, now: Instant, payload: Payload) -> Result<Option<Index>, Refusal> {
        self.propose_with_term(now, payload, Term::default())
    }

    /// Like [`propose`](Raft::propose), but the entry is appended in the current term or never. The
    /// leader must [support this](Message::is_for_one_term).
    pub fn propose_in_term(
        &mut self,
        now: Instant,
        payload: Payload,
    ) -> Result<Option<Index>, Refusal> {
        self.propose_with_term(now, payload, self.term)
    }

    fn propose_with_term(
        &mut self,
        now: Instant,
        payload: Payload,
        term: Term,
    ) -> Result<Option<Index>, Refusal> {
        self.now = self.now.max(now);
        match &self.role {
            _ if self.is_shadow => Err(Refusal::ProposalDropped),
            RaftRole::Leader(_) => self.append_proposals(alloc::vec![payload]).map(Some),
            RaftRole::Candidate(_) => Err(Refusal::NoLeader),
            RaftRole::Follower(_) if self.leader == NodeId::NONE => Err(Refusal::NoLeader),
            RaftRole::Follower(_) => {
                if mutant!(ForwardsTwice) {
                    self.forward_proposal(payload.clone(), term);
                }
                self.forward_proposal(payload, term);
                Ok(None)
            }
        }
    }

    /// Requests a read index. The response is a [`Ready::Read`], but it may be lost.
    pub fn read_index(&mut self, now: Instant, context: u64) {
        self.now = self.now.max(now);
        let context = bytes::Bytes::copy_from_slice(&context.to_be_bytes());
        match self.role {
            RaftRole::Leader(_) => self.on_read_index(self.options.id, context),
            RaftRole::Follower(_) if self.leader != NodeId::NONE => {
                self.forward(self.upstream(), Body::ReadIndex { context });
            }
            // The request is repeated when a leader is known.
            RaftRole::Follower(_) | RaftRole::Candidate(_) => {}
        }
    }

    /// Reports that all entries up to this index are applied.
    pub fn applied(&mut self, index: Index) {
        assert!(index >= self.log.applied, "applying does not go back");
        self.log.applied = index;
        self.leave_joint_if_auto();
    }

    /// Applies a membership change to the configuration.
    pub fn apply_change(&mut self, change: &Change) {
        self.config = self.config.after(change);
        if let RaftRole::Leader(_) = self.role {
            self.on_config_changed();
        }
    }

    /// The next committed entries to apply.
    pub fn next_committed(&mut self, max: usize) -> Vec<Entry> {
        self.next_committed_within(max, usize::MAX)
    }

    /// The same, but none after the one with which the large entries reach `large_bytes`.
    pub(crate) fn next_committed_within(&mut self, max: usize, large_bytes: usize) -> Vec<Entry> {
        self.log.next_committed(max, large_bytes)
    }

    /// Takes back the entries from `index` on that were just handed out, and are not applied yet.
    pub(crate) fn put_back(&mut self, index: Index) {
        assert!(
            self.log.applied < index && index <= self.log.handed,
            "only unapplied entries go back"
        );
        self.log.handed = index.prev();
    }

    /// The commands in the log that are not applied yet.
    pub(crate) fn unapplied_commands(&self) -> impl Iterator<Item = &Command> {
        self.log
            .between(self.log.applied, self.log.last())
            .filter_map(|entry| entry.payload.command())
    }

    /// Whether there are committed entries to apply.
    #[must_use]
    pub fn has_committed(&self) -> bool {
        self.log.has_committed()
    }

    /// Compacts the log up to an index that a durable checkpoint covers. For slow followers it
    /// keeps up to `entries` entries before that index, with at most `bytes` bytes.
    pub fn compact(&mut self, index: Index, entries: u64, bytes: usize) {
        let index = index.min(self.log.applied);
        self.compact_or_defer(self.log.kept_from(index, entries, bytes).prev());
    }

    /// The number of entries in memory.
    #[must_use]
    pub fn log_entries(&self) -> u64 {
        self.log.last().0 - self.log.first().prev().0
    }

    /// Appends an entry that is known to be committed, without telling anybody: for a replay.
    pub(crate) fn push_committed(&mut self, entry: Entry) {
        self.log.push_committed(entry);
    }

    /// Uses an idle moment to free compacted entries.
    pub fn rest(&mut self) {
        self.log.free_compacted(LOG_FORGET_MAX);
    }

    /// The link to a peer went down: messages that were sent may be lost.
    pub fn link_down(&mut self, peer: NodeId) {
        if let RaftRole::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(&peer)
        {
            progress.heard_at = None;
            if progress.feed == Feed::Stream {
                progress.become_probe();
            }
        }
    }

    /// Sending a snapshot to a peer ended.
    pub fn snapshot_ended(&mut self, peer: NodeId, arrived: bool) {
        if let RaftRole::Leader(leader) = &mut self.role
            && let Some(progress) = leader.peers.get_mut(&peer)
        {
            if arrived {
                progress.become_probe();
            } else {
                progress.snapshot_failed();
            }
        }
    }

    /// A snapshot has replaced the log. Until it is durable ([`acknowledge`](Raft::acknowledge)),
    /// this member neither acknowledges entries nor campaigns, since a crash would undo it.
    pub fn restored(&mut self, index: Index, term: Term, config: Configuration) {
        assert!(index > self.log.applied, "a snapshot is ahead of the applied entries");
        self.log.restore(index, term);
        self.pending_commit = None;
        self.on_entries_dropped(Index::default());
        self.config = config;
        self.unsettled = true;
        self.writing.clear();
    }

    /// The installed snapshot is durable: acknowledges it to the leader.
    pub fn acknowledge(&mut self, now: Instant, index: Index) {
        self.now = self.now.max(now);
        self.unsettled = false;
        if self.is_follower() {
            self.acknowledge_log(self.leader, index);
        }
    }

    /// Acknowledges the log up to `index` to the leader, once it is durable.
    fn acknowledge_log(&mut self, leader: NodeId, index: Index) {
        if !self.unsettled {
            self.send_when_durable(leader, self.term, Body::AppendAck { index, reject: None });
        }
    }

    /// Whether a peer is receiving a snapshot, or the entries after it, and needs the log.
    #[must_use]
    pub fn feeds_state(&self) -> bool {
        matches!(&self.role, RaftRole::Leader(leader) if leader.peers.values().any(Progress::is_restoring))
    }

    /// What holds whenever all outputs are handed out.
    fn assert_invariants(&self) {
        self.log.assert_invariants();
        assert!(
            self.log.applied <= self.log.handed,
            "only entries that were handed out are applied"
        );
        assert!(
            self.held.back().is_none_or(|(mark, ..)| mark.0 < self.next_mark),
            "a message waits only for a write that was handed out"
        );
        if let RaftRole::Leader(leader) = &self.role {
            assert!(self.vote == self.options.id, "a leader has voted for itself");
            assert!(self.leader == self.options.id, "a leader follows no other");
            for peer in leader.peers.values() {
                assert!(peer.matched <= self.log.last(), "a peer matches only entries of the log");
                assert!(peer.matched < peer.next, "entries are sent from behind those that match");
            }
        }
    }

    fn note(&mut self, note: Note) {
        self.out.push_back(Ready::Note(note));
    }

    fn commit_to(&mut self, index: Index) {
        self.pending_commit.take_if(|(pending, _)| *pending <= index);
        if self.log.commit_to(index) {
            self.note(Note::Committed { index });
        }
    }

    /// The leader as this member knows it, or [`NodeId::NONE`].
    #[must_use]
    pub fn leader(&self) -> NodeId {
        self.leader
    }

    /// Whether this member is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self.role, RaftRole::Leader(_))
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.log.commit
    }

    /// The cluster's commit index as far as a leader has stated it since the start, even if this
    /// log is shorter. `None` until then, and until an entry of this term is committed: a stored
    /// commit index may be far behind, also a new leader's.
    pub(crate) fn cluster_commit(&self) -> Option<Index> {
        let commit = self.log.commit;
        let stated = if self.leads() { Some(commit) } else { self.announced };
        stated.filter(|_| self.log.term(commit) == Some(self.term)).map(|stated| stated.max(commit))
    }

    /// The index of the last entry.
    #[must_use]
    pub fn last(&self) -> Index {
        self.log.last()
    }

    /// The term of the entry at `index`, if it is still in memory.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// The current configuration.
    #[must_use]
    pub fn config(&self) -> &Configuration {
        &self.config
    }

    /// The last index that a peer acknowledged, if this member leads and knows the peer.
    #[must_use]
    pub fn matched(&self, peer: NodeId) -> Option<Index> {
        match &self.role {
            RaftRole::Leader(leader) => leader.peers.get(&peer).map(|progress| progress.matched),
            _ => None,
        }
    }

    /// Passes all numbers that affect later decisions to `feed`.
    pub fn digest(&self, feed: &mut impl FnMut(u64)) {
        let numbers = [
            self.term.0,
            self.vote.0,
            self.leader.0,
            self.log.commit.0,
            self.log.last().0,
            self.log.last_term().0,
            self.log.durable.0,
            self.log.applied.0,
            self.next_mark,
            u64::from(self.leads()),
            self.deadline().map_or(0, |(due, _)| due.0),
        ];
        for number in numbers {
            feed(number);
        }
    }
}
