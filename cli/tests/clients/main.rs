//! Real clients during rolling restarts: each watches keys, holds leases, and takes turns at a lock
//! and in an election (the "office"), while one member after the other is restarted. None may lose
//! anything.
//!
//! The clients come from their languages' registries, and are driven by the programs in the folders
//! here. All of them take part in one series of restarts.
//! `KEEL_SERVER=PROGRAM` tests another server, such as a real etcd; `KEEL_CLIENTS=NAME,NAME`
//! selects clients, and `KEEL_ROUNDS` sets how often each member is restarted.
//!
//! `workloads` is a test of its own, of real clients at a server with little memory. `examples`
//! runs the manual's programs for application developers.

mod examples;
mod install;
mod program;
mod seen;
mod series;
#[cfg(target_os = "linux")]
mod workloads;

use install::Source;
use keel_testing::{block_on, cannot_run, releases};
use std::process::Command;

/// A client that takes part.
pub(crate) struct Client {
    pub(crate) name: &'static str,
    pub(crate) source: Source,
    /// What its two holders take turns at.
    pub(crate) turns: &'static [&'static str],
    /// Whether it knows only one member, and has to wait while that restarts.
    pub(crate) one_address: bool,
    /// Whether it resumes a watch at another member by itself; otherwise the program does.
    pub(crate) resumes: bool,
}

const fn client(name: &'static str, source: Source, turns: &'static [&'static str]) -> Client {
    Client { name, source, turns, one_address: false, resumes: false }
}

const ALL: &[&str] = &["lock", "office"];
const CLIENTS: &[Client] = &[
    Client { resumes: true, ..client("go", Source::Go(releases::RELEASES[0]), ALL) },
    client("go-3.5.0", Source::Go("v3.5.0"), ALL),
    client("jetcd", Source::Java, ALL),
    client("netty", Source::Java, ALL),
    client("okhttp", Source::Java, ALL),
    client("rust", Source::Rust, ALL),
    client("c-core", Source::Python("with_etcd3.py"), &["lock"]),
    Client { one_address: true, ..client("etcd3", Source::Python("with_etcd3.py"), &["lock"]) },
    Client { one_address: true, ..client("aetcd", Source::Python("with_aetcd.py"), &["lock"]) },
    client("etcdctl", Source::Ours, &[]),
    client("etcds-etcdctl", Source::Theirs, &[]),
];

/// The clients that take part, each with the command that starts it.
fn install_all() -> Vec<(&'static Client, Command)> {
    let only = std::env::var("KEEL_CLIENTS").ok();
    let is_chosen = |client: &&Client| {
        only.as_ref().is_none_or(|only| only.split(',').any(|name| name == client.name))
    };
    let install = |client: &'static Client| {
        (client, install::command(client.source).unwrap_or_else(|why| cannot_run(why)))
    };
    // In parallel: some wait for a registry while others compile.
    std::thread::scope(|scope| {
        let chosen = CLIENTS.iter().filter(is_chosen);
        let all: Vec<_> = chosen.map(|client| scope.spawn(move || install(client))).collect();
        all.into_iter().map(|thread| thread.join().expect("the client is installed")).collect()
    })
}

/// It runs before the other tests, so that none of them shares the cores with the compilers.
#[test]
fn each_client_is_installed() {
    assert!(!install_all().is_empty(), "KEEL_CLIENTS names no client");
}

#[test]
fn no_client_loses_anything_in_rolling_restarts() {
    let mut losses = block_on(series::restarts(install_all()));
    assert!(!losses.is_empty(), "KEEL_CLIENTS names no client");
    losses.retain(|_, lost| !lost.is_empty());
    assert!(losses.is_empty(), "{losses:#?}");
}
