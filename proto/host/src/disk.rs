//! The disk as the server sees it: it executes plans and reports when each is complete.

use crate::etcd_files::EtcdFiles;
use crate::quarantine::Quarantine;
use crate::{BoxedTask, Failure, REPAIR_ADVICE};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use keel_core::disk::{Damage, DiskOp, File, Lane};
use keel_core::disk_budget::FreeSpace;
use keel_core::mvcc::ReadAhead;
use keel_core::startup::Transition;
use keel_core::state::Checkpoint;
use keel_core::{Mark, Plan, Planner, Write};
use keel_wire::files::{MemorySpill, Spill};
use std::fmt;
use std::fs;
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

/// The error number of a device that failed, for which there is no `ErrorKind`.
const EIO: i32 = 5;

/// Work with a spill, which blocks on the disk. It needs no particular executor.
#[doc(hidden)]
pub type SpillJob = Box<dyn FnOnce(io::Result<Box<dyn Spill>>) -> BoxedTask + Send>;

/// The result of [`Disk::read_uncached`], once it is there.
#[doc(hidden)]
pub type UncachedRead = oneshot::Receiver<io::Result<Bytes>>;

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

/// The disk of a server: that of the machine, or a simulated one.
///
/// Every disk guarantees the following, which the tests of runtime-tokio in tests/disk.rs check:
/// plans of one lane are executed in the order of their submission, and the lanes do not wait for
/// each other; a plan is complete once its last operation is; after a failed operation nothing
/// later in that lane succeeds, unless it was an allocation that found no space.
pub trait Disk: 'static {
    /// The published files and their lengths, in ascending order. Files that were never published
    /// are gone.
    ///
    /// # Errors
    ///
    /// Names the directory that cannot be read.
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure>;

    /// Checks what the files themselves do not tell: that the log is this state's own, and that a disk
    /// without a log is a new one.
    ///
    /// # Errors
    ///
    /// Names what is missing or does not belong here.
    fn check(&self) -> Result<(), Failure> {
        Ok(())
    }

    /// Where a file lies, if it has a path.
    fn path_of(&self, _file: File) -> Option<PathBuf> {
        None
    }

    /// The space for new files in bytes; the largest number if that is unknown.
    fn free_bytes(&self) -> u64 {
        u64::MAX
    }

    /// The same for each of its file systems.
    fn free_space(&self) -> FreeSpace {
        FreeSpace::shared(self.free_bytes())
    }

    /// Frees, in the background, the space of removed files that the disk still holds.
    fn reclaim(&self) {}

    /// A part of a file, which must not be changed any more. Reading many parts is cheap.
    ///
    /// # Errors
    ///
    /// Names the file that cannot be read, or that is shorter.
    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure>;

    /// Begins to read a part of a file from the device itself, without a change to any cache. What the device
    /// has lost is missing from the bytes; an error says nothing about the file.
    #[doc(hidden)]
    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead {
        let (done, read) = oneshot::channel();
        let _ = done.send(self.read(file, part).map_err(|failure| failure.source));
        read
    }

    /// What to tell of bytes from [`read`](Disk::read) that are needed soon, if they may have left memory.
    fn read_ahead(&self) -> Option<ReadAhead> {
        None
    }

    /// Submits a plan. Returns at once: operations that can block run elsewhere.
    fn submit(&mut self, plan: Plan);

    /// Whether [`submit`](Disk::submit) writes the log's batches itself, so that only their sync is
    /// left. Otherwise both are one operation.
    fn writes_on_submit(&self) -> bool {
        true
    }

    /// Whether commits that append to one segment run in parallel. They still complete in order, but a crash
    /// may keep a later one and lose an earlier one.
    #[doc(hidden)]
    fn overlaps_commits(&self) -> bool {
        false
    }

    /// Temporary storage for a state that is being received.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        Ok(Box::new(MemorySpill::default()))
    }

    /// Runs a job with a new spill, on another thread if that can block. Returns what the caller has to poll.
    #[doc(hidden)]
    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask {
        job(self.spill())
    }

    /// Moves all files aside, where nothing reads them, and records durably that the disk is not
    /// settled. Returns their new location, which may be empty if there were none. No plan is in flight.
    ///
    /// # Errors
    ///
    /// Names what cannot be moved.
    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        let source = io::ErrorKind::Unsupported.into();
        Err(DiskFailure { action: "quarantine", path: String::from("everything"), source })
    }

    /// Gives a disk without a member the files that were moved aside last. It stays unsettled.
    ///
    /// # Errors
    ///
    /// Names what cannot be moved.
    fn take_back(&mut self) -> Result<(), DiskFailure> {
        let source = io::ErrorKind::Unsupported.into();
        Err(DiskFailure { action: "take back", path: String::from("everything"), source })
    }

    /// The same for the copy with this number, if it is still there.
    #[doc(hidden)]
    fn take_back_copy(&mut self, number: u32) -> Result<(), DiskFailure> {
        let source = io::ErrorKind::Unsupported.into();
        Err(DiskFailure { action: "take back", path: format!("copy {number}"), source })
    }

    /// The copies that were moved aside; `None` if the disk cannot tell.
    #[doc(hidden)]
    fn quarantine(&self) -> Option<Arc<dyn Quarantine>> {
        None
    }

    /// Whether files were moved aside and no complete state has taken their place yet.
    fn is_unsettled(&self) -> bool {
        false
    }

    /// Records that the disk holds a complete and durable state again.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn settled(&mut self) -> Result<(), DiskFailure> {
        Ok(())
    }

    /// The text that the autopilot keeps beside the files. It stays when those are moved aside.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        Ok(None)
    }

    /// Replaces or removes that text, as a whole and durably.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn set_autopilot_note(&mut self, _text: Option<&str>) -> Result<(), DiskFailure> {
        let source = io::ErrorKind::Unsupported.into();
        Err(DiskFailure { action: "write", path: String::from("the autopilot's note"), source })
    }

    /// A failpoint before each action of a start, at which a simulated machine can lose its power.
    #[doc(hidden)]
    fn before_transition(&mut self, _transition: Transition) -> Result<(), DiskFailure> {
        Ok(())
    }

    /// etcd's files in the same directory; `None` if the disk has no place for them.
    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        None
    }

    /// Removes the member's own files, which etcd's are about to replace. No plan is in flight.
    ///
    /// # Errors
    ///
    /// Names what cannot be removed.
    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        let source = io::ErrorKind::Unsupported.into();
        Err(DiskFailure { action: "remove", path: String::from("everything"), source })
    }

    /// How long the disk's thread has waited for a core since its start: if cores are short, a
    /// group commit had better wait for more writes. Zero if that is unknown.
    fn queued(&self) -> Duration {
        Duration::ZERO
    }

    /// Waits for the next completed plan; dropping the future loses none. A disk that finds its files
    /// removed reports that as a failure, without a plan.
    fn done(&mut self) -> impl Future<Output = Completion>
    where
        Self: Sized;
}

