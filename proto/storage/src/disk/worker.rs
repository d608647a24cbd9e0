//! The helper thread of a lane: carries out blocking operations, one plan after the other.

use keel_core::storage::disk::{DiskOp, Lane};
use keel_host::disk::{Completion, DiskFailure, LogFiles, LogLane, after_a_failure};
use std::sync::{Arc, mpsc as queue};
use std::thread::{self, JoinHandle};
use tokio::sync::mpsc;

/// A plan's id and its remaining operations, or the error that has already occurred.
type Job = (u64, Result<Vec<DiskOp>, DiskFailure>);

/// A thread and its queue of plans.
#[derive(Debug)]
pub(super) struct Worker {
    plans: Option<queue::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    pub(super) fn start(
        name: &str,
        lane: Lane,
        files: Arc<dyn LogFiles>,
        report: mpsc::UnboundedSender<Completion>,
    ) -> Result<Worker, DiskFailure> {
        let (plans, inbox) = queue::channel();
        let body = move || carry_out_plans(lane, &*files, &inbox, &report);
        let thread = thread::Builder::new().name(String::from(name)).spawn(body);
        let fail =
            |source| DiskFailure { action: "start", path: format!("the thread {name}"), source };
        Ok(Worker { plans: Some(plans), thread: Some(thread.map_err(fail)?) })
    }
}

impl LogLane for Worker {
    fn submit(&mut self, plan: u64, rest: Result<Vec<DiskOp>, DiskFailure>) {
        let plans = self.plans.as_ref().expect("only drop takes the sender");
        plans.send((plan, rest)).expect("the thread ends only when this end is gone");
    }
}

impl Drop for Worker {
    /// Waits until the thread has completed the plans in its queue.
    fn drop(&mut self) {
        drop(self.plans.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            // The panic was printed when it happened. The thread's remaining completions never
            // arrive.
            debug_assert!(thread::panicking(), "a disk thread panicked");
        }
    }
}

/// Carries out plans until the sender is dropped. After a failure every later plan fails as well:
/// data that was lost once must not look durable because a later call succeeded.
fn carry_out_plans(
    lane: Lane,
    files: &dyn LogFiles,
    inbox: &queue::Receiver<Job>,
    report: &mpsc::UnboundedSender<Completion>,
) {
    let mut failed = false;
    while let Ok((plan, ops)) = inbox.recv() {
        let result = if failed {
            Err(after_a_failure())
        } else {
            ops.and_then(|ops| ops.iter().try_for_each(|op| files.carry_out(lane, op)))
        };
        failed |= result.as_ref().is_err_and(DiskFailure::may_have_lost_data);
        if report.send(Completion { plan, lane, result }).is_err() {
            return;
        }
    }
}
