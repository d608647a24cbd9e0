//! The drivers, each of which runs a scenario on something else. None of them knows another.

pub mod real;
pub(crate) mod turmoil_net;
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
    #[must_use]
    pub fn run_with_timeline(&self) -> (Report, Timeline) {
        match self.level {
            Level::Core => walk::run_with_timeline(self),
            Level::World | Level::Autopilot => world::run_with_timeline(self),
        }
    }
}
