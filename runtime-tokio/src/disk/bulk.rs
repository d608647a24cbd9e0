//! The threads of the bulk lane.
//!
//! Nothing waits for this lane, while commits need a core, so its thread has a low priority. But on a
//! busy core that thread would fall ever further behind a log of large values, which would then stay in
//! memory. A process may not raise a priority again, so there is a second thread for such times.

use super::worker::Worker;
use keel_core::disk::{DiskOp, Lane};
use keel_proto::files::disk::{Completion, DiskFailure, LogFiles, LogLane};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The nice value of the usual thread.
const NICENESS: i32 = 10;

/// The mean size of commits from which on the eager thread works.
const EAGER_FROM_BYTES: u64 = 64 * 1024;

#[derive(Debug)]
pub(super) struct BulkLane<W = Worker> {
    usual: W,
    eager: W,
    /// Whether the second one has the plans.
    is_eager: bool,
    /// Plans that have not succeeded. They keep the lane on its thread, which carries them out in order,
    /// and none after a failure.
    plans: usize,
}

impl BulkLane {
    pub(super) fn start(
        files: &Arc<dyn LogFiles>,
        report: &mpsc::UnboundedSender<Completion>,
    ) -> Result<BulkLane, DiskFailure> {
        let start = |name, niceness| {
            Worker::start(name, Lane::Bulk, niceness, Arc::clone(files), report.clone())
        };
        Ok(BulkLane::of(start("keel-bulk", NICENESS)?, start("keel-bulk-eager", 0)?))
    }
}

impl<W: LogLane> BulkLane<W> {
    fn of(usual: W, eager: W) -> BulkLane<W> {
        BulkLane { usual, eager, is_eager: false, plans: 0 }
    }

    pub(super) fn submit(&mut self, plan: u64, ops: Vec<DiskOp>, mean_commit_bytes: u64) {
        if self.plans == 0 {
            self.is_eager = mean_commit_bytes >= EAGER_FROM_BYTES;
        }
        self.plans += 1;
        let thread = if self.is_eager { &mut self.eager } else { &mut self.usual };
        thread.submit(plan, Ok(ops));
    }

    pub(super) fn plan_succeeded(&mut self) {
        self.plans -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The plans that a thread was given.
    #[derive(Debug, Default)]
    struct GivenPlans(Vec<u64>);

    impl LogLane for GivenPlans {
        fn submit(&mut self, plan: u64, _: Result<Vec<DiskOp>, DiskFailure>) {
            self.0.push(plan);
        }
    }

    #[test]
    fn the_size_of_commits_chooses_the_thread_when_no_plan_is_in_flight() {
        let mut lane = BulkLane::of(GivenPlans::default(), GivenPlans::default());
        let (small, large) = (EAGER_FROM_BYTES - 1, EAGER_FROM_BYTES);
        // The size of commits, and how many plans succeed afterwards.
        let steps = [(small, 0), (large, 2), (large, 0), (small, 1), (small, 2), (small, 1)];
        for (plan, (commits, succeed)) in (1..).zip(steps) {
            lane.submit(plan, Vec::new(), commits);
            (0..succeed).for_each(|_| lane.plan_succeeded());
        }
        assert_eq!((lane.usual.0, lane.eager.0), (vec![1, 2, 6], vec![3, 4, 5]));
    }
}
