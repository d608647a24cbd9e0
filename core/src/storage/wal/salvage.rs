//! Reads what is sound in a damaged log.
//!
//! A batch can be verified by itself, so reading goes on behind damage. What was lost there may have
//! replaced the entries before it that were not committed yet. They count again only if the next entry
//! continues them in the same term: then one leader has written both.

use super::record::{FIRST_BATCH, LogRecord, SegmentHeader, decode_batch};
use super::recovery::{MISSING, RecoveredLog, SegmentKind, batch_headers, kind, lost_segment};
use crate::basics::{Index, NodeId};
use crate::command::RawEntry;
use crate::storage::disk::{Damage, File};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// The sound part of a log.
#[derive(Debug, Default)]
pub(crate) struct SalvagedLog {
    /// The ids of the cluster and the member that own it.
    pub owner: Option<(u64, NodeId)>,
    /// The entries after the checkpoint, without a gap.
    pub entries: Vec<RawEntry>,
    /// The last of them that is known to be committed, or the checkpoint's index.
    pub commit: Index,
    /// The highest index that any sound part of the log names.
    pub last_logged: Index,
    pub damage: Vec<Damage>,
}

/// Reads the entries after a checkpoint at `stored`, which belongs to `owner`.
pub(crate) fn salvage_log(
    segments: &BTreeMap<u64, Bytes>,
    stored: Index,
    owner: Option<(u64, NodeId)>,
) -> SalvagedLog {
    let found = SalvagedLog { owner, commit: stored, ..SalvagedLog::default() };
    let mut reader = SalvageReader { found, ..SalvageReader::default() };
    let kinds = segments.iter().map(|(&number, bytes)| (kind(number, bytes), number, bytes));
    let (mut kinds, mut last) = (kinds.peekable(), None);
    while let Some((kind, number, bytes)) = kinds.next() {
        match (kind, kinds.peek()) {
            // What follows the end of a finished segment was never synced.
            (SegmentKind::Begun(header), Some((SegmentKind::Begun(next), ..)))
                if next.number == header.number + 1 =>
            {
                reader.read_segment(&header, bytes, next.before_end);
            }
            (SegmentKind::Begun(header), _) => reader.read_segment(&header, bytes, u64::MAX),
            (SegmentKind::Bad(damage), _) => reader.skip(damage),
            (SegmentKind::Blank, _) => continue,
        }
        last = Some(number);
    }
    if let Some(damage) = lost_segment(segments, last) {
        reader.skip(damage);
    }
    reader.finish()
}

#[derive(Default)]
struct SalvageReader {
    found: SalvagedLog,
    /// The log as of the last record that was read, without the entries that were found already.
    log: RecoveredLog,
    /// The number of the last segment that was read.
    segment: Option<u64>,
    /// Whether damage lies between the entries in `log` and the last record.
    in_doubt: bool,
    /// The entries that followed the committed ones before the last damage.
    uncommitted: Vec<RawEntry>,
}

impl SalvageReader {
    fn read_segment(&mut self, header: &SegmentHeader, bytes: &Bytes, end: u64) {
        let damage = |at, why| Damage { file: File::Segment(header.number), at, why };
        let owner = (header.cluster, header.node);
        if *self.found.owner.get_or_insert(owner) != owner {
            return self.skip(damage(0, "the segment belongs to another member"));
        }
        self.enter(header);
        let framing = header.framing();
        for head in batch_headers(bytes, FIRST_BATCH, framing).iter().filter(|it| it.offset < end) {
            let Some((_, records, chain)) = decode_batch(bytes, head.offset, head.chain, framing)
            else {
                continue;
            };
            if head.chain != self.log.chain {
                self.skip(damage(self.log.end, "a bad record"));
            }
            records.into_iter().for_each(|record| self.apply(record));
            self.log.end = head.end(framing.block).expect("a batch that was read has an end");
            self.log.chain = chain;
            self.take_committed();
        }
    }

    fn enter(&mut self, header: &SegmentHeader) {
        match self.segment.replace(header.number) {
            Some(before) if before + 1 != header.number => {
                self.skip(Damage { file: File::Segment(before + 1), at: 0, why: MISSING });
            }
            Some(before) if header.chain != self.log.chain => {
                let (file, at) = (File::Segment(before), self.log.end);
                self.skip(Damage { file, at, why: "a bad record" });
            }
            _ => {}
        }
        if header.entries_void {
            self.apply(LogRecord::Restart(header.first.prev()));
        }
        self.apply(LogRecord::Truncate(header.first));
        self.apply(LogRecord::Hard(header.hard));
        (self.log.end, self.log.chain) = (FIRST_BATCH, header.chain);
        self.take_committed();
    }

    fn apply(&mut self, record: LogRecord) {
        let log = &mut self.log;
        match record {
            LogRecord::Hard(hard) => log.hard = hard,
            LogRecord::Truncate(from) => log.truncate_after(from.prev()),
            LogRecord::Restart(index) => {
                log.entries.clear();
                log.base = index;
            }
            LogRecord::Entry(term, index, kind, bytes) => {
                log.truncate_after(index.prev());
                let continues = log.entries.back().is_some_and(|last| last.term == term);
                if core::mem::take(&mut self.in_doubt) && !continues {
                    log.entries.clear();
                    log.base = index.prev();
                }
                log.entries.push_back(RawEntry { term, index, kind, bytes });
            }
        }
    }

    /// Moves the entries that are committed, and continue those that were found, out of the log.
    fn take_committed(&mut self) {
        let (found, log) = (&mut self.found, &mut self.log);
        found.last_logged = found.last_logged.max(log.last());
        let commit = if self.in_doubt { Index(0) } else { log.hard.commit };
        while let Some(entry) = log.entries.pop_front_if(|entry| {
            entry.index <= found.commit
                || entry.index == found.commit.next() && entry.index <= commit
        }) {
            log.base = entry.index;
            if entry.index > found.commit {
                found.commit = entry.index;
                found.entries.push(entry);
                self.uncommitted.clear();
            }
        }
    }

    /// Passes over damage.
    fn skip(&mut self, damage: Damage) {
        if self.found.damage.last().is_none_or(|last| last.file != damage.file) {
            self.found.damage.push(damage);
        }
        self.keep_uncommitted();
        self.in_doubt = true;
    }

    fn keep_uncommitted(&mut self) {
        if !self.in_doubt && self.log.base == self.found.commit {
            self.uncommitted = self.log.entries.iter().cloned().collect();
        }
    }

    fn finish(mut self) -> SalvagedLog {
        self.keep_uncommitted();
        self.found.entries.append(&mut self.uncommitted);
        self.found
    }
}
