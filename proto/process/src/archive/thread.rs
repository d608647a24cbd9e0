//! The thread that writes an archive: it carries out the planner's tasks, one after the other.

use super::segments::SegmentDir;
use crate::clock::SystemClock;
use crate::clock::executor;
use keel_core::archive::{
    ArchiveNote, ArchiveOptions, ArchivePlanner, ArchiveTask, SnapshotInfo, TaskResult,
};
use keel_core::{Index, Order, Reply};
use keel_host::{Failure, Time};
use keel_server::archive::{ArchiveParts, ArchiveWriter};
use keel_storage::ArchiveStore;
use keel_wire::files::bbolt::{Contents, Export, check_names, export};
use serde_json::Value;
use std::thread;
use std::time::Duration;

/// Commits need the cores more.
const NICENESS: i32 = 10;
/// How often the thread looks whose turn it is to write.
const TURN_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a request to the store.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Versions that are hashed at once.
const HASH_STEP: usize = 1 << 12;

/// An archive in an object store, as a server writes it.
#[derive(Clone, Debug)]
pub struct ObjectArchive {
    /// The store.
    pub store: ArchiveStore,
    /// How far it may be behind (`--archive-interval`).
    pub interval: Duration,
    /// How far back a moment can be restored (`--archive-retention`).
    pub retention: Duration,
}

impl ArchiveWriter for ObjectArchive {
    fn start(&self, parts: ArchiveParts) -> Result<(), Failure> {
        let runtime = executor()?;
        let ObjectArchive { store, interval, retention } = self.clone();
        let body = move || {
            // Without the right to change it, the thread has the usual priority.
            let _ = rustix::process::setpriority_process(None, NICENESS);
            let finished = parts.finished.clone();
            runtime.block_on(ArchiveThread::new(store, interval, retention, parts).run());
            finished.trigger();
        };
        let thread = thread::Builder::new().name(String::from("keel-archive")).spawn(body);
        thread.map(drop).map_err(|error| Failure::new(format!("cannot start a thread: {error}")))
    }
}

struct ArchiveThread {
    store: ArchiveStore,
    parts: ArchiveParts,
    planner: ArchivePlanner,
    segments: SegmentDir,
    snapshot: Option<Export>,
    clock: SystemClock,
    /// Whether the last request to the store failed.
    fails: bool,
}

impl ArchiveThread {
    fn new(
        store: ArchiveStore,
        interval: Duration,
        retention: Duration,
        parts: ArchiveParts,
    ) -> ArchiveThread {
        let clock = SystemClock::new();
        let options = ArchiveOptions::new(parts.cluster, parts.member, interval, retention);
        let planner = ArchivePlanner::new(options, clock.now());
        let segments = SegmentDir::new(parts.log_dir.clone());
        ArchiveThread { store, parts, planner, segments, snapshot: None, clock, fails: false }
    }

    /// Writes until the member stops, and then what is missing.
    async fn run(mut self) {
        let finish = self.parts.finish.clone();
        loop {
            let working = async {
                while self.step().await {}
                let due = self.planner.deadline().min(self.clock.now().after(TURN_INTERVAL));
                self.clock.sleep_until(due).await;
            };
            tokio::select! {
                biased;
                () = finish.triggered() => break,
                () = working => {}
            }
        }
        // A task that was interrupted is repeated.
        self.planner.done(self.clock.now(), TaskResult::Failed);
        self.planner.finish(self.clock.now());
        while self.lag() > Duration::ZERO && self.step().await {}
    }

    fn applied(&self) -> Index {
        self.parts.handle.latest().index
    }

    fn lag(&self) -> Duration {
        self.planner.lag(self.clock.now(), self.applied())
    }

    /// Carries out the next task. Returns `false` if none is due.
    async fn step(&mut self) -> bool {
        let date = u64::try_from(self.clock.unix().as_millis()).unwrap_or(u64::MAX);
        let task = self.planner.poll(self.clock.now(), date, self.parts.turn.writes());
        let found = task.is_some();
        if let Some(task) = task {
            self.carry_out(task).await;
        }
        if !self.planner.reads_snapshot() {
            self.snapshot = None;
        }
        self.parts.turn.keep_after(self.planner.needed_after());
        self.parts.metrics.archive_lag(self.lag());
        for note in self.planner.take_notes() {
            self.log(note);
        }
        found
    }

