//! `--namespace`: clients see the keys with a prefix as if there were no others.

use bytes::Bytes;
use keel_tools::key_levels::behind_prefix;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use keel_wire::messages::refusal::BadRequest;
use pb::request_op::Request;
use pb::response_op::Response;

/// The prefix that all keys have in the cluster, and none have for clients.
#[derive(Clone, Debug, Default)]
pub(super) struct Namespace(Bytes);

impl Namespace {
    pub(super) fn new(prefix: &str) -> Namespace {
        Namespace(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    /// Whether there is no prefix.
    pub(super) fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the prefix to a key and a range end.
    ///
    /// # Errors
    ///
    /// The key is empty, which the cluster could not detect any more.
    pub(super) fn enter(&self, key: &mut Bytes, end: &mut Bytes) -> Result<(), BadRequest> {
        if key.is_empty() {
            return Err(BadRequest::EmptyKey);
        }
        *key = self.inside(key);
        match end.as_ref() {
            [] => {}
            // Everything from the key on: up to the end of the namespace.
            [0] => *end = behind_prefix(&self.0).into(),
            _ => *end = self.inside(end),
        }
        Ok(())
    }

    fn inside(&self, key: &[u8]) -> Bytes {
        [&self.0[..], key].concat().into()
    }

    /// Removes the prefix from a key; returns whether it had one.
    pub(super) fn leave(&self, key: &mut Bytes) -> bool {
        let inside = key.starts_with(&self.0);
        if inside {
            *key = key.slice(self.0.len()..);
        }
        inside
    }

    fn versions<'a>(&self, versions: impl IntoIterator<Item = &'a mut mvccpb::KeyValue>) {
        for version in versions {
            self.leave(&mut version.key);
        }
    }

    /// Adds the prefix to all keys of a transaction.
    ///
    /// # Errors
    ///
    /// A key is empty.
    pub(super) fn txn(&self, request: &mut pb::TxnRequest) -> Result<(), BadRequest> {
        for compare in &mut request.compare {
            self.enter(&mut compare.key, &mut compare.range_end)?;
        }
        for op in request.success.iter_mut().chain(&mut request.failure) {
            match &mut op.request {
                Some(Request::RequestRange(range)) => {
                    self.enter(&mut range.key, &mut range.range_end)?;
                }
                Some(Request::RequestPut(put)) => self.enter(&mut put.key, &mut Bytes::new())?,
                Some(Request::RequestDeleteRange(delete)) => {
                    self.enter(&mut delete.key, &mut delete.range_end)?;
                }
                Some(Request::RequestTxn(txn)) => self.txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Removes the prefix from the keys in a response.
    pub(super) fn ranged(&self, answer: &mut pb::RangeResponse) {
        self.versions(&mut answer.kvs);
    }

    pub(super) fn put(&self, answer: &mut pb::PutResponse) {
        self.versions(&mut answer.prev_kv);
    }

    pub(super) fn deleted(&self, answer: &mut pb::DeleteRangeResponse) {
        self.versions(&mut answer.prev_kvs);
    }

    pub(super) fn done(&self, answer: &mut pb::TxnResponse) {
        for op in &mut answer.responses {
            match &mut op.response {
                Some(Response::ResponseRange(range)) => self.ranged(range),
                Some(Response::ResponsePut(put)) => self.put(put),
                Some(Response::ResponseDeleteRange(deleted)) => self.deleted(deleted),
                Some(Response::ResponseTxn(txn)) => self.done(txn),
                None => {}
            }
        }
    }

    pub(super) fn watched(&self, answer: &mut pb::WatchResponse) {
        for event in &mut answer.events {
            self.versions(event.kv.iter_mut().chain(&mut event.prev_kv));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_end_inside() {
        let entered = |namespace: &[u8], key: &'static [u8], end: &'static [u8]| {
            let namespace = Namespace(Bytes::copy_from_slice(namespace));
            let (mut key, mut end) = (Bytes::from_static(key), Bytes::from_static(end));
            namespace.enter(&mut key, &mut end).expect("there is a key");
            (key.to_vec(), end.to_vec())
        };
        let table: [[&[u8]; 5]; 5] = [
            [b"n/", b"a", b"", b"n/a", b""],
            [b"n/", b"a", b"c", b"n/a", b"n/c"],
            [b"n/", b"a", b"\0", b"n/a", b"n0"],
            [b"n\xff", b"\0", b"\0", b"n\xff\0", b"o"],
            [b"\xff", b"a", b"\0", b"\xffa", b"\0"],
        ];
        for [namespace, key, end, inside, until] in table {
            assert_eq!(entered(namespace, key, end), (inside.to_vec(), until.to_vec()));
        }
    }

    #[test]
    fn a_transaction_is_inside_at_any_depth() {
        let namespace = Namespace::new("n/");
        let op = |request| pb::RequestOp { request: Some(request) };
        let put = pb::PutRequest { key: "a".into(), ..Default::default() };
        let inner =
            pb::TxnRequest { failure: vec![op(Request::RequestPut(put))], ..Default::default() };
        let compare = pb::Compare { key: "a".into(), range_end: "\0".into(), ..Default::default() };
        let mut txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![op(Request::RequestTxn(inner))],
            failure: Vec::new(),
        };
        namespace.txn(&mut txn).expect("there are keys");
        let nothing = pb::RangeRequest::default();
        let mut empty = pb::TxnRequest {
            success: vec![op(Request::RequestRange(nothing))],
            ..Default::default()
        };
        assert_eq!(namespace.txn(&mut empty), Err(BadRequest::EmptyKey));
        assert_eq!(txn.compare[0].range_end, "n0");
        let Some(Request::RequestTxn(inner)) = &txn.success[0].request else { panic!("a txn") };
        let Some(Request::RequestPut(put)) = &inner.failure[0].request else { panic!("a put") };
        assert_eq!(put.key, "n/a");

        let kv = mvccpb::KeyValue { key: "n/a".into(), ..Default::default() };
        let op = |response| pb::ResponseOp { response: Some(response) };
        let put = pb::PutResponse { prev_kv: Some(kv), ..Default::default() };
        let responses = vec![op(Response::ResponsePut(put))];
        let inner = pb::TxnResponse { responses, ..Default::default() };
        let responses = vec![op(Response::ResponseTxn(inner))];
        let mut answer = pb::TxnResponse { responses, ..Default::default() };
        namespace.done(&mut answer);
        let Some(Response::ResponseTxn(inner)) = &answer.responses[0].response else {
            panic!("a txn")
        };
        let Some(Response::ResponsePut(put)) = &inner.responses[0].response else {
            panic!("a put")
        };
        assert_eq!(put.prev_kv.as_ref().map(|kv| &kv.key[..]), Some(&b"a"[..]));
    }
}
