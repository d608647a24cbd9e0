//! The simulator: whole clusters in one process, with random faults from a seed. Failures are saved
//! as scenario files.
//!
//! ```text
//!   seed ─► nemesis ─► Scenario ◄─ text
//!                       │
//!                       ▼
//!   walk: members (core's Node, Planner and Hub, a Device), bus, clients, one queue of events
//!   world: whole servers (runtime-tokio) on simulated hosts, the same Device, gRPC clients
//!                       │
//!                       ▼
//!   History, what was applied, what was sent ─► invariants ─► Report
//!                       └─► Timeline ─► picture: a page for a browser
//! ```
//!
//! Apart from that, `recording` replays the recording of a production member's flight recorder on a
//! developer's machine, `real` runs a scenario on processes of keel and etcd, and `turmoil_net` runs one on
//! turmoil's network. The last two judge the servers from outside, with `black_box`.
//!
//! The walk is the fast level: the core's nodes on a message bus, driven as a runtime drives them,
//! on disks that tear writes and lose what was not synced. It has one thread, one queue ordered by
//! time and then by arrival, and separate streams of randomness, so the same scenario gives the same
//! trace, bit for bit. The world is the slow level: it runs the production servers, and replaces
//! only the network, the disk, the clock and the seed. Both levels use the same scenarios, clients and
//! commands, and the same checks of clients' responses. The invariants of logs and disks are
//! checked only on the walk. A third level runs the world's servers with the autopilot, and has
//! invariants of its own, since the ids of clusters and members change there.

mod any_request;
mod availability;
mod black_box;
mod client_model;
mod compat;
pub mod coverage;
pub mod decoders;
pub mod device;
pub mod etcd_device;
pub mod explore;
mod faults;
mod grpc_client;
pub mod history;
pub mod invariants;
#[doc(hidden)]
pub mod known_failures;
mod link;
mod member;
pub mod mutants;
pub mod nemesis;
pub mod picture;
pub mod random;
#[doc(hidden)]
pub mod real;
pub mod recording;
mod report;
mod requests;
pub mod scenario;
pub mod shrink;
mod time_limit;
mod trace;
#[doc(hidden)]
pub mod turmoil_net;
pub mod walk;
mod watch_model;
pub mod ways;
pub mod world;

pub use availability::Availability;
pub use compat::{Plan, Verdict, run, run_filmed, walk, walk_filmed, walk_recorded, world};
pub use invariants::Violation;
pub use report::Report;
pub use scenario::Scenario;
pub use world::application::SimulatedCluster;

/// Scenarios as version 0.2.0 offered them. [`scenario`] has their successors.
pub mod plan {
    pub use crate::compat::{Action, KnobRef, Knobs, Plan, PlanError};
    pub use crate::scenario::{Expect, Level, Rights, Span, Target};
}
