//! The service `Election`: the oldest key of a name's queue is the leader, and its value is what
//! the leader proclaims.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::key_queue::{
    KeyChanges, QueueHead, QueueRequest, compare_create_revision, delete_if_unchanged, oldest,
    queue_key_range, queue_of, write,
};
use super::open_streams::{StreamClient, StreamEnd};
use super::pieces::{LargeResponse, PIECE_BYTES, Pieces};
use super::version_source::VersionSource;
use bytes::Bytes;
use election::ElectionService;
use futures_util::stream;
use keel_core::Keys;
use keel_core::store::auth::Denial;
use keel_core::store::mvcc::record;
use keel_wire::messages::refusal;
use keel_wire::messages::wire::tree::v3electionpb as election;
use keel_wire::messages::wire::{Stored, etcdserverpb as pb};
use pb::KvService;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio_stream::Stream;
use tonic::{Code, Request, Response, Status};

const NO_LEADER_KEY: &str = "\"leader\" field must be provided";
const NOT_LEADER: &str = "election: not leader";

#[tonic::async_trait]
impl ElectionService for ServiceContext {
    async fn campaign(
        &self,
        request: Request<election::CampaignRequest>,
    ) -> Result<Response<election::CampaignResponse>, Status> {
        let (context, by) = (self.clone(), self.hold_token(self.extract_caller(&request)));
        let election::CampaignRequest { name, lease, value } = request.into_inner();
        let wish =
            QueueRequest { name: name.clone(), lease, value: Some(value), expired: NOT_LEADER };
        let call = |caller| async move { context.wait_in_queue(&by, wish, caller).await };
        let QueueHead { key, created: rev, lease, entered: header, .. } =
            self.cleanups.run_to_completion(call).await?;
        let leader = Some(election::LeaderKey { name, key, rev, lease });
        Ok(Response::new(election::CampaignResponse { header, leader }))
    }

    async fn proclaim(
        &self,
        request: Request<election::ProclaimRequest>,
    ) -> Result<Response<election::ProclaimResponse>, Status> {
        let by = &self.extract_caller(&request);
        let election::ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(|| Status::unknown(NO_LEADER_KEY))?;
        let header =
            self.put_leader_value(by, &leader.key, leader.rev, leader.lease, value).await?;
        Ok(Response::new(election::ProclaimResponse { header }))
    }

    async fn leader(
        &self,
        request: Request<election::LeaderRequest>,
    ) -> Result<Response<election::LeaderResponse>, Status> {
        let by = &self.extract_caller(&request);
        let queue = queue_of(&request.into_inner().name);
        let mut answer = self.range_as_caller(by, oldest(queue)).await?;
        match answer.kvs.pop() {
            Some(kv) => Ok(Response::new(leader_response(answer.header, kv.0))),
            None => Err(Status::unknown("election: no leader")),
        }
    }

    type ObserveStream = Observation;

    async fn observe(
        &self,
        request: Request<election::LeaderRequest>,
    ) -> Result<Response<Observation>, Status> {
        let stream_end = self.open_streams.register_observer(StreamClient::of(&request));
        let by = self.hold_token(self.extract_caller(&request));
        let large = LargeResponse::of(&request).expect("no other service calls it");
        let queue = queue_of(&request.into_inner().name);
        let observer = Observer { context: self.clone(), by, queue, following: None };
        let next = Some(Box::pin(observer.next()) as NextLeader);
        Ok(Response::new(Observation { stream_end, next, large }))
    }

    async fn resign(
        &self,
        request: Request<election::ResignRequest>,
    ) -> Result<Response<election::ResignResponse>, Status> {
        let by = &self.extract_caller(&request);
        let leader = request.into_inner().leader;
        let leader = leader.ok_or_else(|| Status::unknown(NO_LEADER_KEY))?;
        // As in etcd, a lease is granted even here if the request names none.
        self.session(by, leader.lease).await?;
        let answer = self.txn_as_caller(by, delete_if_unchanged(leader.key, leader.rev)).await?;
        Ok(Response::new(election::ResignResponse { header: answer.header }))
    }
}

