//! A client that asks for too much stays within the budget of memory, and the others are served.

use crate::{connect, connect_with_window, put_sized, with_flags, with_server};
use keel_load::http2::{Conn, ConnectionEvent, Method};
use keel_load::rpc::RANGE_STREAM;
use keel_testing::calls::{Rpc, ask, get_request, range_request, sized_put_request, watch_request};
use keel_testing::server::Server;
use keel_testing::wait::{POLL_INTERVAL, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use std::time::Duration;

const BUDGET: u64 = 32 << 20;
pub(crate) const FLAGS: [&str; 1] = ["--memory-limit-bytes=134217728"];

pub(crate) fn txn(ops: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|request| pb::RequestOp { request: Some(request) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn list() -> pb::RangeRequest {
    range_request("/k/", "/k0")
}

/// Puts 4,000 keys with values of this size.
async fn fill(server: &Server, size: usize) {
    for batch in 0..40 {
        let puts = (0..100)
            .map(|nth| Request::RequestPut(sized_put_request(&format!("/k/{batch}/{nth}"), size)));
        ask(server.endpoint(), &txn(puts)).await;
    }
}

/// The sum of a metric's values whose labels contain a text.
pub(crate) fn metric(server: &Server, name: &str, labels: &str) -> u64 {
    let page = server.page("/metrics");
    let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(labels));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

/// Keeps a connection going until its client is held back.
async fn until_held_back(server: &Server, conn: &mut Conn, labels: &str) {
    until(&format!("a client is held back with {labels}"), async || {
        let _ = tokio::time::timeout(POLL_INTERVAL, conn.flush()).await;
        metric(server, "keel_held_back_client{", labels) > 0
    })
    .await;
}

pub(crate) async fn assert_others_are_served(server: &Server, heap_before: u64) {
    put_sized(server, "/polite", 200_000).await;
    let get = get_request("/polite");
    assert!(ask(server.endpoint(), &get).await.encoded_len() > 200_000);
    assert!(metric(server, "keel_client_memory_bytes", "") <= BUDGET);
    let grown = server.usage().anonymous.saturating_sub(heap_before);
    assert!(grown < 2 * BUDGET, "the heap has grown by {grown} bytes");
}

/// The sizes of the responses to this many calls.
pub(crate) async fn responses(conn: &mut Conn, calls: usize) -> Vec<usize> {
    let (mut sizes, mut ended) = (Vec::new(), 0);
    while ended < calls {
        match conn.next().await.expect("the connection stays open") {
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
        let before = server.usage().anonymous;
        let mut conn = connect_with_window(server, 1024).await;
        let limited = pb::RangeRequest { limit: 200, ..list() };
        for request in [list(), limited].iter().flat_map(|request| [request; 400]) {
            conn.call(&pb::RangeRequest::method(), &request.encode_to_vec());
        }
        until_held_back(server, &mut conn, r#"resource="memory""#).await;
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn large_puts_wait_for_memory_and_none_fails() {
    with_flags(&FLAGS, async |server| {
        let mut conn = connect(server).await;
        // Together they are larger than the budget.
        for _ in 0..300 {
            conn.call(
                &pb::PutRequest::method(),
                &sized_put_request("/large", 150_000).encode_to_vec(),
            );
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
        let before = server.usage().anonymous;
        let mut conn = connect(server).await;
        for _ in 0..20_000 {
            conn.open(&pb::PutRequest::method());
        }
        assert!(matches!(conn.next().await, Ok(ConnectionEvent::End(_))));
        assert!(metric(server, "keel_held_back_client{", "refused") > 0);
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn requests_that_stop_halfway_lose_their_memory_to_those_who_wait() {
    with_flags(&FLAGS, async |server| {
        let before = server.usage().anonymous;
        let mut conns = Vec::new();
        // They read nothing, so they never learn that they may send the rest.
        for _ in 0..120 {
            let mut conn = connect(server).await;
            conn.call(
                &pb::PutRequest::method(),
                &sized_put_request("/large", 500_000).encode_to_vec(),
            );
            conn.flush().await.expect("the server takes the request");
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
        let before = server.usage().anonymous;
        let lists = |count| Request::RequestTxn(txn(vec![Request::RequestRange(list()); count]));
        let write = Request::RequestPut(sized_put_request("/k/new", 1));
        let response = ask(server.endpoint(), &txn([lists(1), write, lists(1)])).await;
        let counts = response.responses.iter().map(listed_keys);
        assert_eq!(counts.collect::<Vec<_>>(), [4000, 0, 4001]);
        let mut conn = connect(server).await;
        for _ in 0..2 {
            conn.call(&pb::TxnRequest::method(), &txn(vec![lists(64); 64]).encode_to_vec());
        }
        conn.flush().await.expect("the server takes the request");
        assert_others_are_served(server, before).await;
    });
}

/// The number of keys in the first list of a nested transaction. Any other operation has none.
fn listed_keys(op: &pb::ResponseOp) -> usize {
    let Some(Response::ResponseTxn(inner)) = &op.response else { return 0 };
    let Some(Response::ResponseRange(range)) = &inner.responses[0].response else { return 0 };
    range.kvs.len()
}

#[test]
fn a_stream_that_reads_no_responses_gets_no_further_watches() {
    with_flags(&FLAGS, async |server| {
        let before = server.usage().anonymous;
        let mut conn = connect_with_window(server, 0).await;
        let request = watch_request("k");
        let stream = conn.open(&pb::WatchRequest::method());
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
        let mut conn = connect(server).await;
        let request = sized_put_request("/k/late", 1).encode_to_vec();
        conn.call(&pb::PutRequest::method().within(Duration::ZERO), &request);
        conn.open(&pb::PutRequest::method().within(Duration::from_millis(50)));
        assert_eq!(responses(&mut conn, 2).await, [0; 0]);
        // Its request has not ended.
        let stream = conn.open(&pb::RangeRequest::method());
        conn.send(stream, &list().encode_to_vec());
        let Ok(ConnectionEvent::Message(_, found)) = conn.next().await else {
            panic!("expected a response before the request has ended")
        };
        assert_eq!(pb::RangeResponse::decode(found).map(|found| found.count), Ok(0));
    });
}

#[test]
fn responses_that_nobody_reads_do_not_keep_the_changes_of_their_time() {
    with_flags(&FLAGS, async |server| {
        fill(server, 100).await;
        let before = server.usage().anonymous;
        let mut conns = Vec::new();
        for round in 0..75 {
            for nth in 0..14 {
                put_sized(server, &format!("/other/{round}/{nth}"), 250_000).await;
            }
            let mut conn = connect_with_window(server, 1024).await;
            let few = range_request(&format!("/other/{round}/"), &format!("/other/{round}0"));
            let (path, request) = &[
                (pb::RangeRequest::PATH, list()),
                (RANGE_STREAM, list()),
                (pb::RangeRequest::PATH, few),
            ][round % 3];
            conn.call(&Method::new(path), &request.encode_to_vec());
            conn.flush().await.expect("the server takes the request");
            conns.push(conn);
        }
        assert_others_are_served(server, before).await;
    });
}

#[test]
fn snapshots_that_nobody_reads_leave_memory_for_others() {
    with_flags(&FLAGS, async |server| {
        fill(server, 2000).await;
        let before = server.usage().anonymous;
        let mut conns = Vec::new();
        for _ in 0..16 {
            let mut conn = connect_with_window(server, 1024).await;
            conn.call(&pb::SnapshotRequest::method(), &[]);
            conn.flush().await.expect("the server takes the request");
            conns.push(conn);
        }
        until_held_back(server, &mut conns[0], r#"resource="memory""#).await;
        put_sized(server, "/large", 1_400_000).await;
        assert_others_are_served(server, before).await;
    });
}
