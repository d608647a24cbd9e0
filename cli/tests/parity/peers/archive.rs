//! A moment of an archive goes on in a real etcd.

use crate::snapshot::{hash, run};
use crate::takeover::take_home;
use crate::{start, with_peers};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, retry};
use keel_testing::ours;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

#[test]
fn a_restored_directory_runs_in_a_real_etcd() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let url = format!("file://{}/archive", dir.path().display());
        let flags = [format!("--archive-url={url}"), String::from("--archive-interval=1s")];
        let mut server = start("first", &ours(), dir.path(), &flags).await;
        for nth in 0..200 {
            let request = put_request(&format!("key{}", nth % 70), &"v".repeat(nth * 20));
            let _: pb::PutResponse = retry(&server.addr, "/etcdserverpb.KV/Put", &request).await;
        }
        let compact = pb::CompactionRequest { revision: 90, physical: true };
        let _: pb::CompactionResponse =
            retry(&server.addr, "/etcdserverpb.KV/Compact", &compact).await;
        let before = hash(&server.addr).await;
        let restore = |name: &str| {
            let data = dir.path().join(name).join("data");
            let mut utl = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
            utl.args(["archive", "restore", &url, "--data-dir"]).arg(&data);
            let output = utl.output().expect("our own tool can be run");
            output.status.success().then_some(data)
        };
        let begun = Instant::now();
        while restore("first-moment").is_none() {
            assert!(begun.elapsed() < TIMEOUT, "the server begins no archive");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        // What was written last is archived before the member has stopped.
        server.stop().expect("it stops");

        let data = restore("second").expect("the archive is whole");
        take_home(&data, "3.7");
        let theirs = start("second", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(&theirs.addr).await, before);
        let request = put_request("key0", "newer");
        let put: pb::PutResponse = retry(&theirs.addr, "/etcdserverpb.KV/Put", &request).await;
        assert_eq!(put.header.expect("a header").revision, before.1 + 1);
    });
}

#[test]
fn etcds_tool_restores_the_pieces_of_a_checkpoint() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut server = start("ours", &ours(), dir.path(), &[]).await;
        // More than one piece.
        for nth in 0..10 {
            let request = put_request(&format!("key{}", nth % 7), &"v".repeat(1 << 20));
            let _: pb::PutResponse = retry(&server.addr, "/etcdserverpb.KV/Put", &request).await;
        }
        let before = hash(&server.addr).await;
        server.stop().expect("it stops");
        let archive = dir.path().join("archive");
        let flags = [format!("--archive-url=file://{}", archive.display())];
        let _server = start("ours", &ours(), dir.path(), &flags).await;
        let begun = Instant::now();
        while !files(&archive).iter().any(|file| file.ends_with("manifest")) {
            assert!(begun.elapsed() < TIMEOUT, "the server writes no checkpoint");
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let mut pieces = files(&archive);
        pieces.retain(|file| file.to_string_lossy().contains("/state-"));
        assert_eq!(pieces.len(), 2);
        let pieces: Vec<_> = pieces.iter().map(|it| fs::read(it).expect("it is there")).collect();
        let (file, data) = (dir.path().join("joined.db"), dir.path().join("theirs/data"));
        fs::write(&file, pieces.concat()).expect("there is room");
        let [file, data] = [&file, &data].map(|path| path.to_str().expect("a path"));
        run(
            &peers.etcdutl,
            &["snapshot", "restore", file, "--skip-hash-check", "--data-dir", data],
        );
        let theirs = start("theirs", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(&theirs.addr).await, before);
    });
}

/// The files below a path, sorted.
fn files(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return vec![path.to_owned()] };
    let mut found: Vec<_> = entries.flatten().flat_map(|entry| files(&entry.path())).collect();
    found.sort();
    found
}
