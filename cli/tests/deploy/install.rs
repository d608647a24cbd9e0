//! `cargo install --git`, which does not read `.cargo/config.toml`, gives programs that work.
//!
//! With `KEEL_UNLOCKED=1` it does not read the lock file either. That compiles all dependencies again as soon as the
//! registry has a newer version of a basic one.

use keel_testing::runtimes;
use keel_testing::server::Server;
use std::fs;
use std::path::Path;
use std::process::Command;

const SOURCES: [&str; 8] =
    ["Cargo.lock", "Cargo.toml", "cli", "core", "proto", "runtime-glommio", "runtime-tokio", "sim"];

#[test]
fn an_installed_server_puts_and_gets_on_each_runtime() {
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join("install");
    let (repository, root) = (kept.join("repository"), tempfile::tempdir().expect("there is room"));
    commit_sources(&repository);
    copy_built_dependencies(&kept.join("target/debug"));
    // Cargo looks for its configuration above the directory in which it runs.
    let mut install = Command::new(env!("CARGO"));
    install.current_dir(root.path()).env("CARGO_PROFILE_DEV_DEBUG", "0");
    install
        .args(["install", "keel-cli", "--debug", "--root=.", "--target-dir"])
        .arg(kept.join("target"));
    // It compiles several times faster so.
    install.arg("--config=profile.dev.package.keel-core.opt-level=0");
    if std::env::var_os("KEEL_UNLOCKED").is_none() {
        install.arg("--locked");
    }
    output_of(install.arg(format!("--git=file://{}", repository.display())));

    let programs = root.path().join("bin");
    for runtime in runtimes() {
        let server = Server::start_with(&programs.join("etcd"), &[runtime]);
        let etcdctl = |args: &[&str]| {
            let mut etcdctl = Command::new(programs.join("etcdctl"));
            output_of(etcdctl.args(["--endpoints", server.endpoint()]).args(args))
        };
        assert_eq!(etcdctl(&["put", "greeting", "hello"]), "OK\n", "{runtime}");
        assert_eq!(etcdctl(&["get", "greeting"]), "greeting\nhello\n", "{runtime}");
    }
}

/// Makes a repository of the sources as they are now, committed or not.
fn commit_sources(repository: &Path) {
    // It is missing at the first run.
    let _ = fs::remove_dir_all(repository);
    fs::create_dir_all(repository).expect("there is room");
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    output_of(Command::new("cp").current_dir(workspace).arg("-R").args(SOURCES).arg(repository));
    let author = ["-c", "user.name=test", "-c", "user.email=test@example.com"];
    for args in [&["init"][..], &["add", "."], &["commit", "--message=Sources", "--no-gpg-sign"]] {
        output_of(Command::new("git").current_dir(repository).args(author).args(args));
    }
}

/// Saves minutes: cargo takes from these what has the version, features and flags that it needs.
fn copy_built_dependencies(to: &Path) {
    let built = Path::new(env!("CARGO_BIN_EXE_etcd")).parent().expect("it is in a folder");
    for folder in [".fingerprint", "build", "deps"] {
        fs::create_dir_all(to.join(folder)).expect("there is room");
        let entries = fs::read_dir(built.join(folder)).expect("cargo has made it");
        let paths = entries.map(|entry| entry.expect("it can be listed").path());
        let dependencies = paths.filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !name.contains("keel") && (folder != "deps" || name.starts_with("lib"))
        });
        output_of(Command::new("cp").arg("-pRu").args(dependencies).arg(to.join(folder)));
    }
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("it can be started");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
