//! A disk that hangs: commits wait for it, and nothing else does.

use crate::flags;
use keel_load::http2::{Method, once};
use keel_load::process::Server;
use keel_testing::calls::put_request;
use keel_testing::disks::{DiskLayer, freezable_disk};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::time::{Duration, Instant};

/// Number of reads that succeed while a commit waits.
const READS: usize = 200;
/// A busy machine makes fewer, or the write would time out.
const READING_MAX: Duration = Duration::from_secs(3);

#[test]
fn a_commit_that_waits_for_the_disk_stops_nobody_else() {
    let Some(flags) = flags() else { return };
    let Some(disk) = freezable_disk() else { return };
    block_on(async {
        let flags: Vec<String> = flags.iter().map(|flag| String::from(*flag)).collect();
        let binary = ours();
        let server = Server::start("keel", &binary, &disk.path(), None, &flags).await;
        let server = server.expect("the server starts");
        let (put, range) =
            (Method::new("/etcdserverpb.KV/Put"), Method::new("/etcdserverpb.KV/Range"));
        let write = async |value: &str| {
            let request = put_request("key", value).encode_to_vec();
            once(&server.addr, &put, &request).await.expect("it is written")
        };
        write("before").await;
        // After a panic it must be dropped first: a server cannot die while it waits for the disk.
        let mut disk = disk;
        disk.freeze(DiskLayer::Device).expect("it is mounted");
        let mut write = Box::pin(write("after"));
        let request = pb::RangeRequest {
            key: b"key".as_slice().into(),
            serializable: true,
            ..Default::default()
        };
        let request = request.encode_to_vec();
        let begun = Instant::now();
        for _ in (0..READS).take_while(|_| begun.elapsed() < READING_MAX) {
            tokio::select! {
                biased;
                _ = write.as_mut() => panic!("acknowledged, and not on the disk"),
                answer = once(&server.addr, &range, &request) => {
                    let answer = answer.expect("reads go on");
                    let answer = pb::RangeResponse::decode(answer).expect("a range's answer");
                    assert_eq!(&answer.kvs[0].value[..], b"before", "it is not durable yet");
                }
            }
        }
        disk.thaw().expect("it is frozen");
        write.await;
    });
}
