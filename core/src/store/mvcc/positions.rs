//! A set of positions in the history.

use crate::basics::SparseMap;

/// A bit for each position, by chunk.
#[derive(Clone, Debug, Default)]
pub(super) struct Positions(SparseMap<u64>);

impl Positions {
    pub(super) fn insert(&mut self, at: u64) {
        *self.0.get_or_insert(at / 64, || 0) |= 1 << (at % 64);
    }

    pub(super) fn contains(&self, at: u64) -> bool {
        self.slots(at / 64) & 1 << (at % 64) != 0
    }

    /// A bit for each of the positions in a chunk.
    pub(super) fn slots(&self, chunk: u64) -> u64 {
        self.0.get(chunk).copied().unwrap_or(0)
    }
}
