//! The log on disk: turns writes to the log into operations on segment files.
//!
//! A **segment** is a file of fixed size, created ahead of its use, so that writes change no metadata.
//! It is full of zeros, or of what a removed segment held. All queued writes are combined into one
//! **batch**: one write, one sync. A **record** is an entry, a hard state, a truncation, or a restart of
//! the log after a checkpoint.
//!
//! # Assumptions about the disk
//!
//! 1. Data that a successful sync covers is kept unchanged, at its offset.
//! 2. Before that, each written page of 4096 bytes may independently hold the old data, the new
//!    data, a mixture of both, or garbage: the kernel writes whole pages, and the blocks of most
//!    devices are as large.
//! 3. A page that is not written keeps its data. So each batch ends where a page ends, and no page
//!    with data is written twice.
//! 4. A renamed file is durable under its new name once the directory was synced.
//! 5. After a failed sync, nothing is known about the data on disk: the process ends.
//!
//! Commits that append to the same segment may be in flight together, and complete in order. A crash may keep
//! any of them. The log then ends before the first that is lost, after which none was acknowledged.
//!
//! # How the end of the log is distinguished from damage
//!
//! Each batch is written after the one before it, and its header holds the offset up to which the
//! segment was synced at that time. If a valid header follows an invalid batch and its synced
//! offset is after that batch, the batch was durable once: this is **damage**. A later segment
//! proves the same: its header is written after the previous segment was synced, holds the offset
//! where that one ended, and is synced before its first batch is written. An invalid batch without
//! such proof was never acknowledged, and the log ends before it. A batch is used as a whole or not
//! at all.
//!
//! A batch has no such proof until another begins after its sync. So a log that is idle for a moment is
//! **sealed** (`seal`).
//!
//! Batches of a removed segment are invalid, since each segment has its own seed.
//!
//! A write that only advances the commit index is not synced, unless it commits a membership change.

mod cursor;
mod group_commit;
mod in_place;
mod record;
mod recovery;
mod salvage;
mod seal;
mod space;
#[cfg(test)]
mod tests;

pub use cursor::{CommittedEntries, LogCursor, LogSource, LoggedEntry, Unreadable};
pub use group_commit::GroupCommit;
pub(crate) use record::{checksum, index, round_up, term, zeros};
pub use recovery::{LogContents, LogOwner, held};
pub(crate) use recovery::{MISSING, RecoveredLog, replay};
pub(crate) use salvage::salvage_log;

use super::disk::{DiskOp, File, SEGMENT_ZEROS};
use super::disk_budget::FILES_PER_ROOM;
use super::planner::layout::FileOptions;
use crate::basics::limits::{FIRST_SEGMENT_BYTES, PAGE, SECTOR};
use crate::basics::{Index, Mark, Term};
use crate::command::{Entry, EntryKind, HardState, Payload, RawEntry, Write};
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use in_place::InPlaceStart;
use record::{FIRST_BATCH, LogRecord, SegmentHeader, batch_bytes, encode_batch};
use seal::Seal;

/// A segment is at most this many times as long as the state, or as the first segment if that is
/// longer. So the log of a small store is small, and that of a busy one seldom starts a segment.
const SEGMENT_FACTOR_MAX: u64 = 4;

/// What a durable checkpoint means for the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StoredState {
    /// The last entry that the checkpoint covers.
    pub index: Index,
    /// The last entry that the checkpoint before it covers: if the newest is damaged, that one
    /// serves with the log from there on. `index` if there is none, and after a defragmentation.
    pub fallback: Index,
    /// The size of the state files.
    pub bytes: u64,
}

/// A segment that contains records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogSegment {
    pub number: u64,
    /// The index of the next entry when the segment was started.
    pub first: Index,
    /// The file's length.
    pub len: u64,
}

