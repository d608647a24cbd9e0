//! `usage` and `top` in the situations for which one opens them: a full store, and no quorum.

use keel_testing::calls::{call_within, put_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::server::Server;
use keel_testing::tool::etcdctl;
use keel_testing::wait::{TIMEOUT, such_that, until};
use keel_testing::{block_on, ours};
use serde_json::{Value, json};

fn report(endpoint: &str, words: &str) -> Value {
    let text = etcdctl(endpoint).ok(&format!("{words} -w json --text"));
    serde_json::from_str(&text).expect(&text)
}

#[test]
fn usage_names_what_has_filled_a_store_and_its_cure_works() {
    let server = Server::start_with(&ours(), &["--quota-backend-bytes=1000000"]);
    let endpoint = server.endpoint();
    let put = put_request("/app/state", &"v".repeat(50_000));
    block_on(async { while call_within(TIMEOUT, endpoint, &put).await.is_ok() {} });
    let usage = report(endpoint, "usage");
    assert_eq!(usage["alarms"], json!(["NOSPACE"]), "{usage}");
    assert!(usage["groups"][0]["percent"].as_f64() > Some(80.0), "{usage}");
    let output = server.ctl().run("usage");
    let (text, cure) = (output.ok(), output.stderr);
    assert!(text.lines().next().is_some_and(|line| line.ends_with("alarm NOSPACE")), "{text}");
    for command in cure.lines().filter_map(|line| line.strip_prefix("  etcdctl ")) {
        etcdctl(endpoint).ok(command.split_once('#').map_or(command, |(words, _)| words));
    }
    assert_eq!(etcdctl(endpoint).ok("put a 1"), "OK\n");
}

#[test]
fn top_and_usage_need_no_quorum_and_top_does_not_show_itself() {
    let dir = temp_dir();
    block_on(async {
        let flags = ["--heartbeat-interval=50", "--election-timeout=500"];
        let mut cluster = Cluster::start(dir.path(), &[ours(), ours(), ours()], &flags).await;
        let endpoint = cluster.addrs().remove(0);
        let top = || report(&endpoint, "top --cluster --once --interval=100ms");
        etcdctl(&endpoint).ok("put a 1");
        let idle = top();
        for list in ["methods", "clients", "slowest"] {
            assert_eq!(idle[list], json!([]), "{idle}");
        }
        for member in &mut cluster.members[1..] {
            member.kill();
        }
        let seen =
            until("top warns", async || such_that(top(), |it| !it["warnings"].is_null())).await;
        assert_eq!(seen["warnings"], json!(["No leader is known. Endpoints that answer: 1 of 3."]));
        assert_eq!(report(&endpoint, "usage --consistency s")["versions"], 1);
    });
}
