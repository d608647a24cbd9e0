//! The manifest of an archived checkpoint: it is written after all pieces of the snapshot.

use super::{ArchiveFormat, CheckpointObject, SnapshotInfo};
use crate::basics::{Index, Term};
use crate::storage::state::codec::FieldReader;
use crate::storage::wal::checksum;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

const MAGIC: &[u8; 8] = b"keel.arc";
/// The size of a manifest without pieces, and what each piece adds.
const HEADER_BYTES: usize = 72;
const PIECE_BYTES: usize = 8;

/// Describes a snapshot, which is a database file of etcd's format cut into pieces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveManifest {
    /// The cluster's id.
    pub cluster: u64,
    /// The snapshot.
    pub snapshot: SnapshotInfo,
    /// The length and the CRC-32 of each piece, before any compression.
    pub pieces: Vec<(u32, u32)>,
}

impl ArchiveManifest {
    /// Adds a piece.
    pub(super) fn add(&mut self, piece: &[u8]) {
        let len = u32::try_from(piece.len()).expect("a piece has a few MiB");
        self.pieces.push((len, checksum(0, &[piece])));
    }

    /// The bytes of all pieces so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pieces.iter().map(|(len, _)| u64::from(*len)).sum()
    }

    /// Whether these are the bytes of a piece, by its number.
    #[must_use]
    pub fn fits(&self, number: usize, piece: &[u8]) -> bool {
        let fits = |(len, crc)| len as usize == piece.len() && crc == checksum(0, &[piece]);
        self.pieces.get(number).copied().is_some_and(fits)
    }

    /// Whether the listing of a checkpoint shows it encrypted; `None` unless it is whole. A manifest is never
    /// compressed, so only encryption changes its size.
    #[must_use]
    pub fn is_encrypted_in(listing: &[(String, u64)]) -> Option<bool> {
        let objects =
            listing.iter().filter_map(|(name, size)| Some((CheckpointObject::parse(name)?, *size)));
        let (_, size) =
            objects.clone().find(|(object, _)| *object == CheckpointObject::Manifest)?;
        let clear = HEADER_BYTES + (objects.count() - 1) * PIECE_BYTES;
        CheckpointObject::look_whole(listing).then_some(size > clear as u64)
    }

    /// The formats differ only in the version, which keeps older programs from reading compressed pieces.
    pub(super) fn encode(&self, format: ArchiveFormat) -> Bytes {
        let version = format as u32;
        let SnapshotInfo { index, term, revision, compacted, hash, bytes } = self.snapshot;
        let count = u32::try_from(self.pieces.len()).expect("a snapshot has fewer pieces");
        let mut out = Vec::with_capacity(HEADER_BYTES + self.pieces.len() * PIECE_BYTES);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.cluster.to_le_bytes());
        out.extend_from_slice(&index.0.to_le_bytes());
        out.extend_from_slice(&term.0.to_le_bytes());
        out.extend_from_slice(&revision.to_le_bytes());
        out.extend_from_slice(&compacted.to_le_bytes());
        out.extend_from_slice(&bytes.to_le_bytes());
        out.extend_from_slice(&hash.to_le_bytes());
        out.extend_from_slice(&count.to_le_bytes());
        for (len, crc) in &self.pieces {
            out.extend_from_slice(&len.to_le_bytes());
            out.extend_from_slice(&crc.to_le_bytes());
        }
        let crc = checksum(version, &[&out[16..]]);
        out[12..16].copy_from_slice(&crc.to_le_bytes());
        Bytes::from(out)
    }

    /// Decodes a manifest.
    ///
    /// # Errors
    ///
    /// What is wrong with it.
    pub fn decode(object: &[u8]) -> Result<ArchiveManifest, &'static str> {
        const SHORT: &str = "it is truncated";
        let mut reader = FieldReader::new(object);
        if reader.take(MAGIC.len()).ok_or(SHORT)? != MAGIC {
            return Err("it is not a manifest");
        }
        let version = reader.u32().ok_or(SHORT)?;
        if !(ArchiveFormat::Plain as u32..=ArchiveFormat::Compressed as u32).contains(&version) {
            return Err("its format is of a version that this program cannot read");
        }
        let crc = reader.u32().ok_or(SHORT)?;
        if object.get(16..).map(|rest| checksum(version, &[rest])) != Some(crc) {
            return Err("its checksum is wrong");
        }
        let cluster = reader.u64().ok_or(SHORT)?;
        let snapshot = SnapshotInfo {
            index: Index(reader.u64().ok_or(SHORT)?),
            term: Term(reader.u64().ok_or(SHORT)?),
            revision: reader.i64().ok_or(SHORT)?,
            compacted: reader.i64().ok_or(SHORT)?,
            bytes: reader.u64().ok_or(SHORT)?,
            hash: reader.u32().ok_or(SHORT)?,
        };
        let count = reader.u32().ok_or(SHORT)?;
        let mut pieces = Vec::new();
        for _ in 0..count {
            pieces.push((reader.u32().ok_or(SHORT)?, reader.u32().ok_or(SHORT)?));
        }
        let manifest = ArchiveManifest { cluster, snapshot, pieces };
        if !reader.is_empty() || manifest.bytes() != snapshot.bytes {
            return Err("its lengths are inconsistent");
        }
        Ok(manifest)
    }
}
