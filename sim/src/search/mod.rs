//! The search for faults: scenarios from seeds, shrinking, mutants, and the decoders to fuzz.

pub mod decoders;
pub(crate) mod explore;
pub mod known_failures;
pub(crate) mod mutants;
pub(crate) mod nemesis;
pub(crate) mod shrink;
