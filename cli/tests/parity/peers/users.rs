//! Users and roles in a cluster of keel and etcd members: they accept each other's tokens and make
//! the same decisions, also after a snapshot.

use crate::mixed::cluster_with;
use crate::{with_pair, with_peers};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keel_testing::calls::{get_request, put_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::{self, temp_dir};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::wait::until;
use keel_testing::{assert_contains, ours, program};
use keel_wire::messages::pb::{authpb, etcdserverpb as pb};
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use ring::hmac;
use std::io::{Read, Write};
use std::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

const FLAGS: [&str; 1] = ["--bcrypt-cost=4"];
/// More entries than the log keeps.
const MANY: usize = 400;
/// The id of no member.
const UNKNOWN_MEMBER: u64 = 12345;

/// A channel that connects at its first call.
pub(crate) fn channel(addr: &str) -> Channel {
    let endpoint =
        Endpoint::from_shared(format!("http://{addr}")).expect("the address makes a valid URL");
    endpoint.connect_lazy()
}

pub(crate) fn by<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
    }
    request
}

pub(crate) async fn log_in(addr: &str, name: &str, password: &str) -> String {
    let asked = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    let attempt = async || AuthClient::new(channel(addr)).authenticate(asked.clone()).await;
    until(&format!("{name} logs in at {addr}"), attempt).await.into_inner().token
}

/// Puts a key with a user's token; returns the error, if there is one.
pub(crate) async fn put(addr: &str, token: &str, key: &str) -> Result<(), Status> {
    until(&format!("{addr} is available"), async || {
        match KvClient::new(channel(addr)).put(by(token, put_request(key, "value"))).await {
            // There is no leader for a moment, or the member has only just started.
            Err(why) if why.code() == Code::Unavailable => Err(why),
            result => Ok(result.map(drop)),
        }
    })
    .await
}

/// Creates `root` and `ann`, who may write keys from `k` on, and enables authentication.
pub(crate) async fn begin(addr: &str) {
    let mut auth = AuthClient::new(channel(addr));
    let user = |name: &str| pb::AuthUserAddRequest {
        name: name.into(),
        password: format!("{name}'s"),
        ..Default::default()
    };
    let role = |user: &str, role: &str| pb::AuthUserGrantRoleRequest {
        user: user.into(),
        role: role.into(),
    };
    auth.user_add(user("root")).await.expect("the user is added");
    auth.user_grant_role(role("root", "root")).await.expect("the role is granted");
    auth.user_add(user("ann")).await.expect("the user is added");
    auth.role_add(pb::AuthRoleAddRequest { name: "some".into() }).await.expect("the role is added");
    let perm = authpb::Permission { perm_type: 2, key: "k".into(), range_end: "l".into() };
    let grant = pb::AuthRoleGrantPermissionRequest { name: "some".into(), perm: Some(perm) };
    auth.role_grant_permission(grant).await.expect("the permission is granted");
    auth.user_grant_role(role("ann", "some")).await.expect("the role is granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("authentication is enabled");
}

/// Disables authentication, and deletes the users.
async fn end(addr: &str) {
    let token = log_in(addr, "root", "root's").await;
    let mut auth = AuthClient::new(channel(addr));
    auth.auth_disable(by(&token, pb::AuthDisableRequest {}))
        .await
        .expect("root may disable authentication");
    for name in ["ann", "root"] {
        let delete = pb::AuthUserDeleteRequest { name: name.into() };
        auth.user_delete(delete).await.expect("the user is deleted");
    }
    let delete = pb::AuthRoleDeleteRequest { role: "some".into() };
    auth.role_delete(delete).await.expect("the role is deleted");
}

/// Each member accepts the tokens of each, and all permit and deny the same.
async fn judge_alike(cluster: &Cluster) {
    for issuer in cluster.addrs() {
        let token = log_in(&issuer, "ann", "ann's").await;
        for addr in cluster.addrs() {
            let at = format!("a token of {issuer} at {addr}");
            // This goes through the log, so the member has applied the login afterwards. For a token an
            // etcd only waits for the entry before that one.
            let nobody = put(&addr, "", "k1").await.map_err(|why| why.code());
            assert_eq!(nobody, Err(Code::InvalidArgument), "{at}");
            put(&addr, &token, "k1").await.expect(&at);
            let denied = put(&addr, &token, "z").await.map_err(|why| why.code());
            assert_eq!(denied, Err(Code::PermissionDenied), "{at}");
        }
    }
}

#[test]
fn members_of_both_kinds_know_each_others_users() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let binaries = [peers.etcd.clone(), ours(), ours()];
        let mut cluster = cluster_with(dir.path(), &binaries, &FLAGS).await;
        for (leads, away) in [(1, 0), (0, 2)] {
            cluster.move_leader(leads).await;
            let addr = cluster.addrs()[leads].clone();
            begin(&addr).await;
            judge_alike(&cluster).await;
            cluster.members[away].kill();
            let token = log_in(&addr, "root", "root's").await;
            for _ in 0..MANY {
                put(&addr, &token, "a").await.expect("root may put any key");
            }
            cluster.members[away].revive().await;
            judge_alike(&cluster).await;
            end(&addr).await;
            cluster.wait_until_equal().await;
        }
    });
}

