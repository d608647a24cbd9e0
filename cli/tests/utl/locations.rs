//! Snapshots in all places: pipes, files by their URL, and object stores, also those that fail.
//!
//! The tools get no variables but those that a test sets: they must look for credentials nowhere else.

use crate::fixtures;
use crate::mock_store::{MockStore, Respond, response};
use keel_testing::calls::put;
use keel_testing::files::{self, temp_dir};
use keel_testing::minio::Minio;
use keel_testing::server::{Server, Signal};
use keel_testing::terminal::Terminal;
use keel_testing::tool::{Tool, ToolOutput, etcdutl};
use keel_testing::wait::TIMEOUT;
use keel_testing::{assert_contains, block_on, in_parallel, ours};
use std::fs::File;
use std::iter;
use std::path::Path;

/// Runs a command with a file as its input.
fn run_on_file(tool: &Tool, words: &str, input: &Path) -> ToolOutput {
    ToolOutput::of(tool.command(words).stdin(File::open(input).expect("the input file exists")))
}

/// The last line of a command that must fail with exit code 1.
fn error(output: &ToolOutput) -> String {
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    output.stderr.lines().last().expect("the tool prints an error").to_owned()
}

/// A server with a few MiB.
fn server(mebibytes: usize) -> Server {
    let server = Server::start(&ours());
    block_on(async {
        for nth in 0..=mebibytes {
            let value = "x".repeat(if nth == 0 { 1 } else { 1 << 20 });
            put(server.endpoint(), &format!("key{nth}"), &value).await;
        }
    });
    server
}

#[test]
fn a_snapshot_goes_through_pipes_and_urls_of_files() {
    let server = server(0);
    let [ctl, utl] = [server.ctl(), server.utl()].map(Tool::env_clear);
    let dir = &server.launch.dir;
    let piped = ctl.run("snapshot save -");
    piped.ok();
    let piped = piped.bytes;
    for (to, name) in
        [("whole.db", "whole.db"), ("./-", "-"), ("s3:", "s3:"), ("FILE://./a%20b.db", "a b.db")]
    {
        let printed = ctl.ok(&["snapshot", "save", to]);
        assert!(printed.starts_with("Snapshot saved at "), "{printed}");
        let saved = files::read(dir.join(name));
        assert!(saved == piped, "{to}: {} bytes, not {}", saved.len(), piped.len());
    }
    let from_pipe = |words: &str| run_on_file(&utl, words, &dir.join("whole.db")).ok();
    let whole = format!("file://{}/whole.db", dir.display());
    let status = utl.ok("snapshot status whole.db");
    assert_eq!(from_pipe("snapshot status -"), status);
    assert_eq!(utl.ok(&format!("snapshot status {whole}")), status);
    let hash = utl.ok("hashkv whole.db");
    from_pipe("snapshot restore - --data-dir one");
    utl.ok(&format!("snapshot restore {whole} --data-dir new/two"));
    for restored in ["one", "new/two"] {
        assert_eq!(utl.ok(&format!("hashkv {restored}")), hash);
    }
}

#[test]
fn what_comes_through_a_pipe_is_verified() {
    let dir = temp_dir();
    fixtures::make(dir.path());
    for (file, why) in [
        ("flipped.db", "expected sha256"),
        ("plain.db", "snapshot missing hash but --skip-hash-check=false"),
    ] {
        let utl = etcdutl(dir.path()).env_clear();
        let error =
            error(&run_on_file(&utl, "snapshot restore - --data-dir new", &dir.path().join(file)));
        assert_contains(&error, why);
        assert!(!dir.path().join("new").exists());
    }
}

#[test]
fn a_terminal_is_neither_saved_to_nor_read_from() {
    let server = server(0);

    for (tool, words, why) in [
        (server.ctl(), "snapshot save -", "standard output is a terminal"),
        (server.utl(), "snapshot restore - --data-dir new", "standard input is a terminal"),
    ] {
        let (printed, status) = Terminal::start(tool.env_clear().command(words)).wait();
        assert_contains(&printed, why);
        assert_eq!(status.code(), Some(1));
    }
}