/// The segment that is being written.
#[derive(Clone, Copy, Debug)]
struct OpenSegment {
    number: u64,
    len: u64,
    /// The offset of the next batch.
    offset: u64,
    /// The offset up to which the segment is synced.
    synced: u64,
    seed: u32,
}

/// The segment after the newest one, created in advance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpareSegment {
    None,
    /// The bulk lane is creating it, with this length.
    Creating(u64),
    /// It exists, with this length.
    Ready(u64),
    /// The bulk lane is removing it.
    Removing,
}

#[derive(Debug)]
struct StagedWrite {
    mark: Mark,
    records: Vec<LogRecord>,
    bytes: u64,
    /// Whether the write must be synced: raft sends messages that depend on it.
    needs_sync: bool,
    /// The checkpoint that precedes the write's entries, if they do not continue the log. It must
    /// be durable before the write.
    after: Option<Index>,
    hard: HardState,
    next: Index,
}

#[derive(Debug)]
struct BatchInFlight {
    mark: Option<Mark>,
    /// The synced offset of the segment once the batch is done.
    synced: u64,
    /// Whether the batch restates the log, so that older segments are no longer needed.
    restated: bool,
}

#[derive(Debug)]
pub(crate) struct LogPlanner {
    options: FileOptions,
    /// The hard state as of the last queued write.
    hard: HardState,
    /// The hard state as of the last batch; a new segment repeats it in its header.
    hard_written: HardState,
    /// The index of the next entry, as of the last queued write.
    next: Index,
    /// The index of the next entry, as of the last batch.
    next_written: Index,
    chain: u32,
    staged: VecDeque<StagedWrite>,
    /// The segments, oldest first, including the one that is being written.
    segments: VecDeque<LogSegment>,
    tail: Option<OpenSegment>,
    /// The newest segment whose header is durable.
    durable_segment: u64,
    /// The offset in the previous segment where its records end.
    before_end: u64,
    spare: SpareSegment,
    /// Oldest first.
    flights: VecDeque<BatchInFlight>,
    /// The newest durable checkpoint. After a start only its index is known.
    stored: StoredState,
    /// Whether the next segment must be short, even if a longer one was created in advance.
    shrinks: bool,
    /// After a start: operations that make files durable which a crash may have left half written
    /// or only in the page cache. They come before all others.
    startup_ops: Vec<DiskOp>,
    /// Whether to start a new segment even if no write is queued: after a start, for a checkpoint
    /// that precedes the first write, and for a defragmentation.
    needs_segment: bool,
    /// After a start: whether the entries of the existing segments are void.
    entries_void: bool,
    /// After a start with more segments than `segments_kept`: the entries that are still needed.
    /// The new segment starts with them, so that the old ones can be removed. Otherwise each
    /// process that ends before its first checkpoint would leave one more segment.
    restated: Vec<LogRecord>,
    /// The terms of the log's entries as runs: the first index of each term, as far back as known.
    terms: VecDeque<(Index, Term)>,
    /// The index of a queued checkpoint whose history differs from the log's: the log restarts
    /// after it.
    replaced: Option<Index>,
    /// The time at which the next batch is written, in milliseconds since 1970; zero if it is not
    /// known.
    time: u64,
    /// What an archive still needs.
    hold: LogHold,
    seal: Seal,
    /// The last entry that the member has applied, for the seal.
    applied: (Term, Index),
    /// The newest membership change that is written or queued.
    last_change: Index,
    /// Whether nothing was written after the last batch that was synced.
    ends_with_commit: bool,
    /// After a start: how the log can continue without a new file.
    in_place: Option<InPlaceStart>,
    /// The bytes that new segments may take.
    room: u64,
}

/// The part of the log that an archive still needs.
#[derive(Clone, Copy, Debug)]
struct LogHold {
    /// The entries after this one are kept.
    after: Index,
    /// Unless the segments before the newest take more space than this, in bytes.
    bytes_max: u64,
}

impl LogHold {
    const NONE: LogHold = LogHold { after: Index(u64::MAX / 2), bytes_max: 0 };
}

