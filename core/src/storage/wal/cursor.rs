//! Reads the committed entries of a log that is being written, for an archive.
//!
//! A hard state in the log covers only entries that precede it there, so what it commits is final.
//! The newest commit index is not written at once, though. So the caller also names the last entry
//! that the member has applied: if the log holds an entry of that index and term, everything before
//! it is committed, too, by the log matching property of Raft.

use super::record::{
    BatchHeader, FIRST_BATCH, Framing, HEAD_BYTES, LogRecord, SegmentHeader, decode_front_batch,
};
use crate::basics::limits::SECTOR;
use crate::basics::{Index, Term};
use crate::command::RawEntry;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// Bytes that are read at once, unless a batch is larger.
const READ_BYTES: usize = 256 * 1024;

/// The segments of a log, which another thread writes.
pub trait LogSource {
    /// The numbers of the segments, ascending.
    fn segments(&mut self) -> Result<Vec<u64>, Unreadable>;

    /// Up to `len` bytes of a segment from an offset on: fewer at its end. `None` if the segment was
    /// removed.
    fn read(&mut self, segment: u64, at: u64, len: usize) -> Result<Option<Bytes>, Unreadable>;
}

/// A segment could not be read. The source knows why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unreadable;

/// An entry, and when it was written to this log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedEntry {
    /// Milliseconds since 1970. For an entry that was written again after a start, that of the entry
    /// before it counts; zero if no time is known.
    pub time: u64,
    /// The entry.
    pub entry: RawEntry,
}

/// The result of reading.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommittedEntries {
    /// The next entries, without a gap. None are left if there are fewer than asked for.
    Read {
        /// The entries.
        entries: Vec<LoggedEntry>,
        /// Whether these are all that are committed.
        end: bool,
    },
    /// The log no longer holds the next entry. It begins with this one.
    Gone(Index),
}

/// A place in the log.
#[derive(Clone, Debug)]
struct CursorPosition {
    segment: SegmentHeader,
    /// The offset of the next batch, and the chain before it.
    offset: u64,
    chain: u32,
    /// Bytes of the segment from `offset` on that were read already.
    ahead: Bytes,
}

/// Reads the committed entries of a log, in order.
#[derive(Debug)]
pub struct LogCursor {
    /// The next entry to return.
    next: Index,
    position: Option<CursorPosition>,
    /// The entries after `base` that were read and not returned.
    pending: VecDeque<LoggedEntry>,
    base: Index,
    commit: Index,
    /// The newest time in the log so far.
    time: u64,
}

impl LogCursor {
    /// A cursor that returns the entries from `next` on.
    #[must_use]
    pub fn new(next: Index) -> LogCursor {
        let (position, pending, base) = (None, VecDeque::new(), Index(0));
        LogCursor { next, position, pending, base, commit: Index(0), time: 0 }
    }

    /// The same, with the time of entries that precede every known one. It should not be later than theirs:
    /// a moment includes all entries that are not newer.
    #[must_use]
    pub fn with_time(self, time: u64) -> LogCursor {
        LogCursor { time, ..self }
    }

    /// The index of the next entry.
    #[must_use]
    pub fn next_index(&self) -> Index {
        self.next
    }

