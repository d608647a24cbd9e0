//! Turns checkpoints into writes of state files and manifests.
//!
//! A checkpoint is a job: append the changes, sync them, write a manifest that refers to them, and
//! sync that. Rewriting a file with much dead space is a similar job, which follows a checkpoint
//! and writes the same image. A file is removed once a manifest without it is durable. The search
//! for changes is done in steps, since the history may have millions of chunks.

mod rewrites;
mod space;

use super::frame::{FRAME_BYTES, Frame, FrameKind};
use super::held::HeldFiles;
use super::image::{CheckpointImage, Chunks, LeaseEncoder};
use super::manifest::{LISTED_BYTES, LISTED_MAX, MANIFEST_BYTES, Manifest, encode_list};
use super::retention::RetainedCheckpoints;
use super::scrub::{Scrub, ScrubRead};
use super::search::{CHUNKS_PER_STEP, ChunkSearch, RemovalSearch};
use super::usage::SpaceUsage;
use crate::basics::limits::{PAGE, SECTOR, STEP_WORK_MAX};
use crate::basics::{Index, Instant, Mark};
use crate::storage::disk::{Damage, DiskOp, File};
use crate::storage::planner::layout::{FileOptions, Placed};
use crate::storage::wal::{StoredState, round_up, zeros};
use crate::store::Checkpoint;
use crate::store::mvcc::{Chunk, DamagedChunk};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem::swap;
use space::StateRoom;

/// The most pieces of a large frame in one plan. With a turn of the event loop for each piece, the state
/// files would fall behind a log of large values.
const PIECES_MAX: u64 = 16;

/// The visits to chunks after which a step begins nothing more. What it has begun adds at most as many.
const STEP_VISITS: u64 = STEP_WORK_MAX / 2;

/// The file that is being appended to.
#[derive(Debug)]
struct OpenFile {
    number: u64,
    len: u64,
    /// The offset where `pending` will be written.
    written: u64,
    /// Encoded frames that were not written yet.
    pending: VecDeque<Bytes>,
    pending_bytes: u64,
}

impl OpenFile {
    /// Whether a frame of this size fits into the file.
    fn has_room(&self, bytes: u64) -> bool {
        self.written + self.pending_bytes + bytes <= self.len
    }
}

#[derive(Debug)]
struct StagedCheckpoint {
    mark: Mark,
    image: CheckpointImage,
    chunks: Chunks,
    /// Makes the image's leases.
    leases: Option<LeaseEncoder>,
    /// Whether a defragmentation starts with it.
    defragments: bool,
}

impl StagedCheckpoint {
    /// Runs a step of that. Returns whether the image has its leases.
    fn encode_leases(&mut self) -> bool {
        if let Some(encoded) = self.leases.as_mut().and_then(LeaseEncoder::step) {
            (self.image.leases, self.leases) = (encoded, None);
        }
        self.leases.is_none()
    }
}

/// A checkpoint or a rewrite in progress.
#[derive(Debug)]
struct FileJob {
    source_checkpoint: StagedCheckpoint,
    /// The first of the chunks after all in the files that `unwritten` does not include yet.
    unmeasured: Option<u64>,
    lost_removals: RemovalSearch,
    search: ChunkSearch,
    /// Frames that were found and not encoded yet.
    todo: VecDeque<Frame>,
    is_rewrite: bool,
    placed: Vec<Placed>,
    /// Whether the frame that lists the files was appended, if one is needed.
    listed: bool,
    /// Whether it overwrites the chunks of another lineage, which no later search would tell from its own.
    replaces_lineage: bool,
    /// The bytes that it has yet to append, at least.
    unwritten: u64,
    /// The bytes that it has appended.
    appended: u64,
}

impl FileJob {
    /// Whether the search for chunks may begin.
    fn is_prepared(&self) -> bool {
        self.unmeasured.is_none() && self.lost_removals.is_complete()
    }

    /// Runs a step of what precedes that search.
    fn prepare(&mut self, usage: &mut SpaceUsage) {
        let Some(first) = self.unmeasured else {
            return self.lost_removals.search_step(usage, &mut self.todo);
        };
        let mut lens = self.source_checkpoint.chunks.lens_from(first);
        for (_, len) in lens.by_ref().take(CHUNKS_PER_STEP) {
            self.unwritten += (FRAME_BYTES + len) as u64;
            usage.visits += 1;
        }
        self.unmeasured = lens.next().map(|(number, _)| number);
    }
}

