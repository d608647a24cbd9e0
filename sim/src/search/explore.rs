//! Runs many seeds. A seed that fails is saved as a scenario.

use crate::language::{Level, Scenario};
use crate::run::{Coverage, Report, panic_message};
use crate::search::known_failures::KnownFailure;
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

/// Every n-th seed runs twice, to check that its saved scenario gives the same run.
const TWICE: u64 = 16;

/// A run that takes longer (in real time) is stuck in one step: otherwise its own limits would have
/// ended it.
const SEED_TIMEOUT: Duration = Duration::from_secs(3600);

/// Runs one seed on a thread of its own, so that no thread-local state reaches the next seed.
#[must_use]
pub fn explore(level: Level, seed: u64) -> SeedOutcome {
    let run = move || {
        let (scenario, ended) = Scenario::draft(level, seed).rehearse();
        let again = || catch_unwind(|| scenario.run());
        ended.and_then(|report| match seed.is_multiple_of(TWICE) {
            true => again().map(|other| report.compared_with(&other)),
            false => Ok(report),
        })
    };
    let (sender, receiver) = mpsc::channel();
    // After the timeout the receiver is gone.
    thread::spawn(move || drop(sender.send(run())));
    let Ok(ended) = receiver.recv_timeout(SEED_TIMEOUT) else {
        let failed = Some(String::from("livelock: a step does not end"));
        let (lasted, trace, places) = (Duration::ZERO, 0, Coverage::default());
        return SeedOutcome { seed, failed, simulated_time: lasted, trace, reached_points: places };
    };
    match ended {
        Ok(Report {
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

impl SeedOutcome {
    /// The failure, unless `sim/known-failures.txt` lists its cause.
    #[must_use]
    pub fn new_failure(&self) -> Option<&str> {
        self.failed.as_deref().filter(|why| KnownFailure::of(why).is_none())
    }

    /// The scenario of a failed seed, as it is saved.
    #[must_use]
    pub fn scenario(&self, level: Level) -> Scenario {
        let why = self.failed.as_deref().unwrap_or("it did not fail");
        let why = vec![format!("Seed {} failed: {why}", self.seed)];
        Scenario { why, ..Scenario::random(level, self.seed) }
    }
}
