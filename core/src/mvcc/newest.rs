//! The newest version of each key in a history, in key order, from which the index is built.
//!
//! The history may be larger than the memory, so it is read once and in order, and the keys are copied.
//! They are sorted by 24 bytes at a time: held as numbers, these decide most comparisons without a cache
//! miss. Keys with equal bytes are then sorted by the following ones.

use super::history::History;
use super::leaf::{Slot, common_prefix_len, head};
use super::read_ahead::ReadAhead;
use super::record;
use super::sparse::Positions;
use crate::types::{LeaseId, Revision};
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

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

/// What a store needs to know of a restored history.
#[derive(Debug, Default)]
pub(super) struct HistorySurvey {
    /// The keys of the versions that have no later one, one after the other.
    keys: Vec<u8>,
    /// The end of each of these keys, and its version.
    slots: Vec<(usize, Slot)>,
    /// Those of these versions that have a lease: the lease, and the version's place in `slots`.
    leased: Vec<(LeaseId, usize)>,
    /// The versions up to the compacted revision that make others or themselves dead, the newest first.
    pub(super) untrimmed: Vec<u64>,
    /// The number and the checksum of each chunk.
    pub(super) checksums: Vec<(u64, u32)>,
}

impl HistorySurvey {
    /// Reads a history. Fails if it is damaged, is not in revision order or goes beyond `revision`.
    pub(super) fn of(
        history: &History,
        revision: i64,
        compacted: i64,
        read_ahead: Option<ReadAhead>,
    ) -> Result<HistorySurvey, &'static str> {
        let mut survey = HistorySurvey::default();
        // In reverse order, so that versions with a later one are skipped.
        let mut followed = Positions::default();
        let mut later = Revision { main: revision, sub: i64::MAX };
        survey.checksums = history.check_back(read_ahead, |found| {
            if found.revision() >= later || found.revision() <= Revision::default() {
                return Err("the history is out of the order of revisions");
            }
            later = found.revision();
            let prev = found.prev().filter(|prev| history.is_live(*prev));
            if let Some(prev) = prev {
                followed.insert(prev);
            }
            if found.link.main <= compacted && (prev.is_some() || found.link.tombstone) {
                survey.untrimmed.push(found.position);
            }
            if !followed.contains(found.position) && !found.record.is_empty() {
                let slot = Slot { position: found.position, tombstone: found.link.tombstone };
                survey.add(&record::fields(found.record), slot);
            }
            Ok(())
        })?;
        Ok(survey)
    }

    fn add(&mut self, fields: &record::Fields<'_>, slot: Slot) {
        if fields.lease != LeaseId::NONE && !slot.tombstone {
            self.leased.push((fields.lease, self.slots.len()));
        }
        self.keys.extend_from_slice(fields.key);
        self.slots.push((self.keys.len(), slot));
    }

    fn version(&self, nth: usize) -> NewestVersion<'_> {
        let start = nth.checked_sub(1).map_or(0, |before| self.slots[before].0);
        let (end, slot) = self.slots[nth];
        NewestVersion::new(&self.keys[start..end], slot)
    }

    /// The newest version of each key, in key order.
    pub(super) fn newest(&self) -> Vec<NewestVersion<'_>> {
        let mut all = (0..self.slots.len()).map(|nth| self.version(nth)).collect::<Vec<_>>();
        let repeated = sort(&mut all);
        keep_newest(&mut all, repeated);
        all
    }

    /// The keys that are attached to leases, given the result of [`newest`](HistorySurvey::newest).
    pub(super) fn leased(&self, newest: &[NewestVersion<'_>]) -> Vec<(LeaseId, Bytes)> {
        let is_newest = |version: &NewestVersion<'_>| {
            newest.len() == self.slots.len()
                || newest
                    .binary_search_by_key(&version.key, |it| it.key)
                    .is_ok_and(|at| newest[at].slot == version.slot)
        };
        let all = self.leased.iter().map(|(lease, nth)| (*lease, self.version(*nth)));
        all.filter(|(_, version)| is_newest(version))
            .map(|(lease, version)| (lease, Bytes::copy_from_slice(version.key)))
            .collect()
    }
}

/// Keeps only the newest version of each key, in a sorted list. A key may occur more than once if a
/// version between two others is dead and its links are lost.
pub(super) fn keep_newest(all: &mut Vec<NewestVersion<'_>>, mut repeated: Vec<Range<usize>>) {
    if repeated.is_empty() {
        return;
    }
    repeated.sort_unstable_by_key(|run| run.start);
    let mut older = repeated.into_iter().flat_map(|run| run.start..run.end - 1).peekable();
    let mut nth = 0;
    all.retain(|_| {
        let is_older = older.next_if_eq(&nth).is_some();
        nth += 1;
        !is_older
    });
}

/// Sorts by key, and the versions of a key by position. Returns where keys with several versions are.
pub(super) fn sort(all: &mut [NewestVersion<'_>]) -> Vec<Range<usize>> {
    let mut repeated = Vec::new();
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
                repeated.push(start..end);
            }
            start = end;
        }
    }
    repeated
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
    use std::collections::BTreeMap;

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
        #[test]
        fn keys_come_in_order_and_the_youngest_stays(
            keys in proptest::collection::vec(key(), 0..200),
        ) {
            let slot = |at: usize| Slot { position: at as u64, tombstone: at.is_multiple_of(3) };
            let mut sorted: Vec<_> = keys
                .iter()
                .enumerate()
                .map(|(at, key)| NewestVersion::new(key, slot(at)))
                .collect();
            sorted.reverse();
            let repeated = sort(&mut sorted);
            keep_newest(&mut sorted, repeated);
            let model: BTreeMap<&[u8], Slot> =
                keys.iter().enumerate().map(|(at, key)| (key.as_slice(), slot(at))).collect();
            let sorted: Vec<_> = sorted.iter().map(|one| (one.key, one.slot)).collect();
            prop_assert_eq!(sorted, model.into_iter().collect::<Vec<_>>());
        }
    }
}
