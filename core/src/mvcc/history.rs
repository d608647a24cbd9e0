//! All versions of all keys, in revision order.
//!
//! ```text
//!   root ── ChunkGroup ── ChunkGroup     64 chunks each; records and live bits are apart, so that
//!            │ segments   live bits      marking a record dead copies 512 bytes and no references
//!            └─ ChunkRecords             64 records; packed, or a slice of a mapped file
//!   tail                                 the newest chunk: one allocation per record
//! ```
//!
//! A position is the number of a record, counted from zero without gaps. A record links to the
//! previous version of its key and to a much older one, so an old version is found in O(log
//! versions). A record is live as long as some readable revision needs it; compactions make records
//! dead.

mod recording;

use super::checksum::PrefixChecksum;
use super::chunk::{
    CHUNK_POSITIONS, Chunk, ChunkBody, ChunkBuilder, ChunkRecords, RecordLink, ScatteredChunk,
    pack, set_bits, step_back,
};
use super::record;
use crate::limits::CHANGES_MAX;
use crate::types::Revision;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// The number of chunks in a [`ChunkGroup`].
const CHUNKS_PER_GROUP: usize = 64;

/// Replaces a dead record in the tail: a header without links and an empty record.
const DEAD: &[u8] = &[0; 6];

/// A defragmentation rewrites a chunk only if at least one part in this many is dead.
const DEFRAGMENT_FRACTION: u64 = 32;

/// The history. Clones share its data until one of them changes.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    groups: Arc<Vec<ChunkGroup>>,
    sealed: u64,
    tail: HistoryTail,
    /// The size of the live records in bytes.
    pub(super) live_bytes: u64,
    /// The size of all records in memory, including dead ones.
    pub(super) total_bytes: u64,
    /// The number of live records.
    pub(super) live_records: u64,
}

#[derive(Clone, Debug)]
struct ChunkGroup {
    /// `None` for chunks without live records.
    chunk_records: Arc<Vec<Option<ChunkRecords>>>,
    live: Arc<[u64; CHUNKS_PER_GROUP]>,
    /// The first main revision of each chunk, including removed ones.
    first: Arc<Vec<i64>>,
}

#[derive(Clone, Debug, Default)]
struct HistoryTail {
    base: i64,
    records: Arc<Vec<Bytes>>,
    checksum: PrefixChecksum,
    live: u64,
}

impl HistoryTail {
    fn new(base: i64, records: Vec<Bytes>, live: u64) -> HistoryTail {
        HistoryTail { base, records: Arc::new(records), checksum: PrefixChecksum::default(), live }
    }
}

/// A reference to one version.
#[derive(Clone, Copy, Debug)]
pub(super) struct VersionRef<'a> {
    pub(super) position: u64,
    pub(super) link: RecordLink,
    /// The encoded `KeyValue`.
    pub(super) record: &'a [u8],
}

impl VersionRef<'_> {
    pub(super) fn revision(&self) -> Revision {
        Revision { main: self.link.main, sub: self.link.sub }
    }

    pub(super) fn prev(&self) -> Option<u64> {
        step_back(self.position, self.link.prev)
    }

    fn jump(&self) -> Option<u64> {
        step_back(self.position, self.link.jump)
    }
}

impl History {
    /// The position of the next record.
    pub(super) fn end(&self) -> u64 {
        self.sealed * CHUNK_POSITIONS + self.tail.records.len() as u64
    }

