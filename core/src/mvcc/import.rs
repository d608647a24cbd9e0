//! Builds a store from the records of a database.

use super::chunk::{CHUNK_POSITIONS, Chunk, ChunkBuilder, RecordLink};
use super::history::{History, TAIL_BYTES_MAX};
use super::leaf::Slot;
use super::newest::{NewestVersion, keep_newest, sort};
use super::record;
use super::store::Store;
use super::tree::Tree;
use crate::types::Revision;
use alloc::vec::{self, Vec};
use bytes::Bytes;
use core::iter::Peekable;

/// Builds a store record by record, to import a database.
#[derive(Debug)]
pub struct Import {
    store: Store,
    last: Revision,
    /// What is known of records that are not added yet.
    prepared: Option<PreparedRecords>,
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
            prepared: None,
            next_chunk: 0,
            untaken_bytes: 0,
            bumps: Vec::new(),
        }
    }

    /// Starts with a look at all records, in revision order and with whether they are tombstones. Then
    /// the same ones must be [added](Import::push). The keys are sorted once, which takes much less time
    /// than to look up each of them.
    #[must_use]
    pub fn prepared_for<'a>(records: impl Iterator<Item = (Revision, bool, &'a [u8])>) -> Import {
        let (mut keys, mut layout) = (Vec::new(), ImportLayout::default());
        for (revision, tombstone, bytes) in records {
            // A damaged record is refused when it is added.
            let fields = record::decode(bytes).filter(|_| !bytes.is_empty());
            let slot = Slot { position: layout.place(revision.main, bytes.len()), tombstone };
            keys.extend(fields.map(|fields| NewestVersion::new(fields.key, slot)));
        }
        let repeated = sort(&mut keys);
        let versions = repeated.iter().flat_map(|run| keys[run.clone()].windows(2));
        let prev = versions.map(|two| (two[1].slot.position, two[0].slot.position));
        let mut prev: Vec<_> = prev.collect();
        prev.sort_unstable();
        keep_newest(&mut keys, repeated);
        let mut import = Import::new();
        import.store.state.tree = Tree::of(&keys);
        import.prepared = Some(PreparedRecords {
            end: layout.end,
            early_ends: layout.early_ends.into_iter().peekable(),
            prev: prev.into_iter().peekable(),
            open: ChunkBuilder::new(),
        });
        import
    }

    /// The same without the revisions, so that chunks of large values cannot end early.
    #[deprecated(note = "use `prepared_for`")]
    #[must_use]
    pub fn prepared<'a>(records: impl Iterator<Item = (bool, &'a [u8])>) -> Import {
        Import::prepared_for(records.map(|(dead, bytes)| (Revision::default(), dead, bytes)))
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
        if at <= self.last {
            return Err("records are out of the order of revisions");
        }
        let before = core::mem::replace(&mut self.last, at);
        let fields = record::decode(bytes).ok_or("a record is damaged")?;
        self.bumps.extend(bytes.is_empty().then_some(at));
        let state = &mut self.store.state;
        if let Some(prepared) = &mut self.prepared {
            self.untaken_bytes += bytes.len();
            return prepared.push(&mut state.history, at, tombstone, &fields);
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
        let Import { mut store, last, prepared, mut bumps, .. } = self;
        let state = &mut store.state;
        if let Some(PreparedRecords { end, open, .. }) = prepared {
            state.history.push_tail(&open);
            assert!(
                state.history.end() >= end,
                "the index has keys of records that were not added"
            );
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

/// The positions of the records of a prepared import, which its index needs before they are added.
#[derive(Debug, Default)]
struct ImportLayout {
    /// The position after the last record.
    end: u64,
    /// The first unused position of each chunk that ends early.
    early_ends: Vec<u64>,
    /// The main revision of the last record, and the size of the records in its chunk.
    main: i64,
    bytes: usize,
}

impl ImportLayout {
    /// The position of the next record.
    fn place(&mut self, main: i64, len: usize) -> u64 {
        if self.bytes >= TAIL_BYTES_MAX && main != self.main {
            self.early_ends.push(self.end);
            (self.end, self.bytes) = (self.end.next_multiple_of(CHUNK_POSITIONS), 0);
        }
        let position = self.end;
        (self.end, self.main) = (position + 1, main);
        self.bytes = if self.end.is_multiple_of(CHUNK_POSITIONS) { 0 } else { self.bytes + len };
        position
    }
}

/// The links between records that are about to be added.
#[derive(Debug)]
struct PreparedRecords {
    /// What is left of the [layout](ImportLayout).
    end: u64,
    early_ends: Peekable<vec::IntoIter<u64>>,
    /// The positions of versions whose key has a version before, and of that, in ascending order.
    prev: Peekable<vec::IntoIter<(u64, u64)>>,
    /// The newest chunk. The history has only sealed ones.
    open: ChunkBuilder,
}

impl PreparedRecords {
    fn push(
        &mut self,
        history: &mut History,
        revision: Revision,
        tombstone: bool,
        fields: &record::Fields<'_>,
    ) -> Result<(), &'static str> {
        let sealed = history.end();
        let at = sealed + self.open.len();
        if at >= self.end && !fields.key.is_empty() {
            return Err("there are more records than before");
        }
        let link_at = |at: u64| match at.checked_sub(sealed) {
            Some(nth) => self.open.link(usize::try_from(nth).ok()?),
            None => history.get(at).map(|found| found.link),
        };
        let prev = self.prev.next_if(|(later, _)| *later == at);
        let prev = prev.and_then(|(_, prev)| Some((prev, link_at(prev)?)));
        let link = RecordLink::of(revision, tombstone, at, prev, link_at);
        self.open.push(link, fields);
        let ends_early = self.early_ends.next_if_eq(&(at + 1)).is_some();
        if ends_early || self.open.len() == CHUNK_POSITIONS {
            history.push_sealed(self.open.seal());
        }
        Ok(())
    }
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
            let known = records.iter().map(|it| (it.revision, it.tombstone, &*it.record));
            let other = import(Import::prepared_for(known));
            assert!(one.chunks().eq(other.chunks()), "links and records are the same");
            assert_eq!((one.tail(), one.dead()), (other.tail(), other.dead()));
            assert_eq!(one.usage(), other.usage());
            for nth in 0..5_000 {
                assert_eq!(one.get(&key(nth)), other.get(&key(nth)));
            }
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
            for mut import in [Import::new(), Import::prepared_for(known.clone())] {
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
