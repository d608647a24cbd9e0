//! Damaged files are rejected with the position of the damage, and a source is never written.

use crate::restore::restored;
use crate::{fixtures, with_dir};
use keel_testing::assert_contains;
use keel_testing::files::{self, temp_dir};
use keel_testing::tool::etcdutl;
use std::fs;
use std::path::Path;

const COMMANDS: [&[&str]; 3] = [
    &["snapshot", "status", "x.db"],
    &["hashkv", "x.db"],
    &["snapshot", "restore", "x.db", "--data-dir", "restored"],
];

#[test]
fn a_changed_byte_anywhere_is_found() {
    let dir = temp_dir();
    let sound = fixtures::snapshot();
    // One position in every page, each at another offset, and the hash.
    let places = (0..sound.len()).step_by(1009).chain([sound.len() - 1]);
    for at in places {
        let mut bytes = sound.clone();
        bytes[at] ^= 0x10;
        files::write(dir.path().join("x.db"), &bytes);
        for command in COMMANDS {
            let stderr = etcdutl(dir.path()).fails(command);
            assert!(stderr.contains("Error: "), "{command:?} at {at}: {stderr}");
            assert!(stderr.contains("expected sha256"), "{command:?} at {at}: {stderr}");
            assert!(stderr.contains("offset"), "it says where, {command:?} at {at}: {stderr}");
            assert!(!dir.path().join("restored").exists(), "nothing is left of a restore");
        }
    }
}

/// Without the hash a damaged page is only detected by its structure.
#[test]
fn a_damaged_page_is_named_without_a_hash() {
    let dir = temp_dir();
    let snapshot = fixtures::snapshot();
    let sound = &snapshot[..snapshot.len() - 32];
    let mut named = 0;
    for page in 2..sound.len() / 4096 {
        let mut bytes = sound.to_vec();
        let at = page * 4096;
        // The page's number, and the number of its items.
        bytes[at] ^= 0xff;
        bytes[at + 11] ^= 0xff;
        files::write(dir.path().join("x.db"), &bytes);
        for command in COMMANDS {
            let command = [command, if command.len() > 3 { &["--skip-hash-check"] } else { &[] }];
            let out = etcdutl(dir.path()).run(&command.concat());
            let stderr = out.stderr;
            // A free page may contain anything.
            if out.status.success() {
                fs::remove_dir_all(dir.path().join("restored")).unwrap_or_default();
                continue;
            }
            named += 1;
            assert_contains(&stderr, &format!("bad database at offset {at}: "));
            assert!(!dir.path().join("restored").exists(), "nothing is left of a restore");
        }
    }
    assert_eq!(named, 2 * COMMANDS.len(), "the root's page and one of keys are in use");
}

#[test]
fn a_file_that_was_cut_short_is_refused() {
    let dir = temp_dir();
    let sound = fixtures::snapshot();
    for len in (0..sound.len()).step_by(1531) {
        files::write(dir.path().join("x.db"), &sound[..len]);
        for command in COMMANDS {
            let stderr = etcdutl(dir.path()).fails(command);
            assert!(stderr.contains("Error: "), "{command:?} at {len}: {stderr}");
        }
    }
}

/// keel's own files: a change of any written byte is detected and located.
#[test]
fn a_changed_byte_in_a_directory_of_ours_is_found() {
    with_dir(async |dir| {
        let mut cluster = restored(dir, 1, &[], false).await;
        // A checkpoint at a stop would make the finished segment of the log obsolete.
        cluster.members[0].kill();
        let data = dir.join("m1/data");
        let files = ["member/log/0000000000000001.segment", "member/state/0000000000000001.state"];
        assert!(etcdutl(dir).ok("inspect verify m1/data").starts_with("intact: "));
        for file in files {
            let path = data.join(file);
            let sound = files::read(&path);
            // A zero may be space that was never written.
            let written = sound.iter().enumerate().filter(|(_, byte)| **byte != 0);
            for (at, _) in written.step_by(61) {
                let mut bytes = sound.clone();
                bytes[at] ^= 0x10;
                files::write(&path, &bytes);
                let out = etcdutl(dir).run("inspect verify m1/data");
                let stderr = out.stderr;
                assert!(!out.status.success(), "{file} at {at} is taken for sound");
                assert!(stderr.contains(file) && stderr.contains("at offset"), "{at}: {stderr}");
            }
            files::write(&path, &sound);
        }
    });
}

/// etcd's own tool opens databases for writing, which invalidates the hash at the end of a
/// snapshot.
#[test]
fn a_source_is_never_written() {
    let dir = temp_dir();
    fixtures::make(dir.path());
    let seen = listing(dir.path());
    etcdutl(dir.path()).ok("snapshot status s.db");
    etcdutl(dir.path()).ok("hashkv s.db");
    etcdutl(dir.path()).ok("hashkv d");
    etcdutl(dir.path()).ok("snapshot status d");
    let out = temp_dir();
    let data = out.path().join("restored").display().to_string();
    etcdutl(dir.path()).ok(&["snapshot", "restore", "s.db", "--data-dir", &data]);
    fixtures::keel_data_dir(&out.path().join("ours"));
    let made = listing(out.path());
    etcdutl(out.path()).ok("snapshot status restored");
    etcdutl(out.path()).ok("hashkv restored");
    etcdutl(out.path()).ok("snapshot status ours");
    etcdutl(out.path()).ok("hashkv ours");
    etcdutl(out.path()).ok("defrag --data-dir ours");
    etcdutl(out.path()).ok("migrate --data-dir ours --target-version 3.6");
    assert_eq!(listing(dir.path()), seen);
    assert_eq!(listing(out.path()), made);
}

/// All files below a directory, with their contents.
pub(crate) fn listing(dir: &Path) -> Vec<(String, Vec<u8>)> {
    let mut found = Vec::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(at) = open.pop() {
        for path in files::list(&at) {
            if path.is_dir() {
                open.push(path);
            } else {
                let bytes = files::read(&path);
                found.push((path.display().to_string(), bytes));
            }
        }
    }
    found.sort();
    found
}
