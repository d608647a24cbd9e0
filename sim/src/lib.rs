//! The simulator: whole clusters in one process, under the faults of a [`Scenario`]. A person writes that, or a seed
//! draws it.
//!
//! The source has nine rooms, each of which imports only those above it:
//!
//! | room | its job |
//! |---|---|
//! | `language` | a scenario from text to data and back; which driver can do which line |
//! | `machine` | disks, links, clocks, randomness, and the faults in force |
//! | `run` | what a run leaves: history, timeline, digest, report |
//! | `judge` | invariants, figures, and the verdict |
//! | `clients` | what clients ask, and when |
//! | `drivers` | what a scenario runs on; no driver imports another |
//! | `search` | seeds and their guards, shrinking, mutants, fuzzing |
//! | `page` | a run or a recording as a picture |
//! | `compat` | released paths and types |
//!
//! There are four drivers. The *walk* is the level `core`, and the fastest: the core's nodes on a message bus, driven
//! as a runtime drives them, on disks that tear writes and lose what was not synced. Only it checks the invariants of
//! logs and disks. The *world* runs the production servers, and replaces only the network, the disk, the clock and
//! the seed. It is also the level `autopilot`, which has invariants of its own, since the ids of clusters and members
//! change there. `turmoil_net` runs the servers on turmoil's network, and `real` runs processes of keel and etcd;
//! these two judge from outside.
//!
//! A simulation has one thread and separate streams of randomness, so the same scenario gives the same trace, bit for
//! bit.

mod clients;
mod compat;
mod drivers;
mod judge;
mod language;
mod machine;
mod page;
mod run;
mod search;

#[doc(hidden)]
pub use compat::paths::turmoil_net;
pub use compat::paths::{
    coverage, explore, invariants, mutants, nemesis, picture, plan, scenario, shrink, walk, world,
};
pub use compat::{Plan, Verdict, run, run_filmed, walk, walk_filmed, walk_recorded, world};
#[doc(hidden)]
pub use drivers::real;
pub use drivers::world::application::SimulatedCluster;
pub use judge::ways;
pub use language::Scenario;
pub use machine::{device, etcd_device, random};
pub use page::recording;
pub use run::{Availability, Report, Violation, history};
pub use search::decoders;
#[doc(hidden)]
pub use search::{effects, known_failures};
