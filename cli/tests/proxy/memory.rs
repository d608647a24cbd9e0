//! A client that asks a proxy for too much stays within its budget of memory, and the others are served.

use crate::client::{BUDGET_FLAG, MB, Watches, connect, metric, prefix, put};
use keel_load::http2::{Conn, ConnectionEvent};
use keel_testing::calls::{Rpc, ask, put_request, range_request, watch_request};
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, Signal};
use keel_testing::tool::etcdctl;
use keel_testing::wait::{POLL_INTERVAL, such_that, until};
use keel_testing::{assert_contains, block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use prost::Message;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::codec::CompressionEncoding;

const BUDGET: u64 = 32 << 20;

/// A member with a small budget, and 40 keys of a megabyte below `in/`.
async fn filled() -> Server {
    let server = Server::start_with(&ours(), &[BUDGET_FLAG]);
    for nth in 0..40 {
        put(server.endpoint(), &format!("in/{nth}"), MB).await;
    }
    server
}

fn list(limit: i64) -> pb::RangeRequest {
    pb::RangeRequest { limit, ..range_request("\0", "\0") }
}

/// A connection with this receive window, on which a list is requested many times. Nothing is sent or read yet.
async fn request_lists(proxy: &Proxy, window: u32, count: usize, list: &pb::RangeRequest) -> Conn {
    let mut conn = Conn::with_receive_window(&proxy.endpoint, window)
        .await
        .expect("the server accepts connections");
    let (method, request) = (pb::RangeRequest::method(), list.encode_to_vec());
    for _ in 0..count {
        conn.call(&method, &request);
    }
    conn
}

fn watches_at(server: &Server) -> u64 {
    metric(server.endpoint(), "/metrics", "etcd_debugging_mvcc_watcher_total ")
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
        let mut conn = request_lists(&proxy, 1024, 1000, &list(0)).await;
        until("the lists count", async || {
            let _ = tokio::time::timeout(POLL_INTERVAL, conn.flush()).await;
            such_that(held_bytes(&proxy), |held| *held >= BUDGET / 4)
        })
        .await;
        let whole = ask(&proxy.endpoint, &list(0)).await;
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
            let mut conn = request_lists(&proxy, 65_535, 100, &list(3)).await;
            conn.flush().await.expect("the server takes the request");
            paused.push(conn);
        }
        let calls = |series| metric(&proxy.endpoint, "/proxy/metrics", series);
        let started = r#"grpc_server_started_total{grpc_method="Range""#;
        let handled = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Range""#;
        until("they stall", async || calls(started) == 2000 && calls(handled) > 300).await;
        assert_eq!(etcdctl(&proxy.endpoint).ok("get in/0 --keys-only"), "in/0\n\n");
        assert!(etcdctl(&proxy.endpoint).ok("get small/ --prefix").len() > 4 * MB);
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
            let mut conn = request_lists(&proxy, 1024, 1, &list(3)).await;
            conn.flush().await.expect("the server takes the request");
            paused.push(conn);
        }
        let handled = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Range""#;
        until("all have begun", async || metric(&proxy.endpoint, "/proxy/metrics", handled) == 50)
            .await;
        assert!(held_bytes(&proxy) < BUDGET / 2);
        assert_eq!(etcdctl(&proxy.endpoint).ok("get in/39 in/4 --keys-only"), "in/39\n\n");
    });
}

#[test]
fn lists_that_lose_a_namespace_wait_for_room_and_are_refused_if_they_never_fit() {
    block_on(async {
        let server = filled().await;
        let proxy =
            Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG, "--namespace=in/"]);
        let mut conn = request_lists(&proxy, 1 << 24, 6, &list(4)).await;
        let mut whole = 0;
        while whole < 6 {
            if let ConnectionEvent::Message(_, list) =
                conn.next().await.expect("the connection stays open")
            {
                assert!(list.len() > 4 * MB);
                whole += 1;
            }
        }
        let ctl = etcdctl(&proxy.endpoint);
        assert_contains(&ctl.fails("get 0 --from-key"), "memory limit of 128 MiB");
        assert_contains(&ctl.fails("del 0 --from-key --prev-kv"), "the request was executed");
        assert_eq!(etcdctl(&proxy.endpoint).ok("get 0 --from-key"), "");
    });
}

#[test]
fn unread_lists_that_lose_a_namespace_leave_room_for_those_of_others() {
    block_on(async {
        let server = filled().await;
        let flags = ["--client-memory-bytes=134217728", "--namespace=in/"];
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &flags);
        let mut conn = request_lists(&proxy, 1024, 5, &list(20)).await;
        conn.flush().await.expect("the server takes the request");
        until("the lists count", async || held_bytes(&proxy) >= 20 * MB as u64).await;
        for _ in 0..3 {
            assert!(ask(&proxy.endpoint, &list(20)).await.encoded_len() > 20 * MB);
        }
    });
}

