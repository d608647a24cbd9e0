//! `etcdctl put-back` into a real etcd, whose limits are lower than the default ones.

use crate::{start, with_peers};
use keel_testing::assert_contains;
use keel_testing::files::temp_dir;

#[test]
fn deleted_keys_come_back_into_a_real_etcd() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let flags = ["--unsafe-no-fsync", "--max-txn-ops=10", "--max-request-bytes=100000"];
        let server = start("etcd", &peers.etcd, dir.path(), &flags).await;
        let ctl = server.ctl();
        for nth in 10..50 {
            // Half of them fit into a request only alone.
            let value = "v".repeat(if nth < 30 { 60_000 } else { nth });
            ctl.ok(&["put", &format!("/app/{nth}"), &value]);
        }
        let all = ["get", "/app/", "--prefix"];
        let before = ctl.ok(&all);
        let file = dir.path().join("s.db").display().to_string();
        ctl.ok(&["snapshot", "save", &file]);
        ctl.ok("del /app/ --prefix");
        ctl.ok("put /app/49 newer");
        let put_back = ["put-back", &file, "/app/", "--prefix"];
        let output = ctl.ok(&put_back);
        assert_contains(&output, "keys put back: 39, changed since and left alone: 1,");
        ctl.ok(&[&put_back[..], &["--overwrite"]].concat());
        assert!(ctl.ok(&all) == before, "the same keys have the same values");
    });
}
