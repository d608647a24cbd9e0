//! `kill -9` in a loop under load: every acknowledged write is there afterwards, at its revision,
//! and revisions continue without a gap.

use crate::calls::{Rpc, ask, range_request, sized_put_request};
use crate::files::temp_dir;
use crate::server::{Server, alone};
use crate::{block_on, ours};
use keel_load::http2::{Conn, ConnectionEvent};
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
        let dir = temp_dir();
        // Frequent checkpoints, so that kills hit them, too.
        let flags = [&["--snapshot-count=100"], flags].concat();
        let mut server = Server::launch(alone(&ours(), dir.path(), &flags)).await;
        let mut acknowledged = Acknowledged::new();
        for round in 0..KILLS {
            put_until_killed(&mut server, round, &mut acknowledged).await;
            server.revive().await;
            check(server.endpoint(), round, &acknowledged).await;
        }
        assert!(acknowledged.len() >= KILLS as usize * RESPONSES, "the loop wrote something");
    });
}

/// Puts as fast as it can, and kills the server in the middle of it.
async fn put_until_killed(server: &mut Server, round: u32, acknowledged: &mut Acknowledged) {
    let mut conn = Conn::connect(server.endpoint()).await.expect("a connection");
    let method = pb::PutRequest::method();
    let mut in_flight: BTreeMap<u32, String> = BTreeMap::new();
    let mut responses = 0;
    let mut number = 0;
    loop {
        while in_flight.len() < IN_FLIGHT {
            let key = format!("round{round:03}-{number:06}");
            number += 1;
            let put = sized_put_request(&key, 200);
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
            server.kill();
        }
    }
}

/// Everything that was acknowledged is there, and each put has exactly one revision.
async fn check(addr: &str, round: u32, acknowledged: &Acknowledged) {
    let response = ask(addr, &range_request("round", "roune")).await;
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
