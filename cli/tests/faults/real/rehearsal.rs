//! Scenarios that start from a production cluster's snapshot and flags.

use crate::sandbox::Sandbox;
use keel_testing::disks::small_disk;
use keel_testing::server::Server;
use keel_testing::tool::etcdctl;
use keel_testing::{assert_contains, files, in_parallel, ours, releases};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const GUIDE: &str = include_str!("../../../../docs/guides/fault-testing.md");
const ROOT: &str = "root:secret";

/// A server with history, a lease that will expire, a key that the scenario's clients write too, and passwords.
fn production(program: &Path) -> Server {
    let server = Server::start(program);
    let ctl = etcdctl(server.endpoint());
    for line in ["put k8s/pod old", "put k8s/pod new", "put k1 taken", "user add root:secret"] {
        ctl.ok(line);
    }
    let granted = ctl.ok("lease grant 8");
    let lease = granted.split(' ').nth(1).expect("it names the lease");
    ctl.ok(&["put", "lock", "held", "--lease", lease]);
    ctl.ok("auth enable");
    server
}

#[test]
fn the_guides_rehearsal_works_as_printed() {
    let server = production(&releases::newest().etcd);
    let sandbox = Sandbox::new("").with_etcd();
    let config = format!(
        "data-dir: {data}\nlisten-client-urls: http://{client}\narchive-url: file://{data}-archive\n\
         quota-backend-bytes: 8589934592\nauto-compaction-retention: 1h\n",
        data = sandbox.path("production").display(),
        client = server.endpoint(),
    );
    files::write(sandbox.path("production.yaml"), config);
    let section = GUIDE.split("\n## ").nth(1).expect("the guide has sections");
    let commands: String = section.split("```").filter_map(|it| it.strip_prefix("sh\n")).collect();
    let commands = commands
        .replace("/usr/bin/etcd", "./upstream")
        .replace("/etc/etcd/etcd.yaml", "production.yaml");
    let mut shell = sandbox.shell(&commands);
    shell.env("ETCDCTL_ENDPOINTS", server.endpoint()).env("ETCDCTL_USER", ROOT);
    let output = sandbox.run(&mut shell, 0);

    assert_contains(&output, "ignored: --data-dir, --listen-client-urls, --archive-url");
    assert_contains(&output, "without the snapshot's authentication");
    assert_contains(&output, "ok      night.txt");
    let page = files::read_to_string(sandbox.path("night.html"));
    assert!(page.contains("etcd-3.7") && page.contains("hang-disk leader"), "{output}");
    assert!(!page.contains("production") && !page.contains("k8s/pod"));
    assert!(!sandbox.path("production").exists() && !sandbox.path("production-archive").exists());
    let written = etcdctl(server.endpoint()).ok(&["--user", ROOT, "get", "--prefix", "k"]);
    assert_eq!(written, "k1\ntaken\nk8s/pod\nnew\n");
}

#[test]
fn each_server_gets_the_data_and_the_flags() {
    let sandbox = Sandbox::new(
        "members 2
         snapshot backup.db
         flags --max-txn-ops=1 --compaction-batch-limit=7 --feature-gates=InitialCorruptCheck=true
         flags --leader-priority=60
         at 0s limit-disk n2 1GiB",
    );
    let (server, snapshot) = (production(&ours()), sandbox.path("backup.db"));
    etcdctl(server.endpoint()).ok(&[
        "--user",
        ROOT,
        "snapshot",
        "save",
        &snapshot.to_string_lossy(),
    ]);
    std::fs::set_permissions(&snapshot, PermissionsExt::from_mode(0o444)).expect("it is ours");
    let before = files::read(&snapshot);
    let script = r"etcdctl get --prefix k; etcdctl get k8s/pod --rev 2
                   printf '\nput a 1\nput b 2\n\n\n' | etcdctl txn";
    let etcds = ["v3.5.37", "v3.6.18"].map(|it| releases::release(it).etcd.display().to_string());
    for program in ["keel", &etcds[0], &etcds[1]] {
        let mut exec = sandbox.command("exec");
        exec.env("PATH", sandbox.search_path())
            .args(["--server", program, "--", "sh", "-c", script]);
        let output = sandbox.run(&mut exec, 1);
        assert_contains(&output, "k8s/pod\nnew\nk8s/pod\nold\n");
        assert_contains(&output, "too many operations in txn request");
        assert!(!output.contains("taken"), "{output}");
        assert_eq!(output.contains("etcd runs without --leader-priority"), program != "keel");
    }
    assert!(files::read(&snapshot) == before, "the snapshot has changed");
}

#[test]
fn etcd_takes_writes_after_a_restart_with_a_larger_quota_and_a_disarm() {
    in_parallel(&[("at 12s disarm", 0), ("", 1)], |(line, code)| {
        let sandbox = Sandbox::new(&format!(
            "members 1\nstore-size 2MiB\nflags --quota-backend-bytes=1000000\nreads 0%\nleases 0%\nthink 200ms
             at 2s restart n1 with --quota-backend-bytes=100000000\n{line}
             run 16s\nmeasure-from 14s\nexpect served >= 80%"
        ));
        let sandbox = sandbox.with_etcd();
        sandbox.run(sandbox.unprivileged("real").arg("--server=./upstream"), *code);
    });
}

#[test]
fn a_page_overwrites_only_a_page() {
    let sandbox = Sandbox::new("members 1\nrun 1s");
    for (before, code) in [("a snapshot", 2), ("", 0), ("<!DOCTYPE html>an older page", 0)] {
        files::write(sandbox.path("file"), before);
        let output = sandbox.run(sandbox.command("trace").args(["--html", "file"]), code);
        assert_eq!(files::read_to_string(sandbox.path("file")) == before, code == 2, "{output}");
    }
    let output = sandbox.run(sandbox.command("real").args(["--html", "scenario.txt"]), 2);
    assert_contains(&output, "it exists, and is no web page");
}

#[test]
fn a_store_that_would_fill_the_disk_is_refused_before_it_is_written() {
    let sandbox = Sandbox::new("store-size 40MiB");
    let volume = small_disk(&sandbox.path("tmp"), 150 << 20);
    let output = sandbox.run(sandbox.command("real").env("TMPDIR", volume.path_from_outside()), 2);
    assert_contains(&output, "has less than 184 MiB left: free space, or set TMPDIR");
}
