//! The read side of the key space: immutable views.

use super::chunk::{Chunk, ScatteredChunk};
use super::compact::UnfinishedCompaction;
use super::events::Events;
use super::hash::{Hash, Hasher};
use super::history::{History, VersionRef};
use super::range::Page;
use super::record;
use super::state::{State, Usage};
use crate::basics::steps::at_once;
use crate::basics::{LeaseId, Revision};
use crate::command::{Keys, Range, RangeReply, Record, Refusal, Txn, TxnReply};
use crate::report::Operations;
use alloc::sync::Arc;
use bytes::Bytes;

/// The number of records to hash at a time if the caller does not use steps.
const HASH_STEP: usize = 1 << 16;

/// The key space at one revision: cloned in O(1), immutable, readable on any thread.
#[derive(Clone, Debug)]
pub struct KvView(Arc<State>);

/// A version in the form of etcd's database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The revision, which is the database's key.
    pub revision: Revision,
    /// Whether it is a tombstone, whose database key ends with `t`.
    pub tombstone: bool,
    /// The encoded `KeyValue`, which is the database's value.
    pub record: Record,
}

impl Stored {
    pub(super) fn of(history: &History, found: &VersionRef<'_>) -> Stored {
        let (revision, tombstone) = (found.revision(), found.link.tombstone);
        Stored { revision, tombstone, record: history.share(found) }
    }
}

impl KvView {
    pub(super) fn of(state: State) -> KvView {
        KvView(Arc::new(state))
    }

    pub(crate) fn state(&self) -> &State {
        &self.0
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.0.revision
    }

