//! `etcdctl put-back`: deleted keys come back from an archive, and what others write meanwhile stays.

use keel_load::child::OwnedProcess;
use keel_testing::calls::{ask, put_request, txn_request};
use keel_testing::files::temp_dir;
use keel_testing::server::{Server, Signal};
use keel_testing::tool::{Tool, UNTIL_ARCHIVED};
use keel_testing::{assert_contains, block_on, ours};
use serde_json::Value;
use std::io::{self, BufRead, BufReader};
use std::process::{ChildStderr, ChildStdout, Stdio};

#[test]
fn a_deleted_prefix_comes_back_from_the_archive() {
    let dir = temp_dir();
    let url = format!("file://{}/archive", dir.path().display());
    let flags = [&format!("--archive-url={url}"), "--archive-interval=1s"];
    let server = Server::start_with(&ours(), &flags);
    for key in ["a", "b", "c"] {
        server.ctl().ok(&["put", &format!("/app/{key}"), "old"]);
    }
    let put_back = ["put-back", &url, "/app/", "--prefix"];
    let dry_run = [&put_back[..], &["--dry-run", "--revision=4", "-w", "json"]].concat();
    let found: Value = serde_json::from_str(&server.ctl().retry(&dry_run, UNTIL_ARCHIVED))
        .expect("the output is JSON");
    assert_eq!(found["equal"], 3, "{found}");
    server.ctl().ok("del /app/ --prefix");
    for key in ["b", "d"] {
        server.ctl().ok(&["put", &format!("/app/{key}"), "newer"]);
    }

    // A time before the deletion.
    let at = format!("--at={}", found["time"].as_str().expect("an archive tells the time"));
    let printed = server.ctl().ok(&[&put_back[..], &[&at]].concat());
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
    assert_eq!(server.ctl().ok(&values), "old\nnewer\nold\nnewer\n");
    let printed = server.ctl().ok(&[&put_back[..], &[&at, "--overwrite"]].concat());
    assert!(printed.ends_with("keys put back: 0, overwritten: 1, equal: 2, new: 1\n"), "{printed}");
    assert_eq!(server.ctl().ok(&values), "old\nold\nold\nnewer\n");
}

/// Keys whose names are so long that a pipe does not hold the list of all.
const KEYS: usize = 1000;

fn name(nth: usize) -> String {
    format!("/app/{nth:0250}")
}

const PUT_BACK_ALL: &str = "put-back s.db /app/ --prefix";

/// A command that puts all keys back. It prints into a pipe, so it goes on only while that is read.
struct PausedPutBack {
    process: OwnedProcess,
    stdout: BufReader<ChildStdout>,
    stderr: ChildStderr,
}

impl PausedPutBack {
    /// Deletes the keys, and starts the command.
    fn begin(ctl: &Tool) -> PausedPutBack {
        ctl.ok("del /app/ --prefix");
        let mut command = ctl.command(PUT_BACK_ALL);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = OwnedProcess::spawn(&mut command).expect("etcdctl can be started");
        let (_, Some(stdout), Some(stderr)) = process.take_pipes() else {
            unreachable!("both outputs are piped")
        };
        let (mut stdout, mut line) = (BufReader::new(stdout), String::new());
        stdout.read_line(&mut line).expect("etcdctl prints text");
        assert!(line.starts_with("revision "), "{line}");
        PausedPutBack { process, stdout, stderr }
    }

    /// Lets it run to its end, which must be exit code 1 with this error. Returns the rest of its output.
    fn fails_with(mut self, expected: &str) -> String {
        let listed = io::read_to_string(self.stdout).expect("etcdctl prints text");
        let error = io::read_to_string(self.stderr).expect("etcdctl prints text");
        let status = self.process.wait_blocking().expect("a child process can be reaped");
        assert_eq!(status.code(), Some(1), "{error}");
        assert_contains(&error, expected);
        listed
    }
}

#[test]
fn what_others_write_meanwhile_stays_and_an_interrupted_command_goes_on() {
    let server = Server::start(&ours());
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|nth| put_request(&name(nth), "old"));
        block_on(ask(server.endpoint(), &txn_request(puts.collect())));
    }
    server.ctl().ok("snapshot save s.db");
    a_write_meanwhile_stays(&server.ctl());
    an_interrupted_command_goes_on(&server.ctl());
}

fn a_write_meanwhile_stays(ctl: &Tool) {
    let (last, put_back) = (name(KEYS - 1), PausedPutBack::begin(ctl));
    ctl.ok(&["put", &last, "mine"]);
    let listed = put_back.fails_with("changed meanwhile and were left alone: 1;");
    let skipped = format!("skipped \"{last}\": it changed while this command ran\n");
    assert!(listed.contains(&skipped) && listed.contains("keys put back: 999,"), "{listed}");
    assert_eq!(ctl.ok(&["get", &last, "--print-value-only"]), "mine\n");
}

fn an_interrupted_command_goes_on(ctl: &Tool) {
    let put_back = PausedPutBack::begin(ctl);
    put_back.process.signal(Signal::INT);
    let listed = put_back.fails_with("interrupted: run the command again");
    let written = listed.lines().filter(|line| line.starts_with("missing ")).count();
    assert_contains(&listed, &format!("keys put back: {written},"));
    let rest = ctl.ok(PUT_BACK_ALL);
    let counts = format!(
        "keys put back: {}, changed since and left alone: 0, equal: {written},",
        KEYS - written
    );
    assert!(written < KEYS && rest.contains(&counts), "{written} {rest}");
}

#[test]
fn objects_of_kubernetes_are_shown_as_they_would_come_back() {
    let dir = temp_dir();
    let snapshot = dir.path().join("s.db").display().to_string();
    let server = Server::start(&ours());
    let object = |size: u8| {
        format!(r#"{{"apiVersion":"a.example/v1","kind":"Pool","metadata":{{}},"size":{size}}}"#)
    };
    for key in ["/registry/a", "/registry/b"] {
        server.ctl().ok(&["put", key, &object(1)]);
    }
    server.ctl().ok(&["snapshot", "save", &snapshot]);
    server.ctl().ok("del /registry/a");
    server.ctl().ok(&["put", "/registry/b", &object(2)]);
    let printed =
        server.ctl().ok(&["put-back", &snapshot, "/", "--prefix", "--dry-run", "--decode"]);
    assert_contains(&printed, "\nsize: 1\nchanged ");
    assert_contains(&printed, "\n-size: 2\n+size: 1\n");
}
