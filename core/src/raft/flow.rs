//! Flow control: keeps the entries and changes in each member's memory within its [`Budget`].
//!
//! - A member with a backlog holds back new writes: first the large ones, then all.
//! - A follower with a backlog, or with many entries that wait for a quorum, ignores appends. To its leader they
//!   are lost, so this works with etcd's, too.
//! - It has to take any number of uncommitted entries of older terms, so it spills those.
//! - A member that is freeing the last of its disk space holds back all writes, and ignores appends.
//! - A leader keeps the log for followers that respond, and holds back large writes for a while when one is
//!   about to need a snapshot. It does not wait for a learner, or for one that is less than half as fast.

use super::progress::Window;
use super::{Body, Raft, RaftRole};
use crate::basics::limits::{
    FOLLOWER_WAIT_MAX, LONE_LOG_BYTES, PROPOSED_BYTES_LAGGING, REQUEST_TIMEOUT_BASE,
};
use crate::basics::{Index, Instant, NodeId};
use crate::command::Entry;
use crate::raft::{Budget, Resources, SpillBatch};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The state of flow control.
#[derive(Debug)]
pub(super) struct Flow {
    budget: Budget,
    /// Whether a spill is not answered yet. The next batch fills meanwhile.
    is_spilling: bool,
    /// The bytes of changes that wait behind a checkpoint that is still written.
    checkpoint_backlog: usize,
    /// Since when they hold back writes.
    lagging_since: Option<Instant>,
    /// Whether this follower ignores appends.
    is_full: bool,
    /// Whether this leader waits for a follower.
    awaits_follower: bool,
    /// Whether this member waits for disk space that is being freed.
    awaits_room: bool,
    /// The log up to here is not needed for a start, but was kept for a follower that took a snapshot.
    deferred_compaction: Index,
    reviewed_at: Instant,
}

code!(struct Flow {
    budget,
    is_spilling,
    checkpoint_backlog,
    lagging_since,
    is_full,
    awaits_follower,
    awaits_room,
    deferred_compaction,
    reviewed_at,
});

impl Flow {
    pub(super) fn new(budget: Budget) -> Flow {
        Flow {
            budget,
            is_spilling: false,
            checkpoint_backlog: 0,
            lagging_since: None,
            is_full: false,
            awaits_follower: false,
            awaits_room: false,
            deferred_compaction: Index::default(),
            reviewed_at: Instant::default(),
        }
    }
}

/// How a follower keeps up with its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowerPace {
    lag: Lag,
    /// For how long the leader may still wait for it. It grows again while the leader does not, so a follower
    /// takes at most half of the time.
    patience: Duration,
}

code!(struct FollowerPace { lag, patience });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lag {
    /// It lacks less than half of the log that the leader can keep for it.
    Near,
    /// It lacks more. Large writes wait until that is a quarter.
    Awaited,
    /// Nothing waits for it until it gets that near by itself.
    LeftBehind,
}

code!(enum Lag { 1 Near, 2 Awaited, 3 LeftBehind });

impl FollowerPace {
    pub(super) const NEW: FollowerPace =
        FollowerPace { lag: Lag::LeftBehind, patience: FOLLOWER_WAIT_MAX };

    /// Takes the time since the last call, and the bytes of committed entries that the follower lacks; `None` if
    /// waiting for it is of no use.
    fn review(&mut self, passed: Duration, lacks: Option<usize>, kept: usize) {
        self.patience = match self.lag {
            Lag::Awaited => self.patience.saturating_sub(passed),
            Lag::Near | Lag::LeftBehind => FOLLOWER_WAIT_MAX.min(self.patience + passed),
        };
        self.lag = match (self.lag, lacks) {
            (_, None) => Lag::LeftBehind,
            (Lag::Awaited, _) if self.patience.is_zero() => Lag::LeftBehind,
            (_, Some(bytes)) if bytes <= kept / 4 => Lag::Near,
            (Lag::Near, Some(bytes)) if bytes >= kept / 2 => Lag::Awaited,
            (lag, _) => lag,
        };
    }
}

impl Raft {
    pub(crate) fn with_resources(self, resources: Resources) -> Raft {
        let flow = Flow::new(Budget(resources.memory_bytes));
        Raft { flow, is_shadow: resources.is_shadow, ..self }
    }

