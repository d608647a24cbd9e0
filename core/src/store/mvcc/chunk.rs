//! The encoding of a chunk: 64 positions of the history, as bytes in memory or in a file.
//!
//! ```text
//!   base: u64 LE     the main revision that the records' revisions are relative to
//!   present: u64 LE  a bit for each of the 64 positions that has a record
//!   ends: u32 LE     for each record, its end relative to the start of the first record
//!   records          for each record, its header (see RecordLink) and the encoded KeyValue
//! ```
//!
//! If the bit of a position is not set, its record was dead when the chunk was last rewritten, or the chunk
//! ended before it.

use super::borrowed::BorrowingBody;
use super::checksum::PrefixChecksum;
use super::chunk_bytes::ChunkBytes;
use super::record::{self, Fields};
use crate::basics::{Revision, set_bits, varint};
use alloc::borrow::Cow;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

/// The number of positions in a chunk.
pub(super) const CHUNK_POSITIONS: u64 = 64;
const HEADER: usize = 16;
/// A chunk with more bytes of records than this is not packed, because copying it would take too
/// long for one step.
pub(super) const PACKED_MAX: usize = 128 * 1024;

/// A sealed part of the history, encoded as in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The chunk's number: it covers the positions from `64 * number` on.
    pub number: u64,
    /// Changes when the chunk is rewritten: the value of its `present` bits.
    pub version: u64,
    /// The encoded chunk.
    pub bytes: ChunkBytes,
}

/// A [`Chunk`] whose bytes need not be in one buffer, so that large values reach a file without a copy.
#[derive(Clone, Debug)]
pub(crate) struct ScatteredChunk {
    pub(crate) number: u64,
    pub(crate) version: u64,
    /// The beginning of the encoded chunk, or all of it.
    pub(crate) front: Bytes,
    /// The records that follow it.
    pub(crate) records: Vec<Bytes>,
    pub(crate) checksum: PrefixChecksum,
    /// The CRC-32 that all its bytes should have, if that is known.
    pub(crate) crc: Option<u32>,
}

impl From<Chunk> for ScatteredChunk {
    fn from(Chunk { number, version, bytes }: Chunk) -> ScatteredChunk {
        let (records, checksum) = Default::default();
        ScatteredChunk { number, version, front: bytes.to_bytes(), records, checksum, crc: None }
    }
}

/// The header of a record: its revision, and links to older versions of the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordLink {
    pub(super) tombstone: bool,
    pub(super) main: i64,
    pub(super) sub: i64,
    /// The distance in positions to the key's previous version; zero if there is none.
    pub(super) prev: u64,
    /// The distance to a much older version (skew-binary jump pointer); zero if there is none.
    pub(super) jump: u64,
    /// The number of earlier versions of the key.
    pub(super) depth: u64,
}

impl RecordLink {
    /// The header of the version at position `at`. `prev` is the position and the header of the key's
    /// version before, and `link_at` finds older ones.
    pub(super) fn of(
        revision: Revision,
        tombstone: bool,
        at: u64,
        prev: Option<(u64, RecordLink)>,
        link_at: impl Fn(u64) -> Option<RecordLink>,
    ) -> RecordLink {
        let Revision { main, sub } = revision;
        let Some((prev, link)) = prev else {
            return RecordLink { tombstone, main, sub, ..RecordLink::default() };
        };
        let jump = at - jump_over(prev, link, link_at);
        RecordLink { tombstone, main, sub, prev: at - prev, jump, depth: link.depth + 1 }
    }

    /// Encodes the header of a record in a chunk with this `base`.
    pub(super) fn encode(&self, base: i64, out: &mut Vec<u8>) {
        out.push(u8::from(self.tombstone));
        varint::put(out, (self.main - base).cast_unsigned());
        varint::put(out, self.sub.cast_unsigned());
        varint::put(out, self.prev);
        varint::put(out, self.jump);
        varint::put(out, self.depth);
    }

    /// The part of a record after its header, which was checked before. The tree's searches need nothing
    /// else of most records.
    pub(super) fn skip(record: &[u8]) -> &[u8] {
        // The flags, then five numbers. Only the last byte of a number has no high bit.
        let mut ends = record.iter().enumerate().skip(1).filter(|(_, byte)| **byte < 0x80);
        ends.nth(4).map_or(&[], |(end, _)| &record[end + 1..])
    }

