//! Failures that operators meet: the server reports each in one line, loses no acknowledged write,
//! and recovers once the cause is gone.

use keel_load::child::OwnedProcess;
use keel_load::http2::Conn;
use keel_load::rpc::call_on;
use keel_testing::calls::{
    ask, call_within, get_request, put_request, range_request, sized_put_request,
};
use keel_testing::collector::Collector;
use keel_testing::disks::{ChecksummedDisk, small_disk};
use keel_testing::files::{self, temp_dir};
use keel_testing::http::http_get;
use keel_testing::server::{Server, alone, free_addr, member_command};
#[cfg(target_os = "linux")]
use keel_testing::tool::ToolOutput;
use keel_testing::wait::{TIMEOUT, until_blocking};
use keel_testing::{assert_contains, block_on, commit_methods, in_parallel, ours, strs};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::net::TcpListener;
use std::path::Path;

/// Starts a server that must fail to start.
fn refused(dir: &Path, client: &str, peer: &str, extra: &[&str]) -> String {
    let data = format!("--data-dir={}", dir.display());
    let mut server = Server::spawn_at(&ours(), &[&[data.as_str()], extra].concat(), client, peer);
    assert!(!server.ended_blocking().success(), "expected that the start fails");
    last_line(&server.log())
}

fn last_line(log: &str) -> String {
    log.lines().last().unwrap_or_default().to_owned()
}

#[test]
fn a_server_that_runs_already_and_a_taken_port_are_refused_in_a_line() {
    let server = Server::start(&ours());
    let other = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let free = "127.0.0.1:0";
    let line = refused(&server.data_dir(), server.endpoint(), server.peer(), &[]);
    assert!(line.contains(server.peer()) && line.contains("in use"), "{line}");
    let taken = other.local_addr().expect("the listener is bound").to_string();
    let fresh = temp_dir();
    let line = refused(&fresh.path().join("data"), &taken, free, &[]);
    assert!(line.contains(&taken) && line.contains("in use"), "{line}");
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs root"]
fn memory_stays_where_it_may_and_else_the_server_does_not_begin() {
    use rustix::thread::{CapabilitySet, capabilities};
    let wanted = CapabilitySet::IPC_LOCK | CapabilitySet::SETPCAP;
    if !capabilities(None).is_ok_and(|sets| sets.effective.contains(wanted)) {
        keel_testing::cannot_run("this user may not lock memory, or not forbid it to others");
    }
    let server = Server::start_with(&ours(), &["--memory-mlock"]);
    let status = format!("/proc/{}/status", server.pid());
    let status = files::read_to_string(status);
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    assert!(locked.is_some_and(|size| size.trim() != "0 kB"), "{status}");
    let mut limited = keel_testing::command("prlimit");
    limited
        .args(["--memlock=65536:65536", "setpriv", "--bounding-set=-ipc_lock"])
        .args([env!("CARGO_BIN_EXE_etcd"), "--memory-mlock"])
        .args(
            ["listen-client", "advertise-client", "listen-peer"]
                .map(|it| format!("--{it}-urls=http://127.0.0.1:0")),
        );
    let line = last_line(&ToolOutput::of(&mut limited).fails());
    assert!(line.contains("--memory-mlock") && line.contains("ulimit -l"), "{line}");
}

#[test]
#[ignore = "slow"]
fn no_acknowledged_write_is_lost_to_kill_9() {
    // glommio has a suite of its own.
    let mut flags = commit_methods();
    flags.retain(|flag| *flag != "--runtime=glommio");
    in_parallel(&flags, |flag| keel_testing::kill::no_acknowledged_write_is_lost(&[flag]));
}

#[test]
#[ignore = "needs user namespaces"]
fn a_full_disk_refuses_puts_and_costs_no_acknowledged_write() {
    commit_methods().into_iter().for_each(fill_the_disk);
}

fn fill_the_disk(flag: &str) {
    let dir = temp_dir();
    let small = small_disk(&dir.path().join("data"), 200 << 20);
    block_on(async {
        let launch = alone(&ours(), dir.path(), &[flag]).wrapped_in(&small.enter());
        let mut server = Server::launch(launch).await;
        let acknowledged = put_until_refused(server.endpoint()).await;
        assert!(acknowledged > 0, "the disk had room for some");
        server.assert_runs();
        server.kill();
        small.resize(Some(1 << 30)).expect("the disk can grow");
        server.revive().await;
        let count = count(server.endpoint()).await;
        assert!(
            count == acknowledged || count == acknowledged + 1,
            "{count} keys where {acknowledged} were acknowledged"
        );
    });
}

/// As in etcd, `--max-snapshots` sets how many snapshots are kept to recover from; zero sets no number.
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
                    server.respawn().ready_blocking();
                }
                put(&addr, &format!("key-{round}")).await;
                server.stop_cleanly();
            }
            flip_last_byte(&server.data_dir().join("member/state"));
            if rescued {
                server.respawn().ready_blocking();
                assert_eq!(count(&addr).await, 4);
                server.wait_for_log_blocking("the newest snapshot is damaged");
            } else {
                let free = "127.0.0.1:0";
                let line = refused(&server.data_dir(), free, free, &flags);
                assert_contains(&line, "damaged at offset");
            }
        }
    });
}

