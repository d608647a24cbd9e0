//! Archives with several lines, and the search for the moment before a mistake.

use crate::archive::{archive_url, objects, wait_for_revision};
use keel_testing::files::{self, temp_dir};
use keel_testing::server::Server;
use keel_testing::tool::etcdutl;
use keel_testing::wait::{such_that, until_blocking};
use keel_testing::{assert_contains, ours};
use serde_json::Value;
use std::path::Path;

/// Waits for so many lines with a whole checkpoint. Returns the flag that chooses the last one.
fn wait_for_line(dir: &Path, count: usize) -> String {
    let line = until_blocking(&format!("line {count} has a checkpoint"), || {
        let status = etcdutl(dir).run(&["archive", "status", &archive_url(dir), "-w", "json"]);
        let status: Value = serde_json::from_str(&status.stdout).unwrap_or_default();
        such_that(status["clusters"][0]["lines"][count - 1].clone(), |line| {
            line["from"].is_string()
        })
    });
    format!("--line={}", line["line"].as_str().expect("a line has a name"))
}

/// The flags that give all clusters the same id, as if one chart had installed them.
const MEMBER: [&str; 3] = [
    "--name=one",
    "--initial-advertise-peer-urls=http://127.0.0.1:1",
    "--initial-cluster=one=http://127.0.0.1:1",
];

/// A new cluster.
fn start(dir: &Path) -> Server {
    let archive = format!("--archive-url={}", archive_url(dir));
    Server::start_with(&ours(), &[&[&archive, "--archive-interval=1s"][..], &MEMBER].concat())
}

/// What a restore logs. It must succeed.
fn restore_log(dir: &Path, flags: &[&str]) -> String {
    let restored = etcdutl(dir).args(&["archive", "restore", &archive_url(dir)]).run(flags);
    restored.ok();
    restored.stderr
}

#[test]
fn what_a_mistake_and_a_lost_disk_took_is_found_and_comes_back() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut lost = start(dir);
    let first = wait_for_line(dir, 1);
    for key in ["/app/a/1", "/app/a/2", "/app/b", "/app/b", "/other"] {
        lost.ctl().ok(&["put", key, "old"]);
    }
    lost.ctl().ok("del /app/a/ --prefix");
    lost.stop_cleanly();
    let server = start(dir);
    let second = wait_for_line(dir, 2);
    server.ctl().ok("put /app/c new");
    wait_for_revision(dir, 2, &[&second]);

    both_lines_are_named(dir, &first);
    the_history_spans_both_lines(dir);
    let changes = the_losses_are_listed(dir);
    let command = changes.lines().last().and_then(|last| last.strip_suffix(" --dry-run"));
    let words: Vec<_> =
        command.expect("the list ends with a command").split_whitespace().skip(1).collect();
    server.ctl().ok(&words);
    assert_eq!(server.ctl().ok("get / --prefix --print-value-only"), "old\nold\nold\nnew\n");

    let error = etcdutl(dir).fails(&["archive", "prune", &url, "--retention=0s"]);
    assert_contains(&error, "add --force");
    assert_eq!(
        etcdutl(dir).ok(&["archive", "prune", &url, "--retention=30d"]),
        "deleted objects: 0\n"
    );
}

/// `first` is the flag that chooses the older line.
fn both_lines_are_named(dir: &Path, first: &str) {
    let url = archive_url(dir);
    let log = restore_log(dir, &["--data-dir=new", "--at=2100-01-01"]);
    assert!(
        log.contains("has other timelines") && log.contains(&first["--line=".len()..]),
        "{log}"
    );
    assert_contains(&log, "ends before that time");
    let log = restore_log(dir, &["--data-dir=old", first]);
    assert!(!log.contains("warn"), "{log}");
    let status = etcdutl(dir).ok(&["archive", "status", &url]);
    assert!(
        status.contains(", 1 checkpoint, ") && status.contains("last revision 7\n"),
        "{status}"
    );
    assert_contains(&etcdutl(dir).ok(&["archive", "status", &url, "-w", "table"]), " 7 │");
}

fn the_history_spans_both_lines(dir: &Path) {
    let url = archive_url(dir);
    let history = etcdutl(dir).ok(&["inspect", "history", &url, "/app/", "--prefix"]);
    for part in ["\"/app/a/2\" deleted\n", "\"/app/b\" = \"old\"\n", "\"/app/c\" = \"new\"\n"] {
        assert!(history.contains(part) && !history.contains("/other"), "{history}");
    }
    for (key, advice) in [("/app/", "add --prefix"), ("/app/bb", "nearest key is \"/app/b\"")] {
        let error = etcdutl(dir).fails(&["inspect", "history", &url, key]);
        assert_contains(&error, advice);
    }
}

