//! Programs that cannot read data format 2 fail on it, and destroy nothing.
//!
//! `KEEL_RELEASED` names folders with the programs of released versions, separated by colons. Without it,
//! `proto/storage/src/data_dir/tests.rs` still checks what makes their code refuse.

use crate::{etcdutl, files_in, has_the_key, launch, run, with_a_key};
use keel_load::process::{Launch, Server};
use keel_testing::releases::{RELEASES, release};
use keel_testing::{block_on, skipped};
use std::fs;
use std::path::{Path, PathBuf};

/// A member with the key `kept` that was killed before its first checkpoint.
async fn killed_member(dir: &Path, has_wal_dir: bool) -> Server {
    let wal_dir = has_wal_dir.then(|| format!("--wal-dir={}/logs", dir.display()));
    let mut server = with_a_key(Launch { extra: Vec::from_iter(wal_dir), ..launch(dir, "") }).await;
    server.kill().expect("it lives");
    server
}

/// Starts another server in a member's place. It has to end, and to leave every file as it is.
async fn refuses(binary: &Path, member: &Server) -> String {
    let dir = &member.launched().dir;
    let mut before = files_in(dir);
    before.remove(&dir.join("stderr"));
    let other = Server::launch(Launch { binary: binary.into(), ..member.launched().clone() });
    let error = other.expect("it can be started").ready().await.expect_err("it must not serve");
    let after = files_in(dir);
    for (path, bytes) in &before {
        assert!(
            after.get(path) == Some(bytes),
            "{} has changed {}",
            binary.display(),
            path.display()
        );
    }
    error.to_string()
}

/// A copy of the stand-in is no backup, and the tool must say so with its exit code.
fn refuses_to_restore(etcdutl: &Path, dir: &Path) -> String {
    let out = tempfile::tempdir().expect("a temporary directory");
    fs::copy(dir.join("data/member/snap/db"), out.path().join("backup.db")).expect("it is a file");
    let restore = ["snapshot", "restore", "backup.db", "--skip-hash-check", "--data-dir=new"];
    run(etcdutl, out.path(), &restore).expect_err("there is nothing to restore")
}

#[test]
fn a_member_passes_the_tests_of_scripts_but_no_tool_restores_from_a_stand_in() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    block_on(killed_member(dir, false));
    assert!(dir.join("data/member/snap/db").is_file() && dir.join("data/member/wal").is_dir());
    let is_cleaned_up = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "log");
    assert!(!files_in(dir).keys().any(is_cleaned_up));
    let error = refuses_to_restore(Path::new(env!("CARGO_BIN_EXE_etcdutl")), dir);
    assert!(error.contains("only a placeholder"), "{error}");
    let in_place = ["snapshot", "restore", "data/member/snap/db", "--skip-hash-check"];
    let error = etcdutl(dir, &in_place).expect_err("there is nothing to restore");
    assert!(error.contains("etcdutl snapshot salvage"), "{error}");
    let text = fs::read_to_string(dir.join("data/member/snap/db")).expect("a text");
    assert!(text.contains("etcdutl migrate --data-dir DATA_DIR"), "{text}");
}

#[test]
fn no_etcd_starts_on_it_or_restores_from_it() {
    for has_wal_dir in [false, true] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let dir = dir.path();
        block_on(async {
            let mut member = killed_member(dir, has_wal_dir).await;
            let database = dir.join("data/member/snap/db");
            for version in RELEASES {
                let Some(theirs) = release(version) else {
                    return;
                };
                let error = refuses(&theirs.etcd, &member).await;
                assert!(error.contains(&database.display().to_string()), "{version}: {error}");
                refuses_to_restore(&theirs.etcdutl, dir);
                // An operator may take the database for damaged, and move it away.
                fs::rename(&database, dir.join("aside")).expect("it is there");
                refuses(&theirs.etcd, &member).await;
                fs::rename(dir.join("aside"), &database).expect("it is there");
            }
            member.revive().await.expect("it starts again");
            assert!(has_the_key(&member));
        });
    }
}

#[test]
fn a_released_version_refuses_it_and_starts_on_what_migrate_writes() {
    let Some(folders) = std::env::var_os("KEEL_RELEASED") else {
        return skipped("KEEL_RELEASED names no programs of released versions");
    };
    for folder in std::env::split_paths(&folders) {
        for has_wal_dir in [false, true] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            block_on(there_and_back(&folder, dir.path(), has_wal_dir));
        }
    }
}

async fn there_and_back(released: &Path, dir: &Path, has_wal_dir: bool) {
    let (binary, mut member) = (released.join("etcd"), killed_member(dir, has_wal_dir).await);
    refuses(&binary, &member).await;
    member.revive().await.expect("it starts again");
    member.stop().expect("it stops with a checkpoint");
    refuses(&binary, &member).await;
    refuses_to_restore(&released.join("etcdutl"), dir);

    let mut migrate = vec!["migrate", "--data-dir=data", "--target-version=3.7"];
    migrate.push("--output-dir=back/data");
    migrate.extend(has_wal_dir.then_some("--wal-dir=logs"));
    etcdutl(dir, &migrate).expect("it is sound");
    let back = Launch { dir: dir.join("back"), extra: Vec::new(), ..member.launched().clone() };
    for binary in [binary, back.binary.clone()] {
        let mut server =
            Server::launch(Launch { binary, ..back.clone() }).expect("it can be started");
        server.ready().await.expect("it serves");
        assert!(has_the_key(&server));
        server.stop().expect("it stops");
    }
}