    pub(crate) fn set_budget(&mut self, bytes: usize) {
        self.flow.budget = Budget(bytes);
    }

    pub(crate) fn budget(&self) -> Budget {
        self.flow.budget
    }

    /// Reports the bytes of changes that wait behind a checkpoint that is still written.
    pub(crate) fn set_checkpoint_backlog(&mut self, bytes: usize) {
        let flow = &mut self.flow;
        flow.checkpoint_backlog = bytes;
        let is_lagging = bytes > flow.budget.checkpoint();
        flow.lagging_since = is_lagging.then(|| flow.lagging_since.unwrap_or(self.now));
    }

    pub(crate) fn set_awaits_room(&mut self, awaits: bool) {
        self.flow.awaits_room = awaits;
    }

    /// See [`Node::proposal_allowance`](crate::Node::proposal_allowance).
    pub(crate) fn proposal_allowance(&self) -> usize {
        let Flow { budget, checkpoint_backlog, awaits_follower, is_full, .. } = self.flow;
        let in_flight = self.member_count() * budget.proposed();
        let backlog = checkpoint_backlog + self.log.pending_bytes().saturating_sub(in_flight);
        if backlog > 2 * budget.checkpoint() || is_full || self.flow.awaits_room {
            0
        } else if backlog > budget.checkpoint() || awaits_follower {
            PROPOSED_BYTES_LAGGING
        } else {
            budget.proposed()
        }
    }

    /// The number of members whose clients may have writes in flight.
    pub(crate) fn member_count(&self) -> usize {
        self.config.voters.len().max(1)
    }

    /// Whether this follower has no room for the entries of an append. Those without entries are ignored, too:
    /// a rejection would only make the leader send the others again.
    pub(super) fn ignores_appends(&mut self) -> bool {
        self.flow.is_full |= self.fullness() > self.flow.budget.follower_backlog();
        self.flow.is_full
    }

    /// Takes the commit index of an append that is ignored.
    pub(super) fn commit_while_full(&mut self, commit: Index) {
        if self.ends_in_this_term() {
            self.commit_to(commit.min(self.log.last()));
        }
    }

    /// Repeats the last acknowledgement. If it was lost, the entries that fill this follower may never be
    /// committed, and no append is answered until they are.
    pub(super) fn acknowledge_while_full(&mut self) {
        if self.flow.is_full && self.uncommitted_bytes() > 0 && !mutant!(FullFollowerIsSilent) {
            self.acknowledge_log(self.leader, self.log.last());
        }
    }

    /// Tells the leader when there is room again. It sends an append for the response to a heartbeat.
    pub(super) fn resume_appends(&mut self) {
        if self.flow.is_full && self.fullness() <= self.flow.budget.follower_backlog() / 2 {
            self.flow.is_full = false;
            if self.is_follower() && self.leader != NodeId::NONE {
                self.send(self.leader, Body::HeartbeatAck { context: Bytes::new() });
            }
        }
    }

    /// The backlog, or the entries that wait for a quorum, whichever is more. Leaders of ours keep the latter
    /// small, while one of etcd sends whatever its clients write.
    fn fullness(&self) -> usize {
        if self.flow.awaits_room {
            return usize::MAX;
        }
        self.backlog().max(self.uncommitted_bytes()).max(self.spillable_bytes())
    }

    fn backlog(&self) -> usize {
        self.flow.checkpoint_backlog + self.log.backlog_bytes()
    }

    /// The entries in the heap that cannot get a quorum without another append.
    fn spillable_bytes(&self) -> usize {
        if self.ends_in_this_term() { 0 } else { self.log.unspilled_bytes() }
    }

    /// These entries, once they are enough to keep a full follower from [resuming](Raft::resume_appends).
    pub(crate) fn take_spill(&mut self) -> Option<SpillBatch> {
        if self.flow.is_spilling {
            return None;
        }
        let is_due = self.spillable_bytes() > self.flow.budget.follower_backlog() / 2;
        self.flow.is_spilling = is_due;
        is_due.then(|| SpillBatch { entries: self.log.begin_spill() })
    }

