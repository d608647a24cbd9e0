//! The way back: a real etcd starts on the directory of a member of ours, with the same flags, whenever that has
//! ended, and ours after it.

use crate::beside::Beside;
use crate::snapshot::hash;
use crate::takeover::small;
use crate::users::{self, log_in};
use crate::workload::Random;
use crate::{minor_version, start, switch, with_each_release, with_peers, with_release};
use keel_testing::calls::{call, put, put_request};
use keel_testing::cluster::{Cluster, mix_runtimes};
use keel_testing::files::{self, temp_dir};
use keel_testing::history::History;
use keel_testing::releases::RELEASES;
use keel_testing::server::Server;
use keel_testing::{assert_contains, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::path::Path;

/// How many kills each release gets, unless `KEEL_KILLS` asks for more.
const KILLS: u64 = 6;

/// Kills a member, and starts a program on its directory.
pub(crate) async fn replace(member: &mut Server, binary: &Path, extra: &[&str]) {
    switch(member, binary, extra).ready().await;
}

/// Puts keys. Returns the hash of the store then.
pub(crate) async fn write(member: &Server, count: u32) -> (u32, i64) {
    for nth in 0..count {
        put(member.endpoint(), &format!("key{}", nth % 7), "value").await;
    }
    hash(member.endpoint()).await
}

#[test]
fn three_members_change_between_etcd_and_ours_by_kills() {
    for (seed, version) in (1..).zip(RELEASES.into_iter().rev()) {
        let release = minor_version(version);
        with_release(version, async |etcd| {
            let dir = temp_dir();
            let (binaries, flags) = (vec![etcd.etcd.clone(); 3], small(release));
            let mut cluster = Cluster::start(dir.path(), &binaries, &flags).await;
            let (history, beside) =
                (History::begin(cluster.addrs(), 4), Beside::begin(cluster.addrs()).await);
            switch_by_kills(&mut cluster, &history, &etcd.etcd, release, seed).await;
            beside.finish().await;
            history.check(cluster.addr(0)).await;
            cluster.wait_until_equal().await;
        });
    }
}

/// Kills one member after the other, and starts either program in its place.
async fn switch_by_kills(
    cluster: &mut Cluster,
    history: &History,
    etcd: &Path,
    release: &str,
    seed: u64,
) {
    let kills = std::env::var("KEEL_KILLS")
        .map_or(KILLS, |kills| kills.parse().expect("KEEL_KILLS is a number"));
    let mut random = Random::new(seed);
    for kill in 0..kills + 3 {
        history.wait_for_more(30).await;
        // First all become ours, which would raise the cluster's version. At last all are etcd again.
        let is_random = (3..kills).contains(&kill);
        let nth = if is_random { random.below(3) } else { kill % 3 };
        let becomes_ours = if is_random { random.chance(50) } else { kill < 3 };
        let member = &mut cluster.members[nth as usize];
        member.kill();
        if kill % 2 == 1 {
            // More than the log keeps, so that it needs a snapshot.
            history.wait_for_more(300).await;
        }
        member.launch.binary = if becomes_ours { ours() } else { etcd.to_owned() };
        mix_runtimes([&mut member.launch].into_iter().filter(|_| becomes_ours));
        member.revive().await;
        assert_contains(&member.page("/version"), &format!("\"etcdcluster\":\"{release}.0\""));
    }
}

#[test]
fn it_opens_for_any_member_and_closes_for_good() {
    with_each_release(async |etcd, release| {
        let (dir, open) = (temp_dir(), format!("--way-back={release}"));
        let apart = format!("--wal-dir={}", dir.path().join("logs").display());
        let mut member = start("member", &ours(), dir.path(), &[&open, &apart]).await;
        assert_contains(
            &member.page("/metrics"),
            &format!("keel_way_back_open{{etcd_version=\"{release}\"}} 1"),
        );
        for binary in [etcd.etcd.clone(), ours(), ours(), etcd.etcd.clone(), ours()] {
            let written = write(&member, 10).await;
            replace(&mut member, &binary, &[&apart]).await;
            assert_eq!(hash(member.endpoint()).await, written, "{}", binary.display());
        }
        let written = write(&member, 10).await;
        replace(&mut member, &ours(), &[&apart, "--way-back=off"]).await;
        replace(&mut member, &ours(), &[&apart]).await;
        assert!(!member.page("/metrics").contains("keel_way_back_open"));
        // The cluster's version rises a moment after the start.
        member.wait_for_page("/version", "\"etcdcluster\":\"3.7.0\"").await;
        member.kill();
        switch(&mut member, &etcd.etcd, &[&apart]).refusal().await;
        let error = switch(&mut member, &ours(), &[&apart, "--way-back=3.6"]).refusal().await;
        assert_contains(&error, "the cluster runs at version 3.7");
        replace(&mut member, &ours(), &[&apart]).await;
        assert_eq!(hash(member.endpoint()).await, written);
    });
}

#[test]
fn no_etcd_executes_a_transaction_that_was_refused_for_its_range() {
    use pb::request_op::Request::{RequestPut, RequestRange};
    let future = pb::RangeRequest { key: "key".into(), revision: 999, ..Default::default() };
    let ops = [RequestPut(put_request("refused", "")), RequestRange(future)];
    let success = ops.map(|op| pb::RequestOp { request: Some(op) }).into();
    let txn = pb::TxnRequest { success, ..Default::default() };
    with_each_release(async |etcd, release| {
        let dir = temp_dir();
        let open = format!("--way-back={release}");
        let mut member = start("member", &ours(), dir.path(), &[&open]).await;
        write(&member, 3).await;
        let refused = call(member.endpoint(), &txn).await;
        assert!(refused.is_err(), "{refused:?}");
        let written = write(&member, 3).await;
        replace(&mut member, &etcd.etcd, &[]).await;
        assert_eq!(hash(member.endpoint()).await, written, "etcd {release}");
    });
}

#[test]
fn the_files_that_a_stop_names_can_be_deleted_under_etcd() {
    with_peers(async |etcd| {
        for logs in ["member/data/member/log", "apart"] {
            let dir = temp_dir();
            let logs = dir.path().join(logs);
            let apart = format!("--wal-dir={}", logs.display());
            let flags: &[&str] = if logs.ends_with("apart") { &[&apart] } else { &[] };
            let open = [flags, &["--way-back=3.7", "--log-level=warn"]].concat();
            let mut member = start("member", &ours(), dir.path(), &open).await;
            write(&member, 3).await;
            member.stop();
            let state = member.data_dir().join("member/state");
            let named =
                format!("'{}' '{1}'/*.segment '{1}'/keel.id", state.display(), logs.display());
            assert_contains(&member.log(), &named);

            replace(&mut member, &etcd.etcd, flags).await;
            files::remove_dir_all(state);
            files::remove_file(logs.join("keel.id"));
            let paths = files::list(&logs).into_iter();
            paths
                .filter(|it| it.extension() == Some("segment".as_ref()))
                .for_each(files::remove_file);
            let written = write(&member, 3).await;
            replace(&mut member, &ours(), flags).await;
            assert_eq!(hash(member.endpoint()).await, written);
        }
    });
}

#[test]
fn salvage_has_what_etcd_has_written() {
    with_peers(async |etcd| {
        let dir = temp_dir();
        let mut member = start("member", &ours(), dir.path(), &["--way-back=3.7"]).await;
        write(&member, 3).await;
        replace(&mut member, &etcd.etcd, &[]).await;
        let (_, revision) = write(&member, 3).await;
        member.stop();
        let said = member.utl().ok("snapshot salvage data saved");
        assert_contains(&said, &format!("up to revision {revision} "));
    });
}

#[test]
fn it_stays_open_through_a_repair_and_a_forced_cluster() {
    with_peers(async |etcd| {
        let dir = temp_dir();
        let mut cluster =
            Cluster::start(dir.path(), &[etcd.etcd.clone(), ours(), ours()], &[]).await;
        let member = &mut cluster.members[0];
        let written = write(member, 30).await;
        member.stop();
        damage_etcds_log(member);
        let error = switch(member, &ours(), &[]).refusal().await;
        assert_contains(&error, "--self-repair");
        replace(member, &ours(), &["--self-repair"]).await;
        let id = member.id().await;
        replace(member, &etcd.etcd, &[]).await;
        assert_eq!((member.id().await, hash(member.endpoint()).await), (id, written));

        replace(member, &ours(), &[]).await;
        let written = write(member, 5).await;
        cluster.members.truncate(1);
        let member = &mut cluster.members[0];
        replace(member, &ours(), &["--force-new-cluster"]).await;
        replace(member, &etcd.etcd, &[]).await;
        assert_eq!(write(member, 1).await.1, written.1 + 1, "it is a majority by itself");
    });
}

fn damage_etcds_log(member: &Server) {
    let log = member.launch.dir.join("data/member/wal/0000000000000000-0000000000000000.wal");
    let mut bytes = files::read(&log);
    // In the first value: no checksum covers the padding of a record.
    let value = bytes.windows(5).position(|it| it == b"value").expect("the log holds a value");
    bytes[value] ^= 1;
    files::write(&log, bytes);
}

#[test]
fn no_token_outlives_a_kill_and_either_program_goes_on_from_the_logins() {
    with_each_release(async |etcd, release| {
        let (dir, flags) = (temp_dir(), ["--bcrypt-cost=4", "--unsafe-no-fsync"]);
        let open = format!("--way-back={release}");
        let mut member = start("member", &ours(), dir.path(), &[flags[0], &open]).await;
        users::begin(member.endpoint()).await;
        for next in [ours(), etcd.etcd.clone(), ours()] {
            let token = log_in(member.endpoint(), "ann", "ann's").await;
            users::put(member.endpoint(), &token, "key").await.expect("the token is valid");
            replace(&mut member, &next, &flags).await;
            // The member has applied the old login once it has applied a new one.
            log_in(member.endpoint(), "ann", "ann's").await;
            let refusal = users::put(member.endpoint(), &token, "key").await;
            assert_contains(&format!("{refusal:?}"), "invalid auth token");
            let (secret, _) = token.split_once('.').expect("it is a simple token");
            assert!(!member.log().contains(secret), "{}", member.log());
        }
    });
}
