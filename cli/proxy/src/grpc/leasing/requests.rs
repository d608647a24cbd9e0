//! The transactions of the leasing protocol.

use crate::grpc::namespace::Namespace;
use bytes::Bytes;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::mvccpb::KeyValue;
use keel_wire::messages::refusal::BadRequest;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;
use std::collections::BTreeSet;

/// The value of a leasing key that a writer waits for.
pub(super) const REVOKE: &[u8] = b"REVOKE";

/// The most keys and ranges of a write that are checked one by one. Each check counts against the
/// cluster's limit of operations, so a larger write has one for the range that covers all its keys.
const GUARDS_MAX: usize = 16;

/// A key and a range end, as in requests.
type KeyRange = (Bytes, Bytes);

/// Whether the newest version of one key answers a request.
pub(super) fn reads_newest_of_one_key(request: &pb::RangeRequest) -> bool {
    let pb::RangeRequest { key, serializable, keys_only, count_only, limit, .. } = request.clone();
    *request
        == pb::RangeRequest { key, serializable, keys_only, count_only, limit, ..<_>::default() }
}

/// What such a request gets of the response with the whole key.
pub(super) fn narrowed(
    mut whole: pb::RangeResponse,
    request: &pb::RangeRequest,
) -> pb::RangeResponse {
    if request.count_only {
        whole.kvs.clear();
    } else if request.keys_only {
        whole.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
    }
    whole
}

/// Reads a key and creates its leasing key. If there is one, it reads both. A key with a lease gets no
/// owner, since its expiry would ask nobody.
pub(super) fn acquire(
    prefix: &Namespace,
    key: &Bytes,
    lease: i64,
) -> Result<pb::TxnRequest, BadRequest> {
    let mut leasing_key = key.clone();
    prefix.enter(&mut leasing_key, &mut Bytes::new())?;
    let has_no_lease = pb::Compare {
        key: key.clone(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Lease.into(),
        target_union: Some(TargetUnion::Lease(0)),
        ..Default::default()
    };
    let put = pb::PutRequest { key: leasing_key.clone(), lease, ..Default::default() };
    let (key, leasing_key) = ((key.clone(), Bytes::new()), (leasing_key, Bytes::new()));
    Ok(pb::TxnRequest {
        compare: vec![created_at(leasing_key.clone(), 0), has_no_lease],
        success: vec![get(key.clone()), operation(Request::RequestPut(put))],
        failure: vec![get(key), get(leasing_key)],
    })
}

/// Executes a write if its keys have no leasing keys, and reads those otherwise.
pub(super) fn guarded(prefix: &Namespace, write: Request) -> Result<pb::TxnRequest, BadRequest> {
    let mut written = BTreeSet::new();
    add_written(&write, &mut written);
    if written.len() > GUARDS_MAX {
        written = covering(&written).into_iter().collect();
    }
    let mut txn = pb::TxnRequest { success: vec![operation(write)], ..Default::default() };
    for (mut key, mut end) in written {
        prefix.enter(&mut key, &mut end)?;
        txn.compare.push(created_at((key.clone(), end.clone()), 0));
        txn.failure.push(get((key, end)));
    }
    Ok(txn)
}

/// Asks the owner of a leasing key to delete it, unless that has happened.
pub(super) fn revoke(leasing_key: &KeyValue) -> pb::TxnRequest {
    let (key, value) = (leasing_key.key.clone(), Bytes::from_static(REVOKE));
    let put = pb::PutRequest { key, value, ignore_lease: true, ..Default::default() };
    if_it_still_exists(leasing_key, Request::RequestPut(put))
}

/// Deletes a leasing key, but not a later one of the same name.
pub(super) fn release(leasing_key: &KeyValue) -> pb::TxnRequest {
    let delete = pb::DeleteRangeRequest { key: leasing_key.key.clone(), ..Default::default() };
    if_it_still_exists(leasing_key, Request::RequestDeleteRange(delete))
}

/// Reads a range.
pub(super) fn list(key: Bytes, end: Bytes) -> pb::TxnRequest {
    pb::TxnRequest { success: vec![get((key, end))], ..Default::default() }
}

/// What a transaction has read, each part with its header.
pub(super) fn ranges(done: pb::TxnResponse) -> impl Iterator<Item = pb::RangeResponse> {
    done.responses.into_iter().filter_map(move |op| match op.response? {
        Response::ResponseRange(range) => Some(pb::RangeResponse { header: done.header, ..range }),
        _ => None,
    })
}

/// Whether a request can change a key.
pub(in crate::grpc) fn writes(request: &Request) -> bool {
    let mut written = BTreeSet::new();
    add_written(request, &mut written);
    !written.is_empty()
}

fn add_written(request: &Request, written: &mut BTreeSet<KeyRange>) {
    match request {
        Request::RequestPut(put) => drop(written.insert((put.key.clone(), Bytes::new()))),
        Request::RequestDeleteRange(delete) => {
            written.insert((delete.key.clone(), delete.range_end.clone()));
        }
        Request::RequestTxn(txn) => {
            let inner = txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref());
            inner.for_each(|request| add_written(request, written));
        }
        Request::RequestRange(_) => {}
    }
}

