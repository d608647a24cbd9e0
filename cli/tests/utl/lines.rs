//! Archives with several lines, and the search for the moment before a mistake.

use crate::archive::objects;
use crate::put_back::{self, ctl};
use crate::{output, utl, utl_fails};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT};
use keel_testing::ours;
use keel_testing::server::Server;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::time::Instant;

/// The URL of the archive in a test's directory.
pub(crate) fn archive_url(dir: &Path) -> String {
    format!("file://{}/archive", dir.display())
}

/// Waits until the archive holds a revision.
pub(crate) fn wait_for_revision(dir: &Path, revision: i64, flags: &[&str]) {
    let (revision, url) = (format!("--revision={revision}"), archive_url(dir));
    let probe = [&["archive", "restore", &url, "--data-dir=probe", &revision], flags].concat();
    wait_until(|| output(dir, &probe).status.success());
    fs::remove_dir_all(dir.join("probe")).expect("it was just made");
}

#[track_caller]
pub(crate) fn wait_until(mut is_done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < TIMEOUT, "the archive does not follow");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits for so many lines with a whole checkpoint. Returns the flag that chooses the last one.
fn wait_for_line(dir: &Path, count: usize) -> String {
    let mut line = Value::Null;
    wait_until(|| {
        let status = output(dir, &["archive", "status", &archive_url(dir), "-w", "json"]);
        let status: Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        line = status["clusters"][0]["lines"][count - 1].clone();
        line["from"].is_string()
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

fn stderr(dir: &Path, words: &[&str]) -> String {
    let out = output(dir, words);
    let stderr = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(out.status.success(), "{stderr}");
    stderr
}

#[test]
fn what_a_mistake_and_a_lost_disk_took_is_found_and_comes_back() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut lost = start(dir);
    let first = wait_for_line(dir, 1);
    for key in ["/app/a/1", "/app/a/2", "/app/b", "/app/b", "/other"] {
        ctl(&lost, &["put", key, "old"]);
    }
    ctl(&lost, &["del", "/app/a/", "--prefix"]);
    assert!(lost.stop());
    let server = start(dir);
    let second = wait_for_line(dir, 2);
    ctl(&server, &["put", "/app/c", "new"]);
    wait_for_revision(dir, 2, &[&second]);

    let log = stderr(dir, &["archive", "restore", &url, "--data-dir=new", "--at=2100-01-01"]);
    assert!(
        log.contains("has other timelines") && log.contains(&first["--line=".len()..]),
        "{log}"
    );
    assert!(log.contains("ends before that time"), "{log}");
    let log = stderr(dir, &["archive", "restore", &url, "--data-dir=old", &first]);
    assert!(!log.contains("warn"), "{log}");
    let status = utl(dir, &["archive", "status", &url]);
    assert!(
        status.contains(", 1 checkpoint, ") && status.contains("last revision 7\n"),
        "{status}"
    );
    assert!(utl(dir, &["archive", "status", &url, "-w", "table"]).contains(" 7 │"));

    let history = utl(dir, &["inspect", "history", &url, "/app/", "--prefix"]);
    for part in ["\"/app/a/2\" deleted\n", "\"/app/b\" = \"old\"\n", "\"/app/c\" = \"new\"\n"] {
        assert!(history.contains(part) && !history.contains("/other"), "{history}");
    }
    for (key, advice) in [("/app/", "add --prefix"), ("/app/bb", "nearest key is \"/app/b\"")] {
        let error = utl_fails(dir, &["inspect", "history", &url, key]);
        assert!(error.contains(advice), "{error}");
    }

    let changes = utl(dir, &["archive", "changes", &url, "/app/", "--since=1h ago"]);
    let rows = changes.lines().skip(1).take(4).map(|row| row[38..].trim_start());
    let expected = [
        "5  changed  \"/app/b\"",
        "7  deleted  \"/app/a/1\"",
        "7  deleted  \"/app/a/2\"",
        "new timeline  deleted  \"/app/b\"",
    ];
    assert_eq!(rows.collect::<Vec<_>>(), expected, "{changes}");
    let later = utl(dir, &["archive", "changes", &url, "/app/", "--since=now"]);
    assert_eq!(later, "deleted: 0, changed: 0\n");
    let json = utl(dir, &["archive", "changes", &url, "--deleted", "-w", "json"]);
    let json: Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!(json["changes"][3]["before"]["revision"], 7, "{json}");
    let command = changes.lines().last().and_then(|last| last.strip_suffix(" --dry-run"));
    let words: Vec<_> = command.expect("a command").split_whitespace().skip(1).collect();
    ctl(&server, &words);
    assert_eq!(
        ctl(&server, &["get", "/", "--prefix", "--print-value-only"]),
        "old\nold\nold\nnew\n"
    );

    let error = utl_fails(dir, &["archive", "prune", &url, "--retention=0s"]);
    assert!(error.contains("add --force"), "{error}");
    assert_eq!(utl(dir, &["archive", "prune", &url, "--retention=30d"]), "deleted objects: 0\n");
}

#[test]
fn no_tool_guesses_between_two_clusters_with_equal_ids() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let clusters = [1, 2].map(|nth| (start(dir), wait_for_line(dir, nth)));
    for (server, line) in &clusters {
        ctl(server, &["put", "key", line.trim_start_matches('-')]);
    }
    clusters.iter().for_each(|(_, line)| wait_for_revision(dir, 2, &[line]));
    for command in [
        &["archive", "restore", &url][..],
        &["archive", "restore", &url, "--revision=2"],
        &["archive", "changes", &url],
        &["inspect", "history", &url, "key"],
        &["inspect", "keys", &url],
    ] {
        let error = utl_fails(dir, command);
        assert!(error.contains("written at the same time"), "{error}");
    }
    for (server, line) in &clusters {
        ctl(server, &["del", "key"]);
        assert_eq!(put_back::output(server, &["put-back", &url, "key"]).status.code(), Some(128));
        ctl(server, &["put-back", &url, "key", line, "--revision=2"]);
        assert_eq!(ctl(server, &["get", "key", "--print-value-only"]).trim(), &line[2..]);
    }
}

#[test]
fn what_a_restored_cluster_inherits_is_listed_once() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut server = start(dir);
    wait_for_line(dir, 1);
    for words in [&["put", "key", "one"][..], &["del", "key"], &["put", "key", "two"]] {
        ctl(&server, words);
    }
    assert!(server.stop());
    fs::remove_dir_all(server.data_dir()).expect("it is lost");
    let data_dir = format!("--data-dir={}", server.data_dir().display());
    utl(dir, &[&["archive", "restore", &url, "--revision=3", &data_dir][..], &MEMBER].concat());
    server.restart();
    wait_for_line(dir, 2);
    ctl(&server, &["put", "key", "three"]);
    assert!(server.stop());
    let history = utl(dir, &["inspect", "history", &url, "key"]);
    let ends: Vec<_> = history.lines().skip(1).filter_map(|row| row.rsplit(' ').next()).collect();
    assert_eq!(ends, ["1):", "\"one\"", "deleted", "\"two\"", "3):", "\"three\""], "{history}");
}