    async fn carry_out(&mut self, task: ArchiveTask) {
        let result = match task {
            ArchiveTask::ReadLog => {
                let view = self.parts.handle.latest();
                let applied = (view.index, view.term);
                drop(view);
                self.planner.read_log(self.clock.now(), &mut self.segments, applied);
                if let Some(error) = self.segments.take_error() {
                    self.failed(&error);
                }
                return;
            }
            ArchiveTask::Confirm => {
                let read = self.parts.handle.read().await;
                read.map(|view| TaskResult::Confirmed(view.index)).unwrap_or(TaskResult::Failed)
            }
            ArchiveTask::TakeSnapshot => self.take_snapshot().await,
            ArchiveTask::ReadPiece { bytes } => {
                let piece = self.snapshot.as_mut().and_then(|file| file.next_piece(bytes));
                TaskResult::Piece(piece.unwrap_or_default())
            }
            task => self.request(task).await,
        };
        self.planner.done(self.clock.now(), result);
    }

    /// Sends a request to the store.
    async fn request(&mut self, task: ArchiveTask) -> TaskResult {
        let wrote = if let ArchiveTask::Put { bytes, .. } = &task { bytes.len() } else { 0 };
        let store = &self.store;
        let answer = async {
            Ok::<_, Failure>(match task {
                ArchiveTask::Folders { folder } => TaskResult::Names(store.folders(&folder).await?),
                ArchiveTask::Objects { folder, after, before } => {
                    TaskResult::Objects(store.objects(&folder, &after, &before).await?)
                }
                ArchiveTask::Put { name, bytes } => {
                    store.put(&name, bytes).await?;
                    TaskResult::Done
                }
                ArchiveTask::Delete { names } => {
                    store.delete(names).await?;
                    TaskResult::Done
                }
                other => unreachable!("{other:?} is not for the store"),
            })
        };
        let error = match self.clock.within(REQUEST_TIMEOUT, answer).await {
            Ok(Ok(result)) => {
                self.parts.metrics.archive_wrote(wrote);
                if std::mem::take(&mut self.fails) {
                    self.parts.logger.info("the archive can be written again", &self.url());
                }
                return result;
            }
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => format!("{store} did not answer within {REQUEST_TIMEOUT:?}"),
        };
        self.failed(&error);
        TaskResult::Failed
    }

    fn url(&self) -> [(&'static str, Value); 1] {
        [("archive-url", self.store.to_string().into())]
    }

    fn failed(&mut self, error: &str) {
        self.fails = true;
        self.parts.metrics.archive_failed();
        self.parts
            .logger
            .warn("the archive cannot be written; trying again", &[("error", error.into())]);
    }

    async fn take_snapshot(&mut self) -> TaskResult {
        // It fails only while the member has too many requests, or stops.
        let Ok(Reply::Export(state)) = self.parts.handle.admin(Order::Export).await else {
            return TaskResult::Failed;
        };
        if let Err(why) = check_names(&state.auth) {
            self.failed(&why);
            return TaskResult::Failed;
        }
        let Ok(hasher) = state.kv.hasher(0) else { return TaskResult::Failed };
        let hash = hasher.unwrap_or_else(|mut hasher| {
            while !hasher.step(HASH_STEP) {}
            hasher.hash()
        });
        // Without the SHA-256 of etcd's snapshots, which would be half the cost: each piece has a checksum.
        let file = export(Contents::of(&state));
        let info = SnapshotInfo {
            index: state.index,
            term: state.term,
            revision: state.kv.revision(),
            compacted: hash.compacted,
            hash: hash.hash,
            bytes: file.total_len(),
        };
        self.snapshot = Some(file);
        TaskResult::Snapshot(info)
    }

    fn log(&self, note: ArchiveNote) {
        let logger = &self.parts.logger;
        let [url] = self.url();
        match note {
            ArchiveNote::Begun { line } => {
                logger.info("began a line of the archive", &[url, ("line", line.to_string().into())]);
            }
            ArchiveNote::Continued { line, after } => {
                let fields = [url, ("line", line.to_string().into()), ("after-index", after.0.into())];
                logger.info("continuing the archive", &fields);
            }
            ArchiveNote::LogGone { archived, first } => logger.warn(
                "the log no longer holds what the archive lacks: it begins anew with a checkpoint, and \
                 the moments between cannot be restored",
                &[url, ("archived-index", archived.0.into()), ("first-index", first.0.into())],
            ),
            ArchiveNote::CheckpointArchived { index, bytes } => {
                let fields = [url, ("index", index.0.into()), ("bytes", bytes.into())];
                logger.info("archived a checkpoint", &fields);
            }
            ArchiveNote::Removed { objects } => {
                logger.info("deleted old objects of the archive", &[url, ("objects", objects.into())]);
            }
        }
    }
}
