//! Where a member keeps its data, on a real disk or a simulated one. No method has a default, so the two cannot
//! differ because one of them has forgotten a method.

use crate::disk::{Completion, DiskFailure};
use crate::etcd_files::EtcdFiles;
use crate::quarantine::Quarantine;
use crate::{BoxedTask, Failure};
use bytes::Bytes;
use keel_core::membership::startup::Transition;
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::store::mvcc::ReadAhead;
use keel_core::{Checkpoint, Mark, Plan, Planner, Write};
use keel_wire::files::Spill;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Work with a spill, which blocks on the disk. It needs no particular executor.
pub type SpillJob = Box<dyn FnOnce(io::Result<Box<dyn Spill>>) -> BoxedTask + Send>;

/// The result of [`Storage::read_uncached`], once it is there.
pub type UncachedRead = oneshot::Receiver<io::Result<Bytes>>;

/// The result of [`Storage::done`].
pub type NextCompletion<'a> = Pin<Box<dyn Future<Output = Completion> + 'a>>;

/// A member's data directory: it reads the files, executes the plans that write them, and keeps the records of a start.
///
/// Every disk guarantees the following, which `proto/tests/common/src/disk_suite.rs` checks. Plans of one
/// lane are executed in the order of their submission, and the lanes do not wait for each other. A plan is
/// complete once its last operation is. After a failed operation nothing later in that lane succeeds,
/// unless it was an allocation that found no space.
pub trait Storage {
    /// The published files and their lengths, in ascending order. Files that were never published are gone.
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure>;

    /// Where a file lies, if it has a path.
    fn path_of(&self, file: File) -> Option<PathBuf>;

    /// The space for new files on each of its file systems.
    fn free_space(&self) -> FreeSpace;

    /// Frees, in the background, the space of removed files that the disk still holds.
    fn reclaim(&self);

    /// A part of a file, which must not be changed any more. Reading many parts is cheap.
    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure>;

    /// Begins to read a part of a file from the device itself, without a change to any cache. What the device
    /// has lost is missing from the bytes; an error says nothing about the file.
    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead;

    /// Prefetches bytes from [`read`](Storage::read), if they can leave memory.
    fn read_ahead(&self) -> Option<ReadAhead>;

    /// Submits a plan. Returns at once: operations that can block run elsewhere.
    fn submit(&mut self, plan: Plan);

    /// Waits for the next completed plan; dropping the future loses none. A disk that finds its files
    /// removed reports that as a failure, without a plan.
    fn done(&mut self) -> NextCompletion<'_>;

    /// Whether [`submit`](Storage::submit) writes the log's batches itself, so that only their sync is
    /// left. Otherwise both are one operation.
    fn writes_on_submit(&self) -> bool;

    /// Whether commits that append to one segment run in parallel. They still complete in order, but a crash
    /// may keep a later one and lose an earlier one.
    fn overlaps_commits(&self) -> bool;

    /// How long the disk's thread has waited for a core since its start: if cores are short, a
    /// group commit had better wait for more writes. Zero if that is unknown.
    fn queued(&self) -> Duration;

    /// Temporary storage for a state that is being received.
    fn spill(&mut self) -> io::Result<Box<dyn Spill>>;

    /// Runs a job with a new spill, on another thread if that can block. Returns what the caller has to poll.
    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask;

    // The sets of files in a data directory: the member's own, etcd's, and the quarantined ones. No plan is in
    // flight while a set is moved or removed.

    /// Quarantines all files, and records durably that the directory is [unsettled](Storage::is_unsettled).
    /// Returns their new location, which may be empty if there were none.
    fn set_aside(&mut self) -> Result<String, DiskFailure>;

    /// Gives a directory without a member the files of a quarantined copy, by default of the last one, if that
    /// is still there. The directory stays unsettled.
    fn take_back(&mut self, copy: Option<u32>) -> Result<(), DiskFailure>;

    /// The quarantined copies; `None` if they cannot be listed.
    fn quarantine(&self) -> Option<Arc<dyn Quarantine>>;

    /// etcd's files; `None` if there is no place for them.
    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>>;

    /// Removes the member's own files.
    fn remove_own_files(&mut self) -> Result<(), DiskFailure>;

    // Whose files these are, which they do not tell themselves.

    /// Checks that the log belongs to this state, and that a directory without a log is a new one.
    fn check(&self) -> Result<(), Failure>;

    // The two places in which a `StartStage` is stored.

    /// Whether files were quarantined and no complete state has taken their place yet.
    fn is_unsettled(&self) -> bool;

    /// Records that the directory holds a complete and durable state again.
    fn settled(&mut self) -> Result<(), DiskFailure>;

    /// The text that the autopilot keeps beside the files. It stays when those are quarantined.
    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure>;

    /// Replaces or removes that text, as a whole and durably.
    fn set_autopilot_note(&mut self, text: Option<&str>) -> Result<(), DiskFailure>;

    // What is stored about the member's earlier starts. It is quarantined with the member's files.

    /// Their times as a text; empty if there is none or it cannot be read, which only delays a compaction.
    fn start_times(&self) -> String;

    /// Replaces that text, as a whole and durably.
    fn set_start_times(&mut self, text: String) -> Result<(), DiskFailure>;

    /// The stamp of the deployment in which the member has last run, if one is stored and can be read.
    fn deployment_stamp(&self) -> Option<u64>;

    /// Replaces that stamp, durably.
    fn set_deployment_stamp(&mut self, stamp: u64) -> Result<(), DiskFailure>;

    // The points at which a simulated machine can lose its power between two disk operations.

    /// Called between the steps of a start, which an error ends.
    fn before_transition(&mut self, transition: Transition) -> Result<(), DiskFailure>;
}

/// Executes plans until both lanes are idle.
///
/// # Errors
///
/// The first failure.
pub async fn carry_out(disk: &mut dyn Storage, planner: &mut Planner) -> Result<(), DiskFailure> {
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
        let end = disk.done().await;
        plans -= 1;
        if end.result.is_err() && plans > 0 {
            // The caller may remove the files, so the other lane must be idle.
            disk.done().await;
        }
        end.result?;
        planner.done(end.plan);
    }
}

/// Fails if an idle planner has abandoned its checkpoint.
pub fn check_complete(planner: &Planner) -> Result<(), DiskFailure> {
    let Some(source) = planner.damage().map(io::Error::other) else { return Ok(()) };
    Err(DiskFailure { action: "write", path: String::from("a checkpoint"), source })
}

/// Writes a member's first state and log, with the planner of an empty disk.
pub async fn install(
    disk: &mut dyn Storage,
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
