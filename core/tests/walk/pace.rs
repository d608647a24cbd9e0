//! The speed of a walk: steps per minute of CPU time of its own thread, so that other load on the
//! machine has no influence.

use std::fs;

/// Measures the speed of one walk.
pub(crate) struct Pace {
    begun: u64,
}

impl Pace {
    pub(crate) fn begin() -> Pace {
        Pace { begun: cpu_nanos() }
    }

    /// Prints the number of steps and the speed. No test depends on it.
    pub(crate) fn report(&self, steps: u64) {
        let nanos = cpu_nanos().saturating_sub(self.begun).max(1);
        let minutely = u128::from(steps) * 60_000_000_000 / u128::from(nanos);
        eprintln!("{steps} steps, {minutely} a minute of one core");
    }
}

/// The CPU time of this thread so far; zero if the system does not report it.
fn cpu_nanos() -> u64 {
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    schedstat.split(' ').next().and_then(|nanos| nanos.parse().ok()).unwrap_or_default()
}