#[test]
fn a_snapshot_goes_through_s3() {
    let store = Minio::start();
    // More than two parts of an upload.
    let server = server(17);
    let [ctl, utl] =
        [server.ctl(), server.utl()].map(|tool| tool.env_clear().envs(&store.variables()));
    for name in ["large.db", "large.db", "new/a%20b.db"] {
        let url = format!("s3://backups/{name}");
        let printed = ctl.ok(&format!("snapshot save {url}"));
        assert!(printed.starts_with("Snapshot saved at s3://backups/"), "{printed}");
        assert_contains(&printed, "\nServer version 3.");
    }
    ctl.ok("snapshot save a.db");
    let status = utl.ok("snapshot status a.db");
    let url = "s3://backups/new/a%20b.db";
    assert_eq!(utl.ok(&format!("snapshot status {url}")), status);
    utl.ok(&format!("snapshot restore {url} --data-dir new"));
    let hash = |what: &str| utl.ok(&format!("hashkv {what}"));
    assert_eq!(hash("new"), hash("a.db"));
    let mut bundled = utl.command(&format!("snapshot status {url}"));
    let [_, (usual, authority), ..] = store.variables();
    bundled.env_remove(usual).env("AWS_CA_BUNDLE", authority);
    assert_eq!(ToolOutput::of(&mut bundled).ok(), status);
    let error = error(&utl.run("snapshot status s3://backups/none"));
    assert_contains(&error, "s3://backups/none: 404 Not Found");
}

#[test]
fn a_store_that_fails_ends_the_command_with_its_reason() {
    let server = server(0);
    let cases: [(Respond, &str); 4] = [
        (|_| response("500 Internal Server Error", "", "x\ny"), "500 Internal Server Error"),
        (
            |_| {
                let body = "<Error><Code>SlowDown</Code><Message>Send less</Message></Error>";
                response("503 Slow Down", "", body)
            },
            "503 Service Unavailable (SlowDown: Send less)",
        ),
        (|_| Some(String::from("HTTP/1.1 200 O")), "connection closed before message completed"),
        (|_| None, "no response within the time limit"),
    ];
    // Side by side, since each waits between its retries.
    in_parallel(&cases, |&(respond, why)| {
        let store = MockStore::start(respond);
        let timeout = if respond("").is_none() { "1s" } else { "1 min" };
        let ctl = server.ctl().env_clear().envs(&store.variables()).env("AWS_TIMEOUT", timeout);
        let output = ctl.run("snapshot save s3://b/a.db");
        let error = error(&output);
        assert!(error.starts_with("Error: s3://b/a.db: ") && error.ends_with(why), "{error}");
        assert!(output.stdout.is_empty(), "nothing was saved");
        let requests: Vec<String> = store.requests.try_iter().collect();
        assert_eq!(requests, vec!["PUT /b/a.db"; 11], "ten retries");
    });
}

#[test]
fn credentials_that_expire_are_renewed() {
    let dir = temp_dir();
    files::write(dir.path().join("token"), "any");
    let store = MockStore::start(|request| {
        let body = match request {
            "GET /credentials" => {
                r#"{"AccessKeyId": "any", "SecretAccessKey": "any", "Token": "any",
                    "Expiration": "2020-01-01T00:00:00Z"}"#
            }
            _ => {
                "<ListBucketResult><CommonPrefixes><Prefix>a/0000000000000007/</Prefix></CommonPrefixes>\
                 </ListBucketResult>"
            }
        };
        response("200 OK", "", body)
    });
    let [endpoint, allow_http, ..] = store.variables();
    let utl = etcdutl(dir.path())
        .env_clear()
        .env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{}/credentials", endpoint.1))
        .env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", dir.path().join("token"))
        .envs(&[endpoint, allow_http]);
    assert_eq!(utl.ok("archive status s3://b/a"), "cluster 7\n");
    let requests: Vec<String> = store.requests.try_iter().collect();
    let is_renewal: Vec<bool> = requests.iter().map(|it| it == "GET /credentials").collect();
    assert_eq!(is_renewal, [true, false, true, false], "{requests:?}");
}