    /// Decodes the header of a record and removes it from `rest`.
    pub(super) fn decode(base: i64, rest: &mut &[u8]) -> Option<RecordLink> {
        let (&flags, behind) = rest.split_first()?;
        *rest = behind;
        if flags > 1 {
            return None;
        }
        Some(RecordLink {
            tombstone: flags == 1,
            main: base.checked_add(i64::try_from(varint::take(rest)?).ok()?)?,
            sub: i64::try_from(varint::take(rest)?).ok()?,
            prev: varint::take(rest)?,
            jump: varint::take(rest)?,
            depth: varint::take(rest)?,
        })
    }
}

/// The target of the jump pointer for a version after `prev`, by the skew-binary rule. The lengths of
/// the earlier jumps follow from the depth, so at most one older version is read: each read is a cache
/// miss.
fn jump_over(prev: u64, link: RecordLink, link_at: impl Fn(u64) -> Option<RecordLink>) -> u64 {
    let (one, two) = last_jumps(link.depth);
    if one != two {
        return prev;
    }
    let far = step_back(prev, link.jump).and_then(|far| step_back(far, link_at(far)?.jump));
    far.unwrap_or(prev)
}

/// How many versions the jump pointer at this depth skips, and how many the one at its target
/// skips; zero if there is none. A depth is a sum of numbers of the form 2^k - 1, largest first,
/// and the last of them is the length of the jump.
fn last_jumps(depth: u64) -> (u64, u64) {
    let (mut last, mut before, mut rest) = (0, 0, depth);
    while rest > 0 {
        before = last;
        last = (1 << (rest + 1).ilog2()) - 1;
        rest -= last;
    }
    (last, before)
}

/// The position at a distance; `None` for the distance zero, which stands for no version.
pub(super) fn step_back(at: u64, distance: u64) -> Option<u64> {
    if distance == 0 { None } else { at.checked_sub(distance) }
}

/// The records of a chunk in memory.
#[derive(Clone, Debug)]
pub(super) enum ChunkBody {
    /// Encoded as in a file.
    Packed(ChunkBytes),
    /// Behind a pointer, since few chunks are loose, and none for longer than until the next checkpoint.
    Loose(Arc<LooseBody>),
}

#[derive(Debug)]
pub(super) enum LooseBody {
    /// Each record in its own allocation, for large values.
    Unpacked(Vec<Bytes>, PrefixChecksum),
    /// Without the records of its tombstones, which the versions that they delete have too.
    Borrowing(BorrowingBody),
}

