//! Finds keys that a transaction would change twice, by etcd's exact rule.
//!
//! Clients see the rule, so its quirks are kept: deletions conflict with the puts of their own
//! level in any order; those of an inner transaction conflict with later puts, but not with earlier
//! ones; the two branches of an inner transaction exclude each other and never conflict; and a
//! deletion "from this key on" conflicts with nothing, because etcd takes its `range_end` for a
//! plain key. But a put that keeps a value or a lease is refused after that deletion, too: it has
//! nothing to keep, and an etcd that applies it ends.

use crate::messages::refusal::BadRequest;
use crate::messages::wire::etcdserverpb as pb;
use bytes::Bytes;
use pb::request_op::Request;
use std::collections::BTreeSet;

/// The keys that one list of operations changes.
#[derive(Default)]
struct KeyChangeSet {
    puts: BTreeSet<Bytes>,
    deletes: Vec<DeletedRange>,
}

/// A deletion's range by its raw bounds.
#[derive(Clone)]
struct DeletedRange {
    from: Bytes,
    to: Bytes,
}

impl DeletedRange {
    fn of(request: &pb::DeleteRangeRequest) -> DeletedRange {
        DeletedRange { from: request.key.clone(), to: request.range_end.clone() }
    }

    fn hits(&self, key: &[u8]) -> bool {
        if self.to.is_empty() {
            self.from == key
        } else {
            self.from <= key && key < self.to.as_ref()
        }
    }
}

/// Refuses a list that changes a key twice.
pub(super) fn check(ops: &[pb::RequestOp]) -> Result<(), BadRequest> {
    changes(ops)?;
    check_kept(ops, None).map(drop)
}

/// Refuses a put that keeps something of a key at or after `deleted`. Returns the first key from
/// which on all may be deleted after these operations.
fn check_kept<'a>(
    ops: &'a [pb::RequestOp],
    mut deleted: Option<&'a Bytes>,
) -> Result<Option<&'a Bytes>, BadRequest> {
    for request in ops.iter().filter_map(|op| op.request.as_ref()) {
        let more = match request {
            Request::RequestDeleteRange(delete) if delete.range_end[..] == [0] => {
                [Some(&delete.key), deleted]
            }
            Request::RequestTxn(txn) => {
                [check_kept(&txn.success, deleted)?, check_kept(&txn.failure, deleted)?]
            }
            Request::RequestPut(put)
                if (put.ignore_value || put.ignore_lease)
                    && deleted.is_some_and(|from| *from <= put.key) =>
            {
                return Err(BadRequest::DuplicateKey);
            }
            _ => continue,
        };
        deleted = more.into_iter().flatten().min();
    }
    Ok(deleted)
}

fn changes(ops: &[pb::RequestOp]) -> Result<KeyChangeSet, BadRequest> {
    let mut all = KeyChangeSet::default();
    for request in ops.iter().filter_map(|op| op.request.as_ref()) {
        if let Request::RequestDeleteRange(delete) = request {
            all.deletes.push(DeletedRange::of(delete));
        }
    }
    for request in ops.iter().filter_map(|op| op.request.as_ref()) {
        if let Request::RequestTxn(txn) = request {
            all.include(changes(&txn.success)?, changes(&txn.failure)?)?;
        }
    }
    for request in ops.iter().filter_map(|op| op.request.as_ref()) {
        if let Request::RequestPut(put) = request {
            all.put(put.key.clone())?;
        }
    }
    Ok(all)
}

impl KeyChangeSet {
    fn put(&mut self, key: Bytes) -> Result<(), BadRequest> {
        if self.deletes.iter().any(|delete| delete.hits(&key)) || !self.puts.insert(key) {
            return Err(BadRequest::DuplicateKey);
        }
        Ok(())
    }

    /// Adds an inner transaction, of which only one branch is executed.
    fn include(&mut self, success: KeyChangeSet, failure: KeyChangeSet) -> Result<(), BadRequest> {
        for key in &success.puts {
            self.put(key.clone())?;
        }
        for key in failure.puts {
            if success.puts.contains(&key) {
                continue;
            }
            self.put(key)?;
        }
        self.deletes.extend(success.deletes);
        self.deletes.extend(failure.deletes);
        Ok(())
    }
}