    /// The compacted revision: the oldest one that is readable; -1 before the first compaction.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.0.compacted
    }

    /// Whether both are views of one store between the same two compactions. The later one then has all
    /// versions of the earlier one, at the same positions.
    #[doc(hidden)]
    #[must_use]
    pub fn is_in_generation_of(&self, other: &KvView) -> bool {
        Arc::ptr_eq(&self.0.history.origin, &other.0.history.origin)
            && self.compacted() == other.compacted()
    }

    /// The oldest compaction that has not removed all dead versions yet.
    #[doc(hidden)]
    #[must_use]
    pub fn unfinished_compaction(&self) -> Option<UnfinishedCompaction> {
        self.0.unfinished
    }

    /// The hashes that the latest compactions have left, oldest first.
    #[doc(hidden)]
    #[must_use]
    pub fn compaction_hashes(&self) -> &[Hash] {
        &self.0.hashes
    }

    /// The size of the store.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.0.usage()
    }

    /// The size of the database, which the quota limits: that of the store and of its node's leases.
    #[doc(hidden)]
    #[must_use]
    pub fn database_usage(&self) -> Usage {
        self.0.database_usage()
    }

    /// Reads a range at once; see [`outline_range`](KvView::outline_range) for large ones.
    pub fn range(&self, range: &Range) -> Result<RangeReply, Refusal> {
        self.0.range(range, self.0.present())
    }

    /// Up to `limit` keys of a range after `after`, in key order. Sort options, filters and limit
    /// of the range are ignored.
    #[doc(hidden)]
    pub fn page(&self, range: &Range, after: Option<&[u8]>, limit: usize) -> Result<Page, Refusal> {
        self.0.page(range, after, limit)
    }

    /// The number of keys in a range at a revision; in O(log n) at the view's own.
    pub fn count(&self, keys: &Keys, revision: i64) -> Result<i64, Refusal> {
        let moment = self.0.moment_of(revision, self.0.present())?;
        let count = at_once(async |pace| self.0.count(keys, moment, pace).await);
        Ok(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// The current version of a key, if it exists.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Record> {
        let state = &self.0;
        let slot = state.tree.get(&state.history, key).filter(|slot| !slot.tombstone)?;
        state.history.get(slot.position).map(|found| state.history.share(&found))
    }

    /// Executes a read-only transaction.
    pub fn txn(&self, txn: &Txn) -> Result<TxnReply, Refusal> {
        self.count_txn(txn).0
    }

    /// Executes a read-only transaction, and counts its operations.
    #[doc(hidden)]
    pub fn count_txn(&self, txn: &Txn) -> (Result<TxnReply, Refusal>, Operations) {
        let (outline, operations) =
            at_once(async |pace| self.read_txn(self.mark(), txn, pace).await);
        (outline.map(|outline| outline.whole()), operations)
    }

    /// The changes from a main revision on. Versions before the compacted revision may be missing,
    /// so earlier revisions are refused.
    #[doc(hidden)]
    pub fn history(&self, from: i64) -> Result<Events, Refusal> {
        if from < self.0.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(Events::new(self.clone(), from))
    }

    /// etcd's HashKV at a revision; zero or less means the current one.
    #[doc(hidden)]
    pub fn hash(&self, revision: i64) -> Result<Hash, Refusal> {
        match self.hasher(revision)? {
            Ok(hash) => Ok(hash),
            Err(mut hasher) => {
                while !hasher.step(HASH_STEP) {}
                if hasher.has_met_damage() { Err(Refusal::Corrupt) } else { Ok(hasher.hash()) }
            }
        }
    }

    /// etcd's HashKV at a revision: the stored hash if a compaction computed it, otherwise a
    /// [`Hasher`] to run in steps.
    #[doc(hidden)]
    pub fn hasher(&self, revision: i64) -> Result<Result<Hash, Hasher>, Refusal> {
        let state = &self.0;
        // Zero means the newest revision, even after a compaction at zero.
        if let Some(hash) = state.hashes.iter().find(|it| it.revision == revision && revision != 0)
        {
            return Ok(Ok(*hash));
        }
        if revision > 0 && revision < state.compacted {
            return Err(Refusal::Compacted);
        }
        if revision > state.revision {
            return Err(Refusal::FutureRevision);
        }
        let revision = if revision == 0 { state.revision } else { revision };
        Ok(Err(Hasher::new(self.clone(), revision)))
    }

    /// All records that etcd's database would hold, in the order of its keys.
    #[doc(hidden)]
    #[must_use]
    pub fn records(&self) -> Records {
        Records { view: self.clone(), position: 0 }
    }

    /// The keys that are attached to leases, with their leases.
    #[doc(hidden)]
    pub fn leased(&self) -> impl Iterator<Item = (LeaseId, Bytes)> {
        let state = &self.0;
        state.live_versions(&Keys::All).filter_map(|found| {
            let lease = record::lease(found.record);
            let key = || record::key(&state.history.share(&found));
            (lease != LeaseId::NONE).then(|| (lease, key()))
        })
    }

    /// The sealed chunks of the history, ascending, except those without live records.
    #[doc(hidden)]
    pub fn chunks(&self) -> impl Iterator<Item = Chunk> {
        self.chunks_from(0)
    }

    /// The sealed chunks from this number on, except those without live records.
    #[doc(hidden)]
    pub fn chunks_from(&self, number: u64) -> impl Iterator<Item = Chunk> {
        self.0.history.chunks_from(number)
    }

    /// The first of [`KvView::chunks_from`], without a copy of large values.
    pub(crate) fn first_chunk_from(&self, number: u64) -> Option<ScatteredChunk> {
        self.0.history.first_chunk_from(number)
    }

    /// The numbers and sizes of the [chunks](KvView::chunks_from) from this number on, which are not read.
    pub(crate) fn chunk_lens_from(&self, number: u64) -> impl Iterator<Item = (u64, usize)> {
        self.0.history.records_from(number).map(|(number, it)| (number, it.encoded_len()))
    }

    /// The number and the version of the first chunk from this number on, which is not read.
    pub(crate) fn chunk_version_from(&self, number: u64) -> Option<(u64, u64)> {
        self.0.history.records_from(number).next().map(|(number, it)| (number, it.present))
    }

    /// The number of the first chunk that is not sealed yet.
    #[doc(hidden)]
    #[must_use]
    pub fn chunks_end(&self) -> u64 {
        self.0.history.sealed()
    }

    /// The dead records in the chunks and the tail. They must be stored because a chunk is
    /// rewritten only when half of it is dead, and a tombstone may be removed before the versions
    /// that it deleted: without this list, those would reappear after a restart.
    #[doc(hidden)]
    #[must_use]
    pub fn dead(&self) -> Bytes {
        self.0.history.dead()
    }

    /// A sealed chunk's entry in that list: its number and its live records.
    pub(crate) fn dead_in_chunk(&self, number: u64) -> Option<[u64; 2]> {
        let history = &self.0.history;
        (history.dead_slots(number) != 0).then(|| [number, history.live_slots(number)])
    }

    /// The tail's entry in that list.
    pub(crate) fn dead_in_tail(&self) -> Option<[u64; 2]> {
        self.0.history.dead_in_tail()
    }

    /// The tail of the history, which is still appended to.
    #[doc(hidden)]
    #[must_use]
    pub fn tail(&self) -> Bytes {
        self.0.history.tail()
    }
}

/// An iterator over all versions in a view. It owns the view, so it can be paused, resumed and
/// moved to another thread.
#[derive(Clone, Debug)]
pub struct Records {
    view: KvView,
    position: u64,
}

impl Iterator for Records {
    type Item = Stored;

    fn next(&mut self) -> Option<Stored> {
        let history = &self.view.0.history;
        let found = history.scan(self.position).next();
        self.position = found.as_ref().map_or(history.end(), |found| found.position + 1);
        found.map(|found| Stored::of(history, &found))
    }
}
