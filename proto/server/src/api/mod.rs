//! etcd's gRPC services, their JSON gateway and the HTTP pages, for every runtime.
//!
//! A request's path selects a method of a service, whose trait is generated from the schema.
//! Requests that are not gRPC are for the gateway or a page.

mod access;
mod auth;
mod cleanup;
mod cluster;
pub mod debug_vars;
mod downgrade;
mod election;
mod event_source;
mod gateway;
mod health;
mod identity;
mod keep_alive_call;
mod keep_alives;
mod key_queue;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod open_streams;
mod open_watches;
mod pages;
mod pieces;
mod range_stream;
mod redirect;
mod resume;
pub mod shadow;
mod size_limits;
mod slow_requests;
mod span_attributes;
mod splice;
mod top;
mod unary;
mod version_source;
mod watch;

pub use access::Access;
pub(crate) use gateway::WebSocketCall;
pub(crate) use identity::CallerIdentity;
pub use keel_transport::OverTls;
pub(crate) use pages::StartupPages;
pub(crate) use paths::page_response;
pub use paths::redirect;
pub(crate) use redirect::{ConnectionRedirects, RedirectMode, Redirection};

use crate::admission::Admission;
use crate::identity::Authentication;
use crate::node::LeaderClient;
use crate::node::handle::Handle;
use crate::node::hub::HubHandle;
use crate::rpcs::{self, Kind, RPCS, Rpc};
use crate::telemetry::audit::{AuditLog, CallRecord, CallRecorder, ClientInfo};
use crate::telemetry::autopilot::AutopilotStatus;
use crate::telemetry::metrics::{Call, Metrics};
use crate::telemetry::spans::{Span, Spans};
use crate::telemetry::timing::Timing;
use crate::telemetry::top::CallCounts;
use bytes::Bytes;
use cleanup::Cleanups;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Body as HttpBody;
use http_body_util::BodyExt;
use keel_core::{Instant, Refusal, Term, View};
use keel_host::{AnyTime, Host, Logger};
use keel_transport::frequent::ENCODING;
use keel_transport::gate::RequestClass;
use keel_transport::paths;
use keel_wire::messages::grpc_call::{GrpcCall, GrpcResponse, is_grpc};
use keel_wire::messages::refusal;
use keel_wire::messages::wire::{etcdserverpb as pb, tree};
use open_streams::OpenStreams;
use pieces::LargeResponse;
use redirect::{CallHead, mark_refusal};
use shadow::Shadow;
use size_limits::{SizeLimit, SizeLimitLog};
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::StdError;

pub use keel_wire::messages::grpc_call::RequestBody;
pub use keel_wire::messages::{CLUSTER_VERSION, VERSION};

/// Bytes of a message that are accepted on top of the largest request.
const GRPC_OVERHEAD: usize = 512 * 1024;

/// Bytes of an unwanted body that are read before the response, as many as in Go's server.
const UNREAD_MAX: u64 = 256 * 1024;

/// How the messages of a call's response may be compressed.
const ACCEPTED: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// What the services know about the member, apart from its state.
#[derive(Clone, Debug)]
pub struct MemberInfo {
    /// The cluster's id.
    pub cluster_id: u64,
    /// The member's id.
    pub member_id: u64,
    /// etcd's `--max-request-bytes`.
    pub request_bytes: usize,
    /// etcd's `--max-txn-ops`.
    pub txn_ops: usize,
    /// etcd's `--quota-backend-bytes`, resolved.
    pub quota_bytes: i64,
    /// Who may access the HTTP pages.
    pub access: Access,
    /// How users authenticate.
    pub authentication: Authentication,
    /// Forwards requests to the leader.
    pub leader: LeaderClient,
    /// The runtime's clock, with the thresholds for slow requests.
    pub timing: Timing,
    /// The source of trace spans.
    pub spans: Spans,
    /// The log, for clients that were refused.
    pub logger: Logger,
    /// The audit log.
    pub audit: AuditLog,
    /// What clients do, while somebody looks.
    pub counts: CallCounts,
}

