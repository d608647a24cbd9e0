//! `etcd grpc-proxy start`: a proxy that takes the load of many clients off a cluster.
//!
//! ```text
//!   call ─► Proxy ─┬─ keys and values ─► kv (cache, leasing) ───┐
//!                  ├─ watches ─► watch ─► feeds ────────────────┼─► upstream ─► the cluster
//!                  ├─ keep-alives ─► renewals ──────────────────┤
//!                  ├─ members ─► cluster                        │
//!                  └─ other calls, unchanged ───────────────────┘
//! ```

mod args;
mod cache;
mod client_stream;
mod cluster;
mod connection;
mod feeds;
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
mod watcher;

pub(super) use args::GrpcProxy;
pub use watch_proxy::WatchProxy;

use bytes::Bytes;
use cluster::Listing;
use connection::Pool;
use feeds::Feeds;
use keel_server::api::RequestBody;
use keel_server::{ClientBudget, ClientShare, Timing};
use keel_wire::messages::grpc_call::is_grpc;
use keel_wire::messages::pb::etcdserverpb as pb;
use kv::Kv;
use message::{FramedMessages, read};
use metrics::Metrics;
use namespace::Namespace;
use prost::Message;
use response::{UnaryResponse, relayed, reserve_window};
use std::rc::Rc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use upstream::Upstream;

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
    feeds: Rc<Feeds>,
    listing: Rc<Listing>,
    namespace: Namespace,
    metrics: Metrics,
    timing: Timing,
    budget: ClientBudget,
    /// A connection to this proxy at its client URL, for its health check.
    itself: Option<Upstream>,
}

impl Proxy {
    /// Handles one request.
    async fn answer(&self, request: Request<RequestBody>) -> Response<Body> {
        if !is_grpc(request.headers()) {
            return self.page(&request).await;
        }
        let path = request.uri().path().to_owned();
        let Some((service, method)) = path.strip_prefix('/').and_then(|p| p.split_once('/')) else {
            return Status::unimplemented("malformed method name").into_http();
        };
        let call = self.metrics.calls.begin(service, method, &self.timing);
        let share = ClientShare::of(request.extensions());
        let response = if path == "/etcdserverpb.Watch/Watch" {
            watch::watch(&self.feeds, request.map(|body| call.receiving(body)), REQUEST_MAX)
        } else if path == "/etcdserverpb.Lease/LeaseKeepAlive" {
            let request = request.map(|body| call.receiving(body));
            renewals::keep_alive(&self.upstream, request, REQUEST_MAX)
        } else if path == SNAPSHOT || path == OBSERVE || path == RANGES && self.namespace.is_all() {
            // An election has many observers, and little to tell them.
            let pool = if path == OBSERVE { Pool::Watches } else { Pool::Calls };
            let request = request.map(|body| Body::new(call.receiving(body)));
            let sent = self.upstream.send(pool, request).await;
            sent.map_or_else(Status::into_http, |response| {
                response.map(|it| relayed(it, pool, &share))
            })
        } else {
            let (head, body) = request.into_parts();
            self.unary(&path, head.headers, body, &share).await.unwrap_or_else(Status::into_http)
        };
        call.answered(response)
    }

    /// Handles a unary call.
    async fn unary(
        &self,
        path: &str,
        headers: HeaderMap,
        body: RequestBody,
        share: &ClientShare,
    ) -> Result<Response<Body>, Status> {
        let mut asked = FramedMessages::of(body, REQUEST_MAX);
        let (is_packed, message) = (asked.is_next_packed().await?, asked.next().await?);
        let message = message.ok_or_else(|| Status::internal("the call has no request message"))?;
        drop(asked);
        // The connection has counted only what has arrived. A copy is sent on.
        let _unpacked = share.hold(if is_packed { 2 * message.len() } else { 0 });
        if is_packed {
            share.check_limit()?;
        }
        let window = reserve_window(share, path, &message).await?;
        // A list would wait for the windows of its own connection, which wait for room themselves.
        let for_whole = if window.is_some() { &share.second() } else { share };
        self.respond(path, headers, message, for_whole).await?.into_http(share, window)
    }

    async fn respond(
        &self,
        path: &str,
        headers: HeaderMap,
        message: Bytes,
        share: &ClientShare,
    ) -> Result<UnaryResponse, Status> {
        if path == "/etcdserverpb.Cluster/MemberList"
            && let Some(members) = self.listing.members().await?
        {
            return Ok(UnaryResponse::Whole(members));
        }
        if path == "/etcdserverpb.Lease/LeaseTimeToLive" {
            return self.time_to_live(path, headers, &message).await.map(UnaryResponse::Whole);
        }
        match self.kv.call(path, headers.clone(), message.clone(), share).await {
            Some(answer) => answer,
            None => self.upstream.call(path, headers, &message).await,
        }
    }

    /// Removes the namespace from a lease's keys, and drops the keys outside of it.
    async fn time_to_live(
        &self,
        path: &str,
        headers: HeaderMap,
        message: &[u8],
    ) -> Result<Bytes, Status> {
        let answer = self.upstream.ask(path, headers, message).await?;
        if self.namespace.is_all() {
            return Ok(answer);
        }
        let mut answer: pb::LeaseTimeToLiveResponse = read(answer)?;
        answer.keys.retain_mut(|key| self.namespace.leave(key));
        Ok(answer.encode_to_vec().into())
    }
}