/// Returns the list, which ends with a command that would put the keys back.
fn the_losses_are_listed(dir: &Path) -> String {
    let url = archive_url(dir);
    let changes = etcdutl(dir).ok(&["archive", "changes", &url, "/app/", "--since=1h ago"]);
    let rows = changes.lines().skip(1).take(4).map(|row| row[38..].trim_start());
    let expected = [
        "5  changed  \"/app/b\"",
        "7  deleted  \"/app/a/1\"",
        "7  deleted  \"/app/a/2\"",
        "new timeline  deleted  \"/app/b\"",
    ];
    assert_eq!(rows.collect::<Vec<_>>(), expected, "{changes}");
    let later = etcdutl(dir).ok(&["archive", "changes", &url, "/app/", "--since=now"]);
    assert_eq!(later, "deleted: 0, changed: 0\n");
    let json = etcdutl(dir).ok(&["archive", "changes", &url, "--deleted", "-w", "json"]);
    let json: Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!(json["changes"][3]["before"]["revision"], 7, "{json}");
    changes
}

#[test]
fn no_tool_guesses_between_two_clusters_with_equal_ids() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let clusters = [1, 2].map(|nth| (start(dir), wait_for_line(dir, nth)));
    for (server, line) in &clusters {
        server.ctl().ok(&["put", "key", line.trim_start_matches('-')]);
    }
    clusters.iter().for_each(|(_, line)| wait_for_revision(dir, 2, &[line]));
    for command in [
        &["archive", "restore", &url][..],
        &["archive", "restore", &url, "--revision=2"],
        &["archive", "changes", &url],
        &["inspect", "history", &url, "key"],
        &["inspect", "keys", &url],
    ] {
        let error = etcdutl(dir).fails(command);
        assert_contains(&error, "written at the same time");
    }
    for (server, line) in &clusters {
        server.ctl().ok("del key");
        assert_eq!(server.ctl().run(&["put-back", &url, "key"]).status.code(), Some(128));
        server.ctl().ok(&["put-back", &url, "key", line, "--revision=2"]);
        assert_eq!(server.ctl().ok("get key --print-value-only").trim(), &line[2..]);
    }
}

#[test]
fn what_a_restored_cluster_inherits_is_listed_once() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut server = start(dir);
    wait_for_line(dir, 1);
    for words in [&["put", "key", "one"][..], &["del", "key"], &["put", "key", "two"]] {
        server.ctl().ok(words);
    }
    server.stop_cleanly();
    files::remove_dir_all(server.data_dir());
    let data_dir = format!("--data-dir={}", server.data_dir().display());
    etcdutl(dir)
        .ok(&[&["archive", "restore", &url, "--revision=3", &data_dir][..], &MEMBER].concat());
    server.respawn().ready_blocking();
    wait_for_line(dir, 2);
    server.ctl().ok("put key three");
    server.stop_cleanly();
    let history = etcdutl(dir).ok(&["inspect", "history", &url, "key"]);
    let ends: Vec<_> = history.lines().skip(1).filter_map(|row| row.rsplit(' ').next()).collect();
    assert_eq!(ends, ["1):", "\"one\"", "deleted", "\"two\"", "3):", "\"three\""], "{history}");
}

#[test]
fn prune_keeps_the_line_that_was_written_last() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut original = start(dir);
    let line = wait_for_line(dir, 1);
    let mut drill = start(dir);
    wait_for_line(dir, 2);
    drill.stop_cleanly();
    original.ctl().ok("put key value");
    wait_for_revision(dir, 2, &[&line]);
    original.stop_cleanly();
    etcdutl(dir).ok(&["archive", "prune", &url, "--retention=0s", "--force"]);
    wait_for_revision(dir, 2, &[]);
}

#[test]
fn no_older_line_stands_in_for_the_lost_beginning_of_a_newer_one() {
    let dir = temp_dir();
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut older = start(dir);
    older.ctl().ok(&["put", "key", "of the older one"]);
    wait_for_revision(dir, 2, &[]);
    older.stop_cleanly();
    let newer = start(dir);
    let line = wait_for_line(dir, 2);
    let has = |part: &str| {
        let is_it = |name: &str| name.contains(&line["--line=".len()..]) && name.contains(part);
        objects(dir).into_iter().find(|path| is_it(&path.to_string_lossy()))
    };
    until_blocking("the newer line has a heartbeat", || has("/heartbeat/").is_some());
    let first = has("/manifest").expect("the line has a manifest");
    newer.ctl().ok(&["put", "key", "of the newer one"]);
    newer.ctl().ok("put key later");
    files::remove_dir_all(first.parent().expect("a manifest is in a folder"));
    let restore = ["archive", "restore", &url, "--data-dir=restored", "--revision=2"];
    assert_contains(&etcdutl(dir).fails(&restore), "has no complete checkpoint");
    until_blocking("the newer line has a checkpoint again", || has("/manifest").is_some());
    assert_contains(
        &etcdutl(dir).fails(&restore),
        "has no complete checkpoint before that point in time",
    );
}
