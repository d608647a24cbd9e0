//! When data is [spilled](SpillBatch). One batch is written while the next one fills.

use super::outbox::OutputQueue;
use super::state::StateMachine;
use crate::output::Output;
use crate::raft::Raft;
use crate::storage::spill::SpillBatch;
use alloc::boxed::Box;

#[derive(Debug, Default)]
pub(super) struct Spiller {
    /// Whether an [`Output::Spill`] is not answered yet.
    is_spilling: bool,
}

crate::code::code!(struct Spiller { is_spilling });

impl Spiller {
    pub(super) fn spill_if_due(
        &mut self,
        raft: &mut Raft,
        state: &mut StateMachine,
        outbox: &mut OutputQueue,
    ) {
        if self.is_spilling {
            return;
        }
        let batch = match raft.take_spill() {
            None if has_write_to_spill(raft, state) => state.take_write_spill(),
            entries => entries,
        };
        if let Some(batch) = batch {
            self.is_spilling = true;
            outbox.push(Output::Spill(Box::new(batch)));
        }
    }

    /// Whether a large write has filled the next batch before the last one is written.
    pub(super) fn is_behind(&self, raft: &Raft, state: &StateMachine) -> bool {
        self.is_spilling && has_write_to_spill(raft, state)
    }

    pub(super) fn on_spilled(
        &mut self,
        copy: SpillBatch,
        raft: &mut Raft,
        state: &mut StateMachine,
    ) {
        self.is_spilling = false;
        if copy.bytes() == 0 {
            state.on_spill_failed();
        }
        raft.spilled(copy.entries);
        // After a snapshot, the next write may use the same numbers for other chunks.
        if copy.applied == state.index() {
            state.adopt_into_write(&copy.chunks);
        }
    }
}

fn has_write_to_spill(raft: &Raft, state: &StateMachine) -> bool {
    raft.can_spill() && state.unspilled_write_bytes() > raft.budget().checkpoint() as u64
}
