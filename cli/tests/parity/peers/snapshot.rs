//! etcd's own tools read a snapshot of keel as a database, and restore the same data from it.

use crate::{UNSYNCED, start, with_each_release, with_peers};
use keel_testing::calls::{ask, sized_put_request};
use keel_testing::files::temp_dir;
use keel_testing::releases::Release;
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::{assert_contains, ours, program};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::path::Path;

pub(crate) async fn hash(addr: &str) -> (u32, i64) {
    let answer = ask(addr, &pb::HashKvRequest::default()).await;
    (answer.hash, answer.header.unwrap_or_default().revision)
}

#[test]
fn a_snapshot_of_ours_restores_into_a_real_etcd() {
    with_peers(async |peers| {
        let (server, dir) = (Server::start_with(&ours(), &UNSYNCED), temp_dir());
        for n in 0..2000_u32 {
            // Some values need pages of their own.
            let size = if n % 100 == 0 { 20_000 } else { 40 };
            ask(server.endpoint(), &sized_put_request(&format!("key{:04}", n % 700), size)).await;
        }
        save(peers, &server, dir.path());
        let utl = Tool::new(&peers.etcdutl).in_dir(dir.path());
        let status = utl.ok("snapshot status saved.db -w json");
        assert_contains(&status, "\"revision\":2001");
        assert_contains(&status, "\"totalKey\":");

        utl.ok("snapshot restore saved.db --data-dir restored/data");
        let restored = start("restored", &peers.etcd, dir.path(), &[]).await;
        assert_eq!(hash(restored.endpoint()).await, hash(server.endpoint()).await);
    });
}

/// Saves a snapshot as `saved.db`, with etcd's tool.
fn save(peers: &Release, server: &Server, dir: &Path) {
    Tool::new(&peers.etcdctl).endpoints(server.endpoint()).in_dir(dir).ok("snapshot save saved.db");
}

/// Restores etcd's snapshot to a keel member, with and without an increased revision: the data has
/// to be the same as with etcd's own tool and server.
#[test]
fn a_snapshot_of_any_release_of_etcds_restores_into_ours() {
    with_each_release(async |peers, release| {
        let (source, dir) = (Server::start_with(&peers.etcd, &UNSYNCED), temp_dir());
        fill(source.endpoint()).await;
        save(peers, &source, dir.path());
        let saved = hash(source.endpoint()).await;

        let (_, plain) = restore_in_both(peers, dir.path(), "plain", "").await;
        assert_eq!(plain, saved, "{release}: a restored member holds what was saved");
        let bump = "--bump-revision=1000 --mark-compacted";
        let (theirs, raised) = restore_in_both(peers, dir.path(), "raised", bump).await;
        assert_eq!(raised.1, saved.1 + 1000, "{release}: the revision goes on higher");
        save(peers, &theirs, dir.path());
        let (_, again) = restore_in_both(peers, dir.path(), "raised-again", bump).await;
        assert_eq!(again.1, saved.1 + 2000, "{release}: the second bump follows the first");
    });
}

/// Puts values of two sizes, deletes a key, and compacts.
async fn fill(addr: &str) {
    for n in 0..500_u32 {
        let size = if n % 90 == 0 { 20_000 } else { 40 };
        ask(addr, &sized_put_request(&format!("key{:03}", n % 130), size)).await;
    }
    ask(addr, &pb::DeleteRangeRequest { key: "key007".into(), ..Default::default() }).await;
    ask(addr, &pb::CompactionRequest { revision: 300, physical: true }).await;
}

/// Restores `saved.db` with keel's programs and with etcd's. Returns etcd's server, and the hash that both have.
async fn restore_in_both(
    peers: &Release,
    dir: &Path,
    case: &str,
    flags: &str,
) -> (Server, (u32, i64)) {
    let restore = async |home: String, utl: &Path, server: &Path| {
        Tool::new(utl)
            .in_dir(dir)
            .ok(&format!("snapshot restore saved.db --data-dir {home}/data {flags}"));
        start(&home, server, dir, &[]).await
    };
    // keel reads the file first, since etcd's tool may change it.
    let ours = restore(format!("{case}-ours"), &program("etcdutl"), &ours()).await;
    let theirs = restore(format!("{case}-theirs"), &peers.etcdutl, &peers.etcd).await;
    let expected = hash(theirs.endpoint()).await;
    assert_eq!(hash(ours.endpoint()).await, expected, "{case}");
    (theirs, expected)
}
