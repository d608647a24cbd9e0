//! A cluster is archived while it runs, and comes back from that at any moment.

use crate::faulty_proxy::FaultyProxy;
use crate::restore::{hash, hashkv, restored_by};
use crate::with_dir;
use keel_core::archive::{CheckpointFolder, RunName};
use keel_testing::calls::{DURING_ELECTION, ask, get, put, put_despite};
use keel_testing::cluster::Cluster;
use keel_testing::minio::{BUCKET, Minio};
use keel_testing::server::Server;
use keel_testing::tool::{Tool, UNTIL_ARCHIVED, etcdutl};
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, files, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The URL of the archive in a test's directory.
pub(crate) fn archive_url(dir: &Path) -> String {
    format!("file://{}/archive", dir.display())
}

pub(crate) async fn archived_cluster(dir: &Path, members: usize) -> Cluster {
    let flags = [&format!("--archive-url={}", archive_url(dir)), "--archive-interval=1s"];
    Cluster::start(&dir.join("old"), &vec![ours(); members], &flags).await
}

/// Members that archive in a store. They have no other variables, so they look for credentials nowhere else.
pub(crate) async fn cluster_with_store(
    dir: &Path,
    members: usize,
    url: &str,
    variables: &[(&str, String)],
) -> Cluster {
    let flags = [&format!("--archive-url={url}"), "--archive-interval=1s"];
    let variables: Vec<_> =
        variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let plan = Cluster::plan(dir, &vec![ours(); members], &flags).into_iter();
    let plan = plan.map(|launch| launch.wrapped_in(&["env", "-i"]).wrapped_in(&variables));
    Cluster::launch(dir, plan.collect()).await
}

/// Waits until the archive holds a revision.
#[track_caller]
pub(crate) fn wait_for_revision(dir: &Path, revision: i64, flags: &[&str]) {
    let (revision, url) = (format!("--revision={revision}"), archive_url(dir));
    etcdutl(dir)
        .args(&["archive", "restore", &url, "--data-dir=probe", &revision])
        .retry(flags, UNTIL_ARCHIVED);
    files::remove_dir_all(dir.join("probe"));
}

/// Checks that `verify` finds no damage.
#[track_caller]
pub(crate) fn assert_intact(utl: &Tool, url: &str) {
    let verified = utl.ok(&["archive", "verify", url]);
    assert!(verified.starts_with("intact: "), "expected an intact archive: {verified}");
}

#[test]
fn a_lost_cluster_comes_back_from_its_archive() {
    with_dir(async |dir| {
        let mut cluster = archived_cluster(dir, 3).await;
        let last = write_under_changing_leaders(&mut cluster).await;
        wait_for_revision(dir, last, &[]);
        assert_eq!(cluster.wait_until_equal().await, last);
        let before = hash(cluster.addr(0)).await;
        for member in &mut cluster.members {
            member.kill();
        }
        files::remove_dir_all(dir.join("old"));

        let (url, revision) = (archive_url(dir), format!("--revision={last}"));
        let command = ["archive", "restore", url.as_str(), revision.as_str()];
        let cluster = restored_by(dir, &command, 3, &[], false).await;
        assert_eq!(cluster.wait_until_equal().await, last);
        for addr in cluster.addrs() {
            assert_eq!(hash(&addr).await, before);
        }
        assert_eq!(get(cluster.addr(0), "2/19").await.as_deref(), Some("value"));
        assert_intact(&etcdutl(dir), &url);
    });
}

/// Writes in three rounds, between which the leader is killed. Returns the last revision.
async fn write_under_changing_leaders(cluster: &mut Cluster) -> i64 {
    let mut last = 0;
    for round in 0..3 {
        let writes = cluster.leader().await;
        let others = cluster.members[(writes + 1) % 3].endpoint().to_owned();
        for key in 0..20 {
            last = put_despite(DURING_ELECTION, &others, &format!("{round}/{key}"), "value").await;
        }
        // The next leader goes on with the archive where this one ends, at any point.
        if round < 2 {
            cluster.members[writes].kill();
            cluster.members[writes].revive().await;
        }
    }
    last
}

#[test]
fn a_leader_that_stops_right_after_a_handover_archives_the_last_writes() {
    with_dir(async |dir| {
        let mut cluster = archived_cluster(dir, 3).await;
        wait_for_revision(dir, 1, &[]);
        let next = (cluster.leader().await + 1) % 3;
        cluster.move_leader(next).await;
        let last = put(cluster.addr(next), "key", "value").await;
        for other in [next + 1, next + 2] {
            cluster.members[other % 3].kill();
        }
        cluster.members[next].stop();
        let revision = format!("--revision={last}");
        etcdutl(dir).ok(&[
            "archive",
            "restore",
            &archive_url(dir),
            "--data-dir=restored",
            &revision,
        ]);
    });
}

