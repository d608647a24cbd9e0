//! The manifest: lists the valid parts of the state files.
//!
//! It has slots of one page each: two that are written in turn, or more if several checkpoints are
//! retained. Each slot has a sequence number and a CRC; the newest valid one counts. A slot is
//! written only when all data that it refers to is synced, and the data of the previous slot is
//! released only when the new one is synced.

use super::codec::FieldReader;
use crate::basics::limits::PAGE;
use crate::basics::{Index, NodeId, Term};
use crate::storage::wal::{checksum, index, term};
use crate::store::mvcc::{CompactionHash, UnfinishedCompaction};
use alloc::vec::Vec;
use bytes::Bytes;

/// The minimum size of the manifest file.
pub(super) const MANIFEST_BYTES: u64 = 2 * PAGE as u64;

/// The number of files that fit into a slot. If there are more, the slot lists only the newest
/// file, whose last frame lists the others.
pub(super) const LISTED_MAX: usize = 128;

pub(super) const MAGIC: &[u8; 8] = b"keel.man";
const VERSION: u32 = 1;
const FIXED_BYTES: usize = 96;

/// The encoded size of one file in a list.
pub(super) const LISTED_BYTES: usize = 24;

/// The encoded size of an unfinished compaction.
const COMPACTION_BYTES: usize = 24;

const _: () = assert!(FIXED_BYTES + LISTED_MAX * LISTED_BYTES + COMPACTION_BYTES <= PAGE);

/// The valid part of a state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ListedFile {
    pub number: u64,
    /// The offset where its valid frames end.
    pub len: u64,
    /// The checksum chain at that offset.
    pub chain: u32,
}

/// The contents of one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Manifest {
    /// The sequence number, one higher than in the previous manifest.
    pub sequence: u64,
    pub cluster: u64,
    pub node: NodeId,
    /// The last entry that the checkpoint covers.
    pub index: Index,
    pub term: Term,
    pub revision: i64,
    pub compacted: i64,
    /// Whether the last file contains the list of the others.
    pub listing: bool,
    /// The files, oldest first.
    pub files: Vec<ListedFile>,
    /// The compaction that was unfinished when the checkpoint was taken. Releases that do not know
    /// this field ignore it, and finish the compaction when they start.
    pub compaction: Option<UnfinishedCompaction>,
}

impl Manifest {
    pub(super) fn encode(&self) -> Bytes {
        assert!(self.files.len() <= LISTED_MAX, "a slot has room for its files");
        let mut body = Vec::with_capacity(PAGE);
        body.extend_from_slice(&self.sequence.to_le_bytes());
        body.extend_from_slice(&self.cluster.to_le_bytes());
        body.extend_from_slice(&self.node.0.to_le_bytes());
        body.extend_from_slice(&self.index.0.to_le_bytes());
        body.extend_from_slice(&self.term.0.to_le_bytes());
        body.extend_from_slice(&self.revision.to_le_bytes());
        body.extend_from_slice(&self.compacted.to_le_bytes());
        body.extend_from_slice(&u32::from(self.listing).to_le_bytes());
        body.extend_from_slice(&(self.files.len() as u32).to_le_bytes());
        body.extend_from_slice(&encode_list(&self.files));
        body.extend_from_slice(&encode_compaction(self.compaction));
        let mut slot = Vec::with_capacity(PAGE);
        slot.extend_from_slice(MAGIC);
        slot.extend_from_slice(&VERSION.to_le_bytes());
        body.resize(PAGE - 16, 0);
        slot.extend_from_slice(&checksum(VERSION, &[&body]).to_le_bytes());
        slot.extend_from_slice(&body);
        Bytes::from(slot)
    }

    /// Decodes a slot, if it is valid.
    pub(super) fn decode(slot: &[u8]) -> Option<Manifest> {
        let mut reader = FieldReader::new(slot.get(..PAGE)?);
        if reader.take(MAGIC.len())? != MAGIC || reader.u32()? != VERSION {
            return None;
        }
        if reader.u32()? != checksum(VERSION, &[slot.get(16..PAGE)?]) {
            return None;
        }
        let mut manifest = Manifest {
            sequence: reader.u64()?,
            cluster: reader.u64()?,
            node: NodeId(reader.u64()?),
            index: index(&mut reader)?,
            term: term(&mut reader)?,
            revision: reader.i64()?,
            compacted: reader.i64()?,
            listing: reader.u32()? != 0,
            files: Vec::new(),
            compaction: None,
        };
        let count = usize::try_from(reader.u32()?).ok()?;
        manifest.files = decode_list(reader.take(count.checked_mul(LISTED_BYTES)?)?)?;
        manifest.compaction = decode_compaction(&mut reader)?;
        Some(manifest)
    }
}

/// Encodes an unfinished compaction: the state of its hash (zero if there is no compaction), the
/// hash, the previous compacted revision, and its own.
fn encode_compaction(compaction: Option<UnfinishedCompaction>) -> [u8; COMPACTION_BYTES] {
    let mut out = [0; COMPACTION_BYTES];
    let Some(UnfinishedCompaction { previous, revision, hash }) = compaction else { return out };
    let (state, hash) = match hash {
        CompactionHash::Pending => (1_u32, 0),
        CompactionHash::Omitted => (2, 0),
        CompactionHash::Computed(hash) => (3, hash),
    };
    out[..4].copy_from_slice(&state.to_le_bytes());
    out[4..8].copy_from_slice(&hash.to_le_bytes());
    out[8..16].copy_from_slice(&previous.to_le_bytes());
    out[16..].copy_from_slice(&revision.to_le_bytes());
    out
}

/// Decodes the output of [`encode_compaction`]; `None` if it is invalid.
fn decode_compaction(reader: &mut FieldReader<'_>) -> Option<Option<UnfinishedCompaction>> {
    let (state, hash) = (reader.u32()?, reader.u32()?);
    let (previous, revision) = (reader.i64()?, reader.i64()?);
    let hash = match state {
        0 => return Some(None),
        1 => CompactionHash::Pending,
        2 => CompactionHash::Omitted,
        3 => CompactionHash::Computed(hash),
        _ => return None,
    };
    Some(Some(UnfinishedCompaction { previous, revision, hash }))
}

/// Encodes a list of files.
pub(super) fn encode_list(files: &[ListedFile]) -> Bytes {
    let mut out = Vec::with_capacity(files.len() * LISTED_BYTES);
    for file in files {
        out.extend_from_slice(&file.number.to_le_bytes());
        out.extend_from_slice(&file.len.to_le_bytes());
        out.extend_from_slice(&u64::from(file.chain).to_le_bytes());
    }
    Bytes::from(out)
}

/// Decodes the output of [`encode_list`]. The files must be in ascending order.
pub(super) fn decode_list(bytes: &[u8]) -> Option<Vec<ListedFile>> {
    let mut files: Vec<ListedFile> = Vec::with_capacity(bytes.len() / LISTED_BYTES);
    let mut reader = FieldReader::new(bytes);
    while !reader.is_empty() {
        let number = reader.u64()?;
        let len = reader.u64()?;
        let chain = u32::try_from(reader.u64()?).ok()?;
        if files.last().is_some_and(|before| before.number >= number) {
            return None;
        }
        files.push(ListedFile { number, len, chain });
    }
    Some(files)
}