/// The status of a request for a promotion at a member's port for peers.
fn promote_at_peer_port(member: &Server, token: &str) -> String {
    let mut stream = TcpStream::connect(member.peer()).expect("the server accepts connections");
    let headers = format!("Host: peer\r\nAuthorization: {token}\r\nContent-Length: 0");
    let request = format!("POST /members/promote/{UNKNOWN_MEMBER} HTTP/1.1\r\n{headers}\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the server takes the request");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("the server responds");
    String::from_utf8_lossy(&status[9..]).into_owned()
}

/// Only a request that has passed the checks of credentials learns that the member is not found.
#[test]
fn a_promotion_needs_roots_token_at_every_member_and_port() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let binaries = [peers.etcd.clone(), ours(), ours()];
        let cluster = cluster_with(dir.path(), &binaries, &FLAGS).await;
        for leads in [0, 1] {
            cluster.move_leader(leads).await;
            begin(cluster.addr(leads)).await;
            for member in &cluster.members {
                let root = log_in(member.endpoint(), "root", "root's").await;
                let ann = log_in(member.endpoint(), "ann", "ann's").await;
                let statuses =
                    ["", "wrong.1", &ann, &root].map(|token| promote_at_peer_port(member, token));
                assert_eq!(
                    statuses,
                    ["500", "500", "500", "404"],
                    "{} under {leads}",
                    member.endpoint()
                );
                let request = by(&root, pb::MemberPromoteRequest { id: UNKNOWN_MEMBER });
                let promoted =
                    ClusterClient::new(channel(member.endpoint())).member_promote(request).await;
                assert_eq!(promoted.map(drop).map_err(|why| why.code()), Err(Code::NotFound));
            }
            end(cluster.addr(leads)).await;
            cluster.wait_until_equal().await;
        }
    });
}

/// etcd lets such a watch go on. Its tool takes the end as that of any watch that the server cancels.
#[test]
fn a_watch_ends_when_its_user_is_deleted() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let server = crate::start("keel", &ours(), dir.path(), &["--bcrypt-cost=4"]).await;
        begin(server.endpoint()).await;
        let root = log_in(server.endpoint(), "root", "root's").await;
        put(server.endpoint(), &root, "k1").await.expect("root may put any key");
        let watchers = [&peers.etcdctl, &program("etcdctl")].map(|tool| {
            let ctl = Tool::new(tool).endpoints(server.endpoint());
            let mut watcher = ctl.spawn("--user=ann:ann's watch --prefix k --rev=1");
            assert_eq!(watcher.next_lines(3), ["PUT", "k1", "value"]);
            watcher
        });
        let delete = by(&root, pb::AuthUserDeleteRequest { name: "ann".into() });
        AuthClient::new(channel(server.endpoint()))
            .user_delete(delete)
            .await
            .expect("the user is deleted");
        put(server.endpoint(), &root, "k2").await.expect("root may put any key");
        for mut watcher in watchers {
            let ended = watcher.wait();
            assert_eq!((ended.status.code(), ended.stdout.as_str()), (Some(5), "PUT\nk1\nvalue\n"));
            assert_contains(&ended.stderr, "authentication failed");
        }
    });
}

