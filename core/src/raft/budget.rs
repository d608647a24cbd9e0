//! What a member's memory allows it to hold of log entries, and of changes that wait for a checkpoint.
//!
//! ```text
//!   clients ─► proposed ─► log ─► applied: changes in the heap ─► checkpoint: mapped files
//!                           └───► in flight to followers, and kept for slow ones
//! ```
//!
//! Each stage gets a part of the budget. One that is full holds back the stage before it, and so at last the
//! clients. Changes take half of the budget, in the checkpoint that is being written and behind it, and the log
//! takes the other half.

use crate::basics::limits::{
    CATCH_UP_BYTES, CHECKPOINT_LOG_BYTES, FOLLOW_UP_BYTES, LEADER_PRIORITY_DEFAULT, PROPOSED_BYTES,
    PROPOSED_BYTES_LAGGING, REQUEST_BYTES_MAX, WATCH_STEP_MAX,
};
use crate::command::Event;

/// What the machine of a member has at its start. The default has no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resources {
    /// The budget of memory, in bytes.
    pub memory_bytes: usize,
    /// See [`Planner::is_disk_full`](crate::Planner::is_disk_full). Nothing waits for a checkpoint then, until
    /// one was written: the member has to replay its log and serve reads, and that log cannot grow.
    pub is_disk_full: bool,
    pub(crate) leader_priority: u8,
    pub(crate) compacts_at_quota: bool,
    pub(crate) expired_revision: Option<i64>,
    pub(crate) is_shadow: bool,
}

code!(struct Resources {
    memory_bytes,
    is_disk_full,
    leader_priority,
    compacts_at_quota,
    expired_revision,
    is_shadow,
});

impl Resources {
    /// The resources of a member with this budget of memory.
    #[must_use]
    pub fn new(memory_bytes: usize, is_disk_full: bool) -> Resources {
        Resources {
            memory_bytes,
            is_disk_full,
            leader_priority: LEADER_PRIORITY_DEFAULT,
            compacts_at_quota: false,
            expired_revision: None,
            is_shadow: false,
        }
    }

    /// The same for a member with this priority. The fit voter with the highest one leads.
    #[doc(hidden)]
    #[must_use]
    pub fn with_leader_priority(self, leader_priority: u8) -> Resources {
        Resources { leader_priority, ..self }
    }

    /// The same for a member that may compact the oldest history to stay within its quota.
    #[doc(hidden)]
    #[must_use]
    pub fn compacting_at_quota(self, compacts_at_quota: bool) -> Resources {
        Resources { compacts_at_quota, ..self }
    }

    /// The same for a member that knows a revision which is older than its periodic retention.
    #[doc(hidden)]
    #[must_use]
    pub fn with_expired_revision(self, expired_revision: Option<i64>) -> Resources {
        Resources { expired_revision, ..self }
    }

    /// The same for a member that is a [shadow](crate::membership::shadow) until it is promoted.
    #[doc(hidden)]
    #[must_use]
    pub fn shadowing(self, is_shadow: bool) -> Resources {
        Resources { is_shadow, ..self }
    }

    /// The bytes of changes after which a checkpoint is due.
    #[doc(hidden)]
    #[must_use]
    pub fn checkpoint_bytes(self) -> usize {
        Budget(self.memory_bytes).checkpoint()
    }
}

impl Default for Resources {
    fn default() -> Resources {
        Resources::new(Budget::UNLIMITED.0, false)
    }
}

/// The parts of a budget, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget(pub(crate) usize);

code!(newtype Budget);

impl Budget {
    pub(crate) const UNLIMITED: Budget = Budget(usize::MAX);

    pub(crate) fn is_limited(self) -> bool {
        self.0 < Budget::UNLIMITED.0
    }

    /// The proposals that the member's clients may have in flight while nothing lags.
    pub(crate) fn proposed(self) -> usize {
        (self.0 / 16).clamp(2 * PROPOSED_BYTES_LAGGING, PROPOSED_BYTES)
    }

    /// The changes after which a checkpoint is due. A backlog of this size holds back large writes, and one of
    /// twice this size all.
    pub(crate) fn checkpoint(self) -> usize {
        CHECKPOINT_LOG_BYTES.min(self.0 / 8)
    }

    /// The backlog from which on a follower takes no entries. Those that wait for a quorum may take as much again.
    pub(crate) fn follower_backlog(self) -> usize {
        self.0 / 4
    }

    /// The changes that no durable checkpoint holds, from which on no entry is applied. Only entries that are
    /// much smaller than their changes get that far, such as puts that keep a large value.
    pub(crate) fn changes(self) -> usize {
        self.0
    }

    /// The events that a large write may hold. A hub would read more than a step's from the history anyway.
    pub(crate) fn events(self) -> usize {
        WATCH_STEP_MAX.min(self.checkpoint() / size_of::<Event>())
    }

    /// The values that one transaction may copy.
    pub(crate) fn copies(self) -> usize {
        self.0.max(8 * REQUEST_BYTES_MAX)
    }

    /// The entries in flight to one follower.
    pub(crate) fn window(self) -> usize {
        self.0 / 8
    }

    /// The log that is kept for a follower that may come back.
    pub(crate) fn catch_up(self) -> usize {
        CATCH_UP_BYTES.min(self.0 / 8)
    }

    /// The log that is kept for a follower that responds, or receives a snapshot.
    pub(crate) fn follow_up(self) -> usize {
        FOLLOW_UP_BYTES.min(self.0 / 2)
    }
}
