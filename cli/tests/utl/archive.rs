//! A cluster is archived while it runs, and comes back from that at any moment.

use crate::faulty_proxy::FaultyProxy;
use crate::restore::{get, hash, hashkv, restored_by, run};
use crate::{utl, utl_fails};
use keel_core::archive::{CheckpointFolder, RunName};
use keel_load::cluster::{Cluster, leader};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, call, put_request, retry, wait_until_equal};
use keel_testing::members::member_id;
use keel_testing::minio::{BUCKET, Minio};
use keel_testing::ours;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

/// The URL of the archive in a test's directory.
pub(crate) fn url(dir: &Path) -> String {
    format!("file://{}/archive", dir.display())
}

pub(crate) async fn archived_cluster(dir: &Path, members: usize) -> Cluster {
    let flags = [format!("--archive-url={}", url(dir)), String::from("--archive-interval=1s")];
    let started = Cluster::start(&dir.join("old"), &vec![ours(); members], None, &flags).await;
    started.expect("all members start")
}

pub(crate) async fn put(addr: &str, key: &str, value: &str) -> i64 {
    let put: pb::PutResponse = retry(addr, "/etcdserverpb.KV/Put", &put_request(key, value)).await;
    put.header.expect("a header").revision
}

/// Waits until the archive holds a revision.
pub(crate) async fn wait_for_revision(dir: &Path, revision: i64) {
    let begun = Instant::now();
    let (revision, url) = (format!("--revision={revision}"), url(dir));
    let probe = ["archive", "restore", &url, "--data-dir=probe", &revision];
    while !crate::output(dir, &probe).status.success() {
        assert!(begun.elapsed() < TIMEOUT, "the archive has no {revision}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    fs::remove_dir_all(dir.join("probe")).expect("it was just made");
}

#[test]
fn a_lost_cluster_comes_back_from_its_archive() {
    run(async |dir| {
        let mut cluster = archived_cluster(dir, 3).await;
        let mut last = 0;
        for round in 0..3 {
            let writes = leader(&cluster).await.expect("there is a leader");
            let others = cluster.members[(writes + 1) % 3].addr.clone();
            for key in 0..20 {
                last = put(&others, &format!("{round}/{key}"), "value").await;
            }
            // The next leader goes on with the archive where this one ends, at any point.
            if round < 2 {
                cluster.members[writes].kill().expect("it runs");
                cluster.members[writes].revive().await.expect("it starts again");
            }
        }
        wait_for_revision(dir, last).await;
        assert_eq!(wait_until_equal(&cluster).await, last);
        let before = hash(&cluster.addrs()[0]).await;
        for member in &mut cluster.members {
            member.kill().expect("it runs");
        }
        fs::remove_dir_all(dir.join("old")).expect("it is lost");

        let (url, revision) = (url(dir), format!("--revision={last}"));
        let command = ["archive", "restore", url.as_str(), revision.as_str()];
        let cluster = restored_by(dir, &command, 3, &[], false).await;
        assert_eq!(wait_until_equal(&cluster).await, last);
        for addr in cluster.addrs() {
            assert_eq!(hash(&addr).await, before);
        }
        assert_eq!(get(&cluster.addrs()[0], "2/19").await.as_deref(), Some("value"));
        let output = utl(dir, &["archive", "verify", &url]);
        assert!(output.starts_with("intact: "), "{output}");
    });
}

#[test]
fn a_leader_that_stops_right_after_a_handover_archives_the_last_writes() {
    run(async |dir| {
        let mut cluster = archived_cluster(dir, 3).await;
        wait_for_revision(dir, 1).await;
        let next = (leader(&cluster).await.expect("there is a leader") + 1) % 3;
        let request = pb::MoveLeaderRequest { target_id: member_id(&cluster.members[next]).await };
        let (addrs, begun) = (cluster.addrs(), Instant::now());
        loop {
            let present = leader(&cluster).await.expect("there is a leader");
            if present == next {
                break;
            }
            assert!(begun.elapsed() < TIMEOUT, "the leadership does not move");
            let _: Result<pb::MoveLeaderResponse, _> =
                call(&addrs[present], "/etcdserverpb.Maintenance/MoveLeader", &request).await;
        }
        let last = put(&addrs[next], "key", "value").await;
        for other in [next + 1, next + 2] {
            cluster.members[other % 3].kill().expect("it runs");
        }
        cluster.members[next].stop().expect("it stops");
        let revision = format!("--revision={last}");
        utl(dir, &["archive", "restore", &url(dir), "--data-dir=restored", &revision]);
    });
}

/// The archive has a checkpoint with `a` and `b` that ends with a SHA-256, then a put of `c` and the
/// deletion of `a`.
#[test]
fn an_archive_of_format_1_stays_readable() {
    run(async |dir| {
        unpack("archive-1.tar.gz", dir);
        let url = url(dir);
        let output = utl(dir, &["archive", "verify", &url]);
        assert!(output.starts_with("intact: "), "{output}");
        let cluster = restored_by(dir, &["archive", "restore", &url], 1, &[], false).await;
        for (key, value) in [("a", None), ("b", Some("2")), ("c", Some("3"))] {
            assert_eq!(get(&cluster.addrs()[0], key).await.as_deref(), value, "{key}");
        }
    });
}

#[test]
fn the_archive_of_a_released_version_is_restored_whole() {
    for (commit, hash_and_revision) in
        [("9bed8332", "2418371722, 184, "), ("1740ecb3", "3664798624, 163, ")]
    {
        run(async |dir| {
            unpack(&format!("archive-{commit}.tar.gz"), dir);
            let output = utl(dir, &["archive", "verify", &url(dir)]);
            assert!(output.starts_with("intact: "), "{output}");
            utl(dir, &["archive", "restore", &url(dir), "--data-dir=restored"]);
            let output = utl(dir, &["hashkv", "restored"]);
            assert!(output.starts_with(hash_and_revision), "{commit}: {output}");
        });
    }
}

fn unpack(name: &str, dir: &Path) {
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/utl").join(name);
    let mut tar = Command::new("tar");
    let unpacked =
        tar.args(["--extract", "--gzip", "--file"]).arg(packed).current_dir(dir).status();
    assert!(unpacked.expect("tar can be run").success());
}

/// The objects of an archive, in order.
pub(crate) fn objects(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.join("archive")];
    while let Some(next) = dirs.pop() {
        // A running server creates and deletes folders.
        for entry in fs::read_dir(next).into_iter().flatten() {
            let path = entry.expect("an entry").path();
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
    let mut bytes = fs::read(path).expect("it can be read");
    *bytes.last_mut().expect("it is not empty") ^= 1;
    fs::write(path, bytes).expect("it can be written");
}

/// What `verify` finds in a damaged archive.
pub(crate) fn damage(dir: &Path, url: &str) -> String {
    let out = crate::output(dir, &["archive", "verify", url]);
    assert_eq!(out.status.code(), Some(1));
    String::from_utf8_lossy(&out.stdout).into_owned()
}

#[test]
fn each_moment_can_be_read_and_damage_is_named() {
    run(async |dir| {
        let mut cluster = archived_cluster(dir, 1).await;
        let (addr, url) = (cluster.addrs()[0].clone(), url(dir));
        let first = put(&addr, "key", "first").await;
        wait_for_revision(dir, first).await;
        // Entries have the time at which they are written, in milliseconds.
        tokio::time::sleep(Duration::from_millis(5)).await;
        let between = SystemTime::UNIX_EPOCH.elapsed().expect("it is later than 1970");
        let between =
            jiff::Timestamp::from_millisecond(between.as_millis() as i64).expect("a time");
        tokio::time::sleep(Duration::from_millis(5)).await;
        let second = put(&addr, "key", "second").await;
        wait_for_revision(dir, second).await;
        let delete = pb::DeleteRangeRequest { key: "key".into(), ..Default::default() };
        let _: pb::DeleteRangeResponse =
            retry(&addr, "/etcdserverpb.KV/DeleteRange", &delete).await;
        let last = put(&addr, "last", "one").await;
        // What was written last is archived before the member has stopped.
        cluster.members[0].stop().expect("it stops");

        let at = format!("--at={between}");
        let history = utl(dir, &["inspect", "history", &url, "key"]);
        let changes: Vec<&str> = history.lines().skip(1).map(|line| line.trim_end()).collect();
        assert!(
            matches!(changes[..], [one, two, three] if one.ends_with("\"first\"")
                && two.ends_with("\"second\"") && three.ends_with("deleted")),
            "{history}"
        );
        let before = utl(dir, &["inspect", "history", &url, "key", &at]);
        assert_eq!(before.lines().count(), 2, "{before}");
        let diff = utl(dir, &["inspect", "diff", &url, &at]);
        assert!(diff.contains("- \"key\" = \"first\"") && diff.contains("+ \"last\""), "{diff}");
        let keys = utl(dir, &["inspect", "keys", &url, &at, "-w", "json"]);
        assert!(keys.contains("\"revision\":2"), "{keys}");
        utl(dir, &["archive", "restore", &url, "--data-dir=then", &at]);
        assert!(utl(dir, &["hashkv", "then"]).contains(", 2, "));
        let early = utl_fails(dir, &["archive", "restore", &url, "--at=2001-01-01T00:00:00Z"]);
        assert!(early.contains("does not reach back to 2001-01-01T00:00:00Z"), "{early}");

        let restore = ["archive", "restore", url.as_str(), "--data-dir=now"];
        let piece = objects(dir).into_iter().find(|path| path.ends_with("state-00000000"));
        let piece = piece.expect("the archive has a checkpoint");
        flip(&piece);
        assert!(damage(dir, &url).contains("state-00000000 is damaged: its checksum is wrong"));
        let refused = utl_fails(dir, &restore);
        assert!(refused.contains("state-00000000 is damaged") && !dir.join("now").exists());
        flip(&piece);

        let all = runs(dir);
        let missing = &all[all.len() - 2];
        let aside = dir.join("aside");
        fs::rename(missing, &aside).expect("there is room");
        let error = damage(dir, &url);
        assert!(error.contains(" lacks the entries "), "{error}");
        let refused = utl_fails(dir, &restore);
        assert!(
            refused.contains(" are missing; the nearest intact recovery point is "),
            "{refused}"
        );
        fs::rename(&aside, missing).expect("there is room");

        let damaged = all.last().expect("the archive has runs");
        flip(damaged);
        let name = name_of(damaged);
        let error = damage(dir, &url);
        assert!(error.contains(name), "{error}");
        let refused = utl_fails(dir, &restore);
        assert!(refused.contains(name), "{refused}");
        let advice = refused.trim().rsplit("use ").next().expect("a flag").to_owned();
        assert!(advice < format!("--revision={last}"), "{refused}");
        utl(dir, &["archive", "restore", &url, "--data-dir=now", &advice]);
        // The only checkpoint stays, and what follows it. Whether a run ends before it depends on how
        // soon the first put came.
        let checkpoint = piece.parent().and_then(|folder| CheckpointFolder::parse(name_of(folder)));
        let covered = checkpoint.expect("a piece is in a checkpoint's folder").index;
        let follows = |run: &&PathBuf| RunName::parse(name_of(run)).expect("a run").last > covered;
        let kept: Vec<PathBuf> = all.iter().filter(follows).cloned().collect();
        let pruned = utl(dir, &["archive", "prune", &url, "--retention=0s", "--force"]);
        assert_eq!(pruned, format!("deleted objects: {}\n", all.len() - kept.len()));
        assert_eq!(runs(dir), kept);
        utl(dir, &["archive", "restore", &url, "--data-dir=pruned", &advice]);
    });
}

#[test]
fn an_archive_in_an_object_store_lacks_nothing_after_its_faults() {
    let Some(minio) = Minio::start() else { return };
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
    // Tools ask the store itself.
    let tool = |dir: &Path, words: &[&str]| {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
        tool.args(words).current_dir(dir).env_clear().envs(minio.variables());
        tool.output().expect("our own tool can be run")
    };
    run(async |dir| {
        let flags = [format!("--archive-url={url}"), String::from("--archive-interval=1s")];
        let mut cluster = launch_with_variables(dir, &flags, &variables).await;
        let mut last = 0;
        for round in 0..4 {
            proxy.set_failing(round % 2 == 1);
            let writes = leader(&cluster).await.expect("there is a leader");
            let other = cluster.members[(writes + 1) % 3].addr.clone();
            let begun = Instant::now();
            // Longer than the interval, so that each round archives something, or fails to.
            for key in 0.. {
                last = put(&other, &format!("{round}/{key}"), "value").await;
                if begun.elapsed() > Duration::from_millis(1500) {
                    break;
                }
            }
            if round == 1 {
                cluster.members[writes].kill().expect("it runs");
                cluster.members[writes].revive().await.expect("it starts again");
            }
        }
        proxy.set_failing(false);
        let begun = Instant::now();
        let revision = format!("--revision={last}");
        let restore = ["archive", "restore", &url, "--data-dir=new", &revision];
        while !tool(dir, &restore).status.success() {
            assert!(begun.elapsed() < TIMEOUT, "the archive does not catch up");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        assert_eq!(wait_until_equal(&cluster).await, last);
        let (hash, ..) = hash(&cluster.addrs()[0]).await;
        assert!(utl(dir, &["hashkv", "new"]).starts_with(&format!("{hash}, {last}, ")));
        let verified = tool(dir, &["archive", "verify", &url]);
        let stdout = String::from_utf8_lossy(&verified.stdout);
        assert!(stdout.starts_with("intact: "), "{stdout}");
        let status = tool(dir, &["archive", "status", &url, "-w", "json"]);
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).expect("JSON");
        let lines = status["clusters"][0]["lines"].as_array().expect("a list");
        assert_eq!(lines.len(), 1, "each leader goes on where the last one ended: {status}");
    });
}

#[test]
fn what_is_left_when_all_members_die_under_load_was_committed() {
    run(async |dir| all_members_die_under_load(dir, &url(dir), &[]).await);
    let Some(minio) = Minio::start() else { return };
    let url = format!("s3://{BUCKET}/archive");
    run(async |dir| all_members_die_under_load(dir, &url, &minio.variables()).await);
}

async fn all_members_die_under_load(dir: &Path, url: &str, variables: &[(&str, String)]) {
    let flags = [format!("--archive-url={url}"), String::from("--archive-interval=1s")];
    let mut cluster = launch_with_variables(&dir.join("old"), &flags, variables).await;
    let restore = |words: &[&str]| {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
        tool.args(["archive", "restore", url]).args(words).current_dir(dir);
        tool.env_clear().envs(variables.iter().cloned());
        tokio::task::spawn_blocking(move || tool.output().expect("our own tool can be run"))
    };
    let wait_for = async |revision: i64| {
        let (begun, revision) = (Instant::now(), format!("--revision={revision}"));
        loop {
            let probed = restore(&["--data-dir=probe", &revision]).await.expect("it ends");
            if probed.status.success() {
                return fs::remove_dir_all(dir.join("probe")).expect("it was just made");
            }
            assert!(begun.elapsed() < TIMEOUT, "{}", String::from_utf8_lossy(&probed.stderr));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // No moment before the first checkpoint can be restored, so the load must not come before it.
    wait_for(1).await;
    let addrs = cluster.addrs();
    let write = async |addr: &str| {
        for key in 0.. {
            put(addr, &format!("{addr}/{key}"), "value").await;
        }
    };
    let load = async { tokio::join!(write(&addrs[0]), write(&addrs[1]), write(&addrs[2])) };
    let death = async {
        wait_for(300).await;
        cluster.members.iter_mut().for_each(|member| member.kill().expect("it runs"));
    };
    tokio::select! {
        _ = load => unreachable!("it has no end"),
        () = death => {}
    }
    fs::rename(dir.join("old"), dir.join("lost")).expect("it is there");
    let restored = restore(&["--data-dir=new"]).await.expect("it ends");
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let (hash, revision, _) = hashkv(dir, "new");
    assert!(revision >= 300, "the archive has lost revisions after {revision}");

    // The old members are the witnesses of what was committed.
    fs::rename(dir.join("lost"), dir.join("old")).expect("it is there");
    cluster.members.iter_mut().for_each(|member| member.relaunch().expect("it starts again"));
    put(&addrs[0], "after", "value").await;
    let (path, request) = ("/etcdserverpb.Maintenance/HashKV", pb::HashKvRequest { revision });
    assert_eq!(retry::<pb::HashKvResponse>(&addrs[0], path, &request).await.hash, hash);
}

/// Three members that have no other variables.
async fn launch_with_variables(
    dir: &Path,
    flags: &[String],
    variables: &[(&str, String)],
) -> Cluster {
    let mut launches =
        Cluster::plan(dir, &vec![ours(); 3], None, flags).expect("there are free ports");
    let variables = variables.iter().map(|(name, value)| format!("{name}={value}"));
    let under: Vec<String> = ["env", "-i"].map(String::from).into_iter().chain(variables).collect();
    launches.iter_mut().for_each(|launch| launch.under.clone_from(&under));
    Cluster::launch(dir, launches).await.expect("all members start")
}
