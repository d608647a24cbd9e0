//! The core of keel: raft, MVCC, leases, watches, auth and the planner of the files, as pure state
//! machines.
//!
//! ```text
//!   Input ──► Node ──► Output            Batch ──► watch::Hub ──► Delivery
//!              │
//!              ├─ raft    leadership and the replicated log
//!              ├─ mvcc    the key space and its history
//!              ├─ lease   leases and the keys attached to them
//!              ├─ auth    users, roles and permissions
//!              └─ members, alarms, and snapshots between members
//!
//!   Persist, Store ──► Planner ──► Plan of DiskOps ──► (a runtime) ──► Done
//! ```
//!
//! A node's inputs and its state can be [recorded](recording) and replayed.
//!
//! The node, the watch hub and the planner are driven alike: **step as often as you like, then poll
//! until `None`, and only then sleep until `deadline()`.** Nothing here has a clock, a thread, a
//! file, a socket or entropy: the crate is `no_std` and forbids `unsafe`, so the compiler enforces
//! this. The same configuration, seed and inputs give the same outputs, byte for byte.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

#[macro_use]
pub mod mutant;

// The rooms. Each imports only those before it.
#[macro_use]
pub mod basics;

pub mod command;

pub mod report;

pub mod raft;

pub mod store;

pub mod storage;

pub mod node;

pub mod watch;

pub mod rollback;

pub mod archive;

#[doc(hidden)]
pub mod membership;

mod compat;

pub use basics::{Index, Instant, LeaseId, Mark, NodeId, Revision, Term, Ticket, limits};
pub use command::{
    Command, Entry, EntryKind, Event, HardState, Keys, Payload, Proposal, RawEntry, Record,
    Refusal, Write,
};
pub use node::{Boot, Config, Input, Node, Order, Output, Status};
pub use raft::{Resources, SpillBatch};
pub use report::{HealthCause, MemberHealth, Note};
pub use storage::planner::{Plan, Planner};
pub use store::{Batch, Checkpoint, Reply, Restored, View};

/// The members of a cluster.
pub mod members {
    pub use crate::command::Member;
    pub use crate::store::{Cluster, DesiredMembership};
}
