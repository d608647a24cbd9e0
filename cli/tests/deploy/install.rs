//! Builds from a git URL, which do not read `.cargo/config.toml`: the programs, and a user's tests. Also the
//! Debian package under dpkg.
//!
//! With `KEEL_UNLOCKED=1` the builds do not read the lock file either. That compiles all dependencies again as soon as the
//! registry has a newer version of a basic one.

mod released_programs;

use keel_testing::builds::{forget_own_crates, install, lock, workspace};
use keel_testing::files::{self, temp_dir};
use keel_testing::runtimes;
use keel_testing::server::Server;
use keel_testing::tool::{Tool, ToolOutput};
use std::fs;
use std::path::{Path, PathBuf};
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

#[test]
fn a_crate_outside_simulates_members_as_the_manual_says() {
    let kept = dependents();
    let (repository, target, outside) = (kept.join("repository"), kept.join("target"), temp_dir());
    let _turn = lock(&target);
    commit_sources(&repository);
    let manual = files::read_to_string(workspace().join("docs/applications/testing.md"));
    let block = |language| manual.split("```").find_map(|it| it.strip_prefix(language)).unwrap();
    let dependencies = block("toml\n").replace("/path/to/keel", repository.to_str().unwrap());
    let package = "[package]\nname = 'user'\nedition = '2024'\n[lib]\npath = 'lib.rs'\n";
    let write = |name, text: &str| fs::write(outside.path().join(name), text).unwrap();
    write("Cargo.toml", &format!("{package}[profile.dev]\ndebug = false\n{dependencies}"));
    write("lib.rs", block("rust\n"));
    if std::env::var_os("KEEL_UNLOCKED").is_none() {
        write("Cargo.lock", &files::read_to_string(workspace().join("Cargo.lock")));
    }
    let cargo = |args: &[&str]| cargo_outside(outside.path(), &target, args);

    let tree = cargo(&["tree", "--prefix=none"]);
    for heavy in ["glommio", "jemalloc", "object_store"] {
        assert!(!tree.contains(heavy), "users would compile {heavy}");
    }
    forget_own_crates(&target.join("debug"));
    assert!(cargo(&["test", "--lib"]).contains("ok. 1 passed"));
}

/// Where the builds of users' crates keep what they have compiled, and share it.
fn dependents() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("dependent")
}

fn cargo_outside(package: &Path, target: &Path, args: &[&str]) -> String {
    let mut cargo = Command::new("nice");
    cargo.args(["-n", "19", env!("CARGO")]).args(args).current_dir(package);
    ToolOutput::of(cargo.env("CARGO_TARGET_DIR", target)).ok()
}

mod debian {
    use super::{ToolOutput, workspace};

    #[test]
    fn only_what_runs_and_what_is_configured_decides_about_the_service() {
        let script = workspace().join("cli/tests/deploy/debian/sequences.py");
        ToolOutput::of(keel_testing::command("python3").arg("-B").arg(script)).ok();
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
