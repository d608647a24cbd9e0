//! A member that stops ends its clients' calls so that they switch to another member, and removes
//! the keys that waiting calls have written.

use keel_testing::calls::ask;
use keel_testing::cluster::{CONNECTED, with_cluster};
use keel_testing::files::temp_dir;
use keel_testing::open_calls::{channel, hold, keys, open_streams, wait_for_keys, waiting_calls};
use keel_testing::server::{Server, Signal, alone};
use keel_testing::{block_on, ours, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::spawn_local;
use tonic::Code;

/// Runs a test on each runtime, on a server where the lock is held and the election is won.
fn with_holder(test: impl AsyncFn(&mut Server)) {
    for runtime in runtimes() {
        block_on(async {
            let dir = temp_dir();

            let mut server = Server::launch(alone(&ours(), dir.path(), &[runtime])).await;
            hold(server.endpoint()).await;
            test(&mut server).await;
        });
    }
}

/// Makes a call in JSON, with a header; returns the response up to its end.
async fn post(addr: String, path: &'static str, head: &'static str, body: &'static str) -> String {
    let mut socket = TcpStream::connect(addr).await.expect("the port accepts connections");
    let len = body.len();
    let request = format!(
        "POST {path} HTTP/1.1\r\nHost: a\r\n{head}Connection: close\r\nContent-Length: {len}\r\n\r\n\
         {body}"
    );
    socket.write_all(request.as_bytes()).await.expect("the socket is open");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.expect("it is text");
    answer
}

/// Streaming calls in JSON, and the status codes of their responses. Names are `e` (ZQ==), `k`
/// (aw==), `l` (bA==).
const IN_JSON: [(&str, &str, u16); 4] = [
    ("/v3/watch", r#"{"create_request":{"key":"aw=="}}"#, 200),
    ("/v3/election/observe", r#"{"name":"aw=="}"#, 503),
    ("/v3/lock/lock", r#"{"name":"bA==","lease":4}"#, 503),
    ("/v3/election/campaign", r#"{"name":"ZQ==","lease":5}"#, 503),
];

#[test]
fn open_calls_end_as_unavailable_and_leave_no_key_when_a_member_stops() {
    with_holder(async |server| {
        let channel = channel(server.endpoint()).await;
        let mut calls = open_streams(&channel);
        calls.extend(waiting_calls(&channel));
        let in_json = IN_JSON.map(|(path, body, code)| {
            (path, code, spawn_local(post(server.endpoint().to_owned(), path, "", body)))
        });
        let holders = ["e/1", "l/1"];
        wait_for_keys(server.endpoint(), holders.len() + 6).await;
        for (method, service, kind, count) in [
            ("Observe", "v3electionpb.Election", "server_stream", 3),
            ("Watch", "etcdserverpb.Watch", "bidi_stream", 2),
        ] {
            let labels =
                format!(r#"grpc_method="{method}",grpc_service="{service}",grpc_type="{kind}""#);
            let begun = format!("grpc_server_started_total{{{labels}}} {count}\n");
            server.wait_for_page("/metrics", &begun).await;
        }
        server.signal(Signal::TERM);
        for (name, call) in calls {
            let status = call.await.expect("the call ends");
            let end = (status.code(), status.message());
            assert_eq!(end, (Code::Unavailable, "etcdserver: server stopped"), "{name}");
        }
        for (path, code, call) in in_json {
            let answer = call.await.expect("the call ends");
            let line = r#"{"code":14,"message":"etcdserver: server stopped"}"#;
            let begins = answer.starts_with(&format!("HTTP/1.1 {code} "));
            assert!(begins && answer.contains(line), "{path}: {answer}");
        }
        server.stop();
        server.revive().await;
        assert_eq!(keys(server.endpoint()).await, holders);
        let leases = ask(server.endpoint(), &pb::LeaseLeasesRequest::default()).await;
        assert_eq!(leases.leases.len(), 5, "only those that clients had granted");
    });
}

/// A member without a leader does not respond to calls that need one.
#[test]
fn a_call_that_waits_in_vain_is_told_that_the_member_stops() {
    // The longer an election may take, the longer calls wait; a stop does not take longer.
    with_cluster(2, &["--election-timeout=2000"], async |cluster| {
        cluster.members[1].kill();
        let member = &cluster.members[0];
        let put = post(member.endpoint().to_owned(), "/v3/kv/put", "", r#"{"key":"aw=="}"#);
        let put = spawn_local(put);
        member.wait_for_page("/metrics", "etcd_server_proposals_pending 1").await;
        member.signal(Signal::TERM);
        let answer = put.await.expect("the call ends");
        let line = r#"{"code":14,"message":"etcdserver: server stopped"}"#;
        assert!(answer.starts_with("HTTP/1.1 503 ") && answer.ends_with(line), "{answer}");
    });
}

/// Its clients continue elsewhere, and the client that asked this very member for the removal gets
/// a response.
#[test]
fn a_member_that_is_removed_says_so_and_lets_go_of_its_clients() {
    with_cluster(3, &[], async |cluster| {
        tokio::time::sleep(CONNECTED).await;
        let leader = cluster.leader().await;
        let gone = &mut cluster.members[(leader + 1) % 3];
        let request = pb::MemberRemoveRequest { id: gone.id().await };
        let channel = channel(gone.endpoint()).await;
        let calls = open_streams(&channel);
        let mut cluster = pb::cluster_client::ClusterClient::new(channel);
        let removed = cluster.member_remove(request).await.expect("a response arrives");
        assert_eq!(removed.into_inner().members.len(), 2);
        for (name, call) in calls {
            assert_eq!(call.await.expect("the call ends").code(), Code::Unavailable, "{name}");
        }
    });
}

#[test]
fn a_waiting_call_leaves_no_key_when_its_client_goes_or_its_time_is_over() {
    with_holder(async |server| {
        let calls = waiting_calls(&channel(server.endpoint()).await);
        wait_for_keys(server.endpoint(), 6).await;
        calls.iter().for_each(|(_, call)| call.abort());
        assert_eq!(wait_for_keys(server.endpoint(), 2).await, ["e/1", "l/1"]);
        let table = [IN_JSON[2], IN_JSON[3], ("/v3/lock/lock", r#"{"name":"bA=="}"#, 503)];
        for (path, body, _) in table {
            let answer =
                post(server.endpoint().to_owned(), path, "Grpc-Timeout: 300m\r\n", body).await;
            let late = r#"{"code":4,"message":"context deadline exceeded"}"#;
            assert!(answer.starts_with("HTTP/1.1 504 ") && answer.ends_with(late), "{answer}");
        }
        assert_eq!(wait_for_keys(server.endpoint(), 2).await, ["e/1", "l/1"]);
    });
}
