//! The HTTP requests of peers.

use super::Decoder;
use super::databases::sample;
use super::member::{RequestParts, TestMember, identity, request};
use super::pieces::{InputPart, pieces, put};
use super::streams::messages;
use crate::machine::member::id;
use bytes::Bytes;
use http::Method;
use keel_core::raft::{Body, Configuration, Message};
use keel_core::{Index, Term};
use keel_wire::messages::pb::{etcdserverpb, leasepb};
use keel_wire::messages::raft::bytes as encoded;
use prost::Message as _;

pub(super) const PAGES: Decoder =
    Decoder { name: "pages", what: "HTTP requests of peers, snapshots included", seeds, read };

const MESSAGE: u8 = 0;
const STATE: u8 = 1;

/// Paths by number. If one ends with a slash, the input's bytes are appended to it.
const PATHS: [(&str, Method); 10] = [
    ("/raft", Method::POST),
    ("/raft/snapshot", Method::POST),
    ("/leases", Method::POST),
    ("/keel/leases", Method::POST),
    ("/leases/internal", Method::POST),
    ("/members/hashkv", Method::GET),
    ("/members/promote/", Method::POST),
    ("/raft/stream/", Method::GET),
    ("/members", Method::GET),
    ("/keel/raft", Method::POST),
];

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    let mut seed = |what, bytes: &[u8]| {
        let mut one = Vec::new();
        put(&mut one, what, 0, bytes);
        seeds.push(one);
    };
    for message in messages() {
        seed(MESSAGE, &encoded(id(1), id(0), &message));
    }
    // The database of a new member ends at its first entry.
    let config = Configuration { voters: [id(0)].into(), ..Configuration::default() };
    let body = Body::Snapshot { index: Index(1), term: Term(1), config: config.into() };
    let announced = encoded(id(1), id(0), &Message { term: Term(1), body });
    let len = (announced.len() as u64).to_be_bytes();
    seed(STATE, &[&len[..], &announced, &sample(0)].concat());
    let asked = etcdserverpb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let asked = leasepb::LeaseInternalRequest { lease_time_to_live_request: Some(asked) };
    let renewal = etcdserverpb::LeaseKeepAliveRequest { id: 7 }.encode_to_vec();
    let leases = [7_i64, -1].map(i64::to_le_bytes).concat();
    let rest: [&[u8]; 7] =
        [&renewal, &leases, &asked.encode_to_vec(), b"{\"revision\":1}", b"2", b"msgapp/2", b""];
    for (bytes, what) in rest.into_iter().zip(STATE + 1..) {
        seed(what, bytes);
    }
    let story = seeds.iter().filter(|seed| seed[0] != STATE).flatten().copied().collect();
    seeds.push(story);
    seeds
}

fn read(input: &[u8]) {
    let mut member = TestMember::new();
    for InputPart { what, bytes, .. } in pieces(input) {
        let (path, method) = &PATHS[usize::from(what) % PATHS.len()];
        let behind = if path.ends_with('/') { String::from_utf8_lossy(bytes) } else { "".into() };
        let body = RequestParts { bytes: Some(Bytes::copy_from_slice(bytes)), open: false };
        let headers = identity(1).request_headers(id(0));
        if let Some(request) = request(method.clone(), &format!("{path}{behind}"), headers, body) {
            let peers = member.peers.clone();
            member.serve(peers.answer(request));
        }
    }
    member.check();
}
