//! Forwards requests to the leader until there is a response or they time out.

use super::SharedRoutes;
use super::keep_alives::KeepAliveBatch;
use crate::Handle;
use crate::node::{LeaderCall, LeaderRequest, LeaderResponse, ReplyTo};
use crate::peer::headers::{PeerIdentity, ask_to_relay};
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, StatusCode};
use keel_core::{NodeId, Refusal};
use keel_host::http1::{Connection, full, read_response_body};
use keel_host::{Host, Time};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// The pause between two attempts, as in etcd.
const PAUSE: Duration = Duration::from_millis(50);
/// The response about leases of a member that does not lead.
const NOT_PRIMARY: &[u8] = b"not a primary lessor";
/// The largest response, in bytes. It may have all keys of a lease, so it is what gRPC can pass on.
const ANSWER_MAX: usize = i32::MAX as usize;
/// The page with the remaining time of a lease, and the most requests for it at once. Each takes a descriptor here
/// and at the leader, and a client can ask thousands of times over one connection.
const LOOKUP_PAGE: &str = "/leases/internal";
const LOOKUPS_MAX: usize = 32;

/// Forwards the requests of services, each with this timeout.
pub async fn serve_leader_calls<H: Host>(
    host: H,
    me: PeerIdentity,
    handle: Handle,
    asks: mpsc::Receiver<LeaderCall>,
    patience: Duration,
) {
    route_leader_calls(host, me, handle, asks, patience, SharedRoutes::default()).await;
}

/// The same, to where the autopilot finds the leader.
pub(in crate::member) async fn route_leader_calls<H: Host>(
    host: H,
    me: PeerIdentity,
    handle: Handle,
    mut asks: mpsc::Receiver<LeaderCall>,
    patience: Duration,
    routes: SharedRoutes,
) {
    let asker = Rc::new(LeaderRequester {
        host: host.clone(),
        me,
        handle,
        routes,
        request_timeout: patience,
        idle: RefCell::default(),
        lookups: Semaphore::new(LOOKUPS_MAX),
        renewals: KeepAliveBatch::default(),
    });
    while let Some(LeaderCall { request: what, reply_to: answer }) = asks.recv().await {
        match what {
            LeaderRequest::Page { path, body } => {
                asker.clone().ask_page(PageRequest::new(path, body), answer)
            }
            LeaderRequest::Renew(lease) => asker.renew(lease, answer),
            LeaderRequest::Promote(learner, token) => {
                asker.clone().ask_page(PageRequest::promotion(learner, token), answer);
            }
        }
    }
}

/// A POST to one of the leader's pages.
pub(super) struct PageRequest {
    path: String,
    body: Bytes,
    /// The token of the client on whose behalf it is sent.
    token: Option<HeaderValue>,
    /// Whether a response calls for another attempt.
    is_retried: fn(StatusCode, &[u8]) -> bool,
}

impl PageRequest {
    /// A request that is retried while the member asked does not lead, is not certain of it yet, or is starting.
    pub(super) fn new(path: impl Into<String>, body: Bytes) -> PageRequest {
        let is_retried = |status, body: &[u8]| {
            status == StatusCode::SERVICE_UNAVAILABLE || body.trim_ascii() == NOT_PRIMARY
        };
        PageRequest { path: path.into(), body, token: None, is_retried }
    }

    /// A leader gives no reason for most errors of a promotion, so all those are retried, as in etcd.
    fn promotion(learner: NodeId, token: Option<HeaderValue>) -> PageRequest {
        let path = format!("/members/promote/{}", learner.0);
        let is_retried = |status: StatusCode, _: &[u8]| status.is_server_error();
        PageRequest { path, body: Bytes::new(), token, is_retried }
    }
}

/// What all requests have in common.
pub(super) struct LeaderRequester<H> {
    pub(super) host: H,
    pub(super) me: PeerIdentity,
    pub(super) handle: Handle,
    routes: SharedRoutes,
    request_timeout: Duration,
    /// Idle connections, by URL.
    idle: RefCell<BTreeMap<String, Vec<Connection>>>,
    lookups: Semaphore,
    pub(super) renewals: KeepAliveBatch,
}

