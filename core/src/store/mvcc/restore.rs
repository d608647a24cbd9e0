//! Restores a store from a checkpoint or a recording.

use super::chunk_bytes::ChunkBytes;
use super::compact::{CompactionQueue, UnfinishedCompaction, trim};
use super::history::History;
use super::leased::LeasedKeys;
use super::read_ahead::ReadAhead;
use super::state::State;
use super::store::Store;
use super::survey::HistorySurvey;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// The store's part of a checkpoint.
#[derive(Debug, Default)]
pub struct RestoredStore {
    /// The sealed chunks in ascending order, without those that have no live records.
    pub chunks: Vec<(u64, ChunkBytes)>,
    /// The tail of the history.
    pub tail: Bytes,
    /// The dead records in the chunks and the tail.
    pub dead: Bytes,
    /// The store's revision.
    pub revision: i64,
    /// The compacted revision.
    pub compacted: i64,
}

impl Store {
    /// Restores a store from a checkpoint. Versions that the compaction should have removed but had
    /// not yet are removed, too.
    pub fn restore(at: RestoredStore) -> Result<Store, &'static str> {
        Store::resume(at, None)
    }

    /// Restores a store from a checkpoint, with the compaction that was unfinished then
    /// ([`KvView::unfinished_compaction`](super::KvView::unfinished_compaction)).
    pub fn resume(
        at: RestoredStore,
        unfinished: Option<UnfinishedCompaction>,
    ) -> Result<Store, &'static str> {
        Store::resume_from_files(at, unfinished, None)
    }

    /// The same for chunks that may not be in memory; see [`Store::set_read_ahead`].
    pub(crate) fn resume_from_files(
        at: RestoredStore,
        unfinished: Option<UnfinishedCompaction>,
        read_ahead: Option<ReadAhead>,
    ) -> Result<Store, &'static str> {
        if at.compacted > at.revision {
            return Err("the history is compacted beyond its end");
        }
        if unfinished.is_some_and(|it| it.previous >= it.revision || it.revision > at.compacted) {
            return Err("the unfinished compaction does not fit the history");
        }
        let revisions = at.revision.max(0).cast_unsigned();
        let mut history = History::restore(revisions, &at.chunks, at.tail, read_ahead)?;
        if !mutant!(DeadLiveAgain) {
            history.restore_dead(&at.dead, read_ahead)?;
        }
        let mut store = Store::from_history(history, at.revision, at.compacted);
        store.set_read_ahead(read_ahead);
        store.index(unfinished.map_or(at.compacted, |it| it.previous))?;
        if let Some(unfinished) = unfinished {
            store.compactions = CompactionQueue::resume(unfinished, &store.state);
            store.state.unfinished = Some(unfinished);
        } else {
            store.release_dead();
        }
        Ok(store)
    }

    /// Restores a recorded store, exactly as it was.
    pub(super) fn from_recording(
        history: History,
        revision: i64,
        compacted: i64,
        hashes: Vec<super::Hash>,
    ) -> Option<Store> {
        let mut store = Store::from_history(history, revision, compacted);
        store.state.hashes = hashes;
        store.index(-1).ok()?;
        store.restored_leased = None;
        Some(store)
    }

    /// Builds the index of a restored history, and removes the versions that compactions up to a revision
    /// have made dead.
    fn index(&mut self, compacted: i64) -> Result<(), &'static str> {
        let State { tree, history, revision, read_ahead, .. } = &mut self.state;
        let survey = HistorySurvey::of(history, *revision, compacted, *read_ahead)?;
        history.set_checksums(&survey.checksums);
        *tree = survey.tree;
        if mutant!(RestoreLosesRevision) {
            *revision = history.scan(0).last().map_or(1, |found| found.link.main.max(1));
        }
        for at in survey.untrimmed.iter().rev() {
            trim(tree, history, *at, compacted);
        }
        self.restored_leased = Some(Arc::new(survey.leased));
        Ok(())
    }

    /// The keys that are attached to leases, with their leases. A store that was just restored knows them
    /// without reading its history again.
    pub(crate) fn take_leased(&mut self) -> LeasedKeys {
        self.restored_leased
            .take()
            .map_or_else(|| self.view().leased().collect(), Arc::unwrap_or_clone)
    }

    /// Saves the next [`take_leased`](Store::take_leased) a pass over the history.
    pub(crate) fn set_leased(&mut self, leased: LeasedKeys) {
        self.restored_leased = Some(Arc::new(leased));
    }

    /// The memory that these keys take again in a clone of a store that was just restored.
    pub(crate) fn leased_copy_bytes(&self) -> u64 {
        self.restored_leased.as_deref().map_or(0, LeasedKeys::copy_bytes)
    }

    /// Removes all versions that compactions up to a revision have made dead.
    pub(super) fn trim_compacted(&mut self, compacted: i64) {
        let State { tree, history, .. } = &mut self.state;
        for at in 0..history.position_of(compacted.saturating_add(1)) {
            trim(tree, history, at, compacted);
        }
        self.release_dead();
    }

    /// Rewrites the half-dead chunks at once, where no compaction is left to do that.
    fn release_dead(&mut self) {
        while self.state.history.rewrite_half_dead(usize::MAX, self.state.read_ahead) {}
    }
}
