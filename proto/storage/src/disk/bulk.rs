//! The bulk lane: checkpoints, new segments and removals.
//!
//! Its thread has the priority of the process. A lower one would also yield to the host's other processes,
//! while a member that catches up, a defragmentation and writes under memory pressure wait for this lane.

use super::worker::Worker;
use keel_core::storage::disk::{DiskOp, Lane};
use keel_host::disk::{Completion, DiskFailure, LogFiles, LogLane};
use std::sync::Arc;
use tokio::sync::mpsc;

#[derive(Debug)]
pub(super) struct BulkLane(Worker);

impl BulkLane {
    pub(super) fn start(
        files: Arc<dyn LogFiles>,
        report: mpsc::UnboundedSender<Completion>,
    ) -> Result<BulkLane, DiskFailure> {
        Worker::start("keel-bulk", Lane::Bulk, files, report).map(BulkLane)
    }

    pub(super) fn submit(&mut self, plan: u64, ops: Vec<DiskOp>) {
        self.0.submit(plan, Ok(join_writes(ops)));
    }
}

/// Makes one write of those that continue each other, so that the pacing decides on its pieces.
fn join_writes(ops: Vec<DiskOp>) -> Vec<DiskOp> {
    let mut joined = Vec::new();
    let mut end = 0;
    for op in ops {
        let written = op.written() as u64;
        match (joined.last_mut(), op) {
            (
                Some(DiskOp::Write { file, bytes, .. }),
                DiskOp::Write { file: next, at, bytes: more },
            ) if *file == next && at == end => bytes.extend(more),
            (_, op) => {
                if let DiskOp::Write { at, .. } = op {
                    end = at;
                }
                joined.push(op);
            }
        }
        end += written;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::storage::disk::File;

    #[test]
    fn only_writes_that_continue_each_other_are_joined() {
        let write = |file, at, pieces: &[&'static str]| {
            let bytes = pieces.iter().map(|piece| (*piece).into()).collect();
            DiskOp::Write { file: File::State(file), at, bytes }
        };
        let sync = || DiskOp::Sync { file: File::State(1) };
        let run = vec![write(1, 5, &["ab", "c"]), write(1, 8, &["d"]), write(1, 9, &["ef"])];
        assert_eq!(join_writes(run), [write(1, 5, &["ab", "c", "d", "ef"])]);
        let apart = [
            vec![write(1, 5, &["ab"]), write(1, 8, &["c"])],
            vec![write(1, 5, &["ab"]), write(1, 5, &["c"])],
            vec![write(1, 5, &["ab"]), write(2, 7, &["c"])],
            vec![write(1, 5, &["ab"]), sync(), write(1, 7, &["c"])],
        ];
        for ops in apart {
            assert_eq!(join_writes(ops.clone()), ops);
        }
    }
}