/// The archive has a checkpoint with `a` and `b` that ends with a SHA-256, then a put of `c` and the
/// deletion of `a`.
#[test]
fn an_archive_of_format_1_stays_readable() {
    with_dir(async |dir| {
        unpack("archive-1.tar.gz", dir);
        let url = archive_url(dir);
        assert_intact(&etcdutl(dir), &url);
        let cluster = restored_by(dir, &["archive", "restore", &url], 1, &[], false).await;
        for (key, value) in [("a", None), ("b", Some("2")), ("c", Some("3"))] {
            assert_eq!(get(cluster.addr(0), key).await.as_deref(), value, "{key}");
        }
    });
}

#[test]
fn the_archive_of_a_released_version_is_restored_whole() {
    for (commit, hash_and_revision) in [
        ("9bed8332", "2418371722, 184, "),
        ("1740ecb3", "3664798624, 163, "),
        ("56a971e3", "1739195543, 189, "),
        ("dafef186", "3682279025, 203, "),
        ("2d497166", "338403059, 203, "),
        ("194aa541", "4140529748, 203, "),
    ] {
        with_dir(async |dir| {
            unpack(&format!("archive-{commit}.tar.gz"), dir);
            assert_intact(&etcdutl(dir), &archive_url(dir));
            etcdutl(dir).ok(&["archive", "restore", &archive_url(dir), "--data-dir=restored"]);
            let output = etcdutl(dir).ok("hashkv restored");
            assert!(output.starts_with(hash_and_revision), "{commit}: {output}");
        });
    }
}

pub(crate) fn unpack(name: &str, dir: &Path) {
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/utl").join(name);
    Tool::new("tar").in_dir(dir).args("--extract --gzip --file").ok(&[packed]);
}

/// The objects of an archive, in order.
pub(crate) fn objects(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.join("archive")];
    while let Some(next) = dirs.pop() {
        // A running server creates and deletes folders.
        for entry in fs::read_dir(next).into_iter().flatten() {
            let path = entry.expect("the directory can be listed").path();
            match path.is_dir() {
                true => dirs.push(path),
                false => found.push(path),
            }
        }
    }
    found.sort();
    found
}

/// Those with log entries.
pub(crate) fn runs(dir: &Path) -> Vec<PathBuf> {
    let is_run = |path: &PathBuf| path.parent().is_some_and(|folder| folder.ends_with("log"));
    objects(dir).into_iter().filter(is_run).collect()
}

pub(crate) fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).expect("an object has a name")
}

/// Changes a bit of a file.
pub(crate) fn flip(path: &Path) {
    let mut bytes = files::read(path);
    *bytes.last_mut().expect("the file is not empty") ^= 1;
    files::write(path, bytes);
}

/// What `verify` finds in a damaged archive.
pub(crate) fn damage(dir: &Path, url: &str) -> String {
    let out = etcdutl(dir).run(&["archive", "verify", url]);
    assert_eq!(out.status.code(), Some(1), "{out:?}");
    out.stdout
}

#[test]
fn each_moment_can_be_read_and_damage_is_named() {
    with_dir(async |dir| {
        let mut cluster = archived_cluster(dir, 1).await;
        let addr = cluster.addrs()[0].clone();
        let first = put(&addr, "key", "first").await;
        wait_for_revision(dir, first, &[]);
        let between = time_between_entries().await;
        let second = put(&addr, "key", "second").await;
        wait_for_revision(dir, second, &[]);
        let delete = pb::DeleteRangeRequest { key: "key".into(), ..Default::default() };
        ask(&addr, &delete).await;
        let last = put(&addr, "last", "one").await;
        // What was written last is archived before the member has stopped.
        cluster.members[0].stop();

        read_the_past(dir, &format!("--at={between}"));
        a_damaged_checkpoint_is_named(dir);
        a_missing_run_is_named(dir);
        let advice = a_damaged_last_run_is_named(dir, last);
        prune_keeps_what_is_needed(dir, &advice);
    });
}

/// Entries have the time at which they are written, in milliseconds.
async fn time_between_entries() -> jiff::Timestamp {
    tokio::time::sleep(Duration::from_millis(5)).await;
    let between = SystemTime::UNIX_EPOCH.elapsed().expect("the clock is past 1970");
    let between = jiff::Timestamp::from_millisecond(between.as_millis() as i64)
        .expect("the clock has a valid time");
    tokio::time::sleep(Duration::from_millis(5)).await;
    between
}

