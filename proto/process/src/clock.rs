//! Time and timers for the threads beside the runtime. No other file of this crate reads the time.

use keel_core::Instant;
use keel_host::{Failure, Time};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::runtime::{Builder, Runtime};
use tokio::time::Sleep;

/// The machine's clock. Its timers need an [`executor`].
#[derive(Clone, Debug)]
pub(crate) struct SystemClock {
    epoch: tokio::time::Instant,
}

impl SystemClock {
    pub(crate) fn new() -> SystemClock {
        SystemClock { epoch: tokio::time::Instant::now() }
    }
}

impl Time for SystemClock {
    type Sleep = Sleep;

    fn now(&self) -> Instant {
        Instant(0).after(self.epoch.elapsed())
    }

    fn unix(&self) -> Duration {
        machine_date()
    }

    fn sleep_until(&self, at: Instant) -> Sleep {
        tokio::time::sleep_until(self.epoch + Duration::from_nanos(at.0))
    }
}

/// The machine's time since 1970; zero if its date is earlier.
pub(crate) fn machine_date() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// An executor of tokio's for the calling thread.
///
/// # Errors
///
/// The system has no descriptors left for it.
pub fn executor() -> Result<Runtime, Failure> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::new(format!("cannot start an executor: {error}")))
}
