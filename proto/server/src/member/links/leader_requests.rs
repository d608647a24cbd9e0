//! Forwards requests to the leader until there is a response or they time out.

use super::SharedRoutes;
use super::keep_alives::KeepAliveBatch;
use super::leader_pool::{Lane, LaneKind, LeaderPool};
use crate::Handle;
use crate::node::{LeaderCall, LeaderRequest, LeaderResponse, ReplyTo};
use crate::peer::headers::{PeerIdentity, ask_to_relay};
use crate::peer::leases;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, StatusCode};
use keel_core::{Instant, NodeId, Refusal};
use keel_host::http1::{Connection, full, read_response_body};
use keel_host::{Host, Time};
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, mpsc};

/// The pause between two attempts, as in etcd.
pub(super) const PAUSE: Duration = Duration::from_millis(50);
/// The response about leases of a member that does not lead.
const NOT_PRIMARY: &[u8] = b"not a primary lessor";
/// The largest response, in bytes. It may have all keys of a lease, so it is what gRPC can pass on.
const ANSWER_MAX: usize = i32::MAX as usize;

/// Forwards the requests of services, each with this timeout.
pub async fn serve_leader_calls<H: Host>(
    host: H,
    me: PeerIdentity,
    handle: Handle,
    asks: mpsc::Receiver<LeaderCall>,
    patience: Duration,
) {
    route_leader_calls(host, me, handle, asks, patience, SharedRoutes::default(), None).await;
}

/// The same, to where the autopilot finds the leader, and within a limit of file descriptors.
pub(in crate::member) async fn route_leader_calls<H: Host>(
    host: H,
    me: PeerIdentity,
    handle: Handle,
    mut asks: mpsc::Receiver<LeaderCall>,
    patience: Duration,
    routes: SharedRoutes,
    descriptors: Option<u64>,
) {
    let asker = Rc::new(LeaderRequester {
        host: host.clone(),
        me,
        handle,
        routes,
        pool: LeaderPool::new(descriptors),
        is_failing: Cell::new(false),
        last_retry: Mutex::new(Instant(0)),
        renewals: KeepAliveBatch::default(),
    });
    let closer = Rc::clone(&asker);
    let _closer =
        host.spawn_guarded(async move { closer.pool.close_idle(closer.host.time()).await });
    while let Some(LeaderCall { request, reply_to }) = asks.recv().await {
        let waiter = Waiter { reply_to, deadline: host.time().now().after(patience) };
        match request {
            LeaderRequest::Page { path, body } => {
                asker.ask_page(PageRequest::new(path, body), waiter)
            }
            LeaderRequest::Renew(lease) => asker.renew(lease, waiter),
            LeaderRequest::Promote(learner, token) => {
                asker.ask_page(PageRequest::promotion(learner, token), waiter);
            }
        }
    }
}

/// A service that waits for the leader's response.
pub(super) struct Waiter {
    reply_to: ReplyTo,
    pub(super) deadline: Instant,
}

impl Waiter {
    pub(super) fn is_gone(&self) -> bool {
        self.reply_to.is_closed()
    }

    pub(super) fn reply(self, response: Result<LeaderResponse, Refusal>) {
        // The client may have gone since.
        let _ = self.reply_to.send(response);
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

    fn kind(&self) -> LaneKind {
        match self.path.as_str() {
            leases::PATH => LaneKind::Batch,
            leases::RENEWAL_PATH => LaneKind::Renewal,
            leases::LOOKUP_PATH => LaneKind::Lookup,
            _ => LaneKind::Other,
        }
    }
}

/// What all requests have in common.
pub(super) struct LeaderRequester<H> {
    pub(super) host: H,
    pub(super) me: PeerIdentity,
    pub(super) handle: Handle,
    routes: SharedRoutes,
    pub(super) pool: LeaderPool,
    /// Whether the last attempt of any request has failed.
    is_failing: Cell<bool>,
    /// Held by the request that is retried next.
    last_retry: Mutex<Instant>,
    pub(super) renewals: KeepAliveBatch,
}

impl<H: Host> LeaderRequester<H> {
    /// Posts a request to a page of the leader, in a task of its own.
    pub(super) fn ask_page(self: &Rc<Self>, request: PageRequest, mut waiter: Waiter) {
        let asker = Rc::clone(self);
        self.host.spawn(async move {
            let time = asker.host.time();
            let left = waiter.deadline.since(time.now());
            let asked = async {
                // Only open calls wait for a lane, and the memory budget bounds those.
                let lane = tokio::select! {
                    biased;
                    lane = asker.pool.lane(request.kind()) => lane,
                    () = waiter.reply_to.closed() => return None,
                };
                Some(asker.ask_until_answered(lane, &request).await)
            };
            let response = time.within(left, asked).await.ok().flatten();
            waiter.reply(response.ok_or_else(|| asker.timeout()));
        });
    }

