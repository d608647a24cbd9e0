//! Watches through a proxy: many clients, one watch at the cluster.

use crate::client::{Watches, prefix};
use keel_testing::calls::{self, KeyWatch, Rpc, sized_put_request};
use keel_testing::http::http_get;
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::tool::etcdctl;
use keel_testing::transcripts::client::{Client, Stream};
use keel_testing::wait::{TIMEOUT, until};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use prost::Message;

/// Number of writes before the slow client reads.
const PUTS: usize = 3000;

/// A client that watches a key.
struct Watcher(Stream);

impl Watcher {
    async fn of(client: &Client, key: &str, start: i64) -> Watcher {
        let mut watcher = Watcher(client.open(pb::WatchRequest::PATH));
        watcher.say(create(key, start));
        assert!(watcher.receive().await.created);
        watcher
    }

    fn say(&self, request: RequestUnion) {
        let request = pb::WatchRequest { request_union: Some(request) }.encode_to_vec();
        let up = self.0.up.as_ref().expect("the stream takes requests");
        up.send(request.into()).expect("the stream is open");
    }

    async fn receive(&mut self) -> pb::WatchResponse {
        let received = tokio::time::timeout(TIMEOUT, self.0.down.recv()).await;
        let received = received.expect("a response arrives in time").expect("the stream is open");
        pb::WatchResponse::decode(received.expect("the stream has no error"))
            .expect("the response has the type of its method")
    }
}

impl WatchStream for Watcher {
    async fn next(&mut self) -> pb::WatchResponse {
        self.receive().await
    }
}

/// A client with a watch.
trait WatchStream {
    async fn next(&mut self) -> pb::WatchResponse;

    /// The revisions of the next events.
    async fn revisions(&mut self, count: usize) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.len() < count {
            let answer = self.next().await;
            let kvs = answer.events.iter().filter_map(|event| event.kv.as_ref());
            revisions.extend(kvs.map(|kv| kv.mod_revision));
        }
        revisions
    }
}

impl WatchStream for KeyWatch {
    async fn next(&mut self) -> pb::WatchResponse {
        self.next_response().await
    }
}

/// Waits until a page contains a line; clients that left are noticed after a while.
async fn shows(endpoint: &str, page: &str, line: &str) {
    let has_line = |page: String| page.lines().any(|one| one == line);
    until(&format!("{page} shows {line}"), async || http_get(endpoint, page).is_some_and(has_line))
        .await;
}

#[test]
fn watchers_of_a_key_share_a_watch_and_each_receives_all_from_its_start() {
    let mut server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    let put = |value: i32| etcdctl(&proxy.endpoint).ok(&format!("put a {value}"));
    // Revisions 2 to 4.
    (0..3).for_each(|value| drop(put(value)));
    block_on(async {
        let client = Client::connect(&proxy.endpoint).await;
        let mut watchers = Vec::new();
        for start in [0, 0, 3, 0, 6] {
            watchers.push(Watcher::of(&client, "a", start).await);
        }
        put(3);
        put(4);
        let due = [vec![5, 6], vec![5, 6], vec![3, 4, 5, 6], vec![5, 6], vec![6]];
        for (watcher, due) in watchers.iter_mut().zip(due) {
            assert_eq!(watcher.revisions(due.len()).await, due);
        }
        shows(&proxy.endpoint, "/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total 4")
            .await;
        shows(server.endpoint(), "/metrics", "etcd_debugging_mvcc_watcher_total 1").await;

        // A member that restarts does not end a watch.
        server.respawn().ready_blocking();
        put(5);
        for watcher in &mut watchers {
            assert_eq!(watcher.revisions(1).await, [7]);
        }
        watchers.truncate(1);
        shows(&proxy.endpoint, "/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total 0")
            .await;
        drop(watchers);
        shows(server.endpoint(), "/metrics", "etcd_debugging_mvcc_watcher_total 0").await;
    });
}

/// What a client does not read waits for it, and delays no other client.
#[test]
fn who_reads_slowly_misses_nothing_and_keeps_nobody_waiting() {
    let server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    block_on(async {
        let quick = Client::connect(&proxy.endpoint).await;
        let mut quick = Watcher::of(&quick, "a", 0).await;
        // It reads only on request, so what it does not read fills the buffers in between.
        let mut slow = KeyWatch::create(&proxy.endpoint, "a").await;
        let writer = Client::connect(server.endpoint()).await;
        for _ in 0..PUTS {
            put(&writer, "a", 10_000).await;
        }
        let due: Vec<i64> = (2..).take(PUTS).collect();
        assert_eq!(quick.revisions(PUTS).await, due);
        assert_eq!(slow.revisions(PUTS).await, due);
    });
}

