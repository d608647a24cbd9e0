//! Helpers for the tests of the programs, which run them as an operator does.
//!
//! ```text
//!   server, proxy, terminal, shells    a program of this workspace, alone
//!   releases                           etcd's own programs
//!   calls, members, history,           clusters of both
//!   kill, large_state, open_calls,
//!   autopilot
//!   certificates, openssl, disks,      what surrounds them
//!   chains, collector, minio, azurite,
//!   helm, prometheus, cgroup
//!   transcripts, sessions              the languages of expected responses and outputs
//! ```

pub mod autopilot;
pub mod azurite;
pub mod calls;
pub mod certificates;
pub mod cgroup;
pub mod chains;
pub mod collector;
pub mod disks;
pub mod helm;
pub mod history;
mod installed;
pub mod kill;
pub mod large_state;
pub mod members;
pub mod minio;
pub mod open_calls;
pub mod openssl;
pub mod prometheus;
pub mod proxy;
pub mod releases;
pub mod server;
pub mod sessions;
pub mod shells;
pub mod terminal;
pub mod transcripts;
mod wire;

pub use keel_runtime_testing::{disk_suite, skipped};

use std::path::PathBuf;

/// Path of a program of this workspace.
///
/// # Panics
///
/// If the test was not started by cargo, which builds the programs and says where they are.
pub fn program(name: &str) -> PathBuf {
    let variable = format!("CARGO_BIN_EXE_{name}");
    let path = std::env::var_os(&variable);
    path.unwrap_or_else(|| panic!("{variable} is not set: run this test with `cargo test`")).into()
}

/// Path of keel's server.
pub fn ours() -> PathBuf {
    program("etcd")
}

/// The flag of each runtime that is available in this build and on this machine; a missing one is a skip.
pub fn runtimes() -> Vec<&'static str> {
    match keel_cli::server::why_not_glommio() {
        None => vec!["--runtime=tokio", "--runtime=glommio"],
        Some(why) => {
            skipped(why);
            vec!["--runtime=tokio"]
        }
    }
}

/// The flag of each runtime, and of each method that tokio's commits can be forced to.
pub fn commit_methods() -> Vec<&'static str> {
    let is_tokio = std::env::var("ETCD_RUNTIME").ok().is_none_or(|name| name != "glommio");
    let forced = ["--wal-commit=map", "--wal-commit=write"].into_iter().filter(|_| is_tokio);
    runtimes().into_iter().chain(forced).collect()
}

/// Runs a test on a runtime of its own, where it can spawn local tasks.
pub fn block_on<F: Future>(test: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime for the test");
    tokio::task::LocalSet::new().block_on(&runtime, test)
}