    pub(crate) fn spilled(&mut self, copies: Vec<Entry>) {
        self.flow.is_spilling = false;
        self.log.end_spill(copies);
    }

    /// The entries that wait for a quorum, if they can get it without another append. Those of an older term
    /// cannot: they are committed with the first one of this term.
    fn uncommitted_bytes(&self) -> usize {
        match self.ends_in_this_term() || mutant!(OldTermFillsFollower) {
            true => self.log.memory_between(self.log.commit, self.log.last()),
            false => 0,
        }
    }

    /// Whether the last entry is of this term. Then the whole log agrees with the leader's.
    fn ends_in_this_term(&self) -> bool {
        self.log.last_term() == self.term
    }

    pub(super) fn window(&self) -> Window {
        Window { appends: self.options.window, bytes: self.flow.budget.window() }
    }

    /// Gives a new leader the whole time to write its checkpoint.
    pub(super) fn restart_lag_timer(&mut self) {
        self.flow.lagging_since = self.flow.lagging_since.and(Some(self.now));
    }

    /// Whether writes have waited for a checkpoint for so long that they will soon be refused.
    pub(super) fn is_checkpoint_stalled(&self) -> bool {
        self.checkpoint_wait() >= REQUEST_TIMEOUT_BASE
    }

    /// For how long a checkpoint has throttled writes.
    pub(super) fn checkpoint_wait(&self) -> Duration {
        self.flow.lagging_since.map_or(Duration::ZERO, |at| self.now.since(at))
    }

    /// Whether this follower has no room for entries.
    pub(super) fn is_full(&self) -> bool {
        self.flow.is_full
    }

    /// Whether its own pace keeps it full. Entries that wait for a quorum may be the fault of a slow leader.
    pub(super) fn is_full_of_backlog(&self) -> bool {
        self.flow.is_full && self.backlog() > self.flow.budget.follower_backlog() / 2
    }

    /// Compacts the log up to this index, unless a follower takes a snapshot and needs the entries after that. They then
    /// stay until all followers have them, or until the next compaction: a short silence must not cost another snapshot.
    pub(super) fn compact_or_defer(&mut self, index: Index) {
        match self.feeds_state() {
            true => self.flow.deferred_compaction = index,
            false => self.log.compact(index),
        }
    }

    /// Decides which entries stay in memory for followers, and whether large writes wait for one.
    pub(super) fn review_followers(&mut self) {
        let (now, budget) = (self.now, self.flow.budget);
        let passed = now.since(core::mem::replace(&mut self.flow.reviewed_at, now));
        let mut needed_after = None;
        self.flow.awaits_follower = false;
        self.log.memory_max = budget.catch_up();
        if let RaftRole::Leader(leader) = &mut self.role {
            if leader.peers.len() == 1 {
                self.log.memory_max = LONE_LOG_BYTES.min(budget.catch_up());
            }
            for (id, peer) in leader.peers.iter_mut().filter(|(id, _)| **id != self.options.id) {
                let responds =
                    peer.heard_at.is_some_and(|at| now.since(at) < self.options.election);
                let matched =
                    Some(peer.matched).filter(|at| responds && at.next() >= self.log.first());
                let lacks = matched.map(|at| self.log.memory_between(at, self.log.commit));
                peer.pace.review(
                    passed,
                    lacks.filter(|_| self.config.votes(*id)),
                    budget.follow_up(),
                );
                self.flow.awaits_follower |= peer.pace.lag == Lag::Awaited;
                needed_after = needed_after.into_iter().chain(matched).min();
                if peer.is_restoring() {
                    self.log.memory_max = budget.follow_up();
                }
            }
            let matched = leader.peers.values().map(|peer| peer.matched);
            self.log.compact(matched.fold(self.flow.deferred_compaction, Index::min));
        }
        // Without budgets no follower ignores appends, and so none needs them again.
        let needed_after = needed_after.filter(|_| budget.is_limited());
        let most = if needed_after.is_some() { budget.follow_up() } else { budget.catch_up() };
        let needed_after = needed_after.into_iter().chain(self.monitor.relay.needed_after).min();
        self.log.needed = needed_after.map(|after| (after, most));
    }
}
