//! The service `Cluster`: the members, and changes of the membership.

use super::{CallerIdentity, ServiceContext};
use crate::node::LeaderResponse;
use crate::telemetry::audit::CallRecord;
use http::StatusCode;
use keel_core::members::{Cluster, Member};
use keel_core::raft::ChangeStep;
use keel_core::{NodeId, Refusal, Reply};
use keel_wire::messages::wire::etcdserverpb as pb;
use keel_wire::messages::{convert, ids, members, refusal, urls};
use std::sync::Arc;
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl pb::ClusterService for ServiceContext {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        CallRecord::of(&request).add_urls(&request.get_ref().peer_ur_ls);
        let peer_urls =
            request.get_ref().peer_ur_ls.iter().map(|url| urls::normalize_url(url).ok());
        let peer_urls = peer_urls.collect::<Option<Vec<String>>>().filter(|urls| !urls.is_empty());
        let mut peer_urls = peer_urls.ok_or(refusal::BadRequest::BadUrls)?;
        peer_urls.sort();
        self.admit_root_proposal(&request).await?;
        let learner = request.get_ref().is_learner;
        // An id is never used twice, so its input must never repeat either.
        let id = ids::member(&peer_urls, &self.handle.next_id().to_string());
        let member = Member { peer_urls, learner, ..Member::default() };
        let step = if learner { ChangeStep::AddLearner(id) } else { ChangeStep::AddVoter(id) };
        let cluster = self.reconfigure(step, &members::member_json(id, &member)).await;
        let cluster = cluster.map_err(refusal::status)?;
        Ok(Response::new(pb::MemberAddResponse {
            header: self.header_now(0),
            member: cluster.members.get(&id).map(|member| message(id, member)),
            members: list(&cluster),
        }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        CallRecord::of(&request).add_member(NodeId(request.get_ref().id));
        self.admit_root_proposal(&request).await?;
        let id = NodeId(request.into_inner().id);
        let cluster = self.reconfigure(ChangeStep::Remove(id), "").await;
        let cluster = cluster.map_err(refusal::status)?;
        let members = list(&cluster);
        Ok(Response::new(pb::MemberRemoveResponse { header: self.header_now(0), members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        CallRecord::of(&request).add_member(NodeId(request.get_ref().id));
        CallRecord::of(&request).add_urls(&request.get_ref().peer_ur_ls);
        self.admit_root_proposal(&request).await?;
        let request = request.into_inner();
        let id = NodeId(request.id);
        let peer_urls = request.peer_ur_ls;
        // etcd leaves this check to clients, and panics at the entry.
        if peer_urls.is_empty() || peer_urls.iter().any(|url| urls::normalize_url(url).is_err()) {
            return Err(refusal::BadRequest::BadUrls.into());
        }
        // Early releases of etcd 3.5 take this from the entry, too.
        let learner = self.handle.latest().cluster.members.get(&id).is_some_and(|it| it.learner);
        let member = Member { peer_urls, learner, ..Member::default() };
        let context = members::member_json(id, &member);
        let cluster = self.reconfigure(ChangeStep::Update(id), &context).await;
        let cluster = cluster.map_err(refusal::status)?;
        let members = list(&cluster);
        Ok(Response::new(pb::MemberUpdateResponse { header: self.header_now(0), members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let linearizable = request.get_ref().linearizable;
        let read = async { self.handle.read().await.map_err(refusal::status) };
        let view = if linearizable { read.await? } else { self.handle.latest() };
        self.admit_known(&request).await?;
        let members = list(&view.cluster);
        Ok(Response::new(pb::MemberListResponse { header: self.header_at(&view, 0), members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        CallRecord::of(&request).add_member(NodeId(request.get_ref().id));
        let by = self.extract_caller(&request);
        self.admit_root_proposal(&request).await?;
        let cluster = self.promote(&by, NodeId(request.into_inner().id)).await;
        let members = list(&*cluster.map_err(refusal::status)?);
        Ok(Response::new(pb::MemberPromoteResponse { header: self.header_now(0), members }))
    }
}

impl ServiceContext {
    /// Proposes a membership change and waits until it is applied.
    async fn reconfigure(&self, step: ChangeStep, context: &str) -> Result<Arc<Cluster>, Refusal> {
        let make = |ticket| convert::change(ticket, step, context);
        match self.handle.reconfigure(make).await? {
            Reply::Members(cluster) => Ok(cluster),
            other => unreachable!("a change of members is not answered with {other:?}"),
        }
    }

    /// Promotes a learner to a voter for a caller with root permission. Only the leader can, and it
    /// checks the caller's token again.
    pub(crate) async fn promote(
        &self,
        by: &CallerIdentity,
        id: NodeId,
    ) -> Result<Arc<Cluster>, Refusal> {
        match self.promote_as_leader(id).await {
            Err(Refusal::NotLeader) => self.promote_by_leader(by, id).await,
            done => done,
        }
    }

    async fn promote_as_leader(&self, id: NodeId) -> Result<Arc<Cluster>, Refusal> {
        let done = self.reconfigure(ChangeStep::AddVoter(id), &members::promotion(id)).await;
        match &done {
            Ok(_) => self.metrics.learner_promoted(),
            // The leader counts it.
            Err(Refusal::NotLeader) => {}
            Err(Refusal::MemberNotFound) => {
                self.metrics.promotion_failed("membership: ID not found");
            }
            Err(Refusal::NotLearner) => {
                self.metrics.promotion_failed("membership: can only promote a learner member");
            }
            Err(why) => self.metrics.promotion_failed(refusal::status(*why).message()),
        }
        done
    }

    async fn promote_by_leader(
        &self,
        by: &CallerIdentity,
        id: NodeId,
    ) -> Result<Arc<Cluster>, Refusal> {
        match self.info.leader.promote(id, by.authorization()).await? {
            LeaderResponse::SelfIsLeader | LeaderResponse::Renewed(_) => {
                self.promote_as_leader(id).await
            }
            LeaderResponse::Page(StatusCode::OK, body) => {
                let members = members::parse_list(&body).unwrap_or_default();
                Ok(Arc::new(Cluster { members, ..Cluster::default() }))
            }
            LeaderResponse::Page(StatusCode::NOT_FOUND, _) => Err(Refusal::MemberNotFound),
            LeaderResponse::Page(StatusCode::PRECONDITION_FAILED, body) => {
                let lags = body.windows(7).any(|word| word == b"in sync");
                Err(if lags { Refusal::LearnerNotReady } else { Refusal::NotLearner })
            }
            // What an etcd reports in the end, after any other response.
            LeaderResponse::Page(..) => Err(Refusal::Timeout),
        }
    }
}

fn list(cluster: &Cluster) -> Vec<pb::Member> {
    cluster.members.iter().map(|(id, member)| message(*id, member)).collect()
}

fn message(id: NodeId, member: &Member) -> pb::Member {
    pb::Member {
        id: id.0,
        name: member.name.clone(),
        peer_ur_ls: member.peer_urls.clone(),
        client_ur_ls: member.client_urls.clone(),
        is_learner: member.learner,
    }
}
