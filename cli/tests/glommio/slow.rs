//! A disk that hangs: commits wait for it, and nothing else does.

use crate::FLAGS;
use keel_testing::calls::{ask, get_request, put_request};
use keel_testing::disks::{DiskLayer, freezable_disk};
use keel_testing::server::{Server, alone};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::time::{Duration, Instant};

/// Number of reads that succeed while a commit waits.
const READS: usize = 200;
/// A busy machine makes fewer, or the write would time out.
const READING_MAX: Duration = Duration::from_secs(3);

#[test]
fn a_commit_that_waits_for_the_disk_stops_nobody_else() {
    let disk = freezable_disk();
    block_on(async {
        let launch = alone(&ours(), &disk.path(), FLAGS);
        let server = Server::launch(launch).await;
        let write = async |value: &str| ask(server.endpoint(), &put_request("key", value)).await;
        write("before").await;
        // After a panic it must be dropped first: a server cannot die while it waits for the disk.
        let mut disk = disk;
        disk.freeze(DiskLayer::Device).expect("the disk is mounted");
        let mut write = Box::pin(write("after"));
        let request = pb::RangeRequest { serializable: true, ..get_request("key") };
        let begun = Instant::now();
        for _ in (0..READS).take_while(|_| begun.elapsed() < READING_MAX) {
            tokio::select! {
                biased;
                _ = write.as_mut() => panic!("acknowledged, and not on the disk"),
                answer = ask(server.endpoint(), &request) => {
                    assert_eq!(&answer.kvs[0].value[..], b"before", "it is not durable yet");
                }
            }
        }
        disk.thaw().expect("the disk can be thawed");
        write.await;
    });
}