impl ServiceContext {
    /// Sets a leader's value, if its key still exists. If no lease is named, the key keeps its own.
    pub(super) async fn put_leader_value(
        &self,
        by: &CallerIdentity,
        key: &Bytes,
        created: i64,
        lease: i64,
        value: Bytes,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        let ignore_lease = lease == 0;
        let put =
            pb::PutRequest { key: key.clone(), value, lease, ignore_lease, ..Default::default() };
        let txn = pb::TxnRequest {
            compare: vec![compare_create_revision(key.clone(), created)],
            success: vec![write(put)],
            ..Default::default()
        };
        let answer = self.txn_as_caller(by, txn).await?;
        if !answer.succeeded {
            return Err(Status::unknown(NOT_LEADER));
        }
        Ok(answer.header)
    }
}

fn leader_response(header: Option<pb::ResponseHeader>, kv: Bytes) -> election::LeaderResponse {
    election::LeaderResponse { header, kv: Some(Stored(kv)) }
}

type NextLeader =
    Pin<Box<dyn Future<Output = Result<(election::LeaderResponse, Observer), Status>> + Send>>;

/// The stream of `Observe`: leaders and their values.
pub(crate) struct Observation {
    stream_end: StreamEnd,
    next: Option<NextLeader>,
    /// Takes the responses with large values.
    large: LargeResponse,
}

impl Stream for Observation {
    type Item = Result<election::LeaderResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.large.is_filled() {
            return Poll::Pending;
        }
        let Some(next) = &mut self.next else { return Poll::Ready(None) };
        let ended = match next.as_mut().poll(cx) {
            Poll::Ready(Ok((mut answer, observer))) => {
                let (account, handle) =
                    (observer.by.account.clone(), observer.context.handle.clone());
                self.next = Some(Box::pin(observer.next()));
                let Some(kv) = answer.kv.take_if(|kv| kv.0.len() > PIECE_BYTES) else {
                    return Poll::Ready(Some(Ok(answer)));
                };
                let kv = VersionSource::new(&kv.0, handle);
                self.large.send(stream::iter([Pieces::of_version(&answer, (2, kv), &account)]));
                return Poll::Pending;
            }
            Poll::Ready(Err(why)) => why,
            Poll::Pending => match self.stream_end.poll(cx) {
                Some(why) => why,
                None => return Poll::Pending,
            },
        };
        self.next = None;
        Poll::Ready(needs_action(&ended).then_some(Err(ended)))
    }
}

/// Whether the client must go to another member, or get other credentials. As in etcd, all other errors end the
/// stream as if it were complete, and the client observes again.
fn needs_action(ended: &Status) -> bool {
    // The errors of the inner watch have lost their codes.
    let is_cause = |why: Denial| ended.message().ends_with(refusal::status(why.into()).message());
    let denials =
        [Denial::PermissionDenied, Denial::NoUserName, Denial::InvalidToken, Denial::OldRevision];
    ended.code() == Code::Unavailable || denials.into_iter().any(is_cause)
}

struct Observer {
    context: ServiceContext,
    by: CallerIdentity,
    queue: Bytes,
    /// Watches the leader's key, while there is one.
    following: Option<KeyChanges>,
}

impl Observer {
    /// The next response, and the observer for those after it.
    async fn next(mut self) -> Result<(election::LeaderResponse, Observer), Status> {
        if let Some(mut following) = self.following.take() {
            let event = following.next().await?;
            if !event.tombstone {
                let header = self.context.header_now(following.revision);
                self.following = Some(following);
                return Ok((leader_response(header, event.record), self));
            }
        }
        let oldest = self.by.to_request(oldest(self.queue.clone()));
        let mut answer = self.context.range(oldest).await?.into_inner();
        let revision = answer.header.map_or(0, |header| header.revision);
        let (header, kv) = match answer.kvs.pop() {
            Some(kv) => (answer.header, kv.0),
            None => self.first_after(revision).await?,
        };
        let from = header.map_or(0, |header| header.revision) + 1;
        let key = Keys::One(record::key(&kv));
        self.following = Some(self.context.follow(&self.by, key, from).await?);
        Ok((leader_response(header, kv), self))
    }

    /// Waits for the first key of the queue. The header has the revision of that key.
    async fn first_after(
        &self,
        revision: i64,
    ) -> Result<(Option<pb::ResponseHeader>, Bytes), Status> {
        let keys = queue_key_range(self.queue.clone());
        let mut following = self.context.follow(&self.by, keys, revision).await?;
        loop {
            let event = following.next().await?;
            if !event.tombstone {
                return Ok((self.context.header_now(event.revision.main), event.record));
            }
        }
    }
}
