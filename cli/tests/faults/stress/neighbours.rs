//! A client that asks for too much stays within the budget of memory, and the others are served.

use crate::{RANGE, with_flags, with_server};
use bytes::Bytes;
use keel_load::http2::{Conn, ConnectionEvent, Method, once};
use keel_load::process::Server;
use keel_testing::calls::TIMEOUT;
use keel_testing::server::http_get;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use prost::Message;
use std::time::{Duration, Instant};

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";

const BUDGET: u64 = 32 << 20;
pub(crate) const FLAGS: [&str; 1] = ["--memory-limit-bytes=134217728"];

pub(crate) fn put(key: String, size: usize) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'v'; size].into(), ..Default::default() }
}

pub(crate) fn txn(ops: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn list() -> pb::RangeRequest {
    pb::RangeRequest { key: "/k/".into(), range_end: "/k0".into(), ..Default::default() }
}

pub(crate) async fn call(server: &Server, path: &str, request: &impl Message) -> Bytes {
    once(&server.addr, &Method::new(path), &request.encode_to_vec()).await.expect("it is answered")
}

/// Puts 4,000 keys with values of this size.
async fn fill(server: &Server, size: usize) {
    for batch in 0..40 {
        let puts = (0..100).map(|nth| Request::RequestPut(put(format!("/k/{batch}/{nth}"), size)));
        call(server, TXN, &txn(puts)).await;
    }
}

/// The sum of a metric's values whose labels contain a text.
pub(crate) fn metric(server: &Server, name: &str, labels: &str) -> u64 {
    let page = http_get(&server.addr, "/metrics").expect("it serves");
    let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(labels));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

/// Keeps a connection going until its client is held back.
async fn until_held_back(server: &Server, conn: &mut Conn, labels: &str) {
    let end = Instant::now() + TIMEOUT;
    while metric(server, "keel_held_back_client{", labels) == 0 {
        assert!(Instant::now() < end, "nobody is held back with {labels}");
        let _ = tokio::time::timeout(Duration::from_millis(20), conn.flush()).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn assert_others_are_served(server: &Server, heap_before: u64) {
    call(server, PUT, &put("/polite".into(), 200_000)).await;
    let get = pb::RangeRequest { key: "/polite".into(), ..Default::default() };
    assert!(call(server, RANGE, &get).await.len() > 200_000);
    assert!(metric(server, "keel_client_memory_bytes", "") <= BUDGET);
    let grown = server.usage().expect("it lives").anonymous.saturating_sub(heap_before);
    assert!(grown < 2 * BUDGET, "the heap has grown by {grown} bytes");
}

/// The sizes of the responses to this many calls.
pub(crate) async fn responses(conn: &mut Conn, calls: usize) -> Vec<usize> {
    let (mut sizes, mut ended) = (Vec::new(), 0);
    while ended < calls {
        match conn.next().await.expect("the server lives") {
            ConnectionEvent::Message(_, message) => sizes.push(message.len()),
            ConnectionEvent::End(_) => ended += 1,
        }
    }
    sizes
}

#[test]
fn lists_that_nobody_reads_cost_their_windows() {
    with_flags(&FLAGS, async |server| {
        fill(server, 6000).await;
        let before = server.usage().expect("it lives").anonymous;
        let mut conn = Conn::with_receive_window(&server.addr, 1024).await.expect("a connection");
        let limited = pb::RangeRequest { limit: 200, ..list() };
        for request in [list(), limited].iter().flat_map(|request| [request; 400]) {
            conn.call(&Method::new(RANGE), &request.encode_to_vec());
        }
        until_held_back(server, &mut conn, r#"resource="memory""#).await;
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn large_puts_wait_for_memory_and_none_fails() {
    with_flags(&FLAGS, async |server| {
        let mut conn = Conn::connect(&server.addr).await.expect("a connection");
        // Together they are larger than the budget.
        for _ in 0..300 {
            conn.call(&Method::new(PUT), &put("/large".into(), 150_000).encode_to_vec());
        }
        assert_eq!(responses(&mut conn, 300).await.len(), 300);
        assert!(
            metric(server, "keel_held_back_total{", r#"outcome="waited",resource="memory""#) > 0
        );
        assert_eq!(metric(server, "keel_held_back_total{", "refused"), 0);
    });
}

#[test]
fn requests_that_never_end_are_refused_beyond_the_share_of_their_connection() {
    with_flags(&FLAGS, async |server| {
        let before = server.usage().expect("it lives").anonymous;
        let mut conn = Conn::connect(&server.addr).await.expect("a connection");
        for _ in 0..20_000 {
            conn.open(&Method::new(PUT));
        }
        assert!(matches!(conn.next().await, Ok(ConnectionEvent::End(_))));
        assert!(metric(server, "keel_held_back_client{", "refused") > 0);
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn requests_that_stop_halfway_lose_their_memory_to_those_who_wait() {
    with_flags(&FLAGS, async |server| {
        let before = server.usage().expect("it lives").anonymous;
        let mut conns = Vec::new();
        // They read nothing, so they never learn that they may send the rest.
        for _ in 0..120 {
            let mut conn = Conn::connect(&server.addr).await.expect("a connection");
            conn.call(&Method::new(PUT), &put("/large".into(), 500_000).encode_to_vec());
            conn.flush().await.expect("it is open");
            conns.push(conn);
        }
        until_held_back(server, &mut conns[0], "refused").await;
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn a_transaction_with_many_lists_is_read_from_the_state_at_each_of_them() {
    with_flags(&FLAGS, async |server| {
        fill(server, 1).await;
        let before = server.usage().expect("it lives").anonymous;
        let lists = |count| Request::RequestTxn(txn(vec![Request::RequestRange(list()); count]));
        let write = Request::RequestPut(put("/k/new".into(), 1));
        let response = call(server, TXN, &txn([lists(1), write, lists(1)])).await;
        let counts =
            pb::TxnResponse::decode(response).expect("a response").responses.into_iter().map(
                |op| {
                    let Some(pb::response_op::Response::ResponseTxn(inner)) = op.response else {
                        return 0;
                    };
                    let Some(pb::response_op::Response::ResponseRange(range)) =
                        &inner.responses[0].response
                    else {
                        return 0;
                    };
                    range.kvs.len()
                },
            );
        assert_eq!(counts.collect::<Vec<_>>(), [4000, 0, 4001]);
        let mut conn = Conn::connect(&server.addr).await.expect("a connection");
        for _ in 0..2 {
            conn.call(&Method::new(TXN), &txn(vec![lists(64); 64]).encode_to_vec());
        }
        conn.flush().await.expect("it is open");
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn a_stream_that_reads_no_responses_gets_no_further_watches() {
    with_flags(&FLAGS, async |server| {
        let before = server.usage().expect("it lives").anonymous;
        let mut conn = Conn::with_receive_window(&server.addr, 0).await.expect("a connection");
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let request = pb::WatchRequest {
            request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
        };
        let stream = conn.open(&Method::new(WATCH));
        (0..100_000).for_each(|_| conn.send(stream, &request.encode_to_vec()));
        let _ = tokio::time::timeout(Duration::from_secs(1), conn.next()).await;
        assert_others_are_served(server, before).await;
        let watches = metric(server, "etcd_debugging_mvcc_watcher_total", "");
        assert!((1..2000).contains(&watches), "it has {watches} watches");
    });
}

#[test]
fn a_deadline_counts_from_the_headers() {
    with_server(async |server| {
        let mut conn = Conn::connect(&server.addr).await.expect("a connection");
        let request = put("/k/late".into(), 1).encode_to_vec();
        conn.call(&Method::new(PUT).within(Duration::ZERO), &request);
        conn.open(&Method::new(PUT).within(Duration::from_millis(50)));
        assert_eq!(responses(&mut conn, 2).await, [0; 0]);
        // Its request has not ended.
        let stream = conn.open(&Method::new(RANGE));
        conn.send(stream, &list().encode_to_vec());
        let Ok(ConnectionEvent::Message(_, found)) = conn.next().await else {
            panic!("no response")
        };
        assert_eq!(pb::RangeResponse::decode(found).map(|found| found.count), Ok(0));
    });
}

#[test]
fn responses_that_nobody_reads_do_not_keep_the_changes_of_their_time() {
    with_flags(&FLAGS, async |server| {
        fill(server, 100).await;
        let before = server.usage().expect("it lives").anonymous;
        let mut conns = Vec::new();
        for round in 0..75 {
            for nth in 0..14 {
                call(server, PUT, &put(format!("/other/{round}/{nth}"), 250_000)).await;
            }
            let mut conn =
                Conn::with_receive_window(&server.addr, 1024).await.expect("a connection");
            let (key, range_end) =
                (format!("/other/{round}/").into(), format!("/other/{round}0").into());
            let few = pb::RangeRequest { key, range_end, ..Default::default() };
            let (path, request) =
                &[(RANGE, list()), ("/etcdserverpb.KV/RangeStream", list()), (RANGE, few)]
                    [round % 3];
            conn.call(&Method::new(path), &request.encode_to_vec());
            conn.flush().await.expect("it is open");
            conns.push(conn);
        }
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn snapshots_that_nobody_reads_leave_memory_for_others() {
    with_flags(&FLAGS, async |server| {
        fill(server, 2000).await;
        let before = server.usage().expect("it lives").anonymous;
        let mut conns = Vec::new();
        for _ in 0..16 {
            let mut conn =
                Conn::with_receive_window(&server.addr, 1024).await.expect("a connection");
            conn.call(&Method::new("/etcdserverpb.Maintenance/Snapshot"), &[]);
            conn.flush().await.expect("it is open");
            conns.push(conn);
        }
        until_held_back(server, &mut conns[0], r#"resource="memory""#).await;
        call(server, PUT, &put("/large".into(), 1_400_000)).await;
        assert_others_are_served(server, before).await;
    });
}
