//! Data that has to stay readable, outgrows the budget of memory, and cannot go into a checkpoint yet: the
//! tombstones of a deletion in progress, and entries that only a later one can commit.
//!
//! The driver copies it to a temporary file, and the node uses the mapped copy. Nothing is synced and no start
//! reads the file. If the copy fails the data stays in the heap, and further tombstones borrow their keys
//! (`mvcc/borrowed.rs`), so a full disk never prevents a deletion.

use crate::code::{Code, Reader, Writer};
use crate::entry::{Entry, RawEntry};
use crate::mvcc::Chunk;
use crate::types::Index;
use alloc::vec::Vec;
use bytes::Bytes;

/// Data on its way out of the heap, or its copy. The default is empty, and stands for a copy that has failed.
#[derive(Clone, Debug, Default)]
pub struct SpillBatch {
    /// The chunks of the large write that follows the entry `applied`.
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) applied: Index,
    pub(crate) entries: Vec<Entry>,
    /// The disk space for the checkpoints after which the copy is released.
    pub(crate) reserve_bytes: u64,
}

impl SpillBatch {
    /// The bytes to write, one after the other.
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        let chunks = self.chunks.iter().map(|chunk| &chunk.bytes[..]);
        chunks.chain(self.entries.iter().map(|entry| entry.payload.bytes()))
    }

    /// The same data in `copy`, which holds all [pieces](SpillBatch::pieces). `parse` has to share the memory
    /// of an entry's bytes.
    #[must_use]
    pub fn moved_to(mut self, mut copy: Bytes, parse: fn(RawEntry) -> Option<Entry>) -> SpillBatch {
        assert_eq!(copy.len(), self.bytes(), "a spill holds all pieces");
        for chunk in &mut self.chunks {
            chunk.bytes = copy.split_to(chunk.bytes.len());
        }
        let moved = |entry: &Entry| {
            parse(RawEntry { bytes: copy.split_to(entry.payload.bytes().len()), ..entry.into() })
        };
        SpillBatch { entries: self.entries.iter().filter_map(moved).collect(), ..self }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pieces().map(<[u8]>::len).sum()
    }
}

/// No decision depends on where bytes are, so a replay keeps its own.
impl Code for SpillBatch {
    fn encode(&self, _: &mut Writer) {}

    fn decode(_: &mut Reader) -> Option<SpillBatch> {
        Some(SpillBatch::default())
    }
}
