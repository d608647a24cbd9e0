//! The thread that writes an archive: it carries out the planner's tasks, one after the other.

use super::age::SharedAge;
use super::claim::claim;
use super::clear_text::allow_clear_text;
use super::log::{ArchiveLog, RequestKind};
use super::mounts::check_mounted;
use super::segments::SegmentDir;
use super::snapshot::HeldSnapshot;
use crate::clock::SystemClock;
use crate::clock::executor;
use keel_core::archive::{
    ArchiveLabel, ArchiveOptions, ArchivePlanner, ArchiveTask, SnapshotInfo, TaskResult,
};
use keel_core::{Index, Instant, NodeId, Order, Reply, Term};
use keel_host::{Failure, Time};
use keel_server::archive::{ArchiveParts, ArchiveWriter};
use keel_storage::ArchiveStore;
use keel_storage::compression::compress;
use keel_storage::object_storage::StorageUrl;
use keel_wire::files::bbolt::{Contents, check_names, export};
use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

/// Commits need the cores more.
const NICENESS: i32 = 10;
/// How often the thread looks whose turn it is to write.
const TURN_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a request to the store, and of each page of a listing.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the labels are checked: a bucket may expire objects by age.
const CLAIM_INTERVAL: Duration = Duration::from_secs(600);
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
        let thread = ArchiveThread::new(store, interval, retention, parts);
        let body = move || {
            keel_storage::tuning::set_thread_niceness(NICENESS);
            let finished = thread.parts.finished.clone();
            runtime.block_on(thread.run());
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
    snapshot: HeldSnapshot,
    clock: SystemClock,
    log: ArchiveLog,
    age: SharedAge,
    /// Whether it archives its last entries as a member without a leader does.
    rescues: bool,
    /// The labels of the last claim, and when the next one is due; `None` until one has succeeded.
    claimed: Option<(BTreeSet<ArchiveLabel>, Instant)>,
    /// The term in which the archive was seen to be unencrypted, and whether it was this member's turn. When either
    /// changes, another member may have encrypted meanwhile.
    seen_clear: Option<(Term, bool)>,
}

impl ArchiveThread {
    fn new(
        store: ArchiveStore,
        interval: Duration,
        retention: Duration,
        parts: ArchiveParts,
    ) -> ArchiveThread {
        let clock = SystemClock::new();
        let options = ArchiveOptions {
            compress: store.allows_compression().then_some(compress),
            ..ArchiveOptions::new(parts.cluster, parts.member, interval, retention)
        };
        let planner = ArchivePlanner::new(options, clock.now());
        let segments = SegmentDir::new(parts.log_dir.clone());
        let log = ArchiveLog::new(parts.logger.clone(), store.to_string());
        let age = SharedAge::new(clock.clone());
        let watched = age.clone();
        parts.metrics.watch_archive_age(move || watched.get());
        ArchiveThread {
            store,
            parts,
            planner,
            segments,
            snapshot: HeldSnapshot::default(),
            clock,
            log,
            age,
            claimed: None,
            seen_clear: None,
            rescues: false,
        }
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
        self.tell_leader();
        self.planner.finish(self.clock.now());
        // When all members stop, the turn has only just come. Taking over the line would need a quorum's answer.
        self.rescues = self.parts.turn.writes() && self.planner.archived().is_none();
        while self.rescues && self.step().await {}
        while !self.planner.is_finished(self.clock.now(), self.applied()) && self.step().await {}
    }

    fn applied(&self) -> Index {
        self.parts.handle.latest().index
    }

    fn tell_leader(&mut self) {
        let is_leaderless = self.rescues || self.parts.handle.status().leader == NodeId::NONE;
        self.planner.set_leaderless(self.clock.now(), is_leaderless);
    }

