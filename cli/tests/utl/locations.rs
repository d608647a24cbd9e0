//! Snapshots in all places: pipes, files by their URL, and object stores, also those that fail.

use crate::fixtures;
use crate::mock_store::{MockStore, Respond, response};
use keel_testing::calls::{TIMEOUT, put_request, retry};
use keel_testing::minio::Minio;
use keel_testing::server::Server;
use keel_testing::terminal::{Terminal, terminate};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs::{self, File};
use std::iter;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use tempfile::TempDir;

const CTL: &str = env!("CARGO_BIN_EXE_etcdctl");
const UTL: &str = env!("CARGO_BIN_EXE_etcdutl");

/// A tool that gets no variables but those that a test sets: it must look for credentials nowhere else.
fn tool(program: &str, dir: &Path, words: &str) -> Command {
    let mut tool = Command::new(program);
    tool.args(words.split(' ')).current_dir(dir).env_clear();
    tool
}

/// The output of a command that must succeed.
fn stdout(mut tool: Command) -> Vec<u8> {
    let output = tool.output().expect("our own tool can be run");
    assert!(output.status.success(), "{tool:?}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// The last line of a command that must fail with exit code 1.
fn error(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    stderr.lines().last().expect("it says why").to_owned()
}

/// A server with a few MiB.
fn server(mebibytes: usize) -> Server {
    let server = Server::start(&ours());
    block_on(async {
        for nth in 0..=mebibytes {
            let value = "x".repeat(if nth == 0 { 1 } else { 1 << 20 });
            let request = put_request(&format!("key{nth}"), &value);
            let _: pb::PutResponse =
                retry(server.endpoint(), "/etcdserverpb.KV/Put", &request).await;
        }
    });
    server
}

#[test]
fn a_snapshot_goes_through_pipes_and_urls_of_files() {
    let (server, dir) = (server(0), TempDir::new().expect("a temporary directory"));
    let save = |to: &str| {
        let words = format!("--endpoints {} snapshot save {to}", server.endpoint());
        stdout(tool(CTL, dir.path(), &words))
    };
    let piped = save("-");
    for (to, name) in
        [("whole.db", "whole.db"), ("./-", "-"), ("s3:", "s3:"), ("FILE://./a%20b.db", "a b.db")]
    {
        let printed = String::from_utf8(save(to)).expect("text");
        assert!(printed.starts_with("Snapshot saved at "), "{printed}");
        let saved = fs::read(dir.path().join(name)).expect(name);
        assert!(saved == piped, "{to}: {} bytes, not {}", saved.len(), piped.len());
    }
    let from_pipe = |words: &str| {
        let mut tool = tool(UTL, dir.path(), words);
        tool.stdin(File::open(dir.path().join("whole.db")).expect("it was saved"));
        stdout(tool)
    };
    let whole = format!("file://{}/whole.db", dir.path().display());
    let status = stdout(tool(UTL, dir.path(), "snapshot status whole.db"));
    assert_eq!(from_pipe("snapshot status -"), status);
    assert_eq!(stdout(tool(UTL, dir.path(), &format!("snapshot status {whole}"))), status);
    let hash = stdout(tool(UTL, dir.path(), "hashkv whole.db"));
    from_pipe("snapshot restore - --data-dir one");
    stdout(tool(UTL, dir.path(), &format!("snapshot restore {whole} --data-dir new/two")));
    for restored in ["one", "new/two"] {
        assert_eq!(stdout(tool(UTL, dir.path(), &format!("hashkv {restored}"))), hash);
    }
}

#[test]
fn what_comes_through_a_pipe_is_verified() {
    let dir = TempDir::new().expect("a temporary directory");
    fixtures::make(dir.path());
    for (file, why) in [
        ("flipped.db", "expected sha256"),
        ("plain.db", "snapshot missing hash but --skip-hash-check=false"),
    ] {
        let mut tool = tool(UTL, dir.path(), "snapshot restore - --data-dir new");
        tool.stdin(File::open(dir.path().join(file)).expect("it was made"));
        let error = error(&tool.output().expect("our own tool can be run"));
        assert!(error.contains(why), "{error}");
        assert!(!dir.path().join("new").exists());
    }
}

#[test]
fn a_terminal_is_neither_saved_to_nor_read_from() {
    let (server, dir) = (server(0), TempDir::new().expect("a temporary directory"));
    let save = format!("--endpoints {} snapshot save -", server.endpoint());
    for (program, words, why) in [
        (CTL, save.as_str(), "standard output is a terminal"),
        (UTL, "snapshot restore - --data-dir new", "standard input is a terminal"),
    ] {
        let (printed, status) = Terminal::start(tool(program, dir.path(), words)).wait();
        assert!(printed.contains(why), "{printed}");
        assert_eq!(status.code(), Some(1));
    }
}

#[test]
fn a_snapshot_goes_through_s3() {
    let Some(store) = Minio::start() else { return };
    // More than two parts of an upload.
    let (server, dir) = (server(17), TempDir::new().expect("a temporary directory"));
    let endpoint = format!("--endpoints {}", server.endpoint());
    let with_store = |program: &str, words: &str| {
        let mut tool = tool(program, dir.path(), words);
        tool.envs(store.variables());
        tool
    };
    for name in ["large.db", "large.db", "new/a%20b.db"] {
        let url = format!("s3://backups/{name}");
        let printed = stdout(with_store(CTL, &format!("{endpoint} snapshot save {url}")));
        let printed = String::from_utf8(printed).expect("text");
        assert!(printed.starts_with("Snapshot saved at s3://backups/"), "{printed}");
        assert!(printed.contains("\nServer version 3."), "{printed}");
    }
    stdout(tool(CTL, dir.path(), &format!("{endpoint} snapshot save a.db")));
    let status = stdout(tool(UTL, dir.path(), "snapshot status a.db"));
    let url = "s3://backups/new/a%20b.db";
    assert_eq!(stdout(with_store(UTL, &format!("snapshot status {url}"))), status);
    stdout(with_store(UTL, &format!("snapshot restore {url} --data-dir new")));
    let hash = |what: &str| stdout(tool(UTL, dir.path(), &format!("hashkv {what}")));
    assert_eq!(hash("new"), hash("a.db"));
    let mut bundled = with_store(UTL, &format!("snapshot status {url}"));
    let [_, (usual, authority), ..] = store.variables();
    bundled.env_remove(usual).env("AWS_CA_BUNDLE", authority);
    assert_eq!(stdout(bundled), status);
    let missing = with_store(UTL, "snapshot status s3://backups/none").output();
    let error = error(&missing.expect("our own tool can be run"));
    assert!(error.contains("s3://backups/none: 404 Not Found"), "{error}");
}

#[test]
fn a_store_that_fails_ends_the_command_with_its_reason() {
    let (server, dir) = (server(0), TempDir::new().expect("a temporary directory"));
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
    std::thread::scope(|scope| {
        for (respond, why) in cases {
            let (server, dir) = (&server, dir.path());
            scope.spawn(move || {
                let store = MockStore::start(respond);
                let words = format!("--endpoints {} snapshot save s3://b/a.db", server.endpoint());
                let output = tool(CTL, dir, &words).envs(store.variables()).output();
                let output = output.expect("our own tool can be run");
                let error = error(&output);
                assert!(
                    error.starts_with("Error: s3://b/a.db: ") && error.ends_with(why),
                    "{error}"
                );
                assert!(output.stdout.is_empty(), "nothing was saved");
                let requests: Vec<String> = store.requests.try_iter().collect();
                assert_eq!(requests, vec!["PUT /b/a.db"; 11], "ten retries");
            });
        }
    });
}

#[test]
fn credentials_that_expire_are_renewed() {
    let dir = TempDir::new().expect("a temporary directory");
    fs::write(dir.path().join("token"), "any").expect("there is room");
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
    let mut tool = tool(UTL, dir.path(), "archive status s3://b/a");
    tool.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{}/credentials", endpoint.1));
    tool.env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", dir.path().join("token"));
    tool.envs([endpoint, allow_http]);
    assert_eq!(stdout(tool), b"cluster 7\n");
    let requests: Vec<String> = store.requests.try_iter().collect();
    let is_renewal: Vec<bool> = requests.iter().map(|it| it == "GET /credentials").collect();
    assert_eq!(is_renewal, [true, false, true, false], "{requests:?}");
}

#[test]
fn a_missing_right_to_read_is_named() {
    let dir = TempDir::new().expect("a temporary directory");
    let store = MockStore::start(|_| response("403 Forbidden", "", ""));
    let mut tool = tool(UTL, dir.path(), "snapshot status s3://b/a.db");
    let error = error(&tool.envs(store.variables()).output().expect("our own tool can be run"));
    assert!(error.ends_with("reading needs the permission s3:GetObject"), "{error}");
}

#[test]
fn an_object_that_ends_early_is_not_restored() {
    let dir = TempDir::new().expect("a temporary directory");
    let store = MockStore::start(|_| {
        let headers = "Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
        let whole = response("200 OK", headers, &"x".repeat(20_000))?;
        Some(whole[..10_000].to_owned())
    });
    let mut tool = tool(UTL, dir.path(), "snapshot restore s3://b/a.db --data-dir new");
    let error = error(&tool.envs(store.variables()).output().expect("our own tool can be run"));
    assert!(error.starts_with("Error: s3://b/a.db: "), "{error}");
    assert!(!dir.path().join("new").exists());
}

#[test]
fn an_interrupted_upload_deletes_what_it_sent() {
    let (server, dir) = (server(9), TempDir::new().expect("a temporary directory"));
    let store = MockStore::start(|request| match request.split_once(' ')? {
        ("POST", _) => response(
            "200 OK",
            "",
            "<InitiateMultipartUploadResult><UploadId>one</UploadId></InitiateMultipartUploadResult>",
        ),
        ("DELETE", _) => response("204 No Content", "", ""),
        _ => None,
    });
    let words = format!("--endpoints {} snapshot save s3://b/a.db", server.endpoint());
    let mut tool = tool(CTL, dir.path(), &words);
    tool.envs(store.variables()).env("AWS_TIMEOUT", "1 min").stderr(Stdio::piped());
    let program = tool.spawn().expect("our own tool can be run");
    let next = || store.requests.recv_timeout(TIMEOUT).expect("it goes on");
    assert_eq!(next(), "POST /b/a.db?uploads=");
    // Parts are sent side by side.
    assert!(next().starts_with("PUT /b/a.db?partNumber="));
    terminate(&program);
    let after_parts = iter::repeat_with(next).find(|request| !request.starts_with("PUT "));
    assert_eq!(after_parts.as_deref(), Some("DELETE /b/a.db?uploadId=one"));
    let output = program.wait_with_output().expect("our own child can be waited for");
    assert_eq!(error(&output), "Error: context canceled");
}
