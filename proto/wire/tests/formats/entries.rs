//! Any bytes of an entry, from a log or a peer, are parsed or refused; a parsed entry keeps its
//! bytes.
//!
//! The seed is fixed, so that a failure can be reproduced; raise `cases` for a longer run.

use bytes::Bytes;
use keel_core::command::{Command, Keys, Range};
use keel_core::store::auth::{Identity, Request};
use keel_core::{EntryKind, Index, NodeId, Payload, Proposal, RawEntry, Term, Ticket};
use keel_wire::messages::convert::{auth, decode_entry, propose, request};
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::txn::TXN_LEVELS_MAX;
use keel_wire::messages::wire::etcdserverpb as wire;
use proptest::prelude::*;
use prost::Message;

/// Requests of every kind that the log may hold, with everything that nests in them.
fn samples() -> Vec<Vec<u8>> {
    let put = pb::PutRequest { key: "k".into(), value: "v".into(), lease: 7, ..Default::default() };
    let op = |request| pb::RequestOp { request: Some(request) };
    let range = pb::RangeRequest { key: "a".into(), range_end: "b".into(), ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "k".into(), prev_kv: true, ..Default::default() };
    let compare = pb::Compare {
        key: "k".into(),
        target_union: Some(pb::compare::TargetUnion::Value("v".into())),
        ..Default::default()
    };
    let inner = pb::TxnRequest {
        compare: vec![compare],
        success: vec![
            op(pb::request_op::Request::RequestPut(put.clone())),
            op(pb::request_op::Request::RequestRange(range.clone())),
        ],
        failure: vec![op(pb::request_op::Request::RequestDeleteRange(delete.clone()))],
    };
    let txn = pb::TxnRequest {
        success: vec![op(pb::request_op::Request::RequestTxn(inner))],
        ..Default::default()
    };
    let request = || pb::InternalRaftRequest { id: 9, ..Default::default() };
    let all = [
        pb::InternalRaftRequest { put: Some(put), ..request() },
        pb::InternalRaftRequest { range: Some(range), ..request() },
        pb::InternalRaftRequest { delete_range: Some(delete), ..request() },
        pb::InternalRaftRequest { txn: Some(txn), ..request() },
        pb::InternalRaftRequest {
            compaction: Some(pb::CompactionRequest { revision: 5, physical: true }),
            ..request()
        },
        pb::InternalRaftRequest {
            lease_grant: Some(pb::LeaseGrantRequest { ttl: 60, id: 7 }),
            ..request()
        },
        pb::InternalRaftRequest {
            lease_revoke: Some(pb::LeaseRevokeRequest { id: 7 }),
            ..request()
        },
        pb::InternalRaftRequest { alarm: Some(pb::AlarmRequest::default()), ..request() },
    ];
    let version = v2("PUT", "/0/version", "3.5.0").encode_to_vec();
    all.iter().map(Message::encode_to_vec).chain([version]).collect()
}

/// Arbitrary bytes, and valid entries that are cut, have a changed byte, or end like another one.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let samples = samples();
    let count = samples.len();
    let mutated = (0..count, 0..count, any::<prop::sample::Index>(), any::<u8>(), 0..4_u8);
    let mutated = mutated.prop_map(move |(one, other, at, byte, how)| {
        let mut bytes = samples[one].clone();
        let at = at.index(bytes.len());
        match how {
            0 => bytes.truncate(at),
            1 => bytes[at] = byte,
            2 => bytes.insert(at, byte),
            _ => {
                bytes.truncate(at);
                bytes.extend_from_slice(&samples[other]);
            }
        }
        bytes
    });
    prop_oneof![1 => prop::collection::vec(any::<u8>(), 0..64), 4 => mutated]
}

fn kinds() -> impl Strategy<Value = EntryKind> {
    prop_oneof![
        4 => Just(EntryKind::Normal),
        1 => Just(EntryKind::Change),
        1 => Just(EntryKind::ChangeV2),
    ]
}

