//! The device beneath a follower's file system hangs, which does not delay the others.

use keel_testing::calls::{call, sized_put_request, status};
use keel_testing::cluster::Cluster;
use keel_testing::disks::{DiskLayer, FreezableDisk, freezable_disk};
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::{block_on, ours};

const CLIENTS: usize = 8;

/// The member whose disk can be frozen.
const SLOW: usize = 0;

/// Runs a test against three members, one of them on a disk that can be frozen.
fn with_slow_member(test: impl AsyncFnOnce(&Cluster, FreezableDisk)) {
    let disk = freezable_disk();
    block_on(async {
        let dir = temp_dir();
        let mut launches = Cluster::plan(dir.path(), &vec![ours(); 3], &[]);
        launches[SLOW].dir = disk.path();
        test(&Cluster::launch(dir.path(), launches).await, disk).await;
    });
}

/// The simulator's `availability` suite measures the delay.
#[test]
fn a_follower_whose_disk_stands_still_costs_no_write_and_no_election() {
    with_slow_member(async |cluster, mut disk| {
        let addrs = cluster.addrs();
        if cluster.leader().await == SLOW {
            cluster.move_leader(1).await;
        }
        let before = status(&addrs[1]).await;
        disk.freeze(DiskLayer::Device).expect("the disk is mounted");
        let history = History::begin(addrs[1..].to_vec(), CLIENTS);
        history.wait_for_more(500).await;
        // More than can be in flight to one follower.
        for nth in 0..100 {
            let put = sized_put_request(&format!("/large/{}", nth % 10), 256 * 1024);
            call(&addrs[1 + nth % 2], &put).await.expect("each is answered within its timeout");
        }
        let after = status(&addrs[1]).await;
        assert_eq!((after.leader, after.raft_term), (before.leader, before.raft_term));
        disk.thaw().expect("the disk can be thawed");
        history.wait_for_more(100).await;
        history.check(&addrs[SLOW]).await;
        cluster.wait_until_equal().await;
    });
}
