//! A directory in rollback mode holds the data twice. The server and the tools choose alike between the copies.

use crate::import::{plain, puts, refused, started};
use crate::restore::{hash, hashkv};
use crate::{fixtures, with_dir};
use bytes::Bytes;
use keel_core::NodeId;
use keel_core::node::idle_config;
use keel_core::storage::planner::FileOptions;
use keel_storage::EtcdDir;
use keel_storage::offline::NewDataDir;
use keel_testing::tool::etcdutl;
use keel_testing::{assert_contains, files};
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
    killed_member_among(dir, &[]).await;
}

/// The same if its own files list these peers as learners.
async fn killed_member_among(dir: &Path, peers: &[NodeId]) {
    let (data, etcds) = (dir.join("data"), dir.join("etcds"));
    fixtures::data_dir_with(&etcds, &plain(), &puts(100), 100);
    let copy = EtcdDir::of(&etcds, None).copy().expect("etcd's files can be read");
    let imported =
        copy.import(&mut MemorySpill::default(), None).await.expect("etcd's files are intact");
    let options =
        FileOptions { cluster: imported.cluster, node: imported.node, ..FileOptions::default() };
    let state = imported.state.map(|mut state| {
        state.config.learners.extend(peers);
        Arc::new(state.checkpoint())
    });
    let own = NewDataDir::begin(&data, None).expect("the data directory can be created");
    own.finish(options, imported.write, state).expect("the data directory can be written");
    files::remove_dir_all(data.join("member/wal"));
    fixtures::data_dir_with(&data, &plain(), &puts(100), 100);
    let database = copy.database.expect("etcd's files are intact");
    let marker = format!("imported {} {}\n", database.transaction, database.last.0.0);
    files::write(data.join("member/keel.way-back"), marker);
    assert!(etcdutl(dir).ok(&VERIFY).starts_with("intact"));
}

/// Changes a file from where it has a text.
fn edit(path: &Path, text: &str, change: impl Fn(&mut [u8])) {
    let mut bytes = files::read(path);
    let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(text.as_bytes()));
    for at in places.collect::<Vec<_>>() {
        change(&mut bytes[at..]);
    }
    files::write(path, bytes);
}

fn assert_salvages_all(dir: &Path) {
    let said = etcdutl(dir).ok("snapshot salvage data saved -w json");
    let said: Value = serde_json::from_str(&said).expect("the output is JSON");
    assert!(said["damaged"] == true && said["revision"] == REVISION, "{said}");
}

#[test]
fn all_damage_in_etcds_files_is_named_and_complete_own_files_replace_them() {
    with_dir(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        edit(&dir.join(LOG), "behind20", |bytes| bytes[0] ^= 1);
        files::write(dir.join(DATABASE), &plain()[..5000]);
        let error = etcdutl(dir).fails(&VERIFY);
        assert!(error.contains(".wal is damaged") && error.contains("bad database"), "{error}");
        assert_salvages_all(dir);
        assert_eq!(hashkv(dir, "data"), expected);
        started(dir).await.stop();
        etcdutl(dir).ok(&VERIFY);

        for file in fs::read_dir(dir.join("data/member/snap"))
            .expect("the directory can be listed")
            .flatten()
        {
            if file.path().extension().is_some_and(|it| it == "snap") {
                edit(&file.path(), "members", |bytes| bytes[0] ^= 1);
            }
        }
        assert_contains(&etcdutl(dir).fails(&VERIFY), ".snap: it has a wrong checksum");
        started(dir).await.kill();
        etcdutl(dir).ok(&VERIFY);
        assert_eq!(hashkv(dir, "data"), expected);
    });
}

#[test]
fn a_start_finds_a_changed_value_in_etcds_database() {
    with_dir(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        edit(&dir.join(DATABASE), "value1", |bytes| bytes[0] ^= 1);
        etcdutl(dir).fails(&VERIFY);
        started(dir).await.kill();
        etcdutl(dir).ok(&VERIFY);
        assert_eq!(hashkv(dir, "data"), expected);
    });
}

#[test]
fn a_log_of_etcds_that_has_lost_its_end_is_refused_and_salvaged_from_the_own_files() {
    with_dir(async |dir| {
        killed_member_among(dir, &[NodeId(u64::MAX)]).await;
        fixtures::data_dir_with(&dir.join("data"), &plain(), &puts(40), 40);
        for error in
            [refused(dir).await, etcdutl(dir).fails(&VERIFY), etcdutl(dir).fails("hashkv data")]
        {
            assert_contains(&error, "etcd's log lacks an end");
        }
        assert_contains(&etcdutl(dir).ok("inspect log data"), "behind99");
        assert_salvages_all(dir);
    });
}

