//! Setting passwords, and logging in with them.

use super::with_both;
use crate::users::begin;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use keel_testing::assert_contains;
use keel_testing::calls::{ask, call_within};
use keel_testing::certificates::Authority;
use keel_testing::http::https_exchange;
use keel_testing::server::{Server, alone, free_addr};
use keel_testing::wait::TIMEOUT;
use keel_wire::messages::pb::etcdserverpb as pb;

/// The bcrypt hash of `secret`.
const HASH: &str = "$2a$04$keelkeelkeelkeelkeelkeL2AN4pn2ljxdvXNE.Udw6W1G9yshm6K";

async fn logs_in(server: &Server, name: &str, password: &str) -> bool {
    let login = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    call_within(TIMEOUT, server.endpoint(), &login).await.is_ok()
}

#[test]
fn a_new_user_has_the_password_that_was_given() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let (name, hashed_password) = ("hashed".into(), STANDARD.encode(HASH));
        ask(
            server.endpoint(),
            &pb::AuthUserAddRequest { name, hashed_password, ..Default::default() },
        )
        .await;
        begin(server.endpoint()).await;
        let works =
            [logs_in(&server, "hashed", "secret").await, logs_in(&server, "hashed", "").await];
        assert_eq!(works, it.either([true, false], [false, true]));
    });
}

#[test]
fn a_new_password_that_would_not_work_is_refused() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        it.ctl(&server).ok("user add machine --no-password");
        begin(server.endpoint()).await;
        let passwd = it.ctl(&server).args("--user=root:root's user passwd --interactive=false");
        for (name, new, why) in
            [("machine", "secret", "add it again"), ("root", "", "empty password")]
        {
            passwd.run_with_input(name, new.as_bytes()).says(it.either(1, 0), it.either(why, ""));
            assert!(!logs_in(&server, name, new).await, "{name}");
        }
        assert_eq!(logs_in(&server, "root", "root's").await, it.are_ours());
    });
}

#[test]
fn a_json_client_logs_in_whatever_its_certificate_is_called() {
    with_both(async |it| {
        let authority = Authority::new(it.dir.path(), "ca");
        let ([cert, key], secure) = (authority.sign("server", 1), free_addr());
        let launch = alone(
            &it.etcd,
            &it.dir.path().join("member"),
            &["--bcrypt-cost=4", "--client-cert-auth"],
        );
        let flags = [
            format!("--listen-client-urls=http://{},https://{secure}", launch.client),
            format!("--trusted-ca-file={}", authority.file()),
            format!("--cert-file={cert}"),
            format!("--key-file={key}"),
        ];
        let server = Server::launch(launch.with_flags(&flags)).await;
        begin(server.endpoint()).await;
        let head = "POST /v3/auth/authenticate HTTP/1.1\r\nHost: a\r\nConnection: close";
        let body = r#"{"name":"ann","password":"ann's"}"#;
        let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let answer = https_exchange(&authority, Some(&authority.sign("app", 2)), &secure, &request);
        assert_contains(&answer, it.either(r#""token":"#, "CommonName"));
    });
}
