//! Tokens and permissions.

use super::{Programs, with_both};
use crate::users::{begin, by, channel, log_in, put, signed};
use futures_util::future::join_all;
use keel_testing::calls::watch_request;
use keel_testing::files;
use keel_testing::server::Server;
use keel_testing::wait::until;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::auth_client::AuthClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use std::time::Duration;
use tokio_stream::StreamExt;

const SECRET: &[u8] = b"a secret of some length";

async fn start_with_jwt(programs: &Programs) -> Server {
    let key = programs.dir.path().join("key");
    files::write(&key, SECRET);
    let flag = format!("--auth-token=jwt,sign-method=HS256,ttl=1h,priv-key={}", key.display());
    let server = programs.start(&[&flag]).await;
    begin(server.endpoint()).await;
    server
}

async fn add_role(addr: &str, token: &str, name: String) -> bool {
    AuthClient::new(channel(addr))
        .role_add(by(token, pb::AuthRoleAddRequest { name }))
        .await
        .is_ok()
}

#[test]
fn a_jwt_ends_with_its_password() {
    with_both(async |it| {
        let server = start_with_jwt(it).await;
        let addr = server.endpoint();
        let issued = log_in(addr, "root", "root's").await;
        let foreign = signed(SECRET, r#"{"username":"root","revision":7}"#);
        let (name, password) = ("root".into(), "new".into());
        let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
        let mut auth = AuthClient::new(channel(addr));
        auth.user_change_password(by(&foreign, change)).await.expect("the token is current");
        for (nth, old) in [issued, foreign].iter().enumerate() {
            let hash =
                MaintenanceClient::new(channel(addr)).hash(by(old, pb::HashRequest {})).await;
            let administers = [hash.is_ok(), add_role(addr, old, nth.to_string()).await];
            assert_eq!(administers, [it.either(false, true); 2]);
        }
    });
}

#[test]
fn a_jwt_outlasts_other_changes_even_during_its_request() {
    with_both(async |it| {
        let server = start_with_jwt(it).await;
        let addr = server.endpoint();
        let (root, ann) =
            (log_in(addr, "root", "root's").await, log_in(addr, "ann", "ann's").await);
        let round = async |nth: u32| {
            assert!(add_role(addr, &root, nth.to_string()).await);
            put(addr, &ann, "k1").await.is_ok()
        };
        assert_eq!(join_all((0..20).map(round)).await, [it.are_ours(); 20]);
        it.ctl(&server).ok("--user=root:root's user revoke-role ann some");
        put(addr, &ann, "k1").await.expect_err("the present permissions count");
    });
}

#[test]
fn an_open_stream_keeps_its_token() {
    with_both(async |it| {
        let server = it.start(&["--auth-token-ttl=2"]).await;
        let addr = server.endpoint();
        begin(addr).await;
        // On a busy machine a token may expire before its stream is open.
        let (token, _stream) = loop {
            let token = log_in(addr, "ann", "ann's").await;
            let requests = tokio_stream::once(watch_request("k1")).chain(tokio_stream::pending());
            let stream = WatchClient::new(channel(addr)).watch(by(&token, requests)).await;
            if put(addr, &token, "k2").await.is_ok() {
                break (token, stream.expect("the stream opens"));
            }
        };
        let is_valid_later = async || {
            tokio::time::sleep(Duration::from_secs(4)).await;
            put(addr, &token, "k2").await.is_ok()
        };
        match it.are_ours() {
            true => assert!(is_valid_later().await),
            false => until("the token expires", async || !is_valid_later().await).await,
        }
    });
}

#[test]
fn a_lowered_permission_takes_effect_or_is_refused() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let role = it.ctl(&server).args("role");
        role.ok("add app");
        for grant in ["readwrite a", "read a b", "readwrite a b", "read a"] {
            role.ok(&format!("grant-permission app {grant}"));
        }
        let lowered = role.run("grant-permission app read a b");
        lowered.says(it.either(1, 0), it.either("revoke that permission first", ""));
        assert!(role.ok("get app").contains("KV Write:\n\t[a, b)"));
        role.ok("revoke-permission app a b");
        role.ok("grant-permission app read a b");
    });
}
