//! When data is [spilled](SpillBatch). One batch is written while the next one fills.

use super::Node;
use crate::output::Output;
use crate::spill::SpillBatch;
use alloc::boxed::Box;

impl Node {
    pub(super) fn spill_if_due(&mut self) {
        if self.is_spilling {
            return;
        }
        if let Some(batch) = self.raft.take_spill().or_else(|| self.take_write_spill()) {
            self.is_spilling = true;
            self.outputs.push_back(Output::Spill(Box::new(batch)));
        }
    }

    fn take_write_spill(&mut self) -> Option<SpillBatch> {
        let is_due = self.has_write_to_spill();
        let prepared = self.prepared.as_mut().filter(|_| is_due)?;
        // They would keep the chunks in the heap.
        prepared.omit_events();
        Some(SpillBatch {
            chunks: prepared.write.take_sealed(),
            applied: self.applied.0,
            reserve_bytes: prepared.write.expected_bytes(),
            ..SpillBatch::default()
        })
    }

    pub(super) fn unspilled_write_bytes(&self) -> u64 {
        self.prepared.as_ref().map_or(0, |prepared| prepared.write.unspilled_bytes())
    }

    fn has_write_to_spill(&self) -> bool {
        self.raft.can_spill()
            && self.unspilled_write_bytes() > self.raft.budget().checkpoint() as u64
    }

    /// Whether a large write has filled the next batch before the last one is written.
    pub(super) fn awaits_spill(&self) -> bool {
        self.is_spilling && self.has_write_to_spill()
    }

    pub(super) fn on_spilled(&mut self, copy: SpillBatch) {
        self.is_spilling = false;
        self.raft.spilled(copy.entries);
        // After a snapshot, the next write may use the same numbers for other chunks.
        if let Some(prepared) = self.prepared.as_mut().filter(|_| copy.applied == self.applied.0) {
            prepared.write.adopt(&copy.chunks);
        }
    }
}
