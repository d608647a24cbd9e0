//! Answers the requests of peers.

mod bodies;
mod cluster;
mod lease_requests;
mod raft;
mod relay;

use super::headers::{self, PeerIdentity};
use super::input::PeerInput;
use super::leases;
use crate::api::{ServiceContext, Services, page_response, redirect};
use bodies::{JSON, RequestError, TEXT, method};
use http::{Method, Request, Response, StatusCode};
use http_body::Body as HttpBody;
use keel_core::NodeId;
use keel_transport::gate::RequestClass;
use keel_wire::messages::raft::ONE_TERM_PATH;
use keel_wire::messages::{VERSION, members};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codegen::StdError;

/// How the paths of the endless responses begin.
const STREAM_PREFIX: &str = "/raft/stream/";

/// Answers requests of peers; clones share its state.
#[derive(Clone)]
pub struct PeerServer(Arc<PeerServerState>);

struct PeerServerState {
    me: PeerIdentity,
    shared: Arc<ServiceContext>,
    /// Members of the cluster that this one is joining, known before its log names them.
    initial_peers: BTreeSet<NodeId>,
    inputs: mpsc::Sender<PeerInput>,
    /// The current date in the format of RFC 3339.
    date: Date,
    /// The version that this member reports, by which the leader decides on that of the cluster.
    version: String,
}

/// Returns the date as text.
pub type Date = Box<dyn Fn() -> String + Send + Sync>;

impl PeerServer {
    /// A server for this member's peers; their messages go to `inputs`.
    #[must_use]
    pub fn new(
        me: PeerIdentity,
        services: &Services,
        introduced: BTreeSet<NodeId>,
        inputs: mpsc::Sender<PeerInput>,
        date: Date,
    ) -> PeerServer {
        PeerServer(Arc::new(PeerServerState {
            me,
            shared: services.context(),
            initial_peers: introduced,
            inputs,
            date,
            version: VERSION.to_owned(),
        }))
    }

    /// The same server for a member that holds the cluster at an older version. It has no clone yet.
    pub(crate) fn reporting(mut self, version: Option<String>) -> PeerServer {
        if let Some(version) = version {
            Arc::get_mut(&mut self.0).expect("it has no clone").version = version;
        }
        self
    }

    /// Answers one request.
    pub async fn answer<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        let inner = &*self.0;
        let mut response = match inner.route(request).await {
            Ok(response) => response,
            Err(error) => page_response(error.status, TEXT, error.text + "\n"),
        };
        response.headers_mut().extend(inner.me.response_headers());
        headers::set_version(response.headers_mut(), &inner.version);
        response
    }
}

/// The class of a peer's request. Leases expire if their renewals wait, so those are calls.
pub(crate) fn classify<B>(request: &Request<B>) -> RequestClass {
    match request.uri().path() {
        "/raft" | ONE_TERM_PATH | super::snapshot::PATH => RequestClass::Raft,
        leases::PATH | leases::RENEWAL_PATH | leases::LOOKUP_PATH => RequestClass::Call,
        path if path.starts_with(STREAM_PREFIX) => RequestClass::Raft,
        _ => RequestClass::Page,
    }
}

impl PeerServerState {
    async fn route<B>(&self, request: Request<B>) -> Result<Response<Body>, RequestError>
    where
        B: HttpBody + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        if self.relays(request.headers()) {
            method(&request, Method::POST)?;
            return self.relay(request).await;
        }
        let path = request.uri().path().to_owned();
        if let Some(rest) = path.strip_prefix(STREAM_PREFIX) {
            method(&request, Method::GET)?;
            return self.stream(request.headers(), rest).await;
        }
        if let Some(id) = path.strip_prefix("/members/promote/") {
            method(&request, Method::POST)?;
            return self.promote(request.headers(), id).await;
        }
        match path.as_str() {
            "/raft" | ONE_TERM_PATH => {
                method(&request, Method::POST)?;
                self.message(request).await
            }
            super::snapshot::PATH => {
                method(&request, Method::POST)?;
                self.receive_snapshot(request).await
            }
            "/raft/probing" => {
                let now = (self.date)();
                Ok(page_response(
                    StatusCode::OK,
                    JSON,
                    format!("{{\"OK\":true,\"Now\":\"{now}\"}}\n"),
                ))
            }
            "/members" => {
                method(&request, Method::GET)?;
                let cluster = &self.shared.handle.latest().cluster;
                if cluster.members.is_empty() {
                    // etcd would ask no other peer, and a wiped member would then start under its old id.
                    let status = StatusCode::SERVICE_UNAVAILABLE;
                    return Err(RequestError::new(status, "the member has no log yet"));
                }
                Ok(page_response(StatusCode::OK, JSON, members::list(cluster) + "\n"))
            }
            super::corruption::PATH => {
                method(&request, Method::GET)?;
                self.hash_kv(request).await
            }
            leases::RENEWAL_PATH => {
                method(&request, Method::POST)?;
                self.keep_alive(request).await
            }
            leases::PATH => {
                method(&request, Method::POST)?;
                self.keep_all_alive(request).await
            }
            leases::LOOKUP_PATH => {
                method(&request, Method::POST)?;
                self.time_to_live(request).await
            }
            "/downgrade/enabled" => {
                method(&request, Method::GET)?;
                self.downgrade_enabled().await
            }
            "/version" => {
                method(&request, Method::GET)?;
                let mut response = self.shared.version_page(&self.version);
                headers::offer_native_transfer(response.headers_mut());
                Ok(response)
            }
            _ => redirect(&request)
                .ok_or_else(|| RequestError::new(StatusCode::NOT_FOUND, "404 page not found")),
        }
    }

    fn is_removed(&self, id: NodeId) -> bool {
        self.shared.handle.latest().cluster.removed.contains(&id)
    }

    fn is_member(&self, id: NodeId) -> bool {
        let members = &self.shared.handle.latest().cluster.members;
        members.contains_key(&id)
            || !members.contains_key(&self.me.member) && self.initial_peers.contains(&id)
    }

    /// Checks that the sender belongs to this cluster. If its id is unknown, its peer URLs are
    /// passed on, so that this member can respond to it: without responses a leader that is new to
    /// this member could not send it the log that names that leader.
    async fn admit(&self, headers: &http::HeaderMap) -> Result<(), RequestError> {
        self.me.admit(headers)?;
        let stranger = |id: &NodeId| !self.is_member(*id) && !self.is_removed(*id);
        let Some(peer) = headers::sender_id(headers).filter(stranger) else { return Ok(()) };
        match headers::peer_urls(headers) {
            urls if urls.is_empty() => Ok(()),
            urls => self.send_to_driver(PeerInput::UnknownPeer { peer, urls }).await,
        }
    }

    async fn send_to_driver(&self, input: PeerInput) -> Result<(), RequestError> {
        let sent = self.inputs.send(input).await;
        sent.map_err(|_| RequestError::new(StatusCode::SERVICE_UNAVAILABLE, "server is stopping"))
    }
}