/// A body with just the present records, and all of their bytes.
enum ExactBody<'a> {
    Packed(&'a ChunkBytes),
    Unpacked(Cow<'a, [Bytes]>, PrefixChecksum),
}

impl ChunkBody {
    fn unpacked(records: Vec<Bytes>, checksum: PrefixChecksum) -> ChunkBody {
        ChunkBody::Loose(Arc::new(LooseBody::Unpacked(records, checksum)))
    }
}

/// A chunk's records, and the positions that have one. An old store may have one for each key, so this is kept small.
#[derive(Clone, Debug)]
pub(super) struct ChunkRecords {
    pub(super) base: i64,
    pub(super) present: u64,
    body: ChunkBody,
    /// The positions that the body has records for. A thinned chunk has more than are present.
    in_body: u64,
    /// Whether the body is a part of a file, so that a smaller copy would take memory instead of freeing it.
    is_mapped: bool,
    /// The CRC-32 of the encoded chunk when it was made; `None` while it is being restored. As bytes, it needs no
    /// padding.
    crc: Option<[u8; 4]>,
}

impl ChunkRecords {
    /// A chunk of records that are known to be intact.
    pub(super) fn new(base: i64, present: u64, body: ChunkBody) -> ChunkRecords {
        let mut chunk =
            ChunkRecords { base, present, body, in_body: present, is_mapped: false, crc: None };
        chunk.set_crc(chunk.compute_crc());
        chunk
    }

    pub(super) fn set_crc(&mut self, crc: u32) {
        self.crc = Some(crc.to_ne_bytes());
    }

    /// Replaces the body by the encoded chunk in a file, which has records for these positions.
    pub(super) fn map_to(&mut self, bytes: ChunkBytes, in_body: u64) {
        (self.body, self.in_body, self.is_mapped) = (ChunkBody::Packed(bytes), in_body, true);
    }

    pub(super) fn is_mapped(&self) -> bool {
        self.is_mapped
    }

    fn loose(&self) -> Option<&LooseBody> {
        let ChunkBody::Loose(body) = &self.body else { return None };
        Some(body)
    }

    pub(super) fn borrowing(&self) -> Option<&BorrowingBody> {
        let LooseBody::Borrowing(body) = self.loose()? else { return None };
        Some(body)
    }

    /// Replaces the body by one with the same records.
    pub(super) fn set_borrowing(&mut self, body: BorrowingBody) {
        self.body = ChunkBody::Loose(Arc::new(LooseBody::Borrowing(body)));
    }

    fn exact_body(&self) -> ExactBody<'_> {
        if self.in_body == self.present {
            if let ChunkBody::Packed(bytes) = &self.body {
                return ExactBody::Packed(bytes);
            }
            if let Some(LooseBody::Unpacked(records, checksum)) = self.loose() {
                return ExactBody::Unpacked(records.into(), *checksum);
            }
        }
        // A record that damage has made unreadable shows in the checksum.
        let records = set_bits(self.present).map(|slot| self.share(slot).unwrap_or_default());
        ExactBody::Unpacked(records.collect(), PrefixChecksum::default())
    }

    pub(super) fn compute_crc(&self) -> u32 {
        match self.exact_body() {
            ExactBody::Packed(bytes) => crc32fast::hash(bytes),
            ExactBody::Unpacked(records, checksum) => {
                let mut front = Vec::new();
                append_front(self.base, self.present, &records, &mut front);
                checksum.of_chunk(&front, &records)
            }
        }
    }

    pub(super) fn is_intact(&self) -> bool {
        self.expected_crc().is_none_or(|crc| crc == self.compute_crc())
    }

    fn expected_crc(&self) -> Option<u32> {
        self.crc.map(u32::from_ne_bytes).filter(|_| !mutant!(CopiesUnverified))
    }

    /// The record at a slot, including its header. Only the header if the rest is [borrowed](super::borrowed).
    pub(super) fn get(&self, slot: u32) -> Option<&[u8]> {
        let at = self.nth(slot)?;
        match &self.body {
            ChunkBody::Packed(bytes) => {
                let (from, to) = bounds(bytes, self.in_body, at)?;
                bytes.get(from..to)
            }
            ChunkBody::Loose(body) => match &**body {
                LooseBody::Unpacked(records, _) => records.get(at).map(AsRef::as_ref),
                LooseBody::Borrowing(body) => Some(body.own(slot)),
            },
        }
    }

    /// The size of the records at these slots. They are not read.
    pub(super) fn weight_of(&self, slots: u64) -> usize {
        let borrowed = |slot| self.borrowing().map_or(0, |body| body.borrowed_len(slot));
        set_bits(slots).filter_map(|slot| Some(self.get(slot)?.len() + borrowed(slot))).sum()
    }

    /// The record at a slot, including its header. It shares the chunk's memory.
    pub(super) fn share(&self, slot: u32) -> Option<Bytes> {
        let at = self.nth(slot)?;
        match &self.body {
            ChunkBody::Packed(bytes) => {
                let (from, to) = bounds(bytes, self.in_body, at)?;
                (from <= to && to <= bytes.len()).then(|| bytes.share(from..to))
            }
            ChunkBody::Loose(body) => match &**body {
                LooseBody::Unpacked(records, _) => records.get(at).cloned(),
                LooseBody::Borrowing(body) => {
                    Some([body.own(slot), body.borrowed(slot)].concat().into())
                }
            },
        }
    }

    /// The bytes before the records of a packed chunk.
    pub(super) fn front(&self) -> Option<&[u8]> {
        self.packed_bytes()?.get(..HEADER + 4 * self.in_body.count_ones() as usize)
    }

    /// The bytes of these records of a packed chunk, adjacent ones together. They are not read.
    pub(super) fn packed_runs(&self, slots: u64) -> impl Iterator<Item = &[u8]> {
        let (firsts, lasts) = (set_bits(slots & !(slots << 1)), set_bits(slots & !(slots >> 1)));
        firsts.zip(lasts).filter_map(|(first, last)| {
            let bytes = self.packed_bytes()?;
            let bounds = |slot| bounds(bytes, self.in_body, self.nth(slot)?);
            bytes.get(bounds(first)?.0..bounds(last)?.1)
        })
    }

    fn nth(&self, slot: u32) -> Option<usize> {
        let bit = 1_u64 << slot;
        (self.present & bit != 0).then(|| (self.in_body & (bit - 1)).count_ones() as usize)
    }

    /// The size of the records in bytes.
    pub(super) fn weight(&self) -> usize {
        match &self.body {
            ChunkBody::Packed(bytes) if self.in_body == self.present => {
                bytes.len() - HEADER - 4 * self.present.count_ones() as usize
            }
            _ => self.weight_of(self.present),
        }
    }

    /// The size of the chunk in a file.
    pub(super) fn encoded_len(&self) -> usize {
        HEADER + 4 * self.present.count_ones() as usize + self.weight()
    }

    /// Whether at least one part in `parts` of the bytes belongs to records that are not in `live`.
    pub(super) fn has_dead_fraction(&self, live: u64, parts: u64) -> bool {
        let bytes = |slots: u64| self.weight_of(slots) as u64;
        let dead = bytes(self.present & !live);
        dead > 0 && dead * parts >= dead + bytes(self.present & live)
    }

    /// The chunk with only the records in `live`. If it is in the heap, a copy releases the others.
    pub(super) fn copy_live(&self, live: u64) -> ChunkRecords {
        if self.is_mapped || self.borrowing().is_some() {
            return self.thinned(live);
        }
        let (present, kept) = self.select_live(live);
        let body = pack(self.base, present, kept, PrefixChecksum::default());
        ChunkRecords::new(self.base, present, body)
    }

    /// Like [`copy_live`](ChunkRecords::copy_live), but without copying: the remaining records share
    /// the old memory, which is therefore not released.
    pub(super) fn share_live(&self, live: u64) -> ChunkRecords {
        let taken = u64::from(mutant!(DefragmentationTakesLiving)) << live.trailing_zeros();
        if !matches!(self.loose(), Some(LooseBody::Unpacked(..))) {
            return self.thinned(live & !taken);
        }
        let (present, kept) = self.select_live(live & !taken);
        let body = ChunkBody::unpacked(kept, PrefixChecksum::default());
        ChunkRecords::new(self.base, present, body)
    }

    /// Hides the dead records of a packed body. That takes no memory, however many chunks a compaction or a
    /// defragmentation rewrites before the next checkpoint.
    fn thinned(&self, live: u64) -> ChunkRecords {
        let mut chunk = ChunkRecords { present: self.present & live, ..self.clone() };
        chunk.set_crc(chunk.compute_crc());
        chunk
    }

    fn select_live(&self, live: u64) -> (u64, Vec<Bytes>) {
        let present = self.present & live;
        (present, set_bits(present).filter_map(|slot| self.share(slot)).collect())
    }

    /// The chunk encoded as in a file.
    pub(super) fn encoded(&self) -> ChunkBytes {
        match self.exact_body() {
            ExactBody::Packed(bytes) => bytes.clone(),
            ExactBody::Unpacked(records, _) => packed(self.base, self.present, &records),
        }
    }

    /// The same bytes as the chunk with this number; large records are shared.
    pub(super) fn scattered(&self, number: u64) -> ScatteredChunk {
        let (version, crc) = (self.present, self.expected_crc());
        match self.exact_body() {
            ExactBody::Unpacked(records, checksum) if self.weight() > PACKED_MAX => {
                let mut front = Vec::new();
                append_front(self.base, self.present, &records, &mut front);
                let (front, records) = (front.into(), records.into_owned());
                ScatteredChunk { number, version, front, records, checksum, crc }
            }
            _ => ScatteredChunk { crc, ..Chunk { number, version, bytes: self.encoded() }.into() },
        }
    }

    /// Decodes a chunk and checks every record; `None` if the bytes are invalid.
    pub(super) fn from_bytes(bytes: Bytes) -> Option<ChunkRecords> {
        u32::try_from(bytes.len()).ok()?;
        ChunkRecords::from_front(bytes.into()).filter(ChunkRecords::has_valid_records)
    }

    /// The same, but it reads only where the records are. None of them may be decoded until they are checked.
    pub(super) fn from_front(bytes: ChunkBytes) -> Option<ChunkRecords> {
        let base = i64::from_le_bytes(bytes.get(..8)?.try_into().ok()?);
        let present = u64::from_le_bytes(bytes.get(8..16)?.try_into().ok()?);
        let body = ChunkBody::Packed(bytes);
        let chunk =
            ChunkRecords { base, present, body, in_body: present, is_mapped: true, crc: None };
        set_bits(present).all(|slot| chunk.get(slot).is_some()).then_some(chunk)
    }

    /// Whether every record can be decoded.
    pub(super) fn has_valid_records(&self) -> bool {
        let checked = |slot| {
            let mut rest = self.get(slot)?;
            RecordLink::decode(self.base, &mut rest)?;
            record::decode(rest)
        };
        set_bits(self.present).all(|slot| checked(slot).is_some())
    }

    /// All bytes of a packed chunk. They are not read.
    pub(super) fn packed_bytes(&self) -> Option<&[u8]> {
        let ChunkBody::Packed(bytes) = &self.body else { return None };
        Some(bytes)
    }
}

