//! Command-line clients with the other project's server: etcd's current one and Debian's with keel,
//! and keel's with a real etcd.

use crate::{UNSYNCED, with_pair, with_peers};
use keel_testing::server::Server;
use keel_testing::tool::{RunningTool, Tool};
use keel_testing::wait::within_blocking;
use keel_testing::{assert_contains, cannot_run, ours, program};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a client may print nothing when there is something to print.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);

/// The next lines of a client that does not end by itself.
#[track_caller]
pub(crate) fn next_lines(client: &mut RunningTool, count: usize) -> Vec<String> {
    client.next_lines_within(OUTPUT_TIMEOUT, count)
}

/// Goes through the client's commands; the store is empty again at the end.
pub(crate) fn walk(program: &Path, addr: &str) {
    let ctl = &Tool::new(program).env("ETCDCTL_API", "3").endpoints(addr);
    write_and_read(ctl);
    use_a_lease(ctl);
    watch_one(ctl);
    maintain(ctl, addr);
    assert_eq!(ctl.ok(&["del", "--prefix", ""]), "4\n");
}

fn write_and_read(ctl: &Tool) {
    assert_eq!(ctl.ok("put foo bar"), "OK\n");
    assert_eq!(ctl.ok("get foo"), "foo\nbar\n");
    assert_eq!(ctl.ok("put --prev-kv foo baz"), "OK\nfoo\nbar\n");
    ctl.ok("put foo1 one");
    ctl.ok("put foo2 two");
    assert_eq!(ctl.ok("get --prefix foo --keys-only"), "foo\n\nfoo1\n\nfoo2\n\n");
    assert_eq!(ctl.ok("get foo foo2 --print-value-only"), "baz\none\n");
    let count = ctl.ok(&["get", "--prefix", "", "--keys-only", "--write-out=fields"]);
    assert_contains(&count, "\"Count\" : 3");

    let txn = "value(\"foo\") = \"baz\"\n\nput foo then\nget foo\n\nput foo else\n\n";
    assert_eq!(ctl.run_with_input("txn", txn.as_bytes()).ok(), "SUCCESS\n\nOK\n\nfoo\nthen\n");
}

fn use_a_lease(ctl: &Tool) {
    let granted = ctl.ok("lease grant 600");
    let lease = granted.split_whitespace().nth(1).expect("the output has the lease's id");
    ctl.ok(&["put", "--lease", lease, "leased", "x"]);
    let left = ctl.ok(&["lease", "timetolive", lease, "--keys"]);
    assert_contains(&left, "granted with TTL(600s)");
    assert_contains(&left, "attached keys([leased])");
    assert_contains(&ctl.ok(&["lease", "keep-alive", "--once", lease]), "keepalived with TTL(600)");
    assert_contains(&ctl.ok("lease list"), lease);
    ctl.ok(&["lease", "revoke", lease]);
    assert_eq!(ctl.ok("get leased"), "");
}

fn maintain(ctl: &Tool, addr: &str) {
    let status = ctl.ok("endpoint status -w json");
    assert_contains(&status, "\"version\":\"3.7.");
    assert!(ctl.ok("endpoint hashkv").starts_with(addr));
    ctl.run("endpoint health").says(0, "is healthy");
    assert_contains(&ctl.ok("member list"), "started");
    assert_eq!(ctl.ok("alarm list"), "");
    assert_contains(&ctl.ok("defrag"), "Finished defragmenting");

    assert_contains(
        &ctl.run("compaction 1000000").printed(),
        "required revision is a future revision",
    );
}

/// Watches a key until one change has arrived.
fn watch_one(ctl: &Tool) {
    let mut watch = ctl.spawn(&format!("watch watched --rev {}", revision(ctl) + 1));
    ctl.ok("put watched hello");
    assert_eq!(next_lines(&mut watch, 3), ["PUT", "watched", "hello"]);
}

/// The store's current revision.
fn revision(ctl: &Tool) -> i64 {
    let fields = ctl.ok("get nothing --write-out=fields");
    let revision =
        fields.lines().find_map(|line| line.strip_prefix("\"Revision\" : ")?.parse().ok());
    revision.expect("the fields include the revision")
}

/// Requests of an interactive watch, and their errors.
const INVALID_WATCHES: [(&str, &str); 3] = [
    ("watch", "Invalid command watch (command type or key is not provided)"),
    (
        "watch a b --prefix",
        "Invalid command watch a b --prefix (`range_end` and `--prefix` are mutually exclusive)",
    ),
    (
        "watch gone --rev 1",
        "watch was canceled (etcdserver: mvcc: required revision has been compacted)",
    ),
];

/// Requests from standard input: an invalid one does not end the watches.
fn watch_interactively(ctl: &Tool) {
    ctl.ok("put gone 1");
    ctl.ok("put gone 2");
    let now = revision(ctl);
    ctl.ok(&format!("compaction {now}"));
    let (mut watch, mut errors) = (ctl.spawn("watch --interactive"), String::new());
    let mut expect_error = |watch: &RunningTool, line: &str| {
        errors += &format!("{line}\n");
        let printed = within_blocking(OUTPUT_TIMEOUT, || watch.stderr().starts_with(&errors));
        assert!(printed.is_ok(), "expected these errors:\n{errors}");
    };
    for (request, error) in INVALID_WATCHES {
        watch.write(format!("{request}\n").as_bytes());
        expect_error(&watch, error);
    }
    watch.write(
        format!("watch there beyond passed-over --rev {} -- echo ran\n", now + 1).as_bytes(),
    );
    ctl.ok("put there 1");
    assert_eq!(next_lines(&mut watch, 4), ["PUT", "there", "1", "ran"]);
    watch.close_input();
    expect_error(&watch, "Error: error reading watch request line: EOF");
    assert_eq!(watch.wait().status.code(), Some(3));
    ctl.ok(&["del", "", "--prefix"]);
}

#[test]
fn the_current_client_works_unchanged() {
    with_peers(async |peers| {
        let server = Server::start_with(&ours(), &UNSYNCED);
        walk(&peers.etcdctl, server.endpoint());
    });
}

#[test]
fn debians_client_works_unchanged() {
    let debian = PathBuf::from("/usr/bin/etcdctl");
    if !debian.exists() {
        cannot_run("Debian's etcd-client is not installed");
    }
    with_peers(async |_| {
        let server = Server::start_with(&ours(), &UNSYNCED);
        walk(&debian, server.endpoint());
    });
}

#[test]
fn our_client_works_against_a_real_etcd() {
    with_pair(async |peers, pair| {
        let ours = program("etcdctl");
        walk(&ours, pair.theirs.endpoint());
        // etcd's own client determines what to expect of an interactive watch.
        for program in [&peers.etcdctl, &ours] {
            watch_interactively(&Tool::new(program).endpoints(pair.theirs.endpoint()));
            watch_interactively(&Tool::new(program).endpoints(pair.ours.endpoint()));
        }
    });
}
