//! Leases survive their leader, and so does their remaining time if lease checkpoints are enabled.

use keel_http2::STREAM_WINDOW;
use keel_testing::calls::{DURING_ELECTION, ask, put, retry};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::files::temp_dir;
use keel_testing::open_calls::channel;
use keel_testing::ours;
use keel_testing::server::Signal;
use keel_testing::wait::{TIMEOUT, such_that, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::lease_client::LeaseClient;
use std::time::Duration;

/// Interval of lease checkpoints in seconds, as in etcd.
const INTERVAL: i64 = 300;
const LEASE: i64 = 7;
/// Interval between two checks of a value in seconds.
const SECOND: Duration = Duration::from_secs(1);

/// This takes five minutes, until the first checkpoint. An election meanwhile starts them again.
#[test]
fn a_new_leader_counts_on_from_the_checkpoint_of_the_old_one() {
    with_cluster(3, &["--feature-gates=LeaseCheckpoint=true"], async |kept| {
        let dir = temp_dir();
        let mut plain = Cluster::start(dir.path(), &vec![ours(); 3], &[]).await;
        for cluster in [&*kept, &plain] {
            let grant = pb::LeaseGrantRequest { ttl: 2 * INTERVAL, id: LEASE };
            let addr = cluster.addr(0);
            ask(addr, &grant).await;
        }
        let (with, without) = tokio::join!(after_the_leader(kept), after_the_leader(&mut plain));
        // The new leader adds an election timeout, a second.
        let most = INTERVAL + 5;
        assert!(with <= most, "{with} seconds are left");
        assert!(without > most, "{without} seconds are left where nothing was written down");
    });
}

#[test]
fn a_keep_alive_outlives_a_leader_that_stands_still() {
    with_cluster(3, &[], async |cluster| {
        let frozen = cluster.leader().await;
        let follower = cluster.addrs()[(frozen + 1) % 3].clone();
        let grant = pb::LeaseGrantRequest { ttl: INTERVAL, id: LEASE };
        ask(&follower, &grant).await;
        cluster.members[frozen].signal(Signal::STOP);
        let alive = ask(&follower, &pb::LeaseKeepAliveRequest { id: LEASE }).await;
        assert_eq!(alive.ttl, INTERVAL);
        cluster.members[frozen].signal(Signal::CONT);
    });
}

#[test]
fn more_keep_alives_than_a_window_holds_are_answered_in_their_order() {
    with_cluster(1, &[], async |cluster| {
        let mut client = LeaseClient::new(channel(cluster.addr(0)).await);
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
    put(&addrs[0], "/behind", "v").await;
    let dead = cluster.leader().await;
    cluster.members[dead].kill();
    left(&addrs[(dead + 1) % addrs.len()]).await
}

/// The lease's remaining seconds at the leader, requested through this member.
async fn left(addr: &str) -> i64 {
    let request = pb::LeaseTimeToLiveRequest { id: LEASE, keys: false };
    until("the lease has time left", async || {
        such_that(retry(addr, &request, DURING_ELECTION).await.ttl, |ttl| *ttl > 0)
    })
    .await
}
