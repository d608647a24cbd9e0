//! The work beside the requests: compaction, defragmentation and checkpoints.

use super::Node;
use super::long_work::StateUse;
use super::requests::InternalProposal;
use crate::basics::limits::{APPLY_MAX, COMPACT_MAX, SMALL_REQUEST_KEYS};
use crate::basics::{Index, Mark, Ticket};
use crate::command::{Command, Entry, HardState};
use crate::report::Note;
use crate::store::{Checkpoint, Reply};
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Node {
    /// Runs a step of compaction, and one of defragmentation once compactions have ended or pause.
    pub(super) fn run_maintenance_step(&mut self) {
        let (now, is_urgent) = (self.now, self.quota.is_short(&self.state));
        if self.maintenance.is_compacting(now, is_urgent, &self.state) {
            let replies = self.maintenance.compact_step(now, &mut self.state, &mut self.outbox);
            for (ticket, reply) in replies {
                self.send_reply(ticket, reply);
            }
        }
        if self.maintenance.is_compacting(now, is_urgent, &self.state) {
            return;
        }
        let rewrites_files = self.maintenance.rewrites_files();
        let has_ended = self.maintenance.defragment_step(&mut self.state, &mut self.outbox);
        // A checkpoint rewrites the files. A member that has applied no entry has no state to store.
        if has_ended && self.state.index() > Index(0) {
            self.checkpoint_now(rewrites_files);
        }
    }

    /// Proposes a compaction if the quota needs one. The search for its revision gets a step with the first of the
    /// inputs that come together, and keeps up with the entries that were just applied.
    pub(super) fn compact_at_quota(&mut self, is_first: bool, entries: u64) {
        let written = usize::try_from(entries * SMALL_REQUEST_KEYS).unwrap_or(usize::MAX);
        let max = written.min(APPLY_MAX) + if is_first { COMPACT_MAX } else { 0 };
        if let Some(revision) = self.quota.compaction_due(self.now, max, &self.raft, &self.state)
            && self.requests.find_internal(&InternalProposal::QuotaCompaction).is_none()
        {
            let command = Command::Compact { revision, physical: false };
            self.propose_internal(command, InternalProposal::QuotaCompaction);
        }
    }

    pub(super) fn defragment(&mut self, asker: Option<Ticket>) {
        if !self.raft.is_damaged() {
            self.maintenance.defragment(asker);
        }
    }

    /// Shows the planner the dead versions within chunks. It chooses the files to rewrite, unless a full disk
    /// needs all that a defragmentation frees.
    pub(super) fn thin_chunks(&mut self) {
        if self.raft.is_disk_full() {
            self.defragment(None);
        } else if !self.raft.is_damaged() {
            self.maintenance.thin_chunks();
        }
    }

    /// The applied state, for a checkpoint or a snapshot.
    #[must_use]
    pub fn checkpoint(&self) -> Arc<Checkpoint> {
        self.checkpoint_in_steps().finish()
    }

    /// The same state, whose leases the caller copies in steps.
    pub(crate) fn checkpoint_in_steps(&self) -> crate::basics::steps::Steps<Arc<Checkpoint>> {
        self.state.checkpoint(self.lineage(), self.raft.config().clone())
    }

    /// The hard state and the entries after the applied state; `None` unless the disk was given just those.
    pub(crate) fn unapplied_log(&self) -> Option<(HardState, Vec<Entry>)> {
        self.raft.written_after(self.state.index()).filter(|_| !self.outbox.has_outputs())
    }

    /// Starts a checkpoint however little has changed, unless one is under way.
    pub(super) fn checkpoint_early(&mut self) {
        if !self.checkpoints.is_under_way() && self.state.index() > Index(0) {
            self.checkpoint_now(false);
        }
    }

    /// Starts a checkpoint if one was requested or enough entries were written since the last one.
    pub(super) fn checkpoint_if_due(&mut self) {
        if self.checkpoints.is_under_way() {
            return;
        }
        for ticket in self.checkpoints.take_covered() {
            self.send_reply(ticket, Ok(Reply::Done));
        }
        if self.checkpoints.is_due(
            self.state.index(),
            self.config.snapshot_count,
            self.raft.budget(),
        ) {
            self.checkpoint_now(false);
        }
    }

    /// Starts a checkpoint. It replaces one that waits, but not one that is being copied: if they came often enough,
    /// none would ever be written.
    pub(super) fn checkpoint_now(&mut self, defragments: bool) {
        let defragments = self.long_work.cancel_checkpoints(1) || defragments;
        let mark = self.begin_checkpoint();
        self.copy_state(StateUse::Checkpoint { mark, defragments });
    }

    pub(super) fn begin_checkpoint(&mut self) -> Mark {
        let index = self.state.index();
        self.outbox.note(Note::CheckpointStarted { index });
        self.checkpoints.begin(index)
    }

    /// Ends a durable checkpoint whose chunks are served from its files. The log before it may be compacted.
    pub(super) fn on_checkpoint_stored(&mut self, mark: Mark) {
        if self.checkpoints.is_current(mark) {
            self.state.begin_release(self.raft.is_disk_full());
            if let Some(index) = self.checkpoints.take_unacknowledged() {
                self.raft.acknowledge(self.now, index);
            }
        }
        let Some(index) = self.checkpoints.finish(mark) else { return };
        self.outbox.note(Note::CheckpointFinished { index });
        self.raft.compact(index, self.config.catch_up_entries, self.raft.budget().catch_up());
        self.checkpoint_if_due();
    }
}
