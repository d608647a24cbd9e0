//! Converts the core's replies into responses. Those are the types of [`wire`](crate::messages::wire), which hold
//! key-values in their stored form, and encode to the same bytes as the ordinary ones.

use crate::messages::wire::{Stored, etcdserverpb as pb};
use keel_core::command::{DeleteReply, OpReply, PutReply, RangeReply, TxnReply};
use pb::response_op::Response as Inner;

/// The response to a range.
#[must_use]
#[inline]
pub fn range(header: Option<pb::ResponseHeader>, reply: RangeReply) -> pb::RangeResponse {
    let kvs = reply.records.into_iter().map(Stored).collect();
    pb::RangeResponse { header, kvs, more: reply.more, count: reply.count }
}

/// The response to a put.
#[must_use]
#[inline]
pub fn put(header: Option<pb::ResponseHeader>, reply: PutReply) -> pb::PutResponse {
    pb::PutResponse { header, prev_kv: reply.prev.map(Stored) }
}

/// The response to a deletion.
#[must_use]
#[inline]
pub fn delete(header: Option<pb::ResponseHeader>, reply: DeleteReply) -> pb::DeleteRangeResponse {
    let prev_kvs = reply.prevs.into_iter().map(Stored).collect();
    pb::DeleteRangeResponse { header, deleted: reply.deleted, prev_kvs }
}

/// The response to a transaction, with those to its operations.
#[must_use]
pub fn txn(header: Option<pb::ResponseHeader>, reply: TxnReply) -> pb::TxnResponse {
    let inside = |revision| Some(pb::ResponseHeader { revision, ..Default::default() });
    let responses = reply.replies.into_iter().map(|reply| {
        let response = match reply {
            OpReply::Range(reply) => Inner::ResponseRange(range(inside(reply.revision), reply)),
            OpReply::Put(reply) => Inner::ResponsePut(put(inside(reply.revision), reply)),
            OpReply::Delete(reply) => {
                Inner::ResponseDeleteRange(delete(inside(reply.revision), reply))
            }
            // As in etcd, the header of an inner transaction is empty but present.
            OpReply::Txn(reply) => Inner::ResponseTxn(txn(inside(0), reply)),
        };
        pb::ResponseOp { response: Some(response) }
    });
    pb::TxnResponse { header, succeeded: reply.succeeded, responses: responses.collect() }
}
