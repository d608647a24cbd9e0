//! The drivers, each of which runs a scenario on something else. None of them knows another.
//!
//! The *walk* is the level `core`, and the fastest: the core's nodes on a message bus, driven as a runtime drives them,
//! on disks that tear writes and lose what was not synced. Only it checks the invariants of logs and disks. The *world*
//! runs the production servers, and replaces only the network, the disk, the clock and the seed. It is also the level
//! `autopilot`, which has invariants of its own, since the ids of clusters change there. `turmoil_net` runs the servers
//! on turmoil's network, and `real` runs processes of keel and etcd; these two judge from outside.
//!
//! A simulation has one thread and separate streams of randomness, so the same scenario gives the same trace.

pub mod real;
pub mod turmoil_net;
pub(crate) mod walk;
pub(crate) mod world;

use crate::language::{Level, Scenario};
use crate::run::{Report, Timeline};

impl Scenario {
    /// Runs it in the simulator.
    #[must_use]
    pub fn run(&self) -> Report {
        match self.level {
            Level::Core => walk::run(self),
            Level::World | Level::Autopilot => world::run(self),
        }
    }

    /// Runs it in the simulator, and records a timeline.
    #[doc(hidden)]
    #[must_use]
    pub fn run_with_timeline(&self) -> (Report, Timeline) {
        match self.level {
            Level::Core => walk::run_with_timeline(self),
            Level::World | Level::Autopilot => world::run_with_timeline(self),
        }
    }
}
