//! Verification of chunks by whoever copies or hashes them.
//!
//! A chunk gets its checksum when it is sealed, and keeps it while its bytes move to a mapped file, where they
//! can change unnoticed. Copies are made from views on any thread, so a store and its views share one flag
//! for what they find.

use super::chunk::CHUNK_POSITIONS;
use super::history::{History, VersionRef};
use super::store::Store;
use super::view::{KvView, Stored};
use alloc::vec;
use alloc::vec::Vec;
use core::fmt;
use core::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A chunk of the history does not match its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamagedChunk;

impl fmt::Display for DamagedChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("stored keys do not match their checksum")
    }
}

impl core::error::Error for DamagedChunk {}

/// Whether damage was found in a store. It stays set: writes may have depended on the damaged bytes.
#[derive(Debug, Default)]
pub(super) struct DamageFlag(AtomicBool);

impl DamageFlag {
    pub(super) fn set(&self) -> DamagedChunk {
        self.0.store(true, Relaxed);
        DamagedChunk
    }

    fn get(&self) -> Option<DamagedChunk> {
        self.0.load(Relaxed).then_some(DamagedChunk)
    }
}

/// Walks the live versions chunk by chunk, and verifies each chunk before it decodes anything of it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VerifyingCursor {
    next_chunk: u64,
}

impl VerifyingCursor {
    /// The live versions of the next chunk that has any. The list is empty after the last one.
    pub(super) fn next<'a>(
        &mut self,
        history: &'a History,
    ) -> Result<Vec<VersionRef<'a>>, DamagedChunk> {
        let Some(at) = history.next_live(self.next_chunk * CHUNK_POSITIONS) else {
            return Ok(Vec::new());
        };
        let chunk = at / CHUNK_POSITIONS;
        history.verify(chunk)?;
        self.next_chunk = chunk + 1;
        // A live version is unreadable only if its chunk has changed since it was verified.
        history.versions_of(chunk).ok_or_else(|| history.origin.set())
    }
}

impl Store {
    pub(crate) fn damage(&self) -> Option<DamagedChunk> {
        self.state.history.origin.get()
    }
}

#[doc(hidden)]
impl KvView {
    /// Whether the store, or any view of it, has met a damaged chunk so far. Nothing is read.
    #[must_use]
    pub fn damage(&self) -> Option<DamagedChunk> {
        self.state().history.origin.get()
    }

    pub(crate) fn report_damage(&self) {
        self.state().history.origin.set();
    }

    /// The [records](KvView::records), for a copy. They end with an error before the first damaged chunk.
    pub fn verified_records(&self) -> impl Iterator<Item = Result<Stored, DamagedChunk>> + use<> {
        let (view, mut cursor) = (self.clone(), Some(VerifyingCursor::default()));
        let chunks = core::iter::from_fn(move || {
            let history = &view.state().history;
            let stored: Vec<_> = match cursor.as_mut()?.next(history) {
                Ok(versions) => versions.iter().map(|it| Ok(Stored::of(history, it))).collect(),
                Err(damage) => {
                    cursor = None;
                    vec![Err(damage)]
                }
            };
            (!stored.is_empty()).then_some(stored)
        });
        chunks.flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{Index, Mark, Term};
    use crate::command::{Put, Refusal};
    use crate::storage::disk::{DiskOp, File};
    use crate::storage::planner::FileOptions;
    use crate::storage::state::{StateDecoder, StateEncoder, StateFiles};
    use crate::store::mvcc::{Chunk, Compaction};
    use crate::store::{Checkpoint, Restored};
    use alloc::format;
    use alloc::sync::Arc;

    /// A store whose first chunk has four dead versions.
    fn store(value_bytes: usize) -> Store {
        let mut store = Store::new();
        for key in (0..130).chain(0..4) {
            let (key, value) = (format!("k{key}").into(), vec![7; value_bytes].into());
            store.put(&Put { key, value, ..Put::default() }, &|_| true).expect("a put is taken");
        }
        compact(&mut store);
        store
    }

    fn compact(store: &mut Store) {
        store.compact(store.revision()).expect("it is newer");
        while store.compact_step(64) != Compaction::Idle {}
    }

    fn flipped(chunk: &Chunk) -> Chunk {
        let mut bytes = chunk.bytes.to_vec();
        *bytes.last_mut().expect("it has a value") ^= 1;
        Chunk { bytes: bytes.into(), ..*chunk }
    }

    fn checkpoint(store: &Store) -> Checkpoint {
        let (leases, alarms, cluster, auth, config) = Default::default();
        let (index, term, store) = (Index(9), Term(2), store.clone());
        Restored { index, term, store, leases, alarms, cluster, auth, config }.checkpoint()
    }

    fn transfer(store: &Store, stored: fn(&Chunk) -> Chunk) -> Result<Store, &'static str> {
        let bytes = StateEncoder::new(&checkpoint(store)).flatten().collect::<Vec<_>>().concat();
        let mut decoder = StateDecoder::default();
        let chunks = decoder.feed(bytes.into())?.into_iter().map(|it| stored(&it.into_chunk()));
        Ok(Restored::of(decoder.finish(chunks.collect())?)?.store)
    }

    fn writes_manifest(store: &mut Store) -> bool {
        let (mut files, mut ops) = (StateFiles::create(FileOptions::default()), Vec::new());
        files.store(Mark(1), Arc::new(checkpoint(store)));
        while let Some(plan) = files.poll() {
            ops.extend(plan);
            files.done();
        }
        ops.contains(&DiskOp::Sync { file: File::Manifest })
    }

    #[test]
    fn no_copy_and_no_hash_takes_a_changed_byte() {
        type Succeeds = fn(&mut Store) -> bool;
        let copies: [(&str, Succeeds); 6] = [
            ("checkpoint", writes_manifest),
            ("snapshot", |store| transfer(store, Chunk::clone).is_ok()),
            ("records", |store| store.view().verified_records().all(|it| it.is_ok())),
            ("hash", |store| store.view().hash(0) != Err(Refusal::Corrupt)),
            ("defragmentation", |store| {
                store.defragment_step(0, 9);
                store.usage().total == store.usage().in_use
            }),
            ("compaction", |store| {
                // It drops the first chunk's last version, with large values and with small ones.
                for key in ["k52", "k63"] {
                    store
                        .put(&Put { key: key.into(), ..Put::default() }, &|_| true)
                        .expect("taken");
                }
                compact(store);
                store.view().compaction_hashes().iter().any(|it| it.revision == store.revision())
            }),
        ];
        for (name, succeeds) in copies {
            for (value_bytes, is_restored) in [(10, false), (10, true), (20_000, false)] {
                for is_intact in [true, false] {
                    let mut store = store(value_bytes);
                    if is_restored {
                        store = transfer(&store, Chunk::clone).expect("it is intact");
                    }
                    let chunk = store.chunk(0).expect("it is sealed");
                    assert!(store.adopt(&if is_intact { chunk } else { flipped(&chunk) }));
                    let found = (succeeds(&mut store), store.damage().is_none());
                    assert_eq!(
                        found,
                        (is_intact, is_intact),
                        "{name}, {value_bytes}, {is_restored}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_snapshot_that_changes_on_the_receivers_disk_is_refused() {
        let refusal = transfer(&store(10), flipped).err();
        assert_eq!(refusal, Some("the disk has not stored it as it was received"));
    }
}
