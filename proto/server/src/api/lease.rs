//! The service `Lease`.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::keep_alives::{KeepAlives, refused_by_leader, undecodable};
use super::open_streams::StreamClient;
use super::pieces::{LargeResponse, Outlined};
use crate::node::LeaderResponse;
use http::StatusCode;
use keel_core::command::Command;
use keel_core::store::auth::{Auth, Identity, Use};
use keel_core::{Keys, LeaseId, Order, Refusal, Reply};
use keel_wire::messages::pb::leasepb;
use keel_wire::messages::refusal;
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::Message;
use tonic::{Request, Response, Status, Streaming};

#[tonic::async_trait]
impl pb::LeaseService for ServiceContext {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        self.admit_known(&request).await?;
        let by = self.extract_caller(&request);
        let mut request = request.into_inner();
        while request.id == 0 {
            // An id of etcd's generator, without its top bit.
            request.id = (self.handle.next_id() & (u64::MAX >> 1)).cast_signed();
        }
        let by = by.granting(&request);
        by.account.admit_lease()?;
        let command = Command::Grant { lease: LeaseId(request.id), ttl: request.ttl };
        let operation =
            pb::InternalRaftRequest { lease_grant: Some(request), ..Default::default() };
        match self.propose_and_wait(&by, command, operation).await? {
            Reply::Grant { lease, ttl, revision } => {
                by.account.on_lease_granted(ttl);
                let header = self.header_now(revision);
                let error = String::new();
                Ok(Response::new(pb::LeaseGrantResponse { header, id: lease.0, ttl, error }))
            }
            other => unreachable!("a grant is not answered with {other:?}"),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        self.admit_known(&request).await?;
        let by = self.extract_caller(&request).revoking(request.get_ref());
        // Root deletes a lease's keys without a check of the auth revision.
        self.identify_administrator(&by).await?;
        let request = request.into_inner();
        let command = Command::Revoke { lease: LeaseId(request.id) };
        let operation =
            pb::InternalRaftRequest { lease_revoke: Some(request), ..Default::default() };
        match self.propose_and_wait(&by, command, operation).await? {
            Reply::Revoke { revision } => {
                by.account.on_lease_revoked();
                let header = self.header_now(revision);
                Ok(Response::new(pb::LeaseRevokeResponse { header }))
            }
            other => unreachable!("a revoke is not answered with {other:?}"),
        }
    }

    type LeaseKeepAliveStream = KeepAlives<Streaming<pb::LeaseKeepAliveRequest>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let by = self.extract_caller(&request);
        let stream_end = self.open_streams.register_keep_alives(StreamClient::of(&request));
        Ok(Response::new(KeepAlives::new(self, by, stream_end, request.into_inner())))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        self.admit_known(&request).await?;
        let by = self.extract_caller(&request);
        let (large, request) = (LargeResponse::of(&request), request.into_inner());
        if !request.keys {
            return time_to_live(self, request).await.map(Response::new);
        }
        let (context, account) = (self.clone(), by.account.clone());
        let listed = self.cleanups.run_as_task(async move {
            let (lease, listing) = (LeaseId(request.id), || list_keys(&context, &by, request));
            by.account.list(lease, listing, |it| it.encoded_len() + size_of_val(&*it.keys)).await
        });
        Outlined::held(listed.await?).for_tonic(large, &account, &self.handle).map(Response::new)
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let (by, large) = (self.extract_caller(&request), LargeResponse::of(&request));
        let (context, account) = (self.clone(), by.account.clone());
        let listed = self.cleanups.run_as_task(async move {
            let listing = || list_leases(&context, &by);
            by.account.list(LeaseId::NONE, listing, Message::encoded_len).await
        });
        Outlined::held(listed.await?).for_tonic(large, &account, &self.handle).map(Response::new)
    }
}

async fn list_leases(
    context: &ServiceContext,
    by: &CallerIdentity,
) -> Result<pb::LeaseLeasesResponse, Status> {
    context.admit_use(by, Use::List).await?;
    let leases = match context.handle.admin(Order::Leases).await.map_err(refusal::status)? {
        Reply::Leases(leases) => leases,
        other => unreachable!("a list of leases is not answered with {other:?}"),
    };
    let leases = leases.into_iter().map(|lease| pb::LeaseStatus { id: lease.0 }).collect();
    Ok(pb::LeaseLeasesResponse { header: context.header(), leases })
}

async fn list_keys(
    context: &ServiceContext,
    by: &CallerIdentity,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    context.admit_use(by, Use::Keys(LeaseId(request.id))).await?;
    let response = time_to_live(context, request).await?;
    // The lease may have got further keys since that check, or have them only at the leader so far.
    let may_read = |auth: &Auth, by: Option<&Identity>| {
        let permit = |key| auth.permit_range(by, &Keys::One(key));
        auth.permit_all(by).or_else(|_| response.keys.iter().cloned().try_for_each(permit))
    };
    context.authorize_read(by, &context.handle.latest(), may_read).await?;
    Ok(response)
}

async fn time_to_live(
    context: &ServiceContext,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    let order = Order::TimeToLive { lease: LeaseId(request.id), keys: request.keys };
    let life = match context.handle.admin(order).await {
        Ok(Reply::TimeToLive(life)) => life,
        Err(Refusal::NotLeader) => match forward_time_to_live(context, request).await? {
            Some(response) => return Ok(response),
            None => None,
        },
        Ok(other) => unreachable!("a time to live is not answered with {other:?}"),
        Err(why) => return Err(refusal::status(why)),
    };
    let (ttl, granted_ttl, keys) =
        life.map_or((-1, 0, Vec::new()), |life| (life.remaining, life.granted, life.keys));
    Ok(pb::LeaseTimeToLiveResponse {
        header: context.header(),
        id: request.id,
        ttl,
        granted_ttl,
        keys,
    })
}

/// Forwards a request for a lease's remaining time to the leader; `None` if there is no such lease.
async fn forward_time_to_live(
    context: &ServiceContext,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<Option<pb::LeaseTimeToLiveResponse>, Status> {
    let request = leasepb::LeaseInternalRequest { lease_time_to_live_request: Some(request) };
    let body = request.encode_to_vec();
    match context
        .info
        .leader
        .request_page("/leases/internal", body)
        .await
        .map_err(refusal::status)?
    {
        // This member has become the leader meanwhile.
        LeaderResponse::SelfIsLeader | LeaderResponse::Renewed(_) => {
            Err(refusal::status(Refusal::LeaderChanged))
        }
        LeaderResponse::Page(StatusCode::OK, body) => {
            let internal = leasepb::LeaseInternalResponse::decode(body).map_err(undecodable)?;
            let response = internal.lease_time_to_live_response.unwrap_or_default();
            Ok(Some(pb::LeaseTimeToLiveResponse { header: context.header(), ..response }))
        }
        LeaderResponse::Page(StatusCode::NOT_FOUND, _) => Ok(None),
        LeaderResponse::Page(status, body) => Err(refused_by_leader(status, &body)),
    }
}