impl LogPlanner {
    /// The planner of a log in an empty directory.
    pub(crate) fn create(options: FileOptions) -> LogPlanner {
        LogPlanner {
            options,
            hard: HardState::default(),
            hard_written: HardState::default(),
            next: Index(1),
            next_written: Index(1),
            chain: 0,
            staged: VecDeque::new(),
            segments: VecDeque::new(),
            tail: None,
            durable_segment: 0,
            before_end: 0,
            spare: SpareSegment::None,
            flights: VecDeque::new(),
            stored: StoredState::default(),
            shrinks: false,
            startup_ops: Vec::new(),
            needs_segment: false,
            entries_void: false,
            restated: Vec::new(),
            terms: VecDeque::new(),
            replaced: None,
            time: 0,
            hold: LogHold::NONE,
            seal: Seal::Present,
            applied: Default::default(),
            last_change: Index::default(),
            ends_with_commit: false,
            in_place: None,
            room: u64::MAX,
        }
    }

    /// The planner of a log that `replay` has read; it continues in a new segment. `stored` is the
    /// index of the checkpoint. First, `settle` is executed and the newest segment is synced,
    /// because an ended process may have left data that was read from the page cache and is not on
    /// disk yet.
    pub(crate) fn resume(
        options: FileOptions,
        replay: &RecoveredLog,
        stored: Index,
        mut settle: Vec<DiskOp>,
    ) -> LogPlanner {
        let next = replay.last().next();
        let fresh = !settle.is_empty() || !replay.segments.is_empty();
        let newest = replay.segments.back().map(|segment| File::Segment(segment.number));
        let newest = newest.filter(|_| !mutant!(PageCacheTrusted));
        settle.extend(newest.map(|file| DiskOp::Sync { file }));
        let last_change = replay.entries.iter().rfind(|entry| entry.kind != EntryKind::Normal);
        LogPlanner {
            hard: replay.hard,
            hard_written: replay.hard,
            next,
            next_written: next,
            chain: replay.chain,
            segments: replay.segments.clone(),
            before_end: replay.end,
            stored: StoredState { index: stored, ..StoredState::default() },
            startup_ops: settle,
            needs_segment: fresh,
            entries_void: replay.entries_void,
            restated: restated(&options, replay),
            in_place: InPlaceStart::of(replay),
            last_change: last_change.map(|entry| entry.index).unwrap_or_default(),
            terms: replay.entries.iter().map(|entry| (entry.index, entry.term)).fold(
                VecDeque::new(),
                |mut terms, (index, term)| {
                    note_term(&mut terms, index, term);
                    terms
                },
            ),
            ..LogPlanner::create(options)
        }
    }

    /// Sets the time of the following batches.
    pub(crate) fn set_time(&mut self, millis: u64) {
        self.time = millis;
    }

    /// Keeps the segments with entries after `after`, up to a total size.
    pub(crate) fn hold(&mut self, after: Index, bytes_max: u64) {
        self.hold = LogHold { after, bytes_max };
    }

    /// Notes a checkpoint that was queued on the bulk lane. A snapshot from another member may
    /// cover indexes of the log but contain other entries: then the log continues after it once it
    /// is durable. A checkpoint that precedes the first write starts the log, because no checkpoint
    /// is written before the log exists.
    pub(crate) fn store(&mut self, index: Index, term: Term) {
        self.needs_segment |= self.segments.is_empty();
        if self.term_at(index).is_some_and(|known| known != term) && !mutant!(StateKeepsOldLog) {
            self.replaced = Some(index);
        }
    }

    /// The term of an entry that is written or queued.
    fn term_at(&self, index: Index) -> Option<Term> {
        let run = self.terms.iter().rfind(|(first, _)| (*first..self.next).contains(&index));
        run.map(|(_, term)| *term)
    }