/// All services for clients; clones share them.
#[derive(Clone, Debug)]
pub struct Services {
    context: Arc<ServiceContext>,
    recorder: Arc<CallRecorder>,
    /// Who makes the calls, for the audit log.
    client: Arc<ClientInfo>,
}

/// The records of a call that has begun.
struct BegunCall {
    done: Call,
    span: Span,
    record: CallRecord,
    begun: Instant,
}

/// The common context of all services.
#[derive(Clone, Debug)]
pub(crate) struct ServiceContext {
    pub(crate) handle: Handle,
    pub(crate) hub: HubHandle,
    pub(crate) info: Arc<MemberInfo>,
    pub(crate) metrics: Metrics,
    open_streams: Arc<OpenStreams>,
    cleanups: Cleanups,
    /// That of the shard, once the services run on one.
    clock: Option<AnyTime>,
    pub(crate) admission: Admission,
    redirection: Arc<Redirection>,
    size_limit_log: Arc<SizeLimitLog>,
    /// What the autopilot shows, if there is one.
    autopilot: Option<AutopilotStatus>,
    shadow: Option<Shadow>,
}

impl Services {
    /// Services over the handle to the node and that to a shard's watch hub.
    #[must_use]
    pub fn new(
        handle: Handle,
        hub: HubHandle,
        info: Arc<MemberInfo>,
        metrics: Metrics,
    ) -> Services {
        let (leaderless, cleanups) = (Arc::default(), Cleanups::none());
        Services::of(ServiceContext {
            handle,
            hub,
            info,
            metrics,
            open_streams: leaderless,
            cleanups,
            clock: None,
            admission: Admission::default(),
            redirection: Arc::default(),
            size_limit_log: Arc::default(),
            autopilot: None,
            shadow: None,
        })
    }

    /// The same services, for clients that share the member with those of other shards.
    pub(crate) fn with_admission(&self, admission: Admission) -> Services {
        Services::of(ServiceContext { admission, ..ServiceContext::clone(&self.context) })
    }

    /// The same services, which may redirect clients while the member is sick.
    pub(crate) fn with_redirection(&self, redirection: Arc<Redirection>) -> Services {
        Services::of(ServiceContext { redirection, ..ServiceContext::clone(&self.context) })
    }

    /// The same services, which also show what an autopilot does.
    pub(crate) fn with_autopilot(&self, autopilot: Option<AutopilotStatus>) -> Services {
        Services::of(ServiceContext { autopilot, ..ServiceContext::clone(&self.context) })
    }

    /// The same services, which refuse all calls until a shadow is promoted.
    pub(crate) fn with_shadow(&self, shadow: Option<Shadow>) -> Services {
        Services::of(ServiceContext { shadow, ..ServiceContext::clone(&self.context) })
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.context.admission
    }

    fn of(context: ServiceContext) -> Services {
        let MemberInfo { audit, counts, timing, .. } = MemberInfo::clone(&context.info);
        let recorder = Arc::new(CallRecorder { audit, counts, timing });
        Services { context: Arc::new(context), recorder, client: Arc::default() }
    }

    /// The same services for the calls of one client.
    #[must_use]
    pub fn for_client(&self, client: Arc<ClientInfo>) -> Services {
        Services {
            context: Arc::clone(&self.context),
            recorder: Arc::clone(&self.recorder),
            client,
        }
    }

    /// The same services for the clients of one of `shards` shards, on whose thread this is called.
    /// With several shards, linearizable reads are batched. With a single one a read wakes no other
    /// thread, and batching would only delay it by two turns of the executor.
    #[must_use]
    pub fn on_shard<H: Host>(&self, host: &H, shards: NonZeroUsize) -> Services {
        let mut context = ServiceContext::clone(&self.context);
        context.cleanups = Cleanups::run_by(host);
        context.clock = Some(AnyTime::of(host.time().clone()));
        context.admission = context.admission.on_shard(host);
        if shards.get() > 1 {
            context.handle = context.handle.with_batched_reads(host);
            context.metrics = context.metrics.on_shard();
        }
        Services::of(context)
    }

    /// The common context of all services.
    pub(crate) fn context(&self) -> Arc<ServiceContext> {
        Arc::clone(&self.context)
    }