/// `at` is the flag for a time between the first put and the second.
fn read_the_past(dir: &Path, at: &str) {
    let url = archive_url(dir);
    let history = etcdutl(dir).ok(&["inspect", "history", &url, "key"]);
    let changes: Vec<&str> = history.lines().skip(1).map(|line| line.trim_end()).collect();
    assert!(
        matches!(changes[..], [one, two, three] if one.ends_with("\"first\"")
                && two.ends_with("\"second\"") && three.ends_with("deleted")),
        "{history}"
    );
    let before = etcdutl(dir).ok(&["inspect", "history", &url, "key", at]);
    assert_eq!(before.lines().count(), 2, "{before}");
    let diff = etcdutl(dir).ok(&["inspect", "diff", &url, at]);
    assert!(diff.contains("- \"key\" = \"first\"") && diff.contains("+ \"last\""), "{diff}");
    let keys = etcdutl(dir).ok(&["inspect", "keys", &url, at, "-w", "json"]);
    assert_contains(&keys, "\"revision\":2");
    etcdutl(dir).ok(&["archive", "restore", &url, "--data-dir=then", at]);
    assert_contains(&etcdutl(dir).ok("hashkv then"), ", 2, ");
    let early = etcdutl(dir).fails(&["archive", "restore", &url, "--at=2001-01-01T00:00:00Z"]);
    assert_contains(&early, "does not reach back to 2001-01-01T00:00:00Z");
}

pub(crate) fn first_piece(dir: &Path) -> PathBuf {
    let piece = objects(dir).into_iter().find(|path| path.ends_with("state-00000000"));
    piece.expect("the archive has a checkpoint")
}

fn a_damaged_checkpoint_is_named(dir: &Path) {
    let (url, piece) = (archive_url(dir), first_piece(dir));
    let restore = ["archive", "restore", &url, "--data-dir=now"];
    flip(&piece);
    assert_contains(&damage(dir, &url), "state-00000000 is damaged: its checksum is wrong");
    let refused = etcdutl(dir).fails(&restore);
    assert!(refused.contains("state-00000000 is damaged") && !dir.join("now").exists());
    flip(&piece);
}

fn a_missing_run_is_named(dir: &Path) {
    let url = archive_url(dir);
    let restore = ["archive", "restore", &url, "--data-dir=now"];
    let all = runs(dir);
    let missing = &all[all.len() - 2];
    let aside = dir.join("aside");
    files::rename(missing, &aside);
    let error = damage(dir, &url);
    assert_contains(&error, " lacks the entries ");
    let refused = etcdutl(dir).fails(&restore);
    assert_contains(&refused, " are missing; the nearest intact recovery point is ");
    files::rename(&aside, missing);
}

/// Leaves the damage. Returns the flag for the nearest intact recovery point.
fn a_damaged_last_run_is_named(dir: &Path, last: i64) -> String {
    let (url, all) = (archive_url(dir), runs(dir));
    let restore = ["archive", "restore", &url, "--data-dir=now"];
    let damaged = all.last().expect("the archive has runs");
    flip(damaged);
    let name = name_of(damaged);
    let error = damage(dir, &url);
    assert_contains(&error, name);
    let refused = etcdutl(dir).fails(&restore);
    assert_contains(&refused, name);
    let advice = refused.trim().rsplit("use ").next().expect("the error advises a flag").to_owned();
    assert!(advice < format!("--revision={last}"), "{refused}");
    etcdutl(dir).ok(&["archive", "restore", &url, "--data-dir=now", &advice]);
    advice
}

/// The only checkpoint stays, and what follows it. Whether a run ends before it depends on how
/// soon the first put came.
fn prune_keeps_what_is_needed(dir: &Path, advice: &str) {
    let (url, all, piece) = (archive_url(dir), runs(dir), first_piece(dir));
    let checkpoint = piece.parent().and_then(|folder| CheckpointFolder::parse(name_of(folder)));
    let covered = checkpoint.expect("a piece is in a checkpoint's folder").index;
    let follows = |run: &&PathBuf| {
        RunName::parse(name_of(run)).expect("the object has the name of a run").last > covered
    };
    let kept: Vec<PathBuf> = all.iter().filter(follows).cloned().collect();
    let pruned = etcdutl(dir).ok(&["archive", "prune", &url, "--retention=0s", "--force"]);
    assert_eq!(pruned, format!("deleted objects: {}\n", all.len() - kept.len()));
    assert_eq!(runs(dir), kept);
    etcdutl(dir).ok(&["archive", "restore", &url, "--data-dir=pruned", advice]);
}

