//! Writes one line of an archive: runs of the log as they come, checkpoints when the log since the
//! last one has grown, and what is too old goes. Its verifier sees to it that all this stays in the store.

use super::search::TimelineEnd;
use crate::archive::format::TimelineFormat;
use crate::archive::heartbeat::StoredCheckpoint;
use crate::archive::log_object::encode_run;
use crate::archive::names::{
    CheckpointFolder, CheckpointObject, CheckpointSize, RUN_ENTRIES_MAX, RunName, Timeline,
};
use crate::archive::planner::{
    ArchiveEvent, ArchiveNote, ArchiveOptions, PlannerReport, Restorable,
};
use crate::archive::requests::{Answer, Requests};
use crate::archive::sweep::ArchiveSweep;
use crate::archive::verifier::{Confirmation, Finding, TimelineVerifier};
use crate::archive::{ArchiveFormat, ArchiveManifest, ArchiveTask, SnapshotInfo, TaskResult};
use crate::basics::{Index, Instant, Term};
use crate::storage::wal::{CommittedEntries, LogCursor, LogSource, Unreadable};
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
    name: RunName,
    bytes: Bytes,
    /// Its size before compression.
    plain_bytes: usize,
    /// Whether nothing else was committed when the log was read.
    end: bool,
}

/// The bytes of runs before and after compression.
#[derive(Clone, Copy, Debug, Default)]
struct CompressionRatio {
    plain: u128,
    packed: u128,
}

impl CompressionRatio {
    /// An estimate of what is left of so many bytes.
    fn shrink(self, bytes: u64) -> u64 {
        let packed = u128::from(bytes).saturating_mul(self.packed).checked_div(self.plain);
        packed.and_then(|packed| u64::try_from(packed).ok()).unwrap_or(bytes)
    }
}

/// A checkpoint that is being written.
#[derive(Debug)]
struct CheckpointUpload {
    folder: CheckpointFolder,
    manifest: ArchiveManifest,
    piece: Option<Bytes>,
    /// What is stored so far.
    size: CheckpointSize,
}

/// The task in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterJob {
    Run,
    Check,
    Checkpoint,
    Sweep,
}

/// What follows from a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::archive) enum WriterOutcome {
    /// The line goes on.
    Going,
    /// The log no longer holds what comes next. It begins with this entry.
    Gone(Index),
    /// A copy of the cluster has written to the line, from this entry on.
    Forked(Index),
}

#[derive(Debug)]
pub(in crate::archive) struct TimelineWriter {
    options: ArchiveOptions,
    /// The line, as far as it is stored.
    pub(in crate::archive) end: TimelineEnd,
    format: TimelineFormat,
    /// The index and the time of the newest checkpoint, whole or not.
    checkpoint_index: Index,
    checkpoint_time: u64,
    /// Its size before compression; zero if another writer has taken it.
    checkpoint_bytes: u64,
    /// The time of the checkpoint before it; zero if there was none.
    previous_time: u64,
    cursor: LogCursor,
    run: Option<PendingRun>,
    /// When the log is read next, and when it was read last.
    read_due: Instant,
    read_at: Instant,
    /// Everything that was committed at this time is archived.
    complete_at: Instant,
    upload: Option<CheckpointUpload>,
    /// The pieces of a checkpoint that was given up. Only a whole one starts a sweep, so they would pile up.
    abandoned: Vec<String>,
    /// Whether a checkpoint is due however short the log is.
    needs_checkpoint: bool,
    /// Bytes of runs since the newest checkpoint. This writer's count before compression, as a restore replays them.
    log_bytes: u64,
    /// The ratio of this writer's runs, while the checkpoint is that of an inherited heartbeat of format 2. Only its
    /// compressed size is known, so until the next one all runs count after compression instead.
    ratio: Option<CompressionRatio>,
    /// Bytes of runs since the log was read to its end.
    recent_bytes: usize,
    /// Whether the log has grown fast before its last read.
    is_busy: bool,
    verifier: TimelineVerifier,
    /// What is older goes when the new checkpoint has been seen in the store.
    sweep_before: Option<u64>,
    sweep: Option<ArchiveSweep>,
    job: WriterJob,
    run_requests: Requests,
    checkpoint_requests: Requests,
    sweep_requests: Requests,
    /// Whether a run was written since the last task of another job: they take turns.
    yields: bool,
    /// Since when the log lacks entries that are applied.
    stalled: Option<(Instant, Index)>,
}

