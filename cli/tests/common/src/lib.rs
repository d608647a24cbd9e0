//! Helpers for the tests of the programs, which run them as an operator does.
//!
//! ```text
//!   server, cluster, autopilot, proxy  servers under test
//!   tool, terminal, shells             any other program
//!   calls, http, open_calls            requests
//!   wait, files, yaml                  polling, and reading and writing files
//!   releases, builds                   etcd's own programs, and other builds of keel's
//!   history, kill, large_state         workloads with their checks
//!   certificates, openssl, disks,      what surrounds them
//!   chains, collector, minio, azurite,
//!   helm, prometheus, cgroup, net,
//!   seccomp
//!   transcripts, sessions              the languages of expected responses and outputs
//! ```

pub mod autopilot;
pub mod azurite;
pub mod builds;
pub mod calls;
pub mod certificates;
pub mod cgroup;
pub mod chains;
pub mod cluster;
pub mod collector;
pub mod disks;
pub mod files;
pub mod helm;
pub mod history;
pub mod http;
mod installed;
pub mod kill;
pub mod large_state;
pub mod minio;
#[cfg(target_os = "linux")]
pub mod net;
pub mod open_calls;
pub mod openssl;
pub mod prometheus;
pub mod proxy;
pub mod releases;
#[cfg(target_os = "linux")]
pub mod seccomp;
pub mod server;
pub mod sessions;
pub mod shells;
pub mod terminal;
pub mod tool;
pub mod transcripts;
pub mod wait;
mod wire;
pub mod yaml;

pub use keel_runtime_testing::disk_suite;

use std::ffi::OsStr;
use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::process::Command;
use std::thread;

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

/// Cargo's directory for the files of tests, in which other programs are installed.
pub(crate) fn kept_files() -> PathBuf {
    ours().ancestors().nth(2).expect("a target directory").join("tmp")
}

/// A command that gets none of the `ETCD*` variables of the shell in which the tests run.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    let names = std::env::vars_os().map(|(name, _)| name);
    for name in names.filter(|name| name.as_encoded_bytes().starts_with(b"ETCD")) {
        command.env_remove(name);
    }
    command
}

/// Fails a test that was started on a machine which lacks what it needs. An early return would count as a pass.
#[track_caller]
pub fn cannot_run(why: impl Display) -> ! {
    panic!("this machine cannot run this test: {why}; `.ci/needs` lists what tests need");
}

/// The seeds that `KEEL_SEEDS` names, or else the usual ones.
pub fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("KEEL_SEEDS") else { return usual };
    let number = |text: &str| text.parse::<u64>().expect("KEEL_SEEDS is N or FROM..TO");
    match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => number(&text)..number(&text) + 1,
    }
}

/// The runtime that `KEEL_RUNTIME` chooses for members whose test names none.
pub(crate) fn chosen_runtime() -> Option<String> {
    std::env::var("KEEL_RUNTIME").ok()
}

/// The flag of each runtime that is available in this build and on this machine. CI demands both.
pub fn runtimes() -> Vec<&'static str> {
    match keel_cli::server::why_not_glommio() {
        None => vec!["--runtime=tokio", "--runtime=glommio"],
        Some(_) => vec!["--runtime=tokio"],
    }
}

/// The flag of each runtime, and of each method that tokio's commits can be forced to.
pub fn commit_methods() -> Vec<&'static str> {
    let is_tokio = chosen_runtime().is_none_or(|name| name != "glommio");
    let forced = ["--wal-commit=map", "--wal-commit=write"].into_iter().filter(|_| is_tokio);
    runtimes().into_iter().chain(forced).collect()
}

/// Runs a test on a runtime of its own, where it can spawn local tasks.
pub fn block_on<F: Future>(test: F) -> F::Output {
    let mut output = None;
    run_to_end(pin!(async { output = Some(test.await) }));
    output.expect("the test has run to its end")
}

/// Not generic, so that the runtime is compiled once and not for each test.
fn run_to_end(test: Pin<&mut (dyn Future<Output = ()> + '_)>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    tokio::task::LocalSet::new().block_on(&runtime.expect("a runtime for the test"), test);
}

/// Runs independent cases at the same time, each on a thread that has the test's name and the case's index.
pub fn in_parallel<T: Sync>(cases: &[T], test: impl Fn(&T) + Sync) {
    on_threads(cases.len(), &|nth| test(&cases[nth]));
}

fn on_threads(count: usize, case: &(dyn Fn(usize) + Sync)) {
    thread::scope(|scope| {
        for nth in 0..count {
            let name = format!("{}[{nth}]", thread::current().name().unwrap_or_default());
            let spawned = thread::Builder::new().name(name).spawn_scoped(scope, move || case(nth));
            spawned.expect("a thread can be started");
        }
    });
}

/// Fails, with both texts, unless one contains the other.
#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "expected {part:?} in:\n{text}");
}

/// Borrows flags that were formatted.
pub fn strs(strings: &[String]) -> Vec<&str> {
    strings.iter().map(String::as_str).collect()
}
