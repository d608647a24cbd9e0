//! A directory in rollback mode holds the data twice. The server and the tools choose alike between the copies.

use crate::import::{plain, puts, refused, started};
use crate::restore::{hash, hashkv, run};
use crate::{fixtures, output, utl, utl_fails};
use bytes::Bytes;
use keel_core::NodeId;
use keel_core::node::idle_config;
use keel_core::planner::FileOptions;
use keel_storage::EtcdDir;
use keel_storage::offline::NewDataDir;
use keel_wire::files::MemorySpill;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::sync::Arc;

const LOG: &str = "data/member/wal/0000000000000000-0000000000000000.wal";
const DATABASE: &str = "data/member/snap/db";
const VERIFY: [&str; 3] = ["inspect", "verify", "data"];
/// That of the database, and 100 puts in the log.
const REVISION: i64 = 146;

/// Makes `dir/data` what a kill leaves: both copies have 100 puts that etcd's database lacks. A running server
/// would soon write a new database.
async fn killed_member(dir: &Path) {
    let (data, etcds) = (dir.join("data"), dir.join("etcds"));
    fixtures::data_dir_with(&etcds, &plain(), &puts(100), 100);
    let copy = EtcdDir::of(&etcds, None).copy().expect("it can be read");
    let imported = copy.import(&mut MemorySpill::default(), None).await.expect("it is intact");
    let options =
        FileOptions { cluster: imported.cluster, node: imported.node, ..FileOptions::default() };
    let state = imported.state.map(|state| Arc::new(state.checkpoint()));
    let own = NewDataDir::begin(&data, None).expect("a new directory");
    own.finish(options, imported.write, state).expect("it can be written");
    fs::remove_dir_all(data.join("member/wal")).expect("it has a stand-in");
    fixtures::data_dir_with(&data, &plain(), &puts(100), 100);
    let database = copy.database.expect("it is intact");
    let marker = format!("imported {} {}\n", database.transaction, database.last.0.0);
    fs::write(data.join("member/keel.way-back"), marker).expect("it can be written");
    assert!(utl(dir, &VERIFY).starts_with("intact"));
}

/// Changes a file from where it has a text.
fn edit(path: &Path, text: &str, change: impl Fn(&mut [u8])) {
    let mut bytes = fs::read(path).expect("it is there");
    let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes()));
    for at in places.collect::<Vec<_>>() {
        change(&mut bytes[at..]);
    }
    fs::write(path, bytes).expect("it can be written");
}

fn assert_salvages_all(dir: &Path) {
    let said = utl(dir, &["snapshot", "salvage", "data", "saved", "-w", "json"]);
    let said: Value = serde_json::from_str(&said).expect("it is JSON");
    assert!(said["damaged"] == true && said["revision"] == REVISION, "{said}");
}

#[test]
fn all_damage_in_etcds_files_is_named_and_complete_own_files_replace_them() {
    run(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        edit(&dir.join(LOG), "behind20", |bytes| bytes[0] ^= 1);
        fs::write(dir.join(DATABASE), &plain()[..5000]).expect("it can be written");
        let error = utl_fails(dir, &VERIFY);
        assert!(error.contains(".wal is damaged") && error.contains("bad database"), "{error}");
        assert_salvages_all(dir);
        assert_eq!(hashkv(dir, "data"), expected);
        started(dir).await.stop().expect("it stops");
        utl(dir, &VERIFY);

        for file in fs::read_dir(dir.join("data/member/snap")).expect("a directory").flatten() {
            if file.path().extension().is_some_and(|it| it == "snap") {
                edit(&file.path(), "members", |bytes| bytes[0] ^= 1);
            }
        }
        assert!(utl_fails(dir, &VERIFY).contains(".snap: it has a wrong checksum"));
        started(dir).await.kill().expect("it runs");
        utl(dir, &VERIFY);
        assert_eq!(hashkv(dir, "data"), expected);
    });
}

#[test]
fn a_start_finds_a_changed_value_in_etcds_database() {
    run(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        edit(&dir.join(DATABASE), "value1", |bytes| bytes[0] ^= 1);
        utl_fails(dir, &VERIFY);
        started(dir).await.kill().expect("it runs");
        utl(dir, &VERIFY);
        assert_eq!(hashkv(dir, "data"), expected);
    });
}

#[test]
fn a_log_of_etcds_that_has_lost_its_end_is_refused_and_salvaged_from_the_own_files() {
    run(async |dir| {
        killed_member(dir).await;
        fixtures::data_dir_with(&dir.join("data"), &plain(), &puts(40), 40);
        for error in
            [refused(dir).await, utl_fails(dir, &VERIFY), utl_fails(dir, &["hashkv", "data"])]
        {
            assert!(error.contains("etcd's log lacks an end"), "{error}");
        }
        assert!(utl(dir, &["inspect", "log", "data"]).contains("behind99"));
        assert_salvages_all(dir);
    });
}

