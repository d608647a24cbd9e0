//! Pings clients that are silent, and finds those that have gone without a word.

use super::ConnectionError;
use keel_core::Instant;
use keel_host::Time;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// The pings of a connection.
pub(crate) struct KeepAlive<T: Time> {
    time: T,
    /// The silence after which a client gets a ping.
    interval: Duration,
    /// How long it may take to answer.
    timeout: Duration,
    last_received: Instant,
    is_asked: bool,
    sleep: Pin<Box<T::Sleep>>,
}

impl<T: Time> KeepAlive<T> {
    pub(crate) fn new(time: T, (interval, timeout): (Duration, Duration)) -> KeepAlive<T> {
        let last_received = time.now();
        let sleep = Box::pin(time.sleep(interval));
        KeepAlive { time, interval, timeout, last_received, is_asked: false, sleep }
    }

    /// Called after each turn of the connection, which may have received something.
    /// `Ready` if the client has gone.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        has_received: bool,
        ping: impl FnOnce(),
    ) -> Poll<Result<(), ConnectionError>> {
        if has_received {
            (self.last_received, self.is_asked) = (self.time.now(), false);
        }
        if self.sleep.as_mut().poll(cx).is_pending() {
            return Poll::Pending;
        }
        if self.is_asked {
            return Poll::Ready(Err(ConnectionError::Silent));
        }
        let mut due = self.last_received.after(self.interval);
        let now = self.time.now();
        if due <= now {
            ping();
            self.is_asked = true;
            due = now.after(self.timeout);
        }
        self.sleep.set(self.time.sleep_until(due));
        // The timer wakes the task only if it was polled.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
