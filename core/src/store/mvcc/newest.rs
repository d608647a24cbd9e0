//! Sorts versions by their keys, for an index to be built from.
//!
//! Keys are sorted by 24 bytes at a time: held as numbers, these decide most comparisons without a cache
//! miss. Keys with equal bytes are then sorted by the following ones.

use super::leaf::{Slot, common_prefix_len, head};
use alloc::vec;

/// The number of bytes that are compared at a time.
const HEAD_BYTES: usize = 24;

/// A key and the position of its newest version.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewestVersion<'a> {
    pub(super) key: &'a [u8],
    pub(super) slot: Slot,
    /// The bytes that are being compared.
    head: [u64; HEAD_BYTES / 8],
}

impl<'a> NewestVersion<'a> {
    pub(super) fn new(key: &'a [u8], slot: Slot) -> NewestVersion<'a> {
        NewestVersion { key, slot, head: [0; HEAD_BYTES / 8] }
    }
}

/// Sorts by key, and the versions of a key by position.
pub(super) fn sort(all: &mut [NewestVersion<'_>]) {
    let mut runs = vec![(0, all.len(), 0)];
    while let Some((from, to, alike)) = runs.pop() {
        let run = &mut all[from..to];
        let depth = alike + common_prefix_after(run, alike);
        for one in run.iter_mut() {
            let rest = &one.key[depth..];
            one.head = [0, 8, 16].map(|from| rest.get(from..).map_or(0, head));
        }
        // The head of a key that ends here is padded with zeros, and another key may contain such
        // zeros, so the remaining length is compared, too.
        let left = |one: &NewestVersion<'_>| (one.key.len() - depth).min(HEAD_BYTES + 1);
        run.sort_unstable_by_key(|one| (one.head, left(one)));
        let mut start = from;
        for like in run.chunk_by_mut(|a, b| a.head == b.head && left(a) == left(b)) {
            let end = start + like.len();
            if like.len() > 1 && left(&like[0]) > HEAD_BYTES {
                runs.push((start, end, depth + HEAD_BYTES));
            } else if like.len() > 1 {
                like.sort_unstable_by_key(|one| one.slot.position);
            }
            start = end;
        }
    }
}

/// The length of the common prefix of all keys in a run, after the `known` bytes.
fn common_prefix_after(run: &[NewestVersion<'_>], known: usize) -> usize {
    let Some((first, others)) = run.split_first() else { return 0 };
    let first = &first.key[known..];
    others
        .iter()
        .fold(first.len(), |len, other| common_prefix_len(&first[..len], &other.key[known..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::vec::Vec;

    /// Keys with long common prefixes, keys that are prefixes of others, and keys that end in
    /// zeros.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let piece = prop_oneof![
            Just(vec![0]),
            Just(vec![b'a']),
            Just(vec![b'b']),
            Just(vec![0; 9]),
            Just(vec![b'a'; 8]),
            Just(vec![b'a'; 30]),
        ];
        proptest::collection::vec(piece, 0..6).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn keys_come_in_order_and_their_versions_by_position(
            keys in proptest::collection::vec(key(), 0..200),
        ) {
            let slot = |at: usize| Slot { position: at as u64, tombstone: at.is_multiple_of(3) };
            let mut sorted: Vec<_> = keys
                .iter()
                .enumerate()
                .map(|(at, key)| NewestVersion::new(key, slot(at)))
                .collect();
            sorted.reverse();
            sort(&mut sorted);
            let mut model: Vec<_> = keys.iter().map(Vec::as_slice).zip(0..).collect();
            model.sort_unstable();
            prop_assert!(sorted.iter().map(|one| (one.key, one.slot.position)).eq(model));
        }
    }
}
