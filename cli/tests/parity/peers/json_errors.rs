//! After a migration from etcd 3.5, JSON clients find the fields by which they tell errors apart.

use crate::{start, switch, with_release};
use keel_testing::files::temp_dir;
use keel_testing::http::http_exchange;
use keel_testing::ours;
use keel_testing::releases::RELEASES;
use serde_json::Value;

/// The response to a login while authentication is off.
fn refused_login(addr: &str) -> Value {
    let request = "POST /v3/auth/authenticate HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}";
    let response = http_exchange(addr, request).expect("the server responds");
    let (_, body) = response.split_once("\r\n\r\n").expect("the response has a body");
    serde_json::from_str(body).expect("the output is JSON")
}

#[test]
fn errors_keep_the_shape_of_3_5_while_the_cluster_has_that_version() {
    with_release(RELEASES[2], async |release| {
        let dir = temp_dir();
        let mut member = start("etcd", &release.etcd, dir.path(), &[]).await;
        member.wait_for_page("/version", r#""etcdcluster":"3.5"#).await;
        let theirs = refused_login(member.endpoint());
        assert!(theirs["error"].is_string(), "{theirs}");
        member.stop();
        switch(&mut member, &ours(), &[]).ready().await;
        assert_eq!(refused_login(member.endpoint()), theirs);
    });
}
