//! Which checkpoints are retained, and which slot of the manifest is written next.
//!
//! As with etcd's `--max-snapshots`, the files of that many newest checkpoints are kept. If the
//! newest one is damaged, the member can continue from an older one, provided that the log still
//! holds the entries between the two. A rewrite of the files replaces the checkpoint that it
//! rewrote. Older checkpoints are dropped early if their own files take more space than those of
//! the newest one; otherwise a store that shrank would keep the space of its largest size.

use crate::basics::Index;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The slot of the first manifest. If only this slot is in use and it is invalid, writing the first
/// manifest was interrupted.
pub(super) const FIRST_SLOT: u64 = 1;

#[derive(Clone, Debug)]
pub(super) struct RetainedCheckpoint {
    /// The slot of its manifest.
    pub manifest_slot: u64,
    /// The last entry that it covers.
    pub index: Index,
    /// The files that it refers to.
    pub files: BTreeSet<u64>,
}

#[derive(Debug)]
pub(super) struct RetainedCheckpoints {
    /// The maximum number; zero means no limit.
    most: usize,
    /// The checkpoints, oldest first.
    retained_checkpoints: Vec<RetainedCheckpoint>,
}

impl RetainedCheckpoints {
    /// Starts with these checkpoints, oldest first.
    pub(super) fn new(most: usize, stay: Vec<RetainedCheckpoint>) -> RetainedCheckpoints {
        RetainedCheckpoints { most, retained_checkpoints: stay }
    }

    /// The slot for the next manifest, which no retained checkpoint uses.
    pub(super) fn next_slot(&self) -> u64 {
        if mutant!(OneSlot) {
            return 0;
        }
        if self.retained_checkpoints.is_empty() {
            return FIRST_SLOT;
        }
        let taken: BTreeSet<u64> =
            self.retained_checkpoints.iter().map(|stays| stays.manifest_slot).collect();
        (0..).find(|place| !taken.contains(place)).expect("there is always a free slot")
    }

    /// Adds the checkpoint whose manifest was written to the
    /// [`next_slot`](RetainedCheckpoints::next_slot) and is durable.
    pub(super) fn add(&mut self, index: Index, files: BTreeSet<u64>) {
        let place = self.next_slot();
        self.retained_checkpoints.retain(|stays| stays.index != index);
        self.retained_checkpoints.push(RetainedCheckpoint { manifest_slot: place, index, files });
        if self.most > 0 {
            self.retained_checkpoints
                .drain(..self.retained_checkpoints.len().saturating_sub(self.most));
        }
    }

    /// The last entry that the second newest checkpoint covers.
    pub(super) fn fallback(&self) -> Option<Index> {
        self.retained_checkpoints.iter().rev().nth(1).map(|stays| stays.index)
    }

    /// Drops the oldest checkpoint, unless it is the only one. Returns whether one was dropped.
    pub(super) fn drop_oldest(&mut self) -> bool {
        let may = self.retained_checkpoints.len() > 1;
        if may {
            self.retained_checkpoints.remove(0);
        }
        may
    }

    /// Drops all checkpoints but the newest. Returns the files that only they referred to.
    pub(super) fn keep_newest(&mut self) -> BTreeSet<u64> {
        let older = self.retained_checkpoints.len().saturating_sub(1);
        let mut files: BTreeSet<u64> =
            self.retained_checkpoints.drain(..older).flat_map(|it| it.files).collect();
        files.retain(|file| !self.has_file(*file));
        files
    }

    /// Whether a retained checkpoint refers to this file.
    pub(super) fn has_file(&self, file: u64) -> bool {
        self.retained_checkpoints.iter().any(|stays| stays.files.contains(&file))
    }
}
