//! The HTTP pages besides gRPC, as health probes, browsers and dashboards request them: the same
//! text as etcd's.

use crate::users::channel;
use crate::{start, with_pair, with_peers};
use jiff::Timestamp;
use keel_testing::files::temp_dir;
use keel_testing::http::{http_exchange, http_response};
use keel_testing::ours;
use keel_testing::wait::until;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::grpc::health::v1 as health;
use std::collections::BTreeSet;
use tonic::Code;

/// Paths, and headers of the request.
const ASKED: [(&str, &str); 40] = [
    ("/health", ""),
    ("//health", ""),
    ("/./health", ""),
    ("/he%61lth", ""),
    ("/health/", ""),
    ("/health?serializable=false&serializable=true", ""),
    ("/health?serializable=true", ""),
    ("/health?exclude=NOSPACE", ""),
    ("/health/x", ""),
    ("/livez", ""),
    ("/livez?verbose", ""),
    ("/livez?verbose=false", ""),
    ("/livez?Verbose", ""),
    ("/livez?verbose;x", ""),
    ("/livez?exclude=serializable_read&verbose", ""),
    ("/livez/serializable_read?exclude=serializable_read&verbose", ""),
    ("/livez//serializable_read", ""),
    ("/livez/", ""),
    ("/livez/serializable_read?verbose", ""),
    ("/livez/non_learner", ""),
    ("/readyz", ""),
    ("/readyz?verbose", ""),
    ("/readyz?verbose&exclude=non_learner", ""),
    ("/readyz?exclude=nothing", ""),
    ("/readyz?verbose&exclude=serializable%5Fread&exclude=data_corruption", ""),
    ("/readyz/data_corruption?verbose&exclude=data_corruption", ""),
    ("/readyz/linearizable_read", ""),
    ("/readyz/non_learner", ""),
    ("/readyz/nothing", ""),
    ("/readyzz", ""),
    ("/version", ""),
    ("/version/", ""),
    ("/debug/vars", ""),
    ("/metrics", ""),
    ("//metrics?a=1&b='c'", ""),
    ("/x/..", ""),
    ("/", ""),
    ("/version", "Host: other:80\r\nOrigin: http://a:1\r\n"),
    ("/version", "Host: good:80\r\nOrigin: http://b:2\r\n"),
    ("/version", "Host: good\r\nOrigin: http://c:3\r\n"),
];

#[test]
fn pages_read_as_etcds() {
    with_pair(async |_, pair| {
        compare(pair.ours.endpoint(), pair.theirs.endpoint());
    });
}

#[test]
fn grpc_probes_get_the_same_responses_as_from_etcd() {
    with_pair(async |_, pair| {
        let (ours, theirs) =
            (probed(pair.ours.endpoint()).await, probed(pair.theirs.endpoint()).await);
        assert_eq!(ours, theirs);
    });
}

/// The status of all services, the error code for an unknown one, and the errors that the member
/// reports.
async fn probed(addr: &str) -> (health::HealthListResponse, Code, Vec<String>) {
    let channel = channel(addr);
    let mut probe = health::health_client::HealthClient::new(channel.clone());
    let all = probe
        .list(health::HealthListRequest {})
        .await
        .expect("the services are listed")
        .into_inner();
    let unknown = health::HealthCheckRequest { service: "nothing".into() };
    let unknown = probe.check(unknown).await.expect_err("an unknown service is an error");
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel);
    for (member_id, alarm) in [(0, pb::AlarmType::Corrupt), (5, pb::AlarmType::Nospace)] {
        let action = pb::alarm_request::AlarmAction::Activate.into();
        let raise = pb::AlarmRequest { action, member_id, alarm: alarm.into() };
        maintenance.alarm(raise).await.expect("the alarm is changed");
    }
    let status =
        maintenance.status(pb::StatusRequest {}).await.expect("the member reports its status");
    // Go's protobuf puts one space or two between fields, by a hash of the program.
    let mut errors: Vec<_> =
        status.get_ref().errors.iter().map(|it| it.replace("  ", " ")).collect();
    errors.sort();
    (all, unknown.code(), errors)
}

/// Paths on the peer port. An unreadable request for leases ends etcd's connection, and streams are
/// tested by members in one cluster.
const ASKED_BY_PEERS: [&str; 18] = [
    "/members",
    "/members/",
    "/members/hashkv",
    "/members/promote/",
    "/members/promote/x",
    "/members/promote/1",
    "/raft",
    "/raft/",
    "/raft/probing",
    "/raft/snapshot",
    "/raft/stream/message/1",
    "/raft/stream/nothing/1",
    "/leases",
    "/downgrade/enabled",
    "/version",
    "//version",
    "/health",
    "/",
];

