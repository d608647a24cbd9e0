//! A client that asks a proxy for too much stays within its budget of memory, and the others are served.

use crate::{ctl, ctl_stdout};
use keel_load::http2::{Conn, ConnectionEvent, Method, once};
use keel_testing::calls::{TIMEOUT, put_request, wait_until};
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, http_get};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::time::{Duration, Instant};

const RANGE: &str = "/etcdserverpb.KV/Range";
const BUDGET: u64 = 32 << 20;
const FLAG: &str = "--client-memory-bytes=33554432";
const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total ";
const MB: usize = 1_000_000;

/// A member with 40 keys of a megabyte below `in/`.
async fn filled() -> Server {
    let server = Server::start(&ours());
    for nth in 0..40 {
        let (key, value) = (format!("in/{nth}").into(), vec![b'v'; MB].into());
        let put = pb::PutRequest { key, value, ..Default::default() }.encode_to_vec();
        once(server.endpoint(), &Method::new("/etcdserverpb.KV/Put"), &put).await.expect("a put");
    }
    server
}

fn list(limit: i64) -> Vec<u8> {
    let (key, range_end) = (vec![0].into(), vec![0].into());
    pb::RangeRequest { key, range_end, limit, ..Default::default() }.encode_to_vec()
}

fn held_bytes(proxy: &Proxy) -> u64 {
    let page = http_get(&proxy.endpoint, "/proxy/metrics").expect("it has pages");
    let held = page.lines().find_map(|line| line.strip_prefix("keel_client_memory_bytes "));
    held.and_then(|held| held.parse().ok()).expect("it has the gauge")
}

#[test]
fn lists_that_nobody_reads_cost_their_windows_and_others_pass_whole() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[FLAG]);
        let before = proxy.peak_memory();
        let mut conn = Conn::with_receive_window(&proxy.endpoint, 1024).await.expect("it serves");
        for _ in 0..100 {
            conn.call(&Method::new(RANGE), &list(0));
        }
        let end = Instant::now() + TIMEOUT;
        while held_bytes(&proxy) < BUDGET / 4 {
            assert!(Instant::now() < end, "the lists do not count");
            let _ = tokio::time::timeout(Duration::from_millis(20), conn.flush()).await;
        }
        let whole = once(&proxy.endpoint, &Method::new(RANGE), &list(0)).await.expect("it passes");
        let whole = pb::RangeResponse::decode(whole).expect("it is a list");
        assert_eq!(whole.kvs.iter().filter(|kv| kv.value.len() == MB).count(), 40);
        assert!(held_bytes(&proxy) <= BUDGET);
        let grown = proxy.peak_memory() - before;
        assert!(grown < 3 * BUDGET, "it has grown by {grown} bytes");
    });
}

#[test]
fn a_small_list_does_not_wait_for_connections_that_read_nothing() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[FLAG]);
        let mut paused = Vec::new();
        while held_bytes(&proxy) < BUDGET * 3 / 4 {
            let mut conn =
                Conn::with_receive_window(&proxy.endpoint, 1024).await.expect("it serves");
            conn.call(&Method::new(RANGE), &list(3));
            conn.flush().await.expect("it is open");
            let held = paused.len() as u64 + 1;
            wait_until("its window counts", || held_bytes(&proxy) >= held << 20).await;
            paused.push(conn);
        }
        assert_eq!(ctl_stdout(&proxy.endpoint, "get in/39 in/4 --keys-only"), "in/39\n\n");
    });
}

#[test]
fn lists_that_lose_a_namespace_wait_for_room_and_are_refused_if_they_never_fit() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[FLAG, "--namespace=in/"]);
        let mut conn =
            Conn::with_receive_window(&proxy.endpoint, 1 << 24).await.expect("it serves");
        for _ in 0..6 {
            conn.call(&Method::new(RANGE), &list(4));
        }
        let mut whole = 0;
        while whole < 6 {
            if let ConnectionEvent::Message(_, list) = conn.next().await.expect("none fails") {
                assert!(list.len() > 4 * MB);
                whole += 1;
            }
        }
        let refusal = |words| String::from_utf8(ctl(&proxy.endpoint, words).stderr).expect("text");
        assert!(refusal("get 0 --from-key").contains("etcdserver: too many requests"));
        assert!(refusal("del 0 --from-key --prev-kv").contains("the request was executed"));
        assert_eq!(ctl_stdout(&proxy.endpoint, "get 0 --from-key"), "");
    });
}

#[test]
fn unread_lists_that_lose_a_namespace_leave_room_for_those_of_others() {
    block_on(async {
        let server = filled().await;
        let flags = ["--client-memory-bytes=134217728", "--namespace=in/"];
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &flags);
        let mut conn = Conn::with_receive_window(&proxy.endpoint, 1024).await.expect("it serves");
        for _ in 0..5 {
            conn.call(&Method::new(RANGE), &list(20));
        }
        conn.flush().await.expect("it is open");
        wait_until("the lists count", || held_bytes(&proxy) >= 20 * MB as u64).await;
        for _ in 0..3 {
            let other = once(&proxy.endpoint, &Method::new(RANGE), &list(20)).await;
            assert!(other.expect("there is room").len() > 20 * MB);
        }
    });
}

#[test]
fn a_large_event_for_many_watches_that_nobody_reads_stays_within_the_budget() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[FLAG]);
        let mut conn =
            Conn::with_receive_window(&proxy.endpoint, 1 << 16).await.expect("it serves");
        let stream = conn.open(&Method::new("/etcdserverpb.Watch/Watch"));
        for nth in 0..100 {
            let (key, range_end) = ("key".into(), format!("l{nth}").into());
            let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
            let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
            conn.send(stream, &pb::WatchRequest { request_union }.encode_to_vec());
            while !matches!(conn.next().await.expect("it is open"), ConnectionEvent::Message(..)) {}
        }
        let before = proxy.peak_memory();
        let put = put_request("key", &"v".repeat(MB)).encode_to_vec();
        once(server.endpoint(), &Method::new("/etcdserverpb.KV/Put"), &put).await.expect("a put");
        let has_stalled = || {
            let page = http_get(server.endpoint(), "/metrics").expect("it has pages");
            let count = page.lines().find_map(|it| it.strip_prefix(WATCHERS));
            count.and_then(|count| count.parse::<u32>().ok()).expect("it has the gauge") < 20
        };
        wait_until("the proxy ends the watches at the cluster", has_stalled).await;
        assert_eq!(ctl_stdout(&proxy.endpoint, "put other value"), "OK\n");
        let grown = proxy.peak_memory() - before;
        assert!(grown < 2 * BUDGET, "it has grown by {grown} bytes");
    });
}