/// `cp -r` of a running member reads etcd's log at one time, and the member's own at a later one.
#[test]
fn a_sole_member_continues_from_the_longer_log_and_mends_etcds() {
    with_dir(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        fixtures::data_dir_with(&dir.join("data"), &plain(), &puts(40), 40);
        assert_contains(&etcdutl(dir).fails(&VERIFY), "etcd's log lacks an end");
        assert_contains(&etcdutl(dir).ok("inspect log data"), "behind99");
        assert_salvages_all(dir);
        assert_eq!(hashkv(dir, "data"), expected);

        let mut server = started(dir).await;
        assert_eq!(hash(server.endpoint()).await, expected);
        server.kill();
        etcdutl(dir).ok(&VERIFY);
        files::remove_dir_all(dir.join("data/member/state"));
        assert_eq!(hashkv(dir, "data"), expected, "etcd's files have it all again");
    });
}

#[test]
fn copies_with_different_results_are_both_kept_until_the_operator_chooses() {
    with_dir(async |dir| {
        killed_member(dir).await;
        let ours = hashkv(dir, "data");
        edit(&dir.join(DATABASE), "value1", |bytes| bytes[0] ^= 1);
        assert_contains(&etcdutl(dir).fails(&VERIFY), "differs from keel's own files in revision");
        files::remove_file(dir.join("data/member/keel.way-back"));
        for words in ["hashkv data", "snapshot salvage data saved"] {
            assert_contains(&etcdutl(dir).fails(words), "either may be newer");
        }
        // As if etcd had written the database.
        files::write(dir.join("data/member/keel.way-back"), "imported 1 0\n");
        for error in [refused(dir).await, etcdutl(dir).fails("hashkv data")] {
            assert!(
                error.contains("differ in revision") && error.contains("member/state away"),
                "{error}"
            );
        }
        assert_salvages_all(dir);
        assert_eq!(hashkv(dir, "saved"), ours);
        files::rename(dir.join("data/member/state"), dir.join("state"));
        let (theirs, server) = (hashkv(dir, "data"), started(dir).await);
        assert_ne!(theirs, ours);
        assert_eq!(hash(server.endpoint()).await, theirs);
    });
}

#[test]
fn damaged_own_files_are_compared_before_an_import_replaces_them() {
    with_dir(async |dir| {
        killed_member(dir).await;
        edit(&dir.join(DATABASE), "value1", |bytes| bytes[0] ^= 1);
        files::remove_file(dir.join("data/member/log/keel.id"));
        for error in [refused(dir).await, etcdutl(dir).fails("hashkv data")] {
            assert_contains(&error, "differ in revision");
        }
        assert_salvages_all(dir);
    });
}

#[test]
fn the_log_of_another_member_is_not_imported() {
    with_dir(async |dir| {
        let (log, other) = ("data/member/log", dir.join("other"));
        killed_member(dir).await;
        killed_member(&other).await;
        files::remove_dir_all(dir.join(log));
        files::rename(other.join(log), dir.join(log));
        let error = refused(dir).await;
        assert_contains(&error, "belongs to another data directory");
    });
}

#[test]
fn a_copy_from_before_the_first_renewal_is_restored_with_a_warning() {
    with_dir(async |dir| {
        killed_member(dir).await;
        fs::copy(dir.join(DATABASE), dir.join("copy.db")).expect("the file can be copied");
        let output = etcdutl(dir).run("snapshot restore copy.db --skip-hash-check");
        output.says(0, "the database may be stale");
    });
}

#[test]
fn a_stale_database_is_not_restored_and_a_suspended_rollback_is_migrated() {
    with_dir(async |dir| {
        killed_member(dir).await;
        let expected = hashkv(dir, "data");
        let error = etcdutl(dir).fails(&["snapshot", "restore", DATABASE, "--skip-hash-check"]);
        assert_contains(&error, "is stale: it lacks the last 100 entries");

        // etcd is barred, and what is left of its log means nothing.
        fixtures::data_dir(&dir.join("data"), &plain());
        fixtures::keel_data_dir(&dir.join("new"));
        fs::copy(dir.join("new/member/snap/db"), dir.join(DATABASE))
            .expect("the file can be copied");
        etcdutl(dir).ok("migrate --data-dir=data --target-version=3.7 --output-dir=home");
        assert_eq!(hashkv(dir, "home"), expected);
    });
}

#[test]
fn an_import_applies_a_long_log_instead_of_holding_it() {
    with_dir(async |dir| {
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
            let copy =
                EtcdDir::of(&dir.join("data"), None).copy().expect("etcd's files can be read");
            let member = idle_config(NodeId::NONE, 0);
            let imported = copy.import(&mut MemorySpill::default(), Some(&member)).await;
            assert_eq!(imported.expect("etcd's files are intact").write.entries.len(), 1);
        }
        let (expected, server) = (hashkv(dir, "data"), started(dir).await);
        assert_eq!(expected.1, 46 + 301, "the revocation finds the keys");
        assert_eq!(hash(server.endpoint()).await, expected);
    });
}
