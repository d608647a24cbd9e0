//! The state files: append-only files with the chunks of the history as they are in memory, and a
//! manifest that lists the valid parts.
//!
//! The cost of a checkpoint depends on the changes since the last one, not on the size of the
//! state. Data that a durable manifest refers to is not overwritten or removed until a newer
//! manifest is durable, so after a crash at any moment, one slot of the manifest refers to a
//! complete checkpoint. The assumptions about the disk are those of [`crate::wal`].

pub mod codec;
mod files;
mod frame;
mod held;
pub mod image;
mod manifest;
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

use crate::auth::Auth;
use crate::command::AlarmKind;
use crate::members::Cluster;
use crate::mvcc;
use crate::raft;
use crate::types::{Index, LeaseId, NodeId, Term};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// All state up to `index`. Once it is durable, the log up to there is not needed.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// How many snapshots from other members have replaced the state since the node started. Chunks
    /// of different lineages are unrelated, even if their numbers are equal.
    pub lineage: u64,
    /// The key space.
    pub kv: mvcc::KvView,
    /// The leases, by id.
    pub leases: Vec<LeaseRecord>,
    /// The alarms.
    pub alarms: Arc<Vec<(NodeId, AlarmKind)>>,
    /// The membership.
    pub cluster: Arc<Cluster>,
    /// Users and roles.
    pub auth: Arc<Auth>,
    /// Raft's configuration.
    pub config: raft::Configuration,
}

impl PartialEq for Checkpoint {
    /// Two checkpoints of the same run are equal if their last entry is the same.
    fn eq(&self, other: &Checkpoint) -> bool {
        self.index == other.index && self.term == other.term
    }
}

impl Eq for Checkpoint {}

/// A stored lease: etcd's `leasepb.Lease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The lease's id.
    pub lease: LeaseId,
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The remaining seconds as of the last lease checkpoint; zero if there was none.
    pub remaining: i64,
}

crate::code::code!(struct LeaseRecord { lease, ttl, remaining });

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
    pub chunks: Vec<image::ImageChunk>,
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