    /// Checks whether the member knows a leader: to be called every election timeout. Streams of
    /// clients that require a leader end after too long without one.
    pub(crate) fn look_for_leader(&self) {
        let context = &self.context;
        context.open_streams.record_leader_check(context.check_leader());
    }

    pub(crate) fn hub(&self) -> &HubHandle {
        &self.context.hub
    }

    /// Does what is due for admission, and keeps the shard's hub from holding an old state.
    pub(crate) fn tick(&self, now: Instant) {
        self.context.admission.tick(now);
        self.context.hub.advance();
    }

    /// Ends all clients' streams because the member stops, so that they continue at another one.
    pub(crate) fn end_streams(&self) {
        self.context.open_streams.stop();
    }

    /// Waits until calls have deleted the keys that they wrote, even if their clients have gone.
    pub(crate) async fn wait_for_cleanups(&self) {
        self.context.cleanups.wait_for_calls().await;
    }

    /// The newest applied state.
    #[must_use]
    pub fn view(&self) -> keel_core::View {
        self.context.handle.latest()
    }

    /// The counters of bytes received from clients and sent to them.
    #[must_use]
    pub fn traffic(&self) -> (prometheus::IntCounter, prometheus::IntCounter) {
        self.context.metrics.traffic()
    }

    /// The member's metrics.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.context.metrics
    }

    /// Answers a request at a listener for pages only, without any access check.
    pub(crate) async fn answer_without_access_check<B>(
        &self,
        request: Request<B>,
    ) -> Response<Body> {
        self.context.page_without_access_check(&request).await
    }

    /// Answers a request: gRPC by its content type, otherwise a JSON call or a page.
    pub async fn answer(&self, request: Request<RequestBody>) -> Response<Body> {
        let context = &self.context;
        if is_grpc(request.headers()) {
            self.call(request).await
        } else if context.info.access.gateway && gateway::is_gateway_path(request.uri().path()) {
            self.json_call(request).await
        } else {
            self.page(request).await
        }
    }

    /// Makes a JSON call. Boxed here, like [`page`](Services::page), so that no runtime compiles it again.
    fn json_call(
        &self,
        request: Request<RequestBody>,
    ) -> Pin<Box<dyn Future<Output = Response<Body>> + '_>> {
        Box::pin(gateway::answer(self, request))
    }

    fn page(
        &self,
        request: Request<RequestBody>,
    ) -> Pin<Box<dyn Future<Output = Response<Body>> + '_>> {
        Box::pin(async {
            let (head, body) = request.into_parts();
            drain_body(body).await;
            self.context.page(&Request::from_parts(head, ())).await
        })
    }

    /// Begins the records of a call: counters, trace span and audit log.
    fn begin<B>(
        &self,
        rpc: Option<usize>,
        request: &Request<B>,
        client: &Arc<ClientInfo>,
    ) -> BegunCall {
        let begun = self.context.info.timing.now();
        let record = CallRecord::begin(rpc, &self.recorder, client, begun);
        record.note_observer(request.headers());
        let ServiceContext { info, metrics, .. } = &*self.context;
        let timing = &info.timing;
        let span = info.spans.call(request);
        let done =
            metrics.begin_at(rpc, timing).with_span(span.observer()).with_record(record.observer());
        BegunCall { done, span, record, begun }
    }

    /// Makes one gRPC call, from a client or from the gateway.
    async fn call(&self, mut request: Request<RequestBody>) -> Response<Body> {
        let context = &self.context;
        match_request_encoding(request.headers_mut());
        let path = request.uri().path();
        if path.strip_prefix('/').and_then(|path| path.split_once('/')).is_none() {
            return Status::unimplemented("malformed method name").into_http();
        }
        let rpc = rpcs::find_by_path(path);
        let BegunCall { done, span, record, begun } = self.begin(rpc, &request, &self.client);
        if span.is_recorded() {
            request.extensions_mut().insert(span);
        }
        if record.is_active() {
            request.extensions_mut().insert(record);
        }
        let method = rpc.map(|at| (RPCS[at].service, RPCS[at].name));
        let is_spliced = matches!(method, Some((rpcs::WATCH, _) | (rpcs::ELECTION, "Observe")));
        let has_lists = matches!(
            method,
            Some((rpcs::KV, _) | (rpcs::LEASE, "LeaseLeases" | "LeaseTimeToLive"))
        );
        let large = (is_spliced || has_lists).then(LargeResponse::default);
        if let Some(large) = &large {
            request.extensions_mut().insert(large.clone());
        }
        let timing = &context.info.timing;
        let head = rpc.map(|at| CallHead::of(&RPCS[at], &request));
        let checked = match head {
            Some(head) => {
                head.protect_maintenance();
                context.admit_call(head.rpc, &request, head.always_needs_quorum(), &[])
            }
            None => context.check_call(&request, None),
        };
        let stream_refusal = head.and_then(|head| context.stream_refusal(head));
        let is_resumable_login =
            method == Some((rpcs::AUTH, "Authenticate")) && redirect::fails_over(request.headers());
        let response = match checked.and_then(|()| dispatch(context, rpc, request)) {
            Ok(response) if is_resumable_login => context.keep_login_resumable(response.await),
            Ok(response) => mark_refusal(response.await, stream_refusal),
            Err(status) => {
                done.end(&status);
                return mark_refusal(status.into_http(), stream_refusal);
            }
        };
        // The service `KV` reports its own calls, with more details.
        if let Some(path) = done.unary().filter(|path| !path.starts_with("/etcdserverpb.KV/")) {
            timing.request(path, timing.since(begun), || None);
        }
        done.answered(match large {
            Some(large) if is_spliced => large.splice(to_etcd_error(context, response)),
            Some(large) => large.complete(to_etcd_error(context, response)),
            None => to_etcd_error(context, response),
        })
    }
}

