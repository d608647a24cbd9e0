//! No tool takes an older or a mixed state for the one that was asked for, and none deletes what a damaged
//! archive still needs.

use crate::archive::{damage, flip, name_of, objects, runs};
use crate::encryption::keygen;
use crate::lines::{archive_url, wait_for_revision, wait_until};
use crate::put_back::ctl;
use crate::{output, utl, utl_fails};
use bytes::Bytes;
use keel_core::archive::{CheckpointFolder, Heartbeat, LineFork, RunName, decode_run, encode_run};
use keel_core::wal::LoggedEntry;
use keel_testing::ours;
use keel_testing::server::Server;
use std::fs;
use std::path::{Path, PathBuf};

/// The revision that a restore yields, or its error.
fn restore(dir: &Path, flags: &[&str]) -> Result<i64, String> {
    let url = archive_url(dir);
    let out =
        output(dir, &[&["archive", "restore", &url, "--data-dir=r", "-w=json"], flags].concat());
    if !out.status.success() {
        return Err(String::from_utf8_lossy(&out.stderr).into_owned());
    }
    fs::remove_dir_all(dir.join("r")).expect("it was just made");
    let said: serde_json::Value = serde_json::from_slice(&out.stdout).expect("JSON");
    Ok(said["revision"].as_i64().expect("a revision"))
}

#[track_caller]
fn assert_refused(dir: &Path, flags: &[&str], why: &str, nearest: i64) {
    let error = restore(dir, flags).expect_err("it cannot be restored");
    let advice = format!("use --revision={nearest}\n");
    assert!(error.contains(why) && error.ends_with(&advice), "{flags:?}: {error}");
    assert_eq!(restore(dir, &[&format!("--revision={nearest}")]), Ok(nearest));
}

/// Runs a check while a file has other content, or is missing.
fn with_content(path: &Path, content: Option<&[u8]>, check: impl FnOnce()) {
    let set = |content: Option<&[u8]>| match content {
        Some(content) => fs::write(path, content).expect("there is room"),
        None => fs::remove_file(path).expect("it is there"),
    };
    let before = fs::read(path).ok();
    set(content);
    check();
    set(before.as_deref());
}

fn run_name(path: &Path) -> RunName {
    RunName::parse(name_of(path)).expect("a run")
}

/// The run with the entries of these, after a change.
fn joined(paths: &[&PathBuf], change: impl FnOnce(&mut [LoggedEntry])) -> (PathBuf, Bytes) {
    let cluster = paths[0].ancestors().nth(3).map(name_of).expect("the folder of a cluster");
    let cluster = u64::from_str_radix(cluster, 16).expect("its id");
    let read = |path: &&PathBuf| {
        let object = Bytes::from(fs::read(path).expect("it can be read"));
        decode_run(cluster, &run_name(path), &object).expect("it is whole")
    };
    let mut entries: Vec<_> = paths.iter().flat_map(read).collect();
    change(&mut entries);
    let (name, bytes) = encode_run(cluster, &entries);
    (paths[0].with_file_name(name.to_string()), bytes)
}

