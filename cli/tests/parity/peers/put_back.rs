//! `etcdctl put-back` into a real etcd, whose limits are lower than the default ones.

use crate::snapshot::run;
use crate::{start, with_peers};
use keel_testing::program;

#[test]
fn deleted_keys_come_back_into_a_real_etcd() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let flags = ["--unsafe-no-fsync", "--max-txn-ops=10", "--max-request-bytes=100000"];
        let server = start("etcd", &peers.etcd, dir.path(), &flags.map(String::from)).await;
        let ctl = |words: &[&str]| {
            run(&program("etcdctl"), &[&["--endpoints", &server.addr], words].concat())
        };
        for nth in 10..50 {
            // Half of them fit into a request only alone.
            let value = "v".repeat(if nth < 30 { 60_000 } else { nth });
            ctl(&["put", &format!("/app/{nth}"), &value]);
        }
        let all = ["get", "/app/", "--prefix"];
        let before = ctl(&all);
        let file = dir.path().join("s.db").display().to_string();
        ctl(&["snapshot", "save", &file]);
        ctl(&["del", "/app/", "--prefix"]);
        ctl(&["put", "/app/49", "newer"]);
        let put_back = ["put-back", &file, "/app/", "--prefix"];
        let output = ctl(&put_back);
        assert!(output.contains("keys put back: 39, changed since and left alone: 1,"), "{output}");
        ctl(&[&put_back[..], &["--overwrite"]].concat());
        assert!(ctl(&all) == before, "the same keys have the same values");
    });
}
