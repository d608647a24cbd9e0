//! A slow watcher slows its stream at the member, and nobody else.

use crate::client::{BUDGET_FLAG, MB, Watches, authorized, connect, metric, prefix, put};
use keel_testing::calls::{ask, get_request, put_request};
use keel_testing::files::{self, temp_dir};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use tonic::Code;

const WATCHES: &str = "etcd_debugging_mvcc_watcher_total ";
const SLOW_WATCHES: &str = "etcd_debugging_mvcc_slow_watcher_total ";
const STREAMS: &str = r#"grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb"#;
const REQUESTS: &str =
    r#"grpc_server_msg_received_total{grpc_method="Watch",grpc_service="etcdserverpb"#;

async fn reaches(server: &Server, series: &str, value: u64) {
    let has_it =
        async || such_that(metric(server.endpoint(), "/metrics", series), |now| *now == value);
    until(&format!("{series}is {value}"), has_it).await;
}

#[test]
fn unread_events_wait_at_the_member_on_the_one_stream_that_has_all_watches_of_a_client() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut slow = Watches::of(&proxy.endpoint, prefix("a")).await;
        for nth in 1..50 {
            slow.create(prefix(&nth.to_string())).await.expect("the watch is accepted");
        }
        for _ in 0..20 {
            put(server.endpoint(), "a", MB).await;
        }
        reaches(&server, SLOW_WATCHES, 1).await;
        assert_eq!(slow.revisions(20).await, Vec::from_iter(2..22));
        assert_eq!(
            [STREAMS, REQUESTS].map(|it| metric(server.endpoint(), "/metrics", it)),
            [1, 50]
        );
    });
}

#[test]
fn slow_watches_outlive_their_token() {
    block_on(async {
        // A simple token would not expire under an open stream.
        let dir = temp_dir();
        let key = dir.path().join("key");
        files::write(&key, "a secret of some length");
        let tokens =
            format!("--auth-token=jwt,sign-method=HS256,ttl=10s,priv-key={}", key.display());
        let server = Server::start_with(&ours(), &["--bcrypt-cost=4", &tokens]);
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        for words in ["user add root:p", "user grant-role root root", "auth enable"] {
            server.ctl().ok(words);
        }
        let mut kv = KvClient::new(connect(server.endpoint()).await);
        let root = pb::AuthenticateRequest { name: "root".into(), password: "p".into() };
        let log_in = async || ask(server.endpoint(), &root).await.token;
        // On a busy machine a token may expire before it is used.
        let (old, mut slow, mut fast) = until("the watches are accepted", async || {
            let token = log_in().await;
            let mut slow = Watches::open(&proxy.endpoint, Some(&token)).await;
            for _ in 0..4 {
                slow.create(prefix("a")).await?;
            }
            let mut fast = Watches::open(&proxy.endpoint, Some(&token)).await;
            fast.create(prefix("a")).await.map(|()| (token, slow, fast))
        })
        .await;
        until("the token expires", async || {
            let read = kv.range(authorized(get_request("a"), Some(&old))).await;
            read.is_err_and(|why| why.code() == Code::Unauthenticated)
        })
        .await;
        let refusal = slow.create(prefix("a")).await.expect_err("the token has ended");
        assert_contains(&refusal, "invalid auth token");

        for revision in 2..5 {
            let write = put_request("a", &"v".repeat(MB));
            let attempt = async || kv.put(authorized(write.clone(), Some(&log_in().await))).await;
            until("a put with a new token succeeds", attempt).await;
            assert_eq!(fast.revisions(1).await, [revision]);
        }
        let mut revisions = slow.revisions(12).await;
        revisions.sort_unstable();
        assert_eq!(revisions, [[2; 4], [3; 4], [4; 4]].concat());
    });
}

#[test]
fn slow_clients_leave_a_shared_watch_together_and_return_when_they_have_caught_up() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        // The others join the watch of the first, which is a slow one.
        let watch = || Watches::of(&proxy.endpoint, prefix("a"));
        let (mut slow, mut fast) = ([watch().await, watch().await], watch().await);
        reaches(&server, WATCHES, 1).await;
        for revision in 2..10 {
            put(server.endpoint(), "a", MB).await;
            assert_eq!(fast.revisions(1).await, [revision]);
        }
        reaches(&server, WATCHES, 2).await;
        for client in &mut slow {
            assert_eq!(client.revisions(8).await, Vec::from_iter(2..10));
        }
        put(server.endpoint(), "a", 1).await;
        reaches(&server, WATCHES, 1).await;
        for client in slow.iter_mut().chain([&mut fast]) {
            assert_eq!(client.revisions(1).await, [10]);
        }
    });
}

#[test]
fn the_other_watches_of_a_client_do_not_hold_up_one_who_shares_a_watch_with_it() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[BUDGET_FLAG]);
        let mut slow = Watches::of(&proxy.endpoint, prefix("shared")).await;
        let mut fast = Watches::of(&proxy.endpoint, prefix("shared")).await;
        for request in
            [prefix("own"), pb::WatchCreateRequest { start_revision: 999, ..prefix("future") }]
        {
            slow.create(request).await.expect("the watch is accepted");
        }
        for _ in 0..6 {
            put(server.endpoint(), "own", MB).await;
        }
        fast.request_progress();
        assert_eq!(
            fast.next().await.expect("the watch stream stays open").header.map(|it| it.revision),
            Some(7)
        );
        assert_eq!(slow.revisions(6).await, Vec::from_iter(2..8));
        drop(slow);
        reaches(&server, WATCHES, 1).await;
        put(server.endpoint(), "shared", 1).await;
        assert_eq!(fast.revisions(1).await, [8]);
    });
}

#[test]
fn progress_neither_goes_back_nor_passes_an_event() {
    const LAST: i64 = 60;
    block_on(async {
        let server = Server::start_with(&ours(), &["--watch-progress-notify-interval=100ms"]);
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        // A watch with fragments has another stream at the member.
        let mut client = Watches::of(&proxy.endpoint, prefix("a")).await;
        let idle = pb::WatchCreateRequest { fragment: true, progress_notify: true, ..prefix("b") };
        client.create(idle).await.expect("the watch is accepted");
        for _ in 1..LAST {
            client.request_progress();
            put(server.endpoint(), "a", 50_000).await;
        }
        let mut reached = [1, 1];
        while reached != [LAST; 2] {
            client.request_progress();
            let response = client.next().await.expect("the watch stream stays open");
            let told = response.header.expect("a response has a header").revision;
            for kv in response.events.iter().flat_map(|event| &event.kv) {
                reached[0] += 1;
                assert_eq!(kv.mod_revision, reached[0]);
            }
            if response.events.is_empty() && response.watch_id != 1 {
                assert_eq!(told, reached[0]);
            }
            if response.watch_id != 0 {
                assert!(told >= reached[1], "{told} after {reached:?}");
                reached[1] = told;
            }
        }
    });
}
