//! One pass over a restored history, which checks it and builds what is not stored: the index, and the keys of
//! the leases.

use super::history::{ChunkChecksums, History, VersionRef};
use super::leaf::Slot;
use super::leased::LeasedKeys;
use super::positions::Positions;
use super::read_ahead::ReadAhead;
use super::record;
use super::runs::KeySorter;
use super::tree::Tree;
use crate::basics::{LeaseId, Revision};
use alloc::vec::Vec;

impl LeasedKeys {
    fn attach_version(&mut self, version: VersionRef<'_>) {
        let fields = record::fields(version.record);
        if fields.lease != LeaseId::NONE && !version.link.tombstone {
            self.attach(fields.lease, fields.key);
        }
    }

    fn detach_version(&mut self, version: VersionRef<'_>) {
        let fields = record::fields(version.record);
        self.detach(fields.lease, fields.key);
    }
}

/// What a store needs to know of a restored history.
#[derive(Debug)]
pub(super) struct HistorySurvey {
    pub(super) tree: Tree,
    pub(super) leased: LeasedKeys,
    /// The versions up to the compacted revision that make others or themselves dead, the newest first.
    pub(super) untrimmed: Vec<u64>,
    pub(super) checksums: Vec<ChunkChecksums>,
}

impl HistorySurvey {
    /// Reads a history. Fails if it is damaged, is not in revision order or goes beyond `revision`.
    pub(super) fn of(
        history: &History,
        revision: i64,
        compacted: i64,
        read_ahead: Option<ReadAhead>,
    ) -> Result<HistorySurvey, &'static str> {
        let mut keys = KeySorter::new(history, read_ahead);
        let (mut leased, mut untrimmed) = (LeasedKeys::default(), Vec::new());
        // In reverse order, so that versions with a later one are skipped.
        let mut followed = Positions::default();
        let mut later = Revision { main: revision, sub: i64::MAX };
        let checksums = history.check_back(compacted, read_ahead, |found| {
            if found.revision() >= later || found.revision() <= Revision::default() {
                return Err("the history is out of the order of revisions");
            }
            later = found.revision();
            let (position, tombstone) = (found.position, found.link.tombstone);
            let prev = found.prev().filter(|prev| history.is_live(*prev));
            if let Some(prev) = prev {
                followed.insert(prev);
            }
            if prev.is_some() && later.main <= compacted || tombstone && later.main < compacted {
                untrimmed.push(position);
            }
            if !followed.contains(position) && !found.record.is_empty() {
                keys.push(record::key_of(found.record), Slot { position, tombstone });
                leased.attach_version(found);
            }
            Ok(())
        })?;
        let tree = index_newest(history, keys, &mut leased);
        Ok(HistorySurvey { tree, leased, untrimmed, checksums })
    }
}

/// A key occurs more than once if a version between two others is dead, and its links are lost. Only the newest
/// counts then, for the leases too.
fn index_newest(history: &History, keys: KeySorter<'_>, leased: &mut LeasedKeys) -> Tree {
    let version = |slot: Slot| history.get(slot.position).expect("it was just read");
    let mut keys = keys.into_sorted().peekable();
    Tree::of_sorted(core::iter::from_fn(|| {
        let mut key = keys.next()?;
        while let Some(newer) = keys.next_if(|next| next.cmp_key(&key).is_eq()) {
            leased.detach_version(version(key.slot));
            leased.attach_version(version(newer.slot));
            key = newer;
        }
        Some(key)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;
    use proptest::sample::select;
    use std::vec;

    /// Many are cut short in their runs, before or behind the byte that tells them apart.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let piece =
            (0..3_u8, select(&[1, 7, 32, 150, 2048][..])).prop_map(|(byte, len)| vec![byte; len]);
        prop::collection::vec(piece, 1..5).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_newest_of_unlinked_versions_has_the_key_and_names_its_lease(
            versions in prop::collection::vec((key(), 0..3_i64, any::<bool>()), 0..400),
        ) {
            let (mut history, mut model) = (History::default(), BTreeMap::new());
            for (main, (key, lease, tombstone)) in (1..).zip(versions) {
                let fields = record::Fields { key: &key, lease: LeaseId(lease), ..Default::default() };
                let position = history.append(Revision { main, sub: 0 }, tombstone, None, &fields);
                model.insert(key, (Slot { position, tombstone }, lease));
            }
            let survey = HistorySurvey::of(&history, i64::MAX, -1, None).expect("it is in order");
            prop_assert!(survey.tree.iter(&history, b"").eq(model.values().map(|(slot, _)| *slot)));
            for (key, (slot, _)) in &model {
                prop_assert_eq!(survey.tree.get(&history, key), Some(*slot));
            }
            for id in [1, 2] {
                let keys = model.iter().filter(|(_, (slot, lease))| *lease == id && !slot.tombstone);
                prop_assert!(survey.leased.of(LeaseId(id)).eq(keys.map(|(key, _)| key)));
            }
        }
    }
}