    /// Queues a write. Its entries continue the log without a gap, or start right after a
    /// checkpoint that was queued before.
    pub(crate) fn persist(&mut self, mark: Mark, write: Write) {
        let mut records = Vec::with_capacity(write.entries.len() + 2);
        let mut binding = !write.entries.is_empty() || write.cut_from.is_some();
        let last = write.entries.last().map(|entry| entry.index);
        let first = write.entries.first().map(|entry| entry.index);
        if let Some(mut hard) = write.hard {
            // A follower that installs a snapshot may know a commit index beyond the log's end. The
            // commit index in the log must be covered by the log.
            let void = write.cut_from.unwrap_or(self.next);
            hard.commit = hard.commit.min(last.unwrap_or(void.min(self.next).prev()));
            if self.replaced.is_some_and(|index| first != Some(index.next())) {
                // The log still holds the entries that the queued checkpoint replaces.
                hard.commit = hard.commit.min(self.hard.commit);
            }
            let news = (hard.term, hard.vote) != (self.hard.term, self.hard.vote);
            binding |= news && !mutant!(TermUnsynced) || self.commits_change(hard.commit);
            self.hard = hard;
            records.push(LogRecord::Hard(hard));
        }
        let mut after = None;
        if let Some(index) = self.replaced.take_if(|index| first == Some(index.next())) {
            after = Some(index);
            records.push(LogRecord::Restart(index));
            self.next = index.next();
        }
        let cut = [write.cut_from, first].into_iter().flatten().min();
        if let Some(from) = cut.filter(|&from| from < self.next) {
            if !mutant!(CutUnwritten) {
                records.push(LogRecord::Truncate(from));
            }
            self.next = from;
        }
        if let Some(first) = first.filter(|&first| first > self.next) {
            after = Some(first.prev());
            records.push(LogRecord::Restart(first.prev()));
            self.next = first;
        }
        self.terms.retain(|&(first, _)| first < self.next);
        for entry in write.entries {
            note_term(&mut self.terms, entry.index, entry.term);
            assert_eq!(entry.index, self.next, "entries reach the log without a gap");
            self.next = entry.index.next();
            if entry.payload.kind() != EntryKind::Normal {
                self.last_change = entry.index;
            }
            records.push(record(entry));
        }
        let bytes = records.iter().map(LogRecord::bytes).sum();
        let (hard, next) = (self.hard, self.next);
        self.staged.push_back(StagedWrite {
            mark,
            records,
            bytes,
            needs_sync: binding,
            after,
            hard,
            next,
        });
    }

    /// The number of queued entries; `None` if no write is queued.
    pub(crate) fn staged(&self) -> Option<u64> {
        let entries = self.next.0.saturating_sub(self.next_written.0);
        (!self.staged.is_empty()).then_some(entries)
    }

    /// The bytes of the records of the next batch.
    pub(crate) fn staged_bytes(&self) -> u64 {
        self.group().1
    }

    /// The operations for the next batch; `None` if there is nothing to do or a batch is in flight.
    pub(crate) fn poll(&mut self) -> Option<Vec<DiskOp>> {
        if !self.flights.is_empty() {
            return None;
        }
        if !self.startup_ops.is_empty() && !self.needs_segment {
            return Some(self.settle_in_place());
        }
        let (count, bytes) = self.group();
        if count == 0 && !self.needs_segment {
            return self.poll_seal();
        }
        if bytes == 0 && !self.needs_segment {
            return Some(self.complete_empty_writes(count));
        }
        let bytes = bytes + self.restated.iter().map(LogRecord::bytes).sum::<u64>();
        let full = self.needs_segment
            || self.tail.is_none_or(|tail| tail.offset + batch_bytes(bytes) > tail.len);
        if full && !self.can_begin_segment(bytes) {
            return None;
        }
        let mut ops = core::mem::take(&mut self.startup_ops);
        if full {
            self.begin_segment(bytes, &mut ops);
            self.needs_segment = false;
        }
        self.write_batch(count, &mut ops);
        Some(ops)
    }

