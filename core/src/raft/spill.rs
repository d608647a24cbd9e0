//! Entries that only a later one can commit. They have to stay readable, may outgrow the budget of memory, and
//! cannot go into a checkpoint yet.
//!
//! The driver copies them to a temporary file, and the node uses the mapped copy. Nothing is synced and no start
//! reads the file. If the copy fails, they stay in the heap.

use crate::basics::code::{Code, Reader, Writer};
use crate::command::{Entry, RawEntry};
use alloc::vec::Vec;
use bytes::Bytes;

/// Data on its way out of the heap, or its copy. The default is empty, and stands for a copy that has failed.
#[derive(Clone, Debug, Default)]
pub struct SpillBatch {
    pub(crate) entries: Vec<Entry>,
}

impl SpillBatch {
    /// The bytes to write, one after the other.
    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| entry.payload.bytes())
    }

    /// The same data in `copy`, which holds all [pieces](SpillBatch::pieces). `parse` has to share the memory
    /// of an entry's bytes.
    #[must_use]
    pub fn moved_to(self, mut copy: Bytes, parse: fn(RawEntry) -> Option<Entry>) -> SpillBatch {
        assert_eq!(copy.len(), self.bytes(), "a spill holds all pieces");
        let moved = |entry: &Entry| {
            parse(RawEntry { bytes: copy.split_to(entry.payload.bytes().len()), ..entry.into() })
        };
        SpillBatch { entries: self.entries.iter().filter_map(moved).collect() }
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
