//! The same random operations on both servers: every response has to be equal, and HashKV at every
//! compared revision. Where etcd reads wrongly, it gets a request that means the same: see [`range_for_etcd`].

use crate::{Pair, with_pair};
use bytes::Bytes;
use keel_load::http2::{Conn, ConnectionEvent};
use keel_testing::calls::Rpc;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::etcdserverpb::request_op::Request;
use prost::Message;
use std::fmt::Debug;

/// Number of operations.
const OPERATIONS: u64 = 20_000;
/// Number of operations between two comparisons of the hashes.
const COMPARE_EVERY: u64 = 500;
const KEYS: u64 = 400;
const LEASES: u64 = 20;

/// xorshift: the same numbers on every machine.
#[derive(Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    pub(crate) fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    fn key(&mut self) -> Bytes {
        // Some keys are prefixes of others, some contain zero bytes.
        match self.below(20) {
            0 => Bytes::from_static(b"k"),
            1 => Bytes::from_static(b"k\0"),
            _ => format!("k{:03}", self.below(KEYS)).into(),
        }
    }

    fn span(&mut self) -> (Bytes, Bytes) {
        let from = self.below(KEYS);
        let to = from + self.below(8);
        (format!("k{from:03}").into(), format!("k{to:03}").into())
    }
}

/// A connection to each server.
pub(crate) struct Both {
    conns: [Conn; 2],
}

impl Both {
    pub(crate) async fn connect(pair: &Pair) -> Both {
        let connect =
            async |addr: &str| Conn::connect(addr).await.expect("the server accepts connections");
        let ours = connect(pair.ours.endpoint()).await;
        Both { conns: [ours, connect(pair.theirs.endpoint()).await] }
    }

    /// Makes a call on both; an error is a response without a message.
    pub(crate) async fn ask<R: Rpc>(&mut self, request: &R) -> [Option<R::Response>; 2] {
        self.ask_each([request; 2]).await
    }

    /// The same with one request for keel and one for etcd.
    async fn ask_each<R: Rpc>(&mut self, requests: [&R; 2]) -> [Option<R::Response>; 2] {
        let mut answers = [None, None];
        for ((conn, answer), request) in self.conns.iter_mut().zip(&mut answers).zip(requests) {
            conn.call(&R::method(), &request.encode_to_vec());
            while let ConnectionEvent::Message(_, message) =
                conn.next().await.expect("the connection stays open")
            {
                *answer = Some(
                    R::Response::decode(message).expect("the response has the type of its method"),
                );
            }
        }
        answers
    }

    /// Makes the n-th operation on both. Returns their response, which has to be the same after `strip`.
    async fn ask_alike<R>(
        &mut self,
        n: u64,
        request: &R,
        strip: fn(&mut R::Response),
    ) -> Option<R::Response>
    where
        R: Rpc<Response: PartialEq + Debug> + Clone + Debug,
    {
        self.ask_corrected(n, request, strip, |_| {}, |_, _| {}).await
    }

    /// The same, but etcd gets the request after `rewrite`, and its response goes through `finish`.
    async fn ask_corrected<R>(
        &mut self,
        n: u64,
        request: &R,
        strip: fn(&mut R::Response),
        rewrite: fn(&mut R),
        finish: fn(&R, &mut R::Response),
    ) -> Option<R::Response>
    where
        R: Rpc<Response: PartialEq + Debug> + Clone + Debug,
    {
        let mut rewritten = request.clone();
        rewrite(&mut rewritten);
        let mut answers = self.ask_each([request, &rewritten]).await;
        if let [_, Some(theirs)] = &mut answers {
            finish(request, theirs);
        }
        answers.iter_mut().flatten().for_each(strip);
        let [ours, theirs] = answers;
        assert_eq!(ours, theirs, "operation {n}: {request:?}");
        ours
    }
}

/// Keeps only the part of a header that has to be equal: the revision.
fn strip(header: &mut Option<pb::ResponseHeader>) {
    if let Some(header) = header {
        *header = pb::ResponseHeader { revision: header.revision, ..Default::default() };
    }
}

fn strip_txn(txn: &mut pb::TxnResponse) {
    use pb::response_op::Response;
    strip(&mut txn.header);
    for response in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
        match response {
            Response::ResponseRange(range) => strip(&mut range.header),
            Response::ResponsePut(put) => strip(&mut put.header),
            Response::ResponseDeleteRange(delete) => strip(&mut delete.header),
            Response::ResponseTxn(inner) => strip_txn(inner),
        }
    }
}