impl<H: Host> LeaderRequester<H> {
    /// Posts a request to a page of the leader, in a task of its own.
    pub(super) fn ask_page(self: Rc<Self>, request: PageRequest, answer: ReplyTo) {
        let host = self.host.clone();
        host.spawn(async move {
            let asked = async {
                let _permit = match request.path.as_str() {
                    LOOKUP_PAGE => self.lookups.acquire().await.ok(),
                    _ => None,
                };
                loop {
                    let response = self.once(&request).await;
                    if let Some(LeaderResponse::Page(..)) = &response {
                        return response;
                    }
                    // A new leader may not be certain of it yet, not even this member: then the
                    // service tries its own node next, and comes back if that refuses.
                    self.host.time().sleep(PAUSE).await;
                    if response.is_some() {
                        return response;
                    }
                }
            };
            let response = self.host.time().within(self.request_timeout, asked).await;
            let response =
                response.ok().flatten().ok_or_else(|| match self.handle.status().leader {
                    NodeId::NONE => Refusal::NoLeader,
                    _ => Refusal::Timeout,
                });
            // The client may have gone since.
            let _ = answer.send(response);
        });
    }

    /// One attempt at all URLs of the current leader, or of the relay to it.
    async fn once(&self, request: &PageRequest) -> Option<LeaderResponse> {
        let leader = self.upstream();
        if leader == NodeId::NONE {
            return None;
        }
        if leader == self.me.member {
            return Some(LeaderResponse::SelfIsLeader);
        }
        for url in &self.urls(leader)? {
            match self.while_it_leads(leader, self.ask(leader, url, request)).await {
                Ok((status, body)) if (request.is_retried)(status, &body) => {}
                Ok((status, body)) => return Some(LeaderResponse::Page(status, body)),
                Err(_) => {}
            }
        }
        None
    }

    /// Where to dial a member, if it is listed.
    pub(super) fn urls(&self, peer: NodeId) -> Option<Vec<String>> {
        Some(self.routes.urls(peer, &self.handle.latest().cluster.members.get(&peer)?.peer_urls))
    }

    pub(super) fn upstream(&self) -> NodeId {
        self.handle.relay().unwrap_or_else(|| self.handle.status().leader)
    }

    /// Waits for a response for as long as this member follows the leader or relay that was asked: one that
    /// is stalled or cut off never responds, but its successor does.
    pub(super) async fn while_it_leads<T>(
        &self,
        leader: NodeId,
        answer: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let deposed = async {
            while self.upstream() == leader {
                self.host.time().sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            answer = answer => answer,
            () = deposed => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    pub(super) async fn ask(
        &self,
        leader: NodeId,
        url: &str,
        request: &PageRequest,
    ) -> io::Result<(StatusCode, Bytes)> {
        let mut connection = match self.take_idle_connection(url) {
            Some(connection) => connection,
            None => Connection::open(&self.host, url).await?,
        };
        let PageRequest { path, body, token, .. } = request;
        let mut headers = self.me.request_headers(leader);
        if self.handle.relay() == Some(leader) {
            ask_to_relay(&mut headers);
        }
        headers.extend(token.clone().map(|token| (AUTHORIZATION, token)));
        let response = connection.send(Method::POST, path, headers, full(body.clone())).await?;
        let status = response.status();
        let body = read_response_body(response, ANSWER_MAX).await?;
        self.idle.borrow_mut().entry(url.to_owned()).or_default().push(connection);
        Ok((status, body))
    }

    /// An idle connection that is still open.
    fn take_idle_connection(&self, url: &str) -> Option<Connection> {
        let mut idle = self.idle.borrow_mut();
        let idle = idle.get_mut(url)?;
        while let Some(connection) = idle.pop() {
            if connection.is_open() {
                return Some(connection);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_about_a_lease_goes_on_until_a_leader_has_decided() {
        let request = PageRequest::new(LOOKUP_PAGE, Bytes::new());
        for (status, body, is_retried) in [
            (StatusCode::OK, "", false),
            (StatusCode::NOT_FOUND, "lease not found\n", false),
            (StatusCode::BAD_REQUEST, "not a primary lessor\n", true),
            // The leader was killed, and its next process has opened the peer port before the election.
            (StatusCode::SERVICE_UNAVAILABLE, "the member has no log yet\n", true),
        ] {
            assert_eq!((request.is_retried)(status, body.as_bytes()), is_retried, "{body}");
        }
    }
}
