//! A call of the history as a gRPC request.

use super::Connection;
use crate::clients::client_model::is_transient;
use crate::clients::requests::{both, swap};
use crate::run::history::{Call, Outcome};
use bytes::Bytes;
use http::Uri;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use prost::Message;
use std::time::Duration;
use tonic::{Request, Status};

/// Sends a request to one member, with a timeout.
pub(crate) async fn send_call(
    connection: Connection,
    call: &Call,
    timeout: Duration,
) -> Result<Outcome, Status> {
    let mut kv = KvClient::with_origin(connection.clone(), origin());
    let mut lease = LeaseClient::with_origin(connection, origin());
    let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    Ok(match call {
        Call::Get { key } | Call::SerializableGet { key } => {
            let serializable = matches!(call, Call::SerializableGet { .. });
            let range = pb::RangeRequest { key: text(key), serializable, ..Default::default() };
            let range = kv.range(bounded(range, timeout)).await?.into_inner();
            Outcome::Read { revision: revision(range.header), found: found(range.kvs.first()) }
        }
        Call::Put { key, value, lease } => {
            let put = pb::PutRequest {
                key: text(key),
                value: text(value),
                lease: lease.0,
                ..Default::default()
            };
            let put = kv.put(bounded(put, timeout)).await?.into_inner();
            Outcome::Wrote { revision: revision(put.header), changed: true }
        }
        Call::Delete { key } => {
            let delete = pb::DeleteRangeRequest { key: text(key), ..Default::default() };
            let delete = kv.delete_range(bounded(delete, timeout)).await?.into_inner();
            let changed = delete.deleted > 0;
            Outcome::Wrote { revision: revision(delete.header), changed }
        }
        Call::CompareAndSwap { key, from, to } => {
            let txn = sent(&swap(key, from.as_deref(), to));
            let txn = kv.txn(bounded(txn, timeout)).await?.into_inner();
            let revision = revision(txn.header);
            match txn.responses.into_iter().next().and_then(|op| op.response) {
                Some(pb::response_op::Response::ResponseRange(range)) => {
                    Outcome::Read { revision, found: found(range.kvs.first()) }
                }
                _ => Outcome::Wrote { revision, changed: true },
            }
        }
        Call::PutBoth { key, value, other, past } => {
            let txn = sent(&both(key, value, other, *past));
            let txn = kv.txn(bounded(txn, timeout)).await?.into_inner();
            Outcome::Wrote { revision: revision(txn.header), changed: true }
        }
        Call::Grant { lease: id, ttl } => {
            let grant = pb::LeaseGrantRequest { id: id.0, ttl: *ttl };
            let grant = lease.lease_grant(bounded(grant, timeout)).await?.into_inner();
            Outcome::Lease { ttl: grant.ttl }
        }
        Call::Renew { lease: id } => {
            let ask = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: id.0 }]);
            let answers = lease.lease_keep_alive(bounded(ask, timeout)).await?;
            let answer = answers.into_inner().message().await?;
            let answer = answer.ok_or_else(|| Status::unknown("no answer"))?;
            Outcome::Lease { ttl: answer.ttl }
        }
        Call::Compact { revision } => {
            let compact = pb::CompactionRequest { revision: *revision, physical: false };
            kv.compact(bounded(compact, timeout)).await?;
            Outcome::Done
        }
    })
}

/// Clears all alarms, as `etcdctl alarm disarm` does.
pub(crate) async fn disarm(connection: Connection) -> Result<(), Status> {
    let mut client = MaintenanceClient::with_origin(connection, origin());
    let action = pb::alarm_request::AlarmAction::Deactivate.into();
    let raised = client.alarm(pb::AlarmRequest::default()).await?.into_inner().alarms;
    for pb::AlarmMember { member_id, alarm } in raised {
        client.alarm(pb::AlarmRequest { action, member_id, alarm }).await?;
    }
    Ok(())
}

/// A request with a deadline that the server knows, too.
pub(crate) fn bounded<T>(request: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(request);
    request.set_timeout(timeout);
    request
}

/// Converts a transaction into the type of the generated client.
fn sent(txn: &impl Message) -> pb::TxnRequest {
    pb::TxnRequest::decode(txn.encode_to_vec().as_slice()).expect("both are etcd's")
}

fn revision(header: Option<pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

fn found(kv: Option<&KeyValue>) -> Option<(String, i64)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    kv.map(|kv| (text(&kv.value), kv.mod_revision))
}

/// The outcome of a call that has failed.
pub(crate) fn refusal(status: &Status) -> Outcome {
    let why = format!("{:?}: {}", status.code(), status.message());
    Outcome::Refused { why, passes: is_transient(status.code()) }
}

/// The scheme and the authority of requests, which servers ignore.
pub(crate) fn origin() -> Uri {
    Uri::from_static("http://keel")
}
