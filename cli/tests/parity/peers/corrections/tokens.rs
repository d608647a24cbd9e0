//! Tokens and permissions.

use super::{Programs, with_both};
use crate::users::{begin, by, channel, log_in, put, signed};
use futures_util::future::join_all;
use keel_testing::calls::{get_request, put_request, sized_put_request, watch_request};
use keel_testing::cluster::Cluster;
use keel_testing::files;
use keel_testing::server::{Server, Signal};
use keel_testing::wait::until;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::pb::v3electionpb::LeaderRequest;
use keel_wire::messages::pb::v3electionpb::election_client::ElectionClient;
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use std::time::Duration;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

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

/// Whether a call gets past authentication, even if what it names does not exist.
async fn is_admitted<T>(call: impl Future<Output = Result<T, Status>>) -> bool {
    call.await.err().is_none_or(|why| matches!(why.code(), Code::NotFound | Code::OutOfRange))
}

/// Revokes root's token while a follower is paused. Returns whether that admits any call with it on waking.
async fn admits_revoked_token(cluster: &Cluster) -> Result<bool, Status> {
    let token = log_in(cluster.addr(0), "root", "root's").await;
    let mut first = MaintenanceClient::new(channel(cluster.addr(0)));
    let status = first.status(by(&token, pb::StatusRequest {})).await?.into_inner();
    let first_leads = status.header.is_some_and(|header| header.member_id == status.leader);
    let follower = &cluster.members[usize::from(first_leads)];
    let connection = channel(follower.endpoint());
    let [mut writer, mut reader, mut compactor] =
        [(); 3].map(|()| KvClient::new(connection.clone()));
    let mut members = ClusterClient::new(connection);
    writer.put(by(&token, put_request("key", ""))).await?;

    follower.signal(Signal::STOP);
    // A backlog keeps it from the change for longer. The round is valid without one.
    let mut other = KvClient::new(channel(cluster.addr(2)));
    let _ = other.put(by(&token, sized_put_request("key", 1 << 20))).await;
    let (name, password) = ("root".into(), "root's".into());
    let change = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let changed =
        AuthClient::new(channel(cluster.addr(2))).user_change_password(by(&token, change)).await;
    let update = pb::MemberUpdateRequest { id: 1, peer_ur_ls: vec!["http://127.0.0.1:1".into()] };
    let compaction = pb::CompactionRequest { revision: i64::MAX, physical: false };
    let (compacts, writes, reads, updates, ()) = tokio::join!(
        is_admitted(compactor.compact(by(&token, compaction))),
        is_admitted(writer.put(by(&token, put_request("key", "")))),
        is_admitted(reader.range(by(&token, get_request("key")))),
        is_admitted(members.member_update(by(&token, update))),
        async {
            // The calls should wait in its socket by then. If not, it only catches up before them.
            tokio::time::sleep(Duration::from_millis(100)).await;
            follower.signal(Signal::CONT);
        }
    );
    changed.map(|_| compacts || writes || reads || updates)
}

#[test]
fn a_member_that_lags_lets_no_revoked_token_read_write_or_administer() {
    with_both(async |it| {
        let cluster =
            Cluster::start(it.dir.path(), &vec![it.etcd.clone(); 3], &["--bcrypt-cost=4"]).await;
        let ctl = it.ctl(&cluster.members[0]);
        // An election may hide the result of any step.
        until("authentication is enabled", async || {
            ctl.run("user add root:root's");
            ctl.run("--user=root:root's auth enable").status.success()
        })
        .await;
        let round = async || {
            until("the password changes", async || admits_revoked_token(&cluster).await).await
        };
        it.race(round).await;
    });
}

#[test]
fn an_observer_without_permission_is_told_so() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let addr = server.endpoint();
        begin(addr).await;
        let request =
            by(&log_in(addr, "ann", "ann's").await, LeaderRequest { name: "other".into() });
        let first = async {
            ElectionClient::new(channel(addr)).observe(request).await?.into_inner().message().await
        };
        assert_eq!(
            first.await.map_err(|why| why.code()),
            it.either(Err(Code::PermissionDenied), Ok(None))
        );
    });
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
            let revoke = by(old, pb::LeaseRevokeRequest { id: 1 });
            let revokes = is_admitted(LeaseClient::new(channel(addr)).lease_revoke(revoke)).await;
            let administers = [hash.is_ok(), revokes, add_role(addr, old, nth.to_string()).await];
            assert_eq!(administers, [it.either(false, true); 3]);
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
        let (token, _stream) = until("a token outlasts the opening of its stream", async || {
            let token = log_in(addr, "ann", "ann's").await;
            let requests = tokio_stream::once(watch_request("k1")).chain(tokio_stream::pending());
            let stream = WatchClient::new(channel(addr)).watch(by(&token, requests)).await;
            put(addr, &token, "k2").await.and(stream).map(|stream| (token, stream))
        })
        .await;
        // A longer sleep changes neither result.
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
