//! One key: its value and history, and guarded changes.

use super::leases;
use super::value::{self, Secrets};
use crate::client::CtlClient;
use crate::key_history::{self, CHEAP, KeyHistory, KeyRange};
use keel_tools::exit::ExitError;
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

/// The current version, and the revision at which it was read. That needs no quorum: a change is guarded by
/// the revision anyway.
pub(super) async fn read(
    client: &CtlClient,
    key: Vec<u8>,
    secrets: Secrets,
) -> Result<Value, ExitError> {
    let request = pb::RangeRequest { key: key.into(), serializable: true, ..Default::default() };
    let read = client.short(client.kv().await?.range(request)).await?;
    let current = read.kvs.first().map(|kv| version(kv, secrets));
    Ok(json!({ "revision": read.header.unwrap_or_default().revision, "current": current }))
}

/// The last changes up to a revision, the newest first, and the revision that they follow.
pub(super) async fn history(
    client: &CtlClient,
    key: &[u8],
    revision: i64,
    secrets: Secrets,
) -> Result<Value, ExitError> {
    let range = KeyRange::of_key(key);
    let compacted = key_history::compacted(client, &range).await?;
    let mut since = compacted.max(revision - CHEAP);
    let mut history = KeyHistory::new(client, &range, (since, revision), None);
    let mut events = VecDeque::new();
    while let Some(more) = history.next().await? {
        events.extend(more);
        if let Some(dropped) = events.drain(..events.len().saturating_sub(CHANGES)).next_back() {
            since = key_history::revision(&dropped);
        }
    }
    let changes: Vec<Value> =
        events.iter().rev().filter_map(|event| change(event, secrets)).collect();
    Ok(json!({ "since": since, "changes": changes }))
}

/// A change, with the values before and after it if the key had any.
fn change(event: &mvccpb::Event, secrets: Secrets) -> Option<Value> {
    let kv = event.kv.as_ref()?;
    let shown = |kv: &mvccpb::KeyValue| match kv.value.len() {
        size if size > OLD_VALUE_MAX => json!({ "size": size }),
        _ => value::shown(&kv.key, &kv.value, secrets),
    };
    let after = (event.r#type() == mvccpb::event::EventType::Put).then(|| shown(kv));
    let before = event.prev_kv.as_ref().map(shown);
    Some(json!({ "revision": kv.mod_revision, "before": before, "after": after }))
}

fn version(kv: &mvccpb::KeyValue, secrets: Secrets) -> Value {
    let mut shown = value::shown(&kv.key, &kv.value, secrets);
    shown["created"] = kv.create_revision.into();
    shown["revision"] = kv.mod_revision.into();
    shown["version"] = kv.version.into();
    if kv.lease != 0 {
        shown["lease"] = leases::id_text(kv.lease).into();
    }
    shown
}

/// Writes a value, unless the key has changed since the `seen` revision; 0 means that it did not exist.
pub(super) async fn put(
    client: &CtlClient,
    key: Vec<u8>,
    value: Vec<u8>,
    seen: i64,
    secrets: Secrets,
) -> Result<Value, ExitError> {
    // An edited key keeps its lease.
    let put = pb::PutRequest {
        key: key.clone().into(),
        value: value.into(),
        ignore_lease: seen != 0,
        ..Default::default()
    };
    change_unless_newer(client, key, seen, Request::RequestPut(put), secrets).await
}

/// Deletes the key, unless it has changed since the `seen` revision.
pub(super) async fn delete(
    client: &CtlClient,
    key: Vec<u8>,
    seen: i64,
    secrets: Secrets,
) -> Result<Value, ExitError> {
    let delete = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
    change_unless_newer(client, key, seen, Request::RequestDeleteRange(delete), secrets).await
}

async fn change_unless_newer(
    client: &CtlClient,
    key: Vec<u8>,
    seen: i64,
    change: Request,
    secrets: Secrets,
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
    Ok(json!({ "newer": newer.as_ref().map(|kv| version(kv, secrets)) }))
}
