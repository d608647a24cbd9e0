//! A disk in memory, which keeps across a crash exactly what was synced and published.

use bytes::Bytes;
use keel_core::membership::startup::Transition;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::storage::planner::FileOptions;
use keel_core::store::mvcc::ReadAhead;
use keel_core::{Checkpoint, Mark, Plan, Planner, Write};
use keel_host::disk::{Completion, DiskFailure};
use keel_host::etcd_files::EtcdFiles;
use keel_host::quarantine::Quarantine;
use keel_host::storage::{NextCompletion, SpillJob, Storage, UncachedRead, check_complete};
use keel_host::{BoxedTask, Failure, Stop};
use keel_wire::files::{MemorySpill, Spill};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// A member's disk, which outlives its processes.
#[derive(Default)]
pub(crate) struct Volume {
    own: MemberFiles,
    /// The files that a repair has quarantined last.
    quarantined: MemberFiles,
    is_unsettled: bool,
    autopilot_note: Option<String>,
    sync_time: Duration,
    /// Triggered when the time of a sync changes.
    speed_change: Stop,
}

#[derive(Default)]
struct MemberFiles {
    files: BTreeMap<File, StoredFile>,
    start_times: String,
    deployment_stamp: Option<u64>,
}

#[derive(Default)]
struct StoredFile {
    bytes: Vec<u8>,
    is_published: bool,
    synced_len: usize,
    /// What the writes since the last sync have replaced, with its offset.
    overwritten: Vec<(usize, Vec<u8>)>,
}

impl Volume {
    /// Also applies to the syncs that are under way.
    pub(crate) fn set_sync_time(&mut self, sync_time: Duration) {
        self.sync_time = sync_time;
        mem::take(&mut self.speed_change).trigger();
    }

    pub(crate) fn wipe(&mut self) {
        *self = Volume { sync_time: self.sync_time, ..Volume::default() };
    }

    /// Writes the files of a restored member, in no time.
    pub(crate) fn install(
        &mut self,
        options: FileOptions,
        (write, state): (Write, Arc<Checkpoint>),
    ) {
        let mut planner = Planner::create(options);
        planner.store(Mark(1), state);
        planner.persist(Mark(1), write);
        while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
            plan.ops.into_iter().for_each(|op| self.execute(op));
            planner.done(plan.id);
        }
        check_complete(&planner).expect("a state that was just restored is intact");
    }

    fn execute(&mut self, op: DiskOp) {
        match op {
            DiskOp::Allocate { file, len } => {
                let (bytes, synced_len) = (vec![0; offset(len)], offset(len));
                self.own
                    .files
                    .insert(file, StoredFile { bytes, synced_len, ..StoredFile::default() });
            }
            DiskOp::Write { file, at, bytes } => self.file(file).write(offset(at), &bytes.concat()),
            DiskOp::Sync { file } => self.file(file).sync(),
            DiskOp::Publish { file } => self.file(file).is_published = true,
            DiskOp::Remove { file } => drop(self.own.files.remove(&file)),
        }
    }

    fn file(&mut self, file: File) -> &mut StoredFile {
        self.own.files.get_mut(&file).expect("a file is allocated before it is used")
    }

    fn lose_power(&mut self) {
        self.own.files.retain(|_, file| file.is_published);
        self.own.files.values_mut().for_each(StoredFile::lose_unsynced);
    }
}

impl StoredFile {
    fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        self.bytes.resize(end.max(self.bytes.len()), 0);
        self.overwritten.push((at, self.bytes[at..end].to_vec()));
        self.bytes[at..end].copy_from_slice(bytes);
    }

    fn sync(&mut self) {
        self.synced_len = self.bytes.len();
        self.overwritten.clear();
    }

    fn lose_unsynced(&mut self) {
        while let Some((at, old)) = self.overwritten.pop() {
            self.bytes[at..][..old.len()].copy_from_slice(&old);
        }
        self.bytes.truncate(self.synced_len);
    }
}

/// One process's access to a volume.
pub(crate) struct MemoryDisk {
    volume: Rc<RefCell<Volume>>,
    log: PlanQueue,
    bulk: PlanQueue,
}

/// The plans of a lane, each with the time from which it may run.
type PlanQueue = VecDeque<(Instant, Plan)>;

impl MemoryDisk {
    /// turmoil ends a process only by a crash, so each start follows a loss of power.
    pub(crate) fn mount(volume: Rc<RefCell<Volume>>) -> MemoryDisk {
        volume.borrow_mut().lose_power();
        MemoryDisk { volume, log: PlanQueue::new(), bulk: PlanQueue::new() }
    }

    fn queue(&mut self, lane: Lane) -> &mut PlanQueue {
        match lane {
            Lane::Log => &mut self.log,
            Lane::Bulk => &mut self.bulk,
        }
    }

    /// The lane whose plan ends next, and the time until then.
    fn next_to_end(&self) -> Option<(Lane, Duration)> {
        let left = |(begun, plan): &(Instant, Plan)| {
            let syncs = plan.ops.iter().filter(|op| matches!(op, DiskOp::Sync { .. }));
            let times = syncs.map(|_| self.volume.borrow().sync_time);
            let takes = times.fold(Duration::ZERO, Duration::saturating_add);
            (plan.lane, takes.saturating_sub(begun.elapsed()))
        };
        let first = self.log.front().into_iter().chain(self.bulk.front());
        first.map(left).min_by_key(|(_, left)| *left)
    }