    /// The operations for a commit that need not wait for the batches in flight: it only appends to a segment
    /// whose header is durable. A batch without a sync always waits, because it may serve as the seal.
    pub(crate) fn poll_overlapping(&mut self) -> Option<Vec<DiskOp>> {
        let tail = self.tail.filter(|tail| tail.number == self.durable_segment)?;
        let (count, bytes) = self.group();
        let is_commit = bytes > 0 && self.staged.iter().take(count).any(|staged| staged.needs_sync);
        if !is_commit || self.needs_segment || tail.offset + batch_bytes(bytes) > tail.len {
            return None;
        }
        let mut ops = Vec::new();
        self.write_batch(count, &mut ops);
        Some(ops)
    }

    /// The number of queued writes in the next batch, and their size in bytes.
    fn group(&self) -> (usize, u64) {
        let (mut count, mut bytes) = (0, 0);
        for staged in &self.staged {
            let full = count > 0 && bytes + staged.bytes > self.options.group_bytes;
            if full || staged.after.is_some_and(|index| index > self.stored.index) {
                break;
            }
            count += 1;
            bytes += staged.bytes;
        }
        (count, bytes)
    }

    /// Completes writes without records, which are durable at once.
    fn complete_empty_writes(&mut self, count: usize) -> Vec<DiskOp> {
        let mark = self.staged.drain(..count).map(|staged| staged.mark).next_back();
        let synced = self.tail.map_or(0, |tail| tail.synced);
        self.flights.push_back(BatchInFlight { mark, synced, restated: false });
        Vec::new()
    }

    /// Starts the next segment. First the previous one is synced to its end, then the new header is
    /// written, which proves that. The header must be valid for the proof to hold after a crash, so
    /// the first segment after a start gets its final name only when its header is durable.
    fn begin_segment(&mut self, bytes: u64, ops: &mut Vec<DiskOp>) {
        if let Some(tail) = self.tail.take() {
            if tail.synced < tail.offset && !mutant!(LastBatchUnsynced) {
                ops.push(DiskOp::Sync { file: File::Segment(tail.number) });
            }
            self.before_end = tail.offset;
        }
        let number = self.segments.back().map_or(1, |segment| segment.number + 1);
        let file = File::Segment(number);
        let needed = FIRST_BATCH + batch_bytes(bytes);
        let shrinks = core::mem::take(&mut self.shrinks);
        let (len, published) = match core::mem::replace(&mut self.spare, SpareSegment::None) {
            SpareSegment::Ready(len) if len >= needed && !shrinks => (len, true),
            SpareSegment::Creating(_) | SpareSegment::Removing => {
                unreachable!("the caller waits for the bulk lane")
            }
            SpareSegment::Ready(_) | SpareSegment::None => {
                let len = round_up(self.next_bytes(0).min(self.room / 2).max(needed), PAGE);
                ops.push(DiskOp::Allocate { file, len });
                (len, false)
            }
        };
        let header = SegmentHeader {
            number,
            first: self.next_written,
            before_end: self.before_end,
            chain: self.chain,
            cluster: self.options.cluster,
            node: self.options.node,
            hard: self.hard_written,
            entries_void: core::mem::take(&mut self.entries_void),
            restated: !self.restated.is_empty(),
            block: PAGE,
        };
        ops.push(DiskOp::Write { file, at: 0, bytes: vec![header.encode()] });
        if !mutant!(HeaderUnsynced) {
            ops.push(DiskOp::Sync { file });
        }
        if !published {
            ops.push(DiskOp::Publish { file });
        }
        self.segments.push_back(LogSegment { number, first: self.next_written, len });
        (self.seal, self.ends_with_commit) = (Seal::Present, false);
        let seed = header.framing().seed;
        self.tail =
            Some(OpenSegment { number, len, offset: FIRST_BATCH, synced: FIRST_BATCH, seed });
    }

