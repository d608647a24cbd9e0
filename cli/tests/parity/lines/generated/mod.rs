//! etcd judges what people type: its etcdctl and keel's get the same generated command lines,
//! variables and standard input, and must send the same requests and end with the same code.
//!
//! ```text
//!   seed ─► inputs, typist ─► Input ─► each etcdctl ─► recorder ─► Outcome ─► differences
//! ```
//!
//! `KEEL_SEEDS=0..1000` sets the seeds of each generator.

mod differences;
mod inputs;
mod recorder;
mod typist;

use differences::Trial;
use inputs::{DOWN, Input, SERVER};
use keel_testing::seeds;
use keel_testing::tool::{RunningTool, Tool};
use keel_testing::wait::TIMEOUT;
use recorder::Recorder;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;
use typist::Typist;

const DEFAULT_SEEDS: Range<u64> = 0..120;
/// Most runs take a few times as long.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

#[test]
fn command_lines() {
    judge("command lines", inputs::command_line);
}

#[test]
fn variables() {
    judge("variables", inputs::variables);
}

#[test]
fn transactions() {
    judge("transactions", inputs::transaction);
}

#[test]
fn interactive_watches() {
    judge("interactive watches", inputs::interactive_watch);
}

#[test]
fn passwords_and_values() {
    judge("passwords and values", inputs::password_or_value);
}

/// Inputs that matter, and are too rare to be among the default seeds for certain.
#[test]
fn rare_inputs() {
    for (line, stdin) in [
        ("ETCDCTL_INSECURE_TRANSPORT=no get a", &b""[..]),
        ("ETCDCTL_CLUSTER=true endpoint health", b""),
        ("ETCDCTL_CLUSTER=true endpoint health --cluster", b""),
        ("get a --dial-timeout=-1s --user=root:secret", b""),
        ("get a --dial-timeout=+0 --command-timeout=60000000\u{3bc}s", b""),
        ("put a 1 --command-timeout=-1s", b""),
        ("get a -hex", b""),
        ("get a -w bogus -w json", b""),
        ("get a --order=ascend --limit=1", b""),
        ("txn", b"\n--prefix=true del a\n\n\n"),
    ] {
        let trial = Trial::of(Input::of(line, stdin));
        assert!(trial.is_alike(), "\n{trial}");
    }
}

fn judge(name: &str, generate: fn(&mut Typist) -> Input) {
    let mut verdicts: BTreeMap<&str, usize> = BTreeMap::new();
    let mut failed = Vec::new();
    for seed in seeds(DEFAULT_SEEDS) {
        let trial = Trial::of(generate(&mut Typist::new(seed, name)));
        let verdict = match differences::explaining(&trial) {
            _ if trial.is_alike() && trial.etcd.calls.is_empty() => "alike, without a request",
            _ if trial.is_alike() => "alike, with requests",
            Some(known) => known.sentence,
            None => {
                println!("seed {seed} of {name}:\n{trial}");
                failed.push(seed);
                "FAILED"
            }
        };
        *verdicts.entry(verdict).or_default() += 1;
    }
    println!("{name}: {verdicts:#?}");
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    let (sent, all) =
        (verdicts.get("alike, with requests").unwrap_or(&0), seeds(DEFAULT_SEEDS).count());
    assert!(*sent >= all / 5, "too few inputs were accepted to show anything");
}

/// What a tool has done with an input.
#[derive(Debug)]
struct Outcome {
    /// The requests, each with its method and its user.
    calls: Vec<String>,
    /// `None` if the test had to end the tool.
    code: Option<i32>,
    stdout: Vec<u8>,
    stderr: String,
}

async fn run(etcdctl: &Path, input: &Input) -> Outcome {
    let recorder = Recorder::start(input.stays_open).await;
    // Bound and not listening: it refuses connections, and no other test gets its port.
    let socket = TcpSocket::new_v4().expect("a socket can be opened");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("loopback has a free port");
    let down = socket.local_addr().expect("it is bound").to_string();
    let filled = |word: &Vec<u8>| {
        OsString::from_vec(replaced(&replaced(word, SERVER, recorder.addr()), DOWN, &down))
    };
    let variables = input.variables.iter();
    let tool = variables.fold(Tool::new(etcdctl), |it, (name, value)| it.env(name, filled(value)));
    let mut running = tool.spawn(&input.words.iter().map(filled).collect::<Vec<_>>());
    // In one piece, so that a tool which buffers its input always gets all of it.
    running.write(&input.stdin);
    wait_for_end(&mut running, &recorder, input).await;
    let output = running.wait();
    let (code, stdout, stderr) = (output.status.code(), output.bytes, output.stderr);
    Outcome { calls: recorder.calls(), code, stdout, stderr }
}

async fn wait_for_end(running: &mut RunningTool, recorder: &Recorder, input: &Input) {
    let begun = Instant::now();
    while !running.has_ended() {
        if !input.stays_open || recorder.has_seen(inputs::LAST_WATCH) {
            running.close_input();
        }
        // The recorder has no certificate, and a tool would try again and again.
        if recorder.has_seen(recorder::HANDSHAKE) || begun.elapsed() > TIMEOUT / 3 {
            running.kill();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn replaced(mut word: &[u8], placeholder: &str, addr: &str) -> Vec<u8> {
    let mut filled = Vec::new();
    while let Some((first, rest)) = word.split_first() {
        let (piece, rest) = match word.strip_prefix(placeholder.as_bytes()) {
            Some(rest) => (addr.as_bytes(), rest),
            None => (std::slice::from_ref(first), rest),
        };
        filled.extend(piece);
        word = rest;
    }
    filled
}