/// The kind of the plan in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobInFlight {
    Append,
    Manifest,
}

#[derive(Debug)]
pub(crate) struct FinishedJob {
    pub mark: Mark,
    pub stored: StoredState,
    pub placed: Vec<Placed>,
    /// Files that no manifest refers to any more.
    pub dropped: Vec<File>,
}

#[derive(Debug)]
pub(crate) struct StateFiles {
    options: FileOptions,
    usage: SpaceUsage,
    open: Option<OpenFile>,
    /// Files with data that is written and not synced.
    dirty: BTreeSet<u64>,
    /// The number of the next file, above those of all existing files.
    next_file: u64,
    /// The sequence number of the newest manifest; zero before the first.
    sequence: u64,
    manifest_made: bool,
    lineage: u64,
    staged: Option<StagedCheckpoint>,
    /// Whether the next checkpoint starts a defragmentation.
    defragments: bool,
    /// The last defragmentation rewrites the files below this number.
    defragment_before: u64,
    /// The last checkpoint, while rewrites copy from it.
    finished: Option<StagedCheckpoint>,
    /// They take only the files below this number, and so come to an end.
    rewrite_before: u64,
    job: Option<FileJob>,
    flight: Option<JobInFlight>,
    /// Files without live data, and their lengths. They are removed unless an older retained
    /// checkpoint refers to them.
    dropped: Vec<(u64, u64)>,
    retained: RetainedCheckpoints,
    /// The files of received states, until the first checkpoint of their lineage or a later one.
    received: Vec<(u64, StateFiles)>,
    scrub: Scrub,
    /// Why the last job was abandoned.
    pub(crate) damage: Option<DamagedChunk>,
    room: StateRoom,
    held: HeldFiles,
}

impl StateFiles {
    /// Checks the accounts against the published files and their lengths.
    pub(crate) fn assert_invariants(&self, published: &[(File, u64)]) {
        self.usage.assert_invariants();
        for (number, usage) in self.usage.files.iter().filter(|_| self.is_idle()) {
            let file = (File::State(*number), usage.len);
            assert!(published.contains(&file), "{file:?} is not among {published:?}");
        }
    }

    /// The planner for a directory without a checkpoint.
    pub(crate) fn create(options: FileOptions) -> StateFiles {
        StateFiles {
            retained: RetainedCheckpoints::new(options.checkpoints_kept, Vec::new()),
            options,
            usage: SpaceUsage::default(),
            open: None,
            dirty: BTreeSet::new(),
            next_file: 1,
            sequence: 0,
            manifest_made: false,
            lineage: 0,
            staged: None,
            defragments: false,
            defragment_before: 0,
            finished: None,
            rewrite_before: 0,
            job: None,
            flight: None,
            dropped: Vec::new(),
            received: Vec::new(),
            scrub: Scrub::default(),
            damage: None,
            room: StateRoom::UNLIMITED,
            held: HeldFiles::default(),
        }
    }

    /// The planner for a directory with files but without a checkpoint.
    pub(crate) fn empty(options: FileOptions, manifest_made: bool, next_file: u64) -> StateFiles {
        StateFiles { manifest_made, next_file, ..StateFiles::create(options) }
    }

    /// The planner that continues from a checkpoint that was read. It appends to the newest file if
    /// `newest_len` gives the length of that.
    pub(super) fn resume(
        options: FileOptions,
        ledger: SpaceUsage,
        sequence: u64,
        (kept, dropped): (RetainedCheckpoints, Vec<(u64, u64)>),
        next_file: u64,
        newest_len: Option<u64>,
    ) -> StateFiles {
        let newest = ledger.files.last_key_value();
        let open = newest.zip(newest_len).map(|((&number, usage), len)| OpenFile {
            number,
            len: len - len % PAGE as u64,
            written: usage.end,
            pending: VecDeque::new(),
            pending_bytes: 0,
        });
        let manifest_made = true;
        let created = StateFiles::create(options);
        StateFiles {
            scrub: Scrub::of(ledger.listed()),
            usage: ledger,
            open,
            sequence,
            retained: kept,
            dropped,
            manifest_made,
            next_file,
            ..created
        }
    }

