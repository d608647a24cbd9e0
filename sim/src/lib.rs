//! The simulator: whole clusters in one process, with random faults from a seed. Failures are saved
//! as scenario files.
//!
//! ```text
//!   seed ─► nemesis ─► Plan ◄─ text of a scenario            (plans are what is saved)
//!                       │
//!                       ▼
//!   walk: members (core's Node, Planner and Hub, a Device), bus, clients, one queue of events
//!   world: whole servers (runtime-tokio) on turmoil's hosts, the same Device, gRPC clients
//!                       │
//!                       ▼
//!   History, what was applied, what was sent ─► invariants ─► Verdict
//!                       └─► Timeline ─► picture: a page for a browser
//! ```
//!
//! Apart from that, `recording` replays the recording of a production member's flight recorder on a
//! developer's machine.
//!
//! The walk is the fast level: the core's nodes on a message bus, driven as a runtime drives them,
//! on disks that tear writes and lose what was not synced. It has one thread, one queue ordered by
//! time and then by arrival, and separate streams of randomness, so the same plan gives the same
//! trace, bit for bit. The world is the slow level: it runs the production servers, and replaces
//! only the network, the disk, the clock and the seed. Both levels use the same plans, clients and
//! commands, and the same checks of clients' responses. The invariants of logs and disks are
//! checked only on the walk. A third level runs the world's servers with the autopilot, and has
//! invariants of its own, since the ids of clusters and members change there.

mod any_request;
mod client_model;
pub mod coverage;
pub mod decoders;
pub mod device;
pub mod etcd_device;
pub mod explore;
pub mod history;
pub mod invariants;
mod member;
pub mod mutants;
pub mod nemesis;
pub mod picture;
pub mod plan;
pub mod random;
pub mod recording;
mod requests;
pub mod scenario;
pub mod shrink;
mod time_limit;
mod trace;
pub mod walk;
mod watch_model;
pub mod ways;
pub mod world;

pub use invariants::Violation;
pub use plan::Plan;
pub use walk::{Verdict, walk, walk_filmed, walk_recorded};
pub use world::world;

/// Runs a plan on its level.
#[must_use]
pub fn run(plan: &Plan) -> Verdict {
    match plan.level {
        plan::Level::Core => walk(plan),
        plan::Level::World | plan::Level::Autopilot => world(plan),
    }
}

/// Runs a plan on its level, and records a timeline of it.
#[must_use]
pub fn run_filmed(plan: &Plan) -> (Verdict, walk::Timeline) {
    match plan.level {
        plan::Level::Core => walk_filmed(plan),
        plan::Level::World | plan::Level::Autopilot => world::world_filmed(plan),
    }
}
