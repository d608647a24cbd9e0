//! The audit log: which call gives which line, where it came from, and what is never written.

use base64::prelude::{BASE64_STANDARD, Engine};
use keel_testing::calls::{ask, call_within, put_request, txn_request};
use keel_testing::certificates::Authority;
use keel_testing::files::{self, temp_dir};
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, free_addr};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::wait::{TIMEOUT, such_that, until_blocking};
use keel_testing::{assert_contains, block_on, cannot_run, ours, runtimes, strs};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// A server with an audit log.
struct Audited {
    server: Server,
    log: PathBuf,
    /// The lines that were read.
    read: usize,
    _dir: TempDir,
}

impl Audited {
    fn start(flags: &[&str]) -> Audited {
        let dir = temp_dir();
        let log = dir.path().join("audit");
        let output = format!("--audit-log-outputs={}", log.display());
        let server = Server::start_with(&ours(), &[&[output.as_str()], flags].concat());
        Audited { server, log, read: 0, _dir: dir }
    }

    /// The new lines, up to that of a call that is made here.
    fn new_lines(&mut self) -> Vec<String> {
        let last = format!("last-{}", self.read);
        let delete = pb::DeleteRangeRequest { key: last.clone().into(), ..Default::default() };
        // It may be refused, which has a line, too.
        let deleted = call_within(TIMEOUT, self.server.endpoint(), &delete);
        drop(block_on(deleted));
        let text = until_blocking(&format!("the audit log has a line for {last}"), || {
            such_that(files::read_to_string(&self.log), |text| text.contains(&last))
        });
        let lines = text.lines().skip(self.read).take_while(|line| !line.contains(&last));
        let lines: Vec<_> = lines.map(String::from).collect();
        self.read += lines.len() + 1;
        lines
    }
}

/// A line without its time and duration, and with words for addresses and random ids.
fn normalized(line: &str) -> String {
    let value: serde_json::Value = serde_json::from_str(line).expect(line);
    let client = value["client"].as_str().unwrap_or_default();
    let (_, line) = line.split_once(r#"Z","#).expect("a time comes first");
    let line = match line.rsplit_once(r#","seconds":"#) {
        Some((line, seconds)) => {
            let seconds = seconds.strip_suffix('}').expect("the duration is the last");
            assert!(seconds.parse::<f64>().is_ok_and(|took| took < 60.0), "{seconds}");
            format!("{{{line}}}")
        }
        None => format!("{{{line}"),
    };
    let mut line = if client.is_empty() { line } else { line.replace(client, "CLIENT") };
    // A line may have the same id with leading zeros and without, so the longest come first.
    let hex = |text: &str| text.len() > 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let ids = line.split(['"', '/']).filter(|text| hex(text)).map(String::from);
    let mut ids: Vec<String> = ids.collect();
    ids.sort_by_key(|id| std::cmp::Reverse(id.len()));
    for id in ids {
        line = line.replace(&id, "ID");
    }
    line
}

/// Runs a session, with its servers on each runtime in turn; returns it with the lines that they
/// have written.
fn play(session: &str) -> String {
    let mut played = String::new();
    let runtimes = runtimes();
    let mut runtimes = runtimes.iter().cycle();
    let mut audited = None;
    for line in session.lines().filter(|line| !line.starts_with('{')) {
        played.push_str(line);
        played.push('\n');
        if let Some(flags) = line.strip_prefix("= ") {
            let runtime = runtimes.next().expect("at least one runtime is available");
            audited = Some(Audited::start(&[flags, runtime, "--bcrypt-cost=4"]));
        } else if let Some(words) = line.strip_prefix("$ ") {
            let audited = audited.as_mut().expect("a server comes first");
            audited.server.ctl().run(&words.split(' ').collect::<Vec<_>>());
            for line in audited.new_lines() {
                assert!(!line.contains("hidden") && !line.contains("wrong"), "{words}: {line}");
                played.push_str(&normalized(&line));
                played.push('\n');
            }
        }
    }
    played
}

#[test]
fn each_call_gives_its_line_without_values_and_passwords() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/tls/audit.txt");
    let session = files::read_to_string(&path);
    let played = play(&session);
    if std::env::var_os("REWRITE").is_some() {
        files::write(&path, played);
    } else {
        assert_eq!(played, session);
    }
}

#[test]
fn a_line_says_where_a_call_came_from() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");

    let [own, own_key] = &authority.sign("ann", 2);
    let secure = free_addr();
    let socket = format!("unix://{}/socket", dir.path().display());
    let mut server = start_on_all_kinds_of_ports(&dir, &authority, &secure, &socket);
    let plain = server.endpoint().to_owned();

    let secure = format!("https://{secure}");
    let shown = ["--cacert", &authority.file(), "--cert", own, "--key", own_key];
    etcdctl(&secure).args(&shown).ok("put by-certificate x");
    assert_eq!(etcdctl(&socket).ok("put by-socket x"), "OK\n");
    let proxy = Proxy::start("grpc-proxy", &plain, &[]);
    assert_eq!(etcdctl(&proxy.endpoint).ok("put by-proxy x"), "OK\n");
    let (from, answer) = post_put(&plain, r#"{"key": "YnktanNvbg==", "value": "eA=="}"#);
    assert_contains(&answer, "200 OK");

    // Its end waits for the last lines.
    server.stop_cleanly();
    let log = files::read_to_string(dir.path().join("audit"));
    let line = |key: &str| -> serde_json::Value {
        let line = log.lines().find(|line| line.contains(key)).expect(key);
        serde_json::from_str(line).expect(line)
    };
    assert_eq!(line("by-certificate")["certificate"], "ann");
    assert_eq!(line("by-socket")["client"], "unix");
    assert!(line("by-proxy")["client"].as_str().is_some_and(|at| at.starts_with("127.0.0.1:")));
    assert_eq!(line("by-json")["client"], from);
}

