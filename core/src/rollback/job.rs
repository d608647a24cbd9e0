//! What [`Rollback`](super::Rollback) and its driver tell each other.

use super::files::EtcdOp;
use crate::storage::disk_budget::Shortfall;
use crate::store::Checkpoint;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// Work on etcd's files, which is durable when it ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollbackJob {
    /// Carry out operations.
    Write(Vec<EtcdOp>, WriteLimits),
    /// The same for the first ones in a cleared directory, after writing the marker.
    Open(Vec<EtcdOp>, WriteLimits),
    /// Verify the checksums of a state. Its store remembers any damage.
    Verify(Arc<Checkpoint>),
    /// Replace the database with a placeholder, on which no etcd starts.
    Bar,
    /// Remove all other files but the marker.
    Clear,
}

/// What the disk budget allows a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteLimits {
    /// The length of a new file of the log.
    pub log_file_bytes: u64,
    /// A longer database is not begun.
    pub database_bytes_max: u64,
}

/// How a job has ended. None leaves an unfinished file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    /// It has succeeded.
    Done,
    /// It has written a database of this length.
    Wrote(u64),
    /// The database would have this length, which exceeds its limit.
    TooLarge(u64),
    /// The file system has no space left.
    NoSpace,
    /// The database was cancelled, or its state is damaged.
    Abandoned,
}

/// What the operator is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackEvent {
    /// A new database does not fit, so the old one falls behind.
    Postponed(Shortfall),
    /// etcd is barred. Says what resuming needs, if that is still missing.
    Suspended(Option<Shortfall>),
    /// A database would have about this length, with which etcd refuses writes.
    OverQuota(u64),
    /// etcd can start again.
    Resumed,
}
