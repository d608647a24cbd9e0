//! Users and roles in a cluster of keel and etcd members: they accept each other's tokens and make
//! the same decisions, also after a snapshot.

use crate::mixed::{cluster, lead};
use crate::{Pair, with_peers};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keel_load::cluster::Cluster;
use keel_load::process::Server;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, wait_until_equal};
use keel_testing::{ours, program};
use keel_wire::messages::pb::{authpb, etcdserverpb as pb};
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use ring::hmac;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// More entries than the log keeps.
const MANY: usize = 400;
/// The id of no member.
const UNKNOWN_MEMBER: u64 = 12345;

pub(crate) async fn channel(addr: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("an address is a URI");
    endpoint.connect_lazy()
}

pub(crate) fn by<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().expect("a token is a word"));
    }
    request
}

pub(crate) async fn log_in(addr: &str, name: &str, password: &str) -> String {
    let asked = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    let begun = Instant::now();
    loop {
        match AuthClient::new(channel(addr).await).authenticate(asked.clone()).await {
            Ok(answer) => return answer.into_inner().token,
            Err(why) => assert!(begun.elapsed() < TIMEOUT, "{name} at {addr}: {why}"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Puts a key with a user's token; returns the error, if there is one.
async fn put(addr: &str, token: &str, key: &str) -> Result<(), Status> {
    let begun = Instant::now();
    loop {
        let request = by(token, put_request(key, "value"));
        match KvClient::new(channel(addr).await).put(request).await {
            Ok(_) => return Ok(()),
            // There is no leader for a moment, or the member has only just started.
            Err(why) if why.code() == Code::Unavailable && begun.elapsed() < TIMEOUT => {}
            Err(why) => return Err(why),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Creates `root` and `ann`, who may write keys from `k` on, and enables authentication.
async fn begin(addr: &str) {
    let mut auth = AuthClient::new(channel(addr).await);
    let user = |name: &str| pb::AuthUserAddRequest {
        name: name.into(),
        password: format!("{name}'s"),
        ..Default::default()
    };
    let role = |user: &str, role: &str| pb::AuthUserGrantRoleRequest {
        user: user.into(),
        role: role.into(),
    };
    auth.user_add(user("root")).await.expect("a new user");
    auth.user_grant_role(role("root", "root")).await.expect("a role that is always there");
    auth.user_add(user("ann")).await.expect("a new user");
    auth.role_add(pb::AuthRoleAddRequest { name: "some".into() }).await.expect("a new role");
    let perm = authpb::Permission { perm_type: 2, key: "k".into(), range_end: "l".into() };
    let grant = pb::AuthRoleGrantPermissionRequest { name: "some".into(), perm: Some(perm) };
    auth.role_grant_permission(grant).await.expect("it permits something");
    auth.user_grant_role(role("ann", "some")).await.expect("the role is there");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("root is there");
}

/// Disables authentication, and deletes the users.
async fn end(addr: &str) {
    let token = log_in(addr, "root", "root's").await;
    let mut auth = AuthClient::new(channel(addr).await);
    auth.auth_disable(by(&token, pb::AuthDisableRequest {})).await.expect("root may");
    for name in ["ann", "root"] {
        let delete = pb::AuthUserDeleteRequest { name: name.into() };
        auth.user_delete(delete).await.expect("everybody may");
    }
    let delete = pb::AuthRoleDeleteRequest { role: "some".into() };
    auth.role_delete(delete).await.expect("everybody may");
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
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut cluster = cluster(dir.path(), &[peers.etcd.clone(), ours(), ours()]).await;
        for (leads, away) in [(1, 0), (0, 2)] {
            lead(&cluster, leads).await;
            let addr = cluster.addrs()[leads].clone();
            begin(&addr).await;
            judge_alike(&cluster).await;
            cluster.members[away].kill().expect("it lives");
            let token = log_in(&addr, "root", "root's").await;
            for _ in 0..MANY {
                put(&addr, &token, "a").await.expect("root may");
            }
            cluster.members[away].revive().await.expect("it starts again");
            judge_alike(&cluster).await;
            end(&addr).await;
            wait_until_equal(&cluster).await;
        }
    });
}

/// The status of a request for a promotion at a member's port for peers.
fn promote_at_peer_port(member: &Server, token: &str) -> String {
    let mut stream = TcpStream::connect(&member.launched().peer).expect("it listens");
    let headers = format!("Host: peer\r\nAuthorization: {token}\r\nContent-Length: 0");
    let request = format!("POST /members/promote/{UNKNOWN_MEMBER} HTTP/1.1\r\n{headers}\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("it answers");
    String::from_utf8_lossy(&status[9..]).into_owned()
}

/// Only a request that has passed the checks of credentials learns that the member is not found.
#[test]
fn a_promotion_needs_roots_token_at_every_member_and_port() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let cluster = cluster(dir.path(), &[peers.etcd.clone(), ours(), ours()]).await;
        for leads in [0, 1] {
            lead(&cluster, leads).await;
            begin(&cluster.addrs()[leads]).await;
            for member in &cluster.members {
                let root = log_in(&member.addr, "root", "root's").await;
                let ann = log_in(&member.addr, "ann", "ann's").await;
                let statuses =
                    ["", "wrong.1", &ann, &root].map(|token| promote_at_peer_port(member, token));
                assert_eq!(statuses, ["500", "500", "500", "404"], "{} under {leads}", member.addr);
                let request = by(&root, pb::MemberPromoteRequest { id: UNKNOWN_MEMBER });
                let promoted =
                    ClusterClient::new(channel(&member.addr).await).member_promote(request).await;
                assert_eq!(promoted.map(drop).map_err(|why| why.code()), Err(Code::NotFound));
            }
            end(&cluster.addrs()[leads]).await;
            wait_until_equal(&cluster).await;
        }
    });
}

/// etcd lets such a watch go on. Its tool takes the end as that of any watch that the server cancels.
#[test]
fn a_watch_ends_when_its_user_is_deleted() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let server = crate::start("keel", &ours(), dir.path(), &["--bcrypt-cost=4".into()]).await;
        begin(&server.addr).await;
        let root = log_in(&server.addr, "root", "root's").await;
        put(&server.addr, &root, "k1").await.expect("root may");
        let watchers = [&peers.etcdctl, &program("etcdctl")].map(|tool| {
            let mut watcher = Command::new(tool)
                .args([
                    "--endpoints",
                    &server.addr,
                    "--user=ann:ann's",
                    "watch",
                    "--prefix",
                    "k",
                    "--rev=1",
                ])
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .expect("a tool can be run");
            let mut lines = BufReader::new(watcher.stdout.take().expect("it is piped")).lines();
            let first: Vec<String> = lines.by_ref().take(3).flatten().collect();
            assert_eq!(first, ["PUT", "k1", "value"]);
            (watcher, lines)
        });
        let delete = by(&root, pb::AuthUserDeleteRequest { name: "ann".into() });
        AuthClient::new(channel(&server.addr).await).user_delete(delete).await.expect("root may");
        put(&server.addr, &root, "k2").await.expect("root may");
        for (mut watcher, mut lines) in watchers {
            let next = lines.next();
            if next.is_some() {
                watcher.kill().expect("it runs");
            }
            assert_eq!(watcher.wait().expect("it ends").code(), Some(5), "{next:?}");
        }
    });
}

