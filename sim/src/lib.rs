//! Runs whole keel clusters in one process and on simulated time, under the faults of a [`Scenario`].
//!
//! ```
//! use keel_sim::Scenario;
//!
//! let scenario = Scenario::parse(
//!     "at 3s cut leader from others
//!      at 7s heal
//!      expect gap <= 5s",
//! )?;
//! let report = scenario.run();
//! assert_eq!(report.violation, None);
//! println!("{}", report.availability);
//! # Ok::<(), keel_sim::scenario::ScenarioError>(())
//! ```
//!
//! The members are the production server. Only their network, disks, clocks and randomness are simulated, so the same
//! scenario gives the same run, bit for bit.
//!
//! | to | use |
//! |---|---|
//! | write a scenario | [`Scenario::parse`]; the command `keel-sim reference` prints the language |
//! | read one from a file, or change its parts | the module [`scenario`] |
//! | run it | [`Scenario::run`] |
//! | run your own code as a client of its cluster | [`Scenario::run_application`], which gives it a [`SimulatedCluster`] |
//! | learn what went wrong, and what clients saw | the [`Report`], with its [`Violation`] and its [`Availability`] |
//! | draw faults from a seed, and reduce those of a failure | [`Scenario::random`], [`Scenario::shrink`] |
//! | look at a simulation of [`keel_turmoil`] in a browser | [`picture::turmoil_page`] |
//!
//! If you have a turmoil simulation of your own, add members to it with [`keel_turmoil`] instead.

// The source has these rooms, each of which imports only those above it:
//
//   language   a scenario from text to data and back; which driver can do which line
//   machine    disks, links, clocks, randomness, and the faults in force
//   run        what a run leaves: history, timeline, digest, report
//   judge      invariants, figures, and the verdict
//   clients    what clients ask, and when
//   drivers    what a scenario runs on; no driver imports another
//   search     seeds and their guards, shrinking, mutants, fuzzing
//   page       a run or a recording as a picture
mod clients;
mod drivers;
mod judge;
mod language;
mod machine;
mod page;
mod run;
mod search;

#[doc(hidden)]
pub mod internal;

pub use drivers::world::application::SimulatedCluster;
pub use language::Scenario;
pub use run::{Availability, Coverage, Report, Violation};

/// The parts of a [`Scenario`], and its file.
///
/// A scenario is complete: knobs that it does not name have their defaults, and the seed only determines what the
/// knobs leave open. So save the scenario of a failure, and not its seed, which draws another one in the next version.
pub mod scenario {
    pub use crate::language::{
        Action, CoveragePoint, Expect, Hosts, Knobs, Level, Objective, Platform, Rights,
        ScenarioError, ScenarioFile, Share, Size, Target,
    };
}

/// A simulation as a web page.
pub mod picture {
    pub use crate::page::picture::turmoil_page;
}