/// Avoids two faults of etcd: it applies the limit before a sort without an order, and a keys-only read loses the
/// leases. So it gets the order, and [`drop_values`] takes the place of `keys_only`.
fn range_for_etcd(range: &mut pb::RangeRequest) {
    if range.sort_order == 0 && range.sort_target != 0 && range.limit > 0 {
        range.set_sort_order(pb::range_request::SortOrder::Ascend);
    }
    range.keys_only = false;
}

fn drop_values(request: &pb::RangeRequest, response: &mut pb::RangeResponse) {
    if request.keys_only {
        response.kvs.iter_mut().for_each(|kv| kv.value.clear());
    }
}

fn txn_for_etcd(txn: &mut pb::TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestRange(range)) => range_for_etcd(range),
            Some(Request::RequestTxn(inner)) => txn_for_etcd(inner),
            _ => {}
        }
    }
}

fn drop_txn_values(request: &pb::TxnRequest, response: &mut pb::TxnResponse) {
    use pb::response_op::Response;
    let ops = if response.succeeded { &request.success } else { &request.failure };
    for (op, result) in ops.iter().zip(&mut response.responses) {
        match op.request.as_ref().zip(result.response.as_mut()) {
            Some((Request::RequestRange(range), Response::ResponseRange(it))) => {
                drop_values(range, it)
            }
            Some((Request::RequestTxn(txn), Response::ResponseTxn(it))) => drop_txn_values(txn, it),
            _ => {}
        }
    }
}

fn put(random: &mut Random) -> pb::PutRequest {
    let size = usize::try_from(random.below(60)).expect("the number fits its type");
    let lease = if random.chance(20) {
        i64::try_from(random.below(LEASES) + 1).expect("the number fits its type")
    } else {
        0
    };
    let ignore_value = random.chance(5);
    let ignore_lease = random.chance(5);
    let value =
        vec![b'a' + u8::try_from(random.below(26)).expect("the number fits its type"); size];
    pb::PutRequest {
        key: random.key(),
        value: if ignore_value { Bytes::new() } else { value.into() },
        lease: if ignore_lease { 0 } else { lease },
        prev_kv: random.chance(30),
        ignore_value,
        ignore_lease,
    }
}

fn delete(random: &mut Random) -> pb::DeleteRangeRequest {
    let (key, range_end) =
        if random.chance(30) { random.span() } else { (random.key(), Bytes::new()) };
    pb::DeleteRangeRequest { key, range_end, prev_kv: random.chance(30) }
}

fn range(random: &mut Random) -> pb::RangeRequest {
    let (key, range_end) =
        if random.chance(60) { random.span() } else { (random.key(), Bytes::new()) };
    // With so few keys, etcd also leaves equal ones in the order of the keys.
    let mut any = |percent, bound: u64| {
        if random.chance(percent) { random.below(bound).cast_signed() } else { 0 }
    };
    pb::RangeRequest {
        key,
        range_end,
        limit: any(75, 4),
        sort_order: i32::try_from(any(40, 3)).expect("the number fits its type"),
        sort_target: i32::try_from(any(40, 5)).expect("the number fits its type"),
        min_mod_revision: any(5, 10_000),
        max_create_revision: any(5, 10_000),
        keys_only: random.chance(20),
        count_only: random.chance(10),
        ..Default::default()
    }
}

fn compare(random: &mut Random) -> pb::Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let number = i64::try_from(random.below(5)).expect("the number fits its type");
    let (target, union) = match random.below(5) {
        0 => (CompareTarget::Version, TargetUnion::Version(number)),
        1 => (CompareTarget::Create, TargetUnion::CreateRevision(number * 40)),
        2 => (CompareTarget::Mod, TargetUnion::ModRevision(number * 400)),
        3 => (CompareTarget::Lease, TargetUnion::Lease(number)),
        _ => (CompareTarget::Value, TargetUnion::Value(Bytes::from_static(b"mmmm"))),
    };
    let result = match random.below(4) {
        0 => CompareResult::Equal,
        1 => CompareResult::Greater,
        2 => CompareResult::Less,
        _ => CompareResult::NotEqual,
    };
    let (key, range_end) =
        if random.chance(20) { random.span() } else { (random.key(), Bytes::new()) };
    pb::Compare {
        result: result.into(),
        target: target.into(),
        key,
        range_end,
        target_union: Some(union),
    }
}

