//! After a kill, etcd executes the end of keel's log again. Each release has to get keel's results, and keel has to
//! accept whatever else an etcd does to the directory.

use crate::rollback::{replace, write};
use crate::snapshot::hash;
use crate::users::{by, channel, log_in};
use crate::workload::Random;
use crate::{minor_version, start, switch, with_each_release, with_release};
use bytes::Bytes;
use keel_testing::calls::{ask, range_request};
use keel_testing::files::{self, temp_dir};
use keel_testing::ours;
use keel_testing::releases::RELEASES;
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::Tool;
use keel_wire::files::bbolt::Backend;
use keel_wire::messages::pb::{authpb, etcdserverpb as pb};
use pb::alarm_request::AlarmAction;
use pb::auth_client::AuthClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::request_op::Request;
use std::path::Path;
use tonic::Status;
use tonic::transport::Channel;

/// The requests of one seed. `KEEL_REPLAY_SEEDS` asks for more seeds than one.
const REQUESTS: u32 = 600;
const USERS: [&str; 3] = ["root", "ann", "bob"];
const ROLES: [&str; 3] = ["r1", "r2", "r3"];

#[test]
fn each_etcd_replays_random_requests_to_our_state() {
    let seeds = std::env::var("KEEL_REPLAY_SEEDS")
        .map_or(1, |it| it.parse().expect("KEEL_REPLAY_SEEDS is a number"));
    for (seed, version) in (1..=3 * seeds).zip(RELEASES.into_iter().rev().cycle()) {
        let release = minor_version(version);
        with_release(version, async |etcd| {
            let dir = temp_dir();
            let flags = ["--bcrypt-cost=4", "--unsafe-no-fsync", &format!("--way-back={release}")];
            let mut member = start("member", &ours(), dir.path(), &flags).await;
            Workload::begin(member.endpoint(), seed, release).await.run().await;
            member.stop();

            member.utl().ok("snapshot salvage data ours.db");
            leave_only_the_log(&member);
            let quick = ["--unsafe-no-fsync", "--heartbeat-interval=20", "--election-timeout=200"];
            switch(&mut member, &etcd.etcd, &quick).ready().await;
            member.stop();

            let [expected, found] =
                ["ours.db", "data/member/snap/db"].map(|it| contents(&member.launch.dir.join(it)));
            let differing = expected.iter().zip(&found).find(|(one, other)| one != other);
            assert_eq!((differing, expected.len()), (None, found.len()), "{version}, seed {seed}");
            assert!(expected.len() > 40, "seed {seed} has too few writes: {}", expected.len());
            switch(&mut member, &ours(), &flags).ready().await;
        });
    }
}

/// Gives etcd the whole log and no database, so that it executes every request.
fn leave_only_the_log(member: &Server) {
    member.utl().ok("inspect export data/member/log --output-dir log");
    for part in ["member/snap", "member/wal"] {
        files::remove_dir_all(member.data_dir().join(part));
        files::rename(member.launch.dir.join("log").join(part), member.data_dir().join(part));
    }
}

#[test]
fn keel_returns_after_etcd_has_compacted_defragmented_and_forced_a_cluster() {
    with_each_release(async |etcd, release| {
        let dir = temp_dir();
        let mut member =
            start("member", &ours(), dir.path(), &[&format!("--way-back={release}")]).await;
        let peer_ur_ls = vec![format!("http://{}", free_addr())];
        let add = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
        ask(member.endpoint(), &add).await;
        write(&member, 10).await;
        replace(&mut member, &etcd.etcd, &["--force-new-cluster"]).await;
        let compact = pb::CompactionRequest { revision: write(&member, 3).await.1, physical: true };
        ask(member.endpoint(), &compact).await;
        Tool::new(&etcd.etcdctl).endpoints(member.endpoint()).ok("--command-timeout=60s defrag");
        let written = write(&member, 2).await;
        replace(&mut member, &ours(), &[]).await;
        assert_eq!(hash(member.endpoint()).await, written, "etcd {release}");
    });
}

/// The replicated state in a database file, a line for each part.
fn contents(path: &Path) -> Vec<String> {
    let bytes = files::read(path);
    let backend = Backend::open(&bytes).expect("the database is intact");
    let keys = backend.store().expect("the database is intact").view();
    let rest = (keys.compacted(), backend.leases(), backend.alarms(), backend.auth());
    keys.records().map(|version| format!("{version:?}")).chain([format!("{rest:?}")]).collect()
}