    /// Queues a checkpoint. It replaces a queued one, whose changes it includes.
    pub(crate) fn store(&mut self, mark: Mark, checkpoint: Arc<Checkpoint>) {
        let (image, chunks) = (CheckpointImage::begin(&checkpoint), checkpoint.kv.clone());
        let leases = LeaseEncoder::new(checkpoint);
        self.stage(mark, image, Chunks::FromView(chunks), Some(leases));
    }

    /// Like [`store`](StateFiles::store), for a checkpoint that is already encoded.
    pub(crate) fn store_image(&mut self, mark: Mark, mut image: CheckpointImage) {
        let chunks = Chunks::Listed(core::mem::take(&mut image.chunks));
        self.stage(mark, image, chunks, None);
    }

    fn stage(
        &mut self,
        mark: Mark,
        image: CheckpointImage,
        chunks: Chunks,
        leases: Option<LeaseEncoder>,
    ) {
        let waits = self.staged.as_ref().is_some_and(|staged| staged.defragments);
        let defragments = core::mem::take(&mut self.defragments) || waits;
        self.staged = Some(StagedCheckpoint { mark, image, chunks, leases, defragments });
        self.finished = None;
    }

    /// Makes the next queued checkpoint start a defragmentation.
    pub(crate) fn defragment(&mut self) {
        self.defragments = true;
    }

    pub(crate) fn poll_scrub(&mut self, now: Instant) -> Option<ScrubRead> {
        self.scrub.poll(now)
    }

    /// Returns damage in a file that was not known to have any.
    pub(crate) fn scrubbed(&mut self, now: Instant, bytes: &[u8]) -> Option<Damage> {
        let (number, at) = self.scrub.verify(now, bytes)?;
        let usage = self.usage.files.get_mut(&number).filter(|usage| !usage.is_damaged)?;
        usage.is_damaged = true;
        Some(Damage { file: File::State(number), at, why: "a bad frame" })
    }

    /// The chunks that steps have gone through so far.
    pub(crate) fn visits(&self) -> u64 {
        self.usage.visits
    }

    /// The operations of the next bounded step.
    pub(crate) fn poll(&mut self) -> Option<Vec<DiskOp>> {
        assert!(self.flight.is_none(), "the bulk lane has one plan in flight");
        self.supersede_starved_job();
        if self.job.is_none() {
            self.start_next_job()?;
        }
        self.append()
    }

    fn start_next_job(&mut self) -> Option<()> {
        if let Some(of) = self.staged.take() {
            let replaced = of.image.lineage != self.lineage && !mutant!(OldLineageStays);
            self.lineage = of.image.lineage;
            let replaced = !self.take_over_received() && replaced;
            self.start_job(of, ChunkSearch::for_changes(replaced));
            return Some(());
        }
        let (of, victim) = (self.finished.take()?, self.next_victim()?);
        self.open.take_if(|open| open.number == victim);
        self.start_job(of, ChunkSearch::rewriting(victim, &self.usage));
        Some(())
    }

    /// Continues in the files of a received state if it is that of the current lineage. Returns whether
    /// there is one.
    fn take_over_received(&mut self) -> bool {
        let mut is_taken = false;
        for (lineage, mut other) in self.received.extract_if(.., |(it, _)| *it <= self.lineage) {
            if lineage == self.lineage {
                swap(&mut self.usage, &mut other.usage);
                self.usage.visits = other.usage.visits;
                (self.open, self.dirty) = (other.open, other.dirty);
                if mutant!(ReceivedUnsynced) {
                    self.dirty.clear();
                }
                is_taken = true;
            }
            self.dropped.extend(other.usage.files.iter().map(|(file, usage)| (*file, usage.len)));
        }
        is_taken
    }

    fn start_job(&mut self, of: StagedCheckpoint, search: ChunkSearch) {
        self.open.take_if(|open| self.usage.is_damaged(open.number));
        self.job = Some(FileJob {
            unwritten: 0,
            unmeasured: Some(self.usage.chunks_end()),
            lost_removals: RemovalSearch::in_damaged_files(&self.usage),
            source_checkpoint: of,
            replaces_lineage: matches!(search, ChunkSearch::Changes { replaced: true, .. }),
            is_rewrite: matches!(search, ChunkSearch::Rewriting { .. }),
            search,
            todo: VecDeque::new(),
            placed: Vec::new(),
            listed: false,
            appended: 0,
        });
    }