impl TimelineWriter {
    /// Continues a line. Without a heartbeat, no listing tells whether a checkpoint has all its pieces, so
    /// it takes a new one.
    pub(in crate::archive) fn resume(
        options: ArchiveOptions,
        end: TimelineEnd,
        now: Instant,
    ) -> TimelineWriter {
        let format = TimelineFormat::new(options.compress, end.heartbeat);
        let inherited = end.heartbeat.map(|heartbeat| format.inherit(heartbeat));
        let relied = inherited.map(|heartbeat| heartbeat.checkpoint);
        let is_compressed =
            end.heartbeat.is_some_and(|it| it.format() == ArchiveFormat::Compressed);
        TimelineWriter {
            end,
            format,
            checkpoint_index: relied.map_or(Index(0), |it| it.folder.index),
            checkpoint_time: relied.map_or(0, |it| it.folder.time),
            checkpoint_bytes: 0,
            previous_time: 0,
            cursor: LogCursor::new(end.last.next()).with_time(end.time),
            run: None,
            read_due: now,
            read_at: now,
            complete_at: now,
            upload: None,
            abandoned: Vec::new(),
            needs_checkpoint: false,
            log_bytes: 0,
            ratio: is_compressed.then(CompressionRatio::default),
            recent_bytes: 0,
            is_busy: false,
            verifier: TimelineVerifier::new(options.clone(), inherited, None),
            sweep_before: None,
            sweep: None,
            job: WriterJob::Run,
            run_requests: Requests::default(),
            checkpoint_requests: Requests::default(),
            sweep_requests: Requests::default(),
            yields: false,
            stalled: None,
            options,
        }
    }

    /// Begins a line with a snapshot that was taken at `date`, in milliseconds since 1970, after a
    /// confirmation. The log is known to lack the entry before `log_start`.
    pub(in crate::archive) fn begin(
        options: ArchiveOptions,
        line: Timeline,
        (snapshot, date): (SnapshotInfo, u64),
        confirmed: Confirmation,
        log_start: Index,
    ) -> TimelineWriter {
        let first = Index(snapshot.index.0.saturating_sub(ENTRIES_BEFORE) + 1);
        let first = first.max(log_start.min(snapshot.index.next()));
        let end = TimelineEnd { line, heartbeat: None, last: Index(0), time: date, mark: None };
        let mut writer = TimelineWriter {
            cursor: LogCursor::new(first).with_time(date),
            verifier: TimelineVerifier::new(options.clone(), None, Some(confirmed)),
            ..TimelineWriter::resume(options, end, confirmed.at)
        };
        writer.begin_upload(snapshot, date);
        writer
    }

    pub(in crate::archive) fn assert_invariants(&self) {
        let read = self.run.as_ref().map_or(self.end.last, |run| run.name.last);
        assert!(
            read == Index(0) || self.cursor.next_index() == read.next(),
            "the next run follows entry {read:?}"
        );
        if let Some(CheckpointUpload { folder, manifest, piece, size }) = &self.upload {
            let stored = manifest.pieces.len() as u64 - u64::from(piece.is_some());
            assert!(
                (stored..=stored + 1).contains(&size.objects),
                "it counts each piece, and the manifest"
            );
            assert!(
                manifest.bytes() <= manifest.snapshot.bytes,
                "the pieces are those of one snapshot"
            );
            assert_eq!(
                folder.index, self.checkpoint_index,
                "only the newest checkpoint is written"
            );
            assert!(self.abandoned.is_empty(), "the pieces of the one before are deleted first");
        }
        self.verifier.ledger.assert_invariants();
    }

