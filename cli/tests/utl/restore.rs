//! Restored directories start new clusters of one and of three keel members.

use crate::{fixtures, utl, utl_fails};
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, free_addr};
use keel_testing::calls::{call, put_request, retry, wait_until_equal};
use keel_testing::{block_on, skipped};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Restores a snapshot for a cluster with a number of members, and starts it.
pub(crate) async fn restored(dir: &Path, members: usize, extra: &[&str], apart: bool) -> Cluster {
    let snapshot = dir.join("s.db");
    std::fs::write(&snapshot, fixtures::snapshot()).expect("a file can be written");
    let snapshot = snapshot.display().to_string();
    restored_by(dir, &["snapshot", "restore", &snapshot], members, extra, apart).await
}

/// The same with another command that restores.
pub(crate) async fn restored_by(
    dir: &Path,
    command: &[&str],
    members: usize,
    extra: &[&str],
    apart: bool,
) -> Cluster {
    let addrs: Vec<(String, String)> = (0..members)
        .map(|_| (free_addr().expect("a free port"), free_addr().expect("a free port")))
        .collect();
    let all: Vec<String> =
        addrs.iter().zip(1..).map(|((_, peer), nth)| format!("m{nth}=http://{peer}")).collect();
    let mut launches = Vec::new();
    for ((client, peer), nth) in addrs.into_iter().zip(1..) {
        let home = dir.join(format!("m{nth}"));
        let (data, logs) = (home.join("data"), home.join("logs"));
        std::fs::create_dir_all(&home).expect("a directory can be made");
        let mut words: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
        words.push(format!("--data-dir={}", data.display()));
        words.push(format!("--name=m{nth}"));
        words.push(format!("--initial-cluster={}", all.join(",")));
        words.push(format!("--initial-advertise-peer-urls=http://{peer}"));
        words.extend(extra.iter().map(|flag| (*flag).to_owned()));
        let mut flags = Vec::new();
        if apart {
            flags.push(format!("--wal-dir={}", logs.display()));
            words.extend(flags.clone());
        }
        utl(dir, &words.iter().map(String::as_str).collect::<Vec<_>>());
        launches.push(Launch {
            name: format!("m{nth}"),
            binary: env!("CARGO_BIN_EXE_etcd").into(),
            dir: home,
            cpus: None,
            client,
            peer,
            cluster: String::new(),
            state: "new",
            extra: flags,
            under: Vec::new(),
        });
    }
    Cluster::launch(dir, launches).await.expect("all members start")
}

pub(crate) async fn hash(addr: &str) -> (u32, i64, i64) {
    let request = pb::HashKvRequest::default();
    let hash: pb::HashKvResponse = retry(addr, "/etcdserverpb.Maintenance/HashKV", &request).await;
    (hash.hash, hash.hash_revision, hash.compact_revision)
}

/// What the tool prints about a file or directory, in the same order.
pub(crate) fn hashkv(dir: &Path, path: &str) -> (u32, i64, i64) {
    let output = utl(dir, &["hashkv", path]);
    let numbers: Vec<i64> =
        output.trim().split(", ").map(|number| number.parse().expect("a number")).collect();
    (u32::try_from(numbers[0]).expect("a hash"), numbers[1], numbers[2])
}

pub(crate) async fn get(addr: &str, key: &str) -> Option<String> {
    let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let answer: pb::RangeResponse = retry(addr, "/etcdserverpb.KV/Range", &request).await;
    answer.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
}

pub(crate) fn run(test: impl AsyncFnOnce(&Path)) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    block_on(test(dir.path()));
}

#[test]
fn one_member_goes_on_from_a_snapshot() {
    run(async |dir| {
        let mut cluster = restored(dir, 1, &[], false).await;
        let addr = cluster.addrs()[0].clone();
        let before = hashkv(dir, "s.db");
        assert_eq!(hash(&addr).await, before);
        assert_eq!(get(&addr, "key1").await.as_deref(), Some("value1"));
        assert_eq!(get(&addr, "key3").await, None);
        let leases: pb::LeaseLeasesResponse =
            retry(&addr, "/etcdserverpb.Lease/LeaseLeases", &pb::LeaseLeasesRequest::default())
                .await;
        assert_eq!(leases.leases.len(), 1, "leases are kept");
        let list: pb::MemberListResponse =
            retry(&addr, "/etcdserverpb.Cluster/MemberList", &pb::MemberListRequest::default())
                .await;
        let peer = format!("http://{}", cluster.members[0].launched().peer);
        let id = keel_wire::messages::ids::member(std::slice::from_ref(&peer), "etcd-cluster");
        assert_eq!(list.members.len(), 1, "who was there before is forgotten");
        assert_eq!((list.members[0].id, &list.members[0].peer_ur_ls), (id.0, &vec![peer]));
        let put: pb::PutResponse =
            retry(&addr, "/etcdserverpb.KV/Put", &put_request("new", "one")).await;
        assert_eq!(put.header.expect("a header").revision, before.1 + 1);
        cluster.members[0].kill().expect("it runs");
        cluster.members[0].revive().await.expect("it starts again");
        assert_eq!(get(&addr, "new").await.as_deref(), Some("one"));
        let running = utl_fails(dir, &["hashkv", "m1/data", "--timeout=10ms"]);
        assert!(running.contains("stop the member first"), "{running}");
        cluster.members[0].stop().expect("it stops");
        assert_eq!(hashkv(dir, "m1/data").1, before.1 + 1, "a stopped member's directory is read");
    });
}

