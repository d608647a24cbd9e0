//! What operators ask when something is wrong: what fills the store, who writes to it, who deleted a
//! key. Our tools answer for keel, for an etcd as far as it can tell, and for a snapshot of each.
//!
//! The store has the shape of a Kubernetes cluster's. `KEEL_KEYS=1000000` says how large it is.

use crate::users::{by, channel, log_in};
use crate::{start, with_peers};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use keel_testing::calls::{ask, put_request, txn_request};
use keel_testing::files::{self, temp_dir};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::wait::until_blocking;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use serde_json::Value;
use std::panic::{UnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

const NAMESPACES: usize = 40;
/// Operations in a transaction, at most etcd's default limit.
const BATCH: usize = 125;
/// The key that the controller writes without end.
const HEARTBEAT: &str = "/registry/leases/kube-system/controller";
const VICTIM: &str = "/registry/pods/ns-1/pod-1";

#[test]
fn what_fills_it_who_writes_to_it_and_who_deleted_a_key() {
    let keys = std::env::var("KEEL_KEYS")
        .map_or(10_000, |keys| keys.parse().expect("KEEL_KEYS is a number"));
    with_peers(async |peers| {
        let dir = temp_dir();
        let log = dir.path().join("audit");
        let common = ["--unsafe-no-fsync", "--bcrypt-cost=4", "--quota-backend-bytes=8589934592"];

        let audit = ["--audit-log-level=writes", &format!("--audit-log-outputs={}", log.display())];
        let audit = [&common[..], &audit].concat();
        for (name, binary, flags) in
            [("keel", ours(), &audit[..]), ("etcd", peers.etcd.clone(), &common[..])]
        {
            let server = start(name, &binary, dir.path(), flags).await;
            fill(server.endpoint(), keys).await;
            add_users(server.endpoint());
            let (addr, counts_clients) = (server.endpoint(), name == "keel");
            beside_the_controller(addr, || {
                let deleted = ask_the_cluster(addr, keys, counts_clients);
                if counts_clients {
                    check_audit_log(&log, deleted);
                }
                ask_a_snapshot(addr, &dir.path().join(format!("{name}.db")), keys, deleted);
            });
        }
    });
}

/// Two of three keys are pods, the others are events.
async fn fill(addr: &str, keys: usize) {
    let mut kinds = ["pods/ns-{}/pod-", "pods/ns-{}/pod-", "events/ns-{}/event-"].iter().cycle();
    for first in (0..keys).step_by(BATCH) {
        let put = |nth: usize| {
            let kind = kinds.next().expect("a cycle has no end");
            let kind = kind.replace("{}", &(nth % NAMESPACES).to_string());
            put_request(&format!("/registry/{kind}{nth}"), &"v".repeat(300))
        };
        ask(addr, &txn_request((first..keys.min(first + BATCH)).map(put).collect())).await;
    }
}

fn add_users(addr: &str) {
    for user in ["root", "alice", "controller"] {
        etcdctl(addr).ok(&format!("user add {user}:secret"));
        etcdctl(addr).ok(&format!("user grant-role {user} root"));
    }
    etcdctl(addr).ok("auth enable");
}

/// Asks questions while the controller writes. It stops even if they fail.
fn beside_the_controller(addr: &str, questions: impl FnOnce() + UnwindSafe) {
    let stopped = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| block_on(control(addr, &stopped)));
        let result = catch_unwind(questions);
        stopped.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|cause| resume_unwind(cause));
    });
}

/// Writes one key until the test ends, as a controller that has gone wild.
async fn control(addr: &str, stopped: &AtomicBool) {
    let token = log_in(addr, "controller", "secret").await;
    let mut client = KvClient::new(channel(addr));
    while !stopped.load(Ordering::Relaxed) {
        let put = by(&token, put_request(HEARTBEAT, &"x".repeat(1000)));
        client.put(put).await.expect("the put succeeds");
    }
}

/// Asks with the commands for a running cluster; returns the revision of a deletion.
fn ask_the_cluster(addr: &str, keys: usize, counts_clients: bool) -> i64 {
    let begun = Instant::now();
    let usage = etcdctl(addr).ok("--user root:secret usage -w json --history never");
    eprintln!("{addr}: usage of {keys} keys after {:.1?}", begun.elapsed());
    assert_eq!(pods_and_events(&usage), [keys - keys / 3, keys / 3]);

    let top = etcdctl(addr).ok("--user root:secret top --once -w json --text --interval 1s");
    let top: Value = serde_json::from_str(&top).expect(&top);
    assert_eq!(top["prefixes"][0]["prefix"], "/registry/leases/kube-system/", "{top}");
    if counts_clients {
        assert_eq!(top["clients"][0]["user"], "controller", "{top}");
    }

    let deleted = etcdctl(addr).ok(&format!("--user alice:secret del {VICTIM} -w json"));
    let deleted: Value = serde_json::from_str(&deleted).expect(&deleted);
    assert_eq!(deleted["deleted"], 1, "{deleted}");
    deleted["header"]["revision"].as_i64().expect("the output has a revision")
}

/// How many pods and events a report lists.
fn pods_and_events(report: &str) -> [usize; 2] {
    let report: Value = serde_json::from_str(report).expect(report);
    let groups = report["groups"].as_array().expect("the report lists prefixes");
    ["/registry/pods/", "/registry/events/"].map(|prefix| {
        let encoded = BASE64_STANDARD.encode(prefix);
        let group = groups.iter().find(|group| group["prefix"] == encoded.as_str());
        let keys = group.and_then(|group| group["keys"].as_u64()).expect(prefix);
        usize::try_from(keys).expect("the number fits its type")
    })
}

/// The line of the deletion names the user.
fn check_audit_log(log: &Path, revision: i64) {
    let is_deletion = |line: &&str| line.contains(VICTIM) && line.contains(r#""delete""#);
    let line = until_blocking("the audit log has the deletion", || {
        files::read_to_string(log).lines().rfind(is_deletion).map(String::from)
    });
    let line: Value = serde_json::from_str(&line).expect(&line);
    assert_eq!((&line["user"], &line["revision"]), (&"alice".into(), &revision.into()));
}

/// Asks a snapshot, which knows no users, what it holds, what is written most, and when a key went.
fn ask_a_snapshot(addr: &str, file: &Path, keys: usize, deleted: i64) {
    let path = file.to_str().expect("the path is UTF-8");
    etcdctl(addr).ok(&format!("--user root:secret snapshot save {path}"));
    let utl = Tool::ours("etcdutl");
    let begun = Instant::now();
    let usage = utl.ok(&["inspect", "keys", path, "-w", "json"]);
    eprintln!("{addr}: keys of its snapshot after {:.1?}", begun.elapsed());
    assert_eq!(pods_and_events(&usage), [keys - keys / 3 - 1, keys / 3]);
    let usage: Value = serde_json::from_str(&usage).expect(&usage);
    let changed = &usage["mostChanged"][0]["key"];
    assert_eq!(*changed, BASE64_STANDARD.encode(HEARTBEAT), "{usage}");

    let history = utl.ok(&["inspect", "history", path, VICTIM]);
    let last = history.lines().last().expect("the history lists versions");
    assert!(last.contains("deleted") && last.contains(&deleted.to_string()), "{history}");
}