    /// Whether the snapshot is still being read.
    pub(in crate::archive) fn reads_snapshot(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| !upload.is_read())
    }

    /// Whether there is a whole checkpoint, without which no run is of use.
    fn is_restorable(&self) -> bool {
        self.verifier.relied().is_some()
    }

    /// Since when the archive may lack entries; `None` if it holds everything up to `applied`.
    pub(in crate::archive) fn incomplete_since(&self, applied: Index) -> Option<Instant> {
        (self.end.last < applied || !self.is_restorable()).then_some(self.complete_at)
    }

    /// Whether the line's first heartbeat is on its way. Without it the next writer has more to do.
    pub(in crate::archive) fn owes_heartbeat(&self) -> bool {
        self.end.heartbeat.is_none() && self.verifier.is_checking()
    }

    /// Reads the log at once, and ends all pauses but that of the sweep.
    pub(in crate::archive) fn read_now(&mut self, now: Instant) {
        self.read_due = now;
        self.run_requests.pause_until(now);
        self.checkpoint_requests.pause_until(now);
        self.verifier.end_pause(now);
    }

    /// When the next task is due at the latest.
    pub(in crate::archive) fn deadline(&self) -> Instant {
        let others = [
            self.verifier.deadline(),
            self.upload.as_ref().map(|_| self.checkpoint_requests.ready_at()),
            self.sweep.as_ref().map(|_| self.sweep_requests.ready_at()),
        ];
        others
            .into_iter()
            .flatten()
            .fold(self.read_due.max(self.run_requests.ready_at()), Instant::min)
    }

    /// The next task. Runs come first, but the other jobs get their turn even if the log grows as fast
    /// as it is written.
    pub(in crate::archive) fn task(&mut self, now: Instant, date: u64) -> Option<ArchiveTask> {
        use WriterJob::{Check, Checkpoint, Run, Sweep};
        let jobs = match core::mem::take(&mut self.yields) {
            true => [Check, Checkpoint, Sweep, Run],
            false => [Run, Check, Checkpoint, Sweep],
        };
        jobs.into_iter().find_map(|job| {
            self.job = job;
            match job {
                Run => self.run_task(now),
                Check => self.verifier.task(now, date, &self.end, self.format.written()),
                Checkpoint => self.checkpoint_task(now, date),
                Sweep => self.sweep_requests.send(self.sweep.as_ref()?.task()?, now),
            }
        })
    }

    fn run_task(&mut self, now: Instant) -> Option<ArchiveTask> {
        let task = match &self.run {
            Some(PendingRun { name, bytes, .. }) => {
                let name = format!("{}{name}", self.end.line.log_folder(self.options.cluster));
                ArchiveTask::Put { name, bytes: bytes.clone() }
            }
            None if now >= self.read_due => ArchiveTask::ReadLog,
            None => return None,
        };
        self.run_requests.send(task, now)
    }

    fn checkpoint_task(&mut self, now: Instant, date: u64) -> Option<ArchiveTask> {
        let task = match &self.upload {
            Some(upload) => {
                let line = self.end.line.folder(self.options.cluster);
                upload.task(&line, self.options.piece_bytes, self.format.written())
            }
            // One attempt is enough: a bucket may be meant to refuse it.
            None if !self.abandoned.is_empty() => {
                return Some(ArchiveTask::Delete { names: core::mem::take(&mut self.abandoned) });
            }
            // A snapshot holds memory, so none is taken for a store that fails.
            None if self.run_requests.is_paused(now) => return None,
            // Checkpoints that follow each other closely would keep the sweep from ever ending.
            None if self.sweep.is_some() && !self.sweep_requests.is_paused(now) => return None,
            None if self.is_checkpoint_due(now, date) => ArchiveTask::TakeSnapshot,
            None => return None,
        };
        self.checkpoint_requests.send(task, now)
    }

    /// A checkpoint is due when the log since the last one weighs as much as that, which bounds
    /// what a restore replays; and a few times in the retention, so that old ones can go. One that
    /// was taken while the clock was ahead says nothing about its age.
    fn is_checkpoint_due(&self, now: Instant, date: u64) -> bool {
        let Some(relied) = self.verifier.relied() else {
            return self.verifier.needs_checkpoint(now);
        };
        let quarter = self.options.retention_millis() / 4;
        let age = date.abs_diff(self.checkpoint_time);
        // Only a checkpoint starts a sweep, so an idle cluster takes them, too, but at most one per check.
        let is_paced = self.log_bytes > 0 || u128::from(age) > self.options.period().as_millis();
        let old = age > quarter && is_paced;
        let least = self.ratio.unwrap_or_default().shrink(self.options.checkpoint_log_bytes);
        let enough = relied.size.bytes.max(self.checkpoint_bytes).max(least);
        let factor = if self.is_busy { BUSY_LOG_FACTOR } else { 1 };
        let long = self.log_bytes >= enough.saturating_mul(factor);
        self.needs_checkpoint || long || old
    }

    /// Takes the answer to the task.
    pub(in crate::archive) fn done(
        &mut self,
        answer: Answer,
        now: Instant,
        date: u64,
        report: &mut PlannerReport,
    ) -> WriterOutcome {
        let created = answer.created();
        match self.job {
            WriterJob::Run => {
                if self.run_requests.receive(answer, now, &self.options).is_some() {
                    self.run_done(now, created);
                }
            }
            WriterJob::Check => {
                let finding = self.verifier.done(answer, now, &self.end);
                return self.check_done(finding, report);
            }
            WriterJob::Checkpoint => {
                if let Some(result) = self.checkpoint_requests.receive(answer, now, &self.options) {
                    self.checkpoint_done(result, created, date, report);
                }
            }
            WriterJob::Sweep => {
                if let Some(result) = self.sweep_requests.receive(answer, now, &self.options) {
                    self.sweep_done(result, report);
                }
            }
        }
        WriterOutcome::Going
    }

    fn run_done(&mut self, now: Instant, created: Option<u64>) {
        let Some(run) = self.run.take() else { return };
        let follows = self.end.last == Index(0) || run.name.first == self.end.last.next();
        assert!(follows, "a line has no gap: {} follows {:?}", run.name, self.end.last);
        self.verifier.ledger.wrote(&run.name, run.bytes.len() as u64, created);
        self.count_log(run.plain_bytes, run.bytes.len());
        self.count_growth(run.plain_bytes, run.end);
        self.end.extend(run.name.last, run.name.latest, run.name.mark);
        if run.end && self.is_restorable() {
            self.complete_at = self.read_at;
        }
        self.yields = true;
        self.read_due = if run.end { self.read_at.after(self.options.interval / 2) } else { now };
    }

    /// Counts a run towards the next checkpoint, by its size before or after compression.
    fn count_log(&mut self, plain: usize, packed: usize) {
        let bytes = match &mut self.ratio {
            Some(ratio) => {
                ratio.plain += plain as u128;
                ratio.packed += packed as u128;
                packed
            }
            None => plain,
        };
        self.log_bytes = self.log_bytes.saturating_add(bytes as u64);
    }

    /// Counts the bytes of a read of the log, which has reached its end or not.
    fn count_growth(&mut self, bytes: usize, end: bool) {
        let recent = self.recent_bytes.saturating_add(bytes);
        self.is_busy = recent > self.options.run_bytes / BUSY_RUN_FRACTION;
        self.recent_bytes = if end { 0 } else { recent };
    }

    fn check_done(
        &mut self,
        finding: Option<Finding>,
        report: &mut PlannerReport,
    ) -> WriterOutcome {
        let (cluster, line) = (self.options.cluster, self.end.line);
        match finding {
            None => {}
            Some(Finding::Restorable(heartbeat, at, log_bytes)) => {
                assert!(heartbeat.last <= self.end.last, "a heartbeat claims only what is stored");
                self.end.heartbeat = Some(heartbeat);
                self.format.on_heartbeat(&heartbeat);
                report.restorable = Some(Restorable::confirmed(line, heartbeat, at));
                // The runs of earlier writers count, too.
                if let Some(bytes) = log_bytes.filter(|_| self.upload.is_none()) {
                    self.log_bytes = self.log_bytes.max(bytes);
                }
                if let Some(before) = self.sweep_before.take() {
                    self.sweep = Some(ArchiveSweep::of_writer(cluster, line, before));
                }
            }
            Some(Finding::Lost(event)) => {
                // Older objects may now be all that leads to a moment.
                (self.sweep, self.end.heartbeat, report.restorable) = (None, None, None);
                report.events.push(event);
            }
            Some(Finding::Mended(event)) => report.events.push(event),
            Some(Finding::Forked(entries)) => {
                report.restorable = None;
                report.events.push(ArchiveEvent::Forked { line, entries });
                return WriterOutcome::Forked(entries.first);
            }
        }
        WriterOutcome::Going
    }

    fn begin_upload(&mut self, snapshot: SnapshotInfo, date: u64) {
        assert!(self.upload.is_none(), "one checkpoint is written at a time");
        self.previous_time = self.checkpoint_time;
        (self.checkpoint_index, self.checkpoint_time) = (snapshot.index, date);
        (self.checkpoint_bytes, self.ratio) = (snapshot.bytes, None);
        self.upload = Some(CheckpointUpload::new(&self.options, snapshot, date));
        (self.needs_checkpoint, self.log_bytes) = (false, 0);
    }

    fn checkpoint_done(
        &mut self,
        result: TaskResult,
        created: Option<u64>,
        date: u64,
        report: &mut PlannerReport,
    ) {
        if let TaskResult::Snapshot(snapshot) = result {
            return self.begin_upload(snapshot, date);
        }
        let Some(upload) = &mut self.upload else { return };
        match result {
            TaskResult::Piece(piece) if piece.is_empty() => {
                // The snapshot is gone: there must be another one.
                let line = self.end.line.folder(self.options.cluster);
                let pieces = (0..).take(upload.manifest.pieces.len()).map(CheckpointObject::Piece);
                self.abandoned = pieces.map(|piece| upload.name(&line, piece)).collect();
                (self.upload, self.needs_checkpoint) = (None, true);
            }
            TaskResult::Piece(piece) => {
                upload.manifest.add(&piece);
                upload.piece = Some(self.format.pack_piece(piece));
            }
            TaskResult::Done if !upload.is_stored() => {
                upload.count_stored(created, self.format.written());
            }
            TaskResult::Done => {
                assert!(upload.is_read() && upload.piece.is_none(), "all pieces are stored");
                let SnapshotInfo { index, bytes, .. } = upload.manifest.snapshot;
                report.notes.push(ArchiveNote::CheckpointArchived { index, bytes });
                self.verifier
                    .rely_on(StoredCheckpoint { folder: upload.folder, size: upload.size });
                self.upload = None;
                // If the clock has jumped ahead since, nothing is too old yet.
                let known = date.min(self.previous_time);
                self.sweep_before = Some(known.saturating_sub(self.options.retention_millis()));
            }
            _ => {}
        }
    }

    fn sweep_done(&mut self, result: TaskResult, report: &mut PlannerReport) {
        let Some(sweep) = &mut self.sweep else { return };
        sweep.done(result);
        if sweep.task().is_none() {
            let objects = sweep.deleted();
            report.notes.extend((objects > 0).then_some(ArchiveNote::Removed { objects }));
            self.sweep = None;
        }
    }

    /// Carries out [`ArchiveTask::ReadLog`].
    pub(in crate::archive) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        now: Instant,
        report: &mut PlannerReport,
    ) -> WriterOutcome {
        if self.job == WriterJob::Check {
            let finding = self.verifier.read_log(source, applied, now, &self.end, &self.format);
            return self.check_done(finding, report);
        }
        self.read_run(source, applied, now).unwrap_or_else(|Unreadable| {
            self.run_requests.back_off(now, &self.options);
            WriterOutcome::Going
        })
    }

    /// Reads the next run from the log.
    fn read_run(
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
                    self.complete_at = if self.is_restorable() { now } else { self.complete_at };
                    return Ok(WriterOutcome::Going);
                }
                // Usually they follow at once. After a snapshot from the leader they never come. But then
                // a later entry would show the gap: if that is missing, too, the disk is only slow.
                self.stalled.take_if(|(_, index)| *index != applied.0);
                let (since, _) = *self.stalled.get_or_insert((now, applied.0));
                let lost = now.since(since) > self.options.interval * 3;
                Ok(if lost { WriterOutcome::Gone(applied.0.next()) } else { WriterOutcome::Going })
            }
            CommittedEntries::Read { entries, end } => {
                let (name, plain) = encode_run(self.options.cluster, &entries);
                drop(entries);
                let (plain_bytes, bytes) = (plain.len(), self.format.pack_run(plain));
                self.run = Some(PendingRun { name, bytes, plain_bytes, end });
                self.stalled = None;
                Ok(WriterOutcome::Going)
            }
            // A new line begins with the oldest entries that are there.
            CommittedEntries::Gone(first)
                if self.end.last == Index(0) && first <= self.checkpoint_index.next() =>
            {
                self.cursor = LogCursor::new(first).with_time(self.checkpoint_time);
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
        CheckpointUpload { folder, manifest, piece: None, size: CheckpointSize::default() }
    }

    fn is_read(&self) -> bool {
        self.manifest.bytes() >= self.manifest.snapshot.bytes
    }

    /// Whether the pieces and the manifest are in the store. Then only their size remains to be recorded.
    fn is_stored(&self) -> bool {
        self.size.objects > self.manifest.pieces.len() as u64
    }

    /// Counts the piece or the manifest that was sent, with the size that it was `created` with.
    fn count_stored(&mut self, created: Option<u64>, format: ArchiveFormat) {
        let sent = self.piece.take().unwrap_or_else(|| self.manifest.encode(format));
        self.size.objects += 1;
        self.size.bytes = self.size.bytes.saturating_add(created.unwrap_or(sent.len() as u64));
    }

    fn name(&self, line: &str, object: CheckpointObject) -> String {
        format!("{line}{}/{object}", self.folder)
    }

    fn task(&self, line: &str, piece_bytes: usize, format: ArchiveFormat) -> ArchiveTask {
        let name = |object| self.name(line, object);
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
        if self.is_stored() {
            let name = format!("{line}{}/{}", self.folder, self.size);
            return ArchiveTask::Put { name, bytes: Bytes::new() };
        }
        ArchiveTask::Put {
            name: name(CheckpointObject::Manifest),
            bytes: self.manifest.encode(format),
        }
    }
}