#[test]
fn copies_with_different_results_are_both_kept_until_the_operator_chooses() {
    run(async |dir| {
        killed_member(dir).await;
        let ours = hashkv(dir, "data");
        edit(&dir.join(DATABASE), "value1", |bytes| bytes[0] ^= 1);
        assert!(utl_fails(dir, &VERIFY).contains("differs from keel's own files in revision"));
        fs::remove_file(dir.join("data/member/keel.way-back")).expect("it is there");
        let warned = output(dir, &["hashkv", "data"]).stderr;
        assert!(String::from_utf8_lossy(&warned).contains("which may be newer"));
        // As if etcd had written the database.
        fs::write(dir.join("data/member/keel.way-back"), "imported 1 0\n").expect("a file");
        for error in [refused(dir).await, utl_fails(dir, &["hashkv", "data"])] {
            assert!(
                error.contains("differ in revision") && error.contains("member/state away"),
                "{error}"
            );
        }
        assert_salvages_all(dir);
        assert_eq!(hashkv(dir, "saved"), ours);
        fs::rename(dir.join("data/member/state"), dir.join("state")).expect("a rename");
        let (theirs, server) = (hashkv(dir, "data"), started(dir).await);
        assert_ne!(theirs, ours);
        assert_eq!(hash(&server.addr).await, theirs);
    });
}

#[test]
fn damaged_own_files_are_compared_before_an_import_replaces_them() {
    run(async |dir| {
        killed_member(dir).await;
        edit(&dir.join(DATABASE), "value1", |bytes| bytes[0] ^= 1);
        fs::remove_file(dir.join("data/member/log/keel.id")).expect("it is there");
        for error in [refused(dir).await, utl_fails(dir, &["hashkv", "data"])] {
            assert!(error.contains("differ in revision"), "{error}");
        }
        assert_salvages_all(dir);
    });
}

#[test]
fn the_log_of_another_member_is_not_imported() {
    run(async |dir| {
        let (log, other) = ("data/member/log", dir.join("other"));
        killed_member(dir).await;
        killed_member(&other).await;
        fs::remove_dir_all(dir.join(log)).expect("it is there");
        fs::rename(other.join(log), dir.join(log)).expect("a rename");
        let error = refused(dir).await;
        assert!(error.contains("belongs to another data directory"), "{error}");
    });
}

#[test]
fn a_stale_database_is_not_restored_and_a_suspended_rollback_is_migrated() {
    run(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        let error = utl_fails(dir, &["snapshot", "restore", DATABASE, "--skip-hash-check"]);
        assert!(error.contains("is stale: it lacks the last 100 entries"), "{error}");

        // etcd is barred, and what is left of its log means nothing.
        fixtures::data_dir(&dir.join("data"), &plain());
        utl(
            dir,
            &["snapshot", "restore", "etcds/member/snap/db", "--skip-hash-check", "--data-dir=new"],
        );
        fs::copy(dir.join("new/member/snap/db"), dir.join(DATABASE)).expect("it has a stand-in");
        utl(dir, &["migrate", "--data-dir=data", "--target-version=3.7", "--output-dir=home"]);
        assert_eq!(hashkv(dir, "home"), expected);
    });
}

#[test]
fn an_import_applies_a_long_log_instead_of_holding_it() {
    run(async |dir| {
        type Request = pb::InternalRaftRequest;
        let grant = Request {
            lease_grant: Some(pb::LeaseGrantRequest { id: 9, ttl: 600 }),
            ..Request::default()
        };
        let revoke =
            Request { lease_revoke: Some(pb::LeaseRevokeRequest { id: 9 }), ..Request::default() };
        let puts = (0..300).map(|nth| {
            let (key, value) = (format!("long{nth}").into(), vec![1; 30_000].into());
            let put = pb::PutRequest { key, value, lease: 9, ..Default::default() };
            Request { put: Some(put), ..Request::default() }
        });
        let requests = [grant].into_iter().chain(puts).chain([revoke]);
        let entries: Vec<Bytes> = requests.map(|it| it.encode_to_vec().into()).collect();
        fixtures::data_dir_with(&dir.join("data"), &plain(), &entries, 301);
        {
            let copy = EtcdDir::of(&dir.join("data"), None).copy().expect("it can be read");
            let member = idle_config(NodeId::NONE, 0);
            let imported = copy.import(&mut MemorySpill::default(), Some(&member)).await;
            assert_eq!(imported.expect("it is intact").write.entries.len(), 1);
        }
        let (expected, server) = (hashkv(dir, "data"), started(dir).await);
        assert_eq!(expected.1, 46 + 301, "the revocation finds the keys");
        assert_eq!(hash(&server.addr).await, expected);
    });
}