fn txn(random: &mut Random, depth: u32) -> pb::TxnRequest {
    let ops = |random: &mut Random| {
        let many = random.below(4);
        (0..many)
            .map(|_| {
                let request = match random.below(10) {
                    0..=4 => Request::RequestPut(put(random)),
                    5 | 6 => Request::RequestDeleteRange(delete(random)),
                    7 | 8 => Request::RequestRange(range(random)),
                    _ if depth < 2 => Request::RequestTxn(txn(random, depth + 1)),
                    _ => Request::RequestRange(range(random)),
                };
                pb::RequestOp { request: Some(request) }
            })
            .collect::<Vec<_>>()
    };
    let compares = random.below(3);
    let compare = (0..compares).map(|_| compare(random)).collect();
    pb::TxnRequest { compare, success: ops(random), failure: ops(random) }
}

#[test]
fn the_same_work_gives_the_same_answers_and_hashes() {
    with_pair(async |_, pair| {
        let mut both = Both::connect(pair).await;
        let mut random = Random::new(0x6b65_656c);
        let mut revision = 1;
        let mut compacted = 0;
        for n in 0..OPERATIONS {
            step(&mut both, &mut random, n, &mut revision).await;
            if n % COMPARE_EVERY == COMPARE_EVERY - 1 {
                compare_hashes(&mut both, &mut random, compacted, revision).await;
                if random.chance(30) {
                    compacted +=
                        i64::try_from(random.below(1 + (revision - compacted).unsigned_abs()))
                            .expect("the number fits its type");
                    let request = pb::CompactionRequest { revision: compacted, physical: true };

                    both.ask(&request).await;
                    compare_hashes(&mut both, &mut random, compacted, revision).await;
                }
            }
        }
        assert!(revision > 10_000, "the work must change something");
    });
}

/// Makes one operation on both; the responses have to be equal, except for ids and terms in
/// headers.
async fn step(both: &mut Both, random: &mut Random, n: u64, revision: &mut i64) {
    match random.below(100) {
        0..=49 => {
            let request = put(random);
            let ours = both.ask_alike(n, &request, |it| strip(&mut it.header)).await;
            note(revision, ours.and_then(|answer| answer.header));
        }
        50..=64 => {
            let request = delete(random);
            let ours = both.ask_alike(n, &request, |it| strip(&mut it.header)).await;
            note(revision, ours.and_then(|answer| answer.header));
        }
        65..=89 => {
            let request = txn(random, 0);
            let ours =
                both.ask_corrected(n, &request, strip_txn, txn_for_etcd, drop_txn_values).await;
            note(revision, ours.and_then(|answer| answer.header));
        }
        90..=94 => {
            let back = i64::try_from(random.below(200)).expect("the number fits its type");
            let request = pb::RangeRequest { revision: (*revision - back).max(1), ..range(random) };
            both.ask_corrected(
                n,
                &request,
                |it| strip(&mut it.header),
                range_for_etcd,
                drop_values,
            )
            .await;
        }
        95..=97 => {
            let id = i64::try_from(random.below(LEASES) + 1).expect("the number fits its type");
            let request = pb::LeaseGrantRequest { ttl: 10_000, id };
            let [ours, theirs] = both.ask(&request).await;
            assert_eq!(ours.map(|a| (a.id, a.ttl)), theirs.map(|a| (a.id, a.ttl)), "{n}");
        }
        _ => {
            let id = i64::try_from(random.below(LEASES) + 1).expect("the number fits its type");
            let request = pb::LeaseRevokeRequest { id };
            let ours = both.ask_alike(n, &request, |it| strip(&mut it.header)).await;
            note(revision, ours.and_then(|answer| answer.header));
        }
    }
}

fn note(revision: &mut i64, header: Option<pb::ResponseHeader>) {
    if let Some(header) = header {
        *revision = header.revision.max(*revision);
    }
}

/// Compares HashKV at the current revision, at the compacted one, and at some in between.
async fn compare_hashes(both: &mut Both, random: &mut Random, compacted: i64, revision: i64) {
    let width = (revision - compacted).max(1).unsigned_abs();
    let mut at = vec![0, revision];
    at.extend((0..3).map(|_| {
        compacted + i64::try_from(random.below(width)).expect("the number fits its type")
    }));
    if compacted > 0 {
        at.push(compacted);
    }
    for revision in at {
        let request = pb::HashKvRequest { revision };
        let [ours, theirs] = both.ask(&request).await;
        let seen = |a: pb::HashKvResponse| (a.hash, a.compact_revision, a.hash_revision);
        assert_eq!(ours.map(seen), theirs.map(seen), "HashKV at {revision}, compacted {compacted}");
    }
}
