//! Both servers start on a directory that keel's `etcdutl` has restored, in either order.

use crate::snapshot::hash;
use crate::{UNSYNCED, start, switch, with_each_release, with_peers};
use keel_storage::is_stand_in_file;
use keel_testing::calls::{get, put};
use keel_testing::cluster::Cluster;
use keel_testing::files::{self, temp_dir};
use keel_testing::server::{Launch, Server, alone};
use keel_testing::tool::{Tool, etcdutl};
use keel_testing::wait::TIMEOUT;
use keel_testing::{assert_contains, ours, program};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

const MARKER: &str = "member/keel.way-back";
const DATABASE: &str = "member/snap/db";

/// Saves `s.db` from a server with the key `saved`. Returns the hash of its store.
async fn save(binary: &Path, dir: &Path) -> (u32, i64) {
    let source = start("source", binary, dir, &UNSYNCED).await;
    put(source.endpoint(), "saved", "value").await;
    source.wait_for_page("/version", r#""etcdcluster":"3."#).await;
    source.ctl().in_dir(dir).ok("snapshot save s.db");
    hash(source.endpoint()).await
}

/// Restores `s.db` with a tool and more flags, for a member with its `--wal-dir`.
fn restore(tool: Tool, flags: &str, launch: &Launch) {
    files::create_dir_all(&launch.dir);
    let logs = launch.extra.iter().filter(|flag| flag.starts_with("--wal-dir"));
    tool.args("snapshot restore s.db").args(flags).args(&Vec::from_iter(logs)).ok(&[
        format!("--data-dir={}", launch.data_dir().display()),
        format!("--name={}", launch.name),
        format!("--initial-cluster={}", launch.cluster),
        format!("--initial-advertise-peer-urls={}", launch.peer_url()),
    ]);
}

/// A restored cluster of one in the directory `name`.
fn restored(binary: &Path, dir: &Path, name: &str, has_wal_dir: bool) -> Launch {
    let logs = has_wal_dir.then(|| format!("--wal-dir={}/{name}/logs", dir.display()));
    let launch = alone(binary, &dir.join(name), &[]).with_flags(logs.as_slice());
    restore(etcdutl(dir), "", &launch);
    launch
}

/// Kills a member, and starts a program with the same flags.
async fn replace(member: &mut Server, binary: &Path) {
    member.launch.binary = binary.to_owned();
    member.revive().await;
}

#[track_caller]
fn assert_is_keels_alone(member: &Server) {
    let data = member.data_dir();
    assert!(is_stand_in_file(&data.join(DATABASE)) && !data.join(MARKER).exists());
    assert!(!member.page("/metrics").contains("keel_way_back_open{"));
    assert!(!data.join("member.etcd-1").exists(), "no second copy takes space");
}

/// keel follows a killed etcd as in any migration, so that etcd can follow keel.
async fn migrates_and_rolls_back(etcd: &mut Server) {
    let binary = etcd.launch.binary.clone();
    put(etcd.endpoint(), "by-etcd", "value").await;
    replace(etcd, &ours()).await;
    put(etcd.endpoint(), "by-keel", "value").await;
    replace(etcd, &binary).await;
    for key in ["saved", "by-etcd", "by-keel"] {
        assert!(get(etcd.endpoint(), key).await.is_some(), "{key}");
    }
}

#[test]
fn etcd_starts_first_and_then_keel_migrates() {
    with_each_release(async |peers, release| {
        let dir = temp_dir();
        let saved = save(&peers.etcd, dir.path()).await;
        let launch = restored(&peers.etcd, dir.path(), "member", release == "3.6");
        let mut member = Server::launch(launch).await;
        assert_eq!(hash(member.endpoint()).await, saved, "{release}");
        migrates_and_rolls_back(&mut member).await;
    });
}

#[test]
fn each_release_starts_on_a_snapshot_of_the_newest_as_with_etcds_tool() {
    with_each_release(async |peers, release| {
        let dir = temp_dir();
        let saved = save(&ours(), dir.path()).await;
        // etcd 3.6 refuses the database of 3.7, whichever tool has restored it.
        if release != "3.6" {
            let member = Server::launch(restored(&peers.etcd, dir.path(), "member", false)).await;
            assert_eq!(hash(member.endpoint()).await, saved, "{release}");
        }
    });
}

#[test]
fn a_start_without_the_wal_dir_of_the_restore_is_no_case_for_a_repair() {
    with_peers(async |_| {
        let dir = temp_dir();
        save(&ours(), dir.path()).await;
        let mut launch = restored(&ours(), dir.path(), "member", true);
        launch.extra.retain(|flag| !flag.starts_with("--wal-dir"));
        let refusal = Server::spawn(launch).refusal().await;
        assert_contains(&refusal, "is --wal-dir right?");
        assert!(!refusal.contains("--self-repair"), "{refusal}");
    });
}

#[test]
fn keel_starts_first_and_keeps_etcd_out_unless_rollback_is_asked_for() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let saved = save(&ours(), dir.path()).await;
        for (name, has_wal_dir) in [("inside", false), ("apart", true)] {
            let launch = restored(&ours(), dir.path(), name, has_wal_dir);
            // The tools are no server, and leave the mark.
            etcdutl(&launch.dir).ok("defrag --data-dir=data");
            let mut member = Server::launch(launch).await;
            assert_eq!(hash(member.endpoint()).await, saved);
            assert_is_keels_alone(&member);
            put(member.endpoint(), "by-keel", "value").await;
            member.launch.binary = peers.etcd.clone();
            assert_contains(&member.respawn().refusal().await, "failed to open database");
            replace(&mut member, &ours()).await;
            assert!(get(member.endpoint(), "by-keel").await.is_some());
        }
        let launch = restored(&ours(), dir.path(), "asked", false);
        let mut member = Server::launch(launch.with_flags(&["--etcd-rollback=3.7"])).await;
        switch(&mut member, &ours(), &[]).ready().await;
        put(member.endpoint(), "by-keel", "value").await;
        replace(&mut member, &peers.etcd).await;
        assert!(get(member.endpoint(), "by-keel").await.is_some());
    });
}

