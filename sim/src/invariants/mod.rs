//! Invariants, one per file, each with a test that violates it.
//!
//! An invariant checks what a member sends, stores or returns to clients, never its internal state.

pub mod archive;
pub mod autopilot;
pub mod bounds;
pub mod check_quorum;
pub mod committed;
pub(crate) mod copies;
pub mod durability;
pub mod equal;
pub mod event_rate;
pub mod lease;
pub mod linear;
pub mod logs;
pub mod memory;
pub mod once;
pub mod permits;
pub mod quorum;
pub mod reference;
pub mod search;
pub(crate) mod shadow;
pub mod space;
pub mod steps;
pub mod takeover;
pub mod tickets;
pub mod tokens;
pub mod versions;
pub mod watch;

use std::fmt;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name.
    pub invariant: &'static str,
    /// What was observed.
    pub what: String,
}

impl Violation {
    /// A violation with a description.
    #[must_use]
    pub fn new(oracle: &'static str, what: impl Into<String>) -> Violation {
        Violation { invariant: oracle, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}