/// Changes the last byte in use of the newest state file, which belongs to the newest snapshot.
fn flip_last_byte(dir: &Path) {
    let paths = files::list(dir).into_iter();
    let newest = paths.filter(|path| path.extension().is_some_and(|end| end == "state")).max();
    let newest = newest.expect("a snapshot was written");
    let mut bytes = files::read(&newest);
    let last = bytes.iter().rposition(|&byte| byte != 0).expect("something was written");
    bytes[last] ^= 1;
    files::write(&newest, bytes);
}

async fn put(addr: &str, key: &str) {
    ask(addr, &put_request(key, "")).await;
}

async fn count(addr: &str) -> i64 {
    ask(addr, &pb::RangeRequest { count_only: true, ..range_request("\0", "\0") }).await.count
}

/// The log contains the votes, and the writes acknowledged since the checkpoint.
#[test]
fn a_state_whose_log_is_gone_is_not_served() {
    block_on(async {
        let dir = temp_dir();
        let mut server = Server::launch(alone(&ours(), dir.path(), &[])).await;
        put(server.endpoint(), "a").await;
        server.terminate().await;
        let log = dir.path().join("data/member/log");
        files::remove_dir_all(&log);
        let error = server.respawn().refusal().await;
        assert_contains(&error, "its log is missing");
    });
}

/// Writes enough keys for a state file that contains some of them completely, and restarts the
/// server on it.
async fn with_keys_in_a_state_file(dir: &Path) -> Server {
    let mut server = Server::launch(alone(&ours(), dir, &[])).await;
    for key in 0..200 {
        put(server.endpoint(), &format!("unreadable-{key:03}")).await;
    }
    server.terminate().await;
    server
}

#[test]
#[ignore = "needs root"]
fn a_block_that_cannot_be_read_is_damage_with_a_name() {
    block_on(async {
        let disk = ChecksummedDisk::mount();
        let mut server = with_keys_in_a_state_file(&disk.path()).await;
        disk.damage(b"unreadable-007");
        let error = server.respawn().refusal().await;
        assert_contains(&error, "/data/member/");
        assert_contains(&error, "cannot read a part of the file; start it with --self-repair");
    });
}

/// Mapped memory is read without a system call that could return the error.
#[test]
fn a_file_that_is_lost_under_a_running_server_ends_it_with_a_line() {
    block_on(async {
        let dir = temp_dir();
        let mut server = with_keys_in_a_state_file(dir.path()).await;
        server.revive().await;
        let states = dir.path().join("data/member/state");
        for file in files::list(&states) {
            if file.extension().is_some_and(|ending| ending == "state") {
                let file = std::fs::File::options().write(true).open(file);
                file.and_then(|file| file.set_len(0)).expect("it can be shortened");
            }
        }
        let get = get_request("unreadable-007");
        call_within(TIMEOUT, server.endpoint(), &get).await.expect_err("the key is lost");
        server.ended().await;
        let log = server.log();
        let line = log.lines().last().unwrap_or_default();
        assert_contains(line, ".state: cannot be read at offset ");
    });
}

#[test]
fn a_log_that_nobody_reads_stops_no_server() {
    let (dir, (_reader, writer)) = (temp_dir(), files::small_pipe());
    let launch = alone(&ours(), dir.path(), &["--log-level=debug"]);
    let _server =
        OwnedProcess::spawn(member_command(&launch).stderr(writer)).expect("etcd can be started");
    // It has logged more than the pipe holds long before it is healthy.
    until_blocking("the server becomes healthy", || {
        http_get(&launch.client, "/health").is_some_and(|page| page.contains("true"))
    });
}