    /// Carries out the next task. Returns `false` if none is due.
    async fn step(&mut self) -> bool {
        self.tell_leader();
        let date = u64::try_from(self.clock.unix().as_millis()).unwrap_or(u64::MAX);
        let writes = self.parts.turn.writes() && !self.rescues;
        let task = self.planner.poll(self.clock.now(), date, writes);
        let found = task.is_some();
        match task {
            Some(task) => self.carry_out(task).await,
            // It is another member's turn, which may encrypt at any time.
            None if !writes => self.seen_clear = None,
            None => {}
        }
        if !self.planner.reads_snapshot() {
            self.snapshot = HeldSnapshot::default();
        }
        self.parts.turn.keep_after(self.planner.needed_after());
        let now = self.clock.now();
        self.parts.metrics.archive_lag(self.planner.lag(now, self.applied()));
        self.age.set(self.planner.restorable_age(now), now);
        self.planner.take_notes().into_iter().for_each(|note| self.log.note(note));
        self.planner.take_events().into_iter().for_each(|event| self.log.event(event));
        found
    }

    async fn carry_out(&mut self, task: ArchiveTask) {
        let writes = matches!(task, ArchiveTask::Put { .. } | ArchiveTask::Delete { .. });
        if writes && !self.may_write().await {
            return self.planner.done(self.clock.now(), TaskResult::Failed);
        }
        let result = match task {
            ArchiveTask::ReadLog => {
                let view = self.parts.handle.latest();
                let applied = (view.index, view.term);
                drop(view);
                self.planner.read_log(self.clock.now(), &mut self.segments, applied);
                if let Some(error) = self.segments.take_error() {
                    self.failed(RequestKind::Write, &error);
                }
                return;
            }
            ArchiveTask::Confirm if self.planner.confirms_through_log() => {
                match self.parts.commit_nothing().await {
                    true => TaskResult::Confirmed(self.applied()),
                    false => TaskResult::Failed,
                }
            }
            ArchiveTask::Confirm => {
                let read = self.parts.handle.read().await;
                read.map(|view| TaskResult::Confirmed(view.index)).unwrap_or(TaskResult::Failed)
            }
            ArchiveTask::TakeSnapshot if self.parts.turn.must_give_way() => TaskResult::Failed,
            ArchiveTask::TakeSnapshot => self.take_snapshot().await,
            ArchiveTask::ReadPiece { bytes } => {
                let piece =
                    self.snapshot.file().as_mut().map_or(Ok(None), |it| it.try_next_piece(bytes));
                let piece =
                    piece.inspect_err(|why| self.failed(RequestKind::Write, &why.to_string()));
                // An empty piece abandons the checkpoint.
                TaskResult::Piece(piece.ok().flatten().unwrap_or_default())
            }
            ArchiveTask::Objects { folder, after, before } => {
                return self.list(&folder, &after, &before).await;
            }
            ArchiveTask::Folders { folder } => {
                let names = self.in_time(self.store.folders(&folder)).await;
                self.noted(RequestKind::List, names).map_or(TaskResult::Failed, TaskResult::Names)
            }
            ArchiveTask::Put { name, bytes } => {
                let len = bytes.len();
                let put = self.in_time(self.store.create(&name, bytes)).await;
                let put = put.inspect(|_| self.parts.metrics.archive_wrote(len));
                match self.noted(RequestKind::Write, put) {
                    Some(Some(size)) => return self.planner.created(self.clock.now(), size),
                    Some(None) => TaskResult::Done,
                    None => TaskResult::Failed,
                }
            }
            ArchiveTask::Delete { names } => {
                let deleted = self.in_time(self.store.delete(names)).await;
                self.noted(RequestKind::Delete, deleted)
                    .map_or(TaskResult::Failed, |()| TaskResult::Done)
            }
        };
        self.planner.done(self.clock.now(), result);
    }

