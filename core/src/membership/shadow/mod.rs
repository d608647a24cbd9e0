//! A shadow is a learner on trial, which must not affect its cluster.
//!
//! It proposes nothing, not even its name and client URLs. So it raises no alarm, and no client discovers it. While
//! it cannot take entries it is silent (`raft/shadow.rs`). A promotion makes it an ordinary member.
//!
//! Its driver only asks the voters, and passes on what they say. [`check_voter`] decides whether it may join, and
//! [`ShadowTrial`] when it pauses and what its verdict is.
//!
//! The rules in this file limit its snapshots. While etcd sends one, it keeps its log in memory and reuses no page of its
//! database. It has no timeout for that, and repeats a failed transfer at once.

mod admission;
mod trial;
mod verdict;

pub use admission::{PROMOTERS, VoterFacts, check_voter};
pub use trial::{ShadowTrial, TrialEvent};
pub use verdict::{ClientAccess, Findings, Observations};

use core::time::Duration;

/// How many snapshots a shadow lets begin within [`SNAPSHOT_PERIOD`].
pub const SNAPSHOTS_MAX: usize = 3;
/// See [`SNAPSHOTS_MAX`].
pub const SNAPSHOT_PERIOD: Duration = Duration::from_secs(3600);

/// The time that a transfer has beyond what its bytes earn.
const TRANSFER_GRACE: Duration = Duration::from_secs(30);
/// The lowest mean rate of a transfer, in bytes per second.
const TRANSFER_RATE_MIN: u64 = 5_000_000;

/// How long the next snapshot has to wait after those that have `begun`, oldest first. The times are seconds of
/// the wall clock, since they have to outlast a process that each snapshot kills.
#[must_use]
pub fn snapshot_delay(begun: &[u64], now: u64) -> Duration {
    // A clock that was set back by years must not stop the shadow for years.
    let age = begun.iter().nth_back(SNAPSHOTS_MAX - 1).map(|at| at.abs_diff(now));
    age.map_or(Duration::ZERO, |age| SNAPSHOT_PERIOD.saturating_sub(Duration::from_secs(age)))
}

/// How long a transfer may have lasted when this many bytes have arrived.
#[must_use]
pub fn transfer_timeout(bytes: u64) -> Duration {
    TRANSFER_GRACE + Duration::from_secs(bytes / TRANSFER_RATE_MIN)
}
