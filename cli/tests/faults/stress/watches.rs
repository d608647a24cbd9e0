//! Events cost a member no more than its budget, however large they are and however many streams want them.

use crate::neighbours::{FLAGS, assert_others_are_served, metric};
use crate::{connect, connect_with_window, put_sized, with_flags};
use bytes::Bytes;
use keel_load::http2::{Conn, ConnectionEvent, Method};
use keel_load::rpc::OBSERVE;
use keel_testing::calls::{Rpc, ask, sized_put_request, txn_request};
use keel_testing::server::Server;
use keel_wire::messages::pb::{etcdserverpb as pb, v3electionpb as election};
use prost::Message;

const MB: usize = 1 << 20;

/// Opens a stream for each watch, and waits until all are created.
async fn watch(conn: &mut Conn, watches: impl IntoIterator<Item = pb::WatchCreateRequest>) {
    let mut streams = 0;
    for create in watches {
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let stream = conn.open(&pb::WatchRequest::method());
        conn.send(stream, &pb::WatchRequest { request_union }.encode_to_vec());
        streams += 1;
    }
    for _ in 0..streams {
        assert!(next(conn).await.is_some_and(|response| response.created && !response.canceled));
    }
}

/// The next response of any stream; `None` if one has ended.
async fn next(conn: &mut Conn) -> Option<pb::WatchResponse> {
    match conn.next().await.expect("the connection stays open") {
        ConnectionEvent::Message(_, bytes) => {
            Some(Message::decode(bytes).expect("the response has the type of its method"))
        }
        ConnectionEvent::End(_) => None,
    }
}

fn with_previous(key: &str, range_end: &str) -> pb::WatchCreateRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    pb::WatchCreateRequest { key, range_end, prev_kv: true, ..Default::default() }
}

async fn compact(server: &Server, revision: i64) {
    let compaction = pb::CompactionRequest { revision, physical: true };
    ask(server.endpoint(), &compaction).await;
}

async fn slow_connection(server: &Server) -> Conn {
    connect_with_window(server, 20_000).await
}

#[test]
fn unread_streams_with_large_events_leave_the_budget_to_others_and_lose_nothing() {
    with_flags(&FLAGS, async |server| {
        put_sized(server, "/large", MB).await;
        let before = server.usage().anonymous;
        let mut conn = slow_connection(server).await;
        watch(&mut conn, vec![with_previous("/large", ""); 100]).await;
        put_sized(server, "/large", MB / 2).await;
        assert_others_are_served(server, before).await;
        put_sized(server, "/other", MB).await;
        for _ in 0..100 {
            let response = next(&mut conn).await.expect("no stream ends");
            let sizes = response.events.iter().flat_map(|event| [&event.kv, &event.prev_kv]);
            let sizes: Vec<_> = sizes.flatten().map(|kv| kv.value.len()).collect();
            assert_eq!(sizes, [MB / 2, MB]);
        }
        assert_eq!(metric(server, "etcd_debugging_mvcc_events_total", ""), 100);
        assert_eq!(metric(server, "keel_held_back_total{", "refused"), 0);
    });
}

#[test]
fn a_stream_whose_unread_events_are_compacted_gets_all_of_them_or_ends() {
    with_flags(&FLAGS, async |server| {
        let mut conn = slow_connection(server).await;
        watch(&mut conn, vec![with_previous("/large", ""); 40]).await;
        put_sized(server, "/large", MB).await;
        // The states before the last two compactions are kept for a while.
        for revision in 3..6 {
            put_sized(server, "/other", 1).await;
            compact(server, revision).await;
        }
        let mut ended = 0;
        for _ in 0..40 {
            match next(&mut conn).await {
                Some(response) => {
                    assert!(response.events.len() == 1 && response.encoded_len() > MB)
                }
                None => ended += 1,
            }
        }
        assert!((1..40).contains(&ended), "some are in memory and some are not: {ended} ended");
    });
}

#[test]
fn a_huge_deletion_is_read_from_the_history_by_each_watch_that_it_concerns() {
    const KEYS: usize = 20_000;
    with_flags(&FLAGS, async |server| {
        for batch in 0..KEYS / 100 {
            let key = |nth| format!("/k/{:05}", batch * 100 + nth);
            let puts = (0..100).map(|nth| sized_put_request(&key(nth), 200));
            ask(server.endpoint(), &txn_request(puts.collect())).await;
        }
        let before = server.usage().anonymous;
        let mut unread = slow_connection(server).await;
        watch(&mut unread, (0..200).map(|nth| with_previous("/k/", &format!("/l{nth}")))).await;
        let table = [
            (with_previous("/k/", "/k0"), 0..KEYS, 1),
            (pb::WatchCreateRequest { fragment: true, ..with_previous("/k/", "/k0") }, 0..KEYS, 3),
            (with_previous("/k/01000", "/k/03000"), 1000..3000, 1),
            (with_previous("/k/19999", ""), 19_999..KEYS, 1),
        ];
        let mut readers = Vec::new();
        for (create, ..) in &table {
            let mut conn = connect(server).await;
            watch(&mut conn, [create.clone()]).await;
            readers.push(conn);
        }
        let all =
            pb::DeleteRangeRequest { key: "/k/".into(), range_end: "/k0".into(), prev_kv: false };
        ask(server.endpoint(), &all).await;
        // It takes nothing from those who read on.
        compact(server, 2 + KEYS as i64 / 100).await;
        for ((_, deleted, responses), mut conn) in table.into_iter().zip(readers) {
            let keys = deleted_keys(&mut conn, responses).await;
            assert!(keys.into_iter().eq(deleted.map(|nth| format!("/k/{nth:05}"))));
        }
        assert_others_are_served(server, before).await;
    });
}

/// The keys of a deletion that arrives in exactly so many fragments.
async fn deleted_keys(conn: &mut Conn, responses: usize) -> Vec<Bytes> {
    let mut keys = Vec::new();
    for nth in 1..=responses {
        let response = next(conn).await.expect("the watch stays open");
        assert_eq!(response.fragment, nth < responses);
        keys.extend(response.events.into_iter().filter_map(|event| Some(event.prev_kv?.key)));
    }
    keys
}

#[test]
fn observers_that_read_nothing_hold_no_values() {
    with_flags(&FLAGS, async |server| {
        put_sized(server, "/election/leader", MB).await;
        let before = server.usage().anonymous;
        let request = election::LeaderRequest { name: "/election".into() }.encode_to_vec();
        let mut conns = Vec::new();
        for _ in 0..40 {
            let mut conn = slow_connection(server).await;
            conn.call(&Method::new(OBSERVE), &request);
            conn.flush().await.expect("the server takes the request");
            conns.push(conn);
        }
        assert_others_are_served(server, before).await;
        put_sized(server, "/election/leader", MB / 2).await;
        assert!(metric(server, "keel_client_memory_bytes", "") < 20 * MB as u64);
        for (conn, len) in (0..conns.len()).flat_map(|conn| [(conn, MB), (conn, MB / 2)]) {
            let Ok(ConnectionEvent::Message(_, bytes)) = conns[conn].next().await else {
                panic!("expected a leader with a value of {len} bytes")
            };
            let leader = election::LeaderResponse::decode(bytes)
                .expect("the response has the type of its method");
            assert_eq!(leader.kv.map(|kv| kv.value.len()), Some(len));
        }
    });
}
