//! The disk: carries out the planner's plans and reports when each is done.
//!
//! ```text
//!   driver ──submit(plan)──► Log:  helper thread: mapped tail or pwrite, then fdatasync ──┐
//!                            Bulk: helper thread: paced pieces, rename, unlink, sync ─────┤
//!   driver ◄──────────────────────────── done() ◄─────────────────────────────────────────┘
//! ```
//!
//! The driver's thread writes nothing: even a copy into the page cache waits while a file system is frozen.
//! Everything that no commit waits for is written in small, paced pieces, since a bulk flush delays commits
//! by a factor of 20. A failed operation is never retried.

mod bulk;
mod cores;
mod etcd_files;
mod fault;
mod files;
mod job_thread;
mod map;
mod mappable;
mod pace;
mod presence;
mod quarantine;
mod recycled;
mod removed;
mod spill_threads;
mod uncached;
mod worker;

use crate::data_dir::{DataDir, MEMBER_DIR};
use crate::mapped::too_short;
use bulk::BulkLane;
use bytes::Bytes;
use etcd_files::EtcdFilesOnDisk;
pub(crate) use fault::NamedMapping;
pub use fault::name_unreadable_files;
use files::Files;
use job_thread::JobThread;
use keel_core::Plan;
use keel_core::membership::startup::Transition;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_host::disk::{CommitMethod, LogFiles, LogLane, MakeLane};
use keel_host::disk::{Completion, DiskFailure};
use keel_host::etcd_files::EtcdFiles;
use keel_host::quarantine::Quarantine;
use keel_host::storage::{NextCompletion, SpillJob, Storage, UncachedRead};
use keel_host::{BoxedTask, Failure};
use keel_wire::files::Spill;
use map::MappedFile;
use presence::PresenceCheck;
use spill_threads::SpillThreads;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use worker::Worker;

/// Nothing waits for the scrub.
const SCRUB_NICENESS: i32 = 10;

/// The production disk: a directory, helper threads, and the log's tail mapped into memory. It does
/// not depend on an executor: another runtime may supply the lane that makes commits durable.
#[derive(Debug)]
pub struct MapDisk {
    files: Arc<Files>,
    etcd_files: Arc<EtcdFilesOnDisk>,
    /// Mappings of state files. The key history refers to slices of them.
    mapped: BTreeMap<File, MappedFile>,
    log: Box<dyn LogLane>,
    bulk: BulkLane,
    _presence: PresenceCheck,
    completions: mpsc::UnboundedReceiver<Completion>,
    /// Plans of the log lane that are not completed.
    log_plans_in_flight: usize,
    spills: SpillThreads,
    scrub: JobThread,
    reclaimer: JobThread,
    /// Its job holds a clone, so that none pile up at a stalled disk.
    reclaiming: Arc<()>,
}

impl MapDisk {
    /// Opens the disk on a directory that this process has locked.
    ///
    /// # Errors
    ///
    /// Names what cannot be created or opened.
    pub fn open(dir: DataDir, method: CommitMethod) -> Result<MapDisk, DiskFailure> {
        MapDisk::with_lane(dir, method, |files, report| {
            Ok(Box::new(Worker::start("keel-log", Lane::Log, files, report)?))
        })
    }

    /// Opens the disk with a log lane that `lane` creates.
    ///
    /// # Errors
    ///
    /// The same as [`MapDisk::open`], and the errors of `lane`.
    pub fn with_lane(
        dir: DataDir,
        method: CommitMethod,
        lane: MakeLane,
    ) -> Result<MapDisk, DiskFailure> {
        let files = Arc::new(Files::open(dir, method)?);
        let (report, ends) = mpsc::unbounded_channel();
        let shared: Arc<dyn LogFiles> = Arc::clone(&files) as _;
        let log = lane(Arc::clone(&shared), report.clone())?;
        let bulk = BulkLane::start(shared, report.clone())?;
        let presence = PresenceCheck::start(Arc::downgrade(files.expected()), report)?;
        let mapped = BTreeMap::new();
        Ok(MapDisk {
            etcd_files: Arc::new(EtcdFilesOnDisk::new(Arc::clone(&files))),
            files,
            mapped,
            log,
            bulk,
            _presence: presence,
            completions: ends,
            log_plans_in_flight: 0,
            spills: SpillThreads::default(),
            scrub: JobThread::new("keel-scrub", SCRUB_NICENESS),
            reclaimer: JobThread::new("keel-reclaim", 0),
            reclaiming: Arc::default(),
        })
    }

    /// The method for commits. On some file systems [`CommitMethod::Auto`] has become another.
    #[must_use]
    pub fn method(&self) -> CommitMethod {
        self.files.method()
    }
}

impl Drop for MapDisk {
    fn drop(&mut self) {
        self.etcd_files.close();
        self.reclaimer.join();
    }
}

