//! Users and roles in a cluster of keel and etcd members: they accept each other's tokens and make
//! the same decisions, also after a snapshot.

use crate::mixed::{cluster, lead};
use crate::with_peers;
use keel_cli::load::cluster::Cluster;
use keel_proto::messages::pb::{authpb, etcdserverpb as pb};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, wait_until_equal};
use keel_testing::ours;
use pb::auth_client::AuthClient;
use pb::kv_client::KvClient;
use std::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// More entries than the log keeps.
const MANY: usize = 400;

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