#[test]
fn every_sample_is_an_entry() {
    for bytes in samples() {
        let bytes = Bytes::from(bytes);
        let raw = RawEntry { term: Term(2), index: Index(3), kind: EntryKind::Normal, bytes };
        let entry = decode_entry(raw).expect("a request that the log may hold");
        assert!(matches!(entry.payload, Payload::Command(_)));
    }
}

#[test]
fn a_transaction_is_valid_in_an_entry_if_it_is_valid_alone() {
    let mut txn = pb::TxnRequest::default();
    for levels in 1..=TXN_LEVELS_MAX + 1 {
        let alone = pb::TxnRequest::decode(&txn.encode_to_vec()[..]).ok();
        assert!(alone == (levels <= TXN_LEVELS_MAX).then(|| txn.clone()), "{levels} levels");
        let request = pb::InternalRaftRequest { txn: Some(txn.clone()), ..Default::default() };
        let bytes = Bytes::from(request.encode_to_vec());
        let raw = RawEntry { term: Term(2), index: Index(3), kind: EntryKind::Normal, bytes };
        assert_eq!(decode_entry(raw).is_ok(), alone.is_some(), "{levels} levels");
        // Each list in turn.
        let ops = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(txn)) }];
        let (success, failure) = if levels % 2 == 0 { (ops, vec![]) } else { (vec![], ops) };
        txn = pb::TxnRequest { compare: vec![], success, failure };
    }
}

/// A v2 request as etcd 3.5 encodes it: with all numbers and flags, even zeros.
#[derive(Clone, PartialEq, Message)]
struct V2Request {
    #[prost(uint64, optional, tag = "1")]
    id: Option<u64>,
    #[prost(string, optional, tag = "2")]
    method: Option<String>,
    #[prost(string, optional, tag = "3")]
    path: Option<String>,
    #[prost(string, optional, tag = "4")]
    value: Option<String>,
    #[prost(bool, optional, tag = "5")]
    dir: Option<bool>,
    #[prost(string, optional, tag = "6")]
    prev_value: Option<String>,
    #[prost(uint64, optional, tag = "7")]
    prev_index: Option<u64>,
    #[prost(int64, optional, tag = "9")]
    expiration: Option<i64>,
    #[prost(int64, optional, tag = "15")]
    time: Option<i64>,
}

/// The field for v2 requests that `InternalRaftRequest` had.
#[derive(Clone, PartialEq, Message)]
struct WithV2 {
    #[prost(message, optional, tag = "2")]
    v2: Option<V2Request>,
    #[prost(message, optional, tag = "100")]
    header: Option<pb::RequestHeader>,
}

fn v2(method: &str, path: &str, value: &str) -> V2Request {
    V2Request {
        id: Some(9),
        method: Some(method.into()),
        path: Some(path.into()),
        value: Some(value.into()),
        dir: Some(false),
        prev_value: Some(String::new()),
        prev_index: Some(0),
        expiration: Some(0),
        time: Some(0),
    }
}

fn decoded(bytes: Vec<u8>) -> Result<Proposal, String> {
    let bytes = Bytes::from(bytes);
    let raw = RawEntry { term: Term(2), index: Index(3), kind: EntryKind::Normal, bytes };
    match decode_entry(raw).map_err(|why| why.to_string())?.payload {
        Payload::Command(proposal) => Ok(proposal),
        other => panic!("{other:?} is no command"),
    }
}