impl Storage for MapDisk {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        self.files.list()
    }

    fn path_of(&self, file: File) -> Option<PathBuf> {
        Some(self.files.dir().path_of(&file.name()))
    }

    fn free_space(&self) -> FreeSpace {
        self.files.free_space()
    }

    fn reclaim(&self) {
        if Arc::strong_count(&self.reclaiming) == 1 {
            let (files, running) = (Arc::clone(&self.files), Arc::clone(&self.reclaiming));
            self.reclaimer.run(Box::new(move || {
                files.reclaim();
                drop(running);
            }));
        }
    }

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        if let Some(bytes) = self.mapped.get(&file).and_then(|source| source.slice_of(&part)) {
            return Ok(bytes);
        }
        let fail = |error| self.files.failure("read", file, error);
        let handle = self.files.handle(file)?;
        if part.is_empty() || file == File::Manifest {
            return map::read_part(&handle, part).map_err(fail);
        }
        let source = self.files.map(file)?;
        let bytes = source.slice_of(&part).ok_or_else(|| fail(too_short()))?;
        if part.start == 0 {
            // Recovery reads the whole file.
            source.populate_page_cache(&handle).map_err(fail)?;
        }
        if let File::State(_) = file {
            self.mapped.insert(file, source);
        }
        Ok(bytes)
    }

    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead {
        let (path, (done, read)) = (self.files.dir().path_of(&file.name()), oneshot::channel());
        self.scrub.run(Box::new(move || drop(done.send(uncached::read(&path, &part)))));
        read
    }

    fn read_ahead(&self) -> Option<keel_core::store::mvcc::ReadAhead> {
        Some(map::read_ahead)
    }

    fn submit(&mut self, plan: Plan) {
        for op in &plan.ops {
            if let DiskOp::Remove { file } = op {
                // Slices that are still in use keep the mapping, and so the bytes, alive.
                self.mapped.remove(file);
            }
        }
        if plan.lane == Lane::Bulk {
            return self.bulk.submit(plan.id, plan.ops);
        }
        let bytes = plan.ops.iter().map(DiskOp::written).sum();
        self.files.count_logged(bytes);
        self.log_plans_in_flight += 1;
        self.log.submit(plan.id, Ok(plan.ops));
    }

    fn done(&mut self) -> NextCompletion<'_> {
        Box::pin(async {
            let end = self.completions.recv().await.expect("a disk's threads live as long as it");
            if end.lane == Lane::Log {
                self.log_plans_in_flight -= 1;
            }
            end
        })
    }

    fn writes_on_submit(&self) -> bool {
        false
    }

    fn overlaps_commits(&self) -> bool {
        self.log.overlaps_commits()
    }

    fn queued(&self) -> Duration {
        cores::core_wait_time()
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        // A repair may begin in a directory that was refused, where nothing was created.
        self.files.dir().create_inside(MEMBER_DIR).map_err(|failure| failure.source)?;
        let dir = self.files.dir().path().join(MEMBER_DIR);
        // A member that does not run yet gives up no files, so waiting gains nothing.
        spill_threads::budgeted_spill(Arc::downgrade(&self.files), dir, 0)
    }

    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask {
        self.spills.start(
            Arc::downgrade(&self.files),
            self.files.dir().path().join(MEMBER_DIR),
            job,
        );
        Box::pin(std::future::ready(()))
    }

    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        assert_eq!(self.log_plans_in_flight, 0, "a disk at work is not set aside");
        self.files.unmap_tail();
        self.mapped.clear();
        self.etcd_files.forget_all();
        self.files.set_aside()
    }

    fn take_back(&mut self, copy: Option<u32>) -> Result<(), DiskFailure> {
        self.files.take_back(copy)
    }

    fn quarantine(&self) -> Option<Arc<dyn Quarantine>> {
        Some(Arc::new(self.files.quarantine()))
    }

    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        Some(Arc::clone(&self.etcd_files) as _)
    }

    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        assert_eq!(self.log_plans_in_flight, 0, "a disk at work loses no files");
        self.files.unmap_tail();
        self.mapped.clear();
        self.files.remove_all()
    }

    fn check(&self) -> Result<(), Failure> {
        self.files.check()
    }

    fn is_unsettled(&self) -> bool {
        self.files.is_unsettled()
    }

    fn settled(&mut self) -> Result<(), DiskFailure> {
        self.files.settled()
    }

    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        self.files.dir().autopilot_note()
    }

    fn set_autopilot_note(&mut self, text: Option<&str>) -> Result<(), DiskFailure> {
        self.files.dir().set_autopilot_note(text)
    }

    fn start_times(&self) -> String {
        self.files.dir().start_times()
    }

    fn set_start_times(&mut self, text: String) -> Result<(), DiskFailure> {
        self.files.dir().set_start_times(text)
    }

    fn deployment_stamp(&self) -> Option<u64> {
        self.files.dir().deployment_stamp()
    }

    fn set_deployment_stamp(&mut self, stamp: u64) -> Result<(), DiskFailure> {
        self.files.dir().set_deployment_stamp(stamp)
    }

    fn before_transition(&mut self, _: Transition) -> Result<(), DiskFailure> {
        Ok(())
    }
}