    /// The version at a position, if it is live.
    pub(super) fn get(&self, at: u64) -> Option<VersionRef<'_>> {
        let (base, raw) = self.raw(at)?;
        let mut rest = raw;
        let link =
            RecordLink::decode(base, &mut rest).expect("records are checked where they come in");
        Some(VersionRef { position: at, link, record: rest })
    }

    /// The encoded `KeyValue` of a live version, sharing its memory.
    pub(super) fn share(&self, found: &VersionRef<'_>) -> Bytes {
        let slot = slot(found.position);
        let raw = match self.chunk_at(found.position) {
            Some(segment) => segment.share(slot),
            None => self.tail.records.get(slot as usize).cloned(),
        };
        let raw = raw.expect("every live version has a record");
        raw.slice(raw.len() - found.record.len()..)
    }

    /// The key of the live version at a position.
    pub(super) fn key(&self, at: u64) -> &[u8] {
        let (_, raw) = self.raw(at).expect("the index points at living records");
        record::key_of(RecordLink::skip(raw))
    }

    fn raw(&self, at: u64) -> Option<(i64, &[u8])> {
        let slot = slot(at);
        let chunk = at / CHUNK_POSITIONS;
        if chunk >= self.sealed {
            let alive = chunk == self.sealed && self.tail.live & 1 << slot != 0;
            let record = if alive { self.tail.records.get(slot as usize) } else { None };
            return record.map(|record| (self.tail.base, record.as_ref()));
        }
        let (mid, nth) = group_and_index(chunk);
        let mid = &self.groups[mid];
        if mid.live[nth] & 1 << slot == 0 {
            return None;
        }
        let segment = mid.chunk_records[nth].as_ref()?;
        segment.get(slot).map(|raw| (segment.base, raw))
    }

    fn chunk_at(&self, at: u64) -> Option<&ChunkRecords> {
        let chunk = at / CHUNK_POSITIONS;
        if chunk >= self.sealed {
            return None;
        }
        let (mid, nth) = group_and_index(chunk);
        self.groups[mid].chunk_records[nth].as_ref()
    }

    /// Appends a version. `prev` is the position and the header of the key's newest version.
    pub(super) fn append(
        &mut self,
        revision: Revision,
        tombstone: bool,
        prev: Option<(u64, RecordLink)>,
        fields: &record::Fields<'_>,
    ) -> u64 {
        let at = self.end();
        let link_at = |at| self.get(at).map(|found| found.link);
        let link = RecordLink::of(revision, tombstone, at, prev, link_at);
        if self.tail.records.is_empty() {
            self.tail.base = revision.main;
        }
        let mut raw = Vec::with_capacity(fields.key.len() + fields.value.len() + 48);
        link.encode(self.tail.base, &mut raw);
        record::encode(fields, &mut raw);
        self.push(Bytes::from(raw));
        at
    }

    /// Appends a full chunk. There must be no open tail.
    pub(super) fn push_full(&mut self, chunk: ChunkRecords) {
        assert!(self.tail.records.is_empty(), "a chunk follows after full ones");
        self.count(&chunk);
        let (live, first) = (chunk.present, chunk.base);
        self.push_chunk(Some(chunk), live, first);
    }

    /// Appends the records of a chunk that is not full.
    pub(super) fn push_tail(&mut self, chunk: &ChunkBuilder) {
        self.tail.base = chunk.base();
        for raw in (0..).map_while(|nth| chunk.get(nth)) {
            self.push(Bytes::copy_from_slice(raw));
        }
    }

    fn push(&mut self, raw: Bytes) {
        let weight = raw.len() as u64;
        self.live_bytes += weight;
        self.total_bytes += weight;
        self.live_records += 1;
        self.tail.live |= 1 << self.tail.records.len();
        Arc::make_mut(&mut self.tail.records).push(raw);
        self.tail.checksum.appended(&self.tail.records);
        if self.tail.records.len() as u64 == CHUNK_POSITIONS {
            self.seal();
        }
    }

    fn seal(&mut self) {
        let HistoryTail { base, records, checksum, live } = core::mem::take(&mut self.tail);
        let body = pack(base, u64::MAX, Arc::unwrap_or_clone(records), checksum);
        let segment = ChunkRecords { base, present: u64::MAX, body };
        self.push_chunk(Some(segment), live, base);
        self.rewrite_chunk_if_dead(self.sealed - 1, 2, ChunkRecords::copy_live);
    }

    fn push_chunk(&mut self, segment: Option<ChunkRecords>, live: u64, first: i64) {
        let (mid, nth) = group_and_index(self.sealed);
        let root = Arc::make_mut(&mut self.groups);
        if mid == root.len() {
            let (segments, first) = (Arc::default(), Arc::default());
            root.push(ChunkGroup {
                chunk_records: segments,
                live: Arc::new([0; CHUNKS_PER_GROUP]),
                first,
            });
        }
        let mid = &mut root[mid];
        Arc::make_mut(&mut mid.chunk_records).push(segment);
        Arc::make_mut(&mut mid.first).push(first);
        Arc::make_mut(&mut mid.live)[nth] = live;
        self.sealed += 1;
        if live == 0 {
            self.rewrite_chunk(self.sealed - 1, ChunkRecords::copy_live);
        }
    }

    /// Marks the version at a position as dead. The tail releases its memory at once, a sealed
    /// chunk when half of its bytes are dead.
    pub(super) fn mark_dead(&mut self, at: u64) {
        let Some((_, raw)) = self.raw(at) else { return };
        let weight = raw.len() as u64;
        self.live_bytes -= weight;
        self.live_records -= 1;
        let (chunk, bit) = (at / CHUNK_POSITIONS, 1_u64 << slot(at));
        if chunk == self.sealed {
            self.tail.live &= !bit;
            self.total_bytes -= weight - DEAD.len() as u64;
            Arc::make_mut(&mut self.tail.records)[slot(at) as usize] = Bytes::from_static(DEAD);
            self.tail.checksum = PrefixChecksum::default();
            return;
        }
        let (mid, nth) = group_and_index(chunk);
        let mid = &mut Arc::make_mut(&mut self.groups)[mid];
        let live = &mut Arc::make_mut(&mut mid.live)[nth];
        *live &= !bit;
        self.rewrite_chunk_if_dead(chunk, 2, ChunkRecords::copy_live);
    }

    /// Rewrites up to `max` chunks, from `first` on, if more than a little of them is dead. Returns
    /// the next chunk, or `None` after the last one.
    pub(super) fn rewrite_chunks_from(&mut self, first: u64, max: u64) -> Option<u64> {
        let end = self.sealed.min(first.saturating_add(max));
        for chunk in first..end {
            // Many chunks may be rewritten at once, so their records are not copied here. The
            // checkpoint that follows copies them anyway.
            self.rewrite_chunk_if_dead(chunk, DEFRAGMENT_FRACTION, ChunkRecords::share_live);
        }
        (end < self.sealed).then_some(end)
    }

    /// Rewrites a sealed chunk if at least one part in `parts` of its bytes is dead.
    fn rewrite_chunk_if_dead(
        &mut self,
        chunk: u64,
        parts: u64,
        keep: fn(&ChunkRecords, u64) -> ChunkRecords,
    ) {
        let (mid, nth) = group_and_index(chunk);
        let mid = &self.groups[mid];
        let live = mid.live[nth];
        if mid.chunk_records[nth]
            .as_ref()
            .is_some_and(|segment| segment.has_dead_fraction(live, parts))
        {
            self.rewrite_chunk(chunk, keep);
        }
    }

    /// Rewrites a sealed chunk with only its live records.
    fn rewrite_chunk(&mut self, chunk: u64, keep: fn(&ChunkRecords, u64) -> ChunkRecords) {
        let (mid, nth) = group_and_index(chunk);
        let mid = &mut Arc::make_mut(&mut self.groups)[mid];
        let live = mid.live[nth];
        let segment = &mut Arc::make_mut(&mut mid.chunk_records)[nth];
        let Some(before) = segment.take() else { return };
        let after = (live != 0).then(|| keep(&before, live));
        let weight = |segment: &ChunkRecords| chunk_record_bytes(segment) as u64;
        self.total_bytes -= weight(&before);
        self.total_bytes += after.as_ref().map_or(0, weight);
        *segment = after;
    }

    /// The newest version with a revision up to `main`, among the one at `at` and the key's earlier
    /// versions.
    pub(super) fn at_revision(&self, at: u64, main: i64) -> Option<VersionRef<'_>> {
        self.back_to(self.get(at)?, main)
    }

    /// The same, from a version that was read already.
    pub(super) fn back_to<'a>(
        &'a self,
        mut found: VersionRef<'a>,
        main: i64,
    ) -> Option<VersionRef<'a>> {
        while found.link.main > main {
            let far = found.jump().and_then(|at| self.get(at)).filter(|far| far.link.main > main);
            found = match far {
                Some(far) => far,
                None => self.get(found.prev()?)?,
            };
        }
        Some(found)
    }

    /// The first position whose revision is at least `main`, whether its record is live or not.
    pub(super) fn position_of(&self, main: i64) -> u64 {
        let mid = self.groups.partition_point(|mid| mid.first.first().is_some_and(|f| *f < main));
        let chunk = match mid.checked_sub(1) {
            None => 0,
            Some(mid) => {
                let nth = self.groups[mid].first.partition_point(|first| *first < main);
                (mid * CHUNKS_PER_GROUP + nth.saturating_sub(1)) as u64
            }
        };
        // The chunk before may end with records of the same revision. Most requests are for recent
        // revisions, so the tail is checked first: nothing before it is newer than its start.
        let is_new = !self.tail.records.is_empty() && self.tail.base < main;
        let chunk = if is_new { self.sealed } else { chunk.saturating_sub(1) };
        let mut at = chunk * CHUNK_POSITIONS;
        while at < self.end() && self.get(at).is_none_or(|found| found.link.main < main) {
            at += 1;
        }
        at
    }

    /// The live versions from a position on, in revision order.
    pub(super) fn scan(&self, from: u64) -> impl Iterator<Item = VersionRef<'_>> {
        let end = self.end();
        let mut at = from;
        core::iter::from_fn(move || {
            while at < end {
                let here = at;
                at += 1;
                if let Some(found) = self.get(here) {
                    return Some(found);
                }
            }
            None
        })
    }

    pub(super) fn sealed(&self) -> u64 {
        self.sealed
    }

    /// The sealed chunks from this number on, except those without live records.
    pub(super) fn chunks_from(&self, first: u64) -> impl Iterator<Item = Chunk> {
        (first..self.sealed).filter_map(|number| {
            let segment = self.chunk_at(number * CHUNK_POSITIONS)?;
            let (version, bytes) = (segment.present, segment.to_bytes());
            Some(Chunk { number, version, bytes })
        })
    }

    /// The first of [`History::chunks_from`], without a copy of large values.
    pub(super) fn first_chunk_from(&self, first: u64) -> Option<ScatteredChunk> {
        (first..self.sealed)
            .find_map(|number| Some(self.chunk_at(number * CHUNK_POSITIONS)?.scattered(number)))
    }

    /// The encoded tail. It starts with its chunk number, so that removed chunks before it are
    /// detected.
    pub(super) fn tail(&self) -> Bytes {
        let HistoryTail { base, records, checksum, .. } = &self.tail;
        let present = (1_u64 << records.len()) - 1;
        let body = ChunkBody::Unpacked(Arc::clone(records), *checksum);
        let segment = ChunkRecords { base: *base, present, body };
        let mut out = Vec::from(self.sealed.to_le_bytes());
        out.extend_from_slice(&segment.to_bytes());
        Bytes::from(out)
    }

    /// The dead records in the chunks and the tail. For each chunk that has any, the list holds the
    /// chunk's number and the bits of its live records.
    pub(super) fn dead(&self) -> Bytes {
        let mut out = Vec::new();
        let mut push = |number: u64, live: u64| {
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(&live.to_le_bytes());
        };
        for number in 0..self.sealed {
            let (mid, nth) = group_and_index(number);
            let mid = &self.groups[mid];
            if mid.chunk_records[nth]
                .as_ref()
                .is_some_and(|segment| segment.present != mid.live[nth])
            {
                push(number, mid.live[nth]);
            }
        }
        if self.tail.live.count_ones() as usize != self.tail.records.len() {
            push(self.sealed, self.tail.live);
        }
        Bytes::from(out)
    }

    /// Marks the records as dead that [`History::dead`] listed.
    pub(super) fn restore_dead(&mut self, dead: &[u8]) -> Result<(), &'static str> {
        let (numbers, rest) = dead.as_chunks::<8>();
        let (pairs, odd) = numbers.as_chunks::<2>();
        if !rest.is_empty() || !odd.is_empty() {
            return Err("the list of what died in the history is damaged");
        }
        for [number, live] in pairs {
            let (number, live) = (u64::from_le_bytes(*number), u64::from_le_bytes(*live));
            if number > self.sealed {
                return Err("the list of what died names a chunk that is not there");
            }
            for slot in set_bits(!live) {
                self.mark_dead(number * CHUNK_POSITIONS + u64::from(slot));
            }
        }
        Ok(())
    }

    /// Replaces a chunk's bytes by equal ones from a mapped file. Returns `false` if the chunk has
    /// changed since.
    pub(super) fn adopt(&mut self, chunk: &Chunk) -> bool {
        let (mid, nth) = group_and_index(chunk.number);
        if chunk.number >= self.sealed {
            return false;
        }
        let same = |segment: &ChunkRecords| segment.present == chunk.version;
        if !self.groups[mid].chunk_records[nth].as_ref().is_some_and(same) {
            return false;
        }
        let mid = &mut Arc::make_mut(&mut self.groups)[mid];
        let segment = Arc::make_mut(&mut mid.chunk_records)[nth].as_mut();
        let segment = segment.expect("the segment was found above");
        segment.body = ChunkBody::Packed(chunk.bytes.clone());
        true
    }

    /// Restores a history with this many revisions from its chunks, in ascending order, and its
    /// tail. All records count as live.
    pub(super) fn restore(
        revisions: u64,
        chunks: impl IntoIterator<Item = (u64, Bytes)>,
        tail: Bytes,
    ) -> Result<History, &'static str> {
        let mut history = History::default();
        let most = revisions.saturating_mul(CHANGES_MAX) / CHUNK_POSITIONS;
        let mut first = 0;
        for (number, bytes) in chunks {
            if number < history.sealed {
                return Err("chunks of the history are out of order");
            }
            history.skip_to(number, first, most)?;
            let segment =
                ChunkRecords::from_bytes(bytes).ok_or("a chunk of the history is damaged")?;
            first = segment.base;
            history.push_full(segment);
        }
        let (number, rest) =
            tail.split_at_checked(8).ok_or("the tail of the history is damaged")?;
        let number = u64::from_le_bytes(number.try_into().expect("eight bytes were split off"));
        if number < history.sealed {
            return Err("the tail of the history lies before its chunks");
        }
        history.skip_to(number, first, most)?;
        let segment = ChunkRecords::from_bytes(tail.slice_ref(rest));
        let segment = segment.ok_or("the tail of the history is damaged")?;
        let records: Vec<Bytes> = set_bits(segment.present)
            .filter_map(|slot| segment.share(slot))
            .map(|raw| Bytes::copy_from_slice(&raw))
            .collect();
        if segment.present.trailing_ones() as usize != records.len() || records.len() >= 64 {
            return Err("the tail of the history has gaps");
        }
        history.count(&segment);
        history.tail = HistoryTail::new(segment.base, records, segment.present);
        Ok(history)
    }

    /// Adds the removed chunks before `number`. Each takes some memory, so a number that no valid
    /// history reaches is refused.
    fn skip_to(&mut self, number: u64, first: i64, most: u64) -> Result<(), &'static str> {
        if number > most {
            return Err("the history has more chunks than its revisions can fill");
        }
        while self.sealed < number {
            self.push_chunk(None, 0, first);
        }
        Ok(())
    }

    fn count(&mut self, segment: &ChunkRecords) {
        let weight = chunk_record_bytes(segment) as u64;
        self.live_bytes += weight;
        self.total_bytes += weight;
        self.live_records += u64::from(segment.present.count_ones());
    }
}

