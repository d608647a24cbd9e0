//! The members, their health and their space.

use crate::client::CtlClient;
use keel_tools::exit::ExitError;
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// A member that is silent for longer is shown as one that does not answer.
const PATIENCE: Duration = Duration::from_secs(2);

type MemberStatus = (pb::StatusResponse, Duration);

/// All members with what they tell, and the alarms.
pub(super) async fn state(client: &CtlClient) -> Result<Value, ExitError> {
    // Any member answers, also without a leader.
    let request = pb::MemberListRequest { linearizable: false };
    let mut members = client.short(client.cluster().await?.member_list(request)).await?.members;
    members.sort_by(|a, b| a.name.cmp(&b.name));
    // The given endpoints come first: what members advertise may not be reachable from here.
    let mut by_member = statuses(client, client.endpoints.clone()).await;
    let silent = members.iter().filter(|member| !by_member.contains_key(&member.id));
    let urls = silent.filter_map(|member| member.client_ur_ls.first().cloned()).collect();
    by_member.append(&mut statuses(client, urls).await);
    let members: Vec<Value> =
        members.iter().map(|member| shown(member, by_member.get(&member.id))).collect();
    Ok(json!({ "members": members }))
}

/// The statuses of the members at these endpoints, by their ids.
async fn statuses(client: &CtlClient, endpoints: Vec<String>) -> BTreeMap<u64, MemberStatus> {
    let mut asked = JoinSet::new();
    for endpoint in endpoints {
        if let Ok(only) = client.only(&endpoint) {
            asked.spawn(tokio::time::timeout(PATIENCE, status(only)));
        }
    }
    let mut by_member = BTreeMap::new();
    while let Some(answer) = asked.join_next().await {
        if let Ok(Ok(Ok(answer))) = answer {
            by_member.insert(answer.0.header.as_ref().map_or(0, |header| header.member_id), answer);
        }
    }
    by_member
}

async fn status(only: CtlClient) -> Result<MemberStatus, ExitError> {
    let mut service = only.maintenance().await?;
    let begun = Instant::now();
    let status = only.short(service.status(pb::StatusRequest::default())).await?;
    Ok((status, begun.elapsed()))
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
    if let Some((status, took)) = status {
        shown["status"] = json!({
            "version": status.version,
            "leads": status.leader == member.id,
            "size": status.db_size,
            "inUse": status.db_size_in_use,
            "quota": status.db_size_quota,
            "behind": status.raft_index.saturating_sub(status.raft_applied_index),
            "index": status.raft_index,
            "errors": status.errors,
            "milliseconds": took.as_secs_f64() * 1000.0,
        });
    }
    shown
}
