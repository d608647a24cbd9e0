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
mod corrections;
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
mod rollback;
mod shadow;
mod snapshot;
mod spans;
mod takeover;
mod tls;
mod uncommitted;
mod users;
mod workload;

use keel_testing::files::temp_dir;
use keel_testing::releases::{self, RELEASES, Release};
use keel_testing::server::{Server, alone};
use keel_testing::{block_on, in_parallel, ours};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tempfile::TempDir;

/// For servers whose responses are compared, not their speed: they need not sync, and must not lose their leader
/// on a busy machine.
const PATIENT: [&str; 3] =
    ["--unsafe-no-fsync", "--heartbeat-interval=1000", "--election-timeout=10000"];

/// A keel server and an etcd server, each with a directory of its own.
struct Pair {
    ours: Server,
    theirs: Server,
    _dir: TempDir,
}

impl Pair {
    async fn start(peers: &Release) -> Pair {
        let (dir, keel) = (temp_dir(), ours());
        let (ours, theirs) = tokio::join!(
            start("keel", &keel, dir.path(), &PATIENT),
            start("etcd", &peers.etcd, dir.path(), &PATIENT)
        );
        for server in [&ours, &theirs] {
            pages::wait_for_versions(server.endpoint()).await;
        }
        Pair { ours, theirs, _dir: dir }
    }
}

/// Starts a cluster of one in the directory `name` below `dir`, which may hold data already.
async fn start(name: &str, binary: &Path, dir: &Path, flags: &[&str]) -> Server {
    Server::launch(alone(binary, &dir.join(name), flags)).await
}

/// Starts another program, or one with other flags, on a member's directory. A running member is killed first.
fn switch<'a>(member: &'a mut Server, binary: &Path, flags: &[&str]) -> &'a mut Server {
    member.launch.binary = binary.to_owned();
    member.launch.extra.clear();
    member.launch.add_flags(flags);
    member.respawn()
}

/// Runs a test that needs etcd's programs, on a runtime of its own, or reports why it is skipped.
fn with_peers(test: impl AsyncFnOnce(&'static Release)) {
    with_release(RELEASES[0], test);
}

/// Runs a test that needs a certain release.
fn with_release(version: &str, test: impl AsyncFnOnce(&'static Release)) {
    let Some(release) = releases::release(version) else { return };
    let _turn = take_turn();
    block_on(test(release));
}

/// Runs a test with all releases at once, each with its `major.minor`. It suits tests that mostly wait for starts.
fn with_each_release(test: impl AsyncFn(&Release, &str) + Sync) {
    let find = |version: &'static str| Some((releases::release(version)?, minor_version(version)));
    let found: Vec<_> = RELEASES.into_iter().filter_map(find).collect();
    let _turn = take_turn();
    in_parallel(&found, |(release, minor)| block_on(test(release, minor)));
}

/// Runs a test on a new [`Pair`].
fn with_pair(test: impl AsyncFnOnce(&Release, &Pair)) {
    let Some(release) = releases::newest() else { return };
    // etcd idles for up to an election timeout at its start, so another test may have its turn meanwhile.
    let pair = block_on(Pair::start(release));
    let _turn = take_turn();
    block_on(test(release, &pair));
}

/// Tests run one at a time: the machine is small, and a starved server responds late.
fn take_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// `3.6` for `v3.6.18`.
fn minor_version(version: &str) -> &str {
    version.trim_start_matches('v').rsplit_once('.').expect("a version has a patch number").0
}
