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

pub mod archive;
pub mod auth;
pub mod autopilot;
mod budget;
mod code;
pub mod command;
mod compat;
pub mod entry;
mod health;
pub mod input;
pub mod lease;
pub mod limits;
pub mod members;
pub mod mvcc;
pub mod node;
pub mod note;
pub mod output;
mod paged;
pub mod raft;
pub mod recording;
pub mod rng;
pub mod rollback;
#[doc(hidden)]
pub mod shadow;
#[doc(hidden)]
pub mod startup;
pub mod steps;
mod storage;
pub mod types;
mod varint;
pub mod view;
pub mod watch;

pub use budget::Resources;
pub use command::{Command, Event, Keys, Record, Refusal, Reply};
pub use entry::{Entry, HardState, Payload, Proposal, RawEntry, Write};
pub use health::{HealthCause, MemberHealth};
pub use input::{Input, Order};
pub use node::{Boot, Config, Node, Status};
pub use note::Note;
pub use output::{Batch, Output};
#[doc(hidden)]
pub use storage::disk_budget;
pub use storage::planner::{Plan, Planner};
pub use storage::spill::SpillBatch;
pub use storage::{disk, planner, state, wal};
pub use types::{Index, Instant, LeaseId, Mark, NodeId, Revision, Term, Ticket};
pub use view::View;

/// The released names of [`rollback`].
#[deprecated(note = "use `rollback`")]
pub mod way_back {
    pub use crate::rollback::{
        CatchUp, EtcdFile, EtcdFilesEnd, EtcdLog, EtcdOp, EtcdRecord,
        RollbackOptions as WayBackOptions, RollbackPlanner as WayBackPlanner, catch_up, opening,
    };
}

/// A program written against a released version compiles with this one and prints the same.
#[cfg(doctest)]
#[doc = concat!(
    "```standalone_crate\n",
    include_str!("../tests/released/program.rs"),
    r#"
// Takes the place of the standard one above.
#[macro_export]
macro_rules! println { ($($words:tt)*) => { compare(format!($($words)*)) } }

fn compare(line: String) {
    use std::sync::atomic::{AtomicUsize, Ordering};
    static PRINTED: AtomicUsize = AtomicUsize::new(0);
    let printed = std::fs::read_to_string("tests/released/program.txt").expect("it is there");
    let nth = PRINTED.fetch_add(1, Ordering::Relaxed);
    assert_eq!(printed.lines().nth(nth), Some(line.as_str()));
}
```"#
)]
struct Released;
