//! Runs many seeds. A seed that fails is saved as a plan.

use crate::coverage::Coverage;
use crate::nemesis::draw;
use crate::plan::{Expect, Level, Plan};
use crate::run;
use crate::walk::Verdict;
use crate::world::world_twice;
use std::panic::catch_unwind;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// The result of one seed.
#[derive(Clone, Debug)]
pub struct SeedOutcome {
    /// The seed.
    pub seed: u64,
    /// The violated invariant or the panic; `None` if the run passed.
    pub failed: Option<String>,
    /// Simulated duration of the run.
    pub simulated_time: Duration,
    /// A digest of all events.
    pub trace: u64,
    /// The coverage points that the run reached.
    pub reached_points: Coverage,
}

/// With whole servers every n-th seed runs twice, to check that equal plans give equal runs.
const TWICE: u64 = 16;

/// A run that takes longer (in real time) is stuck in one step: otherwise its own limits would have
/// ended it.
const SEED_TIMEOUT: Duration = Duration::from_secs(3600);

/// Runs one seed on a thread of its own, so that no thread-local state reaches the next seed.
#[must_use]
pub fn explore(level: Level, seed: u64) -> SeedOutcome {
    let run = move || {
        let plan = draw(level, seed);
        match level {
            Level::World | Level::Autopilot if seed.is_multiple_of(TWICE) => {
                world_twice(&plan, None)
            }
            _ => run(&plan),
        }
    };
    let (sender, receiver) = mpsc::channel();
    // After the timeout the receiver is gone.
    thread::spawn(move || drop(sender.send(catch_unwind(run))));
    let Ok(ended) = receiver.recv_timeout(SEED_TIMEOUT) else {
        let failed = Some(String::from("livelock: a step does not end"));
        let (lasted, trace, places) = (Duration::ZERO, 0, Coverage::default());
        return SeedOutcome { seed, failed, simulated_time: lasted, trace, reached_points: places };
    };
    match ended {
        Ok(Verdict {
            violation: broken,
            simulated_time: lasted,
            trace,
            reached_points: places,
            ..
        }) => {
            let failed = broken.map(|broken| broken.to_string());
            SeedOutcome { seed, failed, simulated_time: lasted, trace, reached_points: places }
        }
        Err(panic) => {
            let failed = Some(format!("panic: {}", panic_message(&*panic)));
            let (lasted, trace, places) = (Duration::ZERO, 0, Coverage::default());
            SeedOutcome { seed, failed, simulated_time: lasted, trace, reached_points: places }
        }
    }
}

/// The plan of a failed seed, as it is saved.
#[must_use]
pub fn failing_plan(level: Level, outcome: &SeedOutcome) -> Plan {
    let mut plan = draw(level, outcome.seed);
    let why = outcome.failed.as_deref().unwrap_or("it did not fail");
    plan.why = vec![format!("Seed {} failed: {why}", outcome.seed)];
    plan.expect = Expect::Ok;
    plan
}

/// The message of a panic.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("an assertion")
}
