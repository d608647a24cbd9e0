//! One key: its value, lease and history, and guarded changes.

use crate::client::CtlClient;
use crate::key_history::{self, CHEAP, KeyHistory, KeyRange};
use keel_tools::exit::ExitError;
use keel_tools::kubernetes;
use keel_tools::listing::base64;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use serde_json::{Value, json};
use std::collections::VecDeque;

/// The number of newest changes that are shown.
const CHANGES: usize = 50;
/// Longer values are left out of the history.
const OLD_VALUE_MAX: usize = 64 * 1024;

/// The current value, what is left of its lease, and the changes that the history still holds.
pub(super) async fn read(client: &CtlClient, key: Vec<u8>) -> Result<Value, ExitError> {
    let request = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
    let current = client.short(client.kv().await?.range(request)).await?;
    let revision = current.header.unwrap_or_default().revision;
    let (since, changes) = changes(client, &key, revision).await?;
    let mut shown = json!({ "since": since, "changes": changes });
    if let Some(kv) = current.kvs.first() {
        shown["current"] = version(kv);
        if kv.lease != 0 {
            let request = pb::LeaseTimeToLiveRequest { id: kv.lease, keys: false };
            let lease = client.short(client.lease().await?.lease_time_to_live(request)).await?;
            shown["lease"] = json!({ "id": format!("{:x}", kv.lease), "ttl": lease.ttl });
        }
    }
    Ok(shown)
}

/// The newest changes, the newest first, and the revision that they follow.
async fn changes(
    client: &CtlClient,
    key: &[u8],
    revision: i64,
) -> Result<(i64, Vec<Value>), ExitError> {
    let range = KeyRange::of_key(key);
    let compacted = key_history::compacted(client, &range).await?;
    let since = compacted.max(revision - CHEAP);
    let mut history = KeyHistory::new(client, &range, (since, revision), None);
    let mut changes = VecDeque::new();
    while let Some(events) = history.next().await? {
        changes.extend(events.iter().filter_map(change));
        changes.drain(..changes.len().saturating_sub(CHANGES));
    }
    Ok((since, changes.into_iter().rev().collect()))
}

fn change(event: &mvccpb::Event) -> Option<Value> {
    let kv = event.kv.as_ref()?;
    let deleted = event.r#type() == mvccpb::event::EventType::Delete;
    let mut change =
        json!({ "revision": kv.mod_revision, "deleted": deleted, "size": kv.value.len() });
    if !deleted && kv.value.len() <= OLD_VALUE_MAX {
        add_value(&mut change, &kv.value);
    }
    Some(change)
}

fn version(kv: &mvccpb::KeyValue) -> Value {
    let mut shown = json!({
        "created": kv.create_revision,
        "revision": kv.mod_revision,
        "version": kv.version,
    });
    add_value(&mut shown, &kv.value);
    shown
}

/// Adds a value, and a Kubernetes object as YAML, too.
fn add_value(shown: &mut Value, value: &[u8]) {
    shown["value"] = base64(value);
    if let Some(object) = kubernetes::object(value) {
        shown["object"] = object.into();
    }
}

/// Writes a value, unless the key has changed since the `seen` revision; 0 means that it did not exist.
pub(super) async fn put(
    client: &CtlClient,
    key: Vec<u8>,
    value: Vec<u8>,
    seen: i64,
) -> Result<Value, ExitError> {
    // An edited key keeps its lease.
    let put = pb::PutRequest {
        key: key.clone().into(),
        value: value.into(),
        ignore_lease: seen != 0,
        ..Default::default()
    };
    change_unless_newer(client, key, seen, Request::RequestPut(put)).await
}

/// Deletes the key, unless it has changed since the `seen` revision.
pub(super) async fn delete(
    client: &CtlClient,
    key: Vec<u8>,
    seen: i64,
) -> Result<Value, ExitError> {
    let delete = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
    change_unless_newer(client, key, seen, Request::RequestDeleteRange(delete)).await
}

async fn change_unless_newer(
    client: &CtlClient,
    key: Vec<u8>,
    seen: i64,
    change: Request,
) -> Result<Value, ExitError> {
    let read = pb::RangeRequest { key: key.clone().into(), ..Default::default() };
    let op = |request| pb::RequestOp { request: Some(request) };
    let unchanged = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.into(),
        target_union: Some(TargetUnion::ModRevision(seen)),
        ..Default::default()
    };
    let request = client.fits(pb::TxnRequest {
        compare: vec![unchanged],
        success: vec![op(change)],
        failure: vec![op(Request::RequestRange(read))],
    })?;
    let done = client.short(client.kv().await?.txn(request)).await?;
    if done.succeeded {
        return Ok(json!({ "revision": done.header.unwrap_or_default().revision }));
    }
    let newer = done.responses.into_iter().find_map(|response| match response.response {
        Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
        _ => None,
    });
    Ok(json!({ "newer": newer.as_ref().map(version) }))
}
