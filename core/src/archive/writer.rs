//! Writes one line of an archive: runs of the log as they come, checkpoints when the log since the
//! last one has grown, and what is too old goes.

use super::names::{ArchiveLine, CheckpointFolder, CheckpointObject, RUN_ENTRIES_MAX, RunMark};
use super::planner::{ArchiveNote, ArchiveOptions};
use super::run::encode_run;
use super::search::LineEnd;
use super::sweep::ArchiveSweep;
use super::{ArchiveManifest, ArchiveTask, SnapshotInfo, TaskResult};
use crate::types::{Index, Instant, Term};
use crate::wal::{CommittedEntries, LogCursor, LogSource, Unreadable};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// A new line begins with this many entries that its checkpoint covers, too: the next writer needs a
/// command to recognize the log.
const ENTRIES_BEFORE: u64 = 64;

/// A busy cluster takes a checkpoint after so many times the log of a calm one. A checkpoint takes CPU
/// from commits, and without one a restore has more to replay.
const BUSY_LOG_FACTOR: u64 = 4;

/// A cluster is busy if its log grows by more than one part in so many of a full run between two reads.
const BUSY_RUN_FRACTION: usize = 4;

/// A run that is being written.
#[derive(Debug)]
struct PendingRun {
    name: String,
    bytes: Bytes,
    mark: Option<RunMark>,
    last: Index,
    /// Whether nothing else was committed when the log was read.
    end: bool,
}

/// A checkpoint that is being written.
#[derive(Debug)]
struct CheckpointUpload {
    folder: CheckpointFolder,
    manifest: ArchiveManifest,
    piece: Option<Bytes>,
}

/// The task in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterJob {
    Run,
    Checkpoint,
    Sweep,
}

/// What follows from a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriterOutcome {
    /// The line goes on.
    Going,
    /// The log no longer holds what comes next. It begins with this entry.
    Gone(Index),
}

#[derive(Debug)]
pub(super) struct LineWriter {
    options: ArchiveOptions,
    line: ArchiveLine,
    /// The newest checkpoint, whole or not.
    checkpoint: CheckpointFolder,
    /// The time of the checkpoint before it; zero if there was none.
    previous_time: u64,
    cursor: LogCursor,
    run: Option<PendingRun>,
    /// When the log is read next, and when it was read last.
    read_due: Instant,
    read_at: Instant,
    /// Everything that was committed at this time is archived.
    complete_at: Instant,
    /// Whether there is a whole checkpoint, without which no run is of use.
    restorable: bool,
    /// The newest entry in the archive, and the newest command.
    pub(super) archived: Index,
    pub(super) mark: Option<RunMark>,
    upload: Option<CheckpointUpload>,
    /// Whether a checkpoint is due however short the log is.
    needs_checkpoint: bool,
    state_bytes: u64,
    log_bytes: u64,
    /// Bytes of runs since the log was read to its end.
    recent_bytes: usize,
    /// Whether the log has grown fast before its last read.
    is_busy: bool,
    sweep: Option<ArchiveSweep>,
    job: WriterJob,
    /// Whether a run was written since the last piece of a checkpoint: they take turns.
    yields: bool,
    /// Since when the log lacks entries that are applied.
    stalled: Option<Instant>,
}

impl LineWriter {
    /// Continues a line.
    pub(super) fn resume(options: ArchiveOptions, end: &LineEnd, now: Instant) -> LineWriter {
        LineWriter {
            line: end.line,
            checkpoint: end.checkpoint,
            previous_time: 0,
            cursor: LogCursor::new(end.last.next()).with_time(end.time),
            run: None,
            read_due: now,
            read_at: now,
            complete_at: now,
            restorable: true,
            archived: end.last,
            mark: end.mark,
            upload: None,
            needs_checkpoint: !end.whole,
            state_bytes: end.state_bytes,
            log_bytes: end.log_bytes,
            recent_bytes: 0,
            is_busy: false,
            sweep: None,
            job: WriterJob::Run,
            yields: false,
            stalled: None,
            options,
        }
    }

    /// Begins a line with a snapshot that was taken at `date`, in milliseconds since 1970. The log
    /// is known to lack the entry before `log_start`.
    pub(super) fn begin(
        options: ArchiveOptions,
        line: ArchiveLine,
        snapshot: SnapshotInfo,
        log_start: Index,
        now: Instant,
        date: u64,
    ) -> LineWriter {
        let upload = CheckpointUpload::new(&options, snapshot, date);
        let first = Index(snapshot.index.0.saturating_sub(ENTRIES_BEFORE) + 1);
        let first = first.max(log_start.min(snapshot.index.next()));
        LineWriter {
            line,
            checkpoint: upload.folder,
            previous_time: 0,
            cursor: LogCursor::new(first).with_time(date),
            run: None,
            read_due: now,
            read_at: now,
            complete_at: now,
            restorable: false,
            archived: Index(0),
            mark: None,
            upload: Some(upload),
            needs_checkpoint: false,
            state_bytes: 0,
            log_bytes: 0,
            recent_bytes: 0,
            is_busy: false,
            sweep: None,
            job: WriterJob::Run,
            yields: false,
            stalled: None,
            options,
        }
    }

