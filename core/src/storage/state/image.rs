//! A checkpoint in encoded form.

use super::codec::{
    append_leases, begin_leases, encode_alarms, encode_auth, encode_cluster, encode_config,
    encode_leases,
};
use super::frame::encode_numbers;
use crate::basics::{Index, Term};
use crate::store::Checkpoint;
use crate::store::mvcc::{Chunk, DamagedChunk, KvView, ScatteredChunk, UnfinishedCompaction};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// An encoded checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointImage {
    /// The last entry that it covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The current revision.
    pub revision: i64,
    /// The oldest revision that is still readable.
    pub compacted: i64,
    /// The checkpoint's [lineage](Checkpoint::lineage): if it changes, all chunks are new, even
    /// those whose number and version were used before.
    pub lineage: u64,
    /// The sealed chunks of the history, by ascending number. Empty if they are read one at a time.
    pub chunks: Vec<Chunk>,
    /// The open tail of the history: the chunk that is still appended to.
    pub tail: Bytes,
    /// The removed versions in the chunks and the tail ([`KvView::dead`]).
    pub dead: Bytes,
    /// The leases, from [`encode_leases`].
    pub leases: Bytes,
    /// The alarms, from [`encode_alarms`].
    pub alarms: Bytes,
    /// The membership, from [`encode_cluster`].
    pub cluster: Bytes,
    /// Users and roles, and the desired membership, from [`encode_auth`].
    pub auth: Bytes,
    /// Raft's configuration, from [`encode_config`].
    pub config: Bytes,
}

/// Encodes the leases of a checkpoint in steps.
#[derive(Debug)]
pub(super) struct LeaseEncoder {
    checkpoint: Arc<Checkpoint>,
    next: usize,
    encoded: Vec<u8>,
}

impl LeaseEncoder {
    const LEASES_PER_STEP: usize = 8192;

    pub(super) fn new(checkpoint: Arc<Checkpoint>) -> LeaseEncoder {
        LeaseEncoder { encoded: begin_leases(checkpoint.leases.len()), next: 0, checkpoint }
    }

    /// Returns the result after the last step.
    pub(super) fn step(&mut self) -> Option<Bytes> {
        let leases = &self.checkpoint.leases;
        let end = leases.len().min(self.next + LeaseEncoder::LEASES_PER_STEP);
        append_leases(&leases[self.next..end], &mut self.encoded);
        self.next = end;
        (end == leases.len()).then(|| core::mem::take(&mut self.encoded).into())
    }
}

/// The source of a checkpoint's sealed chunks. They are read one at a time, so that the cost of a
/// checkpoint does not depend on their number.
#[derive(Clone, Debug)]
pub(crate) enum Chunks {
    /// Read from the key space.
    FromView(KvView),
    /// Listed here, by ascending number.
    Listed(Vec<Chunk>),
}

impl Chunks {
    /// The compaction that was unfinished when the checkpoint was taken.
    pub(crate) fn unfinished_compaction(&self) -> Option<UnfinishedCompaction> {
        match self {
            Chunks::FromView(kv) => kv.unfinished_compaction(),
            Chunks::Listed(_) => None,
        }
    }

    pub(crate) fn damage(&self) -> Option<DamagedChunk> {
        let Chunks::FromView(kv) = self else { return None };
        kv.damage()
    }

    pub(crate) fn report_damage(&self) {
        let Chunks::FromView(kv) = self else { unreachable!("listed chunks have no checksums") };
        kv.report_damage();
    }

    /// The numbers and sizes of the chunks from this number on. Only tools list theirs, and need none: they have no
    /// disk budget.
    pub(crate) fn lens_from(&self, number: u64) -> impl Iterator<Item = (u64, usize)> {
        let view = if let Chunks::FromView(kv) = self { Some(kv) } else { None };
        view.into_iter().flat_map(move |kv| kv.chunk_lens_from(number))
    }

    /// A chunk's entry in the list of dead records. The image of listed chunks has all entries already.
    pub(crate) fn dead_in(&self, number: u64) -> Option<[u64; 2]> {
        let Chunks::FromView(kv) = self else { return None };
        kv.dead_in_chunk(number)
    }

    /// The number and the version of the first chunk whose number is at least `number`.
    pub(crate) fn first_version_from(&self, number: u64) -> Option<(u64, u64)> {
        match self {
            Chunks::FromView(kv) => kv.chunk_version_from(number),
            Chunks::Listed(_) => self.first_from(number).map(|it| (it.number, it.version)),
        }
    }

    /// The first chunk whose number is at least `number`.
    pub(crate) fn first_from(&self, number: u64) -> Option<ScatteredChunk> {
        match self {
            Chunks::FromView(kv) => kv.first_chunk_from(number),
            Chunks::Listed(chunks) => {
                let before = chunks.partition_point(|chunk| chunk.number < number);
                Some(chunks.get(before)?.clone().into())
            }
        }
    }
}

impl CheckpointImage {
    /// Encodes a checkpoint, except for its chunks.
    pub(crate) fn without_chunks(checkpoint: &Checkpoint) -> CheckpointImage {
        let (dead, leases) = (checkpoint.kv.dead(), encode_leases(&checkpoint.leases).into());
        CheckpointImage { dead, leases, ..CheckpointImage::begin(checkpoint) }
    }

    /// Encodes the small parts of a checkpoint. It lacks the chunks, their dead records, and the leases.
    pub(super) fn begin(checkpoint: &Checkpoint) -> CheckpointImage {
        CheckpointImage {
            index: checkpoint.index,
            term: checkpoint.term,
            revision: checkpoint.kv.revision(),
            compacted: checkpoint.kv.compacted(),
            lineage: checkpoint.lineage,
            chunks: Vec::new(),
            tail: checkpoint.kv.tail(),
            dead: encode_numbers(checkpoint.kv.dead_in_tail().as_slice().as_flattened()),
            leases: Bytes::new(),
            alarms: Bytes::from(encode_alarms(&checkpoint.alarms)),
            cluster: Bytes::from(encode_cluster(&checkpoint.cluster)),
            auth: Bytes::from(encode_auth(&checkpoint.auth, checkpoint.cluster.desired.as_ref())),
            config: Bytes::from(encode_config(&checkpoint.config)),
        }
    }
}
