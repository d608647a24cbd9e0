//! Renews the leases that a client names on a stream.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::open_streams::StreamEnd;
use crate::node::LeaderResponse;
use crate::node::renewals::BatchedRenewal;
use crate::telemetry::spans::Span;
use http::StatusCode;
use keel_core::store::auth::Use;
use keel_core::{LeaseId, Refusal, Reply};
use keel_wire::messages::refusal;
use keel_wire::messages::wire::etcdserverpb as pb;
use prometheus::IntCounter;
use prost::Message;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio_stream::Stream;
use tonic::Status;

/// The stream of `LeaseKeepAlive`: processes a client's renewals one by one.
pub(crate) struct KeepAlives<R> {
    context: ServiceContext,
    by: CallerIdentity,
    pub(super) requests: R,
    /// Counts the requests.
    received: IntCounter,
    stream_end: StreamEnd,
    current: Option<PendingRenewal>,
}

/// A renewal in progress.
struct PendingRenewal {
    /// It lacks the time to live. Its header is from before the renewal, so that its revision is never
    /// later than the end of the lease.
    response: pb::LeaseKeepAliveResponse,
    ttl: PendingTtl,
    /// Its trace span, which ends with it.
    _span: Span,
}

/// Where the time to live of a renewed lease comes from.
enum PendingTtl {
    /// From this member's node, together with others. Nearly all renewals at a leader end here.
    Batched(BatchedRenewal),
    /// From requests of its own.
    Alone(Pin<Box<dyn Future<Output = Result<i64, Status>> + Send>>),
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
            by: context.hold_token(by),
            requests,
            received: context.metrics.received_messages("etcdserverpb.Lease", "LeaseKeepAlive"),
            stream_end,
            current: None,
        }
    }

    /// Starts a renewal at the node if this member may be the leader, else at the leader.
    fn begin(&self, id: i64) -> PendingRenewal {
        let KeepAlives { context, by, .. } = self;
        self.received.inc();
        by.record.count_messages(1, || 0);
        let (revision, status) = context.handle.revision_and_status();
        let ttl = if context.handle.is_auth_enabled() {
            PendingTtl::Alone(Box::pin(renew_as(context.clone(), by.clone(), id)))
        } else if status.leader != status.id {
            PendingTtl::Alone(Box::pin(renew(context.clone(), id)))
        } else if let Some(batched) = context.handle.renew_in_batch(LeaseId(id)) {
            PendingTtl::Batched(batched)
        } else {
            PendingTtl::Alone(Box::pin(renew_as_leader(context.clone(), id)))
        };
        let header = context.header_in(status.term, revision);
        let response = pb::LeaseKeepAliveResponse { header, id, ttl: 0 };
        PendingRenewal { response, ttl, _span: by.renewal(id) }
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
        let current = match &mut this.current {
            Some(current) => current,
            None => match ready!(Pin::new(&mut this.requests).poll_next(cx)) {
                None => return Poll::Ready(None),
                Some(Err(status)) => {
                    this.context.metrics.stream_failed("lease-keepalive", &status);
                    return Poll::Ready(Some(Err(status)));
                }
                Some(Ok(request)) => this.current.insert(this.begin(request.id)),
            },
        };
        let response = ready!(current.poll(&this.context, cx));
        this.current = None;
        this.stream_end.record_renewal();
        Poll::Ready(Some(response))
    }
}

impl PendingRenewal {
    fn poll(
        &mut self,
        context: &ServiceContext,
        cx: &mut Context<'_>,
    ) -> Poll<Result<pb::LeaseKeepAliveResponse, Status>> {
        let ttl = loop {
            match &mut self.ttl {
                PendingTtl::Alone(alone) => break ready!(alone.as_mut().poll(cx))?,
                PendingTtl::Batched(batched) => {
                    if let Some(ttl) = ready!(Pin::new(batched).poll(cx)) {
                        context.metrics.leases_renewed(1);
                        break ttl;
                    }
                    let alone = renew_as_leader(context.clone(), self.response.id);
                    self.ttl = PendingTtl::Alone(Box::pin(alone));
                }
            }
        };
        Poll::Ready(Ok(pb::LeaseKeepAliveResponse { ttl, ..self.response }))
    }
}

/// Renews a lease if the user has the permission.
async fn renew_as(context: ServiceContext, by: CallerIdentity, id: i64) -> Result<i64, Status> {
    context.admit_use(&by, Use::Renew(LeaseId(id))).await?;
    let status = context.handle.status();
    if status.leader == status.id
        && let Some(ttl) = renew_here_with_others(&context, id).await?
    {
        return Ok(ttl);
    }
    renew(context, id).await
}

/// Renews a lease at a member that believes that it leads.
async fn renew_as_leader(context: ServiceContext, id: i64) -> Result<i64, Status> {
    match renew_here(&context, id).await? {
        Some(ttl) => Ok(ttl),
        None => renew(context, id).await,
    }
}

/// Renews a lease at the leader, which this member may become meanwhile. Returns its time to live: zero if
/// there is no such lease.
async fn renew(context: ServiceContext, id: i64) -> Result<i64, Status> {
    loop {
        if let Some(ttl) = forward_renewal(&context, id).await? {
            return Ok(ttl);
        }
        if let Some(ttl) = renew_here_with_others(&context, id).await? {
            return Ok(ttl);
        }
    }
}

/// Like [`renew_here`], but in a batch if the node can: all renewals that have waited for an election come at once.
async fn renew_here_with_others(context: &ServiceContext, id: i64) -> Result<Option<i64>, Status> {
    if let Some(batched) = context.handle.renew_in_batch(LeaseId(id))
        && let Some(ttl) = batched.await
    {
        context.metrics.leases_renewed(1);
        return Ok(Some(ttl));
    }
    renew_here(context, id).await
}

/// Renews a lease at this member's node. `None` if another member leads.
async fn renew_here(context: &ServiceContext, id: i64) -> Result<Option<i64>, Status> {
    match context.handle.renew(LeaseId(id)).await {
        Ok(Reply::Renew { ttl, .. }) => {
            context.metrics.leases_renewed(usize::from(ttl > 0));
            Ok(Some(ttl))
        }
        Ok(other) => unreachable!("a renewal is not answered with {other:?}"),
        Err(Refusal::LeaseNotFound) => Ok(Some(0)),
        Err(Refusal::NotPrimary) => Ok(None),
        Err(refusal) => Err(refusal::status(refusal)),
    }
}

/// Forwards a renewal to the leader, which alone counts a lease's time. `None` if that is this
/// member, which may have been elected without being certain of it yet.
async fn forward_renewal(context: &ServiceContext, id: i64) -> Result<Option<i64>, Status> {
    match context.info.leader.renew(id).await.map_err(refusal::status)? {
        LeaderResponse::SelfIsLeader => Ok(None),
        LeaderResponse::Renewed(ttl) => Ok(Some(ttl)),
        LeaderResponse::Page(StatusCode::OK, body) => {
            Ok(Some(pb::LeaseKeepAliveResponse::decode(body).map_err(undecodable)?.ttl))
        }
        LeaderResponse::Page(StatusCode::NOT_FOUND, _) => Ok(Some(0)),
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