    /// Writes the first `count` queued writes as a batch, and syncs it if one of them requires
    /// that.
    fn write_batch(&mut self, count: usize, ops: &mut Vec<DiskOp>) {
        let mut records = core::mem::take(&mut self.restated);
        let restated = !records.is_empty();
        let (mut mark, mut binding) = (None, restated);
        for staged in self.staged.drain(..count) {
            records.extend(staged.records);
            binding |= staged.needs_sync;
            mark = Some(staged.mark);
            self.hard_written = staged.hard;
            self.next_written = staged.next;
        }
        if !records.is_empty() {
            // Entries that are repeated were written at another time.
            ops.push(self.append_batch(&records, if restated { 0 } else { self.time }));
            self.ends_with_commit = binding;
        }
        let tail = self.tail.expect("a batch has a segment");
        let mut synced = tail.synced;
        if binding && !mutant!(LogUnsynced) {
            ops.push(DiskOp::Sync { file: File::Segment(tail.number) });
            synced = tail.offset;
            self.seal = Seal::Missing { idle_since: None };
        }
        self.flights.push_back(BatchInFlight { mark, synced, restated });
    }

    /// The write of a batch at the end of the log.
    fn append_batch(&mut self, records: &[LogRecord], time: u64) -> DiskOp {
        let tail = self.tail.as_mut().expect("a batch has a segment");
        let at = tail.offset;
        let batch = encode_batch(records, at, tail.synced, self.chain, tail.seed, time);
        assert!(batch.end <= tail.len, "a batch fits its segment");
        (self.chain, tail.offset) = (batch.chain, batch.end);
        DiskOp::Write { file: File::Segment(tail.number), at, bytes: batch.pieces }
    }

    /// Whether the first segment after the start is durable.
    pub(crate) fn has_begun(&self) -> bool {
        self.durable_segment > 0
    }

    /// Completes the oldest batch in flight. Returns the highest durable mark, and the segments that are
    /// no longer needed.
    pub(crate) fn done(&mut self) -> (Option<Mark>, Vec<File>) {
        let flight = self.flights.pop_front().expect("the planner knows what is in flight");
        if let Some(tail) = &mut self.tail {
            tail.synced = flight.synced;
            self.durable_segment = tail.number;
        }
        (flight.mark, self.release_segments(flight.restated))
    }

    /// Creates the next segment in advance on the bulk lane, after the current one was started. So
    /// a missing segment is detected by the number of a later one.
    pub(crate) fn poll_spare(&mut self) -> Option<Vec<DiskOp>> {
        let OpenSegment { number: newest, len, .. } = *self.tail.as_ref()?;
        if self.spare != SpareSegment::None || self.durable_segment != newest {
            return None;
        }
        let file = File::Segment(newest + 1);
        let len = round_up(self.next_bytes(len), PAGE);
        if len > self.room {
            return None;
        }
        self.spare = SpareSegment::Creating(len);
        Some(vec![DiskOp::Allocate { file, len }, DiskOp::Publish { file }])
    }

    /// Continues the log in a short segment, so that the next checkpoint releases the space of the
    /// long ones.
    pub(crate) fn defragment(&mut self) {
        let shortest = round_up(self.next_bytes(0), PAGE);
        if self.tail.is_some_and(|tail| tail.len > shortest) {
            (self.needs_segment, self.shrinks) = (true, true);
        }
    }

    /// The next segment was created.
    pub(crate) fn spare_done(&mut self) {
        let SpareSegment::Creating(len) = self.spare else {
            unreachable!("the bulk lane was at it")
        };
        self.spare = SpareSegment::Ready(len);
    }

    /// The space that the first segment after a start and the one after it take.
    pub(crate) fn startup_bytes(&self) -> u64 {
        let first = self.next_bytes(0);
        first + self.next_bytes(first)
    }

