//! `cargo install --git`, which does not read `.cargo/config.toml`, gives programs that work.
//!
//! With `KEEL_UNLOCKED=1` it does not read the lock file either. That compiles all dependencies again as soon as the
//! registry has a newer version of a basic one.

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
    copy_built_dependencies(&kept.join("target/debug"));
    forget_own_crates(&kept.join("target/debug"));
    // Cargo looks for its configuration above the directory in which it runs.
    let mut install = Command::new(env!("CARGO"));
    install.current_dir(root.path());
    install
        .args(["install", "keel-cli", "--debug", "--root=.", "--target-dir"])
        .arg(kept.join("target"));
    // It compiles several times faster so.
    install.arg("--config=profile.dev.package.keel-core.opt-level=0");
    if std::env::var_os("KEEL_UNLOCKED").is_none() {
        install.arg("--locked");
    }
    ToolOutput::of(install.arg(format!("--git=file://{}", repository.display()))).ok();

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
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    ToolOutput::of(
        Command::new("cp").current_dir(workspace).arg("-R").args(SOURCES).arg(repository),
    )
    .ok();
    let author = ["-c", "user.name=test", "-c", "user.email=test@example.com"];
    for args in [&["init"][..], &["add", "."], &["commit", "--message=Sources", "--no-gpg-sign"]] {
        ToolOutput::of(Command::new("git").current_dir(repository).args(author).args(args)).ok();
    }
}

/// Saves minutes: cargo takes from these what has the version, features and flags that it needs.
fn copy_built_dependencies(to: &Path) {
    let built = Path::new(env!("CARGO_BIN_EXE_etcd")).parent().expect("it is in a folder");
    for folder in [".fingerprint", "build", "deps"] {
        files::create_dir_all(to.join(folder));
        let entries = fs::read_dir(built.join(folder)).expect("cargo has made it");
        let paths = entries.map(|entry| entry.expect("the directory can be listed").path());
        let dependencies = paths.filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !name.contains("keel") && (folder != "deps" || name.starts_with("lib"))
        });
        ToolOutput::of(Command::new("cp").arg("-pRu").args(dependencies).arg(to.join(folder))).ok();
    }
}

/// Cargo does not look for changes in its checkouts, and would install the crates of an earlier run.
fn forget_own_crates(built: &Path) {
    for entry in fs::read_dir(built.join(".fingerprint")).expect("it was just filled") {
        let entry = entry.expect("the directory can be listed");
        if entry.file_name().to_string_lossy().starts_with("keel-") {
            fs::remove_dir_all(entry.path()).expect("a fingerprint can be removed");
        }
    }
}
