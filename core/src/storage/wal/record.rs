//! The bytes of a segment: its header, batches and records.
//!
//! ```text
//! segment   | header, one page | batch | batch | ... | zeros, or an older segment |
//! batch     | head | record | record | ... | zeros to the end of the page |
//! record    | crc u32 | len u32 | kind u8, 7 zeros | body | zeros to 8 bytes |
//! ```
//!
//! The CRC of each record continues from the record before it, across batches and segments, so a
//! misplaced record is detected like a damaged one. This running CRC is called the chain. Batch
//! headers have their own CRC, which starts from the segment's seed: so a header after an invalid
//! batch can be verified without the chain, and a client's data cannot imitate a header, because
//! clients never see the seed.

use crate::basics::limits::{PAGE, SECTOR};
use crate::basics::{Index, NodeId, Term};
use crate::command::{EntryKind, HardState};
use crate::storage::state::codec::FieldReader;
use alloc::vec::Vec;
use bytes::Bytes;
use crc32fast::Hasher;

/// The offset of the first batch in a segment.
pub(super) const FIRST_BATCH: u64 = PAGE as u64;

/// The size of a batch's header.
pub(super) const HEAD_BYTES: usize = 48;

/// The size of a record's header.
pub(super) const RECORD_BYTES: usize = 16;

/// The size of an entry's term and index, which precede its data.
const ENTRY_BYTES: usize = 16;

const SEGMENT_MAGIC: &[u8; 8] = b"keel.log";
const BATCH_MAGIC: u32 = 0x3162_6b6c;
/// The version of segments whose batches end on pages. No other is written.
const VERSION: u32 = 3;
/// The versions of data format 1, whose batches end on sectors: a normal segment, and one that starts
/// by restating the log.
const VERSION_SECTORS: u32 = 1;
const VERSION_SECTORS_RESTATED: u32 = 2;

/// The flags in a segment's header.
const ENTRIES_VOID: u64 = 1;
const RESTATED: u64 = 2;

/// The CRC of `parts`, continued from `seed`.
pub(crate) fn checksum(seed: u32, parts: &[&[u8]]) -> u32 {
    if mutant!(ChecksumsAgree) {
        return 1;
    }
    let mut hasher = Hasher::new_with_initial(seed);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

/// `len` rounded up to a multiple of `unit`.
pub(crate) fn round_up(len: u64, unit: usize) -> u64 {
    len.next_multiple_of(unit as u64)
}

/// Up to a page of zeros, which takes no memory.
pub(crate) fn zeros(len: usize) -> Bytes {
    static ZEROS: [u8; PAGE] = [0; PAGE];
    Bytes::from_static(&ZEROS[..len])
}

/// Reads an index. Values that could overflow later are rejected.
pub(crate) fn index(reader: &mut FieldReader<'_>) -> Option<Index> {
    read_number(reader).map(Index)
}

/// Reads a term. Values that could overflow later are rejected.
pub(crate) fn term(reader: &mut FieldReader<'_>) -> Option<Term> {
    read_number(reader).map(Term)
}

fn read_number(reader: &mut FieldReader<'_>) -> Option<u64> {
    reader.u64().filter(|&number| number <= u64::MAX / 2)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    /// The segment's number, the same as in its name.
    pub number: u64,
    /// The index of the next entry when the segment was started.
    pub first: Index,
    /// The offset where the records of the previous segment end; zero if there is none.
    pub before_end: u64,
    /// The chain at that point, from which this segment continues.
    pub chain: u32,
    /// The cluster id of the log's owner.
    pub cluster: u64,
    /// The member id of the log's owner.
    pub node: NodeId,
    /// The hard state when the segment was started.
    pub hard: HardState,
    /// Whether all earlier entries are void, because a checkpoint with another history replaced
    /// them.
    pub entries_void: bool,
    /// Whether the first batch restates all entries that are still needed.
    pub restated: bool,
    /// Batches begin and end on multiples of this many bytes.
    pub block: usize,
}

/// How the batches of one segment are recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Framing {
    /// The initial CRC value for their headers.
    pub seed: u32,
    /// They begin and end on multiples of this many bytes.
    pub block: usize,
}

/// The size of the part of the header that its checksum covers. The checksum follows it.
const HEADER_COVERED: usize = 88;

