//! etcd's own Go client (its etcdctl) with three keel endpoints: members are killed one after the
//! other, and its balancer finds those that are left.

use crate::clients::{Ctl, Lines};
use crate::with_peers;
use keel_load::cluster::Cluster;
use keel_testing::calls::TIMEOUT;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

fn background(ctl: &Ctl<'_>, args: &[&str]) -> (Child, Lines) {
    let mut child = Command::new(ctl.program)
        .args(["--endpoints", ctl.addr])
        .args(args)
        .stdout(Stdio::piped())
        .spawn()
        .expect("the client runs");
    let lines = Lines::of(child.stdout.take().expect("a pipe"));
    (child, lines)
}

/// A write may fail while there is no leader, and the client does not retry it: its user does.
fn retry(ctl: &Ctl<'_>, args: &[&str]) -> String {
    let begun = Instant::now();
    loop {
        let (success, out, err) = ctl.try_run(args, "");
        if success {
            return out;
        }
        assert!(begun.elapsed() < TIMEOUT, "{args:?}: {err}");
    }
}

/// The next event, without repetitions of the last one: a write whose response was late is made
/// twice.
fn news(seen: &mut Lines, last: &str) -> String {
    loop {
        let event = seen.next(3);
        if event != last {
            return event;
        }
    }
}

#[test]
fn etcds_client_goes_on_while_members_die() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ours = PathBuf::from(env!("CARGO_BIN_EXE_etcd"));
        let started = Cluster::start(dir.path(), &vec![ours; 3], None, &[]).await;
        let mut cluster = started.expect("a cluster of ours");
        let endpoints = cluster.addrs().join(",");
        let ctl = Ctl { program: &peers.etcdctl, addr: &endpoints };
        let (mut watch, mut seen) = background(&ctl, &["watch", "--prefix", "k"]);
        let granted = retry(&ctl, &["lease", "grant", "20"]);
        let lease = granted.split_whitespace().nth(1).expect("an id").to_owned();
        retry(&ctl, &["put", "--lease", &lease, "leased", "x"]);
        let (mut renew, mut renewed) = background(&ctl, &["lease", "keep-alive", &lease]);
        renewed.next(1);
        // The stream is established once an event has arrived.
        retry(&ctl, &["put", "k", "begun"]);
        let mut last = seen.next(3);
        assert_eq!(last, "PUT\nk\nbegun\n");
        for nth in 0..3 {
            cluster.members[nth].kill().expect("it lives");
            let (key, value) = (format!("k{nth}"), format!("without {nth}"));
            retry(&ctl, &["put", &key, &value]);
            assert_eq!(retry(&ctl, &["get", &key]), format!("{key}\n{value}\n"));
            last = news(&mut seen, &last);
            assert_eq!(last, format!("PUT\n{key}\n{value}\n"), "the watch moved on");
            cluster.members[nth].revive().await.expect("it comes back");
        }
        renewed.next(1);
        let left = retry(&ctl, &["lease", "timetolive", &lease, "--keys"]);
        assert!(left.contains("attached keys([leased])"), "{left}");
        for child in [&mut watch, &mut renew] {
            child.kill().expect("the client stops");
            child.wait().expect("the client ends");
        }
    });
}