/// The bytes of an encoded chunk that [`ChunkRecords::from_front`] may read.
pub(super) fn front_of(bytes: &[u8]) -> &[u8] {
    &bytes[..bytes.len().min(HEADER + 4 * CHUNK_POSITIONS as usize)]
}

/// Packs the records into one buffer, unless they are too large.
pub(super) fn pack(
    base: i64,
    present: u64,
    records: Vec<Bytes>,
    checksum: PrefixChecksum,
) -> ChunkBody {
    let weight: usize = records.iter().map(Bytes::len).sum();
    if weight > PACKED_MAX {
        return ChunkBody::unpacked(records, checksum);
    }
    ChunkBody::Packed(packed(base, present, &records))
}

fn packed(base: i64, present: u64, records: &[Bytes]) -> ChunkBytes {
    let mut out = Vec::new();
    append_packed(base, present, records, &mut out);
    out.into()
}

/// Appends a chunk as it is in a file.
pub(super) fn append_packed(base: i64, present: u64, records: &[Bytes], out: &mut Vec<u8>) {
    out.reserve_exact(HEADER + records.iter().map(|record| 4 + record.len()).sum::<usize>());
    append_front(base, present, records, out);
    for record in records {
        out.extend_from_slice(record);
    }
}

/// Appends what precedes the records of a chunk.
fn append_front(base: i64, present: u64, records: &[Bytes], out: &mut Vec<u8>) {
    assert!(present.count_ones() as usize == records.len(), "a bit a record");
    out.extend_from_slice(&base.to_le_bytes());
    out.extend_from_slice(&present.to_le_bytes());
    let mut end = 0_u32;
    for record in records {
        let next = u32::try_from(record.len()).ok().and_then(|len| end.checked_add(len));
        end = next.expect("the limit for an entry keeps a chunk below 4 GiB");
        out.extend_from_slice(&end.to_le_bytes());
    }
}