/// The class of a client's request: those of the JSON gateway are calls, too.
pub(crate) fn classify(request: &Request<RequestBody>) -> RequestClass {
    match gateway::is_gateway_path(request.uri().path()) {
        true => RequestClass::Call,
        false => RequestClass::by_content_type(request),
    }
}

/// Passes a call to the method at this position in the table. This is no `async` function, which each
/// runtime would compile again, and with it all services.
fn dispatch(
    context: &Arc<ServiceContext>,
    rpc: Option<usize>,
    request: Request<RequestBody>,
) -> Result<GrpcResponse, Status> {
    let Some(rpc) = rpc.map(|at| &RPCS[at]) else { return Err(unknown(request.uri().path())) };
    let dispatch = match rpc.service {
        rpcs::AUTH => pb::AuthService::dispatch,
        rpcs::CLUSTER => pb::ClusterService::dispatch,
        rpcs::KV => pb::KvService::dispatch,
        rpcs::LEASE => pb::LeaseService::dispatch,
        rpcs::MAINTENANCE => pb::MaintenanceService::dispatch,
        rpcs::WATCH => pb::WatchService::dispatch,
        rpcs::HEALTH => tree::health::HealthService::dispatch,
        rpcs::LOAD => tree::keelpb::LoadService::dispatch,
        rpcs::ELECTION => tree::v3electionpb::ElectionService::dispatch,
        rpcs::LOCK => tree::v3lockpb::LockService::dispatch,
        other => unreachable!("the table has no service {other}"),
    };
    let call = GrpcCall { request, message_max: context.info.request_bytes + GRPC_OVERHEAD };
    Ok(dispatch(Arc::clone(context), rpc.name, call).expect("the table agrees with the schema"))
}

/// grpc-go's error for a path that names no method.
fn unknown(path: &str) -> Status {
    let (service, method) = path[1..].split_once('/').unwrap_or_default();
    Status::unimplemented(match RPCS.iter().any(|rpc| rpc.service == service) {
        true => format!("unknown method {method} for service {service}"),
        false => format!("unknown service {service}"),
    })
}

/// Compresses the response only if the request is compressed, as in etcd: clients always offer
/// compression, and most prefer a faster response.
fn match_request_encoding(headers: &mut HeaderMap) {
    match headers.get(ENCODING).cloned() {
        Some(encoding) => headers.insert(ACCEPTED, encoding),
        None => headers.remove(ACCEPTED),
    };
}