/// The size of a chunk's records alone, whether packed or not.
fn chunk_record_bytes(segment: &ChunkRecords) -> usize {
    match &segment.body {
        ChunkBody::Unpacked(..) => segment.weight(),
        ChunkBody::Packed(bytes) => bytes.len() - 16 - 4 * segment.present.count_ones() as usize,
    }
}

fn slot(at: u64) -> u32 {
    u32::try_from(at % CHUNK_POSITIONS).expect("below 64")
}

fn group_and_index(chunk: u64) -> (usize, usize) {
    let chunk = usize::try_from(chunk).expect("the history fits memory");
    (chunk / CHUNKS_PER_GROUP, chunk % CHUNKS_PER_GROUP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_of_large_records_knows_their_checksum_even_if_one_died_in_the_tail() {
        for dies_after in [None, Some(0), Some(30), Some(62)] {
            let mut history = History::default();
            for nth in 0..64 {
                let value = [nth; crate::limits::LARGE_ENTRY_BYTES];
                let fields = record::Fields { key: b"k", value: &value, ..Default::default() };
                history.append(Revision { main: nth.into(), sub: 0 }, false, None, &fields);
                if dies_after == Some(nth) {
                    history.mark_dead(0);
                }
            }
            let chunk = history.first_chunk_from(0).expect("it is full");
            let (crc, unread) = chunk.checksum.continue_from(0, &chunk.records);
            let expected = crc32fast::hash(&chunk.records.concat());
            assert_eq!((crc, unread.len()), (expected, 0), "{dies_after:?}");
            assert_eq!(chunk.records.len(), 64);
        }
    }
}
