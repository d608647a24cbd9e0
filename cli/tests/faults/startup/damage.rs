//! Files that are removed, damaged or mixed up: no member serves a wrong state, and what is sound can be had.

use crate::{ended, etcdctl, etcdutl, files_in, has_the_key, on_each_runtime, with_a_key};
use keel_load::process::Server;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

const PAGE: usize = 4096;

fn remove_files(dir: &Path, ending: &str) {
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("an entry").path();
        if path.to_string_lossy().ends_with(ending) {
            fs::remove_file(path).expect("it is there");
        }
    }
}

/// The first segment, and the offset of these words in it.
fn find_in_log(dir: &Path, words: &str) -> (PathBuf, usize) {
    let path = dir.join("data/member/log/0000000000000001.segment");
    let bytes = fs::read(&path).expect("it is there");
    let at = bytes.windows(words.len()).position(|window| window == words.as_bytes());
    (path, at.expect("they were logged"))
}

fn damage((path, at): (PathBuf, usize)) {
    let file = fs::File::options().write(true).open(path).expect("it is there");
    file.write_all_at(b"#", at as u64).expect("it can be written");
}

/// Replaces a stopped member's data directory by a restored one. Returns what the tool has logged.
fn restore(server: &Server, snapshot: &str) -> String {
    let launch = server.launched();
    fs::remove_dir_all(launch.dir.join("data")).expect("it is there");
    let mut restore = std::process::Command::new(env!("CARGO_BIN_EXE_etcdutl"));
    restore.current_dir(&launch.dir).args(["snapshot", "restore", snapshot, "--data-dir=data"]);
    restore.args(["--name=r", "--initial-cluster", &launch.cluster]);
    let output = restore.args(["--initial-advertise-peer-urls", &launch.peer_url()]).output();
    let output = output.expect("it can be started");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{stderr}");
    stderr
}

#[test]
fn a_member_whose_files_are_removed_ends_and_puts_them_back() {
    on_each_runtime(async |launch| {
        let member = launch.dir.join("data/member");
        let mut server = with_a_key(launch).await;
        server.restart().await.expect("it starts again, from a checkpoint");
        etcdctl(&server, &["put", "later", "logged"]).expect("it takes a put");
        // So that it notices nothing before all are gone.
        server.signal("STOP").expect("it lives");
        remove_files(&member.join("log"), ".segment");
        remove_files(&member.join("state"), "");
        server.signal("CONT").expect("it lives");
        ended(&mut server).await;
        let log = server.last_words();
        assert!(log.contains("it was removed while the member ran"), "{log}");
        server.revive().await.expect("nothing is missing");
        assert!(has_the_key(&server));
        assert_eq!(etcdctl(&server, &["get", "later"]).as_deref(), Ok("later\nlogged\n"));

        fs::rename(&member, member.with_file_name("aside")).expect("it is there");
        ended(&mut server).await;
        assert!(!member.exists(), "a member that is wiped stays so");
    });
}

#[test]
fn a_member_that_loses_its_log_before_its_first_checkpoint_does_not_begin_anew() {
    on_each_runtime(async |launch| {
        let log = launch.dir.join("data/member/log");
        let mut server = with_a_key(launch).await;
        server.kill().expect("it lives");
        fs::remove_dir_all(log).expect("it is there");
        let error = server.revive().await.expect_err("it must not serve").to_string();
        assert!(error.contains("its log is missing"), "{error}");
    });
}

#[test]
fn a_restored_state_does_not_take_the_old_log() {
    on_each_runtime(async |mut launch| {
        let logs = launch.dir.join("logs");
        launch.extra.push(format!("--wal-dir={}", logs.display()));
        let mut server = with_a_key(launch).await;
        etcdctl(&server, &["snapshot", "save", "s.db"]).expect("it has a state");
        etcdctl(&server, &["del", "kept"]).expect("it takes a deletion");
        server.stop().expect("it stops");
        restore(&server, "s.db");
        let old = files_in(&logs);
        let error = server.revive().await.expect_err("it must not serve").to_string();
        assert!(error.contains("there is a WAL in the data directory"), "{error}");
        assert!(files_in(&logs) == old, "the old log was changed");

        // An empty directory gets the restored log.
        fs::remove_dir_all(&logs).expect("it is there");
        server.revive().await.expect("it has its own log");
        assert!(has_the_key(&server));
    });
}

