//! What the versions of a chunk add to etcd's hash, kept so that a compaction need not read them again.
//!
//! A CRC cannot forget bytes in its middle. So a digest consists of *spans* of adjacent versions, and dropping a
//! version reads only its span. Digests are in memory only: a start reads every chunk anyway.

use super::chunk::{ChunkRecords, RecordLink};
use super::crc32c::{Crc32c, combine};
use crate::basics::code::{Code, Reader, Writer};
use crate::basics::limits::PAGE;
use crate::basics::set_bits;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The most bytes in a span of several versions. Smaller spans would take more memory and save no read.
const SPAN_BYTES_MAX: usize = PAGE;

/// The bytes that a hasher gathers for one update of its checksum. They stay in the CPU's first cache.
const GATHERED_BYTES_MAX: usize = 2 * PAGE;

/// The CRC-32C of some versions of one chunk, and their size in etcd's encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PartialHash {
    crc: u32,
    len: u32,
}

code!(struct PartialHash { crc, len });

impl PartialHash {
    /// Continues a hash over these versions.
    pub(super) fn continue_from(self, crc: u32) -> u32 {
        combine(crc, self.crc, self.len)
    }

    fn followed_by(self, next: PartialHash) -> PartialHash {
        PartialHash { crc: next.continue_from(self.crc), len: self.len.wrapping_add(next.len) }
    }
}

/// Hashes versions as the keys and values of etcd's database.
#[derive(Clone)]
pub(super) struct VersionHasher {
    crc: Crc32c,
    /// The bytes that `crc` still lacks. It takes several times as long for short pieces as copying them does.
    gathered: Vec<u8>,
    len: u64,
}

impl VersionHasher {
    pub(super) fn new() -> VersionHasher {
        VersionHasher {
            crc: Crc32c::new(),
            gathered: Vec::with_capacity(GATHERED_BYTES_MAX),
            len: 0,
        }
    }

    /// The beginning of a whole hash: the name of etcd's bucket.
    pub(super) fn of_bucket() -> VersionHasher {
        let mut hasher = VersionHasher::new();
        hasher.update(b"key");
        hasher
    }

    pub(super) fn add(&mut self, link: &RecordLink, record: &[u8]) {
        let mut key = [0; 18];
        key[..8].copy_from_slice(&link.main.to_be_bytes());
        key[8] = b'_';
        key[9..17].copy_from_slice(&link.sub.to_be_bytes());
        key[17] = b't';
        self.update(if link.tombstone { &key } else { &key[..17] });
        self.update(record);
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        if self.gathered.len() + bytes.len() > GATHERED_BYTES_MAX {
            self.crc.update(&self.gathered);
            self.gathered.clear();
        }
        match bytes.len() {
            ..=GATHERED_BYTES_MAX => self.gathered.extend_from_slice(bytes),
            _ => self.crc.update(bytes),
        }
    }

    pub(super) fn crc(&self) -> u32 {
        let mut crc = self.crc.clone();
        crc.update(&self.gathered);
        crc.value()
    }

    /// The result for versions of one chunk; `None` if they are larger than an intact one can be.
    pub(super) fn partial(&self) -> Option<PartialHash> {
        Some(PartialHash { crc: self.crc(), len: self.len.try_into().ok()? })
    }
}

/// The hash of some versions of a chunk. It outlasts a rewrite, since slots never change.
#[derive(Clone, Debug)]
pub(super) struct ChunkDigest {
    /// The slots of these versions.
    pub(super) covered: u64,
    pub(super) whole: PartialHash,
    /// `None` if the whole is one span, as it is for the few versions that an old chunk has left.
    spans: Option<Arc<SpanHashes>>,
}

#[derive(Debug)]
struct SpanHashes {
    /// The last slot of each span.
    ends: u64,
    hashes: Box<[PartialHash]>,
}

impl ChunkDigest {
    /// Reads these slots of a chunk that was verified; `None` if it has changed since.
    pub(super) fn of(records: &ChunkRecords, slots: u64) -> Option<ChunkDigest> {
        let (mut spans, mut span, mut bytes) = (Vec::new(), 0, 0);
        for slot in set_bits(slots) {
            let len = records.weight_of(1 << slot);
            if span != 0 && bytes + len > SPAN_BYTES_MAX {
                spans.push((span, hash_slots(records, span)?));
                (span, bytes) = (0, 0);
            }
            (span, bytes) = (span | 1 << slot, bytes + len);
        }
        spans.push((span, hash_slots(records, span)?));
        Some(ChunkDigest::from_spans(spans))
    }

    /// The digest of only the `kept` slots. The spans that lose a version are read and verified; `None` if one
    /// is damaged.
    pub(super) fn narrowed(&self, records: &ChunkRecords, kept: u64) -> Option<ChunkDigest> {
        let mut spans: Vec<_> = self.spans().collect();
        for (slots, hash) in spans.iter_mut().filter(|(slots, _)| slots & !kept != 0) {
            if hash_slots(records, *slots)? != *hash {
                return None;
            }
            *slots &= kept;
            *hash = hash_slots(records, *slots)?;
        }
        Some(ChunkDigest::from_spans(spans))
    }

    /// The slots that [`narrowed`](ChunkDigest::narrowed) reads, and about their size.
    pub(super) fn read_to_narrow(&self, kept: u64) -> (u64, usize) {
        if kept == self.covered {
            return (0, 0);
        }
        let read = self.spans().filter(|(slots, _)| slots & !kept != 0);
        read.fold((0, 0), |(all, bytes), (slots, hash)| (all | slots, bytes + hash.len as usize))
    }

    fn from_spans(mut spans: Vec<(u64, PartialHash)>) -> ChunkDigest {
        spans.retain(|(slots, _)| *slots != 0);
        let hashes = spans.iter().map(|(_, hash)| *hash);
        let ends = spans.iter().fold(0, |all, (slots, _)| all | 1 << slots.ilog2());
        ChunkDigest {
            covered: spans.iter().fold(0, |all, (slots, _)| all | slots),
            whole: hashes.clone().reduce(PartialHash::followed_by).unwrap_or_default(),
            spans: (spans.len() > 1)
                .then(|| Arc::new(SpanHashes { ends, hashes: hashes.collect() })),
        }
    }

    /// The slots and the hash of each span.
    fn spans(&self) -> impl Iterator<Item = (u64, PartialHash)> {
        let mut rest = self.covered;
        let (ends, hashes) = match &self.spans {
            Some(spans) => (spans.ends, &*spans.hashes),
            None => (
                rest.checked_ilog2().map_or(0, |last| 1 << last),
                core::slice::from_ref(&self.whole),
            ),
        };
        set_bits(ends).zip(hashes).map(move |(end, hash)| {
            let slots = rest & (u64::MAX >> (u64::BITS - 1 - end));
            rest &= !slots;
            (slots, *hash)
        })
    }
}

/// Digests decide how many steps a compaction takes, so a replay needs them.
impl Code for ChunkDigest {
    fn encode(&self, out: &mut Writer) {
        self.spans().collect::<Vec<_>>().encode(out);
    }

    fn decode(from: &mut Reader) -> Option<ChunkDigest> {
        Code::decode(from).map(ChunkDigest::from_spans)
    }
}

/// `None` if a record is unreadable.
fn hash_slots(records: &ChunkRecords, slots: u64) -> Option<PartialHash> {
    let mut hasher = VersionHasher::new();
    for slot in set_bits(slots) {
        let mut record = &records.share(slot)?[..];
        let link = RecordLink::decode(records.base, &mut record)?;
        hasher.add(&link, record);
    }
    hasher.partial()
}
