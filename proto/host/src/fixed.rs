//! A host for tests.

use crate::tls::Connector;
use crate::{BoxedTask, Host, Time};
use keel_core::Instant;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

/// A host whose clock stands still, without network and name resolution.
#[derive(Clone, Copy, Debug)]
pub struct FixedHost(pub Duration);

impl Time for FixedHost {
    type Sleep = std::future::Pending<()>;

    fn now(&self) -> Instant {
        Instant(0)
    }

    fn unix(&self) -> Duration {
        self.0
    }

    fn sleep_until(&self, _: Instant) -> std::future::Pending<()> {
        std::future::pending()
    }
}

impl Host for FixedHost {
    type Stream = hyper::upgrade::Upgraded;
    type Time = FixedHost;

    fn time(&self) -> &FixedHost {
        self
    }

    fn tls(&self) -> Option<&Connector> {
        None
    }

    fn with_tls(self, _: Option<Connector>) -> FixedHost {
        self
    }

    async fn connect(&self, _: &str) -> io::Result<hyper::upgrade::Upgraded> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        place.parse().map_err(|_| io::ErrorKind::NotFound.into())
    }

    fn spawn_boxed<T>(&self, _: BoxedTask<T>) {}
}

/// The output of a future that is ready at once.
pub fn now<F: Future>(future: F) -> Option<F::Output> {
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    match pin!(future).poll(&mut cx) {
        std::task::Poll::Ready(output) => Some(output),
        std::task::Poll::Pending => None,
    }
}
