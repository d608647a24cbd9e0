//! The threads of the bulk lane.
//!
//! Nothing waits for this lane, while commits need a core, so its thread has a low priority. But on a
//! busy core that thread would fall ever further behind a log of large values, which would then stay in
//! memory. A process may not raise a priority again, so there is a second thread for such times.

use super::worker::Worker;
use keel_core::disk::{DiskOp, Lane};
use keel_host::disk::{Completion, DiskFailure, LogFiles, LogLane};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The nice value of the usual thread.
pub(super) const NICENESS: i32 = 10;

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
        thread.submit(plan, Ok(join_writes(ops)));
    }

    pub(super) fn plan_succeeded(&mut self) {
        self.plans -= 1;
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
    use keel_core::disk::File;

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
