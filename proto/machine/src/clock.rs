//! The server's clock. No other file of this crate reads the time.

use keel_core::Instant;
use keel_host::Time;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Sleep;

/// A server's clock: time since its start, and the date.
#[derive(Clone, Debug)]
pub struct Clock {
    epoch: tokio::time::Instant,
    source: TimeSource,
}

/// Where a clock's time comes from.
#[derive(Clone, Debug)]
enum TimeSource {
    /// Tokio's clock; the date is the machine's.
    Machine,
    /// A simulated machine's clock: equal seeds give equal times.
    Simulated(Arc<dyn ClockSpeed>),
}

/// A simulated machine's clock, which may run faster or slower than the executor's.
pub trait ClockSpeed: Debug + Send + Sync {
    /// The time that this clock shows when `passed` has elapsed on the executor. It never goes
    /// back.
    fn shows(&self, passed: Duration) -> Duration;

    /// The executor's time, since the epoch, at which this clock shows `shown`.
    fn when(&self, shown: Duration) -> Duration;

    /// The simulated machine's date (time since 1970) when `passed` has elapsed on the executor.
    fn unix(&self, passed: Duration) -> Duration;
}

impl Clock {
    /// A clock that starts at zero and uses the machine's time and date.
    #[must_use]
    pub fn machine() -> Clock {
        Clock { epoch: tokio::time::Instant::now(), source: TimeSource::Machine }
    }

    /// A simulated machine's clock that starts at zero. It follows the executor's time, which a
    /// simulator advances as fast as it likes.
    #[must_use]
    pub fn simulated(pace: Arc<dyn ClockSpeed>) -> Clock {
        Clock { epoch: tokio::time::Instant::now(), source: TimeSource::Simulated(pace) }
    }

    /// Whether the date is the machine's, not a simulated one.
    #[must_use]
    pub fn is_machine(&self) -> bool {
        matches!(self.source, TimeSource::Machine)
    }

    /// The time since the clock's start, as the core counts it.
    #[must_use]
    #[inline]
    pub fn now(&self) -> Instant {
        let passed = self.epoch.elapsed();
        Instant(0).after(match &self.source {
            TimeSource::Machine => passed,
            TimeSource::Simulated(pace) => pace.shows(passed),
        })
    }

    /// Converts a time of the core into a deadline for tokio's timers.
    #[must_use]
    #[inline]
    pub fn timer(&self, at: Instant) -> tokio::time::Instant {
        let shown = Duration::from_nanos(at.0);
        self.epoch
            + match &self.source {
                TimeSource::Machine => shown,
                TimeSource::Simulated(pace) => pace.when(shown),
            }
    }

    /// The time since 1970; zero if the machine's date is earlier.
    #[must_use]
    pub fn unix(&self) -> Duration {
        match &self.source {
            TimeSource::Machine => SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
            TimeSource::Simulated(pace) => pace.unix(self.epoch.elapsed()),
        }
    }
}

impl Time for Clock {
    type Sleep = Sleep;

    #[inline]
    fn now(&self) -> Instant {
        Clock::now(self)
    }

    fn unix(&self) -> Duration {
        Clock::unix(self)
    }

    #[inline]
    fn sleep_until(&self, at: Instant) -> Sleep {
        tokio::time::sleep_until(self.timer(at))
    }
}
