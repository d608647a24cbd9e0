//! Checkpoints: when the state is written to disk, and who waits until it is durable.

use crate::budget::Budget;
use crate::types::{Index, Mark, Ticket};
use alloc::vec::Vec;

/// Decides when a checkpoint is written.
#[derive(Debug)]
pub(super) struct CheckpointSchedule {
    /// The applied index of the newest durable checkpoint.
    durable: Index,
    /// Bytes of applied entries, or of their changes, since the newest checkpoint was started.
    applied_bytes: usize,
    /// The same for the checkpoint under way.
    written_bytes: usize,
    /// See [`Resources::is_disk_full`](crate::Resources::is_disk_full).
    is_disk_full: bool,
    next: u64,
    under_way: Option<(Mark, Index)>,
    /// Requests that wait for a checkpoint, which is then written however little has changed: the
    /// ticket, and the index that the checkpoint must cover.
    forced: Vec<(Ticket, Index)>,
    /// An entry that must not be replayed.
    required: Index,
    lineage: Lineage,
}

crate::code::code!(struct CheckpointSchedule {
    durable,
    applied_bytes,
    written_bytes,
    is_disk_full,
    next,
    under_way,
    forced,
    required,
    lineage,
});

/// Distinguishes the checkpoints of the current state from those of a state that a snapshot has
/// replaced.
#[derive(Debug, Default)]
struct Lineage {
    /// How many snapshots were installed.
    number: u64,
    /// The first checkpoint of the current state. The chunks of earlier ones belong to a replaced
    /// state.
    since: Mark,
    /// The index to acknowledge to the leader when the installed snapshot is durable.
    owed: Option<Index>,
}

crate::code::code!(struct Lineage { number, since, owed });

impl CheckpointSchedule {
    pub(super) fn new(durable: Index, is_disk_full: bool) -> CheckpointSchedule {
        CheckpointSchedule {
            durable,
            applied_bytes: 0,
            written_bytes: 0,
            is_disk_full,
            next: 1,
            under_way: None,
            forced: Vec::new(),
            required: durable,
            lineage: Lineage::default(),
        }
    }

    /// Asks for a checkpoint that covers this entry, however little has changed.
    pub(super) fn require(&mut self, index: Index) {
        self.required = index;
    }

    /// The bytes of changes that wait for the next checkpoint while the last one is still written.
    pub(super) fn backlog_bytes(&self) -> usize {
        if self.under_way.is_some() && !self.is_disk_full { self.applied_bytes } else { 0 }
    }

    /// Counts the bytes of an applied entry.
    pub(super) fn count_applied(&mut self, bytes: usize) {
        self.applied_bytes = self.applied_bytes.saturating_add(bytes);
    }

    /// Whether entries must wait for a checkpoint before they are applied. One is under way or due then.
    pub(super) fn is_heap_full(&self, budget: Budget) -> bool {
        self.applied_bytes + self.written_bytes > budget.changes()
            && !self.is_disk_full
            && !mutant!(OutrunsCheckpoints)
    }

    /// Lets a request wait for a checkpoint that covers this entry.
    pub(super) fn force(&mut self, ticket: Ticket, index: Index) {
        self.forced.push((ticket, index));
    }

    /// The requests whose checkpoint is durable.
    pub(super) fn take_covered(&mut self) -> Vec<Ticket> {
        let covered = self.forced.extract_if(.., |(_, index)| *index <= self.durable);
        covered.map(|(ticket, _)| ticket).collect()
    }

    pub(super) fn is_due(&self, applied: Index, entries_max: u64, budget: Budget) -> bool {
        let behind = applied.0 - self.durable.0;
        let large = self.applied_bytes > budget.checkpoint();
        let forced = !self.forced.is_empty() || self.required > self.durable;
        behind > 0 && (behind > entries_max || large || forced)
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    pub(super) fn begin(&mut self, index: Index) -> Mark {
        self.written_bytes = core::mem::take(&mut self.applied_bytes);
        let mark = Mark(self.next);
        self.next += 1;
        self.under_way = Some((mark, index));
        mark
    }

    /// A checkpoint is durable. Returns its index, unless a later one has replaced it.
    pub(super) fn finish(&mut self, mark: Mark) -> Option<Index> {
        let (_, index) = self.under_way.take_if(|(under_way, _)| *under_way <= mark)?;
        self.durable = index;
        self.written_bytes = 0;
        self.is_disk_full = false;
        Some(index)
    }

    /// The next checkpoint is the first of a new lineage.
    pub(super) fn on_snapshot_installed(&mut self, index: Index) {
        self.lineage =
            Lineage { number: self.lineage.number + 1, since: Mark(self.next), owed: Some(index) };
    }

    pub(super) fn lineage(&self) -> u64 {
        self.lineage.number
    }

    /// Whether a checkpoint belongs to the current state.
    pub(super) fn is_current(&self, mark: Mark) -> bool {
        mark >= self.lineage.since || mutant!(AdoptsOldChunks)
    }

    /// The index of an installed snapshot that the leader has not been told of.
    pub(super) fn take_unacknowledged(&mut self) -> Option<Index> {
        self.lineage.owed.take()
    }
}
