//! The system calls that a lone request costs. Unlike its CPU time, they do not depend on the machine's speed.

use keel_load::child::OwnedProcess;
use keel_load::http2::Conn;
use keel_load::rpc::{Rpc, call_on};
use keel_testing::calls::{get_request, put_request};
use keel_testing::files::{read_to_string, temp_dir};
use keel_testing::server::{Server, alone};
use keel_testing::{block_on, ours};
use rustix::process::Signal;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

const REQUESTS: usize = 200;
/// Their number depends on the time between two requests: they sample the thread's reads and waits, or spin.
const TIMED: [&str; 3] = ["getrusage", "pread64", "sched_yield"];

#[test]
fn a_lone_request_takes_few_system_calls() {
    for runtime in ["--runtime=tokio", "--runtime=glommio"] {
        block_on(async {
            let dir = temp_dir();
            let launch =
                alone(&ours(), dir.path(), &[runtime]).wrapped_in(&["env", "GOMAXPROCS=1"]);
            let server = Server::launch(launch).await;
            let put = usual_system_calls(&server, &put_request("key", "value")).await;
            let get = usual_system_calls(&server, &get_request("key")).await;
            println!("{runtime}: a get takes {get:?}, and a put {put:?}");
            assert!(get.len() <= 3 && put.len() <= 12);
        });
    }
}

/// The median from one response to the next. It counts all threads but the one that prepares files in the background.
async fn usual_system_calls(server: &Server, request: &impl Rpc) -> Vec<String> {
    let (dir, mut strace) = (temp_dir(), Command::new("strace"));
    let trace = dir.path().join("trace");
    strace
        .args(["-f", "-yy", "-s0", "-p", &server.pid().to_string(), "-o"])
        .arg(&trace)
        .stderr(Stdio::piped());
    let mut strace = OwnedProcess::spawn(&mut strace).expect("strace is installed");
    let mut remarks = BufReader::new(strace.take_pipes().2.expect("it is piped")).lines();
    assert!(
        remarks.any(|line| line.is_ok_and(|it| it.contains("attached"))),
        "strace cannot attach"
    );
    let mut connection = Conn::connect(server.endpoint()).await.expect("it listens");
    for _ in 0..REQUESTS {
        call_on(&mut connection, request).await.expect("it serves");
    }
    strace.signal(Signal::INT);
    strace.wait().await.expect("it detaches");

    let trace = read_to_string(trace);
    let is_bulk =
        |thread| std::fs::read(format!("/proc/{thread}/comm")).is_ok_and(|it| it == b"keel-bulk\n");
    let calls: Vec<_> = trace
        .lines()
        .filter(|line| !line.split(' ').next().is_some_and(is_bulk))
        .filter_map(|line| line.split_whitespace().nth(1)?.split_once('('))
        .filter(|(name, _)| !TIMED.contains(name))
        .collect();
    let is_response = |(name, first): &(&str, &str)| {
        first.contains("TCP") && (name.contains("send") || name.contains("write"))
    };
    let mut requests: Vec<_> = calls.split_inclusive(is_response).collect();
    assert!(
        requests.len().abs_diff(REQUESTS) < 10,
        "each response is one write, but there are {}",
        requests.len()
    );
    requests.sort_by_key(|calls| calls.len());
    requests[REQUESTS / 2].iter().map(|(name, _)| String::from(*name)).collect()
}
