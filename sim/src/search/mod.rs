//! The search for faults: scenarios from seeds and their guards, shrinking, mutants, the decoders to fuzz, and the
//! tests of the simulator's own lines.

pub mod decoders;
pub mod effects;
pub mod explore;
mod guards;
pub mod known_failures;
pub mod mutants;
pub(crate) mod nemesis;
pub(crate) mod shrink;
