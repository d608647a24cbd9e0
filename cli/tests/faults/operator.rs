//! Failures that operators meet: the server reports each in one line, loses no acknowledged write,
//! and recovers once the cause is gone.

use keel_load::http2::{Conn, ConnectionEvent, Method, once};
use keel_load::process::{Launch, Server as Process};
use keel_testing::collector::Collector;
use keel_testing::disks::{ChecksummedDisk, small_disk};
use keel_testing::server::{Server, free_addr, http_get};
use keel_testing::{block_on, commit_methods, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const RANGE: &str = "/etcdserverpb.KV/Range";
/// Timeout for a server's start.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a server that must fail to start.
fn refused(dir: &Path, client: &str, peer: &str, extra: &[&str]) -> String {
    let (client, peer) = (format!("http://{client}"), format!("http://{peer}"));
    let output = Command::new(env!("CARGO_BIN_EXE_etcd"))
        .arg("--data-dir")
        .arg(dir)
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("default={peer}")])
        .args(extra)
        .output()
        .expect("the server can be started");
    assert!(!output.status.success(), "it must not leave with success");
    last_line(&output)
}

fn last_line(output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    stderr.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn a_server_that_runs_already_and_a_taken_port_are_refused_in_a_line() {
    let server = Server::start(&ours());
    let other = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let free = "127.0.0.1:0";
    let line = refused(&server.data_dir(), server.endpoint(), server.peer(), &[]);
    assert!(line.contains(server.peer()) && line.contains("in use"), "{line}");
    let taken = other.local_addr().expect("it is bound").to_string();
    let fresh = tempfile::tempdir().expect("a temporary directory");
    let line = refused(&fresh.path().join("data"), &taken, free, &[]);
    assert!(line.contains(&taken) && line.contains("in use"), "{line}");
}

#[cfg(target_os = "linux")]
#[test]
fn memory_stays_where_it_may_and_else_the_server_does_not_begin() {
    use rustix::thread::{CapabilitySet, capabilities};
    let wanted = CapabilitySet::IPC_LOCK | CapabilitySet::SETPCAP;
    if !capabilities(None).is_ok_and(|sets| sets.effective.contains(wanted)) {
        return keel_testing::skipped("this user may not lock memory, or not forbid it to others");
    }
    let server = Server::start_with(&ours(), &["--memory-mlock"]);
    let status = format!("/proc/{}/status", server.pid());
    let status = std::fs::read_to_string(status).expect("it lives");
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    assert!(locked.is_some_and(|size| size.trim() != "0 kB"), "{status}");
    let output = Command::new("prlimit")
        .args(["--memlock=65536:65536", "setpriv", "--bounding-set=-ipc_lock"])
        .args([env!("CARGO_BIN_EXE_etcd"), "--memory-mlock"])
        .args(
            ["listen-client", "advertise-client", "listen-peer"]
                .map(|it| format!("--{it}-urls=http://127.0.0.1:0")),
        )
        // With io_uring it would fail earlier, since that locks memory, too.
        .env_remove("ETCD_RUNTIME")
        .output();
    let line = last_line(&output.expect("it can be started"));
    assert!(line.contains("--memory-mlock") && line.contains("ulimit -l"), "{line}");
}

#[test]
fn no_acknowledged_write_is_lost_to_kill_9() {
    // glommio has a suite of its own.
    for flag in commit_methods().into_iter().filter(|flag| *flag != "--runtime=glommio") {
        keel_testing::kill::no_acknowledged_write_is_lost(&[flag]);
    }
}

#[test]
fn a_full_disk_refuses_puts_and_costs_no_acknowledged_write() {
    commit_methods().into_iter().for_each(fill_the_disk);
}

fn fill_the_disk(flag: &str) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let Some(small) = small_disk(&dir.path().join("data"), 200 << 20) else { return };
    block_on(async {
        let launch = Launch::alone(&ours(), dir.path(), &[flag.into()]).expect("there are ports");
        let mut server =
            Process::launch(Launch { under: small.enter(), ..launch }).expect("it can be run");
        server.ready().await.expect("the server starts");
        let acknowledged = put_until_refused(&server.addr).await;
        assert!(acknowledged > 0, "the disk had room for some");
        assert!(!server.has_ended().expect("it can be asked"), "{}", server.last_words());
        server.kill().expect("it runs");
        small.resize(Some(1 << 30)).expect("it can grow");
        server.revive().await.expect("it starts again where there is room");
        let all = pb::RangeRequest {
            key: "full/".into(),
            range_end: "full0".into(),
            count_only: true,
            ..Default::default()
        };
        let answer = once(&server.addr, &Method::new(RANGE), &all.encode_to_vec()).await;
        let answer = pb::RangeResponse::decode(answer.expect("it serves")).expect("an answer");
        let count = answer.count;
        assert!(
            count == acknowledged || count == acknowledged + 1,
            "{count} keys where {acknowledged} were acknowledged"
        );
    });
}

