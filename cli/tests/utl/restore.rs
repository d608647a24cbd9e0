//! Restored directories start new clusters of one and of three keel members.

use crate::{fixtures, with_dir};
use keel_load::cluster::set_initial_cluster;
use keel_testing::calls::{ask, call, get, put, range_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::etcdutl;
use keel_testing::{assert_contains, cannot_run, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Restores a snapshot for a cluster with a number of members, and starts it.
pub(crate) async fn restored(dir: &Path, members: usize, extra: &[&str], apart: bool) -> Cluster {
    let snapshot = dir.join("s.db");
    files::write(&snapshot, fixtures::snapshot());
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
    let mut plan = Cluster::plan(dir, &vec![ours(); members], &[]);
    set_initial_cluster(&mut plan);
    for launch in &mut plan {
        files::create_dir_all(&launch.dir);
        if apart {
            launch.add_flags(&[format!("--wal-dir={}", launch.dir.join("logs").display())]);
        }
        etcdutl(dir).args(command).args(extra).args(&launch.extra).ok(&[
            format!("--data-dir={}", launch.data_dir().display()),
            format!("--name={}", launch.name),
            format!("--initial-cluster={}", launch.cluster),
            format!("--initial-advertise-peer-urls={}", launch.peer_url()),
        ]);
    }
    Cluster::launch(dir, plan).await
}

pub(crate) async fn hash(addr: &str) -> (u32, i64, i64) {
    let request = pb::HashKvRequest::default();
    let hash = ask(addr, &request).await;
    (hash.hash, hash.hash_revision, hash.compact_revision)
}

/// What the tool prints about a file or directory, in the same order.
pub(crate) fn hashkv(dir: &Path, path: &str) -> (u32, i64, i64) {
    let output = etcdutl(dir).ok(&["hashkv", path]);
    let numbers: Vec<i64> = output
        .trim()
        .split(", ")
        .map(|number| number.parse().expect("the value is a number"))
        .collect();
    (u32::try_from(numbers[0]).expect("the number fits its type"), numbers[1], numbers[2])
}

#[test]
fn one_member_goes_on_from_a_snapshot() {
    with_dir(async |dir| {
        let mut cluster = restored(dir, 1, &[], false).await;
        let addr = cluster.addrs()[0].clone();
        let before = hashkv(dir, "s.db");
        assert_eq!(hash(&addr).await, before);
        assert_eq!(get(&addr, "key1").await.as_deref(), Some("value1"));
        assert_eq!(get(&addr, "key3").await, None);
        let leases = ask(&addr, &pb::LeaseLeasesRequest::default()).await;
        assert_eq!(leases.leases.len(), 1, "leases are kept");
        assert_is_the_only_member(&cluster.members[0]).await;
        assert_eq!(put(&addr, "new", "one").await, before.1 + 1);
        cluster.members[0].kill();
        cluster.members[0].revive().await;
        assert_eq!(get(&addr, "new").await.as_deref(), Some("one"));
        let running = etcdutl(dir).fails("hashkv m1/data --timeout=10ms");
        assert_contains(&running, "stop the member first");
        cluster.members[0].stop();
        assert_eq!(hashkv(dir, "m1/data").1, before.1 + 1, "a stopped member's directory is read");
    });
}

async fn assert_is_the_only_member(member: &Server) {
    let list = ask(member.endpoint(), &pb::MemberListRequest::default()).await;
    let peer = member.launch.peer_url();
    let id = keel_wire::messages::ids::member(std::slice::from_ref(&peer), "etcd-cluster");
    assert_eq!(list.members.len(), 1, "who was there before is forgotten");
    assert_eq!((list.members[0].id, &list.members[0].peer_ur_ls), (id.0, &vec![peer]));
}

#[test]
fn three_members_begin_a_cluster_with_equal_states() {
    with_dir(async |dir| {
        let mut cluster = restored(dir, 3, &["--initial-cluster-token=again"], false).await;
        let before = hashkv(dir, "s.db");
        assert_eq!(cluster.wait_until_equal().await, before.1);
        for addr in cluster.addrs() {
            assert_eq!(hash(&addr).await, before);
        }
        let addrs = cluster.addrs();
        put(&addrs[0], "new", "one").await;
        for addr in &addrs {
            assert_eq!(get(addr, "new").await.as_deref(), Some("one"));
        }
        cluster.stop();
        for member in &mut cluster.members {
            member.respawn();
        }
        cluster.ready().await;
        assert_eq!(cluster.wait_until_equal().await, before.1 + 1);
    });
}

#[test]
fn a_raised_revision_is_never_seen_again() {
    with_dir(async |dir| {
        let flags = ["--bump-revision=1000000", "--mark-compacted"];
        let mut cluster = restored(dir, 1, &flags, true).await;
        let addr = cluster.addrs()[0].clone();
        let raised = hashkv(dir, "s.db").1 + 1_000_000;
        let (_, revision, compacted) = hash(&addr).await;
        assert_eq!((revision, compacted), (raised, raised));
        assert_eq!(get(&addr, "key1").await.as_deref(), Some("value1"));
        let all = pb::RangeRequest { count_only: true, ..range_request("\0", "\0") };
        let all = ask(&addr, &all).await;
        assert_eq!(all.count, 40, "the mark of the raised revision is no key");
        let old =
            pb::RangeRequest { key: "key1".into(), revision: raised - 1, ..Default::default() };
        let old = call(&addr, &old).await;
        assert!(old.is_err(), "all before the raised revision is compacted");
        assert!(dir.join("m1/logs/0000000000000001.segment").exists(), "the log lies apart");
        cluster.members[0].stop();
        let output = etcdutl(dir).ok("hashkv m1/data --wal-dir=m1/logs");
        assert!(output.ends_with(&format!(", {raised}, {raised}\n")), "{output}");
        let output = etcdutl(dir).ok("inspect log m1/logs");
        assert_contains(&output, "publish");
    });
}

#[test]
fn what_root_restores_belongs_to_whoever_has_the_directory_above() {
    let dir = temp_dir();
    let home = dir.path().join("home");
    files::create_dir_all(&home);
    if std::os::unix::fs::chown(&home, Some(65532), Some(65533)).is_err() {
        cannot_run("only root gives directories away");
    }
    files::write(dir.path().join("s.db"), fixtures::snapshot());
    let dirs = ["--data-dir=home/new/data", "--wal-dir=home/logs"];
    etcdutl(dir.path()).ok(&[&["snapshot", "restore", "s.db"], &dirs[..]].concat());
    for path in
        ["new", "new/data/member/snap/db", "logs", "logs/0000000000000000-0000000000000000.wal"]
    {
        let owner = std::fs::metadata(home.join(path)).expect(path);
        assert_eq!((owner.uid(), owner.gid()), (65532, 65533), "{path}");
    }
}

#[test]
fn a_directory_may_have_any_bytes_in_its_name() {
    let dir = temp_dir();
    files::write(dir.path().join("s.db"), fixtures::snapshot());
    let run = |line: &[u8]| {
        let words: Vec<_> = line.split(|byte| *byte == b' ').map(OsStr::from_bytes).collect();
        etcdutl(dir.path()).ok(&words)
    };
    run(b"snapshot restore s.db --data-dir=f\xfcr --wal-dir l\xf6g");
    run(b"defrag --data-dir=f\xfcr");
    run(b"inspect state f\xfcr --wal-dir=l\xf6g");
    run(b"backup --data-dir=f\xfcr --wal-dir=l\xf6g --backup-dir=b\xe4ckup");
    run(b"snapshot salvage f\xfcr s\xe4ved --wal-dir=l\xf6g");
    for name in [&b"f\xfcr"[..], b"l\xf6g", b"b\xe4ckup", b"s\xe4ved"] {
        assert!(dir.path().join(OsStr::from_bytes(name)).exists(), "{}", name.escape_ascii());
    }
    assert_eq!(run(b"hashkv s\xe4ved"), run(b"hashkv s.db"));
}