async fn put(client: &Client, key: &str, size: usize) {
    let put = sized_put_request(key, size);
    client.unary(pb::PutRequest::PATH, put.encode_to_vec()).await.expect("the put succeeds");
}

#[test]
fn more_watches_than_a_member_allows_streams_keep_no_call_waiting() {
    let server = Server::start_with(&ours(), &["--max-concurrent-streams=5"]);
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    block_on(async {
        let client = Client::connect(&proxy.endpoint).await;
        let mut watchers = Vec::new();
        for nth in 0..12 {
            watchers.push(Watcher::of(&client, &nth.to_string(), 0).await);
        }
        put(&client, "11", 1).await;
        assert_eq!(watchers[11].revisions(1).await, [2]);
    });
}

#[test]
fn an_answer_about_progress_waits_for_a_watch_that_came_after_the_request() {
    let server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    block_on(async {
        let client = Client::connect(&proxy.endpoint).await;
        for _ in 0..100 {
            put(&client, "old", 100_000).await;
        }
        let progress = || RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        // The cluster does not answer for a watch that starts after the next revision.
        let mut asker = Watcher::of(&client, "quiet", 103).await;
        asker.say(progress());
        put(&client, "x", 1).await;
        put(&client, "x", 1).await;
        let other = Watcher::of(&client, "quiet", 0).await;
        asker.say(create("old", 1));
        let mut events = 0;
        while events < 100 {
            let answer = asker.receive().await;
            assert!(answer.created || !answer.events.is_empty(), "progress after {events} events");
            events += answer.events.len();
            other.say(progress());
        }
        asker.say(progress());
        let answer = asker.receive().await;
        assert_eq!((answer.watch_id, answer.header.map(|header| header.revision)), (-1, Some(103)));
    });
}

#[test]
fn a_shared_watch_is_told_no_progress_that_would_resume_it_before_its_start() {
    let server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    block_on(async {
        let client = Client::connect(&proxy.endpoint).await;
        let progress = || RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let mut current = Watcher::of(&client, "key", 0).await;
        let mut next = Watcher::of(&client, "key", 2).await;
        let mut future = Watcher::of(&client, "key", 3).await;
        future.say(progress());
        current.say(progress());
        assert_eq!(current.receive().await.watch_id, -1);
        next.say(progress());
        assert_eq!(next.receive().await.watch_id, -1);
        put(&client, "key", 1).await;
        put(&client, "key", 1).await;
        assert_eq!(future.receive().await.events.len(), 1);
    });
}

/// Two servers stand in for a member that lags and one that is current.
#[test]
fn a_lagging_member_takes_no_other_watch_of_the_stream_to_before_its_start() {
    let servers = [(); 2].map(|()| Server::start(&ours()));
    let proxy =
        Proxy::start("grpc-proxy", &servers.each_ref().map(Server::endpoint).join(","), &[]);
    block_on(async {
        // The endpoints take turns, so each server has one of the clients.
        let mut clients = [
            Watches::of(&proxy.endpoint, prefix("a")).await,
            Watches::of(&proxy.endpoint, prefix("b")).await,
        ];
        let current = servers[0].endpoint();
        calls::put(current, "a", "").await;
        let listed = calls::put(current, "b", "").await;
        let lagging = {
            let [first, second] = &mut clients;
            tokio::select! { _ = first.next() => 1, _ = second.next() => 0 }
        };
        let (stream, key) = (&mut clients[lagging], ["b", "a"][lagging]);
        let watch =
            pb::WatchCreateRequest { watch_id: 7, start_revision: listed + 1, ..prefix(key) };
        stream.create(watch).await.expect("the watch is accepted");
        calls::put(current, "other", "").await;
        stream.request_progress();
        loop {
            let response = stream.next().await.expect("the stream stays open");
            if [-1, 7].contains(&response.watch_id) {
                break assert!(
                    response.header.unwrap_or_default().revision >= listed,
                    "{response:?}"
                );
            }
        }
    });
}

#[test]
fn two_watches_that_each_fill_the_room_of_their_stream_both_go_on() {
    let server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    block_on(async {
        let client = Client::connect(&proxy.endpoint).await;
        for key in ["a", "b"].repeat(20) {
            put(&client, key, 300_000).await;
        }
        let mut both = Watcher::of(&client, "a", 1).await;
        both.say(create("b", 1));
        let mut revisions = both.revisions(40).await;
        revisions.sort_unstable();
        assert_eq!(revisions, (2..42).collect::<Vec<i64>>());
    });
}

fn create(key: &str, start_revision: i64) -> RequestUnion {
    let key = key.to_owned().into();
    RequestUnion::CreateRequest(pb::WatchCreateRequest {
        key,
        start_revision,
        ..Default::default()
    })
}

