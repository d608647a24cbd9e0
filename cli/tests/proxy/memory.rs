//! A client that asks a proxy for too much stays within its budget of memory, and the others are served.

use crate::client::{BUDGET_FLAG, MB, Watches, connect, metric, prefix, put};
use crate::{ctl, ctl_stdout};
use keel_load::http2::{Conn, ConnectionEvent, Method, once};
use keel_testing::calls::{TIMEOUT, put_request, wait_until};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use prost::Message;
use rustix::process::{Pid, Signal, kill_process};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tonic::Code;
use tonic::codec::CompressionEncoding;

const RANGE: &str = "/etcdserverpb.KV/Range";
const BUDGET: u64 = 32 << 20;

/// A member with a small budget, and 40 keys of a megabyte below `in/`.
async fn filled() -> Server {
    let server = Server::start_with(&ours(), &[BUDGET_FLAG]);
    for nth in 0..40 {
        put(server.endpoint(), &format!("in/{nth}"), MB).await;
    }
    server
}

fn list(limit: i64) -> Vec<u8> {
    let (key, range_end) = (vec![0].into(), vec![0].into());
    pb::RangeRequest { key, range_end, limit, ..Default::default() }.encode_to_vec()
}

fn held_bytes(proxy: &Proxy) -> u64 {
    metric(&proxy.endpoint, "/proxy/metrics", "keel_client_memory_bytes ")
}

#[test]
fn lists_that_nobody_reads_cost_their_windows_and_others_pass_whole() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let before = proxy.peak_memory();
        let mut conn = Conn::with_receive_window(&proxy.endpoint, 1024).await.expect("it serves");
        for _ in 0..1000 {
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
fn reads_pass_many_clients_with_many_unread_lists() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        // The member sends these in many pieces, on the connection that has the unread lists.
        for nth in 0..400 {
            put(server.endpoint(), &format!("small/{nth}"), 10_000).await;
        }
        let mut paused = Vec::new();
        for _ in 0..20 {
            let mut conn =
                Conn::with_receive_window(&proxy.endpoint, 65_535).await.expect("it serves");
            for _ in 0..100 {
                conn.call(&Method::new(RANGE), &list(3));
            }
            conn.flush().await.expect("it is open");
            paused.push(conn);
        }
        let calls = |series| metric(&proxy.endpoint, "/proxy/metrics", series);
        let started = r#"grpc_server_started_total{grpc_method="Range""#;
        let handled = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Range""#;
        wait_until("they stall", || calls(started) == 2000 && calls(handled) > 300).await;
        assert_eq!(ctl_stdout(&proxy.endpoint, "get in/0 --keys-only"), "in/0\n\n");
        assert!(ctl_stdout(&proxy.endpoint, "get small/ --prefix").len() > 4 * MB);
        assert!(held_bytes(&proxy) < BUDGET / 8 * 7);
    });
}

#[test]
fn a_small_list_does_not_wait_for_connections_that_read_nothing() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut paused = Vec::new();
        for _ in 0..50 {
            let mut conn =
                Conn::with_receive_window(&proxy.endpoint, 1024).await.expect("it serves");
            conn.call(&Method::new(RANGE), &list(3));
            conn.flush().await.expect("it is open");
            paused.push(conn);
        }
        let handled = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Range""#;
        wait_until("all have begun", || metric(&proxy.endpoint, "/proxy/metrics", handled) == 50)
            .await;
        assert!(held_bytes(&proxy) < BUDGET / 2);
        assert_eq!(ctl_stdout(&proxy.endpoint, "get in/39 in/4 --keys-only"), "in/39\n\n");
    });
}