    fn append(&mut self) -> Option<Vec<DiskOp>> {
        let visits_max = self.usage.visits + STEP_VISITS;
        loop {
            let piece = self.options.piece_bytes;
            if self.open.as_ref().is_some_and(|open| open.pending_bytes >= piece) {
                return Some(self.write_pieces(piece));
            }
            let job = self.job.as_mut()?;
            self.damage = job.source_checkpoint.chunks.damage();
            if self.damage.is_some() {
                return Some(self.abandon_job());
            }
            if self.usage.visits >= visits_max {
                return Some(self.end_step());
            }
            if !job.is_prepared() {
                job.prepare(&mut self.usage);
                continue;
            }
            if !job.source_checkpoint.encode_leases() {
                return Some(self.end_step());
            }
            if job.todo.is_empty() && !job.search.is_complete() {
                let StagedCheckpoint { image, chunks, .. } = &mut job.source_checkpoint;
                job.search.search_step(image, chunks, &mut self.usage, &mut job.todo);
                if job.todo.is_empty() && !job.search.is_complete() {
                    return Some(self.end_step());
                }
                continue;
            }
            let Some(frame) = job.todo.front() else {
                let current = self.open.as_ref().map(|open| open.number);
                if !self.usage.drop_dead(current, &mut self.dropped) {
                    return Some(self.end_step());
                }
                if self.list_files() {
                    continue;
                }
                return Some(self.finish());
            };
            let needed = frame.bytes();
            match &self.open {
                Some(open) if open.has_room(needed) => {
                    let mut frame = job.todo.pop_front().expect("there is a next frame");
                    if !frame.is_intact() {
                        job.source_checkpoint.chunks.report_damage();
                        continue;
                    }
                    if frame.kind == FrameKind::Listing {
                        frame = self.listing();
                    }
                    let placed = self.append_frame(&frame);
                    let job = self.job.as_mut().expect("frames belong to a job");
                    job.unwritten = job.unwritten.saturating_sub(frame.bytes());
                    job.appended += frame.bytes();
                    job.placed.extend((frame.kind == FrameKind::Chunk).then_some(placed));
                }
                Some(open) if open.pending_bytes > 0 => return Some(self.write_all_pending()),
                _ => return self.admit_file(needed).then(|| self.open_file(needed)),
            }
        }
    }

    /// An empty plan, which lets the event loop do other work before the next step.
    fn end_step(&mut self) -> Vec<DiskOp> {
        self.flight = Some(JobInFlight::Append);
        Vec::new()
    }

    /// Ends the job of a damaged store without a manifest, so the last checkpoint and the log after it stay.
    fn abandon_job(&mut self) -> Vec<DiskOp> {
        (self.job, self.flight) = (None, Some(JobInFlight::Append));
        self.write_all_pending()
    }

    /// Appends chunks of the next checkpoint before that is complete, and returns where they are. The
    /// search for changes finds them, so the checkpoint does not write them again.
    pub(crate) fn store_ahead(&mut self, chunks: Vec<Chunk>) -> (Vec<DiskOp>, Vec<Placed>) {
        self.append_at_once(chunks.into_iter().map(|chunk| Frame::chunk(chunk.into())))
    }

    /// The planner of other files in the same directory, for a state that is received.
    pub(super) fn sibling(&self) -> StateFiles {
        StateFiles::create(self.options.clone())
    }

    /// Like [`store_ahead`](StateFiles::store_ahead), for the sibling of `first`.
    pub(super) fn store_beside(
        &mut self,
        first: &mut StateFiles,
        frames: impl Iterator<Item = Frame>,
    ) -> (Vec<DiskOp>, Vec<Placed>) {
        (self.next_file, self.room.bytes) = (first.next_file, first.room.bytes);
        let stored = self.append_at_once(frames);
        first.next_file = self.next_file;
        stored
    }

    /// The most bytes of new files that the next few batches of this size need.
    pub(super) fn room_for(&self, received: u64, batch: u64) -> u64 {
        2 * received.min(self.options.state_bytes).max(batch).max(self.file_bytes_min())
    }

    /// Takes a sibling whose state the node has installed as this lineage.
    pub(crate) fn adopt(&mut self, lineage: u64, sibling: StateFiles) {
        self.received.push((lineage, sibling));
    }

    pub(crate) fn all(&self) -> Vec<File> {
        self.usage.files.keys().copied().map(File::State).collect()
    }

