//! The disk space that a snapshot from the leader takes.

use keel_load::cluster::Cluster;
use keel_testing::calls::{put_request, retry, wait_until};
use keel_testing::disks::small_disk;
use keel_testing::server::http_get;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;

#[test]
fn a_snapshot_of_32_mib_is_received_on_a_disk_of_72() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flags = ["--snapshot-count=20", "--snapshot-catchup-entries=5"].map(String::from);
    let mut launches =
        Cluster::plan(dir.path(), &vec![ours(); 3], None, &flags).expect("there are ports");
    let Some(disk) = small_disk(&launches[0].dir.join("data"), 72 << 20) else { return };
    launches[0].under = disk.enter();
    block_on(async {
        let mut cluster = Cluster::launch(dir.path(), launches).await.expect("it starts");
        let addrs = cluster.addrs();
        cluster.members[0].stop().expect("it stops");
        let value = "v".repeat(256 << 10);
        for nth in 0..128 {
            let put = put_request(&nth.to_string(), &value);
            retry::<pb::PutResponse>(&addrs[1], "/etcdserverpb.KV/Put", &put).await;
        }
        cluster.members[0].relaunch().expect("it can be started");
        let has_all = |page: String| page.contains("\netcd_debugging_mvcc_keys_total 128\n");
        wait_until("it catches up", || http_get(&addrs[0], "/metrics").is_some_and(has_all)).await;
    });
}