/// Start and end of the nth record in a packed chunk.
fn bounds(bytes: &[u8], present: u64, at: usize) -> Option<(usize, usize)> {
    let first = HEADER + 4 * present.count_ones() as usize;
    let end = |nth: usize| {
        let at = HEADER + 4 * nth;
        let raw = bytes.get(at..at + 4)?.try_into().ok()?;
        Some(first + u32::from_le_bytes(raw) as usize)
    };
    let from = if at == 0 { first } else { end(at - 1)? };
    Some((from, end(at)?))
}

/// A chunk that is filled record by record. It is encoded from the beginning, so records are copied
/// only once.
#[derive(Debug)]
pub(super) struct ChunkBuilder {
    /// Room for the front of a full chunk, then the records.
    bytes: Vec<u8>,
    /// The header and the end of each record.
    records: Vec<(RecordLink, usize)>,
}

/// Where the records of a full chunk begin.
const FULL_FRONT: usize = HEADER + 4 * CHUNK_POSITIONS as usize;

impl ChunkBuilder {
    pub(super) fn new() -> ChunkBuilder {
        ChunkBuilder { bytes: vec![0; FULL_FRONT], records: Vec::new() }
    }

    pub(super) fn len(&self) -> u64 {
        self.records.len() as u64
    }

    /// The first main revision.
    pub(super) fn base(&self) -> i64 {
        self.records.first().map_or(0, |(first, _)| first.main)
    }

    pub(super) fn push(&mut self, link: RecordLink, fields: &Fields<'_>) {
        let base = if self.records.is_empty() { link.main } else { self.base() };
        link.encode(base, &mut self.bytes);
        record::encode(fields, &mut self.bytes);
        self.records.push((link, self.bytes.len()));
    }

    /// The size of the records.
    pub(super) fn weight(&self) -> usize {
        self.bytes.len() - FULL_FRONT
    }

