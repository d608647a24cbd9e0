//! Files that are removed, damaged or mixed up: no member serves a wrong state, and what is sound can be had.

use crate::{assert_has_key, files_in, on_each_runtime, with_a_key};
use keel_testing::server::{Server, Signal};
use keel_testing::tool::etcdutl;
use keel_testing::wait::until;
use keel_testing::{assert_contains, files};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const PAGE: usize = 4096;

fn remove_files(dir: &Path, ending: &str) {
    for path in files::list(dir) {
        if path.to_string_lossy().ends_with(ending) {
            files::remove_file(path);
        }
    }
}

/// The first segment, and the offset of these words in it.
fn find_in_log(dir: &Path, words: &str) -> (PathBuf, usize) {
    let path = dir.join("data/member/log/0000000000000001.segment");
    let bytes = files::read(&path);
    let at = bytes.windows(words.len()).position(|window| window == words.as_bytes());
    (path, at.expect("they were logged"))
}

fn damage((path, at): (PathBuf, usize)) {
    let file = fs::File::options().write(true).open(path).expect("the file exists");
    file.write_all_at(b"#", at as u64).expect("the file can be written");
}

/// Replaces a stopped member's data directory by a restored one. Returns what the tool has logged.
fn restore(server: &Server, snapshot: &str) -> String {
    files::remove_dir_all(server.data_dir());
    let url = server.launch.peer_url();
    let member = format!("--name=r --initial-cluster=r={url} --initial-advertise-peer-urls={url}");
    let output = server.utl().run(&format!("snapshot restore {snapshot} --data-dir=data {member}"));
    output.ok();
    output.stderr
}

#[test]
fn a_member_whose_files_are_removed_ends_and_puts_them_back() {
    on_each_runtime(async |launch| {
        let member = launch.dir.join("data/member");
        let mut server = with_a_key(launch).await;
        server.restart().await;
        server.ctl().ok("put later logged");
        // So that it notices nothing before all are gone.
        server.signal(Signal::STOP);
        remove_files(&member.join("log"), ".segment");
        remove_files(&member.join("state"), "");
        server.signal(Signal::CONT);
        server.ended().await;
        let log = server.log();
        assert_contains(&log, "it was removed while the member ran");
        server.revive().await;
        assert_has_key(&server);
        assert_eq!(server.ctl().ok("get later"), "later\nlogged\n");

        files::rename(&member, member.with_file_name("aside"));
        server.ended().await;
        assert!(!member.exists(), "a member that is wiped stays so");
    });
}

#[test]
fn a_member_that_loses_its_log_before_its_first_checkpoint_does_not_begin_anew() {
    on_each_runtime(async |launch| {
        let log = launch.dir.join("data/member/log");
        let mut server = with_a_key(launch).await;
        server.kill();
        files::remove_dir_all(log);
        let error = server.respawn().refusal().await;
        assert_contains(&error, "its log is missing");
    });
}

#[test]
fn a_restored_state_does_not_take_the_old_log() {
    on_each_runtime(async |mut launch| {
        let logs = launch.dir.join("logs");
        launch.extra.push(format!("--wal-dir={}", logs.display()));
        let mut server = with_a_key(launch).await;
        server.ctl().ok("snapshot save s.db");
        server.ctl().ok("del kept");
        server.stop();
        restore(&server, "s.db");
        let old = files_in(&logs);
        let error = server.respawn().refusal().await;
        assert_contains(&error, "there is a WAL in the data directory");
        assert!(files_in(&logs) == old, "the old log was changed");

        // An empty directory gets the restored log.
        files::remove_dir_all(&logs);
        server.revive().await;
        assert_has_key(&server);
    });
}

#[test]
fn damage_in_the_last_write_of_an_idle_log_is_named_and_the_writes_before_are_salvaged() {
    on_each_runtime(async |launch| {
        let dir = launch.dir.clone();
        let mut server = with_a_key(launch).await;
        server.ctl().ok("put last about-to-rot");
        let (segment, at) = find_in_log(&dir, "about-to-rot");
        let is_sealed = || {
            let (mut front, file) = ([0; 4], fs::File::open(&segment).expect("the file exists"));
            file.read_exact_at(&mut front, at.next_multiple_of(PAGE) as u64).expect("it is longer");
            front != [0; 4]
        };
        until("a seal follows the last write", async || is_sealed()).await;
        server.kill();
        damage((segment, at));
        let error = server.respawn().refusal().await;
        assert!(
            error.contains("damaged at offset") && error.contains("snapshot salvage"),
            "{error}"
        );

        let output = etcdutl(&dir).ok("snapshot salvage data s.db");
        assert_contains(&output, "up to revision 2 ");
        restore(&server, "s.db");
        server.revive().await;
        assert_has_key(&server);
    });
}

#[test]
fn a_checkpoint_is_salvaged_whatever_its_log_has_lost() {
    on_each_runtime(async |launch| {
        let dir = launch.dir.clone();
        let mut server = with_a_key(launch).await;
        server.stop();
        damage(find_in_log(&dir, "acknowledged"));
        server.respawn().refusal().await;
        let salvaged = |file| etcdutl(&dir).ok(&["snapshot", "salvage", "data", file]);
        assert!(salvaged("damaged.db").contains("up to revision 2 "));
        remove_files(&dir.join("data/member/log"), "");
        assert!(salvaged("gone.db").contains("up to revision 2 "));
        restore(&server, "gone.db");
        server.revive().await;
        assert_has_key(&server);
    });
}

#[test]
fn a_log_is_salvaged_unless_its_id_is_that_of_another_directory() {
    on_each_runtime(async |launch| {
        let dir = launch.dir.clone();
        let mut server = with_a_key(launch).await;
        server.restart().await;
        server.ctl().ok("put later logged");
        server.kill();
        let path = dir.join("data/member/log/keel.id");
        let sound = files::read_to_string(&path);
        let id = sound.lines().find_map(|line| line.strip_prefix("id ")).expect("it has one");
        let number = u128::from_str_radix(id, 16).expect("a number");
        for (other, revision) in [(Some(number ^ 1), 3), (Some(!number), 2), (None, 3)] {
            let changed = match other {
                Some(other) => fs::write(&path, sound.replace(id, &format!("{other:032x}"))),
                None => fs::remove_file(&path),
            };
            changed.expect("the file exists");
            let output = etcdutl(&dir).ok("snapshot salvage data s.db");
            assert!(output.contains(&format!("up to revision {revision} ")), "{other:?}: {output}");
            assert!(output.contains("later entries may be lost"), "{other:?}: {output}");
            files::remove_file(dir.join("s.db"));
        }
    });
}

#[test]
fn a_restore_names_the_alarms_that_the_state_carries() {
    on_each_runtime(async |mut launch| {
        launch.add_flags(&["--quota-backend-bytes=100000", "--initial-cluster-token=old"]);
        let mut server = with_a_key(launch).await;
        server.ctl().fails(&["put", "large", &"x".repeat(100_000)]);
        server.ctl().ok("snapshot save s.db");
        server.kill();
        let output = restore(&server, "s.db");
        let line = output.lines().find(|line| line.contains("an alarm of a former member"));
        assert!(line.is_some_and(|line| line.contains("NOSPACE")), "{output}");
    });
}
