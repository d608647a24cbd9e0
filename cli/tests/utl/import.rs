//! A keel server continues where etcd's files end, and keeps them.

use crate::damage::listing;
use crate::restore::{hash, hashkv};
use crate::{fixtures, with_dir};
use bytes::Bytes;
use keel_testing::calls::{ask, get, put_request};
use keel_testing::server::{Server, alone};
use keel_testing::tool::etcdutl;
use keel_testing::{assert_contains, files, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::fs;
use std::path::Path;

const NO_ROLLBACK: &str = "--way-back=off";

pub(crate) async fn started(dir: &Path) -> Server {
    started_with(dir, &[]).await
}

async fn started_with(dir: &Path, flags: &[&str]) -> Server {
    Server::launch(alone(&ours(), dir, flags)).await
}

/// The error of a server that must not start.
pub(crate) async fn refused(dir: &Path) -> String {
    Server::spawn(alone(&ours(), dir, &[])).refusal().await
}

pub(crate) fn plain() -> Vec<u8> {
    let mut snapshot = fixtures::snapshot();
    snapshot.truncate(snapshot.len() - 32);
    snapshot
}

/// Puts, as in etcd's log.
pub(crate) fn puts(count: u32) -> Vec<Bytes> {
    let put = |n: u32| {
        let request = pb::InternalRaftRequest {
            header: Some(pb::RequestHeader { id: u64::from(n) + 1, ..Default::default() }),
            put: Some(put_request(&format!("behind{n}"), "log")),
            ..Default::default()
        };
        request.encode_to_vec().into()
    };
    (0..count).map(put).collect()
}

#[test]
fn without_the_way_back_it_goes_on_where_etcd_stopped_and_keeps_the_originals() {
    with_dir(async |dir| {
        fixtures::data_dir_with(&dir.join("data"), &plain(), &puts(20), 12);
        let originals = listing(&dir.join("data/member"));
        let behind = hashkv(dir, "data");
        assert_eq!(behind.1, 46 + 20, "a lone member's log is all committed");
        let mut server = started_with(dir, &[NO_ROLLBACK]).await;
        assert_eq!(hash(server.endpoint()).await, behind);
        assert_eq!(get(server.endpoint(), "key1").await.as_deref(), Some("value1"));
        assert_eq!(get(server.endpoint(), "behind19").await.as_deref(), Some("log"));
        let put = ask(server.endpoint(), &put_request("new", "one")).await;
        let header = put.header.expect("a response has a header");
        assert_eq!((header.revision, header.cluster_id), (67, 7));
        server.restart().await;
        assert_eq!(get(server.endpoint(), "new").await.as_deref(), Some("one"));
        let strip = |all: Vec<(String, Vec<u8>)>, from: &str| -> Vec<(String, Vec<u8>)> {
            let from = dir.join("data").join(from).display().to_string();
            all.into_iter().map(|(name, bytes)| (name.replace(&from, ""), bytes)).collect()
        };
        let kept = listing(&dir.join("data/member.etcd-1"));
        assert_eq!(strip(kept, "member.etcd-1"), strip(originals, "member"));
        assert!(!dir.join("data/import.tmp").exists());
    });
}

#[test]
fn an_import_that_fails_leaves_nothing() {
    with_dir(async |dir| {
        fixtures::data_dir_with(&dir.join("data"), &plain(), &[Bytes::from_static(&[0xff; 9])], 1);
        let before = listing(&dir.join("data/member"));
        let error = refused(dir).await;
        assert_contains(&error, "in the log");
        assert!(listing(&dir.join("data/member")) == before, "{error}");
    });
}

#[test]
fn the_log_may_be_named_where_etcd_has_it_by_default() {
    with_dir(async |dir| {
        fixtures::data_dir_with(&dir.join("data"), &plain(), &puts(20), 12);
        let originals = listing(&dir.join("data/member")).len();
        let flag = format!("--wal-dir={}", dir.join("data/member/wal").display());
        let mut server = started_with(dir, &[&flag, NO_ROLLBACK]).await;
        server.restart().await;
        assert_eq!(get(server.endpoint(), "behind19").await.as_deref(), Some("log"));
        assert_eq!(listing(&dir.join("data/member.etcd-1")).len(), originals);
    });
}

#[test]
fn a_crash_in_the_midst_of_it_leaves_one_of_both_whole() {
    with_dir(async |dir| {
        let data = dir.join("data");
        fixtures::data_dir(&data, &plain());
        let expected = hashkv(dir, "data");
        // Before the first rename: what exists so far is discarded.
        files::create_dir_all(data.join("import.tmp/member/log"));
        files::write(data.join("import.tmp/member/log/0000000000000001.log"), "half");
        let mut server = started(dir).await;
        assert_eq!(hash(server.endpoint()).await, expected);
        server.stop();
        // Between the renames: it is complete, but not in its place.
        files::create_dir_all(data.join("import.tmp"));
        files::rename(data.join("member"), data.join("import.tmp/member"));
        files::write(data.join("import.tmp/done"), "");
        let mut server = started(dir).await;
        assert_eq!(hash(server.endpoint()).await, expected);
        server.stop();
        // After them, before the rest is removed.
        files::create_dir_all(data.join("import.tmp"));
        files::write(data.join("import.tmp/done"), "");
        let server = started(dir).await;
        assert_eq!(hash(server.endpoint()).await, expected);
        assert!(!data.join("import.tmp").exists());
    });
}

#[test]
fn what_is_damaged_is_named_and_left_alone() {
    with_dir(async |dir| {
        let data = dir.join("data");
        fixtures::data_dir_with(&data, &plain(), &puts(20), 20);
        a_damaged_or_lost_log_is_refused(dir).await;

        a_damaged_database_is_refused(dir).await;

        files::create_dir_all(data.join("member/log"));
        files::write(data.join("member/log/0000000000000001.log"), "ours");
        let error = refused(dir).await;
        assert_contains(&error, "000001.log holds keel data");
    });
}

async fn a_damaged_or_lost_log_is_refused(dir: &Path) {
    let data = dir.join("data");
    let wal = data.join("member/wal/0000000000000000-0000000000000000.wal");
    let sound_wal = files::read(&wal);
    let mut bytes = sound_wal.clone();
    bytes[900] ^= 1;
    files::write(&wal, bytes);
    let seen = listing(&data.join("member"));
    let error = refused(dir).await;
    assert_contains(&error, ".wal is damaged at offset 8");
    assert_eq!(listing(&data.join("member")), seen, "nothing was changed");

    files::remove_file(&wal);
    let error = refused(dir).await;
    assert_contains(&error, "holds no etcd WAL");
    files::write(&wal, &sound_wal);
}

async fn a_damaged_database_is_refused(dir: &Path) {
    let db = dir.join("data/member/snap/db");
    let sound_db = files::read(&db);
    let root = usize::from(sound_db[4096 + 16 + 16]) | usize::from(sound_db[16 + 16]);
    let mut bytes = sound_db.clone();
    bytes[root * 4096 + 8] = 0xff;
    files::write(&db, bytes);
    let error = refused(dir).await;
    assert_contains(&error, "bad database at offset");
    files::write(&db, &sound_db);
}

#[test]
fn a_log_that_lies_apart_is_imported_and_stays() {
    with_dir(async |dir| {
        let (data, logs) = (dir.join("data"), dir.join("logs"));
        fixtures::data_dir_with(&data, &plain(), &puts(3), 3);
        files::rename(data.join("member/wal"), &logs);
        let flag = format!("--wal-dir={}", logs.display());
        // A mistake in a flag must not destroy another member's log.
        let segment = logs.join("0000000000000001.segment");
        files::write(&segment, "somebody's");
        Server::spawn(alone(&ours(), dir, &[&flag])).refusal().await;
        assert!(segment.exists());
        // A log that an interrupted import has left is replaced.
        files::create_dir_all(data.join("import.tmp"));
        let mut server = started_with(dir, &[&flag]).await;
        assert_eq!(hash(server.endpoint()).await.1, 49);
        server.restart().await;
        assert_eq!(hash(server.endpoint()).await.1, 49);
        let names = fs::read_dir(&logs)
            .expect("the directory can be listed")
            .flatten()
            .map(|it| it.file_name());
        let mut names = names.filter_map(|name| name.into_string().ok());
        assert!(names.any(|name| name.ends_with(".wal") && name != "keel.wal"), "etcd's log stays");
        let is_ours =
            |file: &std::path::PathBuf| file.extension().is_some_and(|it| it == "segment");
        assert!(files::list(&logs).iter().any(is_ours), "and ours lies beside it");
    });
}

/// From etcd to keel, and back to etcd.
#[test]
fn the_way_home_ends_where_it_began() {
    with_dir(async |dir| {
        fixtures::data_dir_with(&dir.join("data"), &plain(), &puts(20), 20);
        let mut server = started(dir).await;
        ask(server.endpoint(), &put_request("new", "one")).await;
        let expected = hash(server.endpoint()).await;
        server.kill();
        let migrate = ["migrate", "--data-dir=data", "--target-version=3.7", "--output-dir=home"];
        etcdutl(dir).ok(&migrate);
        assert_eq!(hashkv(dir, "home"), expected);
        let status = etcdutl(dir).ok("snapshot status home -w json");
        assert_contains(&status, "\"version\":\"3.7.0\"");
        etcdutl(dir).ok("migrate --data-dir=home --target-version=3.6");
        files::rename(dir.join("data"), dir.join("before"));
        files::rename(dir.join("home"), dir.join("data"));
        let server = started(dir).await;
        assert_eq!(hash(server.endpoint()).await, expected);
    });
}
