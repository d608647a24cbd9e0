//! Leases survive their leader, and so does their remaining time if lease checkpoints are enabled.

use crate::with_cluster;
use keel_http2::STREAM_WINDOW;
use keel_load::cluster::{Cluster, leader};
use keel_load::http2::{Method, once};
use keel_testing::calls::{TIMEOUT, put_request, retry};
use keel_testing::open_calls::channel;
use keel_testing::ours;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use prost::Message;
use std::time::{Duration, Instant};

/// Interval of lease checkpoints in seconds, as in etcd.
const INTERVAL: i64 = 300;
const LEASE: i64 = 7;
/// Interval between two checks of a value in seconds.
const SECOND: Duration = Duration::from_secs(1);

/// This takes five minutes, until the first checkpoint.
#[test]
fn a_new_leader_counts_on_from_the_checkpoint_of_the_old_one() {
    with_cluster(3, &["--feature-gates=LeaseCheckpoint=true"], async |kept| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let plain = Cluster::start(dir.path(), &vec![ours(); 3], None, &[]).await;
        let mut plain = plain.expect("the cluster starts");
        for cluster in [&*kept, &plain] {
            let grant = pb::LeaseGrantRequest { ttl: 2 * INTERVAL, id: LEASE };
            let addr = &cluster.addrs()[0];
            let _: pb::LeaseGrantResponse =
                retry(addr, "/etcdserverpb.Lease/LeaseGrant", &grant).await;
        }
        let (with, without) = (after_the_leader(kept).await, after_the_leader(&mut plain).await);
        // Each new leader adds an election timeout, a second, and on a busy machine there may have
        // been several before the one that was killed.
        let most = INTERVAL + 5;
        assert!(with <= most, "{with} seconds are left");
        assert!(without > most, "{without} seconds are left where nothing was written down");
    });
}

#[test]
fn a_keep_alive_outlives_a_leader_that_stands_still() {
    with_cluster(3, &[], async |cluster| {
        let frozen = leader(cluster).await.expect("somebody leads");
        let follower = cluster.addrs()[(frozen + 1) % 3].clone();
        let grant = pb::LeaseGrantRequest { ttl: INTERVAL, id: LEASE };
        let _: pb::LeaseGrantResponse =
            retry(&follower, "/etcdserverpb.Lease/LeaseGrant", &grant).await;
        cluster.members[frozen].signal("STOP").expect("it lives");
        let request = pb::LeaseKeepAliveRequest { id: LEASE }.encode_to_vec();
        let method = Method::new("/etcdserverpb.Lease/LeaseKeepAlive");
        let answer = once(&follower, &method, &request).await.expect("whoever leads next answers");
        let alive = pb::LeaseKeepAliveResponse::decode(answer).expect("an answer");
        assert_eq!(alive.ttl, INTERVAL);
        cluster.members[frozen].signal("CONT").expect("it lives");
    });
}

#[test]
fn more_keep_alives_than_a_window_holds_are_answered_in_their_order() {
    with_cluster(1, &[], async |cluster| {
        let mut client = LeaseClient::new(channel(&cluster.addrs()[0]).await);
        // A negative id takes ten bytes, and its request sixteen.
        let grant = pb::LeaseGrantRequest { ttl: INTERVAL, id: -LEASE };
        client.lease_grant(grant).await.expect("it serves");
        let ids = (1..=i64::from(STREAM_WINDOW) / 15).map(|number| -number);
        let requests = tokio_stream::iter(ids.clone().map(|id| pb::LeaseKeepAliveRequest { id }));
        let mut responses = client.lease_keep_alive(requests).await.expect("a stream").into_inner();
        for id in ids {
            let next = tokio::time::timeout(TIMEOUT, responses.message()).await;
            let alive = next.expect("it goes on").expect("no error").expect("a response");
            assert_eq!((alive.id, alive.ttl), (id, if id == -LEASE { INTERVAL } else { 0 }));
        }
        assert_eq!(responses.message().await.expect("it ends well"), None);
    });
}

/// Waits until the lease's first checkpoint is due, kills the leader, and returns the lease's
/// remaining time at the next one.
async fn after_the_leader(cluster: &mut Cluster) -> i64 {
    let addrs = cluster.addrs();
    while left(&addrs[0]).await >= INTERVAL - 1 {
        tokio::time::sleep(SECOND).await;
    }
    // A checkpoint by the old leader is before this entry in the log.
    let put = put_request("/behind", "v");
    let _: pb::PutResponse = retry(&addrs[0], "/etcdserverpb.KV/Put", &put).await;
    let dead = leader(cluster).await.expect("somebody leads");
    cluster.members[dead].kill().expect("it lives");
    left(&addrs[(dead + 1) % addrs.len()]).await
}

/// The lease's remaining seconds at the leader, requested through this member.
async fn left(addr: &str) -> i64 {
    let begun = Instant::now();
    loop {
        let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys: false };
        let life: pb::LeaseTimeToLiveResponse =
            retry(addr, "/etcdserverpb.Lease/LeaseTimeToLive", &request).await;
        if life.ttl > 0 {
            return life.ttl;
        }
        assert!(begun.elapsed() < TIMEOUT, "the lease is gone");
    }
}
