//! `etcdctl put-back`: deleted keys come back from an archive, and what others write meanwhile stays.

use crate::restore::run;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, retry};
use keel_testing::ours;
use keel_testing::server::Server;
use keel_wire::messages::pb::etcdserverpb as pb;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;

fn command(server: &Server, words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.args(["--endpoints", server.endpoint()]).args(words);
    command
}

pub(crate) fn output(server: &Server, words: &[&str]) -> Output {
    command(server, words).output().expect("our own tool can be run")
}

/// The output of a command that must succeed.
pub(crate) fn ctl(server: &Server, words: &[&str]) -> String {
    let out = output(server, words);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "etcdctl {words:?}: {stderr}");
    String::from_utf8_lossy(&out.stdout).into_owned()
}

#[test]
fn a_deleted_prefix_comes_back_from_the_archive() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let url = format!("file://{}/archive", dir.path().display());
    let flags = [&format!("--archive-url={url}"), "--archive-interval=1s"];
    let server = Server::start_with(&ours(), &flags);
    for key in ["a", "b", "c"] {
        ctl(&server, &["put", &format!("/app/{key}"), "old"]);
    }
    let put_back = ["put-back", &url, "/app/", "--prefix"];
    let dry_run = [&put_back[..], &["--dry-run", "--revision=4", "-w", "json"]].concat();
    let begun = Instant::now();
    let found = loop {
        let out = output(&server, &dry_run);
        if out.status.success() {
            break serde_json::from_slice::<Value>(&out.stdout).expect("JSON");
        }
        assert!(begun.elapsed() < TIMEOUT, "{}", String::from_utf8_lossy(&out.stderr));
        std::thread::sleep(POLL_INTERVAL);
    };
    assert_eq!(found["equal"], 3, "{found}");
    ctl(&server, &["del", "/app/", "--prefix"]);
    for key in ["b", "d"] {
        ctl(&server, &["put", &format!("/app/{key}"), "newer"]);
    }

    // A time before the deletion.
    let at = format!("--at={}", found["time"].as_str().expect("an archive tells the time"));
    let printed = ctl(&server, &[&put_back[..], &[&at]].concat());
    assert!(printed.starts_with("revision 4, of "), "{printed}");
    assert!(
        printed.ends_with(
            "missing \"/app/a\": 3 B\n\
             changed \"/app/b\" at revision 6: 3 B then, 5 B now\n\
             missing \"/app/c\": 3 B\n\
             new     \"/app/d\" since revision 7: 5 B\n\
             keys put back: 2, changed since and left alone: 1, equal: 0, new: 1\n"
        ),
        "{printed}"
    );
    let values = ["get", "/app/", "--prefix", "--print-value-only"];
    assert_eq!(ctl(&server, &values), "old\nnewer\nold\nnewer\n");
    let printed = ctl(&server, &[&put_back[..], &[&at, "--overwrite"]].concat());
    assert!(printed.ends_with("keys put back: 0, overwritten: 1, equal: 2, new: 1\n"), "{printed}");
    assert_eq!(ctl(&server, &values), "old\nold\nold\nnewer\n");
}

/// Keys whose names are so long that a pipe does not hold the list of all.
const KEYS: usize = 1000;

fn name(nth: usize) -> String {
    format!("/app/{nth:0250}")
}

/// Begins to put all keys back. It goes on only while its output is read.
fn begin(server: &Server, dir: &Path) -> (Child, BufReader<impl Read>) {
    let snapshot = dir.join("s.db").display().to_string();
    ctl(server, &["del", "/app/", "--prefix"]);
    let mut begun = command(server, &["put-back", &snapshot, "/app/", "--prefix"]);
    let begun = begun.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut begun = begun.expect("our own tool can be run");
    let mut stdout = BufReader::new(begun.stdout.take().expect("it was asked for"));
    let mut line = String::new();
    stdout.read_line(&mut line).expect("a pipe can be read");
    assert!(line.starts_with("revision "), "{line}");
    (begun, stdout)
}

/// Reads the rest; returns the exit code, standard output and standard error.
fn end(begun: Child, mut stdout: BufReader<impl Read>) -> (Option<i32>, String, String) {
    let mut rest = String::new();
    stdout.read_to_string(&mut rest).expect("a pipe can be read");
    let out = begun.wait_with_output().expect("it ends");
    (out.status.code(), rest, String::from_utf8_lossy(&out.stderr).into_owned())
}

#[test]
fn what_others_write_meanwhile_stays_and_an_interrupted_command_goes_on() {
    run(async |dir| {
        let server = Server::start(&ours());
        for first in (0..KEYS).step_by(100) {
            let put = |nth| pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put_request(&name(nth), "old"))),
            };
            let success = (first..first + 100).map(put).collect();
            let txn = pb::TxnRequest { success, ..Default::default() };
            let _: pb::TxnResponse = retry(server.endpoint(), "/etcdserverpb.KV/Txn", &txn).await;
        }
        ctl(&server, &["snapshot", "save", &dir.join("s.db").display().to_string()]);

        let last = name(KEYS - 1);
        let (begun, stdout) = begin(&server, dir);
        ctl(&server, &["put", &last, "mine"]);
        let (code, listed, error) = end(begun, stdout);
        assert_eq!(code, Some(1), "{error}");
        assert!(error.contains("changed meanwhile and were left alone: 1;"), "{error}");
        let skipped = format!("skipped \"{last}\": it changed while this command ran\n");
        assert!(listed.contains(&skipped) && listed.contains("keys put back: 999,"), "{listed}");
        assert_eq!(ctl(&server, &["get", &last, "--print-value-only"]), "mine\n");

        let (begun, stdout) = begin(&server, dir);
        let pid = begun.id().to_string();
        let sent = Command::new("kill").args(["-INT", &pid]).status();
        assert!(sent.is_ok_and(|status| status.success()), "a signal can be sent");
        let (code, listed, error) = end(begun, stdout);
        assert_eq!(code, Some(1), "{error}");
        assert!(error.contains("interrupted: run the command again"), "{error}");
        let written = listed.lines().filter(|line| line.starts_with("missing ")).count();
        assert!(listed.contains(&format!("keys put back: {written},")), "{listed}");
        let snapshot = dir.join("s.db").display().to_string();
        let rest = ctl(&server, &["put-back", &snapshot, "/app/", "--prefix"]);
        let counts = format!(
            "keys put back: {}, changed since and left alone: 0, equal: {written},",
            KEYS - written
        );
        assert!(written < KEYS && rest.contains(&counts), "{written} {rest}");
    });
}

#[test]
fn objects_of_kubernetes_are_shown_as_they_would_come_back() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let snapshot = dir.path().join("s.db").display().to_string();
    let server = Server::start(&ours());
    let object = |size: u8| {
        format!(r#"{{"apiVersion":"a.example/v1","kind":"Pool","metadata":{{}},"size":{size}}}"#)
    };
    for key in ["/registry/a", "/registry/b"] {
        ctl(&server, &["put", key, &object(1)]);
    }
    ctl(&server, &["snapshot", "save", &snapshot]);
    ctl(&server, &["del", "/registry/a"]);
    ctl(&server, &["put", "/registry/b", &object(2)]);
    let printed = ctl(&server, &["put-back", &snapshot, "/", "--prefix", "--dry-run", "--decode"]);
    assert!(printed.contains("\nsize: 1\nchanged "), "{printed}");
    assert!(printed.contains("\n-size: 2\n+size: 1\n"), "{printed}");
}