#[test]
fn three_members_begin_a_cluster_with_equal_states() {
    run(async |dir| {
        let mut cluster = restored(dir, 3, &["--initial-cluster-token=again"], false).await;
        let before = hashkv(dir, "s.db");
        assert_eq!(wait_until_equal(&cluster).await, before.1);
        for addr in cluster.addrs() {
            assert_eq!(hash(&addr).await, before);
        }
        let addrs = cluster.addrs();
        let _: pb::PutResponse =
            retry(&addrs[0], "/etcdserverpb.KV/Put", &put_request("new", "one")).await;
        for addr in &addrs {
            assert_eq!(get(addr, "new").await.as_deref(), Some("one"));
        }
        for member in &mut cluster.members {
            member.stop().expect("it stops");
        }
        for member in &mut cluster.members {
            member.relaunch().expect("it starts again");
        }
        for member in &mut cluster.members {
            member.ready().await.expect("it is healthy");
        }
        assert_eq!(wait_until_equal(&cluster).await, before.1 + 1);
    });
}

#[test]
fn a_raised_revision_is_never_seen_again() {
    run(async |dir| {
        let flags = ["--bump-revision=1000000", "--mark-compacted"];
        let mut cluster = restored(dir, 1, &flags, true).await;
        let addr = cluster.addrs()[0].clone();
        let raised = hashkv(dir, "s.db").1 + 1_000_000;
        let (_, revision, compacted) = hash(&addr).await;
        assert_eq!((revision, compacted), (raised, raised));
        assert_eq!(get(&addr, "key1").await.as_deref(), Some("value1"));
        let all = pb::RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            count_only: true,
            ..Default::default()
        };
        let all: pb::RangeResponse = retry(&addr, "/etcdserverpb.KV/Range", &all).await;
        assert_eq!(all.count, 40, "the mark of the raised revision is no key");
        let old =
            pb::RangeRequest { key: "key1".into(), revision: raised - 1, ..Default::default() };
        let old: Result<pb::RangeResponse, _> = call(&addr, "/etcdserverpb.KV/Range", &old).await;
        assert!(old.is_err(), "all before the raised revision is compacted");
        assert!(dir.join("m1/logs/0000000000000001.segment").exists(), "the log lies apart");
        cluster.members[0].stop().expect("it stops");
        let output = utl(dir, &["hashkv", "m1/data", "--wal-dir=m1/logs"]);
        assert!(output.ends_with(&format!(", {raised}, {raised}\n")), "{output}");
        let output = utl(dir, &["inspect", "log", "m1/logs"]);
        assert!(output.contains("publish"), "{output}");
    });
}

#[test]
fn what_root_restores_belongs_to_whoever_has_the_directory_above() {
    let dir = tempfile::TempDir::new().expect("a temporary directory");
    let home = dir.path().join("home");
    std::fs::create_dir(&home).expect("a directory can be made");
    if std::os::unix::fs::chown(&home, Some(65532), Some(65533)).is_err() {
        return skipped("only root gives directories away");
    }
    std::fs::write(dir.path().join("s.db"), fixtures::snapshot()).expect("a file can be written");
    let dirs = ["--data-dir=home/new/data", "--wal-dir=home/logs"];
    utl(dir.path(), &[&["snapshot", "restore", "s.db"], &dirs[..]].concat());
    for path in ["new", "new/data/member/state/manifest", "logs", "logs/0000000000000001.segment"] {
        let owner = std::fs::metadata(home.join(path)).expect(path);
        assert_eq!((owner.uid(), owner.gid()), (65532, 65533), "{path}");
    }
}
