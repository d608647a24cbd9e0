//! Tests that compare keel with a real etcd: same requests, same responses, same bytes.
//!
//! They build etcd's own programs from the Go module proxy, once, into the target directory, and
//! report on standard error if they are skipped: without Go, or without a network to fetch the
//! modules. `KEEL_PEERS=DIR` uses the programs in DIR instead, and those of older releases in
//! folders next to it that have their names (`v3.5.37`).

mod archive;
mod autopilot;
mod beside;
mod chains;
mod clients;
mod failover;
mod framing;
mod hashes;
mod headroom;
mod import;
mod json;
mod json_errors;
mod metrics;
mod mixed;
mod nesting;
mod pages;
mod proxy;
mod put_back;
mod questions;
mod refusal_probe;
mod replay;
mod snapshot;
mod spans;
mod takeover;
mod tls;
mod uncommitted;
mod users;
mod way_back;
mod workload;

use keel_load::process::Server;
use keel_testing::{block_on, ours, releases};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use tempfile::TempDir;

/// A keel server and an etcd server, each with a directory of its own.
struct Pair {
    ours: Server,
    theirs: Server,
    dir: TempDir,
}

impl Pair {
    async fn start(peers: &releases::Release) -> Pair {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // Only responses are compared, not speed: so they need not sync, and must not lose their
        // leader on a busy machine.
        let patient =
            ["--unsafe-no-fsync", "--heartbeat-interval=1000", "--election-timeout=10000"];
        let patient = patient.map(String::from);
        let ours = start("keel", &ours(), dir.path(), &patient).await;
        let theirs = start("etcd", &peers.etcd, dir.path(), &patient).await;
        Pair { ours, theirs, dir }
    }
}

async fn start(name: &str, binary: &Path, dir: &Path, extra: &[String]) -> Server {
    let dir = dir.join(name);
    std::fs::create_dir_all(&dir).expect("a directory for the server");
    let started = Server::start(name, binary, &dir, None, extra).await;
    started.unwrap_or_else(|error| {
        let stderr = std::fs::read_to_string(dir.join("stderr")).unwrap_or_default();
        panic!("{name} does not start: {error}\n{stderr}")
    })
}

/// Runs a test that needs etcd's programs, on a runtime of its own, or reports why it is skipped.
fn with_peers<F: Future<Output = ()>>(test: impl FnOnce(&'static releases::Release) -> F) {
    beside(releases::newest(), test);
}

/// Runs a test that needs an older release.
fn with_release<F: Future<Output = ()>>(
    version: &str,
    test: impl FnOnce(&'static releases::Release) -> F,
) {
    beside(releases::release(version), test);
}

fn beside<F: Future<Output = ()>>(
    peers: Option<&'static releases::Release>,
    test: impl FnOnce(&'static releases::Release) -> F,
) {
    let Some(peers) = peers else { return };
    // One at a time: the machine is small, and a starved server responds late.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    block_on(test(peers));
}