#[test]
fn a_watch_with_valid_credentials_outlasts_auth_enable_and_the_same_password() {
    with_peers(async |peers| {
        let dir = temp_dir();
        for (name, binary) in [("keel", &ours()), ("etcd", &peers.etcd)] {
            let server = crate::start(name, binary, dir.path(), &["--bcrypt-cost=4"]).await;
            let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
            let mut watchers = [
                (&peers.etcdctl, server.endpoint()),
                (&program("etcdctl"), server.endpoint()),
                (&peers.etcdctl, proxy.endpoint.as_str()),
            ]
            .map(|(tool, at)| {
                Tool::new(tool).endpoints(at).spawn("--user=ann:ann's watch k --rev=1")
            });
            let root = server.ctl().args("--user=root:root's");
            let mut all_get = |value: &str| {
                root.ok(&["put", "k", value]);
                for watcher in &mut watchers {
                    assert_eq!(watcher.next_lines(3), ["PUT", "k", value], "{name}");
                }
            };
            all_get("before");
            begin(server.endpoint()).await;
            all_get("enabled");
            root.run_with_input("user passwd ann --interactive=false", b"ann's\n").ok();
            all_get("same");
        }
    });
}

/// A token with these claims, as a third party signs it.
pub(crate) fn signed(secret: &[u8], claims: &str) -> String {
    let text = [r#"{"alg":"HS256"}"#, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), text.as_bytes());
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn signed_tokens_with_odd_claims_are_judged_alike() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let (secret, file) = (b"a secret of some length", dir.path().join("secret"));
        files::write(&file, secret);
        let tokens = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", file.display());
        let flags = [&tokens, "--bcrypt-cost=4"];
        for (name, binary) in [("keel", &ours()), ("etcd", &peers.etcd)] {
            let server = crate::start(name, binary, dir.path(), &flags).await;
            begin(server.endpoint()).await;
            for (claims, expected) in [
                (r#""revision":7"#, Ok(())),
                (r#""revision":7,"aud":1,"iat":null,"exp":1e10"#, Ok(())),
                (r#""revision":7,"exp":null"#, Err(Code::Unauthenticated)),
                (r#""revision":7,"nbf":"1""#, Err(Code::Unauthenticated)),
                (r#""revision":null"#, Err(Code::Unauthenticated)),
                (r#""revision":6"#, Err(Code::InvalidArgument)),
                (r#""revision":8"#, Err(Code::InvalidArgument)),
            ] {
                let token = signed(secret, &format!(r#"{{"username":"ann",{claims}}}"#));
                let range = by(&token, get_request("k"));
                let read = KvClient::new(channel(server.endpoint())).range(range).await;
                assert_eq!(read.map(drop).map_err(|why| why.code()), expected, "{name}: {claims}");
            }
        }
    });
}

/// Go's sort is not stable, and a later grant depends on the order that it leaves.
#[test]
fn many_permissions_with_equal_keys_have_etcds_order() {
    with_pair(async |_, pair| {
        // The number of different keys, and the step by which the grants go through them.
        for (keys, step) in [(1, 0), (3, 1), (7, 6), (40, 17), (101, 100)] {
            let (name, mut orders) = (format!("{keys}-{step}"), Vec::new());
            for server in [&pair.ours, &pair.theirs] {
                let mut auth = AuthClient::new(channel(server.endpoint()));
                auth.role_add(pb::AuthRoleAddRequest { name: name.clone() })
                    .await
                    .expect("the role is added");
                for nth in 0..120 {
                    let (key, range_end) =
                        (format!("k{:03}", nth * step % keys), format!("l{nth}"));
                    let (key, range_end) = (key.into(), range_end.into());
                    let perm = Some(authpb::Permission { perm_type: nth % 3, key, range_end });
                    let grant = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm };
                    auth.role_grant_permission(grant).await.expect("the permission is granted");
                }
                let role = auth.role_get(pb::AuthRoleGetRequest { role: name.clone() }).await;
                orders.push(role.expect("the role exists").into_inner().perm);
            }
            assert_eq!(orders[0], orders[1], "{name}");
        }
    });
}