#[test]
fn an_archive_in_an_object_store_lacks_nothing_after_its_faults() {
    let minio = Minio::start();
    let [(_, endpoint), (_, authority), user, password] = minio.variables();
    let proxy = FaultyProxy::start(endpoint.trim_start_matches("https://"), &authority);
    // The servers know the store as the proxy.
    let variables = [
        ("AWS_ENDPOINT", format!("http://{}", proxy.address)),
        ("AWS_ALLOW_HTTP", String::from("true")),
        ("AWS_TIMEOUT", String::from("1s")),
        user,
        password,
    ];
    let url = format!("s3://{BUCKET}/archive");
    with_dir(async |dir| {
        let mut cluster = cluster_with_store(dir, 3, &url, &variables).await;
        let last = write_during_faults(&mut cluster, &proxy).await;
        // Tools ask the store itself.
        let tool = etcdutl(dir).env_clear().envs(&minio.variables());
        tool.retry(
            &format!("archive restore {url} --data-dir=new --revision={last}"),
            UNTIL_ARCHIVED,
        );
        assert_eq!(cluster.wait_until_equal().await, last);
        let (hash, ..) = hash(cluster.addr(0)).await;
        assert!(etcdutl(dir).ok("hashkv new").starts_with(&format!("{hash}, {last}, ")));
        assert_intact(&tool, &url);
        let status = tool.ok(&["archive", "status", &url, "-w", "json"]);
        let status: serde_json::Value = serde_json::from_str(&status).expect("the output is JSON");
        let lines = status["clusters"][0]["lines"].as_array().expect("the status lists lines");
        assert_eq!(lines.len(), 1, "each leader goes on where the last one ended: {status}");
    });
}

/// Writes while the store works and fails in turn, and kills a leader. Returns the last revision.
async fn write_during_faults(cluster: &mut Cluster, proxy: &FaultyProxy) -> i64 {
    let mut last = 0;
    for round in 0..4 {
        proxy.set_failing(round % 2 == 1);
        let writes = cluster.leader().await;
        let other = cluster.members[(writes + 1) % 3].endpoint().to_owned();
        let begun = Instant::now();
        // Longer than the interval, so that each round archives something, or fails to.
        for key in 0..=u64::MAX {
            last = put_despite(DURING_ELECTION, &other, &format!("{round}/{key}"), "value").await;
            if begun.elapsed() > Duration::from_millis(1500) {
                break;
            }
        }
        if round == 1 {
            cluster.members[writes].kill();
            cluster.members[writes].revive().await;
        }
    }
    proxy.set_failing(false);
    last
}

#[test]
fn what_is_left_when_all_members_die_under_load_was_committed() {
    with_dir(async |dir| all_members_die_under_load(dir, &archive_url(dir), &[]).await);
    let minio = Minio::start();
    let url = format!("s3://{BUCKET}/archive");
    with_dir(async |dir| all_members_die_under_load(dir, &url, &minio.variables()).await);
}

async fn all_members_die_under_load(dir: &Path, url: &str, variables: &[(&str, String)]) {
    let mut cluster = cluster_with_store(&dir.join("old"), 3, url, variables).await;
    let restore = etcdutl(dir).env_clear().envs(variables).args(&["archive", "restore", url]);
    let wait_for = async |revision: i64| {
        let probe = format!("--data-dir=probe --revision={revision}");
        // The tool runs in the background, so that the load goes on.
        let attempt =
            async || such_that(restore.spawn(&probe).ended().await, |it| it.status.success());
        until(&format!("the archive has revision {revision}"), attempt).await;
        files::remove_dir_all(dir.join("probe"));
    };
    // No moment before the first checkpoint can be restored, so the load must not come before it.
    wait_for(1).await;
    let addrs = cluster.addrs();
    let write = async |addr: &str| {
        for key in 0..=u64::MAX {
            put(addr, &format!("{addr}/{key}"), "value").await;
        }
    };
    let load = async { tokio::join!(write(&addrs[0]), write(&addrs[1]), write(&addrs[2])) };
    let death = async {
        wait_for(300).await;
        cluster.members.iter_mut().for_each(Server::kill);
    };
    tokio::select! {
        _ = load => unreachable!("it has no end"),
        () = death => {}
    }
    files::rename(dir.join("old"), dir.join("lost"));
    restore.ok("--data-dir=new");
    let (hash, revision, _) = hashkv(dir, "new");
    assert!(revision >= 300, "the archive has lost revisions after {revision}");

    // The old members are the witnesses of what was committed.
    files::rename(dir.join("lost"), dir.join("old"));
    for member in &mut cluster.members {
        member.respawn();
    }
    cluster.ready().await;
    put(&addrs[0], "after", "value").await;
    assert_eq!(ask(&addrs[0], &pb::HashKvRequest { revision }).await.hash, hash);
}
