//! `cargo install --git`, which reads neither `.cargo/config.toml` nor the lock file, gives programs that work.

use keel_testing::runtimes;
use keel_testing::server::Server;
use std::fs;
use std::path::Path;
use std::process::Command;

const SOURCES: [&str; 7] =
    ["Cargo.toml", "cli", "core", "proto", "runtime-glommio", "runtime-tokio", "sim"];

#[test]
fn an_installed_server_puts_and_gets_on_each_runtime() {
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join("install");
    let (repository, root) = (kept.join("repository"), tempfile::tempdir().expect("there is room"));
    commit_sources(&repository);
    // Cargo looks for its configuration above the directory in which it runs.
    let mut install = Command::new(env!("CARGO"));
    install.current_dir(root.path()).env("CARGO_PROFILE_DEV_DEBUG", "0");
    install
        .args(["install", "keel-cli", "--debug", "--root=.", "--target-dir"])
        .arg(kept.join("target"));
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

fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("it can be started");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