    fn append_at_once(
        &mut self,
        frames: impl Iterator<Item = Frame>,
    ) -> (Vec<DiskOp>, Vec<Placed>) {
        assert!(self.job.is_none() && self.flight.is_none(), "no checkpoint is being written");
        let (mut ops, mut placed) = (Vec::new(), Vec::new());
        for frame in frames {
            let needed = frame.bytes();
            if !self.open.as_ref().is_some_and(|open| open.has_room(needed)) {
                ops.extend(self.write_all_pending());
                ops.extend(self.open_file(needed));
            }
            placed.push(self.append_frame(&frame));
        }
        ops.extend(self.write_all_pending());
        self.flight = None;
        (ops, placed)
    }

    /// Appends a frame to the open file, in memory. Returns where its body is.
    fn append_frame(&mut self, frame: &Frame) -> Placed {
        let open = self.open.as_mut().expect("a file is open");
        let at = open.written + open.pending_bytes + FRAME_BYTES as u64;
        let file = open.number;
        self.usage.add_frame(file, frame).expect("the planner's own frames make sense");
        let usage = self.usage.files.entry(file).or_default();
        let (pieces, chain) = frame.encode(usage.chain);
        usage.chain = chain;
        open.pending_bytes += frame.bytes();
        usage.end = open.written + open.pending_bytes;
        open.pending.extend(pieces.filter(|piece| !piece.is_empty()));
        self.dirty.insert(file);
        let Frame { number, version, .. } = *frame;
        Placed { number, version, file: File::State(file), at, len: frame.body_bytes() as u64 }
    }

    /// Writes all encoded frames, if there are any, padded to the end of a page.
    fn write_all_pending(&mut self) -> Vec<DiskOp> {
        let Some(open) = self.open.as_mut().filter(|open| open.pending_bytes > 0) else {
            return Vec::new();
        };
        let end = open.written + open.pending_bytes;
        let block = if mutant!(CheckpointsSharePage) { SECTOR } else { PAGE };
        let fill = round_up(end, block) - end;
        open.pending.push_back(zeros(fill as usize));
        open.pending_bytes += fill;
        let usage = self.usage.files.entry(open.number).or_default();
        usage.end = open.written + open.pending_bytes;
        let all = open.pending_bytes;
        self.write(all)
    }

    /// Writes whole pieces of the encoded frames.
    fn write_pieces(&mut self, piece: u64) -> Vec<DiskOp> {
        let whole = self.open.as_ref().map_or(0, |open| open.pending_bytes / piece);
        (0..whole.min(PIECES_MAX)).flat_map(|_| self.write(piece)).collect()
    }

    fn write(&mut self, count: u64) -> Vec<DiskOp> {
        let open = self.open.as_mut().expect("a file with pending bytes is open");
        let (file, at) = (File::State(open.number), open.written);
        let mut bytes = Vec::new();
        let mut left = count;
        while left > 0 {
            let mut piece = open.pending.pop_front().expect("the file has that many pending bytes");
            if piece.len() as u64 > left {
                open.pending.push_front(piece.split_off(left as usize));
            }
            left -= piece.len() as u64;
            bytes.push(piece);
        }
        bytes.retain(|piece| !piece.is_empty());
        open.pending_bytes -= count;
        open.written += count;
        self.flight = Some(JobInFlight::Append);
        vec![DiskOp::Write { file, at, bytes }]
    }

    /// The minimum length of a file.
    pub(crate) fn file_bytes_min(&self) -> u64 {
        round_up(self.options.state_bytes / 32, PAGE)
    }

    /// Creates the next file, long enough for a frame of `needed` bytes.
    fn open_file(&mut self, needed: u64) -> Vec<DiskOp> {
        let number = self.next_file;
        self.next_file += 1;
        let head = Frame::head(number, self.options.cluster, self.options.node.0);
        let len = self.next_file_bytes(round_up(needed + head.bytes(), PAGE));
        let pending = VecDeque::new();
        self.open = Some(OpenFile { number, len, written: 0, pending, pending_bytes: 0 });
        self.usage.files.entry(number).or_default().len = len;
        self.append_frame(&head);
        self.flight = Some(JobInFlight::Append);
        let file = File::State(number);
        vec![DiskOp::Allocate { file, len }, DiskOp::Publish { file }]
    }

