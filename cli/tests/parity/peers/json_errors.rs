//! After a migration from etcd 3.5, JSON clients find the fields by which they tell errors apart.

use crate::takeover::begin;
use crate::{start, with_release};
use keel_load::process::Launch;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT};
use keel_testing::ours;
use keel_testing::releases::RELEASES;
use keel_testing::server::{http_exchange, http_get};
use serde_json::Value;
use std::time::Instant;

/// The response to a login while authentication is off.
fn refused_login(addr: &str) -> Value {
    let request = "POST /v3/auth/authenticate HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}";
    let response = http_exchange(addr, request).expect("it responds");
    let (_, body) = response.split_once("\r\n\r\n").expect("a body");
    serde_json::from_str(body).expect("JSON")
}

#[test]
fn errors_keep_the_shape_of_3_5_while_the_cluster_has_that_version() {
    with_release(RELEASES[2], async |release| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut member = start("etcd", &release.etcd, dir.path(), &[]).await;
        let begun = Instant::now();
        let has_version = |page: String| page.contains(r#""etcdcluster":"3.5"#);
        while !http_get(&member.addr, "/version").is_some_and(has_version) {
            assert!(begun.elapsed() < TIMEOUT, "the cluster gets no version");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let theirs = refused_login(&member.addr);
        assert!(theirs["error"].is_string(), "{theirs}");
        member.stop().expect("it stops");
        let launch = Launch { binary: ours(), ..member.launched().clone() };
        begin(&mut member, launch).await;
        assert_eq!(refused_login(&member.addr), theirs);
    });
}
