//! A moment of an archive goes on in a real etcd.

use crate::snapshot::hash;
use crate::{start, with_peers};
use keel_storage::compression::decompress;
use keel_testing::calls::{ask, put};
use keel_testing::files::{self, temp_dir};
use keel_testing::ours;
use keel_testing::tool::{Tool, UNTIL_ARCHIVED, etcdutl};
use keel_testing::wait::until;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn a_restored_directory_runs_in_a_real_etcd() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let url = format!("file://{}/archive", dir.path().display());
        let flags = [&format!("--archive-url={url}"), "--archive-interval=1s"];
        let mut server = start("first", &ours(), dir.path(), &flags).await;
        for nth in 0..200 {
            put(server.endpoint(), &format!("key{}", nth % 70), &"v".repeat(nth * 20)).await;
        }
        let compact = pb::CompactionRequest { revision: 90, physical: true };
        ask(server.endpoint(), &compact).await;
        let before = hash(server.endpoint()).await;
        let restore = etcdutl(dir.path()).args(&["archive", "restore", &url]);
        restore.retry("--data-dir first-moment/data", UNTIL_ARCHIVED);
        // What was written last is archived before the member has stopped.
        server.stop();

        restore.ok("--data-dir second/data");
        let theirs = start("second", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(theirs.endpoint()).await, before);
        assert_eq!(put(theirs.endpoint(), "key0", "newer").await, before.1 + 1);
    });
}

#[test]
fn etcds_tool_restores_the_pieces_of_a_checkpoint() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let mut server = start("ours", &ours(), dir.path(), &[]).await;
        // More than one piece.
        for nth in 0..10 {
            put(server.endpoint(), &format!("key{}", nth % 7), &"v".repeat(1 << 20)).await;
        }
        let before = hash(server.endpoint()).await;
        server.stop();
        let archive = dir.path().join("archive");
        let flag = format!("--archive-url=file://{}", archive.display());
        let _server = start("ours", &ours(), dir.path(), &[&flag]).await;
        let has_manifest =
            async || files_below(&archive).iter().any(|file| file.ends_with("manifest"));
        until("the server archives a checkpoint", has_manifest).await;

        let mut pieces = files_below(&archive);
        pieces.retain(|file| file.to_string_lossy().contains("/state-"));
        assert_eq!(pieces.len(), 2);
        let content = |piece| decompress(&files::read(piece)).expect("the piece is compressed");
        let pieces: Vec<_> = pieces.iter().map(content).collect();
        files::write(dir.path().join("joined.db"), pieces.concat());
        let utl = Tool::new(&peers.etcdutl).in_dir(dir.path());
        utl.ok("snapshot restore joined.db --skip-hash-check --data-dir theirs/data");
        let theirs = start("theirs", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(theirs.endpoint()).await, before);
    });
}

/// The files below a path, sorted.
fn files_below(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut found: Vec<_> =
        entries.flatten().flat_map(|entry| files_below(&entry.path())).collect();
    found.sort();
    found
}
