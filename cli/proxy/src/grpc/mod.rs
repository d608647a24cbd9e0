//! `etcd grpc-proxy start`: a proxy that takes the load of many clients off a cluster.
//!
//! ```text
//!   call ─► Proxy ─┬─ keys and values ─► kv (cache, leasing) ───┐
//!                  ├─ watches ─► watch ─────────────────────────┼─► upstream ─► the cluster
//!                  ├─ keep-alives ─► renewals ──────────────────┤
//!                  ├─ members ─► cluster                        │
//!                  └─ other calls, unchanged ───────────────────┘
//! ```

mod args;
mod cache;
mod cluster;
mod connection;
mod kv;
mod leasing;
mod message;
mod metrics;
mod namespace;
mod pages;
mod renewals;
mod response;
mod session;
mod sickness;
mod start;
mod upstream;
mod watch;
mod watch_proxy;
mod window;

pub(super) use args::GrpcProxy;
pub use watch_proxy::WatchProxy;

use bytes::Bytes;
use cluster::Listing;
use keel_transport::budget::{ClientBudget, ClientShare, HeldBytes};
use keel_transport::service::Service;
use keel_transport::timing::Timing;
use keel_wire::messages::grpc_call::{RequestBody, is_grpc};
use keel_wire::messages::pb::etcdserverpb as pb;
use kv::Kv;
use message::{FramedMessages, PIECE_BYTES, read};
use metrics::Metrics;
use namespace::Namespace;
use prost::Message;
use response::UnaryResponse;
use std::convert::Infallible;
use std::rc::Rc;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use upstream::Upstream;
use watch::WatchHub;
use window::Window;

/// Maximum size of a client's request in bytes, as in etcd's proxy.
const REQUEST_MAX: usize = 4 * 1024 * 1024;

/// Streaming calls that are forwarded unchanged.
const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";
const OBSERVE: &str = "/v3electionpb.Election/Observe";

/// Also forwarded, but only without a namespace. etcd's proxy does not support it.
const RANGES: &str = "/etcdserverpb.KV/RangeStream";

/// Handles the requests of a proxy's clients.
struct Proxy {
    upstream: Rc<Upstream>,
    kv: Rc<Kv>,
    hub: Rc<WatchHub>,
    listing: Rc<Listing>,
    namespace: Namespace,
    metrics: Metrics,
    timing: Timing,
    budget: ClientBudget,
    /// A connection to this proxy at its client URL, for its health check.
    itself: Option<Upstream>,
}

/// Answers the requests of one connection.
#[derive(Clone)]
struct ProxyService {
    proxy: Rc<Proxy>,
    /// Not on the metrics port, which may lack the TLS that protects the keys.
    serves_grpc: bool,
}

impl Service for ProxyService {
    type Upgrade = Infallible;

    fn answer(
        &self,
        request: Request<RequestBody>,
    ) -> impl Future<Output = Response<Body>> + 'static {
        let proxy = Rc::clone(&self.proxy);
        let is_call = self.serves_grpc && is_grpc(request.headers());
        // A connection stops polling the calls of a client that does not read. In a task of its own, a call
        // cannot stop while it has what others wait for, such as the turn to dial. The set aborts it.
        let mut task = JoinSet::new();
        let memory = if is_call {
            let share = ClientShare::of(request.extensions());
            let call = async move { proxy.answer(request).await };
            share.admit_call(size_of_val(&call)).inspect(|_| drop(task.spawn_local(call)))
        } else {
            task.spawn_local(async move { proxy.page(&request).await });
            Ok(HeldBytes::default())
        };
        async move {
            let _memory = match memory {
                Ok(memory) => memory,
                Err(refusal) => return refusal.into_http(),
            };
            let response = task.join_next().await.and_then(Result::ok);
            response.unwrap_or_else(|| Status::unavailable("the proxy is stopping").into_http())
        }
    }
}

impl Proxy {
    /// Handles one gRPC call.
    async fn answer(&self, request: Request<RequestBody>) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let Some((service, method)) = path.strip_prefix('/').and_then(|p| p.split_once('/')) else {
            return Status::unimplemented("malformed method name").into_http();
        };
        let call = self.metrics.calls.begin(service, method, &self.timing);
        let share = ClientShare::of(request.extensions());
        let response = if path == "/etcdserverpb.Watch/Watch" {
            Ok(watch::watch(&self.hub, request.map(|body| call.receiving(body))))
        } else if path == "/etcdserverpb.Lease/LeaseKeepAlive" {
            let request = request.map(|body| call.receiving(body));
            Ok(renewals::keep_alive(&self.upstream, request, REQUEST_MAX))
        } else if path == SNAPSHOT || path == OBSERVE || path == RANGES && self.namespace.is_all() {
            self.relay(method, request.map(|body| Body::new(call.receiving(body))), &share).await
        } else {
            self.unary(method, request, &share).await
        };
        call.answered(response.unwrap_or_else(Status::into_http))
    }

    /// Forwards a streaming call unchanged.
    async fn relay(
        &self,
        method: &str,
        request: Request<Body>,
        share: &ClientShare,
    ) -> Result<Response<Body>, Status> {
        let window = self.upstream.windows.for_call(method, share).await?;
        let pool = window.pool;
        let response = Box::pin(self.upstream.send(pool, request)).await?;
        Ok(response.map(|body| window.keep_for(Body::new(body), pool.window())))
    }

    /// Handles a unary call.
    async fn unary(
        &self,
        method: &str,
        request: Request<RequestBody>,
        share: &ClientShare,
    ) -> Result<Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let message = FramedMessages::of(body, REQUEST_MAX).next().await?;
        let message = message.ok_or_else(|| Status::internal("the call has no request message"))?;
        // The connection has reserved the inflated size only for KV. Another call may keep its request for ever.
        let is_uncounted = message.len() > PIECE_BYTES && !head.uri.path().starts_with(kv::SERVICE);
        let _request = is_uncounted.then(|| share.admit_watch(2 * message.len())).transpose()?;
        let mut window = self.upstream.windows.for_call(method, share).await?;
        // Boxed, so that a call is small while it waits for its window.
        let response = Box::pin(self.respond(head.uri.path(), head.headers, message, &mut window));
        Ok(response.await?.into_http(window))
    }

    async fn respond(
        &self,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
        window: &mut Window,
    ) -> Result<UnaryResponse, Status> {
        if path == "/etcdserverpb.Cluster/MemberList"
            && let Some(members) = self.listing.members().await?
        {
            return Ok(UnaryResponse::Whole(members));
        }
        if let Some(answer) = self.kv.call(path, headers.clone(), message.clone(), window).await {
            return answer;
        }
        let answer = self.upstream.call(window.pool, path, headers, &message).await?;
        if path != "/etcdserverpb.Lease/LeaseTimeToLive" || self.namespace.is_all() {
            return Ok(answer);
        }
        // A lease may have keys outside of the namespace.
        let mut answer: pb::LeaseTimeToLiveResponse = read(answer.whole(window).await?)?;
        answer.keys.retain_mut(|key| self.namespace.leave(key));
        Ok(UnaryResponse::Whole(answer.encode_to_vec().into()))
    }
}