    /// Nothing is written to a bare mount point, or before the first claim. A later claim that fails does not hold up
    /// the log.
    async fn may_write(&mut self) -> bool {
        if let Ok(StorageUrl::File(path)) = StorageUrl::parse(&self.store.to_string())
            && let Err(why) = check_mounted(&path)
        {
            self.failed(RequestKind::Write, &why.to_string());
            return false;
        }
        let (mut labels, now) = (self.parts.labels(), self.clock.now());
        labels.insert(ArchiveLabel::of_url(&self.store.to_string()));
        if self.store.encrypts() {
            labels.insert(ArchiveLabel::Encrypted);
        } else if !self.may_write_clear_text(&labels).await {
            return false;
        }
        if self.claimed.as_ref().is_none_or(|(claimed, due)| *claimed != labels || now >= *due) {
            let claim = claim(&self.store, self.parts.cluster, &labels, |stored| {
                self.parts.may_be_clone(stored)
            });
            let result = self.in_time(claim).await;
            let result = result.map_err(|why| self.failed(RequestKind::Write, &why.to_string()));
            if result.is_ok() || self.claimed.is_some() {
                self.claimed = Some((labels, now.after(CLAIM_INTERVAL)));
            }
        }
        self.claimed.is_some()
    }

    async fn may_write_clear_text(&mut self, labels: &BTreeSet<ArchiveLabel>) -> bool {
        let turn = (self.parts.handle.status().term, self.parts.turn.writes());
        if self.seen_clear != Some(turn) {
            let allowed = allow_clear_text(&self.store, self.parts.cluster, labels);
            let allowed = self.in_time(allowed).await;
            let allowed = allowed.map_err(|why| self.failed(RequestKind::Write, &why.to_string()));
            self.seen_clear = allowed.is_ok().then_some(turn);
        }
        self.seen_clear.is_some()
    }

    /// Lists objects up to their end, or until the rest can wait for another task.
    async fn list(&mut self, folder: &str, after: &str, before: &str) {
        let mut listing = self.store.listing(folder, after, before);
        loop {
            let read = self.in_time(self.store.read_page(folder, &mut listing)).await;
            let now = self.clock.now();
            return match self.noted(RequestKind::List, read) {
                None => self.planner.done(now, TaskResult::Failed),
                Some(false) => self.planner.done(now, TaskResult::Objects(listing.into_objects())),
                Some(true) if listing.is_resumable() => {
                    self.planner.listed_page(now, listing.into_objects());
                }
                Some(true) => continue,
            };
        }
    }

    /// Waits for a request to the store.
    async fn in_time<T>(
        &self,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let late =
            |_| Failure::new(format!("{} did not answer within {REQUEST_TIMEOUT:?}", self.store));
        self.clock.within(REQUEST_TIMEOUT, request).await.map_err(late)?
    }

    /// Logs and counts how a request has ended.
    fn noted<T>(&mut self, kind: RequestKind, result: Result<T, Failure>) -> Option<T> {
        match &result {
            Ok(_) => self.log.succeeded(kind),
            Err(failure) => self.failed(kind, &failure.to_string()),
        }
        result.ok()
    }

    fn failed(&mut self, kind: RequestKind, error: &str) {
        self.parts.metrics.archive_failed();
        self.log.failed(kind, error);
    }

    async fn take_snapshot(&mut self) -> TaskResult {
        // It fails only while the member has too many requests, is damaged, or stops.
        let Ok(Reply::Export(state)) = self.parts.handle.admin(Order::Export).await else {
            return TaskResult::Failed;
        };
        if let Err(why) = check_names(&state.auth) {
            self.failed(RequestKind::Write, &why);
            return TaskResult::Failed;
        }
        let Ok(hasher) = state.kv.hasher(0) else { return TaskResult::Failed };
        let hash = hasher.unwrap_or_else(|mut hasher| {
            while !hasher.step(HASH_STEP) {}
            hasher.hash()
        });
        // Without the SHA-256 of etcd's snapshots, which would be half the cost: each piece has a checksum.
        let file = export(Contents::of(&state));
        if let Some(damage) = state.kv.damage() {
            self.failed(RequestKind::Write, &damage.to_string());
            return TaskResult::Failed;
        }
        let info = SnapshotInfo {
            index: state.index,
            term: state.term,
            revision: state.kv.revision(),
            compacted: hash.compacted,
            hash: hash.hash,
            bytes: file.total_len(),
        };
        self.snapshot = HeldSnapshot::new(file, &self.parts);
        // The checkpoint may make up for a loss, which has taken the labels, too.
        if let Some((_, due)) = &mut self.claimed {
            *due = self.clock.now();
        }
        TaskResult::Snapshot(info)
    }
}
