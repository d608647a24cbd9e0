//! etcd's programs fail on keel's directory, and destroy nothing.

use crate::{assert_has_key, files_in, launch, with_a_key};
use keel_testing::files::{self, temp_dir};
use keel_testing::releases::{RELEASES, release};
use keel_testing::server::{Launch, Server};
use keel_testing::tool::{Tool, etcdutl};
use keel_testing::{assert_contains, block_on, program};
use std::fs;
use std::path::{Path, PathBuf};

/// A member with the key `kept` that was killed before its first checkpoint.
async fn killed_member(dir: &Path, has_wal_dir: bool) -> Server {
    let wal_dir = has_wal_dir.then(|| format!("--wal-dir={}/logs", dir.display()));
    let mut server = with_a_key(Launch { extra: Vec::from_iter(wal_dir), ..launch(dir, "") }).await;
    server.kill();
    server
}

/// Starts another server in a member's place. It has to end, and to leave every file as it is.
async fn refuses(binary: &Path, member: &Server) -> String {
    let dir = &member.launch.dir;
    let mut before = files_in(dir);
    before.remove(&member.launch.log_file());
    let other = Launch { binary: binary.into(), ..member.launch.clone() };
    let error = Server::spawn(other).refusal().await;
    let after = files_in(dir);
    for (path, bytes) in &before {
        assert!(
            after.get(path) == Some(bytes),
            "{} has changed {}",
            binary.display(),
            path.display()
        );
    }
    error
}

/// A copy of the stand-in is no backup, and the tool must say so with its exit code.
fn refuses_to_restore(etcdutl: &Path, dir: &Path) -> String {
    let out = temp_dir();
    fs::copy(dir.join("data/member/snap/db"), out.path().join("backup.db")).expect("it is a file");
    let restore = ["snapshot", "restore", "backup.db", "--skip-hash-check", "--data-dir=new"];
    Tool::new(etcdutl).in_dir(out.path()).fails(&restore)
}

#[test]
fn a_member_passes_the_tests_of_scripts_but_no_tool_restores_from_a_stand_in() {
    let dir = temp_dir();
    let dir = dir.path();
    block_on(killed_member(dir, false));
    assert!(dir.join("data/member/snap/db").is_file() && dir.join("data/member/wal").is_dir());
    let is_cleaned_up = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "log");
    assert!(!files_in(dir).keys().any(is_cleaned_up));
    let error = refuses_to_restore(&program("etcdutl"), dir);
    assert_contains(&error, "only a placeholder");
    let in_place = ["snapshot", "restore", "data/member/snap/db", "--skip-hash-check"];
    let error = etcdutl(dir).fails(&in_place);
    assert_contains(&error, "etcdutl snapshot salvage");
    let text = files::read_to_string(dir.join("data/member/snap/db"));
    assert_contains(&text, "etcdutl migrate --data-dir DATA_DIR");
}

#[test]
fn no_etcd_starts_on_it_or_restores_from_it() {
    for has_wal_dir in [false, true] {
        let dir = temp_dir();
        let dir = dir.path();
        block_on(async {
            let mut member = killed_member(dir, has_wal_dir).await;
            let database = dir.join("data/member/snap/db");
            for version in RELEASES {
                let theirs = release(version);
                let error = refuses(&theirs.etcd, &member).await;
                assert!(error.contains(&database.display().to_string()), "{version}: {error}");
                refuses_to_restore(&theirs.etcdutl, dir);
                // An operator may take the database for damaged, and move it away.
                files::rename(&database, dir.join("aside"));
                refuses(&theirs.etcd, &member).await;
                files::rename(dir.join("aside"), &database);
            }
            member.revive().await;
            assert_has_key(&member);
        });
    }
}