    /// If the manifest has no room for the files, queues a frame that lists them and returns `true`.
    fn list_files(&mut self) -> bool {
        let job = self.job.as_mut().expect("a job is at its end");
        let files = self.usage.files.len();
        if job.listed || files <= LISTED_MAX {
            return false;
        }
        // The list is encoded when its position is known. One more file may be created for it.
        let room = Bytes::from(vec![0; (files + 1) * LISTED_BYTES]);
        job.listed = true;
        job.todo.push_back(Frame::single(FrameKind::Listing, room));
        true
    }

    /// The frame that lists all files except the open one.
    fn listing(&self) -> Frame {
        let mut files = self.usage.listed();
        files.pop();
        Frame::single(FrameKind::Listing, encode_list(&files))
    }

    /// Writes the remaining frames, syncs them, and writes a manifest that refers to them.
    fn finish(&mut self) -> Vec<DiskOp> {
        let mut ops = self.write_all_pending();
        let dirty = core::mem::take(&mut self.dirty).into_iter();
        let dirty = dirty.filter(|_| !mutant!(StateUnsynced));
        ops.extend(dirty.map(|number| DiskOp::Sync { file: File::State(number) }));
        let job = self.job.as_ref().expect("a job is at its end");
        if !self.manifest_made {
            // If all checkpoints are retained, the file grows later.
            let len = MANIFEST_BYTES.max((self.options.checkpoints_kept as u64 + 1) * PAGE as u64);
            ops.push(DiskOp::Allocate { file: File::Manifest, len });
            ops.push(DiskOp::Publish { file: File::Manifest });
            self.manifest_made = true;
        }
        self.sequence += 1;
        let mut files = self.usage.listed();
        if job.listed {
            files.drain(..files.len() - 1);
        }
        let manifest = Manifest {
            sequence: self.sequence,
            cluster: self.options.cluster,
            node: self.options.node,
            index: job.source_checkpoint.image.index,
            term: job.source_checkpoint.image.term,
            revision: job.source_checkpoint.image.revision,
            compacted: job.source_checkpoint.image.compacted,
            listing: job.listed,
            files,
            compaction: job.source_checkpoint.chunks.unfinished_compaction(),
        };
        let bytes = vec![manifest.encode()];
        let at = self.retained.next_slot() * PAGE as u64;
        ops.push(DiskOp::Write { file: File::Manifest, at, bytes });
        ops.push(DiskOp::Sync { file: File::Manifest });
        self.flight = Some(JobInFlight::Manifest);
        ops
    }

    /// Drops the oldest retained checkpoints while the files that only older checkpoints use take
    /// more space than those of the newest.
    fn drop_older_checkpoints(&mut self) {
        let newest: u64 = self.usage.files.values().map(|usage| usage.len).sum();
        let older = |kept: &RetainedCheckpoints| -> u64 {
            self.dropped.iter().filter(|(file, _)| kept.has_file(*file)).map(|(_, len)| len).sum()
        };
        while older(&self.retained) > newest && self.retained.drop_oldest() {}
    }

    /// Completes the plan in flight. Returns the job if this was its last plan.
    pub(crate) fn done(&mut self) -> Option<FinishedJob> {
        let flight = self.flight.take().expect("the planner knows what is in flight");
        if flight == JobInFlight::Append {
            return None;
        }
        let job = self.job.take().expect("a manifest ends a job");
        let (mark, index) = (job.source_checkpoint.mark, job.source_checkpoint.image.index);
        let defragments = job.source_checkpoint.defragments;
        if defragments && !job.is_rewrite {
            self.defragment_before = self.next_file;
        }
        if self.staged.is_none() {
            if !job.is_rewrite {
                self.begin_rewrites();
            }
            self.finished = self.next_victim().and(Some(job.source_checkpoint));
        }
        self.retained.add(index, self.usage.files.keys().copied().collect());
        self.drop_older_checkpoints();
        self.scrub.set_files(self.usage.listed());
        let dropped = self.dropped.extract_if(.., |(file, _)| !self.retained.has_file(*file));
        let dropped = dropped.map(|(file, _)| File::State(file)).collect();
        let fallback = match self.retained.fallback() {
            _ if defragments => index, // The space is wanted back.
            Some(older) => older,
            None if self.sequence == 1 => Index(0), // The state before was empty.
            None => index,
        };
        let bytes = self.usage.files.values().map(|usage| usage.len).sum();
        let stored = StoredState { index, fallback, bytes };
        Some(FinishedJob { mark, stored, placed: job.placed, dropped })
    }
}
