//! The device beneath a follower's file system hangs, which does not delay the others.

use crate::life::move_leader;
use keel_load::cluster::{Cluster, leader};
use keel_testing::calls::{call, retry, wait_until_equal};
use keel_testing::disks::{DiskLayer, FreezableDisk, freezable_disk};
use keel_testing::history::History;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;

const CLIENTS: usize = 8;

/// The member whose disk can be frozen.
const SLOW: usize = 0;

/// Runs a test against three members, one of them on a disk that can be frozen.
fn with_slow_member(test: impl AsyncFnOnce(&Cluster, FreezableDisk)) {
    let Some(disk) = freezable_disk() else { return };
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut launches =
            Cluster::plan(dir.path(), &vec![ours(); 3], None, &[]).expect("there are ports");
        launches[SLOW].dir = disk.path();
        let cluster = Cluster::launch(dir.path(), launches).await;
        test(&cluster.expect("the cluster starts"), disk).await;
    });
}

async fn status(addr: &str) -> pb::StatusResponse {
    retry(addr, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await
}

#[test]
fn a_follower_whose_disk_stands_still_costs_the_others_nothing() {
    with_slow_member(async |cluster, mut disk| {
        let addrs = cluster.addrs();
        if leader(cluster).await.expect("somebody leads") == SLOW {
            move_leader(cluster, 1).await;
        }
        let before = status(&addrs[1]).await;
        disk.freeze(DiskLayer::Device).expect("it is mounted");
        let history = History::begin(addrs[1..].to_vec(), CLIENTS);
        history.wait_for_more(500).await;
        // More than can be in flight to one follower.
        for nth in 0..100 {
            let put = pb::PutRequest {
                key: format!("/large/{}", nth % 10).into(),
                value: vec![b'v'; 256 * 1024].into(),
                ..Default::default()
            };
            let put: Result<pb::PutResponse, _> =
                call(&addrs[1 + nth % 2], "/etcdserverpb.KV/Put", &put).await;
            put.expect("each is answered at the first attempt");
        }
        let after = status(&addrs[1]).await;
        assert_eq!((after.leader, after.raft_term), (before.leader, before.raft_term));
        disk.thaw().expect("it is frozen");
        history.wait_for_more(100).await;
        history.check(&addrs[SLOW]).await;
        wait_until_equal(cluster).await;
    });
}