#[test]
fn damage_in_the_last_write_of_an_idle_log_is_named_and_the_writes_before_are_salvaged() {
    on_each_runtime(async |launch| {
        let dir = launch.dir.clone();
        let mut server = with_a_key(launch).await;
        etcdctl(&server, &["put", "last", "about-to-rot"]).expect("it takes a put");
        let (segment, at) = find_in_log(&dir, "about-to-rot");
        let is_sealed = || {
            let (mut front, file) = ([0; 4], fs::File::open(&segment).expect("it is there"));
            file.read_exact_at(&mut front, at.next_multiple_of(PAGE) as u64).expect("it is longer");
            front != [0; 4]
        };
        let begun = Instant::now();
        while !is_sealed() {
            assert!(begun.elapsed() < TIMEOUT, "nothing follows the last write");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        server.kill().expect("it lives");
        damage((segment, at));
        let error = server.revive().await.expect_err("an acknowledged write is lost").to_string();
        assert!(
            error.contains("damaged at offset") && error.contains("snapshot salvage"),
            "{error}"
        );

        let output =
            etcdutl(&dir, &["snapshot", "salvage", "data", "s.db"]).expect("a part is sound");
        assert!(output.contains("up to revision 2 "), "{output}");
        restore(&server, "s.db");
        server.revive().await.expect("it starts on what was salvaged");
        assert!(has_the_key(&server));
    });
}

#[test]
fn a_checkpoint_is_salvaged_whatever_its_log_has_lost() {
    on_each_runtime(async |launch| {
        let dir = launch.dir.clone();
        let mut server = with_a_key(launch).await;
        server.stop().expect("it stops with a checkpoint");
        damage(find_in_log(&dir, "acknowledged"));
        server.revive().await.expect_err("its log is damaged");
        let salvaged = |file| etcdutl(&dir, &["snapshot", "salvage", "data", file]).expect("sound");
        assert!(salvaged("damaged.db").contains("up to revision 2 "));
        remove_files(&dir.join("data/member/log"), "");
        assert!(salvaged("gone.db").contains("up to revision 2 "));
        restore(&server, "gone.db");
        server.revive().await.expect("it starts on what was salvaged");
        assert!(has_the_key(&server));
    });
}

#[test]
fn a_log_is_salvaged_unless_its_id_is_that_of_another_directory() {
    on_each_runtime(async |launch| {
        let dir = launch.dir.clone();
        let mut server = with_a_key(launch).await;
        server.restart().await.expect("it starts again, from a checkpoint");
        etcdctl(&server, &["put", "later", "logged"]).expect("it takes a put");
        server.kill().expect("it lives");
        let path = dir.join("data/member/log/keel.id");
        let sound = fs::read_to_string(&path).expect("it is there");
        let id = sound.lines().find_map(|line| line.strip_prefix("id ")).expect("it has one");
        let number = u128::from_str_radix(id, 16).expect("a number");
        for (other, revision) in [(Some(number ^ 1), 3), (Some(!number), 2), (None, 3)] {
            let changed = match other {
                Some(other) => fs::write(&path, sound.replace(id, &format!("{other:032x}"))),
                None => fs::remove_file(&path),
            };
            changed.expect("it is there");
            let output = etcdutl(&dir, &["snapshot", "salvage", "data", "s.db"]).expect("sound");
            assert!(output.contains(&format!("up to revision {revision} ")), "{other:?}: {output}");
            assert!(output.contains("later entries may be lost"), "{other:?}: {output}");
            fs::remove_file(dir.join("s.db")).expect("it was saved");
        }
    });
}

#[test]
fn a_restore_names_the_alarms_that_the_state_carries() {
    on_each_runtime(async |mut launch| {
        launch.extra.extend(
            ["--quota-backend-bytes=100000", "--initial-cluster-token=old"].map(String::from),
        );
        let mut server = with_a_key(launch).await;
        etcdctl(&server, &["put", "large", &"x".repeat(100_000)])
            .expect_err("it exceeds the quota");
        etcdctl(&server, &["snapshot", "save", "s.db"]).expect("it has a state");
        server.kill().expect("it lives");
        let output = restore(&server, "s.db");
        let line = output.lines().find(|line| line.contains("an alarm of a former member"));
        assert!(line.is_some_and(|line| line.contains("NOSPACE")), "{output}");
    });
}
