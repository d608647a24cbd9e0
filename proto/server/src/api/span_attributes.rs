//! The attributes of trace spans, with etcd's names. The audit log learns of reads here, too.

use super::identity::CallerIdentity;
use crate::telemetry::audit::KeyAction;
use crate::telemetry::spans::{Span, text};
use keel_wire::messages::convert::request::is_read_only;
use keel_wire::messages::wire::etcdserverpb as pb;
use opentelemetry::KeyValue;
use pb::request_op::Request as Op;

impl CallerIdentity {
    /// The credentials, with a span for a range request.
    pub(super) fn ranging(self, of: &pb::RangeRequest) -> CallerIdentity {
        self.record.add_read(KeyAction::Read, &of.key, &of.range_end);
        self.with_child_span("range", || {
            let [begin, end, revision, limit, count] = range(of);
            [begin, end, revision, limit, count, KeyValue::new("keys_only", of.keys_only)]
        })
    }

    /// The credentials, with a span for a `RangeStream`.
    pub(super) fn streaming(self, of: &pb::RangeRequest) -> CallerIdentity {
        self.record.add_read(KeyAction::Read, &of.key, &of.range_end);
        self.with_child_span("range_streaming", || range(of))
    }

    pub(super) fn putting(self, put: &pb::PutRequest) -> CallerIdentity {
        self.with_child_span("put", || [text("key", &put.key)])
    }

    pub(super) fn deleting(self, delete: &pb::DeleteRangeRequest) -> CallerIdentity {
        self.with_child_span("delete_range", || {
            [text("range_begin", &delete.key), text("range_end", &delete.range_end)]
        })
    }

    pub(super) fn transacting(self, txn: &pb::TxnRequest) -> CallerIdentity {
        let count = |ops: usize| i64::try_from(ops).unwrap_or(i64::MAX);
        self.with_child_span("txn", || {
            let compared = txn.compare.iter().map(|compare| &*compare.key);
            let (compares, success) = (txn.compare.len(), &txn.success);
            [
                text("compare_first_key", first(compared)),
                text("success_first_key", first(success.iter().map(key))),
                KeyValue::new("success_first_type", success.iter().find_map(kind).unwrap_or("")),
                KeyValue::new("success_first_lease", success.iter().find_map(lease).unwrap_or(-1)),
                KeyValue::new("compare_len", count(compares)),
                KeyValue::new("success_len", count(success.len())),
                KeyValue::new("failure_len", count(txn.failure.len())),
                KeyValue::new("read_only", is_read_only(txn)),
            ]
        })
    }

    pub(super) fn compacting(self, compaction: &pb::CompactionRequest) -> CallerIdentity {
        self.with_child_span("compact", || {
            let physical = KeyValue::new("is_physical", compaction.physical);
            [physical, KeyValue::new("rev", compaction.revision)]
        })
    }

    pub(super) fn granting(self, grant: &pb::LeaseGrantRequest) -> CallerIdentity {
        self.with_child_span("lease_grant", || {
            [KeyValue::new("id", grant.id), KeyValue::new("ttl", grant.ttl)]
        })
    }

    pub(super) fn revoking(self, revoke: &pb::LeaseRevokeRequest) -> CallerIdentity {
        self.with_child_span("lease_revoke", || [KeyValue::new("id", revoke.id)])
    }

    /// The span for one renewal of a keep-alive stream.
    pub(super) fn renewal(&self, lease: i64) -> Span {
        self.span.part("lease_renew", || [KeyValue::new("id", lease)])
    }

    /// The span for one watch of a stream.
    pub(super) fn watch(&self, watch: &pb::WatchCreateRequest) -> Span {
        self.span.part("watch", || {
            [
                text("key", &watch.key),
                text("range_end", &watch.range_end),
                KeyValue::new("start_rev", watch.start_revision),
                KeyValue::new("progress_notify", watch.progress_notify),
                KeyValue::new("prev_kv", watch.prev_kv),
                KeyValue::new("fragment", watch.fragment),
            ]
        })
    }
}

fn range(of: &pb::RangeRequest) -> [KeyValue; 5] {
    [
        text("range_begin", &of.key),
        text("range_end", &of.range_end),
        KeyValue::new("rev", of.revision),
        KeyValue::new("limit", of.limit),
        KeyValue::new("count_only", of.count_only),
    ]
}

/// The first key that is not empty.
fn first<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> &'a [u8] {
    keys.find(|key| !key.is_empty()).unwrap_or_default()
}

fn key(op: &pb::RequestOp) -> &[u8] {
    match &op.request {
        Some(Op::RequestPut(put)) => &put.key,
        Some(Op::RequestRange(range)) => &range.key,
        Some(Op::RequestDeleteRange(delete)) => &delete.key,
        Some(Op::RequestTxn(_)) | None => &[],
    }
}

fn kind(op: &pb::RequestOp) -> Option<&'static str> {
    op.request.as_ref().map(|request| match request {
        Op::RequestPut(_) => "put",
        Op::RequestRange(_) => "range",
        Op::RequestDeleteRange(_) => "delete_range",
        Op::RequestTxn(_) => "txn",
    })
}

fn lease(op: &pb::RequestOp) -> Option<i64> {
    match &op.request {
        Some(Op::RequestPut(put)) => Some(put.lease),
        _ => None,
    }
}
