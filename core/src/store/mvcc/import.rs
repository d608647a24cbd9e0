//! Builds a store from the records of a database.

use super::chunk::{CHUNK_POSITIONS, Chunk, ChunkBuilder, RecordLink};
use super::history::{History, TAIL_BYTES_MAX};
use super::leaf::Slot;
use super::record;
use super::store::Store;
use super::survey::HistorySurvey;
use crate::basics::Revision;
use alloc::collections::btree_map::{BTreeMap, Entry};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::hash::Hasher;

/// Builds a store record by record, to import a database.
#[derive(Debug)]
pub struct Import {
    store: Store,
    last: Revision,
    /// Stands in for the index, if that is built at the end.
    unindexed: Option<UnindexedRecords>,
    /// The number of the first chunk that [`take_sealed`](Import::take_sealed) has not returned
    /// yet. `untaken` is the size of the records since.
    next_chunk: u64,
    untaken_bytes: usize,
    /// The revisions of the empty records that revision bumps have left.
    bumps: Vec<Revision>,
}

impl Default for Import {
    fn default() -> Import {
        Import::new()
    }
}

impl Import {
    /// Starts with an empty store.
    #[must_use]
    pub fn new() -> Import {
        let store = Store::from_history(History::default(), 1, -1);
        Import {
            store,
            last: Revision::default(),
            unindexed: None,
            next_chunk: 0,
            untaken_bytes: 0,
            bumps: Vec::new(),
        }
    }

    /// The same, but the index is built at the end, in one long step. To sort the keys once takes much less time
    /// than to look up each of them.
    #[doc(hidden)]
    #[must_use]
    pub fn indexed_at_end() -> Import {
        let unindexed = UnindexedRecords { newest: BTreeMap::new(), open: ChunkBuilder::new() };
        Import { unindexed: Some(unindexed), ..Import::new() }
    }

    /// Adds the next record, in revision order.
    ///
    /// # Errors
    ///
    /// Fails if the record is out of order or damaged.
    pub fn push(
        &mut self,
        at: Revision,
        tombstone: bool,
        bytes: &[u8],
    ) -> Result<(), &'static str> {
        if at <= self.last || !(0..i64::MAX).contains(&at.sub) {
            return Err("records are out of the order of revisions");
        }
        let before = core::mem::replace(&mut self.last, at);
        let fields = record::decode(bytes).ok_or("a record is damaged")?;
        self.bumps.extend(bytes.is_empty().then_some(at));
        let state = &mut self.store.state;
        if let Some(unindexed) = &mut self.unindexed {
            self.untaken_bytes += bytes.len();
            if at.main != before.main {
                unindexed.end_revision(&mut state.history);
            }
            unindexed.push(&mut state.history, at, tombstone, &fields);
            return Ok(());
        }
        if at.main != before.main {
            state.history.end_revision();
        }
        if bytes.is_empty() {
            // Such a record comes from a restore that raised the revision. Hashes include it, but
            // it belongs to no key.
            state.history.append(at, false, None, &fields);
            return Ok(());
        }
        let slot = Slot { position: state.history.end(), tombstone };
        let before = state.tree.set(&state.history, fields.key, slot);
        let before = before.and_then(|slot| state.history.get(slot.position));
        let prev = before.map(|found| (found.position, found.link));
        state.history.append(at, tombstone, prev, &fields);
        self.untaken_bytes += bytes.len();
        Ok(())
    }

    /// The approximate size of the records since chunks were last taken, in bytes.
    #[must_use]
    pub fn unspilled(&self) -> usize {
        self.untaken_bytes
    }

    /// Returns the chunks that were sealed since the last call. If the caller stores their bytes
    /// outside the heap, it passes them to [`adopt`](Self::adopt).
    pub fn take_sealed(&mut self) -> Vec<Chunk> {
        let chunks: Vec<Chunk> = self.store.state.history.chunks_from(self.next_chunk).collect();
        self.next_chunk = self.store.state.history.sealed();
        self.untaken_bytes = 0;
        chunks
    }

    /// Replaces the bytes of a chunk by equal ones.
    pub fn adopt(&mut self, chunk: &Chunk) {
        let known = self.store.adopt(chunk);
        assert!(known, "a chunk of an import changes no more once it is sealed");
    }

    /// The finished store, at revision `revision` or higher and compacted to `compacted`.
    #[must_use]
    pub fn finish(self, revision: i64, compacted: i64) -> Store {
        self.finish_compacting(revision, compacted, compacted)
    }

    /// The same for records from which only the compactions up to `finished` have removed their versions.
    ///
    /// To etcd the records of revision bumps are versions of one key, so the compaction that comes with a
    /// bump removes the earlier ones. If that has finished and they are still there, as in a store that
    /// keel 0.2.0 has restored, they stay: the hashes of its peers include them.
    #[doc(hidden)]
    #[must_use]
    pub fn finish_compacting(self, revision: i64, finished: i64, compacted: i64) -> Store {
        let Import { mut store, last, unindexed, mut bumps, .. } = self;
        let state = &mut store.state;
        if let Some(unindexed) = unindexed {
            unindexed.finish(&mut state.history);
            let survey = HistorySurvey::of(&state.history, last.main, -1, None);
            let survey = survey.expect("each record was checked when it was added");
            (state.tree, store.restored_leased) = (survey.tree, Some(Arc::new(survey.leased)));
        }
        state.history.end_revision();
        state.revision = revision.max(last.main).max(compacted).max(1);
        state.compacted = compacted;
        store.next_event = state.history.end();
        if bumps.pop().is_some_and(|newest| finished < newest.main && newest.main <= compacted) {
            for earlier in bumps {
                let history = &mut state.history;
                let found = history.scan(history.position_within(earlier)).next();
                let position = found.expect("it was added").position;
                history.mark_dead(position);
            }
        }
        store.trim_compacted(compacted);
        store
    }
}

