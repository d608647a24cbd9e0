//! The clock and the timers, as the server uses them.

use crate::reactor::TimerEntry;
use keel_core::Instant;
use keel_host::Time;
use keel_server::DeadlineTimer;
use send_wrapper::SendWrapper;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The machine's clock: time since the server's start, and the date.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    epoch: std::time::Instant,
}

impl Clock {
    /// A clock that starts at zero.
    pub(crate) fn machine() -> Clock {
        Clock { epoch: std::time::Instant::now() }
    }
}

impl Time for Clock {
    type Sleep = ClockWait;

    fn now(&self) -> Instant {
        Instant(0).after(self.epoch.elapsed())
    }

    fn unix(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }

    fn sleep_until(&self, at: Instant) -> ClockWait {
        ClockWait::for_duration(at.since(self.now()))
    }
}

/// A timer of the executor that created it. It is `Send` because hyper and tonic require that; it
/// panics if it is polled or dropped on another thread, and nothing here moves between threads.
#[derive(Debug)]
pub(crate) struct ClockWait(SendWrapper<TimerEntry>);

impl ClockWait {
    fn for_duration(span: Duration) -> ClockWait {
        ClockWait(SendWrapper::new(TimerEntry::new(std::time::Instant::now() + span)))
    }
}

impl Future for ClockWait {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        TimerEntry::poll(&mut self.0, cx)
    }
}

impl hyper::rt::Sleep for ClockWait {}

/// Timers for hyper's connections.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers;

impl hyper::rt::Timer for Timers {
    fn sleep(&self, span: Duration) -> Pin<Box<dyn hyper::rt::Sleep>> {
        Box::pin(ClockWait::for_duration(span))
    }

    fn sleep_until(&self, at: std::time::Instant) -> Pin<Box<dyn hyper::rt::Sleep>> {
        self.sleep(at.saturating_duration_since(std::time::Instant::now()))
    }
}

/// A timer whose deadline can be changed.
#[derive(Debug)]
pub(crate) struct MovableTimer {
    clock: Clock,
    due: Option<Instant>,
    wait: Option<ClockWait>,
}

impl MovableTimer {
    /// A timer without a deadline.
    pub(crate) fn new(clock: Clock) -> MovableTimer {
        MovableTimer { clock, due: None, wait: None }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(due) = self.due else { return Poll::Pending };
        let wait = self.wait.get_or_insert_with(|| self.clock.sleep_until(due));
        ready!(Pin::new(wait).poll(cx));
        self.set(None);
        Poll::Ready(())
    }
}

impl DeadlineTimer for MovableTimer {
    fn set(&mut self, due: Option<Instant>) {
        if due != self.due {
            (self.due, self.wait) = (due, None);
        }
    }

    async fn due(&mut self) {
        poll_fn(|cx| self.poll(cx)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    #[test]
    #[ignore = "needs io_uring"]
    fn a_wait_wakes_who_asked_last() {
        crate::executor::run_test(async {
            let mut wait = ClockWait::for_duration(Duration::from_millis(50));
            let early = Pin::new(&mut wait).poll(&mut Context::from_waker(Waker::noop()));
            assert!(early.is_pending());
            let mut far = ClockWait::for_duration(Duration::from_secs(10));
            poll_fn(|cx| {
                assert!(Pin::new(&mut far).poll(cx).is_pending(), "nobody was woken");
                Pin::new(&mut wait).poll(cx)
            })
            .await;
        });
    }
}
