//! A leader of etcd logs whatever its clients write. After an election, its follower has to take all of that
//! before anything can be committed.

use crate::with_peers;
use futures_util::future::join_all;
use keel_load::cluster::Cluster;
use keel_testing::calls::{POLL_INTERVAL, call, put_request, retry, wait_until_equal};
use keel_testing::ours;
use keel_wire::messages::pb::etcdserverpb as pb;

const PUT: &str = "/etcdserverpb.KV/Put";

/// Of a megabyte each. On a slow machine etcd steps down before it has logged all.
const PUTS: usize = 128;
const HEAP_MAX: u64 = 96 << 20;

#[test]
fn a_follower_takes_more_uncommitted_entries_than_its_heap_holds() {
    with_peers(async |peers| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plan = Cluster::plan(dir.path(), &[peers.etcd.clone(), ours()], None, &[]);
        let mut plan = plan.expect("there are ports");
        plan[0].extra.push("--election-timeout=2000".into());
        plan[1].extra.push("--client-memory-bytes=16777216".into());
        let mut cluster = Cluster::launch(dir.path(), plan).await.expect("the cluster starts");
        crate::mixed::lead(&cluster, 0).await;
        cluster.members[1].kill().expect("it lives");
        let (addr, put) = (cluster.members[0].addr.clone(), put_request("k", &"v".repeat(1 << 20)));
        join_all((0..PUTS).map(|_| call::<pb::PutResponse>(&addr, PUT, &put))).await;
        cluster.members[0].kill().expect("it lives");
        for member in &mut cluster.members {
            member.relaunch().expect("it starts");
        }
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
            revision = commit => println!("revision {revision}, a heap of {peak} bytes"),
            () = measure => {}
        }
        assert!(peak < HEAP_MAX, "a heap of {peak} bytes");
    });
}
