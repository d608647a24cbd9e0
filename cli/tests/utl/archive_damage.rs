//! No tool takes an older or a mixed state for the one that was asked for, and none deletes what a damaged
//! archive still needs.

use crate::archive::{
    archive_url, assert_intact, damage, flip, name_of, objects, runs, wait_for_revision,
};
use crate::encryption::keygen;
use bytes::Bytes;
use keel_core::archive::{
    CheckpointFolder, Heartbeat, RunName, TimelineFork, decode_run, encode_run,
};
use keel_core::storage::wal::LoggedEntry;
use keel_storage::compression::{decompress, decompress_run};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::etcdutl;
use keel_testing::wait::until_blocking;
use keel_testing::{assert_contains, ours};
use std::fs;
use std::path::{Path, PathBuf};

/// The revision that a restore yields, or its error.
fn restore(dir: &Path, flags: &[&str]) -> Result<i64, String> {
    let url = archive_url(dir);
    let out = etcdutl(dir)
        .run(&[&["archive", "restore", &url, "--data-dir=r", "-w=json"], flags].concat());
    if !out.status.success() {
        return Err(out.stderr);
    }
    files::remove_dir_all(dir.join("r"));
    let said: serde_json::Value = serde_json::from_str(&out.stdout).expect("the output is JSON");
    Ok(said["revision"].as_i64().expect("the output has a revision"))
}

#[track_caller]
fn assert_refused(dir: &Path, flags: &[&str], why: &str, nearest: i64) {
    let error = restore(dir, flags).expect_err("the restore is refused");
    let advice = format!("use --revision={nearest}\n");
    assert!(error.contains(why) && error.ends_with(&advice), "{flags:?}: {error}");
    assert_eq!(restore(dir, &[&format!("--revision={nearest}")]), Ok(nearest));
}

/// Runs a check while a file has other content, or is missing.
fn with_content(path: &Path, content: Option<&[u8]>, check: impl FnOnce()) {
    let set = |content: Option<&[u8]>| match content {
        Some(content) => files::write(path, content),
        None => files::remove_file(path),
    };
    let before = fs::read(path).ok();
    set(content);
    check();
    set(before.as_deref());
}

fn run_name(path: &Path) -> RunName {
    RunName::parse(name_of(path)).expect("the object has the name of a run")
}

/// The flag for the time just after a run.
fn at(run: &Path) -> String {
    format!("--at={}", run_name(run).latest + 1)
}

fn heartbeats(dir: &Path) -> impl Iterator<Item = Heartbeat> {
    objects(dir).into_iter().filter_map(|it| Heartbeat::parse(name_of(&it)))
}

/// The run with the entries of these, after a change.
fn joined(paths: &[&Path], change: impl FnOnce(&mut [LoggedEntry])) -> (PathBuf, Bytes) {
    let cluster =
        paths[0].ancestors().nth(3).map(name_of).expect("a run is below its cluster's folder");
    let cluster = u64::from_str_radix(cluster, 16).expect("a cluster's folder is named by its id");
    let read = |path: &&Path| {
        let object = decompress_run(files::read(path).into()).expect("the run is intact");
        decode_run(cluster, &run_name(path), &object).expect("the run is intact")
    };
    let mut entries: Vec<_> = paths.iter().flat_map(read).collect();
    change(&mut entries);
    let (name, bytes) = encode_run(cluster, &entries);
    (paths[0].with_file_name(name.to_string()), bytes)
}

#[test]
fn a_moment_behind_lost_or_forked_entries_is_refused() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let flags = [&format!("--archive-url={url}"), "--archive-interval=1s"];
    let mut server = Server::start_with(&ours(), &flags);
    wait_for_revision(dir, 1, &[]);
    for revision in 2..=4 {
        server.ctl().ok(&["put", "key", &revision.to_string()]);
        wait_for_revision(dir, revision, &[]);
    }
    let all = runs(dir);
    let [.., third, fourth] = &all[..] else { panic!("expected at least two runs: {all:?}") };
    // A writer begins with a heartbeat.
    server.stop_cleanly();
    server.respawn().ready_blocking();

    until_blocking("a heartbeat follows the last run", || {
        heartbeats(dir).any(|it| it.last > run_name(fourth).last)
    });
    server.stop_cleanly();

    assert_eq!(restore(dir, &[&at(third)]), Ok(3));

    a_lost_run_is_refused(dir, third);
    overlapping_runs_make_up_for_each_other(dir, third, fourth);
    a_fork_is_refused(dir, third, fourth);
    a_lost_end_is_refused(dir, fourth);
    a_newer_line_with_only_a_heartbeat_is_refused(dir, fourth);
}

fn a_lost_run_is_refused(dir: &Path, third: &Path) {
    let url = archive_url(dir);
    with_content(third, None, || {
        for flags in [&[][..], &[at(third).as_str()], &["--revision=3"]] {
            assert_refused(dir, flags, "are missing", 2);
        }
        let until = at(third).replace("--at", "--until");
        etcdutl(dir).fails(&["archive", "changes", &url, &until]);
    });
}

fn overlapping_runs_make_up_for_each_other(dir: &Path, third: &Path, fourth: &Path) {
    let (both, bytes) = joined(&[third, fourth], |_| {});
    with_content(&both, Some(&bytes), || {
        assert_intact(&etcdutl(dir), &archive_url(dir));
        with_content(third, Some(b"cut"), || assert_eq!(restore(dir, &[]), Ok(4)));
    });
    with_content(&both, Some(b"cut"), || assert_eq!(restore(dir, &[&at(third)]), Ok(3)));
}

