//! A member that stops ends its clients' calls so that they switch to another member, and removes
//! the keys that waiting calls have written.

use crate::with_cluster;
use keel_load::cluster::leader;
use keel_load::process::Server;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, retry};
use keel_testing::members::{CONNECTED, member_id};
use keel_testing::open_calls::{channel, hold, keys, open_streams, wait_for_keys, waiting_calls};
use keel_testing::{block_on, ours, runtimes};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::spawn_local;
use tonic::Code;

/// Runs a test on each runtime, on a server where the lock is held and the election is won.
fn with_holder(test: impl AsyncFn(&mut Server)) {
    for runtime in runtimes() {
        block_on(async {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let extra = [String::from(runtime)];
            let server = Server::start(runtime, &ours(), dir.path(), None, &extra).await;
            let mut server = server.expect("it starts");
            hold(&server.addr).await;
            test(&mut server).await;
        });
    }
}

/// Makes a call in JSON, with a header; returns the response up to its end.
async fn post(addr: String, path: &'static str, head: &'static str, body: &'static str) -> String {
    request(addr, &format!("POST {path}"), head, body).await
}

async fn request(addr: String, what: &str, head: &str, body: &str) -> String {
    let mut socket = TcpStream::connect(addr).await.expect("it listens");
    let len = body.len();
    let request = format!(
        "{what} HTTP/1.1\r\nHost: a\r\n{head}Connection: close\r\nContent-Length: {len}\r\n\r\n\
         {body}"
    );
    socket.write_all(request.as_bytes()).await.expect("it is open");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).await.expect("it is text");
    answer
}

/// Waits until a member's metrics contain this line.
async fn wait_for_metric(addr: &str, line: &str) {
    let begun = Instant::now();
    while !request(addr.to_owned(), "GET /metrics", "", "").await.contains(line) {
        assert!(begun.elapsed() < TIMEOUT, "{line} does not come");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
        let channel = channel(&server.addr).await;
        let mut calls = open_streams(&channel);
        calls.extend(waiting_calls(&channel));
        let in_json = IN_JSON.map(|(path, body, code)| {
            (path, code, spawn_local(post(server.addr.clone(), path, "", body)))
        });
        let holders = ["e/1", "l/1"];
        wait_for_keys(&server.addr, holders.len() + 6).await;
        for (method, service, kind, count) in [
            ("Observe", "v3electionpb.Election", "server_stream", 3),
            ("Watch", "etcdserverpb.Watch", "bidi_stream", 2),
        ] {
            let labels =
                format!(r#"grpc_method="{method}",grpc_service="{service}",grpc_type="{kind}""#);
            let begun = format!("grpc_server_started_total{{{labels}}} {count}\n");
            wait_for_metric(&server.addr, &begun).await;
        }
        server.signal("TERM").expect("it lives");
        for (name, call) in calls {
            let status = call.await.expect("it ends");
            let end = (status.code(), status.message());
            assert_eq!(end, (Code::Unavailable, "etcdserver: server stopped"), "{name}");
        }
        for (path, code, call) in in_json {
            let answer = call.await.expect("it ends");
            let line = r#"{"code":14,"message":"etcdserver: server stopped"}"#;
            let begins = answer.starts_with(&format!("HTTP/1.1 {code} "));
            assert!(begins && answer.contains(line), "{path}: {answer}");
        }
        server.stop().expect("it has stopped");
        server.revive().await.expect("it starts again");
        assert_eq!(keys(&server.addr).await, holders);
        let leases: pb::LeaseLeasesResponse = retry(
            &server.addr,
            "/etcdserverpb.Lease/LeaseLeases",
            &pb::LeaseLeasesRequest::default(),
        )
        .await;
        assert_eq!(leases.leases.len(), 5, "only those that clients had granted");
    });
}

/// A member without a leader does not respond to calls that need one.
#[test]
fn a_call_that_waits_in_vain_is_told_that_the_member_stops() {
    // The longer an election may take, the longer calls wait; a stop does not take longer.
    with_cluster(2, &["--election-timeout=2000"], async |cluster| {
        cluster.members[1].kill().expect("it lives");
        let member = &cluster.members[0];
        let put = post(member.addr.clone(), "/v3/kv/put", "", r#"{"key":"aw=="}"#);
        let put = spawn_local(put);
        wait_for_metric(&member.addr, "etcd_server_proposals_pending 1").await;
        member.signal("TERM").expect("it lives");
        let answer = put.await.expect("it ends");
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
        let leader = leader(cluster).await.expect("somebody leads");
        let gone = &mut cluster.members[(leader + 1) % 3];
        let request = pb::MemberRemoveRequest { id: member_id(gone).await };
        let channel = channel(&gone.addr).await;
        let calls = open_streams(&channel);
        let mut cluster = pb::cluster_client::ClusterClient::new(channel);
        let removed = cluster.member_remove(request).await.expect("it is answered");
        assert_eq!(removed.into_inner().members.len(), 2);
        for (name, call) in calls {
            assert_eq!(call.await.expect("it ends").code(), Code::Unavailable, "{name}");
        }
    });
}

#[test]
fn a_waiting_call_leaves_no_key_when_its_client_goes_or_its_time_is_over() {
    with_holder(async |server| {
        let calls = waiting_calls(&channel(&server.addr).await);
        wait_for_keys(&server.addr, 6).await;
        calls.iter().for_each(|(_, call)| call.abort());
        assert_eq!(wait_for_keys(&server.addr, 2).await, ["e/1", "l/1"]);
        let table = [IN_JSON[2], IN_JSON[3], ("/v3/lock/lock", r#"{"name":"bA=="}"#, 503)];
        for (path, body, _) in table {
            let answer = post(server.addr.clone(), path, "Grpc-Timeout: 300m\r\n", body).await;
            let late = r#"{"code":4,"message":"context deadline exceeded"}"#;
            assert!(answer.starts_with("HTTP/1.1 504 ") && answer.ends_with(late), "{answer}");
        }
        assert_eq!(wait_for_keys(&server.addr, 2).await, ["e/1", "l/1"]);
    });
}
