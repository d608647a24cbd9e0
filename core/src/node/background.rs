//! How many steps compaction and defragmentation get beside the inputs.

use super::Node;
use crate::command::{Command, Op, Txn};
use crate::entry::Payload;
use crate::input::Input;
use crate::limits::COMPACT_MAX;
use crate::raft::Body;

/// A compaction visits each new version three times, so with this many it stays ahead of puts.
const OPERATIONS_PER_STEP: u64 = COMPACT_MAX as u64 / 4;

impl Node {
    /// Runs a step of compaction and of defragmentation for the first of the inputs that come together, and
    /// then after every [`OPERATIONS_PER_STEP`]. A step may wait for the disk, and the outputs of all these inputs
    /// wait for it.
    pub(super) fn run_background_step(&mut self, input: &Input, is_first: bool) {
        if is_first || self.operations_since_step >= OPERATIONS_PER_STEP {
            self.operations_since_step = 0;
            if self.prepared.is_some() {
                self.steps_owed += 1;
            } else {
                self.run_compact_step();
                self.run_defragment_step();
                self.steps_owed = self.steps_owed.saturating_sub(1);
            }
        }
        if self.store.compacting() || self.defragmentation.is_some() {
            self.operations_since_step += operations(input).max(1);
        } else {
            self.steps_owed = 0;
        }
    }
}

/// The operations that an input brings, at most.
fn operations(input: &Input) -> u64 {
    let of_command = |command: &Command| match command {
        Command::Txn(txn) => txn_operations(txn),
        _ => 1,
    };
    let of_payload = |payload: &Payload| payload.command().map_or(1, of_command);
    match input {
        Input::Propose { proposal } => of_command(&proposal.command),
        Input::Peer { message, .. } => match &message.body {
            Body::Append { entries, .. } => entries.iter().map(|it| of_payload(&it.payload)).sum(),
            Body::Propose { payloads } => payloads.iter().map(of_payload).sum(),
            _ => 0,
        },
        _ => 0,
    }
}

/// Those of its longer branch.
fn txn_operations(txn: &Txn) -> u64 {
    let of_op = |op: &Op| match op {
        Op::Txn(nested) => txn_operations(nested),
        _ => 1,
    };
    let of_branch = |ops: &[Op]| ops.iter().map(of_op).sum::<u64>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}