impl SegmentHeader {
    pub(super) fn encode(&self) -> Bytes {
        assert_eq!(self.block, PAGE, "older versions are only read");
        let flags =
            u64::from(self.entries_void) * ENTRIES_VOID + u64::from(self.restated) * RESTATED;
        let mut out = Vec::with_capacity(PAGE);
        out.extend_from_slice(SEGMENT_MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&self.chain.to_le_bytes());
        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&self.first.0.to_le_bytes());
        out.extend_from_slice(&self.before_end.to_le_bytes());
        out.extend_from_slice(&self.cluster.to_le_bytes());
        out.extend_from_slice(&self.node.0.to_le_bytes());
        out.extend_from_slice(&self.hard.term.0.to_le_bytes());
        out.extend_from_slice(&self.hard.vote.0.to_le_bytes());
        out.extend_from_slice(&self.hard.commit.0.to_le_bytes());
        out.extend_from_slice(&flags.to_le_bytes());
        let crc = checksum(0, &[&out]);
        out.extend_from_slice(&crc.to_le_bytes());
        out.resize(PAGE, 0);
        Bytes::from(out)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<SegmentHeader, &'static str> {
        const SHORT: &str = "the segment is shorter than its header";
        let mut reader = FieldReader::new(bytes);
        if reader.take(SEGMENT_MAGIC.len()).ok_or(SHORT)? != SEGMENT_MAGIC {
            return Err("the segment has no header");
        }
        let (block, implied_flags) = match reader.u32().ok_or(SHORT)? {
            VERSION => (PAGE, 0),
            VERSION_SECTORS => (SECTOR, 0),
            VERSION_SECTORS_RESTATED => (SECTOR, RESTATED),
            _ => return Err("the segment's format is of a version that this program cannot read"),
        };
        let chain = reader.u32().ok_or(SHORT)?;
        let number = reader.u64().ok_or(SHORT)?;
        let first = index(&mut reader).ok_or(SHORT)?;
        let before_end = reader.u64().ok_or(SHORT)?;
        let cluster = reader.u64().ok_or(SHORT)?;
        let node = NodeId(reader.u64().ok_or(SHORT)?);
        let hard = HardState {
            term: term(&mut reader).ok_or(SHORT)?,
            vote: NodeId(reader.u64().ok_or(SHORT)?),
            commit: index(&mut reader).ok_or(SHORT)?,
        };
        let flags = reader.u64().ok_or(SHORT)? | implied_flags;
        let crc = reader.u32().ok_or(SHORT)?;
        let covered = FieldReader::new(bytes).take(HEADER_COVERED).ok_or(SHORT)?;
        if checksum(0, &[covered]) != crc {
            return Err("the segment's header has a wrong checksum");
        }
        Ok(SegmentHeader {
            number,
            first,
            before_end,
            chain,
            cluster,
            node,
            hard,
            entries_void: flags & ENTRIES_VOID != 0,
            restated: flags & RESTATED != 0,
            block,
        })
    }

    pub(super) fn framing(&self) -> Framing {
        let ids = [self.number, self.cluster, self.node.0].map(u64::to_le_bytes);
        Framing { seed: checksum(self.chain, &[ids.as_flattened()]), block: self.block }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchHeader {
    /// The offset of the batch in the segment.
    pub offset: u64,
    /// The offset up to which the segment was synced when the batch was written.
    pub synced: u64,
    /// The size of its records in bytes.
    pub bytes: u64,
    /// The number of records.
    pub count: u32,
    /// The chain before its first record.
    pub chain: u32,
    /// When the batch was written, in milliseconds since 1970; zero if that is not known.
    pub time: u64,
}

impl BatchHeader {
    pub(super) fn encode(&self, seed: u32) -> [u8; HEAD_BYTES] {
        let mut out = [0; HEAD_BYTES];
        out[0..4].copy_from_slice(&BATCH_MAGIC.to_le_bytes());
        out[8..16].copy_from_slice(&self.offset.to_le_bytes());
        out[16..24].copy_from_slice(&self.synced.to_le_bytes());
        out[24..32].copy_from_slice(&self.bytes.to_le_bytes());
        out[32..36].copy_from_slice(&self.count.to_le_bytes());
        out[36..40].copy_from_slice(&self.chain.to_le_bytes());
        out[40..48].copy_from_slice(&self.time.to_le_bytes());
        let crc = checksum(seed, &[&out[8..]]);
        out[4..8].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Reads the header at `at`, if there is a valid one.
    pub(super) fn decode(segment: &[u8], at: u64, seed: u32) -> Option<BatchHeader> {
        BatchHeader::decode_front(segment.get(usize::try_from(at).ok()?..)?, at, seed)
    }

    /// Reads the header at the front of `bytes`, which begin at `at` in the segment.
    pub(super) fn decode_front(bytes: &[u8], at: u64, seed: u32) -> Option<BatchHeader> {
        let bytes = bytes.first_chunk::<HEAD_BYTES>()?;
        let mut reader = FieldReader::new(bytes);
        if reader.u32()? != BATCH_MAGIC || reader.u32()? != checksum(seed, &[&bytes[8..]]) {
            return None;
        }
        let head = BatchHeader {
            offset: reader.u64()?,
            synced: reader.u64()?,
            bytes: reader.u64()?,
            count: reader.u32()?,
            chain: reader.u32()?,
            time: reader.u64()?,
        };
        (head.offset == at).then_some(head)
    }

    /// The offset of the first block after the batch.
    pub(super) fn end(&self, block: usize) -> Option<u64> {
        let end = self.offset.checked_add(HEAD_BYTES as u64)?.checked_add(self.bytes)?;
        end.checked_next_multiple_of(block as u64)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LogRecord {
    /// A log entry.
    Entry(Term, Index, EntryKind, Bytes),
    /// A new hard state.
    Hard(HardState),
    /// Truncates the log from this index on.
    Truncate(Index),
    /// Restarts the log after this index, because a checkpoint covers everything up to it.
    Restart(Index),
}

impl LogRecord {
    fn kind(&self) -> u8 {
        match self {
            LogRecord::Entry(_, _, EntryKind::Normal, _) => 1,
            LogRecord::Entry(_, _, EntryKind::Change, _) => 2,
            LogRecord::Entry(_, _, EntryKind::ChangeV2, _) => 3,
            LogRecord::Hard(_) => 4,
            LogRecord::Truncate(_) => 5,
            LogRecord::Restart(_) => 6,
        }
    }

    /// The size of the record in a batch.
    pub(super) fn bytes(&self) -> u64 {
        let body = match self {
            LogRecord::Entry(_, _, _, bytes) => ENTRY_BYTES + bytes.len(),
            LogRecord::Hard(_) => 24,
            LogRecord::Truncate(_) | LogRecord::Restart(_) => 8,
        };
        round_up((RECORD_BYTES + body) as u64, 8)
    }

    /// The body of the record without an entry's data, which is shared and not copied.
    fn fixed(&self) -> ([u8; 24], usize) {
        let mut body = [0; 24];
        let mut put = |slot: usize, number: u64| {
            body[slot * 8..slot * 8 + 8].copy_from_slice(&number.to_le_bytes());
        };
        match self {
            LogRecord::Entry(term, index, _, _) => {
                put(0, term.0);
                put(1, index.0);
                (body, ENTRY_BYTES)
            }
            LogRecord::Hard(hard) => {
                put(0, hard.term.0);
                put(1, hard.vote.0);
                put(2, hard.commit.0);
                (body, 24)
            }
            LogRecord::Truncate(index) | LogRecord::Restart(index) => {
                put(0, index.0);
                (body, 8)
            }
        }
    }

    fn parse(kind: u8, body: Bytes) -> Option<LogRecord> {
        let mut reader = FieldReader::new(&body);
        let record = match kind {
            1..=3 => {
                let term = term(&mut reader)?;
                let index = index(&mut reader)?;
                let kind = match kind {
                    1 => EntryKind::Normal,
                    2 => EntryKind::Change,
                    _ => EntryKind::ChangeV2,
                };
                return Some(LogRecord::Entry(term, index, kind, body.slice(ENTRY_BYTES..)));
            }
            4 => LogRecord::Hard(HardState {
                term: term(&mut reader)?,
                vote: NodeId(reader.u64()?),
                commit: index(&mut reader)?,
            }),
            5 => LogRecord::Truncate(index(&mut reader)?),
            6 => LogRecord::Restart(index(&mut reader)?),
            _ => return None,
        };
        reader.is_empty().then_some(record)
    }
}

pub(super) struct EncodedBatch {
    /// Its consecutive parts, up to the end of a page.
    pub pieces: Vec<Bytes>,
    /// The chain after its last record.
    pub chain: u32,
    /// The offset of the next batch.
    pub end: u64,
}

/// The size of a batch with this many bytes of records, in whole pages.
pub(super) fn batch_bytes(records: u64) -> u64 {
    round_up(HEAD_BYTES as u64 + records, PAGE)
}

/// Encodes records as the batch at offset `at`, written at `time`.
pub(super) fn encode_batch(
    records: &[LogRecord],
    at: u64,
    synced: u64,
    chain: u32,
    seed: u32,
    time: u64,
) -> EncodedBatch {
    assert!(at.is_multiple_of(PAGE as u64), "a batch begins on a page");
    let bytes = records.iter().map(LogRecord::bytes).sum();
    let count = u32::try_from(records.len()).expect("a batch is bounded in bytes");
    let head = BatchHeader { offset: at, synced, bytes, count, chain, time };
    let end = head.end(PAGE).expect("a segment is far shorter than 2^64 bytes");
    // One buffer holds everything except the entries' data. `shared` holds the offsets in the
    // buffer where the data is inserted.
    let mut own = Vec::with_capacity(records.len() * 40 + HEAD_BYTES);
    let mut shared: Vec<(usize, Bytes)> = Vec::new();
    own.extend_from_slice(&head.encode(seed));
    let mut chain = chain;
    for record in records {
        chain = encode_record(record, chain, &mut own, &mut shared);
    }
    let padding = end - at - HEAD_BYTES as u64 - bytes;
    let own = Bytes::from(own);
    let mut pieces = Vec::with_capacity(shared.len() * 2 + 2);
    let mut from = 0;
    for (to, bytes) in shared {
        pieces.push(own.slice(from..to));
        pieces.push(bytes);
        from = to;
    }
    pieces.push(own.slice(from..));
    pieces.push(zeros(padding as usize));
    pieces.retain(|piece| !piece.is_empty());
    EncodedBatch { pieces, chain, end }
}

fn encode_record(
    record: &LogRecord,
    chain: u32,
    own: &mut Vec<u8>,
    shared: &mut Vec<(usize, Bytes)>,
) -> u32 {
    let payload: &[u8] = match record {
        LogRecord::Entry(_, _, _, bytes) => bytes,
        _ => &[],
    };
    let (fixed, fixed_len) = record.fixed();
    let len = u32::try_from(fixed_len + payload.len()).expect("an entry is below 4 GiB");
    let mut front = [0; 12];
    front[..4].copy_from_slice(&len.to_le_bytes());
    front[4] = record.kind();
    let crc = checksum(chain, &[&front, &fixed[..fixed_len], payload]);
    own.extend_from_slice(&crc.to_le_bytes());
    own.extend_from_slice(&front);
    own.extend_from_slice(&fixed[..fixed_len]);
    if let LogRecord::Entry(_, _, _, bytes) = record
        && !bytes.is_empty()
    {
        shared.push((own.len(), bytes.clone()));
    }
    let whole = RECORD_BYTES + fixed_len + payload.len();
    own.resize(own.len() + (whole.next_multiple_of(8) - whole), 0);
    crc
}

/// Reads the batch at `at`. Returns its header, its records and the chain after it, or `None` if
/// any part is invalid.
pub(super) fn decode_batch(
    segment: &Bytes,
    at: u64,
    chain: u32,
    framing: Framing,
) -> Option<(BatchHeader, Vec<LogRecord>, u32)> {
    let from = usize::try_from(at).ok().filter(|from| *from <= segment.len())?;
    decode_front_batch(&segment.slice(from..), at, chain, framing)
}

/// Like [`decode_batch`], for a batch at the front of `bytes`, which begin at `at` in the segment.
pub(super) fn decode_front_batch(
    bytes: &Bytes,
    at: u64,
    chain: u32,
    framing: Framing,
) -> Option<(BatchHeader, Vec<LogRecord>, u32)> {
    let head = BatchHeader::decode_front(bytes, at, framing.seed)?;
    if head.chain != chain || head.synced > at || head.end(framing.block)? - at > bytes.len() as u64
    {
        return None;
    }
    let mut from = HEAD_BYTES;
    let end = from.checked_add(usize::try_from(head.bytes).ok()?)?;
    let mut chain = chain;
    let mut records = Vec::new();
    while from < end {
        let (record, crc, next) = decode_record(bytes, from, end, chain)?;
        records.push(record);
        chain = crc;
        from = next;
    }
    (records.len() == head.count as usize && from == end).then_some((head, records, chain))
}

fn decode_record(
    bytes: &Bytes,
    from: usize,
    end: usize,
    chain: u32,
) -> Option<(LogRecord, u32, usize)> {
    let mut reader = FieldReader::new(bytes.get(from..end)?);
    let crc = reader.u32()?;
    let front = reader.take(12)?;
    let mut fields = FieldReader::new(front);
    let len = usize::try_from(fields.u32()?).ok()?;
    let kind = fields.u8()?;
    let body = reader.take(len)?;
    if checksum(chain, &[front, body]) != crc && !mutant!(BadRecordsCount) {
        return None;
    }
    let body_at = from + RECORD_BYTES;
    let record = LogRecord::parse(kind, bytes.slice(body_at..body_at + len))?;
    Some((record, crc, from + (RECORD_BYTES + len).next_multiple_of(8)))
}
