//! Events in the node that are worth a log line or a metric, or that tests wait for.

use crate::basics::{Index, LeaseId, NodeId, Term};
use crate::command::{AlarmKind, Kind, auth};
use crate::report::Operations;
use alloc::boxed::Box;
use alloc::string::String;
use core::time::Duration;

/// An event in the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// This member became a follower.
    BecameFollower {
        /// The member's term.
        term: Term,
        /// The leader that it follows, if known.
        leader: NodeId,
    },
    /// This member started a pre-vote.
    BecamePreCandidate {
        /// The member's term.
        term: Term,
    },
    /// This member started an election.
    BecameCandidate {
        /// The term of the election.
        term: Term,
    },
    /// This member won an election.
    BecameLeader {
        /// The term of the election.
        term: Term,
    },
    /// The leader changed.
    LeaderChanged {
        /// The new leader, or [`NodeId::NONE`].
        leader: NodeId,
        /// The member's term.
        term: Term,
    },
    /// The leader's process has ended: this member campaigns without waiting for the election
    /// timeout.
    LeaderGone {
        /// The previous leader.
        leader: NodeId,
    },
    /// This leader's disk has not finished a write for longer than the election timeout: the
    /// leadership is transferred.
    DiskStalls {
        /// The new leader.
        heir: NodeId,
    },
    /// This leader's links or CPU are too slow, and a peer's are not: it steps down for that peer.
    ReplicationSlow {
        /// The new leader.
        heir: NodeId,
    },
    /// No confirmation of a linearizable read arrived in time: the leader is asked again.
    ReadAskedAgain {
        /// The context of the request that was not answered.
        context: u64,
        /// How long the response was waited for.
        after: Duration,
    },
    /// The commit index advanced.
    Committed {
        /// The new commit index.
        index: Index,
    },
    /// The applied index advanced.
    Applied {
        /// The new applied index.
        index: Index,
        /// The commands that were applied.
        work: Work,
    },
    /// Raft dropped a proposal.
    ProposalDropped,
    /// A proposal was retried: the leader changed before it was committed.
    ProposalRetried,
    /// A proposal of this member itself was applied.
    OwnProposalApplied {
        /// The kind of its command.
        kind: Kind,
        /// The time since it was proposed.
        took: Duration,
    },
    /// A lease was granted.
    LeaseGranted {
        /// The lease's id.
        lease: LeaseId,
        /// Its time to live in seconds.
        ttl: i64,
    },
    /// A lease expired and will be revoked.
    LeaseExpired {
        /// The lease's id.
        lease: LeaseId,
    },
    /// A compaction was applied; the history is removed in steps from here on.
    CompactionScheduled {
        /// The oldest revision that stays readable.
        revision: i64,
    },
    /// The node has started with an unfinished compaction, which continues.
    CompactionResumed {
        /// The oldest revision that stays readable.
        revision: i64,
    },
    /// A step of a pending compaction was done.
    CompactionStep {
        /// The number of versions that it removed.
        removed: u64,
    },
    /// The last pending compaction was completed.
    CompactionFinished {
        /// The oldest revision that is still readable.
        revision: i64,
        /// The hash of the scanned records, as etcd computes it for its compaction hash check.
        hash: u32,
    },
    /// An alarm was raised.
    AlarmRaised {
        /// The member that the alarm belongs to.
        member: NodeId,
        /// The alarm's type.
        kind: AlarmKind,
    },
    /// An alarm was disarmed.
    AlarmDisarmed {
        /// The member that the alarm belonged to.
        member: NodeId,
        /// The alarm's type.
        kind: AlarmKind,
    },
    /// Writing a checkpoint started.
    CheckpointStarted {
        /// The applied index that the checkpoint covers.
        index: Index,
    },
    /// A checkpoint is durable.
    CheckpointFinished {
        /// The applied index that the checkpoint covers.
        index: Index,
    },
    /// This member's name and client URLs are committed: it may serve clients.
    Published,
    /// A snapshot from another member replaced this member's state.
    StateInstalled {
        /// The sender.
        from: NodeId,
        /// The last entry that the snapshot covers.
        index: Index,
    },
    /// This member was removed from the cluster.
    RemovedSelf,
    /// This member's log lacks entries that it has acknowledged. Its vote may be lost with them, so
    /// the member must stop.
    LogLost {
        /// The leader that relies on the acknowledged entries.
        leader: NodeId,
        /// The last of them that is committed.
        committed: Index,
        /// The last entry of this member's log.
        last: Index,
    },
    /// The cluster version changed.
    ClusterVersion {
        /// The new version, as `major.minor.0`.
        version: String,
    },
    /// A downgrade started or ended.
    Downgrade {
        /// The target version as `major.minor.0`; empty if the downgrade ended.
        target: String,
    },
    /// Users, roles or the authentication setting changed.
    AuthChanged {
        /// The request that changed them.
        by: Box<auth::Request>,
    },
    /// A message from a peer violated the protocol and was ignored.
    PeerRefused {
        /// The sender.
        peer: NodeId,
        /// The violated rule.
        why: &'static str,
    },
    /// The leader contradicts an entry that this member has committed. So a voter has lost what it acknowledged,
    /// and the cluster may lack writes that only this member has.
    LogDiverged {
        /// The entry.
        index: Index,
    },
}

/// The number of applied commands by kind and outcome, and of their operations on the key space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Work {
    commands: [[u16; 2]; Kind::ALL.len()],
    operations: Operations,
}

impl Work {
    /// Counts one command.
    pub(crate) fn add(&mut self, kind: Kind, success: bool) {
        // The number of commands in one step is below the maximum of the counter.
        let count = &mut self.commands[kind as usize][usize::from(success)];
        *count = count.saturating_add(1);
    }

    /// Sets the operations that the commands have executed.
    pub(crate) fn set_operations(&mut self, operations: Operations) {
        self.operations = operations;
    }

    /// The operations that the commands have executed.
    #[must_use]
    pub fn operations(&self) -> Operations {
        self.operations
    }

    /// Kind, success and count of each combination that occurred.
    #[doc(hidden)]
    pub fn iter(&self) -> impl Iterator<Item = (Kind, bool, u16)> {
        Kind::ALL.into_iter().flat_map(|kind| {
            let [failed, done] = self.commands[kind as usize];
            [(kind, false, failed), (kind, true, done)].into_iter().filter(|(_, _, n)| *n > 0)
        })
    }

    /// The number of all commands.
    #[doc(hidden)]
    #[must_use]
    pub fn total(&self) -> u32 {
        self.commands.iter().flatten().map(|count| u32::from(*count)).sum()
    }
}
