//! A client that polls for progress is notified between its requests, with and without a proxy.

use crate::client::{Watches, authorized, connect, prefix, put};
use keel_testing::calls::{ask, put_request};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::wait::TIMEOUT;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use std::time::Duration;
use tokio::time::{Instant, interval, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[test]
fn a_polling_watch_hears_of_writes_to_other_keys() {
    block_on(async {
        let server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        for words in ["user add root:p", "user grant-role root root", "auth enable"] {
            server.ctl().ok(words);
        }
        let root = pb::AuthenticateRequest { name: "root".into(), password: "p".into() };
        let token = ask(server.endpoint(), &root).await.token;
        for endpoint in [server.endpoint(), &proxy.endpoint] {
            let mut watches = Watches::open(endpoint, Some(&token)).await;
            for (watch_id, progress_notify) in [(1, false), (2, true)] {
                let watch = pb::WatchCreateRequest { watch_id, progress_notify, ..prefix("a") };
                watches.create(watch).await.expect("the watch is accepted");
            }
            let id = notified_during_writes(&mut watches, &server, Some(&token)).await;
            assert_eq!(id, 2, "only that watch has opted in");
        }
    });
}

#[test]
fn a_client_that_shares_a_polled_watch_gets_at_most_one_notification_a_second() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        let watch = pb::WatchCreateRequest { progress_notify: true, ..prefix("a") };
        let mut bystander = Watches::of(&proxy.endpoint, watch.clone()).await;
        let mut poller = Watches::of(&proxy.endpoint, watch).await;
        let start = Instant::now();
        for _ in 0..10 {
            notified_during_writes(&mut poller, &server, None).await;
        }
        put(server.endpoint(), "a", 1).await;
        let mut count = 0;
        while bystander.next().await.expect("the watch stream stays open").events.is_empty() {
            count += 1;
        }
        assert!(count <= 1 + start.elapsed().as_secs(), "it got {count} in {:?}", start.elapsed());
    });
}

/// The id of the first watch that gets a notification of its own.
async fn notified_during_writes(
    watches: &mut Watches,
    server: &Server,
    token: Option<&str>,
) -> i64 {
    tokio::select! {
        id = poll_until_notified(watches) => id,
        () = keep_writing(server.endpoint(), token) => unreachable!("the writes do not end"),
        () = sleep(TIMEOUT) => panic!("the stream gets only answers to its requests"),
    }
}

async fn poll_until_notified(watches: &mut Watches) -> i64 {
    let mut polls = interval(POLL_INTERVAL);
    loop {
        tokio::select! {
            _ = polls.tick() => watches.request_progress(),
            response = watches.next() => match response.expect("the watch stream stays open").watch_id {
                -1 => {}
                id => return id,
            },
        }
    }
}

async fn keep_writing(endpoint: &str, token: Option<&str>) {
    let mut kv = KvClient::new(connect(endpoint).await);
    loop {
        kv.put(authorized(put_request("other", "v"), token)).await.expect("the put succeeds");
    }
}
