//! The members, their health and their space.

use crate::client::CtlClient;
use crate::member_health::MemberHealth;
use crate::top::{MetricsPage, Safeguards};
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A member that is silent for longer is shown as one that does not answer.
const PATIENCE: Duration = Duration::from_secs(2);

/// Asks the members again and again.
pub(super) struct ClusterView {
    client: CtlClient,
    /// A client for each endpoint. It keeps its token: a login costs time, and needs a quorum.
    by_endpoint: RefCell<BTreeMap<String, CtlClient>>,
}

/// What a member tells.
struct MemberStatus {
    status: pb::StatusResponse,
    sickness: Option<String>,
    took: Duration,
    metrics: MetricsPage,
}

impl ClusterView {
    pub(super) fn new(client: CtlClient) -> ClusterView {
        ClusterView { client, by_endpoint: RefCell::default() }
    }

    /// All members with what they tell.
    pub(super) async fn state(&self) -> Result<Value, ExitError> {
        let client = &self.client;
        // Any member answers, also without a leader.
        let request = pb::MemberListRequest { linearizable: false };
        let list = client.short(client.cluster().await?.member_list(request)).await?;
        let mut members = list.members;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        // The given endpoints come first: what members advertise may not be reachable from here.
        let mut by_member = self.statuses(client.endpoints.clone()).await;
        let silent = members.iter().filter(|member| !by_member.contains_key(&member.id));
        let urls = silent.filter_map(|member| member.client_ur_ls.first().cloned()).collect();
        by_member.append(&mut self.statuses(urls).await);
        let headers = by_member.values().filter_map(|member| member.status.header);
        let members = members.iter().map(|member| shown(member, by_member.get(&member.id)));
        Ok(json!({
            "id": format!("{:x}", list.header.unwrap_or_default().cluster_id),
            "revision": headers.map(|header| header.revision).max(),
            "safeguards": Safeguards::of(by_member.values().map(|member| &member.metrics)).phrases(),
            "members": members.collect::<Vec<_>>(),
        }))
    }

    /// The statuses of the members at these endpoints, by their ids.
    async fn statuses(&self, endpoints: Vec<String>) -> BTreeMap<u64, MemberStatus> {
        let mut asked = JoinSet::new();
        for member in endpoints.into_iter().filter_map(|endpoint| self.client_of(endpoint)) {
            asked.spawn_local(MemberStatus::of(member));
        }
        let id = |member: &MemberStatus| member.status.header.unwrap_or_default().member_id;
        asked.join_all().await.into_iter().flatten().map(|member| (id(&member), member)).collect()
    }

    fn client_of(&self, endpoint: String) -> Option<CtlClient> {
        let mut known = self.by_endpoint.borrow_mut();
        if let Some(client) = known.get(&endpoint) {
            return Some(client.clone());
        }
        let client = self.client.only(&endpoint).ok()?;
        known.insert(endpoint, client.clone());
        Some(client)
    }
}

impl MemberStatus {
    /// `None` if the member does not answer.
    async fn of(member: CtlClient) -> Option<MemberStatus> {
        let mut service = timeout(PATIENCE, member.maintenance()).await.ok()?.ok()?;
        let begun = Instant::now();
        let status = timeout(PATIENCE, service.status(pb::StatusRequest::default())).await;
        let took = begun.elapsed();
        let mut health = MemberHealth::from(status.ok()?.ok()?);
        health.name_implementation();
        let MemberHealth { status, summary: sickness, .. } = health;
        Some(MemberStatus { status, sickness, took, metrics: MetricsPage::of(&member).await })
    }
}

fn shown(member: &pb::Member, status: Option<&MemberStatus>) -> Value {
    let name = match member.name.as_str() {
        "" => "(not started)",
        name => name,
    };
    let mut shown = json!({
        "id": format!("{:x}", member.id),
        "name": name,
        "urls": member.client_ur_ls,
        "learner": member.is_learner,
    });
    if let Some(MemberStatus { status, sickness, took, .. }) = status {
        shown["status"] = json!({
            "version": status.version,
            "leads": status.leader == member.id,
            "size": status.db_size,
            "inUse": status.db_size_in_use,
            "quota": status.db_size_quota,
            "behind": status.raft_index.saturating_sub(status.raft_applied_index),
            "index": status.raft_index,
            "errors": status.errors,
            "sickness": sickness,
            "milliseconds": took.as_secs_f64() * 1000.0,
        });
    }
    shown
}
