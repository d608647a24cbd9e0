//! etcdutl: it prints what etcd's own tool prints, keel's server starts on what it restores, it
//! rejects damaged files, and it does not change what it reads.

mod archive;
mod archive_damage;
mod archive_losses;
mod azure;
mod damage;
mod encryption;
mod faulty_proxy;
mod fixtures;
mod import;
mod lines;
mod locations;
mod mock_store;
mod put_back;
mod restore;
mod sessions;
mod two_copies;

use std::path::Path;
use std::process::{Command, Output};

/// Runs keel's tool in a directory.
fn output(dir: &Path, words: &[&str]) -> Output {
    let run = Command::new(env!("CARGO_BIN_EXE_etcdutl")).args(words).current_dir(dir).output();
    run.expect("our own tool can be run")
}

/// The output of a command that must succeed.
fn utl(dir: &Path, words: &[&str]) -> String {
    let out = output(dir, words);
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "etcdutl {words:?}: {stderr}");
    String::from_utf8_lossy(&out.stdout).into_owned()
}

/// The error of a command that must fail.
fn utl_fails(dir: &Path, words: &[&str]) -> String {
    let out = output(dir, words);
    assert!(!out.status.success(), "etcdutl {words:?} succeeds");
    String::from_utf8_lossy(&out.stderr).into_owned()
}