    /// Whether the snapshot is still being read.
    pub(super) fn reads_snapshot(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| !upload.is_read())
    }

    /// Since when the archive may lack entries; `None` if it holds everything up to `applied`.
    pub(super) fn incomplete_since(&self, applied: Index) -> Option<Instant> {
        (self.archived < applied || !self.restorable).then_some(self.complete_at)
    }

    /// Reads the log at once.
    pub(super) fn read_now(&mut self, now: Instant) {
        self.read_due = now;
    }

    /// When the next task is due at the latest.
    pub(super) fn deadline(&self) -> Instant {
        self.read_due
    }

    /// The next task. Runs come first, but a checkpoint gets its turn even if the log grows as fast
    /// as it is written.
    pub(super) fn task(&mut self, now: Instant, date: u64) -> Option<ArchiveTask> {
        let yields = core::mem::take(&mut self.yields);
        if !yields && let Some(task) = self.run_task(now) {
            return Some(task);
        }
        self.job = WriterJob::Checkpoint;
        if let Some(upload) = &self.upload {
            let folder = self.line.folder(self.options.cluster);
            return Some(upload.task(&folder, self.options.piece_bytes));
        }
        if self.is_checkpoint_due(date) {
            return Some(ArchiveTask::TakeSnapshot);
        }
        if let Some(task) = self.run_task(now) {
            return Some(task);
        }
        self.job = WriterJob::Sweep;
        let task = self.sweep.as_ref().and_then(ArchiveSweep::task);
        if task.is_none() {
            self.sweep = None;
        }
        task
    }

    fn run_task(&mut self, now: Instant) -> Option<ArchiveTask> {
        self.job = WriterJob::Run;
        if let Some(run) = &self.run {
            return Some(ArchiveTask::Put { name: run.name.clone(), bytes: run.bytes.clone() });
        }
        (now >= self.read_due).then_some(ArchiveTask::ReadLog)
    }

    /// A checkpoint is due when the log since the last one weighs as much as that, which bounds
    /// what a restore replays; and a few times in the retention, so that old ones can go. One that
    /// was taken while the clock was ahead says nothing about its age.
    fn is_checkpoint_due(&self, date: u64) -> bool {
        let quarter = u64::try_from(self.options.retention.as_millis() / 4).unwrap_or(u64::MAX);
        let old = self.log_bytes > 0 && date.abs_diff(self.checkpoint.time) > quarter;
        let enough = self.state_bytes.max(self.options.checkpoint_log_bytes);
        let factor = if self.is_busy { BUSY_LOG_FACTOR } else { 1 };
        let long = self.log_bytes >= enough.saturating_mul(factor);
        self.needs_checkpoint || long || old
    }

    /// Takes the result of the task.
    pub(super) fn done(
        &mut self,
        result: TaskResult,
        now: Instant,
        date: u64,
        notes: &mut Vec<ArchiveNote>,
    ) {
        match (self.job, result) {
            (WriterJob::Run, TaskResult::Done) => self.run_done(now),
            (WriterJob::Checkpoint, TaskResult::Snapshot(snapshot)) => {
                let upload = CheckpointUpload::new(&self.options, snapshot, date);
                self.previous_time = self.checkpoint.time;
                self.checkpoint = upload.folder;
                self.upload = Some(upload);
                (self.needs_checkpoint, self.log_bytes) = (false, 0);
            }
            (WriterJob::Checkpoint, result) => self.checkpoint_done(result, date, notes),
            (WriterJob::Sweep, result) => {
                if let Some(sweep) = &mut self.sweep {
                    sweep.done(result);
                    if sweep.task().is_none() && sweep.deleted() > 0 {
                        notes.push(ArchiveNote::Removed { objects: sweep.deleted() });
                    }
                }
            }
            (WriterJob::Run, _) => {}
        }
    }

    fn run_done(&mut self, now: Instant) {
        let Some(run) = self.run.take() else { return };
        self.log_bytes += run.bytes.len() as u64;
        self.count_growth(run.bytes.len(), run.end);
        self.archived = self.archived.max(run.last);
        self.mark = run.mark.or(self.mark);
        if run.end && self.restorable {
            self.complete_at = self.read_at;
        }
        self.yields = true;
        self.read_due = if run.end { self.read_at.after(self.options.interval / 2) } else { now };
    }

    /// Counts the bytes of a read of the log, which has reached its end or not.
    fn count_growth(&mut self, bytes: usize, end: bool) {
        let recent = self.recent_bytes.saturating_add(bytes);
        self.is_busy = recent > self.options.run_bytes / BUSY_RUN_FRACTION;
        self.recent_bytes = if end { 0 } else { recent };
    }

    fn checkpoint_done(&mut self, result: TaskResult, date: u64, notes: &mut Vec<ArchiveNote>) {
        let Some(upload) = &mut self.upload else { return };
        match result {
            TaskResult::Piece(piece) if piece.is_empty() => {
                // The snapshot is gone: there must be another one.
                (self.upload, self.needs_checkpoint) = (None, true);
            }
            TaskResult::Piece(piece) => {
                upload.manifest.add(&piece);
                upload.piece = Some(piece);
            }
            TaskResult::Done if upload.piece.take().is_none() => {
                let SnapshotInfo { index, bytes, .. } = upload.manifest.snapshot;
                notes.push(ArchiveNote::CheckpointArchived { index, bytes });
                (self.state_bytes, self.upload, self.restorable) = (bytes, None, true);
                // If the clock has jumped ahead since, nothing is too old yet.
                let known = date.min(self.previous_time);
                let before = known.saturating_sub(self.options.retention_millis());
                self.sweep = Some(ArchiveSweep::of_writer(self.options.cluster, self.line, before));
            }
            _ => {}
        }
    }

    /// Reads the next run from the log.
    pub(super) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        now: Instant,
    ) -> Result<WriterOutcome, Unreadable> {
        let next = self.cursor.next_index();
        let read = self.cursor.read(source, applied, RUN_ENTRIES_MAX, self.options.run_bytes)?;
        self.read_at = now;
        match read {
            CommittedEntries::Read { entries, end } if entries.is_empty() => {
                self.read_due = now.after(self.options.interval / 2);
                self.count_growth(0, end);
                if applied.0 < next && end {
                    self.stalled = None;
                    self.complete_at = if self.restorable { now } else { self.complete_at };
                    return Ok(WriterOutcome::Going);
                }
                // Usually they follow at once. After a snapshot from the leader they never come.
                let since = *self.stalled.get_or_insert(now);
                let lost = now.since(since) > self.options.interval * 3;
                Ok(if lost { WriterOutcome::Gone(applied.0.next()) } else { WriterOutcome::Going })
            }
            CommittedEntries::Read { entries, end } => {
                let (run, bytes) = encode_run(self.options.cluster, &entries);
                let name = format!("{}{run}", self.line.log_folder(self.options.cluster));
                self.run = Some(PendingRun { name, bytes, mark: run.mark, last: run.last, end });
                self.stalled = None;
                Ok(WriterOutcome::Going)
            }
            // A new line begins with the oldest entries that are there.
            CommittedEntries::Gone(first)
                if self.archived == Index(0) && first <= self.checkpoint.index.next() =>
            {
                self.cursor = LogCursor::new(first).with_time(self.checkpoint.time);
                Ok(WriterOutcome::Going)
            }
            CommittedEntries::Gone(first) => Ok(WriterOutcome::Gone(first)),
        }
    }
}