/// As in etcd, `--max-snapshots` sets how many snapshots are kept to recover from; zero keeps all.
#[test]
fn a_member_goes_on_from_as_many_snapshots_as_it_was_told_to_keep() {
    block_on(async {
        for (kept, rescued) in [("1", false), ("2", true), ("0", true)] {
            let flags = [&format!("--max-snapshots={kept}"), "--snapshot-count=5"];
            let mut server = Server::start_with(&ours(), &flags);
            let addr = String::from(server.endpoint());
            // Each stop writes a snapshot.
            for round in 0..4 {
                if round > 0 {
                    server.restart();
                }
                put(&addr, &format!("key-{round}")).await;
                assert!(server.stop(), "{}", server.log());
            }
            flip_last_byte(&server.data_dir().join("member/state"));
            if rescued {
                server.restart();
                assert_eq!(count(&addr).await, 4);
                let log = server.log();
                assert!(log.contains("the newest snapshot is damaged"), "{log}");
            } else {
                let free = "127.0.0.1:0";
                let line = refused(&server.data_dir(), free, free, &flags);
                assert!(line.contains("damaged at offset"), "{line}");
            }
        }
    });
}

/// Changes the last byte in use of the newest state file, which belongs to the newest snapshot.
fn flip_last_byte(dir: &Path) {
    let files = std::fs::read_dir(dir).expect("a directory of state files");
    let paths = files.map(|file| file.expect("it can be listed").path());
    let newest = paths.filter(|path| path.extension().is_some_and(|end| end == "state")).max();
    let newest = newest.expect("a snapshot was written");
    let mut bytes = std::fs::read(&newest).expect("it can be read");
    let last = bytes.iter().rposition(|&byte| byte != 0).expect("something was written");
    bytes[last] ^= 1;
    std::fs::write(&newest, bytes).expect("it can be written");
}

/// Ends a server gracefully, so that its state is in a checkpoint.
async fn end(server: &mut Process) {
    server.signal("TERM").expect("it lives");
    while !server.has_ended().expect("it can be waited for") {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn put(addr: &str, key: &str) {
    let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
    let put = once(addr, &Method::new("/etcdserverpb.KV/Put"), &put.encode_to_vec()).await;
    put.expect("it takes a put");
}

async fn count(addr: &str) -> i64 {
    let all = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        count_only: true,
        ..Default::default()
    };
    let answer = once(addr, &Method::new(RANGE), &all.encode_to_vec()).await;
    pb::RangeResponse::decode(answer.expect("it serves")).expect("an answer").count
}

/// The log contains the votes, and the writes acknowledged since the checkpoint.
#[test]
fn a_state_whose_log_is_gone_is_not_served() {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let binary = Path::new(env!("CARGO_BIN_EXE_etcd"));
        let mut server =
            Process::start("keel", binary, dir.path(), None, &[]).await.expect("it starts");
        put(&server.addr, "a").await;
        end(&mut server).await;
        let log = dir.path().join("data/member/log");
        std::fs::remove_dir_all(&log).expect("there is one");
        let error = server.revive().await.expect_err("it must not serve").to_string();
        assert!(error.contains("its log is missing"), "{error}");
    });
}

/// Writes enough keys for a state file that contains some of them completely, and restarts the
/// server on it.
async fn with_keys_in_a_state_file(dir: &Path) -> Process {
    let binary = Path::new(env!("CARGO_BIN_EXE_etcd"));
    let mut server = Process::start("keel", binary, dir, None, &[]).await.expect("it starts");
    for key in 0..200 {
        put(&server.addr, &format!("unreadable-{key:03}")).await;
    }
    end(&mut server).await;
    server
}

