//! All versions of all keys, in revision order.
//!
//! ```text
//!   chunks   by number: up to 64 records each; packed, or a slice of a mapped file
//!   dead     by number: a bit for each dead record. Apart, so that marking one copies no references
//!   tail     the newest chunk: one allocation per record
//! ```
//!
//! A position is the number of a record, counted from zero. A chunk of large values ends early, with a
//! revision, and its other positions stay unused. A record links to the previous version of its key and
//! to a much older one, so an old version is found in O(log versions). A record is live as long as some
//! readable revision needs it; compactions make records dead. A chunk without live records is gone, and
//! costs neither memory nor time: whatever walks the history goes from one live position to the next.

mod recording;

use super::borrowed::BorrowingBody;
use super::checksum::PrefixChecksum;
use super::chunk::{
    CHUNK_POSITIONS, Chunk, ChunkBuilder, ChunkRecords, RecordLink, ScatteredChunk, append_packed,
    front_of, pack, step_back,
};
use super::chunk_bytes::ChunkBytes;
use super::digest::ChunkDigest;
use super::read_ahead::ReadAhead;
use super::record;
use super::verify::{DamageFlag, DamagedChunk};
use crate::basics::limits::{CHANGES_MAX, STEP_KEYS};
use crate::basics::steps::VisitMeter;
use crate::basics::{Revision, SparseMap, set_bits};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// The most chunks of any history: positions leave a bit to the index, and never overflow.
const CHUNKS_MAX: u64 = 1 << 56;

/// The size from which on the tail is sealed before it is full. It stays in the heap, and each checkpoint
/// copies all of it.
pub(super) const TAIL_BYTES_MAX: usize = 1024 * 1024;

/// Replaces a dead record in the tail: a header without links and an empty record.
const DEAD: &[u8] = &[0; 6];

/// A defragmentation rewrites a chunk only if at least one part in this many is dead.
const DEFRAGMENT_FRACTION: u64 = 32;

/// A step ends once it has rewritten chunks of this size, which it had to read.
const STEP_REWRITE_BYTES: u64 = 4 * 1024 * 1024;

/// The chunks that are announced together while a restored history is read.
const CHUNKS_AHEAD: usize = 32;

const DAMAGED_CHUNK: &str = "a chunk of the history is damaged";

/// The history. Clones share its data until one of them changes.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    chunks: SparseMap<ChunkRecords>,
    /// The dead records of those chunks that have any. Each chunk also has a live one.
    dead: SparseMap<u64>,
    /// For chunks up to the compacted revision: what they add to the next compaction's hash.
    digests: SparseMap<ChunkDigest>,
    /// The chunks of which at least half of the bytes are dead.
    half_dead: SparseMap<()>,
    /// The number of the tail's chunk.
    sealed: u64,
    tail: HistoryTail,
    /// The size of the live records in bytes.
    pub(super) live_bytes: u64,
    /// The size of all records in memory, including dead ones.
    pub(super) total_bytes: u64,
    /// The number of live records.
    pub(super) live_records: u64,
    /// Counts the versions that are read and written, in this history and all its copies.
    pub(super) meter: VisitMeter,
    /// Shared by all histories that stem from the same one, and so agree on positions.
    pub(super) origin: Arc<DamageFlag>,
    /// The size of all chunks that were verified for a rewrite, by which steps bound their work.
    pub(super) rewritten_bytes: u64,
}

#[derive(Clone, Debug, Default)]
struct HistoryTail {
    base: i64,
    records: Arc<Vec<Bytes>>,
    checksum: PrefixChecksum,
    live: u64,
    /// The size of the records.
    bytes: usize,
}

impl HistoryTail {
    fn new(base: i64, records: Vec<Bytes>, live: u64) -> HistoryTail {
        let (bytes, checksum) = (records.iter().map(Bytes::len).sum(), PrefixChecksum::default());
        HistoryTail { base, records: Arc::new(records), checksum, live, bytes }
    }
}

