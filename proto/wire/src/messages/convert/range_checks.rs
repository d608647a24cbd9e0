//! Keeps a transaction's ranges checked where etcd 3.5 and 3.6 would drop them.
//!
//! Where no client waits for the result, as at a follower or in a replay, those releases remove the ranges of a
//! transaction before they check it. They then execute one that all others have refused for a range's revision
//! or permission. They leave nested transactions alone, so in a log entry each branch ends with one that repeats
//! these checks. It changes nothing else, and a member of ours drops it when it parses the entry.

use crate::messages::wire::etcdserverpb as pb;
use pb::request_op::Request;

/// Adds the checks to the transaction of an entry.
pub(super) fn add(request: &mut pb::InternalRaftRequest) {
    each_branch(request, |ops, has_user| ops.extend(checks(ops, has_user)));
}

/// Undoes [`add`].
pub(super) fn remove(request: &mut pb::InternalRaftRequest) {
    each_branch(request, |ops, has_user| {
        if let [before @ .., last] = &ops[..]
            && matches!(last.request, Some(Request::RequestTxn(_)))
            && checks(before, has_user).as_ref() == Some(last)
        {
            ops.pop();
        }
    });
}

fn each_branch(request: &mut pb::InternalRaftRequest, each: fn(&mut Vec<pb::RequestOp>, bool)) {
    // Without a user, either nothing needs a permission or the writes lack it, too.
    let has_user = request.header.as_ref().is_some_and(|header| !header.username.is_empty());
    if let Some(txn) = &mut request.txn {
        each(&mut txn.success, has_user);
        each(&mut txn.failure, has_user);
    }
}

/// Revisions are checked in the branch that is taken. Permissions are also checked in the other one, which
/// costs no read.
fn checks(ops: &[pb::RequestOp], has_user: bool) -> Option<pb::RequestOp> {
    let mut checks = pb::TxnRequest::default();
    for op in ops {
        let Some(Request::RequestRange(range)) = &op.request else { continue };
        let branch = match range.revision {
            0 if has_user => &mut checks.failure,
            0 => continue,
            _ => &mut checks.success,
        };
        let count = pb::RangeRequest {
            key: range.key.clone(),
            range_end: range.range_end.clone(),
            revision: range.revision,
            count_only: true,
            ..Default::default()
        };
        branch.push(pb::RequestOp { request: Some(Request::RequestRange(count)) });
    }
    let is_needed = !checks.success.is_empty() || !checks.failure.is_empty();
    is_needed.then_some(pb::RequestOp { request: Some(Request::RequestTxn(checks)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(revision: i64) -> pb::RequestOp {
        let range = pb::RangeRequest { key: "key".into(), revision, ..Default::default() };
        pb::RequestOp { request: Some(Request::RequestRange(range)) }
    }

    #[test]
    fn only_what_may_be_refused_is_checked_again_and_no_reader_sees_it() {
        let lookalike = checks(&[range(5)], false).expect("it has a revision");
        for (ops, username, is_added) in [
            (vec![], "user", false),
            (vec![range(0)], "", false),
            (vec![range(0)], "user", true),
            (vec![range(0), range(-1)], "", true),
            (vec![lookalike.clone()], "user", false),
            (vec![range(5), lookalike], "", true),
        ] {
            let header = pb::RequestHeader { username: username.into(), ..Default::default() };
            let txn = pb::TxnRequest { compare: vec![], success: ops.clone(), failure: ops };
            let sent = pb::InternalRaftRequest {
                header: Some(header),
                txn: Some(txn),
                ..Default::default()
            };
            let mut logged = sent.clone();
            add(&mut logged);
            assert_eq!(logged != sent, is_added, "{sent:?}");
            remove(&mut logged);
            assert_eq!(logged, sent);
        }
    }
}
