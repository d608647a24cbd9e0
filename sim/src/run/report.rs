//! The result of a simulated run.

use crate::run::{Availability, Coverage, Violation};
use std::time::Duration;

/// The result of a run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The violated invariant, if there is one.
    pub violation: Option<Violation>,
    /// What clients saw during the faults.
    pub availability: Availability,
    /// The events as readable lines.
    pub event_log: Vec<String>,
    /// A digest of all events: equal runs have equal digests.
    pub trace: u64,
    /// The simulated duration.
    pub simulated_time: Duration,
    /// The number of events.
    pub events: u64,
    /// The coverage points that were reached.
    pub reached_points: Coverage,
}
