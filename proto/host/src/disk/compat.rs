//! The released trait for a whole disk, and its conversions from and to the traits of [`storage`].
//!
//! Public functions take the released trait, so every [`Storage`] implements it, and [`into_storage`] unwraps it again.

use super::{Completion, DiskFailure};
use crate::etcd_files::EtcdFiles;
use crate::quarantine::Quarantine;
use crate::storage::{
    self, Directory, Failpoints, Identity, NextCompletion, SpillJob, StageRecord, StartRecord,
    Storage, UncachedRead,
};
use crate::{BoxedTask, Failure};
use bytes::Bytes;
use keel_core::membership::startup::Transition;
use keel_core::storage::disk::File;
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::store::mvcc::ReadAhead;
use keel_core::{Plan, Planner};
use keel_wire::files::{MemorySpill, Spill};
use std::future::poll_fn;
use std::io;
use std::ops::{DerefMut, Range};
use std::path::PathBuf;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot;

/// A disk that a program gives to its server.
///
/// Every disk guarantees the following:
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

    /// Temporary storage for a state that is being received.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        Ok(Box::new(MemorySpill::default()))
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

    /// Whether this is a [`Storage`], which can do more than this trait can express.
    #[doc(hidden)]
    fn is_storage(&self) -> bool {
        false
    }

    /// That storage.
    #[doc(hidden)]
    fn unwrap_storage(self: Box<Self>) -> Box<dyn Storage> {
        unreachable!("this disk is no storage")
    }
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

    fn read_ahead(&self) -> Option<ReadAhead> {
        (**self).read_ahead()
    }

    fn submit(&mut self, plan: Plan) {
        (**self).submit(plan);
    }

    fn writes_on_submit(&self) -> bool {
        (**self).writes_on_submit()
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        (**self).spill()
    }

    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        (**self).set_aside()
    }

    fn take_back(&mut self) -> Result<(), DiskFailure> {
        (**self).take_back()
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

    fn is_storage(&self) -> bool {
        (**self).is_storage()
    }

    fn unwrap_storage(self: Box<Self>) -> Box<dyn Storage> {
        <dyn PolledDisk>::unwrap_storage(*self)
    }
}

impl<S: Storage + 'static> Disk for S {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        storage::Disk::list(self)
    }

    fn path_of(&self, file: File) -> Option<PathBuf> {
        storage::Disk::path_of(self, file)
    }

    fn free_space(&self) -> FreeSpace {
        storage::Disk::free_space(self)
    }

    fn reclaim(&self) {
        storage::Disk::reclaim(self);
    }

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        storage::Disk::read(self, file, part)
    }

    fn read_ahead(&self) -> Option<ReadAhead> {
        storage::Disk::read_ahead(self)
    }

    fn submit(&mut self, plan: Plan) {
        storage::Disk::submit(self, plan);
    }

    fn writes_on_submit(&self) -> bool {
        storage::Disk::writes_on_submit(self)
    }

    fn queued(&self) -> Duration {
        storage::Disk::queued(self)
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        storage::Disk::spill(self)
    }

    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        Directory::set_aside(self)
    }

    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        Directory::etcd_files(self)
    }

    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        Directory::remove_own_files(self)
    }

    fn check(&self) -> Result<(), Failure> {
        Identity::check(self)
    }

    fn is_unsettled(&self) -> bool {
        StageRecord::is_unsettled(self)
    }

    fn settled(&mut self) -> Result<(), DiskFailure> {
        StageRecord::settled(self)
    }

    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        StageRecord::autopilot_note(self)
    }

    fn set_autopilot_note(&mut self, text: Option<&str>) -> Result<(), DiskFailure> {
        StageRecord::set_autopilot_note(self, text)
    }

    fn free_bytes(&self) -> u64 {
        storage::Disk::free_space(self).least()
    }

    fn take_back(&mut self) -> Result<(), DiskFailure> {
        Directory::take_back(self, None)
    }

    async fn done(&mut self) -> Completion {
        storage::Disk::done(self).await
    }

    fn is_storage(&self) -> bool {
        true
    }

    fn unwrap_storage(self: Box<Self>) -> Box<dyn Storage> {
        self
    }
}

/// Executes plans until both lanes are idle.
///
/// # Errors
///
/// The first failure.
pub async fn carry_out<D: Disk>(disk: &mut D, planner: &mut Planner) -> Result<(), DiskFailure> {
    storage::carry_out(&mut Released(disk), planner).await
}

impl DiskFailure {
    /// Whether data may be lost, so that nothing later in the lane may succeed. None is if a
    /// [`DiskOp::Allocate`](keel_core::storage::disk::DiskOp::Allocate) has found no space, which a [`Disk`] reports with the
    /// action `allocate`.
    #[must_use]
    pub fn ends_lane(&self) -> bool {
        self.action != "allocate" || !self.is_out_of_space()
    }