    /// The error of a request that has had no response in time.
    pub(super) fn timeout(&self) -> Refusal {
        match self.handle.status().leader {
            NodeId::NONE => Refusal::NoLeader,
            _ => Refusal::Timeout,
        }
    }

    async fn ask_until_answered(
        &self,
        mut lane: Lane<'_>,
        request: &PageRequest,
    ) -> LeaderResponse {
        loop {
            let leader = self.upstream();
            if leader == self.me.member {
                self.is_failing.set(false);
                drop(lane);
                // It may not be certain of that yet: the service tries its own node next, and comes back if that refuses.
                self.host.time().sleep(PAUSE).await;
                return LeaderResponse::SelfIsLeader;
            }
            if let Some((status, body)) = self.ask_at_any_url(&mut lane, leader, request).await {
                return LeaderResponse::Page(status, body);
            }
            self.back_off().await;
        }
    }

    /// Pauses before a retry. While all attempts fail, the requests take turns, so the leader gets one retry in each
    /// pause however many wait. The first success lets all go on.
    async fn back_off(&self) {
        let time = self.host.time();
        time.sleep(PAUSE).await;
        let mut last_retry = self.last_retry.lock().await;
        if self.is_failing.get() && time.now() < last_retry.after(PAUSE) {
            time.sleep_until(last_retry.after(PAUSE)).await;
        }
        *last_retry = time.now();
    }

    /// One attempt at all URLs of the leader, or of the relay to it. `None` if it calls for another.
    pub(super) async fn ask_at_any_url(
        &self,
        lane: &mut Lane<'_>,
        leader: NodeId,
        request: &PageRequest,
    ) -> Option<(StatusCode, Bytes)> {
        for url in &self.urls(leader).unwrap_or_default() {
            let post = async |connection: &mut _| self.post(connection, leader, request).await;
            if let Ok((status, body)) =
                self.while_it_leads(leader, lane.exchange(&self.host, url, post)).await
                && !(request.is_retried)(status, &body)
            {
                self.is_failing.set(false);
                return Some((status, body));
            }
        }
        self.is_failing.set(true);
        None
    }

    /// Where to dial a member, if it is listed.
    fn urls(&self, peer: NodeId) -> Option<Vec<String>> {
        Some(self.routes.urls(peer, &self.handle.latest().cluster.members.get(&peer)?.peer_urls))
    }

    pub(super) fn upstream(&self) -> NodeId {
        self.handle.relay().unwrap_or_else(|| self.handle.status().leader)
    }

    /// Waits for a response for as long as this member follows the leader or relay that was asked: one that
    /// is stalled or cut off never responds, but its successor does.
    async fn while_it_leads<T>(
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

    async fn post(
        &self,
        connection: &mut Connection,
        leader: NodeId,
        request: &PageRequest,
    ) -> io::Result<(StatusCode, Bytes)> {
        let PageRequest { path, body, token, .. } = request;
        let mut headers = self.me.request_headers(leader);
        if self.handle.relay() == Some(leader) {
            ask_to_relay(&mut headers);
        }
        headers.extend(token.clone().map(|token| (AUTHORIZATION, token)));
        let response = connection.send(Method::POST, path, headers, full(body.clone())).await?;
        Ok((response.status(), read_response_body(response, ANSWER_MAX).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_about_a_lease_goes_on_until_a_leader_has_decided() {
        let request = PageRequest::new(leases::LOOKUP_PATH, Bytes::new());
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
