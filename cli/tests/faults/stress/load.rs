//! Many clients, slow clients, large responses: the server continues to serve, and its memory use
//! stays small.

use crate::{connect, with_server};
use bytes::Bytes;
use keel_load::http2::{Conn, ConnectionEvent, Method};
use keel_load::rpc::RANGE_STREAM;
use keel_testing::calls::{
    Rpc, ask, put_request, range_request, sized_put_request, txn_request, watch_request,
};
use keel_testing::server::Server;
use keel_testing::wait::{such_that, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::collections::BTreeMap;

/// Memory that a server may use in addition to its data, in bytes.
const SLACK: u64 = 64 * 1024 * 1024;

async fn put(addr: &str, key: &str, value: Vec<u8>) {
    ask(addr, &pb::PutRequest { value: value.into(), ..put_request(key, "") }).await;
}

fn watch(key: &str) -> Vec<u8> {
    watch_request(key).encode_to_vec()
}

async fn message(conn: &mut Conn) -> Bytes {
    match conn.next().await.expect("the connection stays open") {
        ConnectionEvent::Message(_, message) => message,
        ConnectionEvent::End(stream) => panic!("stream {stream} ended"),
    }
}

async fn watch_answer(conn: &mut Conn) -> pb::WatchResponse {
    pb::WatchResponse::decode(message(conn).await).expect("the response has the type of its method")
}

const WATCHES: usize = 1000;
const WATCHED_KEYS: usize = 100;
const ROUNDS: usize = 3;

#[test]
fn ten_thousand_watchers_receive_each_change_once_and_in_order() {
    const STREAMS: usize = 10;
    with_server(async |server| {
        let mut conns = Vec::new();
        for _ in 0..STREAMS {
            conns.push(open_watches(server).await);
        }
        for round in 0..ROUNDS {
            for key in 0..WATCHED_KEYS {
                put(server.endpoint(), &format!("/w/{key:03}"), vec![b'0' + round as u8]).await;
            }
        }
        for conn in conns {
            assert_each_watch_gets_each_round(conn).await;
        }
    });
}

/// A stream with [`WATCHES`] watches, which take the keys in turn.
async fn open_watches(server: &Server) -> Conn {
    let mut conn = connect(server).await;
    let stream = conn.open(&pb::WatchRequest::method());
    for nth in 0..WATCHES {
        conn.send(stream, &watch(&format!("/w/{:03}", nth % WATCHED_KEYS)));
    }
    let mut created = 0;
    while created < WATCHES {
        created += usize::from(watch_answer(&mut conn).await.created);
    }
    conn
}

async fn assert_each_watch_gets_each_round(mut conn: Conn) {
    let mut received: BTreeMap<i64, Vec<(Bytes, Bytes)>> = BTreeMap::new();
    let mut events = 0;
    while events < WATCHES * ROUNDS {
        let answer = watch_answer(&mut conn).await;
        events += answer.events.len();
        for event in answer.events {
            let kv = event.kv.expect("an event has a key and value");
            received.entry(answer.watch_id).or_default().push((kv.key, kv.value));
        }
    }
    assert_eq!(received.len(), WATCHES);
    for (id, events) in received {
        let key = format!("/w/{:03}", id as usize % WATCHED_KEYS);
        let values: Vec<&[u8]> = events.iter().map(|(_, value)| value.as_ref()).collect();
        assert!(events.iter().all(|(event_key, _)| *event_key == key), "watch {id} of {key}");
        assert_eq!(values, [b"0", b"1", b"2"], "watch {id}");
    }
}

#[test]
fn ten_thousand_streams_disturb_nobody_and_leave_nothing() {
    with_server(async |server| {
        put(server.endpoint(), "/s", vec![1]).await;
        let descriptors_before = server.usage().descriptors;
        open_and_drop_streams(server).await;
        wait_for_descriptors(server, descriptors_before + 1).await;
        let once = server.usage().anonymous;
        for _ in 0..4 {
            open_and_drop_streams(server).await;
            wait_for_descriptors(server, descriptors_before + 1).await;
        }
        // The allocator keeps some of what was freed; two kilobytes for each of these 40,000
        // streams would be more.
        let now = server.usage().anonymous;
        assert!(now < once + SLACK, "{now} bytes where {once} were after the first time");
    });
}

async fn open_and_drop_streams(server: &Server) {
    const CONNS: usize = 100;
    const STREAMS: usize = 100;
    let mut conns = Vec::new();
    for nth in 0..CONNS {
        let mut conn = connect(server).await;
        let streams: Vec<u32> =
            (0..STREAMS).map(|_| conn.open(&pb::WatchRequest::method())).collect();
        // The last of them watches, which shows that all of them are open.
        conn.send(streams[STREAMS - 1], &watch("/s"));
        assert!(watch_answer(&mut conn).await.created);
        if nth % 10 == 0 {
            put(server.endpoint(), "/other", vec![2]).await;
        }
        conns.push(conn);
    }
    put(server.endpoint(), "/s", vec![3]).await;
    for conn in &mut conns {
        assert_eq!(watch_answer(conn).await.events.len(), 1);
    }
}

/// The server notices the end of each connection by itself; a call shows that it has got that far.
async fn wait_for_descriptors(server: &Server, wanted: usize) {
    until(&format!("at most {wanted} descriptors are open"), async || {
        put(server.endpoint(), "/other", vec![4]).await;
        such_that(server.usage().descriptors, |open| *open <= wanted)
    })
    .await;
}

#[test]
fn a_client_that_does_not_read_costs_a_window_and_misses_nothing() {
    const EVENTS: usize = 50_000;
    const VALUE: usize = 1024;
    with_server(async |server| {
        let mut lazy = connect(server).await;
        let mut eager = connect(server).await;
        for conn in [&mut lazy, &mut eager] {
            let stream = conn.open(&pb::WatchRequest::method());
            conn.send(stream, &watch("/lazy"));
            assert!(watch_answer(conn).await.created);
        }
        let before = server.usage().anonymous;
        put_many_times(server, &sized_put_request("/lazy", VALUE), EVENTS).await;
        let grown = server.usage().anonymous.saturating_sub(before);
        // The data: each record in raft's memory and in the history, until a checkpoint contains
        // both.
        let data = 2 * (EVENTS * (VALUE + 100)) as u64;
        assert!(grown < data + SLACK, "it grew by {grown} bytes, of which the data is {data}");
        for conn in [&mut eager, &mut lazy] {
            let mut revision = 1;
            while revision < 1 + EVENTS as i64 {
                for event in watch_answer(conn).await.events {
                    revision += 1;
                    let kv = event.kv.expect("an event has a key and value");
                    assert_eq!(kv.mod_revision, revision, "nothing is missing, nothing twice");
                }
            }
        }
    });
}

/// Repeats a put, with up to 64 in flight.
async fn put_many_times(server: &Server, request: &pb::PutRequest, count: usize) {
    let request = request.encode_to_vec();
    let mut writer = connect(server).await;
    let method = pb::PutRequest::method();
    let (mut flying, mut sent) = (0, 0);
    while sent < count || flying > 0 {
        while sent < count && flying < 64 {
            writer.call(&method, &request);
            (sent, flying) = (sent + 1, flying + 1);
        }
        if matches!(
            writer.next().await.expect("the connection stays open"),
            ConnectionEvent::End(_)
        ) {
            flying -= 1;
        }
    }
}

#[test]
fn a_slow_reader_of_a_snapshot_costs_a_window_and_misses_nothing() {
    const VALUES: usize = 32;
    const VALUE: usize = 1024 * 1024;
    with_server(async |server| {
        for nth in 0..VALUES {
            put(server.endpoint(), &format!("/snapshot/{nth}"), vec![b'v'; VALUE]).await;
        }
        let mut slow = connect(server).await;
        let mut fast = connect(server).await;
        let before = server.usage().anonymous;
        slow.call(&pb::SnapshotRequest::method(), &[]);
        let first = message(&mut slow).await.len();
        // The server has time for all of the slow one's snapshot while it sends the other.
        fast.call(&pb::SnapshotRequest::method(), &[]);
        let whole = read_to_end(&mut fast).await;
        assert!(whole > VALUES * VALUE, "{whole} bytes are not all data");
        let grown = server.usage().anonymous.saturating_sub(before);
        assert!(grown < whole as u64 / 2, "it grew by {grown} bytes, with a snapshot of {whole}");
        assert_eq!(first + read_to_end(&mut slow).await, whole);
    });
}

/// The length of all messages until the stream's end.
async fn read_to_end(conn: &mut Conn) -> usize {
    let mut len = 0;
    while let ConnectionEvent::Message(_, message) =
        conn.next().await.expect("the connection stays open")
    {
        len += message.len();
    }
    len
}

const KEYS: usize = 1_000_000;

fn key(nth: usize) -> String {
    format!("/large/{nth:08}")
}

#[test]
fn a_large_range_comes_in_pages_and_as_a_stream_in_bounded_memory() {
    with_server(async |server| {
        let mut conn = connect(server).await;
        put_all_keys(&mut conn).await;
        let before = server.usage().anonymous;

        read_in_pages(server).await;

        let worst = read_as_a_stream(server, &mut conn).await;
        assert!(worst < before + SLACK, "it grew from {before} to {worst} bytes");
    });
}

async fn put_all_keys(conn: &mut Conn) {
    const TXN_OPS: usize = 100;
    for batch in 0..KEYS / TXN_OPS {
        let put = |nth| sized_put_request(&key(batch * TXN_OPS + nth), 64);
        let txn = txn_request((0..TXN_OPS).map(put).collect());
        conn.call(&pb::TxnRequest::method(), &txn.encode_to_vec());
        message(conn).await;
        assert!(matches!(conn.next().await, Ok(ConnectionEvent::End(_))));
    }
}

async fn read_in_pages(server: &Server) {
    let (mut from, mut seen, mut more) = (key(0), 0, true);
    while more {
        let request = pb::RangeRequest { limit: 10_000, ..range_request(&from, "/large0") };
        let answer = ask(server.endpoint(), &request).await;
        for kv in &answer.kvs {
            assert_eq!(kv.key, key(seen));
            seen += 1;
        }
        (from, more) = (key(seen), answer.more);
    }
    assert_eq!(seen, KEYS, "by pages");
}

/// Returns the server's largest heap meanwhile, in bytes.
async fn read_as_a_stream(server: &Server, conn: &mut Conn) -> u64 {
    let all = range_request(&key(0), "/large0");
    conn.call(&Method::new(RANGE_STREAM), &all.encode_to_vec());
    let (mut seen, mut worst, mut count) = (0, 0, 0);
    while let ConnectionEvent::Message(_, piece) =
        conn.next().await.expect("the connection stays open")
    {
        let piece = pb::RangeStreamResponse::decode(piece)
            .expect("the response has the type of its method");
        let piece = piece.range_response.expect("every piece has an answer");
        for kv in &piece.kvs {
            assert_eq!(kv.key, key(seen));
            seen += 1;
        }
        count = piece.count;
        worst = worst.max(server.usage().anonymous);
    }
    assert_eq!((seen, count), (KEYS, KEYS as i64), "by stream");
    worst
}
