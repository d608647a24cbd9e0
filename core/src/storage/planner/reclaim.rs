//! The rule that frees disk space: what could be freed may take no more than the room that is left.
//!
//! A checkpoint frees the log. A compacted version is *garbage*, and takes up to three steps to leave the disk:
//!
//! ```text
//!   in its chunk ─ thinning ─► unrecorded ─ checkpoint ─► dead in its file ─ rewrite ─► free
//! ```
//!
//! Each step is asked for by a measurement that it brings to zero, so none is repeated in vain.

use super::{Planner, SpaceEvent};
use crate::storage::disk_budget::SpacePriority::Rollback;
use crate::storage::disk_budget::worth_freeing;
use crate::store::View;
use crate::store::mvcc::KvView;

/// The bytes of garbage before each of these steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct Garbage {
    in_chunks: u64,
    unrecorded: u64,
    in_files: u64,
}

impl Garbage {
    pub(super) fn total(self) -> u64 {
        self.in_chunks + self.unrecorded + self.in_files
    }
}

impl Planner {
    pub(super) fn garbage(&self, store: &KvView) -> Garbage {
        let usage = store.usage();
        let (total, in_use) = (usage.total.cast_unsigned(), usage.in_use.cast_unsigned());
        Garbage {
            in_chunks: worth_freeing(total.saturating_sub(in_use), total),
            unrecorded: (self.space.checkpointed + self.space.logged).saturating_sub(total),
            in_files: self.files.garbage(),
        }
    }

    /// A disk that has become full is defragmented once, also for garbage that was not worth the copy.
    pub(super) fn reclaim_rest(&self, store: &KvView) -> Option<SpaceEvent> {
        let usage = store.usage();
        let has_garbage = usage.total - usage.in_use >= self.files.file_bytes_min().cast_signed();
        has_garbage.then_some(SpaceEvent::Reclaim { defragments: true })
    }

    /// Decides whether files are rewritten for their garbage. Returns the step that the node has to begin.
    pub(super) fn reclaim(&mut self, view: &View, garbage: Garbage) -> Option<SpaceEvent> {
        let budget = self.budget();
        // The room may be wanted for etcd's next database, so garbage does not get all of it.
        let half_store = view.kv.usage().in_use.cast_unsigned() / 2;
        let room = budget.state_room(Rollback).min(half_store);
        let tolerated = room.max(self.files.file_bytes_min());
        // What old views hold would have all other files rewritten for the least garbage.
        let freeable = garbage.total() - self.files.held_garbage();
        let matters = self.is_disk_short() && freeable > tolerated && !mutant!(GarbageStays);
        self.files.set_garbage_matters(matters);
        if !self.is_disk_short() {
            return None;
        }
        let is_due = |part: u64| matters && part >= tolerated / 2;
        // Unlike an early checkpoint, the one after a thinning replaces one that cannot fit.
        let is_stuck = self.is_disk_full || self.files.is_starved();
        if is_due(garbage.in_chunks) || is_stuck && is_due(garbage.unrecorded) {
            return Some(SpaceEvent::Reclaim { defragments: true });
        }
        // The log goes on growing while its checkpoint is written, so that begins at half of the room.
        let frees_log = self.log.bytes_covered_by(view.index) > budget.log_room(Rollback) / 2;
        let frees = frees_log || is_due(garbage.unrecorded) || self.files.has_garbage_to_rewrite();
        (frees && self.files.is_idle()).then_some(SpaceEvent::Reclaim { defragments: false })
    }
}