/// What is computed of a restored chunk while it is read anyway.
#[derive(Debug)]
pub(super) struct ChunkChecksums {
    number: u64,
    crc: u32,
    digest: Option<ChunkDigest>,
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
        self.meter.count();
        let (base, raw) = self.raw(at)?;
        let mut rest = raw;
        let link =
            RecordLink::decode(base, &mut rest).expect("records are checked where they come in");
        Some(VersionRef { position: at, link, record: self.or_borrowed(at, rest) })
    }

    /// The live versions of a chunk or the tail, at a third of the cost of finding each. `None` if one is unreadable.
    pub(super) fn versions_of(&self, chunk: u64) -> Option<Vec<VersionRef<'_>>> {
        let (sealed, live) = (self.chunks.get(chunk), self.live_slots(chunk));
        let mut versions = Vec::with_capacity(live.count_ones() as usize);
        for slot in set_bits(live) {
            self.meter.count();
            let (base, mut rest) = match sealed {
                Some(records) => (records.base, records.get(slot)?),
                None => (self.tail.base, &self.tail.records.get(slot as usize)?[..]),
            };
            let position = chunk * CHUNK_POSITIONS + u64::from(slot);
            let link = RecordLink::decode(base, &mut rest)?;
            versions.push(VersionRef { position, link, record: self.or_borrowed(position, rest) });
        }
        Some(versions)
    }

    /// The record at a position, given what follows its header.
    fn or_borrowed<'a>(&'a self, at: u64, own: &'a [u8]) -> &'a [u8] {
        if !own.is_empty() {
            return own;
        }
        self.borrowing_at(at).map_or(own, |body| body.borrowed(slot(at)))
    }

    fn borrowing_at(&self, at: u64) -> Option<&BorrowingBody> {
        self.chunks.get(at / CHUNK_POSITIONS)?.borrowing()
    }

    /// The encoded `KeyValue` of a live version, sharing its memory.
    pub(super) fn share(&self, found: &VersionRef<'_>) -> Bytes {
        let slot = slot(found.position);
        let raw = match self.chunks.get(found.position / CHUNK_POSITIONS) {
            Some(segment) => segment.share(slot),
            None => self.tail.records.get(slot as usize).cloned(),
        };
        let mut raw = raw.expect("every live version has a record");
        raw.advance(raw.len() - found.record.len());
        raw
    }

    /// The key of the live version at a position.
    pub(super) fn key(&self, at: u64) -> &[u8] {
        let (_, raw) = self.raw(at).expect("the index points at living records");
        record::key_of(self.or_borrowed(at, RecordLink::skip(raw)))
    }

    /// The bytes that finding a version reads, if they may be in a file.
    pub(super) fn front_at(&self, at: u64) -> Option<&[u8]> {
        self.chunks.get(at / CHUNK_POSITIONS)?.front()
    }

    /// The bytes of a live version. They are not read.
    pub(super) fn bytes_at(&self, at: u64) -> Option<&[u8]> {
        self.raw(at).map(|(_, raw)| raw)
    }

    fn raw(&self, at: u64) -> Option<(i64, &[u8])> {
        let slot = slot(at);
        let chunk = at / CHUNK_POSITIONS;
        if chunk >= self.sealed {
            let alive = chunk == self.sealed && self.tail.live & 1 << slot != 0;
            let record = if alive { self.tail.records.get(slot as usize) } else { None };
            return record.map(|record| (self.tail.base, record.as_ref()));
        }
        let records = self.chunks.get(chunk).filter(|_| self.dead_slots(chunk) & 1 << slot == 0)?;
        records.get(slot).map(|raw| (records.base, raw))
    }

    /// Whether a position has a live version. Its bytes are not read.
    pub(super) fn is_live(&self, at: u64) -> bool {
        self.live_slots(at / CHUNK_POSITIONS) & 1 << slot(at) != 0
    }

    /// A bit for each live version of a chunk or the tail.
    pub(super) fn live_slots(&self, chunk: u64) -> u64 {
        if chunk == self.sealed {
            self.tail.live
        } else {
            self.chunks.get(chunk).map_or(0, |records| records.present & !self.dead_slots(chunk))
        }
    }

    /// A bit for each dead version that a sealed chunk still has.
    pub(super) fn dead_slots(&self, chunk: u64) -> u64 {
        self.dead.get(chunk).copied().unwrap_or(0)
    }

    /// The size of the records of an existing chunk or the tail.
    pub(super) fn chunk_bytes(&self, chunk: u64) -> usize {
        self.chunks.get(chunk).map_or(self.tail.bytes, ChunkRecords::weight)
    }

    /// A chunk's digest, if it can be narrowed to these slots: that takes the records of all that it covers.
    pub(super) fn digest_with(&self, chunk: u64, slots: u64) -> Option<&ChunkDigest> {
        let present = self.chunks.get(chunk)?.present;
        self.digests.get(chunk).filter(|it| slots & !it.covered == 0 && it.covered & !present == 0)
    }

    pub(super) fn set_digest(&mut self, chunk: u64, digest: ChunkDigest) {
        let place = self.digests.get_or_insert(chunk, || digest.clone());
        *place = digest;
    }

    /// Compares a chunk with its checksum. The tail has none: it is never mapped.
    pub(super) fn verify(&self, chunk: u64) -> Result<(), DamagedChunk> {
        match self.chunks.get(chunk).is_none_or(ChunkRecords::is_intact) {
            true => Ok(()),
            false => Err(self.origin.set()),
        }
    }

    /// The first live position from `from` on.
    pub(super) fn next_live(&self, from: u64) -> Option<u64> {
        let first = from / CHUNK_POSITIONS;
        let lowest = |chunk: u64, live: u64| {
            let live = if chunk == first { live >> slot(from) << slot(from) } else { live };
            (live != 0).then(|| chunk * CHUNK_POSITIONS + u64::from(live.trailing_zeros()))
        };
        if first < self.sealed {
            // If the first chunk has none left, the next one has.
            for from in [first, first + 1] {
                let Some((chunk, records)) = self.chunks.first_from(from) else { break };
                if let Some(at) = lowest(chunk, records.present & !self.dead_slots(chunk)) {
                    return Some(at);
                }
            }
        }
        lowest(self.sealed, self.tail.live).filter(|_| first <= self.sealed)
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

    /// Appends a sealed chunk. There must be no open tail.
    pub(super) fn push_sealed(&mut self, chunk: ChunkRecords) {
        assert!(self.tail.records.is_empty(), "a chunk follows after sealed ones");
        self.count(&chunk);
        let live = chunk.present;
        self.push_chunk(chunk, live);
    }

    /// Appends the records of a chunk that is not sealed.
    pub(super) fn push_tail(&mut self, chunk: &ChunkBuilder) {
        self.tail.base = chunk.base();
        for raw in (0..).map_while(|nth| chunk.get(nth)) {
            self.push(Bytes::copy_from_slice(raw));
        }
    }

    fn push(&mut self, raw: Bytes) {
        self.meter.count();
        let weight = raw.len() as u64;
        self.live_bytes += weight;
        self.total_bytes += weight;
        self.live_records += 1;
        self.tail.live |= 1 << self.tail.records.len();
        self.tail.bytes += raw.len();
        Arc::make_mut(&mut self.tail.records).push(raw);
        self.tail.checksum.appended(&self.tail.records);
        if self.tail.records.len() as u64 == CHUNK_POSITIONS {
            self.seal();
        }
    }

    /// The last version of a revision was appended. Only here may positions be skipped:
    /// [`position_within`](History::position_within) relies on that.
    pub(super) fn end_revision(&mut self) {
        if self.tail.bytes >= TAIL_BYTES_MAX {
            self.seal();
        }
    }

    fn seal(&mut self) {
        let HistoryTail { base, records, checksum, live, .. } = core::mem::take(&mut self.tail);
        let present = u64::MAX >> (CHUNK_POSITIONS - records.len() as u64);
        let body = pack(base, present, Arc::unwrap_or_clone(records), checksum);
        self.push_chunk(ChunkRecords::new(base, present, body), live);
        self.rewrite_chunk_if_dead(self.sealed - 1, 2, ChunkRecords::copy_live);
    }

    fn push_chunk(&mut self, records: ChunkRecords, live: u64) {
        if records.present != live {
            self.dead.get_or_insert(self.sealed, || records.present & !live);
        }
        self.chunks.get_or_insert(self.sealed, || records);
        self.sealed += 1;
        if live == 0 {
            self.rewrite_chunk(self.sealed - 1, ChunkRecords::copy_live);
        }
    }

    /// The bytes with which a live version counts.
    pub(super) fn len_at(&self, at: u64) -> Option<usize> {
        let (_, raw) = self.raw(at)?;
        Some(raw.len() + self.borrowing_at(at).map_or(0, |body| body.borrowed_len(slot(at))))
    }

    /// Marks the version at a position as dead. The tail releases its memory at once, a sealed
    /// chunk with its last version or in [`History::rewrite_half_dead`].
    pub(super) fn mark_dead(&mut self, at: u64) {
        let Some(len) = self.len_at(at) else { return };
        let weight = len as u64;
        self.live_bytes -= weight;
        self.live_records -= 1;
        let (chunk, bit) = (at / CHUNK_POSITIONS, 1_u64 << slot(at));
        if chunk == self.sealed {
            self.tail.live &= !bit;
            self.tail.bytes -= len - DEAD.len();
            self.total_bytes -= weight - DEAD.len() as u64;
            Arc::make_mut(&mut self.tail.records)[slot(at) as usize] = Bytes::from_static(DEAD);
            self.tail.checksum = PrefixChecksum::default();
            return;
        }
        *self.dead.get_or_insert(chunk, || 0) |= bit;
        match self.live_slots(chunk) {
            0 => self.rewrite_chunk(chunk, ChunkRecords::copy_live),
            _ => self.note_if_half_dead(chunk),
        }
    }

    fn note_if_half_dead(&mut self, chunk: u64) {
        if self.half_dead.get(chunk).is_none() && self.has_dead_fraction(chunk, 2) {
            self.half_dead.get_or_insert(chunk, || ());
        }
    }

    /// Rewrites half-dead chunks with about `max` live records. Returns whether any are left.
    pub(super) fn rewrite_half_dead(&mut self, max: usize, read_ahead: Option<ReadAhead>) -> bool {
        let (mut batch, mut records, mut bytes) = (Vec::new(), 0, 0);
        for (chunk, ()) in self.half_dead.iter_from(0) {
            batch.push(chunk);
            records += self.live_slots(chunk).count_ones() as usize;
            bytes += self.chunk_bytes(chunk) as u64;
            if records >= max || bytes >= STEP_REWRITE_BYTES {
                break;
            }
        }
        if let Some(read_ahead) = read_ahead {
            read_ahead(&mut batch.iter().filter_map(|it| self.chunks.get(*it)?.packed_bytes()));
        }
        for chunk in batch {
            self.rewrite_chunk(chunk, ChunkRecords::copy_live);
        }
        self.half_dead.first_from(0).is_some()
    }

    /// Rewrites up to `max` chunks, from `first` on, if more than a little of them is dead. Returns
    /// the next chunk, or `None` after the last one.
    pub(super) fn rewrite_chunks_from(&mut self, first: u64, max: u64) -> Option<u64> {
        let mut next = self.chunks.first_from(first).map(|(chunk, _)| chunk);
        let limit = self.rewritten_bytes + STEP_REWRITE_BYTES;
        for _ in 0..max {
            let chunk = next?;
            if self.rewritten_bytes >= limit {
                break;
            }
            // Many chunks may be rewritten at once, so their records are not copied here. The
            // checkpoint that follows copies them anyway.
            self.rewrite_chunk_if_dead(chunk, DEFRAGMENT_FRACTION, ChunkRecords::share_live);
            next = self.chunks.first_from(chunk + 1).map(|(chunk, _)| chunk);
        }
        next
    }

    /// Rewrites a sealed chunk if at least one part in `parts` of its bytes is dead.
    fn rewrite_chunk_if_dead(
        &mut self,
        chunk: u64,
        parts: u64,
        keep: fn(&ChunkRecords, u64) -> ChunkRecords,
    ) {
        if self.has_dead_fraction(chunk, parts) {
            self.rewrite_chunk(chunk, keep);
        }
    }

    fn has_dead_fraction(&self, chunk: u64, parts: u64) -> bool {
        let found = self.dead.get(chunk).zip(self.chunks.get(chunk));
        found.is_some_and(|(dead, records)| records.has_dead_fraction(!dead, parts))
    }

    /// Rewrites a sealed chunk with only its live records, or removes it if it has none. A damaged one
    /// stays as it is, since its copy would get a valid checksum.
    fn rewrite_chunk(&mut self, chunk: u64, keep: fn(&ChunkRecords, u64) -> ChunkRecords) {
        let live = self.live_slots(chunk);
        let Some(records) = self.chunks.get_mut(chunk) else { return };
        self.half_dead.remove(chunk);
        let before = records.weight() as u64;
        if live == 0 {
            self.total_bytes -= before;
            self.chunks.remove(chunk);
            self.dead.remove(chunk);
            self.digests.remove(chunk);
            return;
        }
        self.rewritten_bytes += before;
        if !records.is_intact() {
            self.origin.set();
            return;
        }
        *records = keep(records, live);
        self.dead.remove(chunk);
        self.total_bytes = self.total_bytes - before + records.weight() as u64;
    }

    /// The newest version with a revision up to `main`, among the one at `at` and the key's earlier
    /// versions.
    pub(super) fn at_revision(&self, at: u64, main: i64) -> Option<VersionRef<'_>> {
        self.last_before(self.get(at)?, Revision { main, sub: i64::MAX })
    }

    /// The newest version before a revision, among this one and the key's earlier versions.
    pub(super) fn last_before<'a>(
        &'a self,
        mut found: VersionRef<'a>,
        end: Revision,
    ) -> Option<VersionRef<'a>> {
        while found.revision() >= end {
            let far = found.jump().and_then(|at| self.get(at)).filter(|far| far.revision() >= end);
            found = match far {
                Some(far) => far,
                None => self.get(found.prev()?)?,
            };
        }
        Some(found)
    }

    /// The first live position whose revision is at least `main`, or the end.
    pub(super) fn position_of(&self, main: i64) -> u64 {
        // Most requests are for recent revisions, so the tail is checked first: nothing before it is
        // newer than its start.
        let is_new = !self.tail.records.is_empty() && self.tail.base < main;
        let chunk = if is_new { self.sealed } else { self.last_chunk_begun_before(main) };
        let mut versions = self.scan(chunk * CHUNK_POSITIONS);
        versions.find(|found| found.link.main >= main).map_or(self.end(), |found| found.position)
    }

    /// A position from which a scan begins with the first live version that is not older than `revision`.
    pub(super) fn position_within(&self, revision: Revision) -> u64 {
        let mut low = self.position_of(revision.main);
        // Each position raises the sub revision, by more than one in an imported database with gaps.
        let mut high = low.saturating_add(revision.sub.unsigned_abs()).min(self.end());
        while low < high {
            let middle = u64::midpoint(low, high);
            match self.scan(middle).next() {
                Some(found) if found.revision() < revision => low = middle + 1,
                _ => high = middle,
            }
        }
        low
    }

    /// The last chunk whose first revision is below `main`; zero if there is none.
    fn last_chunk_begun_before(&self, main: i64) -> u64 {
        let (mut low, mut high) = (0, self.sealed);
        while high - low > 1 {
            let middle = u64::midpoint(low, high);
            match self.chunks.first_from(middle) {
                Some((chunk, records)) if records.base < main && chunk < high => low = chunk,
                _ => high = middle,
            }
        }
        low
    }

    /// The live versions from a position on, in revision order.
    pub(super) fn scan(&self, from: u64) -> Scan<'_> {
        Scan { history: self, from }
    }

    /// Passes on all live versions, the newest first. Each chunk is checked just before its versions, so
    /// that a history which is larger than the memory is read only once. Returns the checksums of the
    /// chunks, for [`History::set_checksums`]. The next compaction reads those after `compacted`, so they get no digest.
    pub(super) fn check_back<'a>(
        &'a self,
        compacted: i64,
        read_ahead: Option<ReadAhead>,
        mut each: impl FnMut(VersionRef<'a>) -> Result<(), &'static str>,
    ) -> Result<Vec<ChunkChecksums>, &'static str> {
        let mut versions = |chunk: u64| {
            let positions = chunk * CHUNK_POSITIONS..(chunk + 1) * CHUNK_POSITIONS;
            positions.rev().filter_map(|at| self.get(at)).try_for_each(&mut each)
        };
        versions(self.sealed)?;
        let chunks: Vec<_> = self.chunks.iter_from(0).collect();
        let mut checksums = Vec::with_capacity(chunks.len());
        let mut batches = chunks.rchunks(CHUNKS_AHEAD).peekable();
        while let Some(batch) = batches.next() {
            if let Some((read_ahead, next)) = read_ahead.zip(batches.peek()) {
                read_ahead(&mut next.iter().filter_map(|(_, records)| records.packed_bytes()));
            }
            for (number, records) in batch.iter().rev() {
                if !records.has_valid_records() {
                    return Err(DAMAGED_CHUNK);
                }
                let (crc, live) = (records.compute_crc(), self.live_slots(*number));
                let digest = (records.base < compacted).then(|| ChunkDigest::of(records, live));
                checksums.push(ChunkChecksums { number: *number, crc, digest: digest.flatten() });
                versions(*number)?;
            }
        }
        Ok(checksums)
    }

    /// Completes the chunks of a restored history, whose frames were just verified.
    pub(super) fn set_checksums(&mut self, checksums: &[ChunkChecksums]) {
        for ChunkChecksums { number, crc, digest } in checksums {
            self.chunks.get_mut(*number).expect("it was just read").set_crc(*crc);
            if let Some(digest) = digest {
                self.set_digest(*number, digest.clone());
            }
        }
    }

    pub(super) fn sealed(&self) -> u64 {
        self.sealed
    }

    pub(super) fn records_of(&self, chunk: u64) -> Option<&ChunkRecords> {
        self.chunks.get(chunk)
    }

    pub(super) fn records_from(&self, first: u64) -> impl Iterator<Item = (u64, &ChunkRecords)> {
        self.chunks.iter_from(first)
    }

    /// The sealed chunks as they are now. The copy shares the table.
    pub(super) fn share_chunks(&self) -> SparseMap<ChunkRecords> {
        self.chunks.clone()
    }

    pub(super) fn set_borrowing(&mut self, chunk: u64, body: BorrowingBody) {
        self.chunks.get_mut(chunk).expect("the body was made from it").set_borrowing(body);
    }

    /// The sealed chunks from this number on, except those without live records.
    pub(super) fn chunks_from(&self, first: u64) -> impl Iterator<Item = Chunk> {
        self.chunks.iter_from(first).map(|(number, records)| Chunk {
            number,
            version: records.present,
            bytes: records.encoded(),
        })
    }

    /// The first of [`History::chunks_from`], without a copy of large values.
    pub(super) fn first_chunk_from(&self, first: u64) -> Option<ScatteredChunk> {
        self.chunks.first_from(first).map(|(number, records)| records.scattered(number))
    }

    /// The sealed chunks with their numbers and the bits of their live records.
    fn sealed_chunks(&self) -> impl Iterator<Item = (u64, &ChunkRecords, u64)> {
        self.chunks.iter_from(0).map(|(number, records)| (number, records, self.live_slots(number)))
    }

    /// The encoded tail. It starts with its chunk number, so that removed chunks before it are
    /// detected.
    pub(super) fn tail(&self) -> Bytes {
        let HistoryTail { base, records, .. } = &self.tail;
        let mut out = Vec::from(self.sealed.to_le_bytes());
        append_packed(*base, (1_u64 << records.len()) - 1, records, &mut out);
        Bytes::from(out)
    }

    /// The dead records in the chunks and the tail. For each chunk that has any, the list holds the
    /// chunk's number and the bits of its live records.
    pub(super) fn dead(&self) -> Bytes {
        let sealed = self.dead.iter_from(0).map(|(number, _)| [number, self.live_slots(number)]);
        sealed.chain(self.dead_in_tail()).flatten().flat_map(u64::to_le_bytes).collect()
    }

    /// The tail's entry in that list.
    pub(super) fn dead_in_tail(&self) -> Option<[u64; 2]> {
        let has_dead = self.tail.live.count_ones() as usize != self.tail.records.len();
        has_dead.then_some([self.sealed, self.tail.live])
    }

    /// Marks the records as dead that [`History::dead`] listed.
    pub(super) fn restore_dead(
        &mut self,
        dead: &[u8],
        read_ahead: Option<ReadAhead>,
    ) -> Result<(), &'static str> {
        let (numbers, rest) = dead.as_chunks::<8>();
        let (pairs, odd) = numbers.as_chunks::<2>();
        if !rest.is_empty() || !odd.is_empty() {
            return Err("the history's list of superseded versions is damaged");
        }
        for (nth, [number, live]) in pairs.iter().enumerate() {
            if let Some(read_ahead) = read_ahead.filter(|_| nth.is_multiple_of(STEP_KEYS)) {
                let next =
                    pairs[nth..].iter().take(STEP_KEYS).map(|[it, _]| u64::from_le_bytes(*it));
                read_ahead(&mut next.filter_map(|number| self.chunks.get(number)?.front()));
            }
            let (number, live) = (u64::from_le_bytes(*number), u64::from_le_bytes(*live));
            if number > self.sealed {
                return Err("the list of superseded versions names a missing chunk");
            }
            for slot in set_bits(!live) {
                self.mark_dead(number * CHUNK_POSITIONS + u64::from(slot));
            }
        }
        Ok(())
    }

    /// Serves a chunk from its copy in a mapped file, also if it was thinned since: that may be the last copy for
    /// a long time. Returns `false` if the chunk has changed.
    pub(super) fn adopt(&mut self, chunk: &Chunk) -> bool {
        if self.chunks.get(chunk.number).is_none_or(|records| records.present & !chunk.version != 0)
        {
            return false;
        }
        let records = self.chunks.get_mut(chunk.number).expect("the chunk was found above");
        records.map_to(chunk.bytes.clone(), chunk.version);
        records.present == chunk.version
    }

    /// Restores a history with this many revisions from its chunks, in ascending order, and its
    /// tail. All records count as live. None may be read before [`History::check_back`] has passed.
    pub(super) fn restore(
        revisions: u64,
        chunks: &[(u64, ChunkBytes)],
        tail: Bytes,
        read_ahead: Option<ReadAhead>,
    ) -> Result<History, &'static str> {
        let mut history = History::default();
        let most = revisions.saturating_mul(CHANGES_MAX) / CHUNK_POSITIONS;
        for batch in chunks.chunks(STEP_KEYS) {
            if let Some(read_ahead) = read_ahead {
                read_ahead(&mut batch.iter().map(|(_, bytes)| front_of(bytes)));
            }
            for (number, bytes) in batch {
                if *number < history.sealed {
                    return Err("chunks of the history are out of order");
                }
                history.skip_to(*number, most)?;
                history.push_sealed(ChunkRecords::from_front(bytes.clone()).ok_or(DAMAGED_CHUNK)?);
            }
        }
        let (number, rest) =
            tail.split_at_checked(8).ok_or("the tail of the history is damaged")?;
        let number = u64::from_le_bytes(number.try_into().expect("eight bytes were split off"));
        if number < history.sealed {
            return Err("the tail of the history lies before its chunks");
        }
        history.skip_to(number, most)?;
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

    /// Continues with the chunk `number`; those before it were removed.
    fn skip_to(&mut self, number: u64, most: u64) -> Result<(), &'static str> {
        if number > most.min(CHUNKS_MAX) {
            return Err("the history has more chunks than its revisions can fill");
        }
        self.sealed = number;
        Ok(())
    }

    fn count(&mut self, segment: &ChunkRecords) {
        let weight = segment.weight() as u64;
        self.live_bytes += weight;
        self.total_bytes += weight;
        self.live_records += u64::from(segment.present.count_ones());
    }
}

/// Live versions in revision order.
#[derive(Clone)]
pub(super) struct Scan<'a> {
    history: &'a History,
    from: u64,
}

impl<'a> Iterator for Scan<'a> {
    type Item = VersionRef<'a>;

    fn next(&mut self) -> Option<VersionRef<'a>> {
        let history = self.history;
        let found =
            history.get(self.from).or_else(|| history.get(history.next_live(self.from)?))?;
        self.from = found.position + 1;
        Some(found)
    }
}

pub(super) fn slot(at: u64) -> u32 {
    u32::try_from(at % CHUNK_POSITIONS).expect("below 64")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_of_large_records_knows_their_checksum_even_if_one_died_in_the_tail() {
        for dies_after in [None, Some(0), Some(30), Some(62)] {
            let mut history = History::default();
            for nth in 0..64 {
                let value = [nth; crate::basics::limits::LARGE_ENTRY_BYTES];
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
