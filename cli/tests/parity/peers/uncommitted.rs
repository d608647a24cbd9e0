//! A leader of etcd logs whatever its clients write. After an election, its follower has to take all of that
//! before anything can be committed.

use crate::with_peers;
use futures_util::future::join_all;
use keel_load::cluster::Cluster;
use keel_load::http2::{Method, once};
use keel_load::process::{Launch, Server};
use keel_testing::calls::{POLL_INTERVAL, put_request, retry, wait_until, wait_until_equal};
use keel_testing::ours;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;

const PUT: &str = "/etcdserverpb.KV/Put";

const HEAP_MAX: u64 = 96 << 20;

/// Puts values of a megabyte until etcd has filled two files of its log, of 64 MB each.
async fn flood(etcd: &Server) {
    let (method, put) = (Method::new(PUT), put_request("k", &"v".repeat(1 << 20)).encode_to_vec());
    let log = etcd.launched().dir.join("data/member/wal");
    let has_third_file = || {
        let files = std::fs::read_dir(&log).expect("etcd has a log").flatten();
        files.filter(|file| file.path().extension().is_some_and(|it| it == "wal")).count() > 2
    };
    // One write may overfill a file by any amount, so the puts come one after the other.
    let put_in_turn = async |nth: u32| {
        tokio::time::sleep(POLL_INTERVAL * nth).await;
        once(&etcd.addr, &method, &put).await
    };
    tokio::select! {
        _ = join_all((0..400).map(put_in_turn)) => panic!("etcd has not kept the puts"),
        () = wait_until("etcd logs the puts", has_third_file) => {}
    }
}

#[test]
fn a_follower_takes_more_uncommitted_entries_than_its_heap_holds() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plan = Cluster::plan(dir.path(), &[peers.etcd.clone(), ours()], None, &[]);
        let mut plan = plan.expect("there are ports");
        // It stays the leader for so long without a quorum.
        plan[0].extra.push("--election-timeout=50000".into());
        plan[1].extra.push("--client-memory-bytes=16777216".into());
        let mut cluster = Cluster::launch(dir.path(), plan).await.expect("the cluster starts");
        crate::mixed::lead(&cluster, 0).await;
        cluster.members[1].kill().expect("it lives");
        flood(&cluster.members[0]).await;
        cluster.members[0].kill().expect("it lives");
        let impatient = Launch { extra: Vec::new(), ..cluster.members[0].launched().clone() };
        cluster.members[0] = Server::launch(impatient).expect("it starts");
        cluster.members[1].relaunch().expect("it starts");
        let commit = async {
            let _: pb::PutResponse =
                retry(&cluster.members[1].addr, PUT, &put_request("k", "")).await;
            wait_until_equal(&cluster).await
        };
        let mut peak = 0;
        let measure = async {
            loop {
                peak = peak.max(cluster.members[1].usage().expect("it lives").anonymous);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            revision = commit => assert!(revision > 120, "only {revision} puts were logged"),
            () = measure => {}
        }
        println!("a heap of {peak} bytes");
        assert!(peak < HEAP_MAX, "a heap of {peak} bytes");
    });
}
