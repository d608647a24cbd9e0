//! The node's inputs, and what the driver must observe when it sends them.

use crate::basics::{LeaseId, Mark, NodeId, Term, Ticket};
use crate::command::Proposal;
use crate::raft::{Change, Extension, Message, SpillBatch};
use crate::storage::planner::SpaceEvent;
use crate::store::Restored;
use crate::store::auth::{Identity, Use};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use bytes::Bytes;
use core::time::Duration;

/// One event outside the node.
#[derive(Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A raft message from a peer. It may be late, duplicated or out of order, except that each
    /// proposal arrives at most once: a duplicate could not be told from another proposal.
    Peer {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// The link to a peer is up.
    LinkUp {
        /// The peer's id.
        peer: NodeId,
        /// The version that the peer reports, as `major.minor.patch`.
        version: String,
    },
    /// Whether a peer appends forwarded proposals only in the term that they name. A peer reports
    /// this when it starts to listen. From here on, messages reach the process that reported it, or
    /// none.
    PeerChecksTerm {
        /// The peer's id.
        peer: NodeId,
        /// False for etcd members.
        checks: bool,
    },
    /// The link to a peer is down: messages that were sent may be lost.
    LinkDown {
        /// The peer's id.
        peer: NodeId,
    },
    /// A peer's process has ended: everything it sent has been received, and its host refuses
    /// connections since then. A peer that is only silent, slow or unreachable must not be
    /// reported.
    Gone {
        /// The peer's id.
        peer: NodeId,
    },
    /// The send queue of a peer was full: some messages were dropped.
    Lost {
        /// The peer's id.
        peer: NodeId,
    },
    /// Sending a snapshot to a peer ended.
    StateSent {
        /// The peer's id.
        peer: NodeId,
        /// Whether the peer received the whole snapshot.
        arrived: bool,
    },
    /// A whole snapshot arrived from the leader.
    State {
        /// The sender.
        from: NodeId,
        /// The term in which it was sent.
        term: Term,
        /// The restored state.
        state: Box<Restored>,
    },
    /// A client's command to be replicated. The proposal holds its ticket.
    Propose {
        /// The command and its ticket.
        proposal: Proposal,
    },
    /// A linearizable read, to be answered with [`Reply::Point`](crate::Reply::Point).
    Read {
        /// The request's ticket.
        ticket: Ticket,
    },
    /// A lease keep-alive. The leader renews the lease in memory; nothing is replicated.
    Renew {
        /// The request's ticket.
        ticket: Ticket,
        /// The lease to renew.
        lease: LeaseId,
    },
    /// Keep-alives of many leases in one request.
    RenewAll {
        /// The request's ticket.
        ticket: Ticket,
        /// The leases to renew.
        leases: alloc::vec::Vec<LeaseId>,
    },
    /// A request to this node itself.
    Admin {
        /// The request's ticket.
        ticket: Ticket,
        /// The request.
        order: Order,
    },
    /// A membership change. The change names the ticket, too.
    Reconfigure {
        /// The request's ticket.
        ticket: Ticket,
        /// The encoded `ConfChange`.
        bytes: Bytes,
        /// The parsed change.
        change: Arc<Change>,
    },
    /// The client canceled its request: no reply is expected.
    Forget {
        /// The canceled request's ticket.
        ticket: Ticket,
    },
    /// Release the space of removed versions: in memory before the reply, on disk soon after it.
    Defragment {
        /// The request's ticket. It has no timeout.
        ticket: Ticket,
    },
    /// Every [`Persist`](crate::Output::Persist) up to this mark is durable.
    Persisted {
        /// The highest completed mark.
        mark: Mark,
    },
    /// All checkpoints up to this mark are durable. From now on these chunks of the history may be
    /// served from the mapped file.
    Stored {
        /// The highest completed mark.
        mark: Mark,
        /// The chunks, with their bytes in the mapped file.
        chunks: alloc::vec::Vec<crate::store::mvcc::Chunk>,
    },
    /// The [scrub](crate::Planner::scrubbed) has found a damaged state file, which a checkpoint replaces.
    FileDamaged,
    /// [`Node::damage`](crate::Node::damage) reports a damaged chunk. Other threads may find it, so the node
    /// acts only on this input, which a recording holds.
    StoreDamaged,
    /// The [budget of memory](crate::Resources::memory_bytes) has changed.
    MemoryBudget {
        /// The new budget.
        bytes: usize,
    },
    /// How fast compactions remove old versions from now on. Without this input they run as fast as
    /// other inputs permit.
    CompactionPace {
        /// The most versions to process between two pauses.
        versions: u64,
        /// The length of a pause.
        pause: Duration,
    },
    /// Whether a peer takes [extensions](Message::is_extension). A peer reports this when it starts to listen.
    /// From here on, they reach the process that reported it, or none.
    PeerTakesExtensions {
        /// The peer's id.
        peer: NodeId,
        /// False for etcd members.
        takes: bool,
    },
    /// A disk that was [full](crate::Resources::is_disk_full) has room again.
    DiskFreed,
    /// The disk has no room for more data.
    DiskFull,
    /// The disk is short of space that a checkpoint would free.
    ReclaimDisk {
        /// Whether dead versions take much of it.
        defragments: bool,
    },
    /// The answer to [`Output::Spill`](crate::Output::Spill): the copy, or an empty batch if there is none.
    Spilled(Box<SpillBatch>),
}