/// Replaces the library's error for a message over the limit by that of grpc-go, whose code and
/// text differ.
fn to_etcd_error(context: &ServiceContext, response: Response<Body>) -> Response<Body> {
    let Some(status) = Status::from_header_map(response.headers()) else { return response };
    let numbers = status
        .message()
        .strip_prefix("Error, decoded message length too large: found ")
        .and_then(|rest| rest.strip_suffix(" bytes"))
        .and_then(|rest| rest.split_once(" bytes, the limit is: "));
    let Some((found, limit)) = numbers else { return response };
    context.log_exceeded(SizeLimit::RequestBytes);
    let text = format!("grpc: received message larger than max ({found} vs. {limit})");
    Status::resource_exhausted(text).into_http()
}

impl ServiceContext {
    /// All checks before a known method. Redirection comes first, since clients do not repeat a write after the
    /// other errors.
    fn admit_call<B>(
        &self,
        rpc: &Rpc,
        request: &Request<B>,
        needs_quorum: bool,
        message: &[u8],
    ) -> Result<(), Status> {
        let checked = self
            .check_call(request, Some(rpc.kind == Kind::Unary))
            .and_then(|()| self.refuse_if_damaged(rpc));
        if needs_quorum || checked.is_err() && rpc.service == rpcs::KV {
            self.redirect(CallHead::of(rpc, request), message)?;
        }
        checked
    }

    /// etcd's checks before any method, in its order. `unary` is `None` for an unknown one.
    fn check_call<B>(&self, request: &Request<B>, unary: Option<bool>) -> Result<(), Status> {
        let headers = request.headers();
        if self.shadow().is_some()
            || self.handle.is_learner() && !serves_as_learner(request.uri().path())
        {
            return Err(refusal::BadRequest::NotForLearners.into());
        }
        let version = headers.get(redirect::CLIENT_VERSION).map(HeaderValue::to_str).transpose();
        let version = version.map_err(|_| refusal::BadRequest::InvalidClientApiVersion)?;
        if let Some(unary) = unary {
            self.metrics.client(version, unary);
        }
        match self.lacks_required_leader(headers, unary == Some(false)) {
            true => Err(refusal::status(Refusal::NoLeader)),
            false => Ok(()),
        }
    }

    fn lacks_required_leader(&self, headers: &HeaderMap, is_stream: bool) -> bool {
        let comes_back =
            || is_stream && redirect::fails_over(headers) && self.open_streams.readmits();
        headers.get("hasleader").is_some_and(|value| value == "true")
            && !self.reaches_leader()
            && self.open_streams.is_past_grace()
            && !comes_back()
    }

    /// A response's header at a revision, with the view's term.
    pub(crate) fn header_at(&self, view: &View, revision: i64) -> Option<pb::ResponseHeader> {
        self.header_in(view.term, revision)
    }

    /// A response's header at a revision, with the node's current term, as in etcd.
    pub(crate) fn header_now(&self, revision: i64) -> Option<pb::ResponseHeader> {
        self.header_in(self.handle.status().term, revision)
    }

    fn header_in(&self, term: Term, revision: i64) -> Option<pb::ResponseHeader> {
        let MemberInfo { cluster_id, member_id, .. } = *self.info;
        Some(pb::ResponseHeader { cluster_id, member_id, revision, raft_term: term.0 })
    }

    /// A response's header for the current state.
    pub(crate) fn header(&self) -> Option<pb::ResponseHeader> {
        let view = self.handle.latest();
        self.header_at(&view, view.kv.revision())
    }
}

/// Whether a learner serves the method of this path.
fn serves_as_learner(path: &str) -> bool {
    rpcs::find_by_path(path).is_some_and(|at| RPCS[at].by_learners)
}

/// Reads a short body that is not needed: a client that is still sending when the server closes the
/// connection gets an error and may lose the response. A body without a known end is not read.
async fn drain_body<B: HttpBody<Data = Bytes, Error: Into<StdError>>>(body: B) {
    if body.size_hint().upper().is_some_and(|len| len <= UNREAD_MAX) {
        let _ = body.collect().await;
    }
}