/// A disk that can stand behind a pointer, since its completions can be polled. A runtime whose disk
/// comes from its caller compiles its server once, for a `Box<dyn PolledDisk>`, and not in each caller.
pub trait PolledDisk: Disk {
    /// The next completed plan.
    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<Completion>;
}

impl Disk for Box<dyn PolledDisk> {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        (**self).list()
    }

    fn check(&self) -> Result<(), Failure> {
        (**self).check()
    }

    fn path_of(&self, file: File) -> Option<PathBuf> {
        (**self).path_of(file)
    }

    fn free_bytes(&self) -> u64 {
        (**self).free_bytes()
    }

    fn free_space(&self) -> FreeSpace {
        (**self).free_space()
    }

    fn reclaim(&self) {
        (**self).reclaim();
    }

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        (**self).read(file, part)
    }

    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead {
        (**self).read_uncached(file, part)
    }

    fn read_ahead(&self) -> Option<ReadAhead> {
        (**self).read_ahead()
    }

    fn submit(&mut self, plan: Plan) {
        (**self).submit(plan);
    }

    fn writes_on_submit(&self) -> bool {
        (**self).writes_on_submit()
    }

    fn overlaps_commits(&self) -> bool {
        (**self).overlaps_commits()
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        (**self).spill()
    }

    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask {
        (**self).run_with_spill(job)
    }

    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        (**self).set_aside()
    }

    fn take_back(&mut self) -> Result<(), DiskFailure> {
        (**self).take_back()
    }

    fn take_back_copy(&mut self, number: u32) -> Result<(), DiskFailure> {
        (**self).take_back_copy(number)
    }

    fn quarantine(&self) -> Option<Arc<dyn Quarantine>> {
        (**self).quarantine()
    }

    fn is_unsettled(&self) -> bool {
        (**self).is_unsettled()
    }

    fn settled(&mut self) -> Result<(), DiskFailure> {
        (**self).settled()
    }

    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        (**self).autopilot_note()
    }

    fn set_autopilot_note(&mut self, text: Option<&str>) -> Result<(), DiskFailure> {
        (**self).set_autopilot_note(text)
    }

    fn before_transition(&mut self, transition: Transition) -> Result<(), DiskFailure> {
        (**self).before_transition(transition)
    }

    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        (**self).etcd_files()
    }

    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        (**self).remove_own_files()
    }

    fn queued(&self) -> Duration {
        (**self).queued()
    }

    async fn done(&mut self) -> Completion {
        poll_fn(|cx| self.poll_done(cx)).await
    }
}