#[test]
fn requests_are_answered_in_their_order_and_no_id_is_given_twice() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        let client = Client::connect(&proxy.endpoint).await;
        let mut watcher = Watcher(client.open(pb::WatchRequest::PATH));
        for watch_id in 0..5 {
            watcher.say(create("key", 0));
            watcher.say(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        }
        for (id, created) in (0..5).flat_map(|id| [(id, true), (id, false)]) {
            let answer = watcher.receive().await;
            assert_eq!((answer.watch_id, answer.created, answer.canceled), (id, created, !created));
        }
    });
}

#[test]
fn creations_that_overlap_are_answered_in_order_wherever_they_are_decided() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        // The proxy does not know of revision 2.
        server.ctl().ok("put other value");
        let client = Client::connect(&proxy.endpoint).await;
        let mut watcher = Watcher(client.open(pb::WatchRequest::PATH));
        let mut expected = Vec::new();
        for nth in 1..400 {
            let (is_duplicate, is_empty) = (nth % 97 == 0, nth % 7 == 0);
            watcher.say(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key: format!("key{}", nth % 50).into(),
                range_end: if is_empty { "a" } else { "" }.into(),
                watch_id: if is_duplicate { 1 } else { nth },
                start_revision: if nth % 150 == 1 { 2 } else { 0 },
                fragment: nth % 90 == 0,
                ..Default::default()
            }));
            expected.push(if is_duplicate || is_empty { -1 } else { nth });
        }
        for id in expected {
            let answer = watcher.receive().await;
            assert_eq!((answer.watch_id, answer.created, answer.canceled), (id, true, id < 0));
        }
    });
}

#[test]
fn progress_is_told_beside_a_watch_from_a_future_revision_and_floods_of_requests_are_merged() {
    block_on(async {
        let server = Server::start(&ours());
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        let client = Client::connect(&proxy.endpoint).await;
        let _after_a_list = Watcher::of(&client, "key", 2).await;
        let mut watcher = Watcher::of(&client, "key", 0).await;
        for nth in 0..50 {
            watcher.say(create(&nth.to_string(), 0));
            assert!(watcher.receive().await.created);
        }
        let before = proxy.peak_memory();
        (0..10_000).for_each(|_| watcher.say(RequestUnion::ProgressRequest(Default::default())));
        assert_eq!(watcher.receive().await.watch_id, -1);
        watcher.say(create("last", 0));
        while !watcher.receive().await.created {}
        let grown = proxy.peak_memory() - before;
        assert!(grown < 16 << 20, "it has grown by {grown} bytes");
    });
}

/// Go's client loses events if anything comes between two fragments.
#[test]
fn the_fragments_of_a_revision_arrive_together_and_end_despite_a_filter() {
    const KEYS: usize = 12;
    block_on(async {
        // A fragment holds one of the values.
        let server = Server::start_with(&ours(), &["--max-request-bytes=600000"]);
        let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
        let client = Client::connect(&proxy.endpoint).await;
        for nth in 0..KEYS {
            put(&client, &format!("a{nth}"), 580_000).await;
        }
        let mut stream = watch_in_fragments(&client).await;
        delete_and_put_at_once(&client).await;

        let (mut missing, mut unfinished) = ([KEYS + 1, KEYS + 1, KEYS], None);
        let mut watch_id = 2;
        while missing != [0; 3] {
            let answer = stream.receive().await;
            assert_eq!(
                unfinished.unwrap_or(answer.watch_id),
                answer.watch_id,
                "{missing:?} are missing"
            );
            unfinished = answer.fragment.then_some(answer.watch_id);
            if !answer.events.is_empty() {
                missing[usize::try_from(answer.watch_id).expect("the number fits its type")] -=
                    answer.events.len();
                // The answers to requests have to wait, too.
                watch_id += 1;
                stream.say(create("other", 0));
                stream.say(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
            }
        }
        assert_eq!(unfinished, None);
    });
}

/// A stream with three watches of the same keys, of which the last filters out puts.
async fn watch_in_fragments(client: &Client) -> Watcher {
    let mut stream = Watcher(client.open(pb::WatchRequest::PATH));
    for filters in [vec![], vec![], vec![pb::watch_create_request::FilterType::Noput.into()]] {
        stream.say(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "a".into(),
            range_end: "c".into(),
            prev_kv: true,
            fragment: true,
            filters,
            ..Default::default()
        }));
        assert!(stream.receive().await.created);
    }
    stream
}

async fn delete_and_put_at_once(client: &Client) {
    let delete = pb::DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: false };
    let last =
        pb::PutRequest { key: "b".into(), value: vec![0; 580_000].into(), ..Default::default() };
    let ops = [Request::RequestDeleteRange(delete), Request::RequestPut(last)];
    let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
    let txn = pb::TxnRequest { success, ..Default::default() };
    client
        .unary(pb::TxnRequest::PATH, txn.encode_to_vec())
        .await
        .expect("the transaction succeeds");
}
