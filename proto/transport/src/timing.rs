//! How long requests take, and which are slow enough for a line in the log.
//!
//! The clock is the runtime's, passed in as a function.

use keel_core::Instant;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Slow requests that may wait to be logged; more are dropped.
const WAITING: usize = 64;

/// A clock and the thresholds; clones share them.
#[derive(Clone)]
pub struct Timing(Arc<TimingState>);

struct TimingState {
    now: Box<dyn Fn() -> Instant + Send + Sync>,
    slow: SlowThresholds,
    slow_requests: mpsc::Sender<SlowRequest>,
}

/// The durations from which on a request is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowThresholds {
    /// For unary calls: etcd's `--warning-unary-request-duration`.
    pub unary: Duration,
    /// For reads and for applying changes: etcd's `--warning-apply-duration`.
    pub apply: Duration,
}

/// A request that took too long.
#[derive(Clone, Debug)]
pub enum SlowRequest {
    /// A unary call: etcd's `request stats`.
    Request {
        /// The method's path.
        method: String,
        /// How long it took.
        took: Duration,
        /// The request and its response, for methods of which etcd logs them.
        said: Option<RequestSummary>,
    },
    /// A read of the state: etcd's `apply request took too long`.
    Read {
        /// etcd's text before the request.
        prefix: &'static str,
        /// How long it took.
        took: Duration,
        /// The threshold.
        expected: Duration,
        /// The request as text, without values.
        request: String,
        /// The size of the response.
        response: String,
        /// The error; empty if it succeeded.
        error: String,
    },
}

/// The sizes of a request and its response, and the request as text without values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestSummary {
    /// The number of operations in the request.
    pub request_count: i64,
    /// The request's size in bytes.
    pub request_bytes: usize,
    /// The number of keys in the response.
    pub response_count: i64,
    /// The response's size in bytes.
    pub response_bytes: usize,
    /// The request as text.
    pub content: String,
}

impl fmt::Debug for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timing").field("slow", &self.0.slow).finish_non_exhaustive()
    }
}

impl Timing {
    /// A clock, and the queue of slow requests.
    pub fn new(
        now: impl Fn() -> Instant + Send + Sync + 'static,
        slow: SlowThresholds,
    ) -> (Timing, mpsc::Receiver<SlowRequest>) {
        let (sender, receiver) = mpsc::channel(WAITING);
        (
            Timing(Arc::new(TimingState { now: Box::new(now), slow, slow_requests: sender })),
            receiver,
        )
    }

    /// A clock that stands still, for tests.
    pub fn still() -> Timing {
        let slow = SlowThresholds { unary: Duration::MAX, apply: Duration::MAX };
        Timing::new(|| Instant(0), slow).0
    }

    /// The current time.
    #[must_use]
    #[inline]
    pub fn now(&self) -> Instant {
        (self.0.now)()
    }

    /// The time since `begun`.
    #[inline]
    pub fn since(&self, begun: Instant) -> Duration {
        self.now().since(begun)
    }

    /// Reports a unary call if it was slow.
    pub fn request(
        &self,
        method: &str,
        took: Duration,
        summarize: impl FnOnce() -> Option<RequestSummary>,
    ) {
        if took > self.0.slow.unary {
            self.report_slow(SlowRequest::Request {
                method: method.to_owned(),
                took,
                said: summarize(),
            });
        }
    }

    /// Reports a read if it was slow, and returns whether it was. `describe` returns the request,
    /// the response and the error as text.
    pub fn read(
        &self,
        prefix: &'static str,
        took: Duration,
        describe: impl FnOnce() -> (String, String, String),
    ) -> bool {
        let expected = self.0.slow.apply;
        let slow = took > expected;
        if slow {
            let (request, response, error) = describe();
            self.report_slow(SlowRequest::Read {
                prefix,
                took,
                expected,
                request,
                response,
                error,
            });
        }
        slow
    }

    fn report_slow(&self, slow: SlowRequest) {
        // The queue is full, or its receiver has ended.
        let _ = self.0.slow_requests.try_send(slow);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_slow_is_reported() {
        let limit = Duration::from_millis(300);
        let slow = SlowThresholds { unary: limit, apply: limit };
        let (timing, mut receiver) = Timing::new(|| Instant(0), slow);
        timing.request("/a", limit, || None);
        assert!(receiver.try_recv().is_err());
        timing.request("/a", limit + Duration::from_nanos(1), || None);
        assert!(
            matches!(receiver.try_recv(), Ok(SlowRequest::Request { method, .. }) if method == "/a")
        );
    }
}
