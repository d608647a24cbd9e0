//! The proxy's watches alone, on a network of the caller's: for the simulator.

use super::REQUEST_MAX;
use super::connection::BoxedStream;
use super::metrics::Metrics;
use super::namespace::Namespace;
use super::upstream::{Bounds, Upstream};
use super::watch::{WatchHub, watch};
use hyper_util::rt::TokioIo;
use keel_host::settings::endpoint::{Address, TlsFlags, TlsSettings};
use keel_machine::net::Net;
use keel_tools::exit::ExitError;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};

/// Answers calls of `Watch` as `etcd grpc-proxy` does; clones share their watches at the cluster.
#[derive(Clone)]
pub struct WatchProxy(Rc<WatchHub>);

impl WatchProxy {
    /// A proxy for these endpoints, without TLS. `timeout` is that of dialing and of silent connections.
    /// `room_bytes` of responses may wait for a client.
    ///
    /// # Errors
    ///
    /// An endpoint is invalid.
    pub fn new(
        net: impl Net,
        endpoints: &[String],
        timeout: Duration,
        room_bytes: usize,
    ) -> Result<WatchProxy, ExitError> {
        let (cert, key, cacert, domain) = Default::default();
        let plain =
            TlsSettings::of(TlsFlags { cert, key, cacert, plain: true, blind: false, domain })?;
        let (send, receive) = (REQUEST_MAX, usize::MAX);
        let bounds = Bounds { send, receive, probe: Some(timeout), patience: timeout, idle: true };
        let mut upstream = Upstream::new(endpoints, plain, bounds)?;
        upstream.dial = Box::new(move |Address { place, .. }| {
            let net = net.clone();
            Box::pin(async move {
                let stream = tokio::time::timeout(timeout, net.connect(&place)).await??;
                Ok(Box::new(TokioIo::new(stream)) as BoxedStream)
            })
        });
        let mut hub = WatchHub::new(Rc::new(upstream), Namespace::new(""), Metrics::new());
        hub.backlog_max = room_bytes;
        Ok(WatchProxy(Rc::new(hub)))
    }
}

impl Service<Request<Body>> for WatchProxy {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        ready(Ok(watch(&self.0, request)))
    }
}