    /// The length of the segment after one of `len` bytes. A start has to wait until the first
    /// segment is filled with zeros, so that one is short, and each following one is twice as long,
    /// but not much longer than a small state.
    fn next_bytes(&self, len: u64) -> u64 {
        let longest = SEGMENT_FACTOR_MAX * self.stored.bytes.max(FIRST_SEGMENT_BYTES);
        let grown = (len * 2).min(self.room / FILES_PER_ROOM);
        self.options.segment_bytes.min(longest).min(FIRST_SEGMENT_BYTES.max(grown))
    }

    /// A checkpoint is durable. Returns the segments that are no longer needed.
    pub(crate) fn release(&mut self, stored: StoredState) -> Vec<File> {
        assert!(stored.index >= self.stored.index, "checkpoints move forward");
        self.stored = stored;
        while self.terms.get(1).is_some_and(|&(first, _)| first <= stored.index) {
            self.terms.pop_front();
        }
        self.release_segments(false)
    }

    /// Releases the oldest segments that the newest checkpoint covers, or that were `restated`: if
    /// there are more than `segments_kept`, or if they take more space than the state and the
    /// checkpoint before the newest does not need them.
    fn release_segments(&mut self, restated: bool) -> Vec<File> {
        let mut released = Vec::new();
        if self.options.segments_kept == 0 {
            return released;
        }
        let StoredState { index, fallback, bytes } = self.stored;
        while let Some(next) = self.segments.get(1) {
            let continues = next.number <= self.durable_segment && next.first <= index.next();
            let covered = restated || continues || mutant!(ReleasesTooMuch);
            let too_many = self.segments.len() > self.options.segments_kept;
            let older_bytes = self.older_bytes();
            let too_large = next.first <= fallback.next() && older_bytes > bytes;
            let held = next.first > self.hold.after.next() && older_bytes <= self.hold.bytes_max;
            if held || !(covered && (too_many || too_large)) {
                break;
            }
            let segment = self.segments.pop_front().expect("it has a second one");
            released.push(File::Segment(segment.number));
        }
        released
    }

    /// The size of all segments except the newest.
    fn older_bytes(&self) -> u64 {
        self.segments.iter().rev().skip(1).map(|segment| segment.len).sum()
    }
}

/// The log entries after the checkpoint, to be restated in the new segment, if there are more
/// segments than `segments_kept`. Empty if there are not, or if the entries do not fit into one
/// segment.
fn restated(options: &FileOptions, replay: &RecoveredLog) -> Vec<LogRecord> {
    if options.segments_kept == 0 || replay.segments.len() <= options.segments_kept {
        return Vec::new();
    }
    let entries = replay.entries.iter().map(|entry| {
        let RawEntry { term, index, kind, bytes } = entry.clone();
        LogRecord::Entry(term, index, kind, bytes)
    });
    let records: Vec<LogRecord> =
        [LogRecord::Restart(replay.base)].into_iter().chain(entries).collect();
    let bytes = records.iter().map(LogRecord::bytes).sum();
    let fits = FIRST_BATCH + batch_bytes(bytes) <= options.segment_bytes;
    if fits { records } else { Vec::new() }
}

/// Adds the term of an appended entry.
fn note_term(terms: &mut VecDeque<(Index, Term)>, index: Index, term: Term) {
    if terms.back().is_none_or(|&(_, last)| last != term) {
        terms.push_back((index, term));
    }
}

fn record(entry: Entry) -> LogRecord {
    let kind = entry.payload.kind();
    let bytes = match entry.payload {
        Payload::Empty => Bytes::new(),
        Payload::Command(proposal) => proposal.bytes,
        Payload::Change { bytes, .. } => bytes,
    };
    LogRecord::Entry(entry.term, entry.index, kind, bytes)
}

const _: () = assert!(FIRST_BATCH.is_multiple_of(PAGE as u64));
const _: () = assert!(FIRST_BATCH as usize + SECTOR <= SEGMENT_ZEROS);
