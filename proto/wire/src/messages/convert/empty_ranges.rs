//! Gives a transaction's empty ranges a form that all versions of etcd judge alike.
//!
//! Whether a user may name a range that ends before its start depends on the shape of etcd's tree of permissions
//! (`core/src/store/auth/inverted.rs`), which 3.7 has changed. Members would then disagree on whether the transaction's
//! writes happen. A range that ends at its start is as empty, and needs the permission for that key in any tree.

use crate::messages::wire::etcdserverpb as pb;
use bytes::Bytes;
use pb::request_op::Request;

/// Lets each inverted range end at its start. Returns whether there was one.
pub(super) fn normalize(txn: &mut pb::TxnRequest) -> bool {
    let mut has_changed = false;
    for compare in &mut txn.compare {
        has_changed |= raise_end(&compare.key, &mut compare.range_end);
    }
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        has_changed |= match &mut op.request {
            Some(Request::RequestRange(range)) => raise_end(&range.key, &mut range.range_end),
            Some(Request::RequestDeleteRange(delete)) => {
                raise_end(&delete.key, &mut delete.range_end)
            }
            Some(Request::RequestTxn(txn)) => normalize(txn),
            Some(Request::RequestPut(_)) | None => false,
        };
    }
    has_changed
}

fn raise_end(key: &Bytes, end: &mut Bytes) -> bool {
    let is_inverted = !matches!(end[..], [] | [0]) && *end < *key;
    if is_inverted {
        end.clone_from(key);
    }
    is_inverted
}
