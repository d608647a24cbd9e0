//! A leader of etcd logs whatever its clients write. After an election, its follower has to take all of that
//! before anything can be committed.

use crate::with_peers;
use futures_util::future::join_all;
use keel_load::http2::once;
use keel_testing::calls::{DURING_ELECTION, Rpc, put_despite, put_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::ours;
use keel_testing::server::Server;
use keel_testing::wait::{POLL_INTERVAL, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;

const HEAP_MAX: u64 = 96 << 20;

/// Puts values of a megabyte until etcd has filled two files of its log, of 64 MB each.
async fn flood(etcd: &Server) {
    let (method, put) =
        (pb::PutRequest::method(), put_request("k", &"v".repeat(1 << 20)).encode_to_vec());
    let log = etcd.launch.dir.join("data/member/wal");
    let has_third_file = async || {
        let files = std::fs::read_dir(&log).expect("the directory can be listed").flatten();
        files.filter(|file| file.path().extension().is_some_and(|it| it == "wal")).count() > 2
    };
    // One write may overfill a file by any amount, so the puts come one after the other.
    let put_in_turn = async |nth: u32| {
        tokio::time::sleep(POLL_INTERVAL * nth).await;
        once(etcd.endpoint(), &method, &put).await
    };
    tokio::select! {
        _ = join_all((0..400).map(put_in_turn)) => panic!("etcd has not kept the puts"),
        () = until("etcd logs the puts", has_third_file) => {}
    }
}

#[test]
fn a_follower_takes_more_uncommitted_entries_than_its_heap_holds() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let mut plan = Cluster::plan(dir.path(), &[peers.etcd.clone(), ours()], &[]);
        // It stays the leader for so long without a quorum.
        plan[0].add_flags(&["--election-timeout=50000"]);
        plan[1].add_flags(&["--client-memory-bytes=16777216"]);
        let mut cluster = Cluster::launch(dir.path(), plan).await;
        cluster.move_leader(0).await;
        cluster.members[1].kill();
        flood(&cluster.members[0]).await;
        cluster.members[0].kill();
        cluster.members[0].launch.extra.clear();
        cluster.members[0].respawn();
        cluster.members[1].respawn().wait_until_listening();
        let peak = peak_heap_until_committed(&cluster).await;
        println!("a heap of {peak} bytes");
        assert!(peak < HEAP_MAX, "a heap of {peak} bytes");
    });
}

/// The follower's largest heap, in bytes, until the flood and one more put are committed.
async fn peak_heap_until_committed(cluster: &Cluster) -> u64 {
    let commit = async {
        put_despite(DURING_ELECTION, cluster.members[1].endpoint(), "k", "").await;
        cluster.wait_until_equal().await
    };
    let mut peak = 0;
    let measure = async {
        loop {
            peak = peak.max(cluster.members[1].usage().anonymous);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        revision = commit => assert!(revision > 120, "only {revision} puts were logged"),
        () = measure => {}
    }
    peak
}
