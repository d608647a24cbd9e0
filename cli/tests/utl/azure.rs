//! Azure's store holds snapshots and archives, too.

use crate::archive::{assert_intact, cluster_with_store};
use crate::with_dir;
use keel_testing::assert_contains;
use keel_testing::azurite::Azurite;
use keel_testing::calls::put;
use keel_testing::tool::{UNTIL_ARCHIVED, etcdctl, etcdutl};

#[test]
fn snapshots_and_archives_go_through_azure() {
    let store = Azurite::start();
    with_dir(async |dir| {
        let url = "az://backups/archive";
        let mut cluster = cluster_with_store(dir, 1, url, &store.variables()).await;
        let addr = cluster.addrs()[0].clone();
        // More than one part of an upload.
        for nth in 0..9 {
            put(&addr, &format!("key{nth}"), &"x".repeat(1 << 20)).await;
        }
        let [ctl, utl] =
            [etcdctl(&addr), etcdutl(dir)].map(|tool| tool.env_clear().envs(&store.variables()));
        utl.retry(&format!("archive restore {url} --data-dir first"), UNTIL_ARCHIVED);
        put(&addr, "last", "one").await;
        ctl.ok("snapshot save az://backups/a.db");
        // What was written last is archived before the member has stopped.
        cluster.members[0].stop();
        utl.ok("snapshot restore az://backups/a.db --data-dir saved");
        utl.ok(&format!("archive restore {url} --data-dir archived"));
        assert_eq!(utl.ok("hashkv archived"), utl.ok("hashkv saved"));
        assert_intact(&utl, url);
        let pruned = utl.ok(&format!("archive prune {url} --retention=0s --force"));
        assert!(pruned.starts_with("deleted objects: "), "{pruned}");
        let status = utl.ok(&format!("archive status {url}"));
        assert_contains(&status, ", 1 checkpoint, ");
    });
}
