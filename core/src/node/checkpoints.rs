//! Checkpoints: when the state is written to disk, and what follows once it is durable.

use super::Node;
use crate::command::Reply;
use crate::entry::{Entry, HardState};
use crate::mvcc::Chunk;
use crate::note::Note;
use crate::output::Output;
use crate::state::Checkpoint;
use crate::types::{Index, Mark, Ticket};
use alloc::sync::Arc;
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
});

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
}

impl Node {
    /// Whether entries must wait for a checkpoint before they are applied. One is under way or due then.
    pub(super) fn is_heap_full(&self) -> bool {
        let CheckpointSchedule { applied_bytes, written_bytes, is_disk_full, .. } =
            self.checkpoints;
        applied_bytes + written_bytes > self.raft.budget().changes()
            && !is_disk_full
            && !mutant!(OutrunsCheckpoints)
    }

    /// The applied state, for a checkpoint or a snapshot.
    #[must_use]
    pub fn checkpoint(&self) -> Arc<Checkpoint> {
        let index = match self.applied.0 {
            index if mutant!(CheckpointBehind) => index.prev(),
            index if mutant!(CheckpointAhead) => index.next(),
            index => index,
        };
        Arc::new(Checkpoint {
            index,
            term: self.applied.1,
            lineage: self.lineage.number,
            kv: self.store.view(),
            leases: if mutant!(CheckpointLosesLeases) { Vec::new() } else { self.lessor.records() },
            alarms: Arc::clone(self.alarms.all()),
            cluster: Arc::clone(&self.cluster),
            auth: Arc::clone(&self.auth),
            config: self.raft.config().clone(),
        })
    }

    /// The hard state and the entries after the applied state; `None` unless the disk was given just those.
    pub(crate) fn unapplied_log(&self) -> Option<(HardState, Vec<Entry>)> {
        self.raft.written_after(self.applied.0).filter(|_| self.outputs.is_empty())
    }

    /// Starts a checkpoint however little has changed, unless one is under way.
    pub(super) fn checkpoint_early(&mut self) {
        if self.checkpoints.under_way.is_none() && self.applied.0 > Index(0) {
            self.checkpoint_now();
        }
    }

    /// Requests a checkpoint now.
    pub(super) fn force_checkpoint(&mut self, ticket: Ticket) {
        self.checkpoints.forced.push((ticket, self.applied.0));
        self.checkpoint_if_due();
    }

    /// Starts a checkpoint if one was requested or enough entries were written since the last one.
    pub(super) fn checkpoint_if_due(&mut self) {
        let checkpoints = &mut self.checkpoints;
        if checkpoints.under_way.is_some() {
            return;
        }
        let durable = checkpoints.durable;
        let behind = self.applied.0.0 - durable.0;
        let large = checkpoints.applied_bytes > self.raft.budget().checkpoint();
        let covered = |(_, index): &mut (Ticket, Index)| *index <= durable;
        let done: Vec<_> = checkpoints.forced.extract_if(.., covered).collect();
        let forced = !checkpoints.forced.is_empty() || checkpoints.required > durable;
        for (ticket, _) in done {
            self.send_reply(ticket, Ok(Reply::Done));
        }
        if behind > 0 && (behind > self.config.snapshot_count || large || forced) {
            self.checkpoint_now();
        }
    }

    /// Starts a checkpoint. It replaces one whose writing has not started.
    pub(super) fn checkpoint_now(&mut self) -> Mark {
        let checkpoints = &mut self.checkpoints;
        checkpoints.written_bytes = core::mem::take(&mut checkpoints.applied_bytes);
        let mark = Mark(checkpoints.next);
        checkpoints.next += 1;
        let index = self.applied.0;
        checkpoints.under_way = Some((mark, index));
        let checkpoint = self.checkpoint();
        self.note(Note::CheckpointStarted { index });
        self.outputs.push_back(Output::Store { mark, checkpoint });
        mark
    }

    /// Handles a durable checkpoint: its chunks may be served from the mapped file, and the log
    /// before it may be compacted.
    pub(super) fn on_checkpoint_stored(&mut self, mark: Mark, chunks: &[Chunk]) {
        if self.lineage.is_current(mark) {
            for chunk in chunks {
                self.store.adopt(chunk);
            }
            if let Some(prepared) = &mut self.prepared {
                prepared.write.adopt(chunks);
            }
            self.changed |= !chunks.is_empty();
        }
        self.acknowledge_snapshot(mark);
        let done = self.checkpoints.under_way.take_if(|(under_way, _)| *under_way <= mark);
        let Some((_, index)) = done else { return };
        self.checkpoints.durable = index;
        self.checkpoints.written_bytes = 0;
        self.checkpoints.is_disk_full = false;
        self.note(Note::CheckpointFinished { index });
        if self.raft.feeds_state() {
            // A follower that receives a snapshot needs the log entries after it.
            return self.checkpoint_if_due();
        }
        self.raft.compact(index, self.config.catch_up_entries, self.raft.budget().catch_up());
        self.checkpoint_if_due();
    }
}
