//! Scenarios: what happens in a run, as readable text. A scenario is written by hand, or drawn from
//! a seed and saved because it failed. [`reference()`] lists the whole language.
//!
//! ```
//! use keel_sim::Scenario;
//!
//! let scenario = Scenario::parse(
//!     "at 3s cut leader from others
//!      at 7s heal
//!      expect gap <= 5s",
//! )?;
//! assert_eq!(scenario.run().violation, None);
//! # Ok::<(), keel_sim::scenario::ScenarioError>(())
//! ```
//!
//! A scenario is complete: knobs that it does not name have their defaults, and the seed only
//! determines what the knobs leave open. A seed alone gives a different scenario after a change of
//! the simulator.

mod action;
mod expectation;
mod file;
mod knobs;
mod parse;
mod platform;
mod reference;
mod value;

pub use crate::compat::{ScenarioResult, run_scenario};
pub use action::Action;
pub use expectation::{Expect, Objective};
pub use file::ScenarioFile;
pub(crate) use knobs::KNOBS;
pub use knobs::Knobs;
pub use parse::ScenarioError;
pub use platform::{Level, Platform};
pub use reference::reference;
pub use value::{Hosts, Rights, Share, Size, Span, Target};

use crate::coverage::CoveragePoint;
use crate::mutants::Mutation;
use crate::report::Report;
use crate::walk::Timeline;
use crate::{nemesis, walk, world};
use std::fmt;
use std::time::Duration;

/// A cluster, its load, its faults, and what is expected of it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scenario {
    /// The purpose: the comment lines, without the `#`.
    pub why: Vec<String>,
    /// The level on which the simulator runs it.
    pub level: Level,
    /// The parameters.
    pub knobs: Knobs,
    /// The actions, in the order of their times.
    pub actions: Vec<(Duration, Action)>,
    /// Coverage points that the run must reach. Otherwise it does not test what it was written for.
    pub reach: Vec<CoveragePoint>,
    /// The mutant that changes the run's result. It keeps a scenario for an old bug effective.
    pub(crate) guards: Option<Mutation>,
    /// Bounds on what clients see. A run that misses one has a violation of that name.
    pub objectives: Vec<Objective>,
    /// The expected result.
    pub expect: Expect,
}

impl Scenario {
    /// A scenario of the level `core`, without actions.
    #[must_use]
    pub fn without_actions(knobs: Knobs) -> Scenario {
        Scenario {
            why: Vec::new(),
            level: Level::Core,
            knobs,
            actions: Vec::new(),
            reach: Vec::new(),
            guards: None,
            objectives: Vec::new(),
            expect: Expect::Ok,
        }
    }

    /// The scenario that a seed draws.
    #[must_use]
    pub fn random(level: Level, seed: u64) -> Scenario {
        nemesis::draw_scenario(level, seed)
    }

    /// By how much the scenario itself delays the recovery after its run: a call and a slow sync may be
    /// in progress, and clients pause between their last calls.
    pub(crate) fn own_delays(&self) -> Duration {
        let syncs = self.actions.iter().filter_map(|(_, action)| match action {
            Action::SlowDisk(_, delay) => Some(*delay),
            _ => None,
        });
        self.knobs.timeout + self.knobs.think * 8 + syncs.max().unwrap_or_default()
    }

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

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.why.iter().flat_map(|text| text.split('\n')) {
            writeln!(f, "# {line}")?;
        }
        write!(f, "{}{}", self.level, self.knobs)?;
        for (at, action) in &self.actions {
            writeln!(f, "at {} {action}", Span(*at))?;
        }
        for point in &self.reach {
            writeln!(f, "reach {point}")?;
        }
        if let Some(mutant) = self.guards {
            writeln!(f, "guards {mutant:?}")?;
        }
        for objective in &self.objectives {
            writeln!(f, "expect {objective}")?;
        }
        match &self.expect {
            Expect::Ok => writeln!(f, "expect ok"),
            Expect::Broken(invariant) => writeln!(f, "expect broken {invariant}"),
        }
    }
}

#[cfg(test)]
mod tests;
