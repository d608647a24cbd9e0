//! A channel that leaves a sick member for the next endpoint, and repeats there what the member has refused.

use super::connect::Dialer;
use http_body_util::{BodyExt, Full};
use keel_tools::redirects::{is_member_sick, is_refusal, is_unsent};
use keel_wire::messages::health::FAILOVER_HEADER;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::{Channel, Endpoint};

/// Calls with a stream of requests, which cannot be sent a second time.
pub(super) const STREAMS: [&str; 2] =
    ["/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"];

/// Clones share the connection.
#[derive(Clone, Debug)]
pub(super) struct FailoverChannel {
    endpoint: Arc<Endpoint>,
    dialer: Dialer,
    /// The channel in use, and how many came before it.
    current: Arc<Mutex<(Channel, u64)>>,
}

impl FailoverChannel {
    /// Begins with a channel of this endpoint and dialer.
    pub(super) fn new(first: Channel, endpoint: Endpoint, dialer: Dialer) -> FailoverChannel {
        let current = Arc::new(Mutex::new((first, 0)));
        FailoverChannel { endpoint: Arc::new(endpoint), dialer, current }
    }

    /// The last attempt does not offer to fail over, so it is taken, and waits as it does with etcd.
    pub(super) async fn send(self, mut request: Request<Body>) -> Result<Response<Body>, StdError> {
        if STREAMS.contains(&request.uri().path()) {
            request.headers_mut().insert(FAILOVER_HEADER, HeaderValue::from_static("true"));
            return self.send_once(request).await;
        }
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let copy = || Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
        for _ in 1..self.dialer.endpoint_count() {
            let offer = || {
                let mut request = copy();
                request.headers_mut().insert(FAILOVER_HEADER, HeaderValue::from_static("true"));
                request
            };
            let response = self.send_copy(offer).await?;
            if !Status::from_header_map(response.headers()).is_some_and(|it| is_refusal(&it)) {
                return Ok(response);
            }
        }
        self.send_copy(copy).await
    }

    /// That a member has drained the connection only shows when a request stays unsent. The next one reconnects.
    async fn send_copy(
        &self,
        copy: impl Fn() -> Request<Body>,
    ) -> Result<Response<Body>, StdError> {
        match self.send_once(copy()).await {
            Err(error) if is_unsent(&*error) => self.send_once(copy()).await,
            result => result,
        }
    }

    async fn send_once(&self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let (mut channel, generation) =
            self.current.lock().unwrap_or_else(PoisonError::into_inner).clone();
        poll_fn(|cx| channel.poll_ready(cx)).await?;
        let (head, body) = channel.call(request).await?.into_parts();
        self.leave_if_sick(generation, &head.headers);
        let this = self.clone();
        let body = body.map_frame(move |frame| {
            if let Some(trailers) = frame.trailers_ref() {
                this.leave_if_sick(generation, trailers);
            }
            frame
        });
        Ok(Response::from_parts(head, Body::new(body)))
    }

    fn leave_if_sick(&self, generation: u64, headers: &HeaderMap) {
        if Status::from_header_map(headers).is_some_and(|it| is_member_sick(&it)) {
            self.leave(generation);
        }
    }

    pub(super) fn leave_current(&self) {
        let generation = self.current.lock().unwrap_or_else(PoisonError::into_inner).1;
        self.leave(generation);
    }

    /// Replaces a channel once, however many of its calls fail. Those that are open go on.
    fn leave(&self, generation: u64) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.1 == generation && self.dialer.endpoint_count() > 1 {
            *current =
                (self.endpoint.connect_with_connector_lazy(self.dialer.clone()), generation + 1);
        }
    }
}

impl Service<Request<Body>> for FailoverChannel {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Response<Body>, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().send(request))
    }
}