/// A token with these claims, as a third party signs it.
fn signed(secret: &[u8], claims: &str) -> String {
    let text = [r#"{"alg":"HS256"}"#, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), text.as_bytes());
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn signed_tokens_with_odd_claims_are_judged_alike() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (secret, file) = (b"a secret of some length", dir.path().join("secret"));
        std::fs::write(&file, secret).expect("it can be written");
        let tokens = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", file.display());
        let flags = [tokens, String::from("--bcrypt-cost=4")];
        for (name, binary) in [("keel", &ours()), ("etcd", &peers.etcd)] {
            let server = crate::start(name, binary, dir.path(), &flags).await;
            begin(&server.addr).await;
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
                let range = by(&token, pb::RangeRequest { key: "k".into(), ..Default::default() });
                let read = KvClient::new(channel(&server.addr).await).range(range).await;
                assert_eq!(read.map(drop).map_err(|why| why.code()), expected, "{name}: {claims}");
            }
        }
    });
}

/// Go's sort is not stable, and a later grant depends on the order that it leaves.
#[test]
fn many_permissions_with_equal_keys_have_etcds_order() {
    with_peers(async |peers| {
        let pair = Pair::start(peers).await;
        // The number of different keys, and the step by which the grants go through them.
        for (keys, step) in [(1, 0), (3, 1), (7, 6), (40, 17), (101, 100)] {
            let (name, mut orders) = (format!("{keys}-{step}"), Vec::new());
            for server in [&pair.ours, &pair.theirs] {
                let mut auth = AuthClient::new(channel(&server.addr).await);
                auth.role_add(pb::AuthRoleAddRequest { name: name.clone() }).await.expect("new");
                for nth in 0..120 {
                    let (key, range_end) =
                        (format!("k{:03}", nth * step % keys), format!("l{nth}"));
                    let (key, range_end) = (key.into(), range_end.into());
                    let perm = Some(authpb::Permission { perm_type: nth % 3, key, range_end });
                    let grant = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm };
                    auth.role_grant_permission(grant).await.expect("the role is there");
                }
                let role = auth.role_get(pb::AuthRoleGetRequest { role: name.clone() }).await;
                orders.push(role.expect("it is there").into_inner().perm);
            }
            assert_eq!(orders[0], orders[1], "{name}");
        }
    });
}
