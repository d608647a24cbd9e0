//! The checksum of a chunk's large records, computed while they are in the CPU's cache.
//!
//! When a checkpoint writes them, they have long left it, and the same sum would hold up the event loop
//! several times as long.

use crate::basics::limits::LARGE_ENTRY_BYTES;
use bytes::Bytes;
use crc32fast::Hasher;

/// The CRC-32 of the first records of a chunk. The default covers none, so it suits any chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PrefixChecksum {
    records: usize,
    crc: u32,
}

impl PrefixChecksum {
    /// Covers all these records if the last one, which is new, is large.
    pub(super) fn appended(&mut self, records: &[Bytes]) {
        if records.last().is_some_and(|last| last.len() >= LARGE_ENTRY_BYTES) {
            let mut hasher = Hasher::new_with_initial(self.crc);
            records[self.records..].iter().for_each(|record| hasher.update(record));
            *self = PrefixChecksum { records: records.len(), crc: hasher.finalize() };
        }
    }

    /// Continues a CRC-32 over the records that this one covers, without reading them. Also returns the
    /// other records.
    pub(crate) fn continue_from(self, crc: u32, records: &[Bytes]) -> (u32, &[Bytes]) {
        let (covered, rest) = records.split_at(self.records);
        let len = covered.iter().map(|record| record.len() as u64).sum();
        (combine(crc, self.crc, len), rest)
    }

    /// The CRC-32 of a whole chunk. The records that this one covers have never left the heap, and are not read.
    pub(crate) fn of_chunk(self, front: &[u8], records: &[Bytes]) -> u32 {
        let (crc, rest) = self.continue_from(crc32fast::hash(front), records);
        let mut hasher = Hasher::new_with_initial(crc);
        rest.iter().for_each(|record| hasher.update(record));
        hasher.finalize()
    }
}

/// Continues a CRC-32 over `len` bytes whose own is `next`.
pub(crate) fn combine(crc: u32, next: u32, len: u64) -> u32 {
    let mut hasher = Hasher::new_with_initial(crc);
    hasher.combine(&Hasher::new_with_initial_len(next, len));
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use alloc::vec::Vec;

    #[test]
    fn it_covers_the_records_up_to_the_last_large_one() {
        const LARGE: usize = LARGE_ENTRY_BYTES;
        // The sizes of records, and how many are left to read.
        let table: [(&[usize], usize); 5] = [
            (&[], 0),
            (&[10, LARGE - 1], 2),
            (&[LARGE, LARGE + 3], 0),
            (&[10, 20, LARGE], 0),
            (&[10, LARGE, 20, 3 * LARGE, 30, 40], 2),
        ];
        for (sizes, left) in table {
            let (mut sum, mut records) = (PrefixChecksum::default(), Vec::new());
            for (fill, size) in (1..).zip(sizes) {
                records.push(Bytes::from(vec![fill; *size]));
                sum.appended(&records);
            }
            let (crc, rest) = sum.continue_from(crc32fast::hash(b"front"), &records);
            let covered = records[..sizes.len() - left].concat();
            assert_eq!(crc, crc32fast::hash(&[b"front", &covered[..]].concat()), "{sizes:?}");
            assert_eq!(rest.len(), left, "{sizes:?}");
        }
    }
}