    /// Reads the next entries: at most `entries_max`, and about `bytes_max` bytes, but at least one.
    /// `applied` are the index and term of the last entry that the member has applied.
    ///
    /// # Errors
    ///
    /// If the source fails. The cursor stays usable.
    pub fn read(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        entries_max: usize,
        bytes_max: usize,
    ) -> Result<CommittedEntries, Unreadable> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        loop {
            self.commit_applied(applied);
            while let Some(first) = self.pending.front().filter(|it| it.entry.index <= self.commit)
            {
                let index = first.entry.index;
                if index > self.next {
                    return Ok(match entries.is_empty() {
                        true => CommittedEntries::Gone(index),
                        // The next call reports the gap.
                        false => CommittedEntries::Read { entries, end: false },
                    });
                }
                let wanted = index == self.next;
                bytes += if wanted { first.entry.bytes.len() } else { 0 };
                let full = entries.len() >= entries_max || bytes > bytes_max;
                if wanted && !entries.is_empty() && full {
                    return Ok(CommittedEntries::Read { entries, end: false });
                }
                self.base = index;
                let first = self.pending.pop_front();
                if wanted {
                    self.next = index.next();
                    entries.extend(first);
                }
            }
            if !self.read_batch(source)? {
                // The log may begin later, and hold nothing yet.
                return Ok(match self.base >= self.next && entries.is_empty() {
                    true => CommittedEntries::Gone(self.base.next()),
                    false => CommittedEntries::Read { entries, end: true },
                });
            }
        }
    }

    /// Everything up to the last applied entry is committed, if this log holds that entry.
    fn commit_applied(&mut self, (index, term): (Index, Term)) {
        let nth = index.0.checked_sub(self.base.0 + 1).and_then(|nth| usize::try_from(nth).ok());
        let held = nth.and_then(|nth| self.pending.get(nth));
        if held.is_some_and(|held| held.entry.term == term) {
            self.commit = self.commit.max(index);
        }
    }

    /// Reads the next batch. Returns `false` at the end of the log.
    fn read_batch(&mut self, source: &mut dyn LogSource) -> Result<bool, Unreadable> {
        if self.position.is_none() && !self.find_segment(source)? {
            return Ok(false);
        }
        let Some(position) = &mut self.position else { return Ok(false) };
        match position.next_batch(source)? {
            NextBatch::Records(time, records) => {
                self.time = if time == 0 { self.time } else { time };
                self.apply(records);
            }
            NextBatch::Segment(segment) => self.enter(segment),
            NextBatch::End => return Ok(false),
            NextBatch::Removed => self.position = None,
        }
        Ok(true)
    }

    /// Finds the newest segment that begins at or before the next entry; otherwise the oldest one.
    fn find_segment(&mut self, source: &mut dyn LogSource) -> Result<bool, Unreadable> {
        let mut found: Option<SegmentHeader> = None;
        for number in source.segments()?.into_iter().rev() {
            let header = read_header(source, number)?;
            let follows = found.is_none_or(|found| found.number == number + 1);
            match header.filter(|_| follows) {
                Some(header) => found = Some(header),
                // The newest one may not have begun yet.
                None if found.is_none() => continue,
                None => break,
            }
            if found.is_some_and(|found| found.first <= self.next) {
                break;
            }
        }
        let Some(segment) = found else { return Ok(false) };
        self.pending.clear();
        self.base = segment.first.prev();
        self.enter(segment);
        Ok(true)
    }

    /// Continues at the start of a segment.
    fn enter(&mut self, segment: SegmentHeader) {
        if segment.entries_void {
            self.pending.clear();
            self.base = segment.first.prev();
        }
        self.truncate_after(segment.first.prev());
        self.commit = self.commit.max(segment.hard.commit);
        let (offset, chain, ahead) = (FIRST_BATCH, segment.chain, Bytes::new());
        self.position = Some(CursorPosition { segment, offset, chain, ahead });
    }

    /// Applies the records of a batch as a whole.
    fn apply(&mut self, records: Vec<LogRecord>) {
        for record in records {
            match record {
                LogRecord::Hard(hard) => self.commit = self.commit.max(hard.commit),
                LogRecord::Truncate(from) => self.truncate_after(from.prev()),
                LogRecord::Restart(index) => {
                    self.pending.clear();
                    self.base = index;
                }
                LogRecord::Entry(term, index, kind, bytes) => {
                    // What was returned is committed, and may only be repeated.
                    self.truncate_after(index.prev());
                    let entry = RawEntry { term, index, kind, bytes };
                    self.pending.push_back(LoggedEntry { time: self.time, entry });
                }
            }
        }
    }

    /// Removes the entries after `index`. If that is outside of what was read, the log continues
    /// after it.
    fn truncate_after(&mut self, index: Index) {
        let last = self.base.0 + self.pending.len() as u64;
        if index.0 > last || index < self.base {
            self.pending.clear();
            self.base = index;
        }
        self.pending.truncate(usize::try_from(index.0 - self.base.0).unwrap_or(usize::MAX));
    }
}

/// What follows at a place in the log.
enum NextBatch {
    /// The records of a batch, and when it was written.
    Records(u64, Vec<LogRecord>),
    /// The next segment.
    Segment(SegmentHeader),
    /// Nothing yet.
    End,
    /// The segment was removed.
    Removed,
}

impl CursorPosition {
    fn next_batch(&mut self, source: &mut dyn LogSource) -> Result<NextBatch, Unreadable> {
        if let Some((time, records)) = self.take_batch() {
            return Ok(NextBatch::Records(time, records));
        }
        // The batch may have been written since, or be longer than what was read.
        let mut len = READ_BYTES;
        loop {
            let read = source.read(self.segment.number, self.offset, len)?;
            let Some(bytes) = read else { return Ok(NextBatch::Removed) };
            let Framing { seed, block } = self.segment.framing();
            let head = BatchHeader::decode_front(&bytes, self.offset, seed);
            let needed = head.and_then(|head| usize::try_from(head.end(block)? - self.offset).ok());
            let whole = bytes.len();
            self.ahead = bytes;
            match needed {
                Some(needed) if needed > len && whole == len => len = needed,
                _ => break,
            }
        }
        if let Some((time, records)) = self.take_batch() {
            return Ok(NextBatch::Records(time, records));
        }
        let next = read_header(source, self.segment.number + 1)?;
        let next = next.filter(|it| it.before_end == self.offset && it.chain == self.chain);
        Ok(next.map_or(NextBatch::End, NextBatch::Segment))
    }

    /// Takes a batch from the bytes that were read.
    fn take_batch(&mut self) -> Option<(u64, Vec<LogRecord>)> {
        if self.ahead.len() < HEAD_BYTES {
            return None;
        }
        let (offset, framing) = (self.offset, self.segment.framing());
        let (head, records, chain) = decode_front_batch(&self.ahead, offset, self.chain, framing)?;
        let end = head.end(framing.block)?;
        let read = usize::try_from(end - offset).ok()?;
        self.ahead = self.ahead.slice(read..);
        (self.offset, self.chain) = (end, chain);
        Some((head.time, records))
    }
}

/// The header of a segment, if the segment exists and has begun.
fn read_header(
    source: &mut dyn LogSource,
    number: u64,
) -> Result<Option<SegmentHeader>, Unreadable> {
    let bytes = source.read(number, 0, SECTOR)?;
    let header = bytes.and_then(|bytes| SegmentHeader::decode(&bytes).ok());
    Ok(header.filter(|header| header.number == number))
}