#[test]
fn what_members_of_3_5_publish_in_the_form_of_the_v2_api_is_understood() {
    let publish = |name: &str, client_urls: &[&str]| Command::Publish {
        member: NodeId(0x8e9e),
        name: name.into(),
        client_urls: client_urls.iter().map(|url| (*url).to_owned()).collect(),
    };
    let attributes = "/0/members/8e9e/attributes";
    let known = [
        (
            v2("PUT", attributes, r#"{"name":"m1","clientURLs":["http://a:2379"]}"#),
            publish("m1", &["http://a:2379"]),
        ),
        (v2("PUT", attributes, "{}"), publish("", &[])),
        (v2("PUT", "/0/version", "3.5.0"), Command::ClusterVersion("3.5.0".into())),
        // The entry that `/health` of a member with `--enable-v2` writes.
        (v2("QGET", "", ""), Command::Range(Box::new(Range::of(Keys::All)))),
    ];
    for (request, command) in known {
        let header = Some(pb::RequestHeader { id: 7, ..Default::default() });
        let wrapped = WithV2 { v2: Some(request.clone()), header };
        for bytes in [request.encode_to_vec(), wrapped.encode_to_vec()] {
            let proposal = decoded(bytes).expect("it says something of the cluster");
            assert_eq!((&*proposal.command, proposal.ticket), (&command, Ticket(9)));
        }
    }
}

#[test]
fn what_cannot_be_applied_is_refused_by_name() {
    let refused = |request: V2Request, why: &str| {
        let error = decoded(request.encode_to_vec()).expect_err("it must not be applied");
        assert!(error.contains(why), "{error}");
    };
    refused(v2("PUT", "/1/key", "value"), "PUT \"/1/key\" of the v2 API");
    refused(v2("DELETE", "/0/members/8e9e/attributes", ""), "of the v2 API");
    refused(v2("PUT", "/0/members/8e9e/attributes", "x"), "of the v2 API");
    refused(v2("PUT", "/0/version", "newest"), "of the v2 API");
    refused(v2("HEAD", "/1/key", ""), "Protobuf");
    // A field of a later version.
    let unknown = decoded(vec![0xba, 0x3e, 0]).expect_err("it must not be passed over");
    assert!(unknown.contains("does not know"), "{unknown}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4000, rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_bytes_break_an_entry(kind in kinds(), bytes in bytes()) {
        let bytes = Bytes::from(bytes);
        let raw = RawEntry { term: Term(2), index: Index(3), kind, bytes: bytes.clone() };
        if let Ok(entry) = decode_entry(raw) {
            prop_assert_eq!((entry.term, entry.index), (Term(2), Index(3)));
            prop_assert_eq!(entry.payload.bytes(), &bytes);
        }
    }
}

/// etcd 3.5 and 3.6 log these requests as they come.
#[test]
fn what_an_older_etcd_does_not_check_is_applied() {
    let get = pb::AuthUserGetRequest { name: "j?rgen".into() };
    let mut bytes =
        pb::InternalRaftRequest { auth_user_get: Some(get), ..Default::default() }.encode_to_vec();
    *bytes.iter_mut().find(|byte| **byte == b'?').expect("it is in the name") = 0xfc;
    let proposal = decoded(bytes.clone()).expect("any name is one");
    let get = Request::GetUser { user: "j\u{10fffc}rgen".into() };
    assert_eq!((&*proposal.command, &*proposal.bytes), (&Command::Auth(Box::new(get)), &*bytes));

    let range = pb::RangeRequest { key: "k".into(), sort_order: 7, ..Default::default() };
    let success =
        vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) }];
    let txn = Some(pb::TxnRequest { success, ..Default::default() });
    let proposal = decoded(pb::InternalRaftRequest { txn, ..Default::default() }.encode_to_vec());
    assert!(matches!(*proposal.expect("any order is one").command, Command::Txn(_)));
}

#[test]
fn a_name_that_is_not_utf_8_is_the_same_after_a_snapshot() {
    let user = |name: &[u8], role: &[u8]| [&[0x0a, 1], name, &[0x1a, 1], role].concat();
    let (name, read) = auth::read_user(b"\xfc", &user(b"\xfc", b"\xff")).expect("any name is one");
    assert_eq!(
        auth::user_item((&name, &read)),
        (Bytes::from_static(b"\xfc"), user(b"\xfc", b"\xff").into())
    );
}

