//! The time limit of a run, in CPU time.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The most CPU time of a run.
const CPU_TIME_MAX: Duration = Duration::from_secs(300);
/// Steps between two checks: a system call in every step would cost more than most steps.
const STEPS: u64 = 1000;

/// Ends a run that takes too long. It counts the thread's CPU time, so that other load on the
/// machine or its suspension does not matter.
pub(crate) struct TimeLimit {
    end: Duration,
    steps: u64,
}

impl TimeLimit {
    /// Starts the limit. Must be called on the run's thread.
    pub(crate) fn new() -> TimeLimit {
        TimeLimit::of(CPU_TIME_MAX)
    }

    fn of(long: Duration) -> TimeLimit {
        TimeLimit { end: computed() + long, steps: 0 }
    }

    /// Whether the limit is exceeded. Called in every step, but checks the time only every
    /// [`STEPS`] steps.
    pub(crate) fn is_over(&mut self) -> bool {
        self.steps += 1;
        self.steps.is_multiple_of(STEPS) && computed() > self.end
    }
}

/// CPU time of this thread.
fn computed() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(time).expect("a thread's time begins at zero")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_computes_without_end_is_stopped_and_who_has_to_wait_is_not() {
        let limit = Duration::from_millis(100);
        let mut patience = TimeLimit::of(limit);
        std::thread::sleep(limit * 2);
        assert!((0..STEPS).all(|_| !patience.is_over()));
        while !patience.is_over() {}
    }
}
