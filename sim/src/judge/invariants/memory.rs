//! The changes that no checkpoint holds yet stay within a member's budget of memory.

use super::Violation;
use keel_core::{Event, Index, Resources};
use std::collections::BTreeMap;

/// The changes of one process that are only in its heap.
#[derive(Debug)]
pub struct UnwrittenChanges {
    resources: Resources,
    /// The budget, or more while the changes have not fallen to one that has shrunk.
    allowed: usize,
    /// Whether the disk is full, and whether it was at any time since the last batch. Tombstones do not count then.
    is_disk_full: bool,
    was_disk_full: bool,
    /// Their bytes by revision, and by whether they are tombstones.
    revisions: BTreeMap<(i64, bool), usize>,
    bytes: usize,
    largest_revision: usize,
    /// The revisions of the checkpoints that were started, by their index.
    checkpoints: BTreeMap<Index, i64>,
}

impl UnwrittenChanges {
    /// The changes of a process that has just started.
    #[must_use]
    pub fn new(resources: Resources) -> UnwrittenChanges {
        let (revisions, checkpoints) = (BTreeMap::new(), BTreeMap::new());
        UnwrittenChanges {
            resources,
            allowed: resources.memory_bytes,
            is_disk_full: false,
            was_disk_full: false,
            revisions,
            bytes: 0,
            largest_revision: 0,
            checkpoints,
        }
    }

    /// Adds the changes of a batch. They may exceed the budget by one revision.
    ///
    /// # Errors
    ///
    /// If they take more.
    pub fn check_applied(&mut self, name: &str, events: &[Event]) -> Result<(), Violation> {
        for event in events {
            self.add(event.revision.main, event.tombstone, event.record.len());
        }
        if std::mem::replace(&mut self.was_disk_full, self.is_disk_full) {
            self.revisions.retain(|(_, is_tombstone), _| !is_tombstone);
            self.bytes = self.revisions.values().sum();
        }
        self.allowed = self.bytes.clamp(self.resources.memory_bytes, self.allowed);
        self.check(name)
    }

    fn add(&mut self, revision: i64, is_tombstone: bool, bytes: usize) {
        *self.revisions.entry((revision, is_tombstone)).or_default() += bytes;
        self.bytes += bytes;
        let both = self.revisions.range((revision, false)..=(revision, true));
        self.largest_revision = self.largest_revision.max(both.map(|(_, bytes)| bytes).sum());
    }

    /// Returns whether that is another budget than before.
    pub(crate) fn set_budget(&mut self, bytes: usize) -> bool {
        self.allowed = self.allowed.max(bytes);
        std::mem::replace(&mut self.resources.memory_bytes, bytes) != bytes
    }

    pub(crate) fn set_disk_full(&mut self, is_full: bool) {
        self.is_disk_full = is_full;
        self.was_disk_full |= is_full;
    }

    fn check(&self, name: &str) -> Result<(), Violation> {
        let most = self.allowed.saturating_add(self.largest_revision);
        if self.bytes <= most || self.resources.is_disk_full {
            return Ok(());
        }
        let what =
            format!("{name} holds {} bytes of unwritten changes, more than {most}", self.bytes);
        Err(Violation::new("memory", what))
    }

    /// A checkpoint begins.
    pub fn begin_checkpoint(&mut self, index: Index, revision: i64) {
        self.checkpoints.insert(index, revision);
    }

    /// A checkpoint is durable.
    pub fn end_checkpoint(&mut self, index: Index) {
        let written = self.checkpoints.remove(&index).expect("it has begun");
        self.revisions = self.revisions.split_off(&(written + 1, false));
        self.bytes = self.revisions.values().sum();
    }

    /// A snapshot has replaced the state.
    pub fn replace_state(&mut self) {
        self.revisions.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_that_outrun_their_checkpoint_are_seen() {
        let mut changes = UnwrittenChanges::new(Resources::new(100, false));
        (1..=11).for_each(|revision| changes.add(revision, false, 10));
        changes.check("n1").expect("one revision more is allowed");
        changes.begin_checkpoint(Index(7), 1);
        changes.add(12, false, 10);
        assert!(changes.check("n1").is_err());
        changes.end_checkpoint(Index(7));
        changes.check("n1").expect("one revision is written");
    }
}