/// Any [`Disk`], borrowed as `dyn AnyDisk`: a member's start is compiled once for all of them.
#[doc(hidden)]
pub trait AnyDisk: Disk {
    /// [`Disk::done`], in a box.
    fn done_boxed(&mut self) -> LocalBoxFuture<'_, Completion>;
}

impl<D: Disk> AnyDisk for D {
    fn done_boxed(&mut self) -> LocalBoxFuture<'_, Completion> {
        Box::pin(self.done())
    }
}

/// Executes plans until both lanes are idle.
///
/// # Errors
///
/// The first failure.
pub async fn carry_out<D: AnyDisk + ?Sized>(
    disk: &mut D,
    planner: &mut Planner,
) -> Result<(), DiskFailure> {
    let mut plans = 0;
    loop {
        for lane in [Lane::Log, Lane::Bulk] {
            while let Some(plan) = planner.poll(lane) {
                disk.submit(plan);
                plans += 1;
            }
        }
        if plans == 0 {
            return check_complete(planner);
        }
        let end = disk.done_boxed().await;
        plans -= 1;
        if end.result.is_err() && plans > 0 {
            // The caller may remove the files, so the other lane must be idle.
            disk.done_boxed().await;
        }
        end.result?;
        planner.done(end.plan);
    }
}

/// Fails if an idle planner has abandoned its checkpoint.
#[doc(hidden)]
pub fn check_complete(planner: &Planner) -> Result<(), DiskFailure> {
    let Some(source) = planner.damage().map(io::Error::other) else { return Ok(()) };
    Err(DiskFailure { action: "write", path: String::from("a checkpoint"), source })
}

/// Writes a member's first state and log, with the planner of an empty disk.
#[doc(hidden)]
pub async fn install<D: AnyDisk + ?Sized>(
    disk: &mut D,
    mut planner: Planner,
    write: Write,
    state: Option<Arc<Checkpoint>>,
) -> Result<(), DiskFailure> {
    // The entries of the write follow the checkpoint.
    if let Some(state) = state {
        planner.store(Mark(1), state);
    }
    planner.persist(Mark(1), write);
    carry_out(disk, &mut planner).await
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
    /// Whether the lane writes the next plan's batches itself.
    #[deprecated(note = "a lane gets all operations of a plan")]
    fn writes(&self) -> bool {
        false
    }

    /// Queues the operations of a plan, or the error with which it has failed already.
    fn submit(&mut self, plan: u64, rest: Result<Vec<DiskOp>, DiskFailure>);

    /// See [`Disk::overlaps_commits`].
    #[doc(hidden)]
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
#[error("cannot {action} {path}: {source}; {}", self.advice())]
pub struct DiskFailure {
    /// The operation.
    pub action: &'static str,
    /// The file or directory.
    pub path: String,
    /// The system's error.
    pub source: io::Error,
}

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

    /// Whether the file system or a quota had no space left.
    #[must_use]
    pub fn is_out_of_space(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether data may be lost, so that nothing later in the lane may succeed. None is if a
    /// [`DiskOp::Allocate`] has found no space.
    #[must_use]
    pub fn ends_lane(&self) -> bool {
        self.action != "allocate" || !self.is_out_of_space()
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
    Failure::damage(format!("{}: damaged at offset {at}: {why}; {REPAIR_ADVICE}", path.display()))
}
