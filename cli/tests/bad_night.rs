//! `usage` and `top` in the situations for which one opens them: a full store, and no quorum.

use keel_load::cluster::Cluster;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, call, put_request};
use keel_testing::server::Server;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::{Value, json};
use std::process::Command;
use std::time::Instant;

/// Runs etcdctl, which must succeed. Returns standard output and standard error.
fn ctl(endpoint: &str, words: &str) -> (String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    let done = command.args(["--endpoints", endpoint]).args(words.split_whitespace()).output();
    let done = done.expect("our own tool can be run");
    let [stdout, stderr] =
        [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    assert!(done.status.success(), "{words}: {stderr}");
    (stdout, stderr)
}

fn report(endpoint: &str, words: &str) -> Value {
    let (text, _) = ctl(endpoint, &format!("{words} -w json --text"));
    serde_json::from_str(&text).expect(&text)
}

#[test]
fn usage_names_what_has_filled_a_store_and_its_cure_works() {
    let server = Server::start_with(&ours(), &["--quota-backend-bytes=1000000"]);
    let endpoint = server.endpoint();
    let put = put_request("/app/state", &"v".repeat(50_000));
    block_on(async {
        while call::<pb::PutResponse>(endpoint, "/etcdserverpb.KV/Put", &put).await.is_ok() {}
    });
    let usage = report(endpoint, "usage");
    assert_eq!(usage["alarms"], json!(["NOSPACE"]), "{usage}");
    assert!(usage["groups"][0]["percent"].as_f64() > Some(80.0), "{usage}");
    let (text, cure) = ctl(endpoint, "usage");
    assert!(text.lines().next().is_some_and(|line| line.ends_with("alarm NOSPACE")), "{text}");
    for command in cure.lines().filter_map(|line| line.strip_prefix("  etcdctl ")) {
        ctl(endpoint, command.split_once('#').map_or(command, |(words, _)| words));
    }
    assert_eq!(ctl(endpoint, "put a 1").0, "OK\n");
}

#[test]
fn top_and_usage_need_no_quorum_and_top_does_not_show_itself() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    block_on(async {
        let flags = ["--heartbeat-interval=50", "--election-timeout=500"].map(String::from);
        let cluster = Cluster::start(dir.path(), &[ours(), ours(), ours()], None, &flags).await;
        let mut cluster = cluster.expect("it starts");
        let endpoint = cluster.addrs().remove(0);
        let top = || report(&endpoint, "top --cluster --once --interval=100ms");
        ctl(&endpoint, "put a 1");
        let idle = top();
        for list in ["methods", "clients", "slowest"] {
            assert_eq!(idle[list], json!([]), "{idle}");
        }
        for member in &mut cluster.members[1..] {
            member.kill().expect("it lives");
        }
        let begun = Instant::now();
        let seen = loop {
            let seen = top();
            if !seen["warnings"].is_null() {
                break seen;
            }
            assert!(begun.elapsed() < TIMEOUT, "the leader stays: {seen}");
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        assert_eq!(seen["warnings"], json!(["No leader is known. Endpoints that answer: 1 of 3."]));
        assert_eq!(report(&endpoint, "usage --consistency s")["versions"], 1);
    });
}
