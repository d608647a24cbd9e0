//! The copies that [`set_aside`](crate::storage::Storage::set_aside) has left.

use crate::disk::DiskFailure;
use tokio::sync::oneshot;

/// The result of work on another thread.
pub type Pending<T> = oneshot::Receiver<Result<T, DiskFailure>>;

/// One quarantined copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredCopy {
    /// Later copies have higher numbers.
    pub number: u32,
    /// The size of its files.
    pub bytes: u64,
    /// What the member has noted about it.
    pub label: Option<String>,
}

/// A disk's quarantine. It can be used while the disk is at work.
pub trait Quarantine: Send + Sync {
    /// The copies, in ascending order.
    fn list(&self) -> Pending<Vec<StoredCopy>>;

    /// Deletes a copy. After a crash it is whole or gone.
    fn delete(&self, number: u32) -> Pending<()>;

    /// Replaces a copy's label.
    fn relabel(&self, number: u32, text: String) -> Pending<()>;

    /// Labels the files that are about to be quarantined. This blocks.
    fn label(&self, text: &str) -> Result<(), DiskFailure>;
}