/// Links the versions of each key without an index, in about as much memory.
#[derive(Debug)]
struct UnindexedRecords {
    /// The position of each key's newest version, by the key's hash, or the next number that was free.
    newest: BTreeMap<u64, u64>,
    /// The newest chunk. The history has only sealed ones.
    open: ChunkBuilder,
}

impl UnindexedRecords {
    fn push(
        &mut self,
        history: &mut History,
        revision: Revision,
        tombstone: bool,
        fields: &record::Fields<'_>,
    ) {
        let (sealed, open) = (history.end(), &self.open);
        let at = sealed + open.len();
        let version = |at: u64| match at.checked_sub(sealed).map(|nth| nth as usize) {
            Some(nth) => open.link(nth).zip(open.get(nth).map(RecordLink::skip)),
            None => history.get(at).map(|found| (found.link, found.record)),
        };
        let has_key = |at| version(at).is_some_and(|(_, it)| record::key_of(it) == fields.key);
        let link_at = |at| version(at).map(|(link, _)| link);
        // The record of a revision bump belongs to no key.
        let prev = (*fields != record::Fields::default())
            .then(|| replace_newest(&mut self.newest, hash_of(fields.key), at, has_key));
        let prev = prev.flatten().and_then(|prev| Some((prev, link_at(prev)?)));
        let link = RecordLink::of(revision, tombstone, at, prev, link_at);
        self.open.push(link, fields);
        if self.open.len() == CHUNK_POSITIONS {
            history.push_sealed(self.open.seal());
        }
    }

    /// See [`History::end_revision`].
    fn end_revision(&mut self, history: &mut History) {
        if self.open.weight() >= TAIL_BYTES_MAX {
            history.push_sealed(self.open.seal());
        }
    }

    fn finish(self, history: &mut History) {
        history.push_tail(&self.open);
    }
}

/// Notes the position of a key's newest version, and returns that of the one before.
fn replace_newest(
    newest: &mut BTreeMap<u64, u64>,
    mut hash: u64,
    at: u64,
    has_key: impl Fn(u64) -> bool,
) -> Option<u64> {
    loop {
        match newest.entry(hash) {
            Entry::Vacant(free) => {
                free.insert(at);
                return None;
            }
            Entry::Occupied(mut taken) if has_key(*taken.get()) => return Some(taken.insert(at)),
            Entry::Occupied(_) => hash = hash.wrapping_add(1),
        }
    }
}

/// Not a CRC, for which a client could choose any number of keys that collide.
#[expect(deprecated, reason = "its successor is in `std`")]
fn hash_of(key: &[u8]) -> u64 {
    let mut hasher = core::hash::SipHasher::new();
    hasher.write(key);
    hasher.finish()
}