#[test]
fn the_log_lies_where_it_is_told_to() {
    block_on(async {
        let dir = temp_dir();
        let logs = dir.path().join("logs");
        let flag = format!("--wal-dir={}", logs.display());
        let mut server = Server::launch(alone(&ours(), dir.path(), &[&flag])).await;
        put(server.endpoint(), "a").await;
        server.kill();
        assert!(files::list(&logs).iter().any(|it| it.extension() == Some("segment".as_ref())));
        assert!(!dir.path().join("data/member/log").exists());
        server.revive().await;
        assert_eq!(count(server.endpoint()).await, 1);
        // No other member may write there, whatever its data directory is.
        let other = dir.path().join("other");
        let refused = Server::spawn(alone(&ours(), &other, &[&flag])).refusal().await;
        assert!(refused.contains("--wal-dir") && refused.contains("another process"), "{refused}");
        // Without the flag the log is missing, which is not taken for an empty log.
        server.terminate().await;
        server.launch.extra.clear();
        let error = server.respawn().refusal().await;
        assert_contains(&error, "its log is missing");
    });
}

/// Makes one put after the other until one fails; returns how many were acknowledged.
async fn put_until_refused(addr: &str) -> i64 {
    let mut conn = Conn::connect(addr).await.expect("a connection");
    let mut count = 0;
    let put = |number| sized_put_request(&format!("full/{number:06}"), 512 * 1024);
    while call_on(&mut conn, &put(count)).await.is_ok() {
        count += 1;
    }
    count
}

#[test]
#[ignore = "needs a quiet machine"]
fn a_collector_receives_the_spans_of_calls_before_a_member_ends_and_may_be_away() {
    block_on(async {
        let dir = temp_dir();
        let collector = Collector::start().await;
        for address in [collector.addr.clone(), free_addr()] {
            let flags = [
                "--log-level=warn".to_owned(),
                "--enable-distributed-tracing".to_owned(),
                "--distributed-tracing-sampling-rate=1000000".to_owned(),
                format!("--distributed-tracing-address={address}"),
            ];
            let mut server = Server::launch(alone(&ours(), dir.path(), &strs(&flags))).await;
            ask(server.endpoint(), &get_request("a")).await;
            server.terminate().await;
        }
        let spans = collector.spans();
        let mut names: Vec<_> = spans.iter().map(|(_, span)| span.name.as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["etcdserverpb.KV/Range", "range"]);
        assert!(spans.iter().all(|(sender, _)| sender == r#"service.name="etcd""#));
        let stderr = files::read_to_string(dir.path().join("stderr"));
        assert_eq!(stderr.matches("cannot send spans to the collector").count(), 1, "{stderr}");
    });
}

#[test]
fn the_log_tells_who_was_not_let_in() {
    let server = Server::start_with(&ours(), &["--bcrypt-cost=4"]);
    let ctl = server.unhurried_ctl();
    ctl.ok("user add root:secret");
    ctl.ok("auth enable");
    ctl.fails("--user root:wrong get a");
    ctl.fails("--auth-jwt-token strange get a");
    server.wait_for_log_blocking(r#""msg":"invalid password","user-name":"root""#);
    server.wait_for_log_blocking(r#""msg":"invalid auth token""#);
    let log = server.log();
    assert!(!log.contains("strange"), "it may still be good elsewhere: {log}");
}

#[test]
fn the_log_names_how_commits_reach_the_disk() {
    for method in ["map", "write"] {
        let flag = format!("--wal-commit={}", method.to_uppercase());
        let server = Server::start_with(&ours(), &["--runtime=auto", &flag]);
        server.wait_for_log_blocking(&format!(r#""wal-commit":"{method}","reason":"configured""#));
    }
    let (dir, free) = (temp_dir(), "127.0.0.1:0");
    let line = refused(dir.path(), free, free, &["--wal-commit=mmap"]);
    assert_contains(&line, "supported values map, write, auto");
    let line = refused(dir.path(), free, free, &["--wal-commit=map", "--runtime=glommio"]);
    assert_contains(&line, "--wal-commit is for --runtime=tokio");
}

#[test]
fn only_an_unoptimised_server_says_so_and_only_once() {
    let mut server = Server::start(&ours());
    // Only then is its log complete.
    server.stop();
    let log = server.log();
    assert_eq!(log.matches("this build is unoptimised").count(), usize::from(cfg!(unoptimised)));
}
