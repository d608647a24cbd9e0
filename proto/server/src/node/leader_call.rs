//! Requests that only the leader can answer, forwarded on a client's behalf.
//!
//! A service sends the request to a task with connections and a clock, which forwards it to the
//! current leader and retries until there is a response or the request times out.

use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use keel_core::{NodeId, Refusal};
use tokio::sync::{mpsc, oneshot};

/// A request to the leader.
#[derive(Debug)]
pub struct LeaderCall {
    /// The request.
    pub request: LeaderRequest,
    /// Where the response is sent.
    pub reply_to: ReplyTo,
}

/// Where a response is sent.
pub type ReplyTo = oneshot::Sender<Result<LeaderResponse, Refusal>>;

/// What is requested.
#[derive(Debug)]
pub enum LeaderRequest {
    /// A POST to one of the leader's HTTP pages.
    Page {
        /// The path.
        path: String,
        /// The request's body.
        body: Bytes,
    },
    /// The renewal of this lease. Concurrent renewals are sent together.
    Renew(i64),
    /// The promotion of a learner, with the client's token.
    Promote(NodeId, Option<HeaderValue>),
}

/// The leader's response.
#[derive(Debug)]
pub enum LeaderResponse {
    /// The status and body of its page.
    Page(StatusCode, Bytes),
    /// The lease is renewed; its TTL in seconds.
    Renewed(i64),
    /// This member itself has become the leader, so no request is needed.
    SelfIsLeader,
}

/// Sends requests to the task that forwards them to the leader.
#[derive(Clone, Debug)]
pub struct LeaderClient(mpsc::Sender<LeaderCall>);

impl LeaderClient {
    /// A client whose queue holds `waiting` requests, and the receiving end.
    #[must_use]
    pub fn new(waiting: usize) -> (LeaderClient, mpsc::Receiver<LeaderCall>) {
        let (sender, asks) = mpsc::channel(waiting);
        (LeaderClient(sender), asks)
    }

    /// Sends a request to a page of the leader.
    ///
    /// # Errors
    ///
    /// There was no response in time, or the member stops.
    pub(crate) async fn request_page(
        &self,
        path: impl Into<String>,
        body: Vec<u8>,
    ) -> Result<LeaderResponse, Refusal> {
        self.put(LeaderRequest::Page { path: path.into(), body: body.into() }).await
    }

    /// Renews a lease at the leader.
    ///
    /// # Errors
    ///
    /// As those of `request_page`.
    pub async fn renew(&self, lease: i64) -> Result<LeaderResponse, Refusal> {
        self.put(LeaderRequest::Renew(lease)).await
    }

    /// Has the leader promote a learner, if the token permits that.
    ///
    /// # Errors
    ///
    /// As those of `request_page`.
    pub async fn promote(
        &self,
        learner: NodeId,
        token: Option<HeaderValue>,
    ) -> Result<LeaderResponse, Refusal> {
        self.put(LeaderRequest::Promote(learner, token)).await
    }

    async fn put(&self, what: LeaderRequest) -> Result<LeaderResponse, Refusal> {
        let (answer, response) = oneshot::channel();
        // A burst waits for room, since an error would end its streams. The receiver never waits for the leader.
        let sent = self.0.send(LeaderCall { request: what, reply_to: answer }).await;
        sent.map_err(|_| Refusal::Stopped)?;
        response.await.unwrap_or(Err(Refusal::Stopped))
    }
}
