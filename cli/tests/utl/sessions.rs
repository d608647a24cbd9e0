//! The output of etcdutl, command by command and format by format, as etcd 3.7.5's own tool printed
//! it.
//!
//! `RECORD=<folder with etcd, etcdctl and etcdutl> cargo test --test utl` records it
//! again, and also the snapshots if they are missing. `common/src/sessions/mod.rs` describes the format: here
//! each command finds the files in their original state. Of a log line, the level, the message and
//! some fields are compared.

use crate::fixtures;
use keel_testing::server::Server;
use keel_testing::sessions::{Runner, differences};
use keel_testing::tool::Tool;
use keel_testing::{files, ours, program, shells};
use std::path::{Path, PathBuf};

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/utl/sessions")
}

fn sessions() -> Vec<PathBuf> {
    let sessions = files::list(&folder());
    assert!(!sessions.is_empty(), "no session in {}", folder().display());
    sessions
}

fn run(text: &str, utl: &Path) -> String {
    Runner::on_files(utl, fixtures::make).run(text)
}

#[test]
fn etcdutl_prints_what_etcds_prints() {
    let record = std::env::var_os("RECORD").map(PathBuf::from);
    if let Some(peers) = &record {
        record_snapshots(peers);
    }
    let utl = match &record {
        Some(peers) => peers.join("etcdutl"),
        None => program("etcdutl"),
    };
    let mut shown = String::new();
    for path in sessions() {
        let text = files::read_to_string(&path);
        let output = run(&text, &utl);
        if record.is_some() {
            files::write(&path, output);
        } else {
            shown += &differences(&text, &output);
        }
    }
    assert!(shown.is_empty(), "sessions go otherwise:\n{shown}");
}

/// Commands that only keel has. `REWRITE=1` rewrites the expected output.
#[test]
fn what_lies_in_files_is_shown() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/utl/inspect.txt");
    let text = files::read_to_string(&path);
    let make = |dir: &Path| {
        fixtures::make(dir);
        fixtures::keel_data_dir(&dir.join("ours"));
    };
    let output = Runner::on_files(&program("etcdutl"), make).run(&text);
    if std::env::var_os("REWRITE").is_some() {
        files::write(&path, output);
    } else {
        let shown = differences(&text, &output);
        assert!(shown.is_empty(), "{} goes otherwise:\n{shown}", path.display());
    }
}

#[test]
fn completion_is_a_script() {
    let utl = &program("etcdutl");
    shells::check_completion(utl, &["snapshot", "hashkv", "migrate", "inspect"]);
    for (line, candidates) in
        [("snapshot r", "restore"), ("snapshot restore --b", "--bump-revision"), ("-w j", "json")]
    {
        assert_eq!(shells::candidates(utl, line), candidates, "etcdutl {line}");
    }
    for (line, answer) in [
        ("snapshot restore --data-dir ", ":16"),
        ("migrate ", "--data-dir --target-version :0"),
        ("migrate --data-dir d --", "--target-version :4"),
        ("hashkv --wal-dir ", ":16"),
    ] {
        assert_eq!(shells::answer(utl, line), answer, "etcdutl {line}");
    }
}

/// Creates the snapshots that all sessions start from, with a server of etcd and one of keel.
fn record_snapshots(peers: &Path) {
    for (etcd, path) in
        [(peers.join("etcd"), fixtures::recorded()), (ours(), fixtures::recorded_of_ours())]
    {
        if !path.exists() {
            record_snapshot(&etcd, &peers.join("etcdctl"), &path);
        }
    }
}

fn record_snapshot(etcd: &Path, ctl: &Path, path: &Path) {
    let server = Server::start(etcd);
    let ctl = Tool::new(ctl).endpoints(server.endpoint());
    for n in 1..=40 {
        ctl.ok(&format!("put key{n} value{n}"));
    }
    ctl.ok("lease grant 100000");
    ctl.ok("put key1 value1");
    ctl.ok("del key2");
    ctl.ok("put key2 again");
    ctl.ok("del key3");
    ctl.ok("compaction 20");
    ctl.ok("put behind it");
    ctl.ok(&format!("snapshot save {}", path.display()));
}