impl Store {
    /// Builds a store from records in revision order, to import a database.
    pub fn from_records(
        records: impl IntoIterator<Item = (Revision, bool, Bytes)>,
        revision: i64,
        compacted: i64,
    ) -> Result<Store, &'static str> {
        let mut import = Import::new();
        for (at, tombstone, bytes) in records {
            import.push(at, tombstone, &bytes)?;
        }
        Ok(import.finish(revision, compacted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Delete, Keys, Put};
    use std::{format, vec};

    #[test]
    fn a_prepared_import_ends_in_the_same_store() {
        let mut store = Store::new();
        let key = |nth: u64| Bytes::from(format!("/registry/pods/default/{}", nth * nth % 997));
        for nth in 0..5_000 {
            if nth % 7 == 0 {
                store.delete(&Delete { keys: Keys::One(key(nth)), prev_kv: false });
            } else {
                let put = Put { key: key(nth), value: key(nth + 1), ..Put::default() };
                store.put(&put, &|_| true).expect("a put is taken");
            }
        }
        let records: Vec<_> = store.view().records().collect();
        for compacted in [-1, 3_000] {
            let import = |mut import: Import| {
                for stored in &records {
                    let pushed = import.push(stored.revision, stored.tombstone, &stored.record);
                    pushed.expect("a view's records are in order");
                }
                // As a restore with a raised revision does.
                import.push(Revision { main: 9_000, sub: 0 }, false, &[]).expect("a mark");
                import.finish(1, compacted).view()
            };
            let one = import(Import::new());
            let other = import(Import::indexed_at_end());
            assert!(one.chunks().eq(other.chunks()), "links and records are the same");
            assert_eq!((one.tail(), one.dead()), (other.tail(), other.dead()));
            assert_eq!(one.usage(), other.usage());
            for nth in 0..5_000 {
                assert_eq!(one.get(&key(nth)), other.get(&key(nth)));
            }
        }
    }

    #[test]
    fn keys_with_the_same_hash_are_told_apart() {
        let mut newest = BTreeMap::new();
        for at in 0..9 {
            let prev = replace_newest(&mut newest, u64::MAX, at, |other| other % 3 == at % 3);
            assert_eq!(prev, at.checked_sub(3));
        }
    }

    #[test]
    fn the_compaction_of_a_bump_removes_earlier_bumps_unless_it_has_finished() {
        for (finished, expected) in [(10, &[20][..]), (20, &[10, 20])] {
            let mut import = Import::new();
            for main in [10, 20] {
                import.push(Revision { main, sub: 0 }, false, &[]).expect("they are in order");
            }
            let left = import.finish_compacting(1, finished, 20).view().records();
            assert_eq!(left.map(|it| it.revision.main).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn a_chunk_of_large_values_ends_with_a_revision() {
        // The sizes of the values of each revision in kB, and the number of records in each chunk.
        let cases: [(&[&[usize]], &[u32]); 5] = [
            (&[&[400], &[400], &[400], &[400]], &[3]),
            (&[&[1400], &[1400]], &[1, 1]),
            (&[&[400], &[400, 400, 400, 1], &[1], &[1400]], &[5, 2]),
            (&[&[1; 63], &[1400], &[1], &[1400]], &[64, 2]),
            (&[&[1; 62], &[1400, 1, 1400], &[1]], &[64, 1]),
        ];
        for (revisions, expected) in cases {
            let mut records = Vec::new();
            for (main, sizes) in (2..).zip(revisions) {
                for (sub, size) in (0..).zip(*sizes) {
                    let (key, value, mut bytes) = ([sub], vec![b'v'; size * 1000], Vec::new());
                    let fields = record::Fields { key: &key, value: &value, ..Default::default() };
                    record::encode(&fields, &mut bytes);
                    records.push((Revision { main, sub: sub.into() }, bytes));
                }
            }
            let known = records.iter().map(|(at, bytes)| (*at, false, bytes.as_slice()));
            for mut import in [Import::new(), Import::indexed_at_end()] {
                for (at, tombstone, bytes) in known.clone() {
                    import.push(at, tombstone, bytes).expect("they are in order");
                }
                let view = import.finish(1, -1).view();
                let sizes: Vec<_> = view.chunks().map(|it| it.version.count_ones()).collect();
                assert_eq!(sizes, expected, "{revisions:?}");
                for (at, bytes) in &records {
                    assert_eq!(view.changes(*at).next().map(|it| it.revision()), Some(*at));
                    let key = record::key_of(bytes);
                    let newest = records.iter().rfind(|(_, it)| record::key_of(it) == key);
                    assert!(view.get(key).as_deref() == newest.map(|(_, it)| it.as_slice()));
                }
            }
        }
    }
}
