//! The changes that no checkpoint holds yet stay within a member's budget of memory.

use super::Violation;
use keel_core::{Event, Index, Resources};
use std::collections::BTreeMap;

/// The changes of one process that are only in its heap.
#[derive(Debug)]
pub struct UnwrittenChanges {
    resources: Resources,
    /// Their bytes by revision.
    revisions: BTreeMap<i64, usize>,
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
        UnwrittenChanges { resources, revisions, bytes: 0, largest_revision: 0, checkpoints }
    }

    /// Adds the changes of a batch. They may exceed the budget by one revision.
    ///
    /// # Errors
    ///
    /// If they take more.
    pub fn check_applied(&mut self, name: &str, events: &[Event]) -> Result<(), Violation> {
        for event in events {
            self.add(event.revision.main, event.record.len());
        }
        self.check(name)
    }

    fn add(&mut self, revision: i64, bytes: usize) {
        let sum = self.revisions.entry(revision).or_default();
        *sum += bytes;
        self.bytes += bytes;
        self.largest_revision = self.largest_revision.max(*sum);
    }

    fn check(&self, name: &str) -> Result<(), Violation> {
        let most = self.resources.memory_bytes.saturating_add(self.largest_revision);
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
        self.revisions = self.revisions.split_off(&(written + 1));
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
        (1..=11).for_each(|revision| changes.add(revision, 10));
        changes.check("n1").expect("one revision more is allowed");
        changes.begin_checkpoint(Index(7), 1);
        changes.add(12, 10);
        assert!(changes.check("n1").is_err());
        changes.end_checkpoint(Index(7));
        changes.check("n1").expect("one revision is written");
    }
}