code!(enum Input {
    1 Tick,
    2 Peer { from, message },
    3 LinkUp { peer, version },
    4 LinkDown { peer },
    5 Lost { peer },
    6 StateSent { peer, arrived },
    7 State { from, term, state },
    8 Propose { proposal },
    9 Read { ticket },
    10 Renew { ticket, lease },
    11 Admin { ticket, order },
    12 Reconfigure { ticket, bytes, change },
    13 Forget { ticket },
    14 Persisted { mark },
    15 Stored { mark, chunks },
    16 RenewAll { ticket, leases },
    17 Gone { peer },
    18 Defragment { ticket },
    19 PeerChecksTerm { peer, checks },
    40 FileDamaged,
    41 StoreDamaged,
    50 MemoryBudget { bytes },
    20 CompactionPace { versions, pause },
    21 PeerTakesExtensions { peer, takes },
    22 DiskFreed,
    23 DiskFull,
    24 ReclaimDisk { defragments },
    25 Spilled(copy),
});

impl From<SpaceEvent> for Input {
    fn from(event: SpaceEvent) -> Input {
        match event {
            SpaceEvent::Full => Input::DiskFull,
            SpaceEvent::Freed => Input::DiskFreed,
            SpaceEvent::Reclaim { defragments } => Input::ReclaimDisk { defragments },
            SpaceEvent::HoldsWrites(holds) => {
                Input::Peer { from: NodeId::NONE, message: Extension::AwaitsRoom(holds).encode() }
            }
        }
    }
}

/// Requests to the node itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Return the remaining time to live of a lease.
    TimeToLive {
        /// The lease.
        lease: LeaseId,
        /// Return the attached keys, too.
        keys: bool,
    },
    /// List all leases, ordered by remaining time.
    Leases,
    /// Return all state that a snapshot holds.
    Export,
    /// Transfer the leadership to a voter.
    MoveLeader {
        /// The new leader.
        to: NodeId,
    },
    /// Transfer the leadership to the most suitable voter, because this member is about to stop.
    HandOver,
    /// Write a checkpoint now.
    Checkpoint,
    /// Check that the quota has room for a number of bytes. This is asked even for a request that
    /// is invalid otherwise, because etcd checks the quota first.
    Room {
        /// The number of bytes, as [`crate::command::put_cost`] counts.
        bytes: i64,
    },
    /// Check a user's permission to use leases.
    Permit {
        /// The user, if the request was authenticated.
        by: Option<Identity>,
        /// The kind of use.
        what: Use,
    },
}

code!(enum Order {
    1 TimeToLive { lease, keys },
    2 Leases,
    3 Export,
    4 MoveLeader { to },
    5 HandOver,
    6 Checkpoint,
    7 Room { bytes },
    8 Permit { by, what },
});