#[test]
fn a_block_that_cannot_be_read_is_damage_with_a_name() {
    block_on(async {
        let Some(disk) = ChecksummedDisk::mount() else { return };
        let mut server = with_keys_in_a_state_file(&disk.path()).await;
        disk.damage(b"unreadable-007");
        let error = server.revive().await.expect_err("a file cannot be read").to_string();
        assert!(error.contains("/data/member/"), "{error}");
        assert!(
            error.contains("cannot read a part of the file; start it with --self-repair"),
            "{error}"
        );
    });
}

/// Mapped memory is read without a system call that could return the error.
#[test]
fn a_file_that_is_lost_under_a_running_server_ends_it_with_a_line() {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut server = with_keys_in_a_state_file(dir.path()).await;
        server.revive().await.expect("it starts again");
        let states = dir.path().join("data/member/state");
        let states = std::fs::read_dir(states).expect("it has state files");
        for file in states.map(|file| file.expect("it can be listed").path()) {
            if file.extension().is_some_and(|ending| ending == "state") {
                let file = std::fs::File::options().write(true).open(file);
                file.and_then(|file| file.set_len(0)).expect("it can be shortened");
            }
        }
        let get = pb::RangeRequest { key: "unreadable-007".into(), ..Default::default() };
        let lost = once(&server.addr, &Method::new(RANGE), &get.encode_to_vec()).await;
        lost.expect_err("the key is lost");
        while !server.has_ended().expect("it can be waited for") {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let log = server.last_words();
        let line = log.lines().last().unwrap_or_default();
        assert!(line.contains(".state: cannot be read at offset "), "{line}");
    });
}

#[test]
fn a_log_that_nobody_reads_stops_no_server() {
    let (reader, writer) = std::io::pipe().expect("there are pipes");
    #[cfg(target_os = "linux")]
    rustix::pipe::fcntl_setpipe_size(&writer, 4096).expect("it can be small");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (client, peer) = (free_addr(), free_addr());
    let (client_url, peer_url) = (format!("http://{client}"), format!("http://{peer}"));
    let mut server = Command::new(env!("CARGO_BIN_EXE_etcd"))
        .arg("--data-dir")
        .arg(dir.path().join("data"))
        .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
        .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
        .args(["--initial-cluster", &format!("default={peer_url}"), "--log-level=debug"])
        .stderr(writer)
        .spawn()
        .expect("the server can be started");
    // It has logged more than the pipe holds long before it is healthy.
    let begun = Instant::now();
    let healthy = || http_get(&client, "/health").is_some_and(|page| page.contains("true"));
    while !healthy() && begun.elapsed() < TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
    }
    let serves = healthy();
    let _ = server.kill();
    let _ = server.wait();
    assert!(serves, "it waits for somebody to read its log");
    drop(reader);
}

#[test]
fn the_log_lies_where_it_is_told_to() {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let logs = dir.path().join("logs");
        let flag = format!("--wal-dir={}", logs.display());
        let binary = Path::new(env!("CARGO_BIN_EXE_etcd"));
        let mut server =
            Process::start("keel", binary, dir.path(), None, std::slice::from_ref(&flag))
                .await
                .expect("it starts");
        put(&server.addr, "a").await;
        server.kill().expect("it lives");
        let found = std::fs::read_dir(&logs).expect("it is made");
        let found = found.map(|entry| entry.expect("readable").file_name());
        assert!(
            found
                .map(|name| name.into_string())
                .any(|name| { name.is_ok_and(|name| name.ends_with(".segment")) })
        );
        assert!(!dir.path().join("data/member/log").exists());
        server.revive().await.expect("it finds it again");
        assert_eq!(count(&server.addr).await, 1);
        // No other member may write there, whatever its data directory is.
        let other = dir.path().join("other");
        std::fs::create_dir(&other).expect("there is room");
        let refused = Process::start("other", binary, &other, None, &[flag]).await;
        let refused = refused.expect_err("it is in use").to_string();
        assert!(refused.contains("--wal-dir") && refused.contains("another process"), "{refused}");
        // Without the flag the log is missing, which is not taken for an empty log.
        end(&mut server).await;
        let mut launch = server.launched().clone();
        launch.extra.clear();
        drop(server);
        let mut lost = Process::launch(launch).expect("it can be started");
        let error = lost.ready().await.expect_err("its log is elsewhere").to_string();
        assert!(error.contains("its log is missing"), "{error}");
    });
}