/// The simulator cuts the power at every operation. Here a real etcd meets what a kill leaves.
#[test]
fn either_server_goes_on_after_keel_was_killed_during_its_first_start() {
    type Moment = (&'static str, fn(&Path) -> bool);
    const MOMENTS: [Moment; 4] = [
        ("begun", |data| data.join(MARKER).exists()),
        ("half-written", |data| data.join("member/state/keel.id").exists()),
        ("imported", |data| {
            fs::read_to_string(data.join(MARKER)).is_ok_and(|text| text.contains("imported"))
        }),
        ("barred", |data| is_stand_in_file(&data.join(DATABASE))),
    ];
    with_peers(async |peers| {
        let dir = temp_dir();
        let saved = save(&ours(), dir.path()).await;
        for (name, has_come) in MOMENTS {
            let mut member = Server::spawn(restored(&ours(), dir.path(), name, false));
            let (data, began) = (member.data_dir(), Instant::now());
            // A busy machine may miss a moment, and the kill then comes later.
            while !has_come(&data) && !is_stand_in_file(&data.join(DATABASE)) {
                assert!(began.elapsed() < TIMEOUT, "{name}");
                thread::sleep(Duration::from_micros(100));
            }
            member.kill();
            let copy =
                Launch { dir: dir.path().join(format!("{name}-copy")), ..member.launch.clone() };
            files::copy_dir(&data, &copy.data_dir());
            let is_barred = is_stand_in_file(&data.join(DATABASE));

            member.revive().await;
            assert_eq!(hash(member.endpoint()).await, saved, "{name}");
            assert_is_keels_alone(&member);
            member.kill();

            let mut etcd = Server::spawn(Launch { binary: peers.etcd.clone(), ..copy });
            assert_eq!(etcd.try_ready().await.is_err(), is_barred, "{name}");
            if !is_barred {
                migrates_and_rolls_back(&mut etcd).await;
            }
        }
    });
}

#[test]
fn members_that_either_tool_has_restored_for_either_server_are_one_cluster() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let (_, revision) = save(&ours(), dir.path()).await;
        let servers = [ours(), peers.etcd.clone(), peers.etcd.clone()];
        let tools = [program("etcdutl"), program("etcdutl"), peers.etcdutl.clone()];
        let mut plan = Cluster::plan(dir.path(), &servers, &[]);
        keel_load::cluster::set_initial_cluster(&mut plan);
        for (launch, tool) in plan.iter().zip(tools) {
            let bump = "--bump-revision=1000 --mark-compacted";
            restore(Tool::new(tool).in_dir(dir.path()), bump, launch);
        }
        let cluster = Cluster::launch(dir.path(), plan).await;
        assert_eq!(put(cluster.addr(1), "new", "value").await, revision + 1001);
        cluster.wait_until_equal().await;
    });
}

/// The lost member had the same ids, so nothing else would keep its log from being replayed.
#[test]
fn a_wal_dir_that_the_restore_lacked_gets_the_log_unless_it_has_an_old_one() {
    with_peers(async |peers| {
        let (dir, logs) = (temp_dir(), temp_dir());
        let flag = format!("--wal-dir={}/wal", logs.path().display());
        let saved = save(&ours(), dir.path()).await;
        let mut member = start("member", &peers.etcd, dir.path(), &[&flag]).await;
        put(member.endpoint(), "saved", "by the lost member").await;
        member.lose_data();
        restore(etcdutl(dir.path()), "", &Launch { extra: Vec::new(), ..member.launch.clone() });
        let refusal = switch(&mut member, &ours(), &[&flag]).refusal().await;
        assert_contains(&refusal, "there is a WAL in the data directory");

        files::remove_dir_all(logs.path().join("wal"));
        member.revive().await;
        assert_eq!(hash(member.endpoint()).await, saved);
        assert_is_keels_alone(&member);
    });
}
