//! The state files: append-only files with the chunks of the history as they are in memory, and a
//! manifest that lists the valid parts.
//!
//! The cost of a checkpoint depends on the changes since the last one, not on the size of the
//! state. Data that a durable manifest refers to is not overwritten or removed until a newer
//! manifest is durable, so after a crash at any moment, one slot of the manifest refers to a
//! complete checkpoint. The assumptions about the disk are those of [`crate::storage::wal`].

pub mod codec;
mod files;
mod frame;
mod held;
pub mod image;
mod manifest;
mod number_stack;
mod reception;
mod recovery;
mod retention;
mod scan;
mod scrub;
mod search;
#[cfg(test)]
mod tests;
mod transfer;
mod usage;

pub(crate) use files::StateFiles;
pub use reception::Reception;
pub(crate) use reception::Receptions;
pub(crate) use recovery::{
    CheckpointScan, ManifestSlots, ReadCheckpoint, read_manifest, repair_manifest, resume,
};
pub(crate) use scan::{ScannedFile, ScannedFiles};
pub use scrub::ScrubRead;
pub use transfer::{ReceivedChunk, StateDecoder, StateEncoder, TRANSFER_VERSION};

use crate::basics::{Index, NodeId, Term};
use crate::command::AlarmKind;
use crate::raft;
use crate::store::auth::Auth;
use crate::store::lease::LeaseRecord;
use crate::store::mvcc::{self, Store};
use crate::store::{Cluster, Restored};
use alloc::vec::Vec;
use bytes::Bytes;

/// A checkpoint as read from the disk. Its bytes are slices of the files' contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredImage {
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The current revision.
    pub revision: i64,
    /// The oldest revision that is still readable.
    pub compacted: i64,
    /// The sealed chunks of the history, by ascending number.
    pub chunks: Vec<mvcc::Chunk>,
    /// The open tail of the history: the chunk that is still appended to.
    pub tail: Bytes,
    /// The removed versions in the chunks and the tail. Empty for files older than this field.
    pub dead: Bytes,
    /// The leases, by id.
    pub leases: Vec<LeaseRecord>,
    /// The alarms.
    pub alarms: Vec<(NodeId, AlarmKind)>,
    /// The membership.
    pub cluster: Cluster,
    /// Users and roles. The default for files older than this field.
    pub auth: Auth,
    /// Raft's configuration.
    pub config: raft::Configuration,
    /// The compaction that was unfinished when the checkpoint was taken.
    pub compaction: Option<mvcc::UnfinishedCompaction>,
}

impl Restored {
    /// The state of a checkpoint that was read or received. It reads the whole history, and fails if that
    /// is inconsistent.
    pub fn of(image: RestoredImage) -> Result<Restored, &'static str> {
        Restored::read(image, None)
    }

    /// The same for files that may be larger than the memory; see [`Store::set_read_ahead`].
    #[doc(hidden)]
    pub fn read(
        image: RestoredImage,
        read_ahead: Option<mvcc::ReadAhead>,
    ) -> Result<Restored, &'static str> {
        let chunks = image.chunks.into_iter().map(|chunk| (chunk.number, chunk.bytes));
        let restored = mvcc::RestoredStore {
            chunks: chunks.collect(),
            tail: image.tail,
            dead: image.dead,
            revision: image.revision,
            compacted: image.compacted,
        };
        let store = Store::resume_from_files(restored, image.compaction, read_ahead)?;
        let RestoredImage { index, term, leases, alarms, cluster, auth, config, .. } = image;
        Ok(Restored { index, term, store, leases, alarms, cluster, auth, config })
    }
}
