//! Checkpoints: when the state is written to disk, and who waits until it is durable.

use crate::basics::{Index, Mark, Ticket};
use crate::command::Event;
use crate::raft::{Budget, Raft};
use alloc::vec::Vec;

/// The size of changes that wait for a checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ChangedBytes {
    all: usize,
    without_tombstones: usize,
}

code!(struct ChangedBytes { all, without_tombstones });

impl ChangedBytes {
    pub(super) fn of(events: &[Event]) -> ChangedBytes {
        events.iter().fold(ChangedBytes::default(), |sum, event| {
            let all = event.record.len();
            sum.and(ChangedBytes { all, without_tombstones: if event.tombstone { 0 } else { all } })
        })
    }

    pub(super) fn and(self, other: ChangedBytes) -> ChangedBytes {
        let without_tombstones = self.without_tombstones.saturating_add(other.without_tombstones);
        ChangedBytes { all: self.all.saturating_add(other.all), without_tombstones }
    }

    pub(super) fn at_least(self, bytes: usize) -> ChangedBytes {
        let without_tombstones = self.without_tombstones.max(bytes);
        ChangedBytes { all: self.all.max(bytes), without_tombstones }
    }

    /// What counts against the budget. On a full disk tombstones borrow their keys, and must not hold up the
    /// compaction after which a checkpoint fits again.
    fn charged(self, raft: &Raft) -> usize {
        if raft.is_disk_full() { self.without_tombstones } else { self.all }
    }
}

/// Decides when a checkpoint is written.
#[derive(Debug)]
pub(super) struct CheckpointSchedule {
    /// The applied index of the newest durable checkpoint.
    durable: Index,
    /// Bytes of applied entries, or of their changes, since the newest checkpoint was started.
    applied_bytes: ChangedBytes,
    /// The same for the checkpoint under way.
    written_bytes: ChangedBytes,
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

code!(struct CheckpointSchedule {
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

code!(struct Lineage { number, since, owed });

impl CheckpointSchedule {
    pub(super) fn new(durable: Index, is_disk_full: bool) -> CheckpointSchedule {
        CheckpointSchedule {
            durable,
            applied_bytes: ChangedBytes::default(),
            written_bytes: ChangedBytes::default(),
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
    pub(super) fn backlog_bytes(&self, raft: &Raft) -> usize {
        let waits = self.under_way.is_some() && !self.is_disk_full;
        if waits { self.applied_bytes.charged(raft) } else { 0 }
    }

    /// Counts the bytes of an applied entry.
    pub(super) fn count_applied(&mut self, bytes: ChangedBytes) {
        self.applied_bytes = self.applied_bytes.and(bytes);
    }

    /// Whether entries must wait for a checkpoint before they are applied. One is under way or due then.
    pub(super) fn is_heap_full(&self, raft: &Raft) -> bool {
        self.applied_bytes.and(self.written_bytes).charged(raft) > raft.budget().changes()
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
        let large = self.applied_bytes.all > budget.checkpoint();
        let forced = !self.forced.is_empty() || self.required > self.durable;
        behind > 0 && (behind > entries_max || large || forced)
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    pub(super) fn begin(&mut self, index: Index) -> Mark {
        if mutant!(ReplacedCheckpointUncounted) {
            self.written_bytes = ChangedBytes::default();
        }
        // It may replace a checkpoint under way, whose changes are still in the heap.
        self.written_bytes = self.written_bytes.and(core::mem::take(&mut self.applied_bytes));
        let mark = Mark(self.next);
        self.next += 1;
        self.under_way = Some((mark, index));
        mark
    }

    /// A checkpoint is durable. Returns its index, unless a later one has replaced it.
    pub(super) fn finish(&mut self, mark: Mark) -> Option<Index> {
        let (_, index) = self.under_way.take_if(|(under_way, _)| *under_way <= mark)?;
        self.durable = index;
        self.written_bytes = ChangedBytes::default();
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
