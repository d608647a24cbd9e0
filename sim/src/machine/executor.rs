//! Runs the server's long work where there is no runtime.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Runs a future that never waits but only yields.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(done) = future.as_mut().poll(&mut cx) {
            return done;
        }
    }
}
