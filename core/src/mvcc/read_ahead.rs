//! Tells a runtime which versions a read is about to visit.
//!
//! The history is in the order of revisions, so a range finds its versions all over the state files. If those
//! are not in memory, a device delivers many at once several times faster than one after the other. A hash or a
//! compaction announces nothing: it reads in the order of the files, which the kernel follows twice as fast by itself.

use super::history::History;
use crate::limits::STEP_KEYS;

/// Gets the bytes that will be read soon. It returns nothing, so no result depends on it, and it need not
/// take any item.
pub type ReadAhead = fn(&mut dyn Iterator<Item = &[u8]>);

/// The versions that a read visits before it announces any: many reads want only the first.
const UNANNOUNCED: usize = 2;

/// How far a read has announced its versions. The window doubles, so a read that ends early has announced at
/// most twice as many as it has visited.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadWindow {
    len: usize,
    /// Those that were not visited yet.
    left: usize,
}

impl Default for ReadWindow {
    fn default() -> ReadWindow {
        ReadWindow { len: UNANNOUNCED, left: UNANNOUNCED }
    }
}

impl ReadWindow {
    /// To be called before each version, with the positions from that one on.
    pub(super) fn advance<I: Iterator<Item = u64>>(
        &mut self,
        history: &History,
        read_ahead: Option<ReadAhead>,
        positions: impl Fn() -> I,
    ) {
        let Some(read_ahead) = read_ahead else { return };
        if self.left == 0 {
            self.len = STEP_KEYS.min(self.len * 2);
            self.left = self.len;
            // Where a version is stands at the front of its chunk.
            read_ahead(&mut positions().take(self.len).filter_map(|at| history.front_at(at)));
            read_ahead(&mut positions().take(self.len).filter_map(|at| history.bytes_at(at)));
        }
        self.left -= 1;
    }
}