fn a_fork_is_refused(dir: &Path, third: &Path, fourth: &Path) {
    let url = archive_url(dir);
    let (copy, bytes) =
        joined(&[third, fourth], |it| it[1].entry.bytes = it[0].entry.bytes.clone());
    with_content(&copy, Some(&bytes), || {
        assert_contains(&damage(dir, &url), "has two histories");
        for flags in [&[][..], &[at(fourth).as_str()], &["--revision=4"]] {
            assert_refused(dir, flags, "has two histories", 3);
        }
    });
    let fork = TimelineFork { first: run_name(fourth).first };
    let line = fourth.ancestors().nth(2).expect("a run is below its line's folder");
    with_content(&line.join(format!("heartbeat/{fork}")), Some(b""), || {
        assert_contains(&damage(dir, &url), "has two histories");
        assert_refused(dir, &[], "has two histories", 3);
    });
}

fn a_lost_end_is_refused(dir: &Path, fourth: &Path) {
    for newest in runs(dir).iter().filter(|run| *run >= fourth) {
        files::remove_file(newest);
    }
    for flags in [&[][..], &[at(fourth).as_str()], &["--at=now"], &["--revision=4"]] {
        assert_refused(dir, flags, "are missing", 3);
    }
}

fn a_newer_line_with_only_a_heartbeat_is_refused(dir: &Path, fourth: &Path) {
    let heartbeat = heartbeats(dir).next().expect("the archive has a heartbeat");
    let newer = fourth
        .ancestors()
        .nth(3)
        .expect("a run is below its cluster's folder")
        .join("0fffffffffff-1/heartbeat");
    files::create_dir_all(&newer);
    files::write(newer.join(heartbeat.to_string()), "");
    assert!(restore(dir, &[]).is_err_and(|it| it.contains("has no complete checkpoint left")));
}

#[test]
fn an_older_checkpoint_makes_up_for_a_damaged_one_and_is_not_pruned() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let (public, identity) = keygen(dir, "key");
    let (archive, to) = (format!("--archive-url={url}"), format!("--archive-recipients={public}"));
    let flags = [&archive, &to, "--archive-interval=1s", "--archive-retention=12s"];
    let mut server = Server::start_with(&ours(), &flags);
    wait_for_revision(dir, 1, &[&identity]);
    (0..5).for_each(|key| drop(server.ctl().ok(&["put", &key.to_string(), "value"])));
    let is_last = |path: &PathBuf| {
        let folder = path.parent().map(name_of).and_then(CheckpointFolder::parse);
        name_of(path).starts_with("size-") && folder.is_some_and(|it| it.revision == 6)
    };
    until_blocking("a checkpoint has revision 6", || objects(dir).iter().any(is_last));
    server.stop_cleanly();
    let size = objects(dir).into_iter().rfind(is_last).expect("the last checkpoint is kept");
    let piece = size.with_file_name("state-00000000");

    let oldest = objects(dir)
        .into_iter()
        .find(|it| it.ends_with("manifest"))
        .expect("the archive has a manifest");
    with_content(&oldest, None, || {
        let verified = etcdutl(dir).run(&["archive", "verify", &url, &identity]);
        assert_contains(&verified.stdout, "manifest is missing");
    });

    prune_around_damage(dir, &piece, &identity);
}

/// `piece` is of the newest checkpoint. The older ones go only while it is intact.
fn prune_around_damage(dir: &Path, piece: &Path, identity: &str) {
    let url = archive_url(dir);
    let check = |keys: &[&str]| {
        let prune = ["archive", "prune", &url, "--retention=0s", "--force"];
        etcdutl(dir).ok(&[&prune, keys].concat());
        assert_eq!(restore(dir, &[identity]), Ok(6));
    };
    let bytes = files::read(piece);
    for content in [None, Some(&bytes[..bytes.len() - 1])] {
        with_content(piece, content, || check(&[]));
    }
    flip(piece);
    check(&[identity]);
    flip(piece);
    check(&[identity]);
    assert_eq!(objects(dir).iter().filter(|it| it.ends_with("manifest")).count(), 1);

    flip(piece);
    let error = etcdutl(dir).fails(&["archive", "prune", &url, "--retention=1h", identity]);
    assert_contains(&error, "so nothing is deleted");
}

#[test]
fn the_retention_holds_while_nobody_writes() {
    const SECRET: &str = "hunter2";
    let dir = temp_dir();
    let (dir, archive) = (dir.path(), format!("--archive-url={}", archive_url(dir.path())));
    let flags = [&archive, "--archive-interval=1s", "--archive-retention=1s"];
    let mut server = Server::start_with(&ours(), &flags);
    let holds_secret = || {
        let stored = objects(dir).into_iter().filter_map(|path| fs::read(path).ok());
        let mut contents =
            stored.filter_map(|it| decompress(&it).or_else(|| decompress_run(it.into()).ok()));
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(SECRET))
    };
    server.ctl().ok(&["put", "password", SECRET]);
    until_blocking("the archive holds the secret", holds_secret);
    server.ctl().ok("put password another");
    server.ctl().ok("compact --physical 3");
    until_blocking("the secret has left the archive", || !holds_secret());
    server.stop_cleanly();
    assert_eq!(restore(dir, &[]), Ok(3));
    etcdutl(dir).ok(&["archive", "verify", &archive_url(dir)]);
}