#[test]
fn a_moment_behind_lost_or_forked_entries_is_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let flags = [&format!("--archive-url={url}"), "--archive-interval=1s"];
    let mut server = Server::start_with(&ours(), &flags);
    wait_for_revision(dir, 1, &[]);
    for revision in 2..=4 {
        ctl(&server, &["put", "key", &revision.to_string()]);
        wait_for_revision(dir, revision, &[]);
    }
    let all = runs(dir);
    let [.., third, fourth] = &all[..] else { panic!("{all:?}") };
    // A writer begins with a heartbeat.
    assert!(server.stop());
    server.restart();
    let heartbeats = || objects(dir).into_iter().filter_map(|it| Heartbeat::parse(name_of(&it)));
    wait_until(|| heartbeats().any(|it| it.last > run_name(fourth).last));
    assert!(server.stop());
    let at = |run: &Path| format!("--at={}", run_name(run).latest + 1);
    let (at_third, at_fourth) = (at(third), at(fourth));
    assert_eq!(restore(dir, &[&at_third]), Ok(3));

    with_content(third, None, || {
        for flags in [&[][..], &[at_third.as_str()], &["--revision=3"]] {
            assert_refused(dir, flags, "are missing", 2);
        }
        let until = at_third.replace("--at", "--until");
        assert!(!output(dir, &["archive", "changes", &url, &until]).status.success());
    });
    let (both, bytes) = joined(&[third, fourth], |_| {});
    with_content(&both, Some(&bytes), || {
        assert!(utl(dir, &["archive", "verify", &url]).starts_with("intact: "));
        with_content(third, Some(b"cut"), || assert_eq!(restore(dir, &[]), Ok(4)));
    });
    with_content(&both, Some(b"cut"), || assert_eq!(restore(dir, &[&at_third]), Ok(3)));
    let (copy, bytes) =
        joined(&[third, fourth], |it| it[1].entry.bytes = it[0].entry.bytes.clone());
    with_content(&copy, Some(&bytes), || {
        assert!(damage(dir, &url).contains("has two histories"));
        for flags in [&[][..], &[at_fourth.as_str()], &["--revision=4"]] {
            assert_refused(dir, flags, "has two histories", 3);
        }
    });
    let fork = LineFork { first: run_name(fourth).first };
    let line = fourth.ancestors().nth(2).expect("a line");
    with_content(&line.join(format!("heartbeat/{fork}")), Some(b""), || {
        assert!(damage(dir, &url).contains("has two histories"));
        assert_refused(dir, &[], "has two histories", 3);
    });
    for newest in runs(dir).iter().filter(|run| *run >= fourth) {
        fs::remove_file(newest).expect("it is there");
    }
    for flags in [&[][..], &[at_fourth.as_str()], &["--at=now"], &["--revision=4"]] {
        assert_refused(dir, flags, "are missing", 3);
    }

    // A newer line of which only a heartbeat is left.
    let heartbeat = heartbeats().next().expect("there is one");
    let newer = fourth.ancestors().nth(3).expect("a cluster").join("0fffffffffff-1/heartbeat");
    fs::create_dir_all(&newer).expect("there is room");
    fs::write(newer.join(heartbeat.to_string()), "").expect("there is room");
    assert!(restore(dir, &[]).is_err_and(|it| it.contains("has no complete checkpoint left")));
}

#[test]
fn an_older_checkpoint_makes_up_for_a_damaged_one_and_is_not_pruned() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let (public, identity) = keygen(dir, "key");
    let (archive, to) = (format!("--archive-url={url}"), format!("--archive-recipients={public}"));
    let flags = [&archive, &to, "--archive-interval=1s", "--archive-retention=12s"];
    let mut server = Server::start_with(&ours(), &flags);
    wait_for_revision(dir, 1, &[&identity]);
    (0..5).for_each(|key| drop(ctl(&server, &["put", &key.to_string(), "value"])));
    let is_last = |path: &PathBuf| {
        let folder = path.parent().map(name_of).and_then(CheckpointFolder::parse);
        name_of(path).starts_with("size-") && folder.is_some_and(|it| it.revision == 6)
    };
    wait_until(|| objects(dir).iter().any(is_last));
    assert!(server.stop());
    let size = objects(dir).into_iter().rfind(is_last).expect("it is there");
    let piece = size.with_file_name("state-00000000");

    let oldest = objects(dir).into_iter().find(|it| it.ends_with("manifest")).expect("it has one");
    with_content(&oldest, None, || {
        let verified = output(dir, &["archive", "verify", &url, &identity]);
        assert!(String::from_utf8_lossy(&verified.stdout).contains("manifest is missing"));
    });

    let check = |keys: &[&str]| {
        let prune = ["archive", "prune", &url, "--retention=0s", "--force"];
        utl(dir, &[&prune, keys].concat());
        assert_eq!(restore(dir, &[&identity]), Ok(6));
    };
    let bytes = fs::read(&piece).expect("it can be read");
    for content in [None, Some(&bytes[..bytes.len() - 1])] {
        with_content(&piece, content, || check(&[]));
    }
    flip(&piece);
    check(&[&identity]);
    flip(&piece);
    check(&[&identity]);
    assert_eq!(objects(dir).iter().filter(|it| it.ends_with("manifest")).count(), 1);

    flip(&piece);
    let error = utl_fails(dir, &["archive", "prune", &url, "--retention=1h", &identity]);
    assert!(error.contains("so nothing is deleted"), "{error}");
}

#[test]
fn the_retention_holds_while_nobody_writes() {
    const SECRET: &str = "hunter2";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, archive) = (dir.path(), format!("--archive-url={}", archive_url(dir.path())));
    let flags = [&archive, "--archive-interval=1s", "--archive-retention=1s"];
    let mut server = Server::start_with(&ours(), &flags);
    let holds_secret = || {
        let mut contents = objects(dir).into_iter().filter_map(|path| fs::read(path).ok());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(SECRET))
    };
    ctl(&server, &["put", "password", SECRET]);
    wait_until(holds_secret);
    ctl(&server, &["put", "password", "another"]);
    ctl(&server, &["compact", "--physical", "3"]);
    wait_until(|| !holds_secret());
    assert!(server.stop());
    assert_eq!(restore(dir, &[]), Ok(3));
    utl(dir, &["archive", "verify", &archive_url(dir)]);
}
