//! Tests that compare keel with a real etcd: same requests, same responses, same bytes.
//!
//! They build etcd's own programs from the Go module proxy, once, into the target directory.
//! `KEEL_PEERS=DIR` uses the programs in DIR instead, and those of older releases in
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
mod old_tools;
mod pages;
mod procedures;
mod proxy;
mod put_back;
mod questions;
mod refusal_probe;
mod replay;
mod restored_dir;
mod rollback;
mod shadow;
mod sizes;
mod snapshot;
mod spans;
mod start_scripts;
mod takeover;
mod tls;
mod uncommitted;
mod users;
mod workload;

use keel_testing::files::temp_dir;
use keel_testing::releases::{self, RELEASES, Release};
use keel_testing::server::{Server, alone};
use keel_testing::tool::Tool;
use keel_testing::{assert_contains, block_on, in_parallel, ours};
use std::path::Path;
use tempfile::TempDir;

/// For servers whose responses are compared, and not what they store.
const UNSYNCED: [&str; 1] = ["--unsafe-no-fsync"];

/// A keel server and an etcd server, each with a directory of its own.
struct Pair {
    ours: Server,
    theirs: Server,
    _dir: TempDir,
}

impl Pair {
    async fn start(peers: &Release) -> Pair {
        let (dir, keel) = (temp_dir(), ours());
        // etcd's default, on which the headers of its responses depend.
        let flags = [UNSYNCED[0], "--cors=*"];
        let (ours, theirs) = tokio::join!(
            start("keel", &keel, dir.path(), &flags),
            start("etcd", &peers.etcd, dir.path(), &UNSYNCED)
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

/// It runs before the other tests, so that none of them shares the cores with Go's compiler.
#[test]
fn each_release_of_etcd_is_installed() {
    for version in RELEASES {
        let printed = Tool::new(&releases::release(version).etcd).ok("--version");
        assert_contains(&printed, version.trim_start_matches('v'));
    }
}

/// Runs a test that needs etcd's programs, on a runtime of its own.
fn with_peers(test: impl AsyncFnOnce(&'static Release)) {
    with_release(RELEASES[0], test);
}

/// Runs a test that needs a certain release.
fn with_release(version: &str, test: impl AsyncFnOnce(&'static Release)) {
    block_on(test(releases::release(version)));
}

/// Runs a test with all releases at once, each with its `major.minor`. It suits tests that mostly wait for starts.
fn with_each_release(test: impl AsyncFn(&Release, &str) + Sync) {
    let found = RELEASES.map(|version| (releases::release(version), minor_version(version)));
    in_parallel(&found, |(release, minor)| block_on(test(release, minor)));
}

/// Runs a test on a new [`Pair`].
fn with_pair(test: impl AsyncFnOnce(&Release, &Pair)) {
    with_peers(async |release| test(release, &Pair::start(release).await).await);
}

/// `3.6` for `v3.6.18`.
fn minor_version(version: &str) -> &str {
    version.trim_start_matches('v').rsplit_once('.').expect("a version has a patch number").0
}
