//! The disk space that a snapshot from the leader takes.

use keel_testing::calls::put;
use keel_testing::cluster::Cluster;
use keel_testing::disks::small_disk;
use keel_testing::files::temp_dir;
use keel_testing::{block_on, ours};

#[test]
fn a_snapshot_of_32_mib_is_received_on_a_disk_of_72() {
    let dir = temp_dir();
    let flags = ["--snapshot-count=20", "--snapshot-catchup-entries=5"];
    let mut launches = Cluster::plan(dir.path(), &vec![ours(); 3], &flags);
    let disk = small_disk(&launches[0].dir.join("data"), 72 << 20);
    launches[0].under = disk.enter();
    block_on(async {
        let mut cluster = Cluster::launch(dir.path(), launches).await;
        let addrs = cluster.addrs();
        cluster.members[0].stop();
        let value = "v".repeat(256 << 10);
        for nth in 0..128 {
            put(&addrs[1], &nth.to_string(), &value).await;
        }
        cluster.members[0].respawn();
        let has_all = "\netcd_debugging_mvcc_keys_total 128\n";
        cluster.members[0].wait_for_page("/metrics", has_all).await;
    });
}