const HEADS: [&str; 3] = ["content-type: ", "x-", "allow: "];

#[test]
fn peers_read_what_etcds_pages_tell() {
    with_pair(async |_, pair| {
        let both = [&pair.ours, &pair.theirs];
        for path in ASKED_BY_PEERS {
            for method in ["GET", "POST"] {
                let [ours, theirs] = both.map(|server| {
                    let asked = Timestamp::now();
                    // etcd often closes a peer's connection only at its read timeout, after 5 s.
                    let answer = http_response(server.peer(), &request(method, path, ""));
                    let answer =
                        without_clock(answer.expect("the server responds with text"), asked);
                    let (status, lines) = comparable(&answer, path);
                    // Only browsers read the other headers.
                    let is_head = |line: &&String| HEADS.iter().any(|head| line.starts_with(head));
                    let body = lines.iter().filter(|line| !is_head(line));
                    (status, body.map(|line| without_names(line)).collect::<Vec<_>>())
                });
                assert_eq!(ours, theirs, "{method} {path}");
            }
        }
    });
}

/// Removes the time from the response to a probe. It has to be that of the exchange.
fn without_clock(answer: String, asked: Timestamp) -> String {
    let Some((before, rest)) = answer.split_once(r#""Now":""#) else { return answer };
    let (time, after) = rest.split_once('"').expect("the time is a string");
    let second = time.parse::<Timestamp>().expect("the time is valid").as_second();
    assert!(
        (asked.as_second()..=Timestamp::now().as_second()).contains(&second),
        "{time} in response to a probe at {asked}"
    );
    format!(r#"{before}"Now":""{after}"#)
}

/// A line without long numbers, which are ids and ports.
fn without_names(line: &str) -> String {
    let words = line.split_inclusive(|c: char| !c.is_ascii_hexdigit());
    let is_name = |word: &str| word.chars().filter(char::is_ascii_digit).count() >= 4;
    words.map(|word| if is_name(word) { "#" } else { word }).collect()
}

#[test]
fn pages_are_for_known_names_and_origins() {
    with_peers(async |peers| {
        let dir = temp_dir();
        // The check whether the server is healthy uses the host name `a`.
        let some = ["--host-whitelist=good,a", "--cors=http://b:2,http://a:1"];
        let ours = start("keel", &ours(), dir.path(), &some).await;
        let theirs = start("etcd", &peers.etcd, dir.path(), &some).await;
        for server in [&ours, &theirs] {
            wait_for_versions(server.endpoint()).await;
        }
        compare(ours.endpoint(), theirs.endpoint());
    });
}

/// A server is healthy a moment before its cluster and its storage have a version.
pub(crate) async fn wait_for_versions(addr: &str) {
    let has_both = |line: &String| line.contains(r#""etcdcluster":"3.7.0","storage":"3.7.0""#);
    let page = || ask(addr, "GET", "/version", "").1;
    until("the versions are decided", async || page().iter().any(has_both)).await;
}

fn compare(ours: &str, theirs: &str) {
    for (path, headers) in ASKED {
        for method in ["GET", "POST", "HEAD", "OPTIONS"] {
            let [ours, theirs] = [ours, theirs].map(|addr| ask(addr, method, path, headers));
            assert_eq!(ours, theirs, "{method} {path} {headers}");
        }
    }
}

/// The status line, and the sorted lines of the response without those that always differ.
pub(crate) fn ask(
    addr: &str,
    method: &str,
    path: &str,
    headers: &str,
) -> (String, BTreeSet<String>) {
    let answer = http_exchange(addr, &request(method, path, headers));
    comparable(&answer.expect("the server responds with text"), path)
}

fn request(method: &str, path: &str, headers: &str) -> String {
    let host = if headers.contains("Host:") { "" } else { "Host: good\r\n" };
    format!("{method} {path} HTTP/1.1\r\n{host}{headers}Connection: close\r\n\r\n")
}

fn comparable(answer: &str, path: &str) -> (String, BTreeSet<String>) {
    let (head, body) = answer.split_once("\r\n\r\n").expect("the response has a head");
    let mut head = head.lines();
    let status = head.next().expect("the response has a status").to_owned();
    let kept = head.filter_map(|line| {
        let (name, value) = line.split_once(": ")?;
        let name = name.to_ascii_lowercase();
        let theirs = ["date", "connection", "content-length", "transfer-encoding"];
        // Both are read as the classic text format.
        let value = value.trim_end_matches("; escaping=underscores");
        (!theirs.contains(&name.as_str())).then(|| format!("{name}: {value}"))
    });
    let body_varies = ["/metrics", "/debug/vars"].contains(&path) && status.contains("200");
    let body = if body_varies { "" } else { body };
    (status, kept.chain(body.lines().map(str::to_owned)).collect())
}