/// Random requests of three users, on so few keys and names that they meet.
struct Workload {
    random: Random,
    channel: Channel,
    tokens: Vec<String>,
    revision: i64,
    /// etcd 3.5 heeds only the alarm that has changed last; see `docs/guides/migration.md`.
    has_two_alarms: bool,
}

impl Workload {
    async fn begin(addr: &str, seed: u64, release: &str) -> Workload {
        let channel = channel(addr);
        let mut auth = AuthClient::new(channel.clone());
        // Permissions with one start, which the releases of etcd keep in different trees.
        for (role, end) in ROLES.into_iter().zip(["g", "c", "h"]) {
            auth.role_add(pb::AuthRoleAddRequest { name: role.into() })
                .await
                .expect("the role is added");
            let perm =
                Some(authpb::Permission { perm_type: 2, key: "b".into(), range_end: end.into() });
            let grant = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm };
            auth.role_grant_permission(grant).await.expect("the permission is granted");
        }
        for (user, roles) in USERS.into_iter().zip([&["root"][..], &ROLES, &ROLES[..1]]) {
            auth.user_add(new_user(user)).await.expect("the user is added");
            for role in roles {
                let grant =
                    pb::AuthUserGrantRoleRequest { user: user.into(), role: (*role).into() };
                auth.user_grant_role(grant).await.expect("the role is granted");
            }
        }
        auth.auth_enable(pb::AuthEnableRequest {}).await.expect("authentication is enabled");
        let mut tokens = Vec::new();
        for user in USERS {
            tokens.push(log_in(addr, user, "secret").await);
        }
        let random = Random::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        Workload { random, channel, tokens, revision: 1, has_two_alarms: release != "3.5" }
    }

    async fn run(mut self) {
        let empty = range_request("e", "a");
        let put = pb::PutRequest { key: "e".into(), ..Default::default() };
        let ops = [Request::RequestRange(empty), Request::RequestPut(put)];
        let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
        let txn = by(&self.tokens[1], pb::TxnRequest { success, ..Default::default() });
        KvClient::new(self.channel.clone())
            .txn(txn)
            .await
            .expect("the range starts at a key of ann's");
        for _ in 0..REQUESTS {
            // A refusal is a result like any other.
            match self.random.below(100) {
                0 | 1 => self.write_under_alarms().await,
                2..=11 => _ = self.change_users().await,
                _ => _ = self.write().await,
            }
        }
    }

    async fn write(&mut self) -> Result<(), Status> {
        let (token, id) = (self.tokens[self.random.below(3) as usize].clone(), 1 + self.number(4));
        let mut kv = KvClient::new(self.channel.clone());
        let mut leases = LeaseClient::new(self.channel.clone());
        match self.random.below(100) {
            0 => {
                let revision = self.pick(&[self.revision / 4, self.revision + 99]);
                kv.compact(by(&token, pb::CompactionRequest { revision, physical: true })).await?;
            }
            1..=7 => {
                _ = leases.lease_grant(by(&token, pb::LeaseGrantRequest { id, ttl: 9999 })).await?
            }
            8..=11 => _ = leases.lease_revoke(by(&token, pb::LeaseRevokeRequest { id })).await?,
            12..=17 => _ = kv.delete_range(by(&token, self.delete())).await?,
            18..=39 => {
                let put = kv.put(by(&token, self.put())).await?.into_inner();
                self.revision = put.header.unwrap_or_default().revision;
            }
            _ => _ = kv.txn(by(&token, self.txn(2))).await?,
        }
        Ok(())
    }

    async fn write_under_alarms(&mut self) {
        let kinds = [pb::AlarmType::Nospace, pb::AlarmType::Corrupt];
        let first = self.pick(&kinds);
        let second = if self.has_two_alarms { self.pick(&kinds) } else { first };
        for action in [AlarmAction::Activate, AlarmAction::Deactivate] {
            for alarm in [first, second] {
                let request =
                    pb::AlarmRequest { action: action.into(), member_id: 0, alarm: alarm.into() };
                let mut maintenance = MaintenanceClient::new(self.channel.clone());
                maintenance
                    .alarm(by(&self.tokens[0], request))
                    .await
                    .expect("the alarm is changed");
                for _ in 0..4 {
                    _ = self.write().await;
                }
            }
        }
    }

    async fn change_users(&mut self) -> Result<(), Status> {
        let caller = self.pick(&[0, 0, 0, 1]);
        let (token, mut auth) =
            (self.tokens[caller].clone(), AuthClient::new(self.channel.clone()));
        let (user, role) = (self.pick(&["ann", "bob", "eve"]).into(), self.pick(&ROLES).into());
        let (key, range_end) = self.keys();
        match self.random.below(24) {
            0 => _ = auth.user_add(by(&token, new_user("eve"))).await?,
            1 => {
                _ = auth
                    .user_delete(by(&token, pb::AuthUserDeleteRequest { name: "eve".into() }))
                    .await?
            }
            2 => _ = auth.role_delete(by(&token, pb::AuthRoleDeleteRequest { role })).await?,
            3..=5 => _ = auth.role_add(by(&token, pb::AuthRoleAddRequest { name: role })).await?,
            6 => {
                let request = pb::AuthUserRevokeRoleRequest { name: user, role };
                auth.user_revoke_role(by(&token, request)).await?;
            }
            7..=10 => {
                let request = pb::AuthUserGrantRoleRequest { user, role };
                auth.user_grant_role(by(&token, request)).await?;
            }
            11..=14 => {
                let request = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
                auth.role_revoke_permission(by(&token, request)).await?;
            }
            _ => {
                let perm = Some(authpb::Permission {
                    perm_type: self.pick(&[0, 1, 2, 2]),
                    key,
                    range_end,
                });
                let request = pb::AuthRoleGrantPermissionRequest { name: role, perm };
                auth.role_grant_permission(by(&token, request)).await?;
            }
        }
        Ok(())
    }

    fn txn(&mut self, depth: u32) -> pb::TxnRequest {
        let compare = (0..self.random.below(2)).map(|_| self.compare()).collect();
        let mut ops = |most| (0..self.random.below(most)).map(|_| self.op(depth)).collect();
        pb::TxnRequest { compare, success: ops(4), failure: ops(3) }
    }

    fn op(&mut self, depth: u32) -> pb::RequestOp {
        let request = match self.random.below(10) {
            0..=3 => Request::RequestPut(self.put()),
            4 | 5 => Request::RequestDeleteRange(self.delete()),
            6 | 7 if depth > 0 => Request::RequestTxn(self.txn(depth - 1)),
            _ => {
                let (key, range_end) = self.keys();
                let revision = self.pick(&[0, 0, 0, 0, -1, 2, self.revision, self.revision + 2]);
                Request::RequestRange(pb::RangeRequest {
                    key,
                    range_end,
                    revision,
                    ..Default::default()
                })
            }
        };
        pb::RequestOp { request: Some(request) }
    }

    fn compare(&mut self) -> pb::Compare {
        use pb::compare::{CompareTarget, TargetUnion};
        let (target, value) = match self.random.below(4) {
            0 => (CompareTarget::Version, TargetUnion::Version(self.number(4))),
            1 => (CompareTarget::Mod, TargetUnion::ModRevision(self.revision - self.number(8))),
            2 => (CompareTarget::Lease, TargetUnion::Lease(self.number(4))),
            _ => (CompareTarget::Value, TargetUnion::Value(self.key())),
        };
        let ((key, range_end), result) = (self.keys(), self.pick(&[0, 1, 2, 3]));
        pb::Compare { result, target: target.into(), key, range_end, target_union: Some(value) }
    }

    fn put(&mut self) -> pb::PutRequest {
        let [ignore_value, ignore_lease, prev_kv] = [8, 8, 20].map(|it| self.random.chance(it));
        let value = if ignore_value { Bytes::new() } else { self.key() };
        let lease = if ignore_lease || self.random.chance(60) { 0 } else { self.number(5) };
        pb::PutRequest { key: self.key(), value, lease, prev_kv, ignore_value, ignore_lease }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.keys();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.random.chance(20) }
    }

    /// One key, all from one on, or those between two in any order.
    fn keys(&mut self) -> (Bytes, Bytes) {
        let end = match self.random.below(10) {
            0..=3 => Bytes::new(),
            4 => Bytes::from_static(&[0]),
            _ => self.key(),
        };
        (self.key(), end)
    }

    fn key(&mut self) -> Bytes {
        vec![self.pick(b"abcdefgh")].into()
    }

    fn number(&mut self, bound: u64) -> i64 {
        self.random.below(bound).cast_signed()
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize]
    }
}

fn new_user(name: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.into(), password: "secret".into(), ..Default::default() }
}
