//! Deliberate sources of nondeterminism, to test that the simulator detects them.

use std::hash::{BuildHasher, RandomState};

/// A source of nondeterminism: something that a simulated server must never read, since its value
/// differs in each run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leak {
    /// The machine's date.
    Date,
    /// The machine's entropy.
    Chance,
}

/// A seed that differs in each call.
pub(super) fn entropy() -> u64 {
    RandomState::new().hash_one(0)
}
