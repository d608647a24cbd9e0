//! Leases, with the time that they have left and their keys. Ids travel as text: JavaScript's numbers are
//! too short for them.

use crate::client::CtlClient;
use keel_tools::exit::ExitError;
use keel_tools::listing::base64;
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// The number of leases in a response; each takes a call.
const LEASES: usize = 50;
/// The number of keys that are named of a lease in the list, and of one by itself.
const KEYS_IN_LIST: usize = 3;
const KEYS: usize = 1000;

/// An id as `etcdctl` shows it.
pub(super) fn id_text(id: i64) -> String {
    format!("{id:016x}")
}

/// The leases in the order of their ids, from one on.
pub(super) async fn list(client: &CtlClient, from: &str) -> Result<Value, ExitError> {
    let all = client.short(client.lease().await?.lease_leases(pb::LeaseLeasesRequest {})).await?;
    let mut ids: Vec<String> = all.leases.iter().map(|lease| id_text(lease.id)).collect();
    ids.retain(|id| id.as_str() >= from);
    ids.sort_unstable();
    let next = ids.get(LEASES).cloned();
    let mut asked = JoinSet::new();
    for id in ids.into_iter().take(LEASES) {
        let client = client.clone();
        asked.spawn_local(async move { described(&client, &id, KEYS_IN_LIST).await });
    }
    let mut leases = asked.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    leases.sort_by(|a, b| a["id"].as_str().cmp(&b["id"].as_str()));
    Ok(json!({ "total": all.leases.len(), "leases": leases, "next": next }))
}

/// One lease.
pub(super) async fn one(client: &CtlClient, id: &str) -> Result<Value, ExitError> {
    described(client, id, KEYS).await
}

async fn described(client: &CtlClient, id: &str, keys_max: usize) -> Result<Value, ExitError> {
    let id = u64::from_str_radix(id, 16).map_err(|_| ExitError::new("invalid lease id"))?;
    let request = pb::LeaseTimeToLiveRequest { id: id.cast_signed(), keys: true };
    let mut lease = client.short(client.lease().await?.lease_time_to_live(request)).await?;
    lease.keys.sort_unstable();
    let keys: Vec<Value> = lease.keys.iter().take(keys_max).map(|key| base64(key)).collect();
    Ok(json!({
        "id": id_text(id.cast_signed()),
        "granted": lease.granted_ttl,
        "left": lease.ttl,
        "count": lease.keys.len(),
        "keys": keys,
    }))
}