    /// A failure that a [`Disk`] has reported, as a [`Storage`] reports it.
    fn of_released_disk(self) -> DiskFailure {
        if self.ends_lane() { self } else { DiskFailure::of_allocation(self.path, self.source) }
    }
}

/// The storage of a server that was given this disk.
#[doc(hidden)]
pub fn into_storage<D: Disk>(disk: D) -> Box<dyn Storage> {
    let disk = Box::new(disk);
    if disk.is_storage() { disk.unwrap_storage() } else { Box::new(Released(disk)) }
}

/// A pointer to a [`Disk`], as a [`Storage`].
#[doc(hidden)]
pub struct Released<P>(pub P);

impl<P: DerefMut<Target: Disk + Sized>> Storage for Released<P> {}

impl<P: DerefMut<Target: Disk + Sized>> storage::Disk for Released<P> {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        self.0.list()
    }

    fn path_of(&self, file: File) -> Option<PathBuf> {
        self.0.path_of(file)
    }

    fn free_space(&self) -> FreeSpace {
        self.0.free_space()
    }

    fn reclaim(&self) {
        self.0.reclaim();
    }

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        self.0.read(file, part)
    }

    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead {
        let (done, read) = oneshot::channel();
        let _ = done.send(self.0.read(file, part).map_err(|failure| failure.source));
        read
    }

    fn read_ahead(&self) -> Option<ReadAhead> {
        self.0.read_ahead()
    }

    fn submit(&mut self, plan: Plan) {
        self.0.submit(plan);
    }

    fn done(&mut self) -> NextCompletion<'_> {
        let done = self.0.done();
        Box::pin(async move {
            let done = done.await;
            Completion { result: done.result.map_err(DiskFailure::of_released_disk), ..done }
        })
    }

    fn writes_on_submit(&self) -> bool {
        self.0.writes_on_submit()
    }

    fn overlaps_commits(&self) -> bool {
        false
    }

    fn queued(&self) -> Duration {
        self.0.queued()
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        self.0.spill()
    }

    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask {
        job(self.0.spill())
    }
}

impl<P: DerefMut<Target: Disk + Sized>> Directory for Released<P> {
    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        self.0.set_aside()
    }

    fn take_back(&mut self, copy: Option<u32>) -> Result<(), DiskFailure> {
        let Some(number) = copy else { return self.0.take_back() };
        let source = io::ErrorKind::Unsupported.into();
        Err(DiskFailure { action: "take back", path: format!("copy {number}"), source })
    }

    fn quarantine(&self) -> Option<Arc<dyn Quarantine>> {
        None
    }

    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        self.0.etcd_files()
    }

    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        self.0.remove_own_files()
    }
}

impl<P: DerefMut<Target: Disk + Sized>> Identity for Released<P> {
    fn check(&self) -> Result<(), Failure> {
        self.0.check()
    }
}

impl<P: DerefMut<Target: Disk + Sized>> StageRecord for Released<P> {
    fn is_unsettled(&self) -> bool {
        self.0.is_unsettled()
    }

    fn settled(&mut self) -> Result<(), DiskFailure> {
        self.0.settled()
    }

    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        self.0.autopilot_note()
    }

    fn set_autopilot_note(&mut self, text: Option<&str>) -> Result<(), DiskFailure> {
        self.0.set_autopilot_note(text)
    }
}

/// The released trait has no place for them, so the retention counts from each start.
impl<P: DerefMut<Target: Disk + Sized>> StartRecord for Released<P> {
    fn start_times(&self) -> String {
        String::new()
    }

    fn set_start_times(&mut self, _: String) -> Result<(), DiskFailure> {
        Ok(())
    }

    fn deployment_stamp(&self) -> Option<u64> {
        None
    }

    fn set_deployment_stamp(&mut self, _: u64) -> Result<(), DiskFailure> {
        Ok(())
    }
}

impl<P: DerefMut<Target: Disk + Sized>> Failpoints for Released<P> {
    fn before_transition(&mut self, _: Transition) -> Result<(), DiskFailure> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use io::ErrorKind::{Other, QuotaExceeded, StorageFull};

    #[test]
    fn only_an_allocation_without_space_loses_nothing() {
        for (action, kind, may_have_lost_data) in [
            ("allocate", StorageFull, false),
            ("allocate", QuotaExceeded, false),
            ("allocate", Other, true),
            ("write", StorageFull, true),
        ] {
            let failure = DiskFailure { action, path: String::from("a"), source: kind.into() };
            assert!(failure.may_have_lost_data(), "the action only words the error");
            let line = failure.to_string();
            let failure = failure.of_released_disk();
            assert_eq!(failure.may_have_lost_data(), may_have_lost_data, "{line}");
            assert_eq!((failure.ends_lane(), failure.to_string()), (may_have_lost_data, line));
        }
    }
}