#[test]
fn a_variable_that_cannot_be_used_stops_a_server_and_its_check() {
    let dir = temp_dir();
    files::write(dir.path().join("bundle"), "no certificate");
    let store = MockStore::start(|_| response("403 Forbidden", "", ""));
    let etcd = Tool::ours("etcd").in_dir(dir.path()).env_clear().envs(&store.variables());
    let flags = "--archive-url=s3://b/a --listen-peer-urls=unix://peer:0 \
                 --listen-client-urls=unix://client:0 --advertise-client-urls=unix://client:0";
    let (check, start) = (&format!("check-flags {flags}"), flags);
    for (name, value, why) in [
        ("AWS_CA_BUNDLE", "bundle", "AWS_CA_BUNDLE: bundle: the file contains no certificate"),
        ("AWS_TIMEOUT", "1year", "AWS_TIMEOUT is not a duration"),
    ] {
        etcd.clone().env(name, value).run(check).says(1, why);
        etcd.clone().env(name, value).run(start).says(1, why);
    }
    // The chart's preflight has none of the members' files.
    let lacking = etcd.env("AWS_CA_BUNDLE", "none").env("AWS_TIMEOUT", "1d");
    lacking.ok(check);
    lacking.run(start).says(1, "AWS_CA_BUNDLE: open none: no such file");
}

#[test]
fn a_missing_right_to_read_is_named() {
    let dir = temp_dir();
    let store = MockStore::start(|_| response("403 Forbidden", "", ""));
    let utl = etcdutl(dir.path()).env_clear().envs(&store.variables());
    let error = error(&utl.run("snapshot status s3://b/a.db"));
    assert!(error.ends_with("reading needs the permission s3:GetObject"), "{error}");
}

#[test]
fn an_object_that_ends_early_is_not_restored() {
    let dir = temp_dir();
    let store = MockStore::start(|_| {
        let headers = "Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
        let whole = response("200 OK", headers, &"x".repeat(20_000))?;
        Some(whole[..10_000].to_owned())
    });
    let utl = etcdutl(dir.path()).env_clear().envs(&store.variables());
    let error = error(&utl.run("snapshot restore s3://b/a.db --data-dir new"));
    assert!(error.starts_with("Error: s3://b/a.db: "), "{error}");
    assert!(!dir.path().join("new").exists());
}

#[test]
fn an_interrupted_upload_deletes_what_it_sent() {
    let server = server(9);
    let store = MockStore::start(|request| match request.split_once(' ')? {
        ("POST", _) => response(
            "200 OK",
            "",
            "<InitiateMultipartUploadResult><UploadId>one</UploadId></InitiateMultipartUploadResult>",
        ),
        ("DELETE", _) => response("204 No Content", "", ""),
        _ => None,
    });
    let ctl = server.ctl().env_clear().envs(&store.variables()).env("AWS_TIMEOUT", "1 min");
    let mut upload = ctl.spawn("snapshot save s3://b/a.db");
    let next = || store.requests.recv_timeout(TIMEOUT).expect("the store gets another request");
    assert_eq!(next(), "POST /b/a.db?uploads=");
    // Parts are sent side by side.
    assert!(next().starts_with("PUT /b/a.db?partNumber="));
    upload.signal(Signal::TERM);
    let after_parts = iter::repeat_with(next).find(|request| !request.starts_with("PUT "));
    assert_eq!(after_parts.as_deref(), Some("DELETE /b/a.db?uploadId=one"));
    assert_eq!(error(&upload.wait()), "Error: context canceled");
}
