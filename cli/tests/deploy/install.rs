//! `cargo install --git`, which does not read `.cargo/config.toml`, gives programs that work.
//!
//! With `KEEL_UNLOCKED=1` it does not read the lock file either. That compiles all dependencies again as soon as the
//! registry has a newer version of a basic one.

use keel_testing::builds::{install, workspace};
use keel_testing::files::{self, temp_dir};
use keel_testing::runtimes;
use keel_testing::server::Server;
use keel_testing::tool::{Tool, ToolOutput};
use std::fs;
use std::path::Path;
use std::process::Command;

const SOURCES: [&str; 8] =
    ["Cargo.lock", "Cargo.toml", "cli", "core", "proto", "runtime-glommio", "runtime-tokio", "sim"];

#[test]
fn an_installed_server_puts_and_gets_on_each_runtime() {
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join("install");
    let (repository, root) = (kept.join("repository"), temp_dir());
    commit_sources(&repository);
    let locked = std::env::var_os("KEEL_UNLOCKED").is_none().then_some("--locked");
    install(&repository, root.path(), locked.as_slice());

    let programs = root.path().join("bin");
    for runtime in runtimes() {
        let server = Server::start_with(&programs.join("etcd"), &[runtime]);
        let etcdctl = Tool::new(programs.join("etcdctl")).endpoints(server.endpoint());
        assert_eq!(etcdctl.ok("put greeting hello"), "OK\n", "{runtime}");
        assert_eq!(etcdctl.ok("get greeting"), "greeting\nhello\n", "{runtime}");
    }
}

/// Makes a repository of the sources as they are now, committed or not.
fn commit_sources(repository: &Path) {
    // It is missing at the first run.
    let _ = fs::remove_dir_all(repository);
    files::create_dir_all(repository);
    ToolOutput::of(
        Command::new("cp").current_dir(workspace()).arg("-R").args(SOURCES).arg(repository),
    )
    .ok();
    let author = ["-c", "user.name=test", "-c", "user.email=test@example.com"];
    for args in [&["init"][..], &["add", "."], &["commit", "--message=Sources", "--no-gpg-sign"]] {
        ToolOutput::of(Command::new("git").current_dir(repository).args(author).args(args)).ok();
    }
}
