//! etcd's files in a member's data directory, as the way back to etcd uses them.

use crate::disk::DiskFailure;
use bytes::Bytes;
use keel_core::rollback::EtcdFile;
use keel_core::storage::disk::Lane;
use std::fmt;

/// Work that blocks on the disk.
pub type DiskJob = Box<dyn FnOnce() + Send>;

/// The files, on the machine or in the simulator. Each method blocks, and a change of names is durable when it
/// returns. Each error names the operation and the file.
#[allow(clippy::missing_errors_doc, reason = "it is said once")]
pub trait EtcdFiles: fmt::Debug + Send + Sync {
    /// The files that have their names, in ascending order, without stand-ins. Unfinished ones are removed.
    fn list(&self) -> Result<Vec<EtcdFile>, DiskFailure>;

    /// Where a file lies, for the operator.
    fn path_of(&self, file: EtcdFile) -> String;

    /// A whole file, as the device has it. The bytes are dropped before the file is written or removed.
    fn read(&self, file: EtcdFile) -> Result<Bytes, DiskFailure>;

    /// Creates a file under a temporary name, with blocks for so many zeros.
    fn create(&self, file: EtcdFile, len: u64) -> Result<(), DiskFailure>;

    /// Writes to a file, which grows if it has to.
    fn write(&self, file: EtcdFile, at: u64, bytes: &[u8]) -> Result<(), DiskFailure>;

    /// Makes a file's data durable.
    fn sync(&self, file: EtcdFile) -> Result<(), DiskFailure>;

    /// Removes a file that was created and not published, if there is one. [`list`](EtcdFiles::list) removes what
    /// this leaves.
    fn discard(&self, _file: EtcdFile) {}

    /// Gives a file that was created its name.
    fn publish(&self, file: EtcdFile) -> Result<(), DiskFailure>;

    /// Puts a file in the place of the database, or of its stand-in. From then on an etcd can start.
    fn use_as_database(&self, file: EtcdFile) -> Result<(), DiskFailure>;

    /// Removes a file.
    fn remove(&self, file: EtcdFile) -> Result<(), DiskFailure>;

    /// Puts a stand-in in the place of the database, in one step. From then on no etcd can start.
    fn bar(&self) -> Result<(), DiskFailure>;

    /// Whether that stand-in is there.
    fn is_barred(&self) -> bool;

    /// Keeps the files, which are about to be removed, under other names. Returns where, if there is such a place.
    fn back_up(&self) -> Result<Option<String>, DiskFailure> {
        Ok(None)
    }

    /// Runs a job beside the caller. The jobs of one lane run in order.
    fn spawn(&self, lane: Lane, job: DiskJob);
}
