//! The search for faults: scenarios from seeds and their guards, shrinking, mutants, and the decoders to fuzz.

pub mod decoders;
pub(crate) mod explore;
mod guards;
pub mod known_failures;
pub(crate) mod mutants;
pub(crate) mod nemesis;
pub(crate) mod shrink;
