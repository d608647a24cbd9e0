//! `kill -9` in a loop under load: every acknowledged write is there afterwards, at its revision,
//! and revisions continue without a gap.

use crate::{block_on, ours};
use keel_load::http2::{Conn, ConnectionEvent, Method, once};
use keel_load::process::Server;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::collections::BTreeMap;

/// How often the server is killed.
const KILLS: u32 = 50;
/// Responses before the server is killed.
const RESPONSES: usize = 150;
/// Puts in flight when the server is killed.
const IN_FLIGHT: usize = 32;

/// Acknowledged puts: keys and revisions.
type Acknowledged = BTreeMap<String, i64>;

/// Kills a server with these flags again and again; fails if a write is lost.
pub fn no_acknowledged_write_is_lost(flags: &[&str]) {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Frequent checkpoints, so that kills hit them, too.
        let flags = [&["--snapshot-count=100"], flags].concat();
        let flags: Vec<String> = flags.into_iter().map(String::from).collect();
        let mut server = Server::start("keel", &ours(), dir.path(), None, &flags)
            .await
            .expect("the server starts");
        let mut acknowledged = Acknowledged::new();
        for round in 0..KILLS {
            put_until_killed(&mut server, round, &mut acknowledged).await;
            server.revive().await.unwrap_or_else(|error| {
                let log = std::fs::read_to_string(dir.path().join("stderr")).unwrap_or_default();
                panic!("it does not start after kill {round}: {error}\n{log}")
            });
            check(&server.addr, round, &acknowledged).await;
        }
        assert!(acknowledged.len() >= KILLS as usize * RESPONSES, "the loop wrote something");
    });
}

/// Puts as fast as it can, and kills the server in the middle of it.
async fn put_until_killed(server: &mut Server, round: u32, acknowledged: &mut Acknowledged) {
    let mut conn = Conn::connect(&server.addr).await.expect("a connection");
    let method = Method::new("/etcdserverpb.KV/Put");
    let mut in_flight: BTreeMap<u32, String> = BTreeMap::new();
    let mut responses = 0;
    let mut number = 0;
    loop {
        while in_flight.len() < IN_FLIGHT {
            let key = format!("round{round:03}-{number:06}");
            number += 1;
            let put = pb::PutRequest {
                key: key.clone().into(),
                value: vec![b'v'; 200].into(),
                ..Default::default()
            };
            in_flight.insert(conn.call(&method, &put.encode_to_vec()), key);
        }
        match conn.next().await {
            Ok(ConnectionEvent::Message(stream, message)) => {
                let response = pb::PutResponse::decode(message).expect("a put's response");
                let revision = response.header.unwrap_or_default().revision;
                let key = in_flight.get(&stream).expect("a response to a call").clone();
                acknowledged.insert(key, revision);
                responses += 1;
            }
            Ok(ConnectionEvent::End(stream)) => {
                in_flight.remove(&stream);
            }
            Err(_) => return, // Killed, and all its responses were read.
        }
        if responses == RESPONSES {
            server.kill().expect("the server can be killed");
        }
    }
}

/// Everything that was acknowledged is there, and each put has exactly one revision.
async fn check(addr: &str, round: u32, acknowledged: &Acknowledged) {
    let request = pb::RangeRequest {
        key: b"round".as_slice().into(),
        range_end: b"roune".as_slice().into(),
        ..Default::default()
    };
    let method = Method::new("/etcdserverpb.KV/Range");
    let response = once(addr, &method, &request.encode_to_vec()).await.expect("a range");
    let response = pb::RangeResponse::decode(response).expect("a range's response");
    let stored: BTreeMap<&[u8], i64> =
        response.kvs.iter().map(|kv| (kv.key.as_ref(), kv.mod_revision)).collect();
    for (key, revision) in acknowledged {
        let found = stored.get(key.as_bytes());
        assert_eq!(found, Some(revision), "after kill {round}: {key} was acknowledged");
    }
    let mut revisions: Vec<i64> = stored.values().copied().collect();
    revisions.sort_unstable();
    let expected: Vec<i64> = (2..2 + i64::try_from(revisions.len()).expect("few")).collect();
    assert_eq!(revisions, expected, "after kill {round}: every put has a revision of its own");
    let now = response.header.unwrap_or_default().revision;
    assert_eq!(now, expected.last().copied().unwrap_or(1), "after kill {round}");
}
