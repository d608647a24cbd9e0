//! Invariants, one per file, each with a test that violates it.
//!
//! An invariant checks what a member sends, stores or returns to clients, never its internal state.

pub mod archive;
pub mod autopilot;
pub(crate) mod bounds;
pub mod check_quorum;
pub mod committed;
pub(crate) mod copies;
pub mod durability;
pub mod equal;
pub mod event_rate;
pub mod lease;
pub mod linear;
pub mod logs;
pub(crate) mod losses;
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

use crate::run::Violation;