#[test]
fn prune_keeps_the_line_that_was_written_last() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut original = start(dir);
    let line = wait_for_line(dir, 1);
    let mut drill = start(dir);
    wait_for_line(dir, 2);
    assert!(drill.stop());
    ctl(&original, &["put", "key", "value"]);
    wait_for_revision(dir, 2, &[&line]);
    assert!(original.stop());
    utl(dir, &["archive", "prune", &url, "--retention=0s", "--force"]);
    wait_for_revision(dir, 2, &[]);
}

#[test]
fn no_older_line_stands_in_for_the_lost_beginning_of_a_newer_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (dir, url) = (dir.path(), archive_url(dir.path()));
    let mut older = start(dir);
    ctl(&older, &["put", "key", "of the older one"]);
    wait_for_revision(dir, 2, &[]);
    assert!(older.stop());
    let newer = start(dir);
    let line = wait_for_line(dir, 2);
    let has = |part: &str| {
        let is_it = |name: &str| name.contains(&line["--line=".len()..]) && name.contains(part);
        objects(dir).into_iter().find(|path| is_it(&path.to_string_lossy()))
    };
    wait_until(|| has("/heartbeat/").is_some());
    let first = has("/manifest").expect("it is whole");
    ctl(&newer, &["put", "key", "of the newer one"]);
    ctl(&newer, &["put", "key", "later"]);
    fs::remove_dir_all(first.parent().expect("a folder")).expect("it is there");
    let restore = ["archive", "restore", &url, "--data-dir=restored", "--revision=2"];
    assert!(utl_fails(dir, &restore).contains("has no complete checkpoint"));
    wait_until(|| has("/manifest").is_some());
    assert!(
        utl_fails(dir, &restore).contains("has no complete checkpoint before that point in time")
    );
}
