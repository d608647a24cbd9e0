//! What all disks have in common: completions, failures, and the lane in which a real one writes its log.

use crate::{Failure, REPAIR_ADVICE};
use keel_core::storage::disk::{Damage, DiskOp, File, Lane};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};
use thiserror::Error;
use tokio::sync::mpsc;

/// The error number of a device that failed, for which there is no `ErrorKind`.
const EIO: i32 = 5;
/// The same for a process that has used all its file descriptors.
const EMFILE: i32 = 24;

/// A completed plan.
#[derive(Debug)]
pub struct Completion {
    /// The plan's number.
    pub plan: u64,
    /// The plan's lane.
    pub lane: Lane,
    /// Whether all of its operations have succeeded.
    pub result: Result<(), DiskFailure>,
}

/// How log records reach the page cache before `fdatasync`, unless io_uring writes them past it. Each is
/// durable; `proto/storage/benches/wal.rs` compares them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommitMethod {
    /// Copied into the memory-mapped tail segment. A disk that fails may raise SIGBUS.
    Map,
    /// `pwrite`. The default for servers inside a program, whose signals are not theirs.
    #[default]
    Pwrite,
    /// The mapping where it needs nothing of the file system: for a small commit into pages that are in
    /// memory and are overwritten in place. Otherwise `pwrite`.
    Auto,
}

/// Executes the log's plans on a real disk: each runtime may wait for a device in its own way.
/// Plans complete in the order of their submission.
pub trait LogLane: fmt::Debug {
    /// Queues the operations of a plan, or the error with which it has failed already.
    fn submit(&mut self, plan: u64, rest: Result<Vec<DiskOp>, DiskFailure>);

    /// See [`overlaps_commits`](crate::storage::Storage::overlaps_commits).
    fn overlaps_commits(&self) -> bool {
        false
    }
}

/// Creates the lane for the log of a disk, which reports the plans that it has completed.
pub type MakeLane = fn(
    Arc<dyn LogFiles>,
    mpsc::UnboundedSender<Completion>,
) -> Result<Box<dyn LogLane>, DiskFailure>;

/// The files of a real disk, for the lane of its log. They can be used on any thread.
pub trait LogFiles: Send + Sync {
    /// Executes one operation as its lane requires; blocks until the device has completed it.
    ///
    /// # Errors
    ///
    /// The operation and the file that failed.
    fn carry_out(&self, lane: Lane, op: &DiskOp) -> Result<(), DiskFailure>;

    /// An open file: the same one until the file is removed or moved aside.
    ///
    /// # Errors
    ///
    /// Names the file that cannot be opened.
    fn handle(&self, file: File) -> Result<Arc<fs::File>, DiskFailure>;

    /// The error for an operation on one of the files.
    fn failure(&self, action: &'static str, file: File, source: io::Error) -> DiskFailure;

    /// Reports that a commit is durable, so that background writes make room for the next one.
    fn committed(&self);
}

/// The error for all operations after a failed one: lost data must not look stored because a later
/// call has succeeded.
#[must_use]
pub fn after_a_failure() -> DiskFailure {
    let source = io::Error::other("an earlier operation failed");
    DiskFailure { action: "go on with", path: String::from("a plan"), source }
}

/// A failed operation. It prints as one line for the operator.
#[derive(Debug, Error)]
#[error("{}; {}", self.cause(), self.advice())]
pub struct DiskFailure {
    /// The operation.
    pub action: &'static str,
    /// The file or directory.
    pub path: String,
    /// The system's error.
    pub source: io::Error,
}

/// The system's error for a new file that has found no space, before anything was written to it.
#[derive(Debug, Error)]
#[error(transparent)]
struct NoRoomForFile(io::Error);

impl From<DiskFailure> for Failure {
    fn from(failure: DiskFailure) -> Failure {
        Failure::new(failure.to_string())
    }
}

impl DiskFailure {
    /// A file was removed or replaced under a running member.
    #[must_use]
    pub fn removed(path: &Path) -> DiskFailure {
        let source = io::Error::new(io::ErrorKind::NotFound, "it was removed while the member ran");
        DiskFailure { action: "find", path: path.display().to_string(), source }
    }

    /// The failure of a read, which is damage if the device has lost the data.
    #[must_use]
    pub fn into_read_failure(self) -> Failure {
        match self.source.kind() {
            io::ErrorKind::InvalidData => Failure::repairable(self.cause()),
            _ => self.into(),
        }
    }

    fn cause(&self) -> String {
        format!("cannot {} {}: {}", self.action, self.path, self.source)
    }

    /// Whether the file system or a quota had no space left.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// The failure of a [`DiskOp::Allocate`]. If it has found no space, the member goes on without the file.
    #[must_use]
    pub fn of_allocation(path: String, source: io::Error) -> DiskFailure {
        let failure = DiskFailure { action: "allocate", path, source };
        if !failure.is_out_of_space() {
            return failure;
        }
        let source = io::Error::new(failure.source.kind(), NoRoomForFile(failure.source));
        DiskFailure { source, ..failure }
    }

    /// Whether data may be lost, so that nothing later in the lane may succeed.
    #[must_use]
    pub fn may_have_lost_data(&self) -> bool {
        !self.source.get_ref().is_some_and(|cause| cause.is::<NoRoomForFile>())
    }

    /// What the operator can do.
    fn advice(&self) -> &'static str {
        match self.source.kind() {
            _ if self.is_out_of_space() => {
                "free space on that disk (or inodes), then start the member again"
            }
            io::ErrorKind::ReadOnlyFilesystem => {
                "the file system is read-only: check it, then start the member again"
            }
            io::ErrorKind::PermissionDenied => {
                "give this user access to it, then start the member again"
            }
            io::ErrorKind::NotFound if self.source.raw_os_error().is_none() => {
                "stop what removes files there, then start the member again: it has put back the files \
                 that it had open, if their directory is left"
            }
            // A file whose data the device has lost is damaged, which the other members may repair.
            io::ErrorKind::InvalidData => REPAIR_ADVICE,
            _ if self.source.raw_os_error() == Some(EIO) => {
                "the disk is failing: replace it, then repair the member from its peers or a backup"
            }
            _ if self.source.raw_os_error() == Some(EMFILE) => {
                "raise the limit of file descriptors, then start the member again"
            }
            _ => "check the disk, then start the member again",
        }
    }
}

/// The error for a damaged file in a data directory.
#[must_use]
pub fn damaged(dir: &Path, damage: &Damage) -> Failure {
    damaged_at(&dir.join(damage.file.name()), damage)
}

/// The error for a damaged file that lies at this path.
#[must_use]
pub fn damaged_at(path: &Path, damage: &Damage) -> Failure {
    let Damage { at, why, .. } = damage;
    Failure::repairable(format!("{}: damaged at offset {at}: {why}", path.display()))
}