/// Makes one put after the other until one fails; returns how many were acknowledged.
async fn put_until_refused(addr: &str) -> i64 {
    let mut conn = Conn::connect(addr).await.expect("a connection");
    let method = Method::new("/etcdserverpb.KV/Put");
    for number in 0.. {
        let put = pb::PutRequest {
            key: format!("full/{number:06}").into(),
            value: vec![b'v'; 512 * 1024].into(),
            ..Default::default()
        };
        conn.call(&method, &put.encode_to_vec());
        let mut answered = false;
        loop {
            match conn.next().await {
                Ok(ConnectionEvent::Message(..)) => answered = true,
                Ok(ConnectionEvent::End(_)) if answered => break,
                Ok(ConnectionEvent::End(_)) | Err(_) => return number,
            }
        }
    }
    unreachable!("numbers do not end")
}

#[test]
fn a_collector_receives_the_spans_of_calls_before_a_member_ends_and_may_be_away() {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let collector = Collector::start().await;
        for address in [collector.addr.clone(), free_addr()] {
            let flags = [
                "--log-level=warn".to_owned(),
                "--enable-distributed-tracing".to_owned(),
                "--distributed-tracing-sampling-rate=1000000".to_owned(),
                format!("--distributed-tracing-address={address}"),
            ];
            let mut server =
                Process::start("keel", &ours(), dir.path(), None, &flags).await.expect("it starts");
            let one = pb::RangeRequest { key: "a".into(), ..Default::default() };
            let answer = once(&server.addr, &Method::new(RANGE), &one.encode_to_vec()).await;
            answer.expect("it serves, whoever listens");
            end(&mut server).await;
        }
        let spans = collector.spans();
        let mut names: Vec<_> = spans.iter().map(|(_, span)| span.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["etcdserverpb.KV/Range", "range"]);
        assert!(spans.iter().all(|(sender, _)| sender == r#"service.name="etcd""#));
        let stderr = std::fs::read_to_string(dir.path().join("stderr")).expect("its words");
        assert_eq!(stderr.matches("cannot send spans to the collector").count(), 1, "{stderr}");
    });
}

#[test]
fn the_log_tells_who_was_not_let_in() {
    let server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
    let ctl = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        let output = command.arg("--endpoints").arg(server.endpoint()).args(args).output();
        output.expect("it can be started").status.success()
    };
    assert!(ctl(&["user", "add", "root:secret"]));
    assert!(ctl(&["auth", "enable"]));
    assert!(!ctl(&["--user", "root:wrong", "get", "a"]));
    assert!(!ctl(&["--auth-jwt-token", "strange", "get", "a"]));
    let log = server.log();
    assert!(log.contains(r#""msg":"invalid password","user-name":"root""#), "{log}");
    assert!(log.contains(r#""msg":"invalid auth token""#), "{log}");
    assert!(!log.contains("strange"), "it may still be good elsewhere: {log}");
}

#[test]
fn the_log_names_how_commits_reach_the_disk() {
    for method in ["map", "write"] {
        let flag = format!("--wal-commit={}", method.to_uppercase());
        let log = Server::start_with(&ours(), &["--runtime=auto", &flag]).log();
        assert!(
            log.contains(&format!(r#""wal-commit":"{method}","reason":"configured""#)),
            "{log}"
        );
    }
    let (dir, free) = (tempfile::tempdir().expect("a temporary directory"), "127.0.0.1:0");
    let line = refused(dir.path(), free, free, &["--wal-commit=mmap"]);
    assert!(line.contains("supported values map, write, auto"), "{line}");
    let line = refused(dir.path(), free, free, &["--wal-commit=map", "--runtime=glommio"]);
    assert!(line.contains("--wal-commit is for --runtime=tokio"), "{line}");
}