#[test]
fn lists_that_lose_a_namespace_wait_for_room_and_are_refused_if_they_never_fit() {
    block_on(async {
        let server = filled().await;
        let proxy =
            Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG, "--namespace=in/"]);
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
        assert!(refusal("get 0 --from-key").contains("memory limit of 128 MiB"));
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
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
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
        wait_until("the event counts", || held_bytes(&proxy) >= MB as u64).await;
        assert_eq!(ctl_stdout(&proxy.endpoint, "put other value"), "OK\n");
        for _ in 0..100 {
            let event = conn.next().await.expect("it is open");
            assert!(matches!(event, ConnectionEvent::Message(_, event) if event.len() > MB));
        }
        let grown = proxy.peak_memory() - before;
        assert!(grown < BUDGET, "it has grown by {grown} bytes");
    });
}

#[test]
fn a_burst_of_tiny_lists_is_served_and_ends_no_watch() {
    block_on(async {
        let server = Server::start(&ours());
        put(server.endpoint(), "key", 1).await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut watches = Watches::of(&proxy.endpoint, prefix("key")).await;
        let range = pb::RangeRequest::decode(&list(0)[..]).expect("it is one");
        // These open the connections to the member, for calls with either window.
        ctl_stdout(&proxy.endpoint, "get key");
        ctl_stdout(&proxy.endpoint, "lease list");
        let pid = Pid::from_raw(server.pid().cast_signed()).expect("it runs");
        kill_process(pid, Signal::STOP).expect("it is our child");
        let mut lists = JoinSet::new();
        for _ in 0..100 {
            let kv = KvClient::new(connect(&proxy.endpoint).await);
            for (mut kv, range) in vec![(kv, range.clone()); 12] {
                lists.spawn(async move { kv.range(range).await });
            }
        }
        let started = r#"grpc_server_started_total{grpc_method="Range""#;
        wait_until("all have arrived", || {
            metric(&proxy.endpoint, "/proxy/metrics", started) > 1200
        })
        .await;
        kill_process(pid, Signal::CONT).expect("it is our child");
        for list in lists.join_all().await {
            assert_eq!(list.expect("it is served").into_inner().count, 1);
        }
        put(&proxy.endpoint, "key", 1).await;
        assert_eq!(watches.revisions(1).await, [3]);
    });
}

#[test]
fn compressed_requests_wait_for_the_memory_that_they_inflate_to() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let kv = KvClient::new(connect(&proxy.endpoint).await)
            .send_compressed(CompressionEncoding::Gzip);
        let put = |size| {
            let mut kv = kv.clone();
            async move { kv.put(put_request("key", &"v".repeat(size))).await }
        };
        put(1).await.expect("it is served");
        let before = proxy.peak_memory();
        for result in JoinSet::from_iter([MB; 60].map(put)).join_all().await {
            result.expect("it is served");
        }
        let grown = proxy.peak_memory() - before;
        assert!(grown < 2 * BUDGET, "it has grown by {grown} bytes");
        assert_eq!(put(5 * MB).await.expect_err("too large").code(), Code::ResourceExhausted);
        assert_eq!(ctl_stdout(&proxy.endpoint, "get key --print-value-only").len(), MB + 1);
    });
}

#[test]
fn a_watch_beyond_the_cap_is_refused_and_the_others_go_on() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut watches = Watches::of(&proxy.endpoint, prefix("key")).await;
        let mut result = Ok(());
        for _ in 0..50 {
            result = watches.create(prefix(&"k".repeat(MB / 2))).await;
        }
        let refusal = result.expect_err("there is a cap");
        assert!(refusal.contains("too many watches for the memory limit of 128 MiB"), "{refusal}");
        put(&proxy.endpoint, "key", 1).await;
        assert_eq!(watches.revisions(1).await, [2]);
    });
}

#[test]
fn a_write_leaves_nothing_of_its_request_behind() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        put(&proxy.endpoint, "key", MB).await;
        let before = proxy.peak_memory();
        for _ in 0..50 {
            put(&proxy.endpoint, "key", MB).await;
        }
        let grown = proxy.peak_memory() - before;
        assert!(grown < BUDGET, "it has grown by {grown} bytes");
    });
}