    /// The header of the nth record.
    pub(super) fn link(&self, nth: usize) -> Option<RecordLink> {
        self.records.get(nth).map(|(link, _)| *link)
    }

    /// The nth record, including its header.
    pub(super) fn get(&self, nth: usize) -> Option<&[u8]> {
        let (_, end) = self.records.get(nth)?;
        let start = nth.checked_sub(1).map_or(FULL_FRONT, |before| self.records[before].1);
        self.bytes.get(start..*end)
    }

    /// The chunk, which must have a record. Begins the next one.
    pub(super) fn seal(&mut self) -> ChunkRecords {
        assert!(!self.records.is_empty(), "an empty chunk is not sealed");
        let (base, present) = (self.base(), u64::MAX >> (CHUNK_POSITIONS - self.len()));
        // The next chunk is probably as large.
        let mut next = Vec::with_capacity(self.bytes.len() + self.bytes.len() / 8);
        next.resize(FULL_FRONT, 0);
        let mut bytes = core::mem::replace(&mut self.bytes, next);
        // The front ends where the records begin, also if it is shorter than that of a full chunk.
        let start = FULL_FRONT - HEADER - 4 * self.records.len();
        let front = &mut bytes[start..FULL_FRONT];
        front[..8].copy_from_slice(&base.to_le_bytes());
        front[8..HEADER].copy_from_slice(&present.to_le_bytes());
        let (ends, _) = front[HEADER..].as_chunks_mut::<4>();
        for (to, (_, end)) in ends.iter_mut().zip(self.records.drain(..)) {
            let end = u32::try_from(end - FULL_FRONT).expect("a record is far below 4 GiB");
            *to = end.to_le_bytes();
        }
        ChunkRecords::new(
            base,
            present,
            ChunkBody::Packed(Bytes::from(bytes).slice(start..).into()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_follows_from_the_depth() {
        // The definition of the skew-binary rule: after two consecutive jumps of equal length, the
        // next one spans both.
        let mut jump = vec![0_u64];
        for depth in 1..5000_usize {
            let prev = depth - 1;
            let one = jump[prev] as usize;
            let two = jump[one] as usize;
            let over = prev > one && one > two && prev - one == one - two;
            jump.push(if over { two } else { prev } as u64);
            let (last, _) = last_jumps(depth as u64);
            assert_eq!(depth as u64 - last, jump[depth], "at depth {depth}");
        }
    }

    #[test]
    fn large_records_are_shared_and_small_ones_copied_together() {
        for (size, shared) in [(PACKED_MAX / 3, 0), (PACKED_MAX / 3 + 1, 3)] {
            let records: Vec<Bytes> = (0..3).map(|fill| vec![fill; size].into()).collect();
            let body = ChunkBody::unpacked(records.clone(), PrefixChecksum::default());
            let chunk = ChunkRecords::new(7, 0b1101, body);
            let scattered = chunk.scattered(9);
            let addresses = |all: &[Bytes]| all.iter().map(|one| one.as_ptr()).collect::<Vec<_>>();
            assert_eq!(addresses(&scattered.records), addresses(&records[..shared]));
            let whole = [scattered.front.to_vec(), scattered.records.concat()].concat();
            assert!(*chunk.encoded() == whole, "records of {size} bytes");
        }
    }

    #[test]
    fn a_chunk_built_record_by_record_has_the_same_bytes() {
        let mut builder = ChunkBuilder::new();
        for (round, len) in (0..).zip([CHUNK_POSITIONS, 1, 63, CHUNK_POSITIONS]) {
            let mut records = Vec::new();
            for nth in 0..len {
                let key = [b'k'; 70];
                let fields = Fields { key: &key[..nth as usize], value: b"v", ..Fields::default() };
                let main = 5 + (round * 1_000 + nth).cast_signed();
                let link = RecordLink { main, prev: nth, ..RecordLink::default() };
                builder.push(link, &fields);
                let mut raw = Vec::new();
                link.encode(5 + (round * 1_000).cast_signed(), &mut raw);
                record::encode(&fields, &mut raw);
                assert_eq!(builder.get(nth as usize), Some(raw.as_slice()));
                records.push(Bytes::from(raw));
            }
            let chunk = builder.seal();
            assert_eq!(chunk.encoded(), packed(chunk.base, u64::MAX >> (64 - len), &records));
        }
    }
}
