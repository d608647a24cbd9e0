//! Packets are lost beneath the kernel's TCP, which the relay of the scenarios in `cli/tests/faults/real` only models.

use keel_testing::calls::{CALL_TIMEOUT, DURING_ELECTION, put_despite, watch_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::net::Net;
use keel_testing::open_calls::channel;
use keel_testing::wait::{TIMEOUT, until};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_client::WatchClient;
use std::time::Duration;
use tonic::Code;

const CLIENTS: usize = 6;
/// Determines which packets are lost.
const SEED: u64 = 7;

/// Runs a test on three members in a network of their own.
fn with_net<F: AsyncFnOnce(&Net, &mut Cluster)>(flags: &[&str], test: F) {
    let net = Net::enter(3, SEED);
    block_on(async {
        let dir = temp_dir();
        let launches = (0..3)
            .map(|member| net.launch(member, &ours(), dir.path()).with_flags(flags))
            .collect();
        test(&net, &mut Cluster::launch(dir.path(), launches).await).await;
    });
}

/// Waits until the other members have another leader than this one.
async fn another_leads(cluster: &mut Cluster, than: usize) {
    let cut_off = cluster.members.remove(than);
    let leader = async || tokio::time::timeout(CALL_TIMEOUT, cluster.leader()).await;
    until("the other members elect a leader", leader).await;
    cluster.members.insert(than, cut_off);
}

/// Ends a test: the clients' history has to be linearizable, and all members have to hold the same.
async fn finish(cluster: &Cluster, history: History) {
    history.wait_for_more(100).await;
    history.check(cluster.addr(0)).await;
    cluster.wait_until_equal().await;
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_comes_back() {
    with_net(&[], async |net, cluster| {
        let history = History::begin(cluster.addrs(), CLIENTS);
        for _ in 0..2 {
            history.wait_for_more(100).await;
            let old = cluster.leader().await;
            net.cut(old);
            another_leads(cluster, old).await;
            history.wait_for_more(50).await;
            net.join(old);
            history.wait_for_more(100).await;
        }
        finish(cluster, history).await;
    });
}

#[test]
fn links_that_lose_packets_are_borne() {
    with_net(&[], async |net, cluster| {
        let history = History::begin(cluster.addrs(), CLIENTS);
        history.wait_for_more(50).await;
        net.disturb(Duration::ZERO, 5);
        history.wait_for_more(300).await;
        net.disturb(Duration::from_millis(200), 5);
        history.wait_for_more(50).await;
        net.disturb(Duration::ZERO, 0);
        assert!(net.lost() > 100, "the links were not lossy: {} packets", net.lost());
        finish(cluster, history).await;
    });
}

#[test]
fn streams_that_want_a_leader_end_where_there_is_none() {
    with_net(&["--redirect-clients=false"], async |net, cluster| {
        let alone = (cluster.leader().await + 1) % 3;
        let channel = channel(cluster.addr(alone)).await;
        let mut streams = Vec::new();
        for wants in ["true", "false"] {
            let requests = tokio_stream::once(watch_request("k"));
            let mut request = tonic::Request::new(requests);
            request.metadata_mut().insert("hasleader", wants.parse().expect("a value"));
            let stream = WatchClient::new(channel.clone()).watch(request).await;
            let mut stream = stream.expect("it has a leader").into_inner();
            assert!(stream.message().await.expect("an answer").expect("an answer").created);
            streams.push(stream);
        }
        for other in [(alone + 1) % 3, (alone + 2) % 3] {
            net.silence(alone, other);
            net.silence(other, alone);
        }
        let end = tokio::time::timeout(TIMEOUT, streams[0].message()).await;
        let end = end.expect("it ends in time").expect_err("it ends with an error");
        assert_eq!((end.code(), end.message()), (Code::Unavailable, "etcdserver: no leader"));
        for other in [(alone + 1) % 3, (alone + 2) % 3] {
            net.unsilence(alone, other);
            net.unsilence(other, alone);
        }
        // A watch that does not require a leader continues.
        let addr = cluster.addrs()[alone].clone();
        put_despite(DURING_ELECTION, &addr, "k", "v").await;
        let response = tokio::time::timeout(TIMEOUT, streams[1].message()).await;
        let response = response.expect("it is told in time").expect("the watch lives");
        assert_eq!(response.expect("it goes on").events.len(), 1);
    });
}