    async fn complete_next(&mut self) -> Completion {
        let lane = loop {
            let Some((lane, left)) = self.next_to_end() else {
                return std::future::pending().await;
            };
            let speed_change = self.volume.borrow().speed_change.clone();
            tokio::select! {
                biased;
                () = speed_change.triggered() => {}
                () = sleep(left) => break lane,
            }
        };
        let (_, plan) = self.queue(lane).pop_front().expect("only this call takes plans");
        if let Some((begun, _)) = self.queue(lane).front_mut() {
            *begun = Instant::now();
        }
        plan.ops.into_iter().for_each(|op| self.volume.borrow_mut().execute(op));
        Completion { plan: plan.id, lane, result: Ok(()) }
    }
}

impl Storage for MemoryDisk {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        let volume = self.volume.borrow();
        let published = volume.own.files.iter().filter(|(_, stored)| stored.is_published);
        Ok(published.map(|(file, stored)| (*file, stored.bytes.len() as u64)).collect())
    }

    fn path_of(&self, _: File) -> Option<PathBuf> {
        None
    }

    fn free_space(&self) -> FreeSpace {
        FreeSpace::shared(u64::MAX)
    }

    fn reclaim(&self) {}

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        let (volume, part) = (self.volume.borrow(), offset(part.start)..offset(part.end));
        let bytes = volume.own.files.get(&file).and_then(|stored| stored.bytes.get(part));
        bytes.map(Bytes::copy_from_slice).ok_or_else(|| DiskFailure {
            action: "read",
            path: file.name(),
            source: io::ErrorKind::UnexpectedEof.into(),
        })
    }

    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead {
        let (done, read) = oneshot::channel();
        let _ = done.send(self.read(file, part).map_err(|failure| failure.source));
        read
    }

    fn read_ahead(&self) -> Option<ReadAhead> {
        None
    }

    fn submit(&mut self, plan: Plan) {
        self.queue(plan.lane).push_back((Instant::now(), plan));
    }

    fn done(&mut self) -> NextCompletion<'_> {
        Box::pin(self.complete_next())
    }

    fn writes_on_submit(&self) -> bool {
        true
    }

    fn overlaps_commits(&self) -> bool {
        false
    }

    fn queued(&self) -> Duration {
        Duration::ZERO
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        Ok(Box::new(MemorySpill::default()))
    }

    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask {
        job(self.spill())
    }

    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        let mut volume = self.volume.borrow_mut();
        volume.is_unsettled = true;
        if volume.own.files.is_empty() {
            return Ok(String::new());
        }
        volume.quarantined = mem::take(&mut volume.own);
        Ok(String::from("member.damaged"))
    }

    fn take_back(&mut self, _: Option<u32>) -> Result<(), DiskFailure> {
        let mut volume = self.volume.borrow_mut();
        if volume.own.files.is_empty() {
            volume.own = mem::take(&mut volume.quarantined);
        }
        Ok(())
    }

    fn quarantine(&self) -> Option<Arc<dyn Quarantine>> {
        None
    }

    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        None
    }

    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        self.volume.borrow_mut().own.files.clear();
        Ok(())
    }

    /// Nobody can put another member's files on a volume.
    fn check(&self) -> Result<(), Failure> {
        Ok(())
    }

    fn is_unsettled(&self) -> bool {
        self.volume.borrow().is_unsettled
    }

    fn settled(&mut self) -> Result<(), DiskFailure> {
        self.volume.borrow_mut().is_unsettled = false;
        Ok(())
    }

    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        Ok(self.volume.borrow().autopilot_note.clone())
    }

    fn set_autopilot_note(&mut self, text: Option<&str>) -> Result<(), DiskFailure> {
        self.volume.borrow_mut().autopilot_note = text.map(String::from);
        Ok(())
    }

    fn start_times(&self) -> String {
        self.volume.borrow().own.start_times.clone()
    }

    fn set_start_times(&mut self, text: String) -> Result<(), DiskFailure> {
        self.volume.borrow_mut().own.start_times = text;
        Ok(())
    }

    fn deployment_stamp(&self) -> Option<u64> {
        self.volume.borrow().own.deployment_stamp
    }

    fn set_deployment_stamp(&mut self, stamp: u64) -> Result<(), DiskFailure> {
        self.volume.borrow_mut().own.deployment_stamp = Some(stamp);
        Ok(())
    }

    /// turmoil crashes a host only between two of its steps.
    fn before_transition(&mut self, _: Transition) -> Result<(), DiskFailure> {
        Ok(())
    }
}

fn offset(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the files fit in memory")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_keeps_what_was_synced_and_published() {
        let file = File::Manifest;
        let write = |at, text: &'static str| DiskOp::Write { file, at, bytes: vec![text.into()] };
        let (sync, publish) = (|| DiskOp::Sync { file }, || DiskOp::Publish { file });
        for (ops, kept) in [
            (vec![write(0, "ab"), sync()], None),
            (vec![write(0, "ab"), publish()], Some("\0\0")),
            (vec![publish(), write(0, "abc"), sync()], Some("abc")),
            (vec![publish(), write(0, "ab"), sync(), write(1, "cd"), write(0, "ef")], Some("ab")),
            (vec![publish(), DiskOp::Remove { file }], None),
        ] {
            let mut volume = Volume::default();
            volume.execute(DiskOp::Allocate { file, len: 2 });
            ops.iter().for_each(|op| volume.execute(op.clone()));
            volume.lose_power();
            let found = volume.own.files.get(&file).map(|stored| &stored.bytes[..]);
            assert_eq!(found, kept.map(str::as_bytes), "{ops:?}");
        }
    }
}
