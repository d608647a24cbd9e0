//! The clock and the timers that a runtime or the simulator provides.

use keel_core::Instant;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

/// A runtime's clock and timers.
pub trait Time: Clone + Send + Sync + Unpin + 'static {
    /// The future of a timer.
    type Sleep: Future<Output = ()> + Send + 'static;

    /// The monotonic time, as the core counts it.
    fn now(&self) -> Instant;

    /// The date as the time since 1970; zero for dates before that.
    fn unix(&self) -> Duration;

    /// Waits until a point in time.
    fn sleep_until(&self, at: Instant) -> Self::Sleep;

    /// Waits for a duration.
    fn sleep(&self, span: Duration) -> Self::Sleep {
        self.sleep_until(self.now().after(span))
    }

    /// Runs a future with a timeout.
    ///
    /// # Errors
    ///
    /// The timeout has passed; the future is dropped.
    fn within<F: Future>(
        &self,
        span: Duration,
        future: F,
    ) -> impl Future<Output = Result<F::Output, TimedOut>> {
        async move {
            let (future, sleep) = (pin!(future), pin!(self.sleep(span)));
            tokio::select! {
                biased;
                output = future => Ok(output),
                () = sleep => Err(TimedOut),
            }
        }
    }
}

/// A timeout has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOut;

impl From<TimedOut> for io::Error {
    fn from(_: TimedOut) -> io::Error {
        io::ErrorKind::TimedOut.into()
    }
}

/// The clock of any runtime, for code that rarely uses it: each wait is boxed.
#[derive(Clone)]
pub struct AnyTime(Arc<dyn Clock>);

type AnySleep = Pin<Box<dyn Future<Output = ()> + Send>>;

trait Clock: Send + Sync {
    fn now(&self) -> Instant;
    fn unix(&self) -> Duration;
    fn sleep_until(&self, at: Instant) -> AnySleep;
}

impl<T: Time> Clock for T {
    fn now(&self) -> Instant {
        Time::now(self)
    }

    fn unix(&self) -> Duration {
        Time::unix(self)
    }

    fn sleep_until(&self, at: Instant) -> AnySleep {
        Box::pin(Time::sleep_until(self, at))
    }
}

impl std::fmt::Debug for AnyTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AnyTime").finish_non_exhaustive()
    }
}

impl AnyTime {
    /// Hides a clock's type.
    pub fn of(time: impl Time) -> AnyTime {
        AnyTime(Arc::new(time))
    }
}

impl Time for AnyTime {
    type Sleep = AnySleep;

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn unix(&self) -> Duration {
        self.0.unix()
    }

    fn sleep_until(&self, at: Instant) -> AnySleep {
        self.0.sleep_until(at)
    }
}
