//! Renews the leases that a client names on a stream.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::open_streams::StreamEnd;
use crate::messages::refusal;
use crate::messages::wire::etcdserverpb as pb;
use crate::node::LeaderResponse;
use crate::node::handle::PendingReply;
use crate::telemetry::spans::Span;
use http::StatusCode;
use keel_core::auth::Use;
use keel_core::{Input, LeaseId, Refusal, Reply, Ticket};
use prometheus::IntCounter;
use prost::Message;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio_stream::Stream;
use tonic::Status;

type ForwardedKeepAlive =
    Pin<Box<dyn Future<Output = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

/// The stream of `LeaseKeepAlive`: processes a client's renewals one by one.
pub(crate) struct KeepAlives<R> {
    context: ServiceContext,
    by: CallerIdentity,
    pub(super) requests: R,
    /// Counts the requests.
    received: IntCounter,
    stream_end: StreamEnd,
    state: KeepAliveState,
    /// The trace span of the current renewal.
    renewal: Span,
}

/// The state of a keep-alive stream.
enum KeepAliveState {
    /// It waits for the client's next request.
    Idle,
    /// It waits for a reply of this member's node.
    Local(i64, PendingReply),
    /// It waits for the leader's response.
    Forwarded(ForwardedKeepAlive),
}

impl<R> KeepAlives<R> {
    pub(super) fn new(
        context: &ServiceContext,
        by: CallerIdentity,
        stream_end: StreamEnd,
        requests: R,
    ) -> KeepAlives<R> {
        KeepAlives {
            context: context.clone(),
            by,
            requests,
            received: context.metrics.received_messages("etcdserverpb.Lease", "LeaseKeepAlive"),
            stream_end,
            state: KeepAliveState::Idle,
            renewal: Span::default(),
        }
    }
}

impl<R> Stream for KeepAlives<R>
where
    R: Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Unpin,
{
    type Item = Result<pb::LeaseKeepAliveResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(status) = self.stream_end.poll(cx) {
            return Poll::Ready(Some(Err(status)));
        }
        let this = &mut *self;
        loop {
            match &mut this.state {
                KeepAliveState::Idle => {}
                KeepAliveState::Local(id, waiting) => {
                    let (id, reply) = (*id, ready!(Pin::new(waiting).poll(cx)));
                    match this.context.keep_alive_response(id, reply).transpose() {
                        Some(response) => {
                            (this.state, this.renewal) = (KeepAliveState::Idle, Span::default());
                            return Poll::Ready(Some(response));
                        }
                        None => {
                            this.state = KeepAliveState::Forwarded(Box::pin(renew(
                                this.context.clone(),
                                id,
                            )));
                            continue;
                        }
                    }
                }
                KeepAliveState::Forwarded(elsewhere) => {
                    let response = ready!(elsewhere.as_mut().poll(cx));
                    (this.state, this.renewal) = (KeepAliveState::Idle, Span::default());
                    return Poll::Ready(Some(response));
                }
            }
            match ready!(Pin::new(&mut this.requests).poll_next(cx)) {
                None => return Poll::Ready(None),
                Some(Err(status)) => {
                    this.context.metrics.stream_failed("lease-keepalive", &status);
                    return Poll::Ready(Some(Err(status)));
                }
                Some(Ok(request)) => {
                    this.received.inc();
                    this.by.record.count_messages(1, || 0);
                    this.renewal = this.by.renewal(request.id);
                    match this.context.begin_renewal(&this.by, request.id) {
                        Ok(now) => this.state = now,
                        Err(status) => return Poll::Ready(Some(Err(status))),
                    }
                }
            }
        }
    }
}

impl ServiceContext {
    /// Starts a renewal at the node if this member may be the leader, else at the leader.
    fn begin_renewal(&self, by: &CallerIdentity, id: i64) -> Result<KeepAliveState, Status> {
        if self.handle.is_auth_enabled() {
            return Ok(KeepAliveState::Forwarded(Box::pin(renew_as(self.clone(), by.clone(), id))));
        }
        let status = self.handle.status();
        if status.leader != status.id {
            return Ok(KeepAliveState::Forwarded(Box::pin(renew(self.clone(), id))));
        }
        let ticket = Ticket(self.handle.next_id());
        let begun = self.handle.submit_input(ticket, Input::Renew { ticket, lease: LeaseId(id) });
        Ok(KeepAliveState::Local(id, begun.map_err(refusal::status)?))
    }

    /// The response for the node's reply; `None` if another member leads.
    fn keep_alive_response(
        &self,
        id: i64,
        reply: Result<Reply, Refusal>,
    ) -> Result<Option<pb::LeaseKeepAliveResponse>, Status> {
        match reply {
            Ok(Reply::Renew { ttl, revision, .. }) => {
                if ttl > 0 {
                    self.metrics.leases_renewed(1);
                }
                let header = self.header_now(revision);
                Ok(Some(pb::LeaseKeepAliveResponse { header, id, ttl }))
            }
            Ok(other) => unreachable!("a renewal is not answered with {other:?}"),
            Err(Refusal::LeaseNotFound) => {
                Ok(Some(pb::LeaseKeepAliveResponse { header: self.header(), id, ttl: 0 }))
            }
            Err(Refusal::NotPrimary) => Ok(None),
            Err(refusal) => Err(refusal::status(refusal)),
        }
    }
}

/// Renews a lease if the user has the permission.
async fn renew_as(
    context: ServiceContext,
    by: CallerIdentity,
    id: i64,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    context.admit_use(&by, Use::Renew(LeaseId(id))).await?;
    renew(context, id).await
}

/// Renews a lease at the leader, which this member may become meanwhile, until there is a response.
async fn renew(context: ServiceContext, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
    loop {
        if let Some(response) = forward_renewal(&context, id).await? {
            return Ok(response);
        }
        let reply = context.handle.renew(LeaseId(id)).await;
        if let Some(response) = context.keep_alive_response(id, reply)? {
            return Ok(response);
        }
    }
}

/// Forwards a renewal to the leader, which alone counts a lease's time. `None` if that is this
/// member, which may have been elected without being certain of it yet.
async fn forward_renewal(
    context: &ServiceContext,
    id: i64,
) -> Result<Option<pb::LeaseKeepAliveResponse>, Status> {
    let renewed = |ttl| Some(pb::LeaseKeepAliveResponse { header: context.header(), id, ttl });
    match context.info.leader.renew(id).await.map_err(refusal::status)? {
        LeaderResponse::SelfIsLeader => Ok(None),
        LeaderResponse::Renewed(ttl) => Ok(renewed(ttl)),
        LeaderResponse::Page(StatusCode::OK, body) => {
            let said = pb::LeaseKeepAliveResponse::decode(body).map_err(undecodable)?;
            Ok(renewed(said.ttl))
        }
        LeaderResponse::Page(StatusCode::NOT_FOUND, _) => Ok(renewed(0)),
        LeaderResponse::Page(status, body) => Err(refused_by_leader(status, &body)),
    }
}

pub(super) fn undecodable(error: prost::DecodeError) -> Status {
    Status::unknown(error.to_string())
}

pub(super) fn refused_by_leader(status: StatusCode, body: &[u8]) -> Status {
    if status == StatusCode::REQUEST_TIMEOUT {
        return refusal::status(Refusal::TimeoutWaitApplied);
    }
    Status::unknown(String::from_utf8_lossy(body).trim_end().to_owned())
}