#[test]
fn a_large_revision_within_the_budget_is_fetched_once_for_all_watchers() {
    block_on(async {
        let server = filled().await;
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let large = pb::WatchCreateRequest { prev_kv: true, ..prefix("in/1") };
        let _stalled = Watches::of(&proxy.endpoint, large.clone()).await;
        let mut reader = Watches::of(&proxy.endpoint, large).await;
        let watches =
            || metric(server.endpoint(), "/metrics", "etcd_debugging_mvcc_watcher_total ");
        wait_until("they share a watch", || watches() == 1).await;
        ctl_stdout(server.endpoint(), "del in/1 --prefix");
        assert_eq!(reader.revisions(11).await, [42; 11]);
        assert_eq!(watches(), 1);
    });
}

#[test]
fn a_revision_beyond_the_budget_reaches_each_watcher_whole_and_at_its_own_pace() {
    for (namespace, keys) in [("--namespace=", "in/"), ("--namespace=i", "n/")] {
        block_on(async {
            let server = filled().await;
            // The namespace takes this record from 128 bytes to 127, so the response loses an odd number.
            put(server.endpoint(), "in/x", 114).await;
            let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG, namespace]);
            let large = pb::WatchCreateRequest { prev_kv: true, ..prefix(keys) };
            let watch = |request| Watches::of(&proxy.endpoint, request);
            let (mut slow, mut twice) = (watch(large.clone()).await, watch(large.clone()).await);
            twice.create(large.clone()).await.expect("a watch");
            let mut later =
                watch(pb::WatchCreateRequest { start_revision: 44, ..large.clone() }).await;
            let mut fragmented = watch(pb::WatchCreateRequest { fragment: true, ..large }).await;
            let before = proxy.peak_memory();
            ctl_stdout(server.endpoint(), "del in/ --prefix");
            assert_eq!(fragmented.revisions(41).await, [43; 41]);
            for (client, watches) in [(&mut twice, 2), (&mut slow, 1)] {
                for _ in 0..watches {
                    let whole = client.next().await.expect("it is open");
                    assert!(!whole.fragment && !whole.created && whole.events.len() == 41);
                    let deleted = whole.events.iter().flat_map(|event| &event.prev_kv);
                    let inside = deleted.filter(|kv| kv.key.starts_with(keys.as_bytes()));
                    assert_eq!(inside.map(|kv| kv.value.len()).sum::<usize>(), 40 * MB + 114);
                }
            }
            let grown = proxy.peak_memory() - before;
            assert!(grown < BUDGET, "it has grown by {grown} bytes");
            put(server.endpoint(), "in/0", 1).await;
            for client in [&mut slow, &mut twice, &mut later, &mut fragmented] {
                assert_eq!(client.revisions(1).await, [44]);
            }
            let watches =
                || metric(server.endpoint(), "/metrics", "etcd_debugging_mvcc_watcher_total ");
            // Watches that are created out of order merge at their next event.
            let are_merged = || {
                ctl_stdout(server.endpoint(), "put in/0 v");
                watches() == 2
            };
            wait_until("they share a watch again", are_merged).await;
        });
    }
}

#[test]
fn a_modest_event_passes_watchers_whose_unread_events_fill_the_budget() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut polite = Watches::of(&proxy.endpoint, prefix("b")).await;
        let mut slow = Vec::new();
        for _ in 0..35 {
            let unshared = pb::WatchCreateRequest { fragment: true, ..prefix("a") };
            slow.push(Watches::of(&proxy.endpoint, unshared).await);
        }
        put(server.endpoint(), "a", MB).await;
        wait_until("the budget is full", || held_bytes(&proxy) >= 28 * MB as u64).await;
        put(server.endpoint(), "b", MB / 2).await;
        assert_eq!(polite.revisions(1).await, [3]);
        // None had to be reset for it.
        let reads = slow.into_iter().map(|mut it| async move { it.revisions(1).await });
        assert_eq!(JoinSet::from_iter(reads).join_all().await, [[2]; 35]);
    });
}
