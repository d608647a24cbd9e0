//! The figures that every verdict prints.

use crate::language::Share;
use std::fmt;
use std::time::Duration;
use tonic::Code;

/// Whether a call with this result counts as served. An error about the request itself, such as "lease not found", is
/// an answer, too.
pub(crate) fn is_served(code: Code) -> bool {
    use Code::{FailedPrecondition, InvalidArgument, NotFound, OutOfRange, PermissionDenied};
    matches!(
        code,
        Code::Ok | NotFound | OutOfRange | FailedPrecondition | InvalidArgument | PermissionDenied
    )
}

/// What clients saw, from the first acknowledged write or the first fault to the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Availability {
    /// The calls that were due.
    pub calls: u64,
    /// Those that were answered within their timeout.
    pub served: u64,
    /// The longest time from an attempt to write until any write was acknowledged. Only writes that need room count,
    /// since a full store still takes the others.
    pub longest_gap: Duration,
    /// When a violation has ended the run, if that was before its last call was due.
    pub cut_short: Option<Duration>,
    /// The leaders that were elected after the first.
    pub elections: u64,
    /// The clients that kept a lease alive and watched.
    pub sessions: u64,
    /// Those that lost their lease.
    pub leases_lost: u64,
    /// Those whose watch fell silent.
    pub silent_watches: u64,
    /// The actions that had no effect, such as a refused request or a fault of a leader that did not exist.
    pub missed_actions: u64,
    /// Each of those, with its time and the reason.
    pub missed_action_lines: Vec<String>,
}

impl Availability {
    /// The share of the calls that were served, rounded down.
    #[must_use]
    pub fn share_served(&self) -> Share {
        Share((self.served * 1000).checked_div(self.calls).unwrap_or(0))
    }
}

impl fmt::Display for Availability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Availability { calls, elections, leases_lost, silent_watches, .. } = self;
        let (share, gap) = (self.share_served(), self.longest_gap.as_secs_f64());
        write!(f, "served {share} of {calls} calls, longest gap {gap:.3}s, elections {elections}")?;
        if let Some(at) = self.cut_short {
            write!(f, ", ended at {:.1}s", at.as_secs_f64())?;
        }
        if self.sessions > 0 {
            write!(f, ", leases lost {leases_lost}, silent watches {silent_watches}")?;
        }
        if self.missed_actions > 0 {
            write!(f, ", actions without effect {}", self.missed_actions)?;
        }
        Ok(())
    }
}
