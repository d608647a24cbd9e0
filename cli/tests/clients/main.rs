//! Real clients during rolling restarts: each watches keys, holds leases, and takes turns at a lock
//! and in an election (the "office"), while one member after the other is restarted. None may lose
//! anything.
//!
//! The clients come from their languages' registries, and are driven by the programs in the folders
//! here. All of them take part in one series of restarts, and each test reports on one client.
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
use keel_testing::{releases, skipped};
use std::collections::BTreeMap;
use std::sync::OnceLock;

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

/// The result of a client.
#[derive(Clone)]
pub(crate) enum Fared {
    /// Why it could not take part.
    Skipped(String),
    /// What it lost, if anything.
    Lost(Vec<String>),
}

/// Runs the series for all clients once, and reports on one of them.
fn loses_nothing(name: &str) {
    static ALL: OnceLock<Result<BTreeMap<&'static str, Fared>, String>> = OnceLock::new();
    // If a thread of its own fails, the failure is reported once, not again for each client.
    let run = || std::thread::spawn(series::run).join().map_err(|_| String::from("see above"));
    match ALL.get_or_init(run).as_ref().map(|all| &all[name]) {
        Err(why) => panic!("the series of restarts has failed: {why}"),
        Ok(Fared::Skipped(why)) => skipped(why),
        Ok(Fared::Lost(what)) => assert!(what.is_empty(), "{name}:\n{}", what.join("\n")),
    }
}

#[test]
fn gos_client_loses_nothing() {
    loses_nothing("go");
}

#[test]
fn gos_client_of_3_5_0_loses_nothing() {
    loses_nothing("go-3.5.0");
}

#[test]
fn jetcd_loses_nothing() {
    loses_nothing("jetcd");
}

#[test]
fn grpc_java_on_netty_loses_nothing() {
    loses_nothing("netty");
}

#[test]
fn grpc_java_on_okhttp_loses_nothing() {
    loses_nothing("okhttp");
}

#[test]
fn rusts_client_loses_nothing() {
    loses_nothing("rust");
}

#[test]
fn grpcs_c_core_with_several_addresses_loses_nothing() {
    loses_nothing("c-core");
}

#[test]
fn pythons_etcd3_loses_nothing() {
    loses_nothing("etcd3");
}

#[test]
fn pythons_aetcd_loses_nothing() {
    loses_nothing("aetcd");
}

#[test]
fn our_etcdctl_loses_nothing() {
    loses_nothing("etcdctl");
}

#[test]
fn etcds_etcdctl_loses_nothing() {
    loses_nothing("etcds-etcdctl");
}