/// The shortest range that contains all of them.
fn covering(ranges: &BTreeSet<KeyRange>) -> Option<KeyRange> {
    let (first, _) = ranges.first()?;
    if ranges.iter().any(|(_, end)| end[..] == [0]) {
        return Some((first.clone(), Bytes::from_static(&[0])));
    }
    let end = |(key, end): &KeyRange| end.clone().max([key, &[0][..]].concat().into());
    Some((first.clone(), ranges.iter().map(end).max()?))
}

fn if_it_still_exists(leasing_key: &KeyValue, request: Request) -> pb::TxnRequest {
    let same = created_at((leasing_key.key.clone(), Bytes::new()), leasing_key.create_revision);
    pb::TxnRequest { compare: vec![same], success: vec![operation(request)], failure: Vec::new() }
}

/// Holds if all keys of a range were created at a revision; for 0, if there are none.
fn created_at((key, range_end): KeyRange, revision: i64) -> pb::Compare {
    pb::Compare {
        key,
        range_end,
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
    }
}

fn get((key, range_end): KeyRange) -> pb::RequestOp {
    operation(Request::RequestRange(pb::RangeRequest { key, range_end, ..Default::default() }))
}

fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_guarded_for_each_key_at_any_depth_and_a_large_one_as_a_whole() {
        let delete = |key: &str, end: &str| {
            let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key, range_end, prev_kv: false })
        };
        let txn = |inner: Vec<Request>| {
            let failure = inner.into_iter().map(operation).collect();
            Request::RequestTxn(pb::TxnRequest { failure, ..Default::default() })
        };
        let many = |last: Request| {
            txn((10..26).map(|nth| delete(&format!("k{nth}"), "")).chain([last]).collect())
        };
        let table: [(Request, &[[&str; 2]]); 6] = [
            (delete("a", ""), &[["l/a", ""]]),
            (delete("a", "\0"), &[["l/a", "l0"]]),
            (
                txn(vec![delete("c", "e"), txn(vec![delete("a", "")])]),
                &[["l/a", ""], ["l/c", "l/e"]],
            ),
            (many(delete("a", "")), &[["l/a", "l/k25\0"]]),
            (many(delete("k2", "x")), &[["l/k10", "l/x"]]),
            (many(delete("k2", "\0")), &[["l/k10", "l0"]]),
        ];
        for (write, expected) in table {
            let guards = guarded(&Namespace::new("l/"), write).expect("there are keys").compare;
            let text = |bytes| std::str::from_utf8(bytes).expect("it is text");
            let guards: Vec<_> =
                guards.iter().map(|it| [text(&it.key), text(&it.range_end)]).collect();
            assert_eq!(guards, expected);
        }
    }
}
