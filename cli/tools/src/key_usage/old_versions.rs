//! Sums of the history by name, in bounded memory.

use std::collections::BTreeMap;

/// Versions that the next compaction removes, deletions among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OldVersions {
    pub(crate) count: u64,
    /// Bytes of their keys and values.
    pub(crate) bytes: u64,
}

impl OldVersions {
    pub(super) fn add(&mut self, bytes: u64) {
        self.count += 1;
        self.bytes += bytes;
    }
}

/// What a name takes up besides its own bytes.
const ENTRY: usize = 64;

/// The sums of names that come in any order. When the names take up too much memory, the lighter half
/// is forgotten. So only the sums of light names may be too low.
#[derive(Debug)]
pub(super) struct OldVersionsByName {
    sums: BTreeMap<Vec<u8>, OldVersions>,
    weight: fn(&OldVersions) -> u64,
    /// What the names take up, and the most that they may, in bytes.
    used: usize,
    room: usize,
}

impl OldVersionsByName {
    pub(super) fn new(room: usize, weight: fn(&OldVersions) -> u64) -> OldVersionsByName {
        OldVersionsByName { sums: BTreeMap::new(), weight, used: 0, room }
    }

    /// Adds a version.
    pub(super) fn add(&mut self, name: &[u8], bytes: u64) {
        if let Some(sum) = self.sums.get_mut(name) {
            return sum.add(bytes);
        }
        if self.used + name.len() + ENTRY > self.room {
            self.forget_half();
        }
        self.used += name.len() + ENTRY;
        self.sums.insert(name.to_vec(), OldVersions { count: 1, bytes });
    }

    fn forget_half(&mut self) {
        let mut weights: Vec<u64> = self.sums.values().map(self.weight).collect();
        if weights.is_empty() {
            return;
        }
        let middle = weights.len() / 2;
        let middle = *weights.select_nth_unstable(middle).1;
        self.sums.retain(|_, sum| (self.weight)(sum) > middle);
        self.used = self.sums.keys().map(|name| name.len() + ENTRY).sum();
    }

    /// Removes a name, and returns its sum.
    pub(super) fn take(&mut self, name: &[u8]) -> OldVersions {
        self.sums.remove(name).unwrap_or_default()
    }

    /// The names that are left.
    pub(super) fn into_rest(self) -> impl Iterator<Item = (Vec<u8>, OldVersions)> {
        self.sums.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_heavy_is_exact_in_bounded_memory() {
        let mut names = OldVersionsByName::new(100 * (ENTRY + 8), |sum| sum.bytes);
        // Three names come again and again, all others once.
        for n in 0..100_000_u64 {
            let name = if n % 20 == 0 { n % 3 } else { n + 3 };
            names.add(&name.to_be_bytes(), 5);
            assert!(names.sums.len() <= 100);
        }
        let heavy = [0, 1, 2_u64].map(|name| names.take(&name.to_be_bytes()).count);
        assert_eq!(heavy.iter().sum::<u64>(), 5000);
    }
}