impl CheckpointUpload {
    fn new(options: &ArchiveOptions, snapshot: SnapshotInfo, date: u64) -> CheckpointUpload {
        let SnapshotInfo { index, term, revision, .. } = snapshot;
        let member = options.member;
        let folder = CheckpointFolder { index, term, revision, time: date, member };
        let manifest = ArchiveManifest { cluster: options.cluster, snapshot, pieces: Vec::new() };
        CheckpointUpload { folder, manifest, piece: None }
    }

    fn is_read(&self) -> bool {
        self.manifest.bytes() >= self.manifest.snapshot.bytes
    }

    fn task(&self, line: &str, piece_bytes: usize) -> ArchiveTask {
        let name = |object: CheckpointObject| format!("{line}{}/{object}", self.folder);
        if let Some(piece) = &self.piece {
            let number = u32::try_from(self.manifest.pieces.len() - 1).unwrap_or(u32::MAX);
            return ArchiveTask::Put {
                name: name(CheckpointObject::Piece(number)),
                bytes: piece.clone(),
            };
        }
        if !self.is_read() {
            return ArchiveTask::ReadPiece { bytes: piece_bytes };
        }
        ArchiveTask::Put { name: name(CheckpointObject::Manifest), bytes: self.manifest.encode() }
    }
}
