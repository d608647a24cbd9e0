//! The threads of the bulk lane.
//!
//! Nothing waits for this lane, while commits need a core, so its thread has a low priority. But on a
//! busy core that thread would fall ever further behind a log of large values, which would then stay in
//! memory. A process may not raise a priority again, so there is a second thread for such times.

use super::pace::PIECE_BYTES;
use super::worker::Worker;
use keel_core::disk::{DiskOp, Lane};
use keel_proto::files::disk::{Completion, DiskFailure, LogFiles, LogLane};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The nice value of the usual thread.
const NICENESS: i32 = 10;

#[derive(Debug)]
pub(super) struct BulkLane {
    usual: Worker,
    eager: Worker,
    /// Whether the second one has the plans.
    is_eager: bool,
    /// Plans that have not succeeded. They keep the lane on its thread, which carries them out in order,
    /// and none after a failure.
    plans: usize,
    /// The bytes of the newest commits: each one counts half as much as the next.
    logged: usize,
}

impl BulkLane {
    pub(super) fn start(
        files: &Arc<dyn LogFiles>,
        report: &mpsc::UnboundedSender<Completion>,
    ) -> Result<BulkLane, DiskFailure> {
        let start = |name, niceness| {
            Worker::start(name, Lane::Bulk, niceness, Arc::clone(files), report.clone())
        };
        let (usual, eager) = (start("keel-bulk", NICENESS)?, start("keel-bulk-eager", 0)?);
        Ok(BulkLane { usual, eager, is_eager: false, plans: 0, logged: 0 })
    }

    /// Counts the bytes of a commit.
    pub(super) fn count_logged(&mut self, bytes: usize) {
        self.logged = self.logged / 2 + bytes;
    }

    pub(super) fn submit(&mut self, plan: u64, ops: Vec<DiskOp>) {
        if self.plans == 0 {
            self.is_eager = self.logged > PIECE_BYTES;
        }
        self.plans += 1;
        let thread = if self.is_eager { &mut self.eager } else { &mut self.usual };
        thread.submit(plan, Ok(ops));
    }

    pub(super) fn plan_succeeded(&mut self) {
        self.plans -= 1;
    }
}
