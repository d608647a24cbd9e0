//! etcd's decisions without its I/O: raft, the key space with its history, leases, watches, users, and the contents
//! of a member's files.
//!
//! Nothing here has a clock, a thread, a file, a socket or entropy. You supply those, in a loop that we call the
//! *driver*. The same configuration, seed and inputs give the same outputs, byte for byte, so a driver can be a server,
//! a test or a simulation. keel's own server drives these very machines, with the same defaults.
//!
//! # Three machines
//!
//! | machine | takes | gives |
//! |---|---|---|
//! | [`Node`] | an [`Input`]: a client's request, a peer's message, the time, news that a write is durable | each [`Output`]: a message to send, data to store, a reply, a [`Batch`] of applied changes |
//! | [`watch::Hub`] | those batches, and the clients' watches | the responses for each watch |
//! | [`files::Planner`] | the node's data to store | plans: which bytes to write to which file, and when to sync |
//!
//! Drive the node and the hub alike: **step as often as you like, then poll until `None`, and only then sleep until the
//! next input or `deadline()`.**
//!
//! ```
//! use keel_core::{Boot, Config, Input, Instant, Node, NodeId, Output, Refusal, Resources, Ticket};
//!
//! // This member has no log, and waits until a leader contacts it.
//! let (config, seed, mut now) = (Config::new(NodeId(1), 7), 42, Instant(0));
//! let mut node = Node::with_resources(config, Boot::default(), seed, now, Resources::default());
//!
//! node.step(now, Input::Read { ticket: Ticket(1) });
//! let reply = 'driver: loop {
//!     while let Some(output) = node.poll() {
//!         if let Output::Reply { reply, .. } = output {
//!             break 'driver reply;
//!         }
//!     }
//!     // A real driver sleeps here.
//!     now = node.deadline().expect("the request has a timeout").max(now);
//!     node.step(now, Input::Tick);
//! };
//! assert_eq!(reply, Err(Refusal::Timeout), "no quorum has confirmed the read");
//! ```
//!
//! # Requests
//!
//! Each request has a [`Ticket`], and gets exactly one [`Output::Reply`].
//!
//! - To write, send [`Input::Propose`] with a [`Command`]. Log entries and messages between members have etcd's encoding,
//!   so the crate `keel-proto` makes proposals, the first entries of a new cluster, and the bytes of messages.
//! - To read, send [`Input::Read`]. The reply has a [`View`], which any thread can read for as long as it likes.
//!   [`Node::view`] gives one at once, which may lag behind the cluster.
//! - Pass each reply through [`Reply::into_whole`], and follow changes through a hub. The node leaves the response and the
//!   [events](Batch::omits_events) of a large write in the history, since they may not fit the memory.
//! - To keep a lease alive, send [`Input::Renew`] to the leader.
//!
//! # Where to go next
//!
//! `proto/examples/failover.rs` runs three members in memory. `proto/examples/threads` is a whole runtime on `std`, with
//! files, sockets and snapshots. The guide `docs/applications/runtime.md` explains it, and lists the duties of any driver.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

// The rooms, each of which imports only those before it. The hidden ones are public for keel's own crates. What they have
// for users is listed below.
#[macro_use]
#[doc(hidden)]
pub mod mutant;

#[macro_use]
#[doc(hidden)]
pub mod basics;

pub mod command;

#[doc(hidden)]
pub mod report;

#[doc(hidden)]
pub mod raft;

#[doc(hidden)]
pub mod store;

#[doc(hidden)]
pub mod storage;

#[doc(hidden)]
pub mod node;

pub mod watch;

#[doc(hidden)]
pub mod rollback;

#[doc(hidden)]
pub mod archive;

#[doc(hidden)]
pub mod membership;

#[doc(inline)]
pub use basics::{Index, Instant, LeaseId, Mark, NodeId, Revision, Term, Ticket, limits};
#[doc(no_inline)]
pub use command::{
    Command, Entry, EntryKind, Event, HardState, Keys, Payload, Proposal, RawEntry, Record,
    Refusal, Write,
};
#[doc(no_inline)]
pub use files::{Plan, Planner};
#[doc(inline)]
pub use node::{AutoCompaction, Boot, Config, Input, Node, Order, Output, Status};
#[doc(inline)]
pub use raft::{Resources, SpillBatch};
#[doc(inline)]
pub use report::{HealthCause, MemberHealth, Note, Operations, Work};
#[doc(inline)]
pub use store::auth::{Auth, Role, Token, Use, User};
#[doc(inline)]
pub use store::lease::LeaseRecord;
#[doc(inline)]
pub use store::mvcc::{KvView, Usage};
#[doc(inline)]
pub use store::{Batch, Checkpoint, Reply, Restored, View};

/// A member's write-ahead log and checkpoints, in the format of keel's data directory.
///
/// At a start, a [`Recovery`](files::Recovery) reads the files. It gives the state for [`Boot::recovered`], and the
/// [`Planner`] that continues in them. The planner turns [`Output::Persist`] and [`Output::Store`] into plans for two
/// [lanes](files::Lane). Execute the [operations](files::DiskOp) of a plan in order, and tell the node what is
/// [done](files::Done). If an operation fails, end the process: a second sync may succeed although data is lost.
pub mod files {
    #[doc(inline)]
    pub use crate::storage::disk::{Damage, DiskOp, File, Lane};
    #[doc(inline)]
    pub use crate::storage::planner::{
        Done, FileOptions, Placed, Plan, Planner, Recovered, Recovery,
    };
    #[doc(inline)]
    pub use crate::storage::state::RestoredImage;
    #[doc(inline)]
    pub use crate::store::mvcc::{Chunk, ChunkBytes};
}

/// Who is in a cluster, and changes of that.
pub mod members {
    #[doc(no_inline)]
    pub use crate::command::{Change, ChangeStep, Member};
    #[doc(inline)]
    pub use crate::raft::Configuration;
    #[doc(inline)]
    pub use crate::store::{Cluster, DesiredMembership};
}

/// What members send to each other: raft's messages, and a snapshot for a member that is too far behind.
///
/// For [`Output::SendState`], send the message and then all pieces of a [`StateEncoder`](peers::StateEncoder). The receiver
/// feeds them to a [`StateDecoder`](peers::StateDecoder), and passes the [result](Restored::of) to its node as
/// [`Input::State`], in place of the message.
pub mod peers {
    #[doc(inline)]
    pub use crate::raft::{Body, Hint, Message};
    #[doc(inline)]
    pub use crate::storage::state::{ReceivedChunk, StateDecoder, StateEncoder};
}
