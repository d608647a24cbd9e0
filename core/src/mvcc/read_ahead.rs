//! Tells a runtime which versions a read is about to visit.
//!
//! The history is in the order of revisions, so a range finds its versions all over the state files. If those
//! are not in memory, a device delivers many at once several times faster than one after the other.

use super::chunk::CHUNK_POSITIONS;
use super::history::History;
use crate::limits::STEP_KEYS;
use alloc::vec::Vec;

/// Gets the bytes that will be read soon. It returns nothing, so no result depends on it, and it need not
/// take any item.
pub type ReadAhead = fn(&mut dyn Iterator<Item = &[u8]>);

/// The versions that a read visits before it announces any: many reads want only the first.
const UNANNOUNCED: usize = 2;

/// The bytes that a scan announces together.
const BATCH_BYTES: usize = 2 << 20;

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

/// How far a scan of the history in the order of revisions has announced its chunks. It is between one and two
/// batches ahead, so the device works while the scan does.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScanWindow {
    /// The first chunk of the last batch.
    last_batch: u64,
    /// The chunk after that batch.
    next_batch: u64,
}

impl ScanWindow {
    /// To be called before each version, with the position from which it is looked for.
    pub(super) fn advance(&mut self, history: &History, read_ahead: Option<ReadAhead>, at: u64) {
        let chunk = at / CHUNK_POSITIONS;
        let Some(read_ahead) = read_ahead.filter(|_| chunk >= self.last_batch) else { return };
        let first = self.next_batch.max(chunk);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for (number, packed) in history.packed_from(first).take(STEP_KEYS) {
            batch.push((number, packed));
            bytes += packed.map_or(0, <[u8]>::len);
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        (self.last_batch, self.next_batch) = match (batch.first(), batch.last()) {
            (Some((first, _)), Some((last, _))) => (*first, last + 1),
            _ => (u64::MAX, u64::MAX),
        };
        read_ahead(&mut batch.into_iter().filter_map(|(_, packed)| packed));
    }
}