/// A server with the audit log `dir/audit`, which listens with TLS and on a Unix socket, too.
fn start_on_all_kinds_of_ports(
    dir: &TempDir,
    authority: &Authority,
    secure: &str,
    socket: &str,
) -> Server {
    let ([cert, key], plain) = (authority.sign("server", 1), free_addr());
    let flags = [
        format!("--listen-client-urls=http://{plain},https://{secure},{socket}"),
        format!("--advertise-client-urls=http://{plain}"),
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={}", authority.file()),
        format!("--audit-log-outputs={}/audit", dir.path().display()),
        String::from("--audit-log-level=writes"),
        String::from("--client-cert-auth"),
    ];
    let flags = strs(&flags);
    let mut server = Server::spawn_at(&ours(), &flags, &plain, &free_addr());
    server.ready_blocking();
    server
}

/// Puts over gRPC have a record of their own kind.
#[test]
fn a_put_has_the_same_line_over_grpc_and_as_json() {
    let mut audited = Audited::start(&["--audit-log-level=writes", "--max-request-bytes=100"]);
    let endpoint = audited.server.endpoint().to_owned();
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };

    block_on(ask(&endpoint, &grant));
    audited.new_lines();
    let large = "v".repeat(200);
    let cases = [
        ("k", "v", 0, r#"[{"put":"k"}],"revision":N,"code":"OK"}"#),
        ("k", "v", 7, r#"[{"put":"k","lease":"ID"}],"revision":N,"code":"OK"}"#),
        ("k", "v", 8, r#"[{"put":"k","lease":"ID"}],"code":"NotFound""#),
        ("", "v", 0, r#"[{"put":""}],"code":"InvalidArgument""#),
        ("k", &large, 0, r#"[{"put":"k"}],"code":"InvalidArgument""#),
    ];
    let mut revision = 1;
    for (key, value, lease, expected) in cases {
        let put = pb::PutRequest { lease, ..put_request(key, value) };
        drop(block_on(call_within(TIMEOUT, &endpoint, &put)));
        let [key, value] = [key, value].map(|text| BASE64_STANDARD.encode(text));
        let body = format!(r#"{{"key": "{key}", "value": "{value}", "lease": {lease}}}"#);
        post_put(&endpoint, &body);
        let lines = audited.new_lines();
        let [grpc, json] = [&lines[0], &lines[1]].map(|line| {
            revision += usize::from(line.contains(r#""code":"OK""#));
            normalized(line).replace(&format!(r#""revision":{revision},"#), r#""revision":N,"#)
        });
        assert!(lines.len() == 2 && grpc == json && grpc.contains(expected), "{lines:#?}");
    }
}

/// Sends a put as JSON. Returns the client's address, and the response.
fn post_put(addr: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(addr).expect("the server accepts connections");
    let head = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all((head + body).as_bytes()).expect("the server takes the request");
    let from = stream.local_addr().expect("the socket has an address").to_string();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the server responds and closes the connection");
    (from, answer)
}

/// The server's own locks delete the key of a client that has gone.
#[test]
fn what_a_call_does_without_its_client_has_a_line_too() {
    let audited = Audited::start(&["--audit-log-level=writes"]);
    let lock = || {
        let mut stream =
            TcpStream::connect(audited.server.endpoint()).expect("the server accepts connections");
        let body = r#"{"name": "bG9jaw=="}"#;
        let head =
            format!("POST /v3/lock/lock HTTP/1.1\r\nHost: a\r\nContent-Length: {}", body.len());
        write!(stream, "{head}\r\n\r\n{body}").expect("the server takes the request");
        stream
    };
    let keys = || {
        audited.server.ctl().run("get lock/ --prefix --keys-only").stdout.matches("lock/").count()
    };
    let _holder = lock();
    until_blocking("the first client holds the lock", || keys() == 1);
    let second = lock();
    until_blocking("the second client waits", || keys() == 2);
    drop(second);
    let log = || files::read_to_string(&audited.log);
    until_blocking("the cleanup has a line", || log().contains("done after the client had gone"));
    let log = log();
    let lines: Vec<&str> = log.lines().filter(|line| line.contains("v3lockpb.Lock/Lock")).collect();
    let [_, entered, left] = lines[..] else { panic!("expected three lines of locks: {log}") };
    assert!(entered.contains(r#"{"put":"lock/"#) && entered.contains("Canceled"), "{entered}");
    let lease =
        |line: &str| serde_json::from_str::<serde_json::Value>(line).expect(line)["lease"].clone();
    assert_eq!(lease(entered), lease(left), "its lease goes with its key");
}

/// Puts sixteen long keys at once, which make a line of 16 KiB.
async fn put_long_keys(addr: &str) {
    let put = |nth| put_request(&format!("{nth}{}", "x".repeat(1000)), "");
    let txn = txn_request((10..26).map(put).collect());
    let done = ask(addr, &txn).await;
    assert!(done.succeeded);
}

#[test]
fn a_full_file_is_rotated() {
    let rotation = r#"--log-rotation-config-json={"maxsize": 1}"#;
    let mut audited =
        Audited::start(&["--audit-log-level=writes", "--enable-log-rotation", rotation]);
    block_on(async {
        for _ in 0..80 {
            put_long_keys(audited.server.endpoint()).await;
        }
    });
    audited.server.stop_cleanly();
    let folder = audited.log.parent().expect("the log is in a folder");
    let texts: Vec<_> = files::list(folder).iter().map(files::read_to_string).collect();
    assert!(texts.len() == 2 && texts.iter().all(|text| text.len() <= 1 << 20));
    assert_eq!(texts.iter().map(|text| text.lines().count()).sum::<usize>(), 80);
}

#[test]
fn the_file_is_private_and_stays_at_its_path() {
    for rotation in ["--enable-log-rotation=false", "--enable-log-rotation"] {
        let mut audited = Audited::start(&["--audit-log-level=writes", rotation]);
        let (log, moved) = (audited.log.clone(), audited.log.with_extension("1"));
        let mode = |path| fs::metadata(path).expect("the log file exists").mode() & 0o777;
        audited.new_lines();
        files::rename(&log, &moved);
        block_on(put_long_keys(audited.server.endpoint()));
        audited.server.stop_cleanly();
        let lines = |path| files::read_to_string(path).lines().count();
        assert_eq!([lines(&moved), lines(&log)], [1, 1], "{rotation}");
        assert_eq!([mode(&moved), mode(&log)], [0o600; 2], "{rotation}");
    }
}

#[test]
fn the_manuals_query_finds_each_change_of_a_key() {
    if Command::new("jq").arg("--version").output().is_err() {
        cannot_run("jq is not installed");
    }
    let mut audited = Audited::start(&["--audit-log-level=writes"]);
    let key = "/registry/pods/default/web-1";
    let changes: [(&[&str], bool); 8] = [
        (&["put", key, "v"], true),
        (&["put", "/registry/pods/default/web-10", "v"], false),
        (&["del", key], true),
        (&["del", "--prefix", "/registry/pods/"], true),
        (&["del", "--prefix", "/registry/leases/"], false),
        (&["del", "/a", key], false),
        (&["del", "--from-key", "/a"], true),
        (&["del", "--prefix", ""], true),
    ];
    for (words, _) in changes {
        audited.server.ctl().ok(words);
    }
    let lines = audited.new_lines();
    let query = manuals_query();
    let found = Tool::new("sh").args(&["-c", &format!("{query} \"$0\"")]).ok(&[&audited.log]);
    let time = |line: &str| line.split(',').next().map(String::from);
    let expected = lines.iter().zip(changes).filter(|(_, (_, is_found))| *is_found);
    let expected: Vec<_> = expected.map(|(line, _)| time(line)).collect();
    assert_eq!(found.lines().map(time).collect::<Vec<_>>(), expected);
}

/// The manual's command, without the file that it reads.
fn manuals_query() -> &'static str {
    let manual = include_str!("../../../docs/guides/audit-log.md");
    let query = &manual[manual.find("jq -cR").expect("the manual has the query")..];
    let (query, _) = query.split_once("/var/log/").expect("the query names a file");
    query
}

#[test]
fn a_reader_that_does_not_read_delays_no_client() {
    let dir = temp_dir();
    let pipe = dir.path().join("pipe");
    Tool::new("mkfifo").ok(&[&pipe]);
    // Opened for both, so that nobody waits for the other end.
    let reader =
        File::options().read(true).write(true).open(&pipe).expect("the pipe can be opened");
    let output = format!("--audit-log-outputs={}", pipe.display());
    let server = Server::start_with(&ours(), &["--audit-log-level=writes", &output]);
    let lost = || {
        let page = server.page("/metrics");
        let line = page.lines().find_map(|line| line.strip_prefix("keel_audit_lost_lines_total "));
        line.expect("the page has the metric").parse::<u64>().expect("the value is a number")
    };
    block_on(async {
        while lost() < 10 {
            put_long_keys(server.endpoint()).await;
        }
    });
    server.wait_for_log_blocking("the audit log loses lines");
    assert_eq!(server.log().matches("the audit log loses lines").count(), 1);
    // The next reader gets a report of the loss.
    let mut lines = BufReader::new(reader).lines().map(|line| line.expect("the audit log is text"));
    let report = lines.find(|line| line.contains(r#""lost":"#)).expect("the pipe does not end");
    assert!(report.ends_with(&format!(r#""lost":{}}}"#, lost())), "{report}");
}