#[test]
fn a_put_cannot_keep_what_its_transaction_has_deleted() {
    use wire::request_op::Request::{RequestDeleteRange, RequestPut, RequestTxn};
    let of = |all: Vec<_>| wire::TxnRequest {
        success: all.into_iter().map(|one| wire::RequestOp { request: Some(one) }).collect(),
        ..Default::default()
    };
    let from = |key: &'static str| {
        RequestDeleteRange(wire::DeleteRangeRequest {
            key: key.into(),
            range_end: "\0".into(),
            prev_kv: false,
        })
    };
    let put = |ignore_value| {
        RequestPut(wire::PutRequest { key: "k".into(), ignore_value, ..Default::default() })
    };
    for (operations, is_taken) in [
        (vec![from("a"), put(true)], false),
        (vec![RequestTxn(of(vec![from("k")])), RequestTxn(of(vec![put(true)]))], false),
        (vec![from("a"), put(false)], true),
        (vec![from("l"), put(true)], true),
        (vec![put(true), from("a")], true),
    ] {
        let txn = of(operations);
        assert_eq!(request::txn(txn.clone(), 128).is_ok(), is_taken, "{txn:?}");
    }
}

/// etcd logs a request with its unknown fields.
#[test]
fn fields_that_go_skips_are_skipped() {
    let groups = [[15 << 3 | 3; 101], [15 << 3 | 4; 101]].concat();
    let above_64_bits = |low: u8| [&[low | 0x80][..], &[0x80; 8], &[2]].concat();
    let table: [(&str, &[u8]); 7] = [
        ("a value above 64 bits", &[&[15 << 3][..], &above_64_bits(1)].concat()),
        ("a key above 64 bits", &[&above_64_bits(15 << 3)[..], &[1]].concat()),
        ("a length above 64 bits", &[&[15 << 3 | 2][..], &above_64_bits(1), &[1]].concat()),
        ("a key above 32 bits", &[0xf8, 0x80, 0x80, 0x80, 0x10, 1]),
        ("deep groups", &groups),
        ("a known number with another wire type", &[1 << 3, 5]),
        ("that, and fixed sizes", &[1 << 3 | 5, 1, 0, 0, 0, 15 << 3 | 1, 0, 0, 0, 0, 0, 0, 0, 0]),
    ];
    let field = |number: u8, body: &[u8]| {
        let mut field = vec![number << 3 | 2];
        prost::encode_length_delimiter(body.len(), &mut field).expect("a vector grows");
        [&field, body].concat()
    };
    let put = |more: &[u8]| [&field(1, b"k")[..], more, &[3 << 3, 7]].concat();
    for (what, more) in table {
        let alone = |more| field(4, &put(more));
        let nested = |more| field(6, &field(2, &field(2, &put(more))));
        for (odd, plain) in [(alone(more), alone(&[])), (nested(more), nested(&[]))] {
            let command = |bytes| decoded(bytes).map(|proposal| proposal.command);
            assert_eq!(command(odd), Ok(command(plain).expect("it is a put")), "{what}");
        }
    }
}

/// The characters that stand for stray bytes are valid in a name, too.
#[test]
fn a_stray_byte_and_its_character_are_different_names() {
    let added = |name: &[u8]| {
        let role = [&[1 << 3 | 2, name.len() as u8], name].concat();
        let entry = [&[0x82, 0x4b, role.len() as u8], &role[..]].concat();
        decoded(entry).expect("it adds a role").command
    };
    assert_ne!(added(b"a\xff"), added("a\u{10ffff}".as_bytes()));
}

/// etcd would take the name for that of another user, and deny what the others apply.
#[test]
fn nothing_is_proposed_under_a_name_that_is_not_utf_8() {
    let odd = String::from("j\u{10fffc}rgen");
    let delete = Command::Auth(Box::new(Request::DeleteUser { user: odd.clone() }));
    let revoke = Command::Revoke { lease: keel_core::LeaseId(1) };
    for (command, user, is_proposed) in
        [(delete, "root", false), (revoke.clone(), &odd, false), (revoke, "jürgen", true)]
    {
        let by = Some(Identity { user: user.into(), revision: 1 });
        let proposal = propose(Ticket(1), command, wire::InternalRaftRequest::default(), by, 1000);
        assert_eq!(proposal.is_ok(), is_proposed, "{user}");
    }
}
