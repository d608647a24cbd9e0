//! What decides about a run: the invariants, the figures of availability, and the scenario's expectations.

pub(crate) mod availability;
pub mod invariants;
mod verdict;
pub(crate) mod ways;