#[test]
fn a_large_event_for_many_watches_that_nobody_reads_stays_within_the_budget() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut conn = Conn::with_receive_window(&proxy.endpoint, 1 << 16)
            .await
            .expect("the server accepts connections");
        let stream = conn.open(&pb::WatchRequest::method());
        for nth in 0..100 {
            let (key, range_end) = ("key".into(), format!("l{nth}").into());
            let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
            let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
            conn.send(stream, &pb::WatchRequest { request_union }.encode_to_vec());
            while !matches!(
                conn.next().await.expect("the connection stays open"),
                ConnectionEvent::Message(..)
            ) {}
        }
        let before = proxy.peak_memory();
        put(server.endpoint(), "key", MB).await;
        until("the event counts", async || held_bytes(&proxy) >= MB as u64).await;
        assert_eq!(etcdctl(&proxy.endpoint).ok("put other value"), "OK\n");
        for _ in 0..100 {
            let event = conn.next().await.expect("the connection stays open");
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
        // These open the connections to the member, for calls with either window.
        etcdctl(&proxy.endpoint).ok("get key");
        etcdctl(&proxy.endpoint).ok("lease list");
        server.signal(Signal::STOP);
        let mut lists = JoinSet::new();
        for _ in 0..100 {
            let kv = KvClient::new(connect(&proxy.endpoint).await);
            for (mut kv, range) in vec![(kv, list(0)); 12] {
                lists.spawn(async move { kv.range(range).await });
            }
        }
        let started = r#"grpc_server_started_total{grpc_method="Range""#;
        until("all have arrived", async || {
            metric(&proxy.endpoint, "/proxy/metrics", started) > 1200
        })
        .await;
        server.signal(Signal::CONT);
        for list in lists.join_all().await {
            assert_eq!(list.expect("the call is served").into_inner().count, 1);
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
        put(1).await.expect("the call is served");
        let before = proxy.peak_memory();
        for result in JoinSet::from_iter([MB; 60].map(put)).join_all().await {
            result.expect("the call is served");
        }
        let grown = proxy.peak_memory() - before;
        assert!(grown < 2 * BUDGET, "it has grown by {grown} bytes");
        assert_eq!(
            put(5 * MB).await.expect_err("the request is refused as too large").code(),
            Code::ResourceExhausted
        );
        assert_eq!(etcdctl(&proxy.endpoint).ok("get key --print-value-only").len(), MB + 1);
    });
}

#[test]
fn a_watch_beyond_the_cap_is_refused_and_the_others_go_on() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut watches = Watches::of(&proxy.endpoint, prefix("key")).await;
        let mut result = Ok(());
        for _ in 0..100 {
            result = watches.create(prefix(&"k".repeat(MB / 2))).await;
            if result.is_err() {
                break;
            }
        }
        let refusal = result.expect_err("a watch beyond the cap is refused");
        assert_contains(&refusal, "too many watches for the memory limit of 128 MiB");
        put(&proxy.endpoint, "key", 1).await;
        assert_eq!(watches.revisions(1).await, [2]);
    });
}

#[test]
fn idle_watch_streams_count_only_what_they_hold() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut conn = Conn::connect(&proxy.endpoint).await.expect("the proxy accepts connections");
        let streams: Vec<_> = (0..3000).map(|_| conn.open(&pb::WatchRequest::method())).collect();
        conn.send(streams[2999], &watch_request("key").encode_to_vec());
        let Ok(ConnectionEvent::Message(_, response)) = conn.next().await else {
            panic!("expected that no stream is refused")
        };
        assert!(pb::WatchResponse::decode(response).is_ok_and(|it| it.created && !it.canceled));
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
        until("they share a watch", async || watches_at(&server) == 1).await;
        server.ctl().ok("del in/1 --prefix");
        assert_eq!(reader.revisions(11).await, [42; 11]);
        assert_eq!(watches_at(&server), 1);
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
            twice.create(large.clone()).await.expect("the watch is accepted");
            let mut later =
                watch(pb::WatchCreateRequest { start_revision: 44, ..large.clone() }).await;
            let mut fragmented = watch(pb::WatchCreateRequest { fragment: true, ..large }).await;
            let before = proxy.peak_memory();
            server.ctl().ok("del in/ --prefix");
            assert_eq!(fragmented.revisions(41).await, [43; 41]);
            for (client, watches) in [(&mut twice, 2), (&mut slow, 1)] {
                for _ in 0..watches {
                    receive_whole_deletion(client, keys).await;
                }
            }
            let grown = proxy.peak_memory() - before;
            assert!(grown < BUDGET, "it has grown by {grown} bytes");
            put(server.endpoint(), "in/0", 1).await;
            for client in [&mut slow, &mut twice, &mut later, &mut fragmented] {
                assert_eq!(client.revisions(1).await, [44]);
            }
            write_until_merged(&server).await;
        });
    }
}

/// The next response has all 41 deleted values, under the prefix that the client knows.
async fn receive_whole_deletion(client: &mut Watches, keys: &str) {
    let whole = client.next().await.expect("the watch stream stays open");
    assert!(!whole.fragment && !whole.created && whole.events.len() == 41);
    let deleted = whole.events.iter().flat_map(|event| &event.prev_kv);
    let inside = deleted.filter(|kv| kv.key.starts_with(keys.as_bytes()));
    assert_eq!(inside.map(|kv| kv.value.len()).sum::<usize>(), 40 * MB + 114);
}

/// Watches that are created out of order merge at their next event.
async fn write_until_merged(server: &Server) {
    let are_merged = async || {
        server.ctl().ok("put in/0 v");
        watches_at(server) == 2
    };
    until("they share a watch again", are_merged).await;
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
        until("the budget is full", async || held_bytes(&proxy) >= 28 * MB as u64).await;
        put(server.endpoint(), "b", MB / 2).await;
        assert_eq!(polite.revisions(1).await, [3]);
        // None had to be reset for it.
        let reads = slow.into_iter().map(|mut it| async move { it.revisions(1).await });
        assert_eq!(JoinSet::from_iter(reads).join_all().await, [[2]; 35]);
    });
}
