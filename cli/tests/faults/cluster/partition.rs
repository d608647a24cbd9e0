//! Packets are lost beneath the kernel's TCP, which the relay of the scenarios in `cli/tests/faults/real` only models.

use crate::net::Net;
use keel_load::cluster::{Cluster, leader};
use keel_testing::calls::{
    CALL_TIMEOUT, POLL_INTERVAL, TIMEOUT, put_request, retry, wait_until_equal,
};
use keel_testing::history::History;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_client::WatchClient;
use std::time::{Duration, Instant};
use tonic::Code;
use tonic::transport::Channel;

const CLIENTS: usize = 6;
/// Determines which packets are lost.
const SEED: u64 = 7;

/// Runs a test on three members in a network of their own.
fn with_net<F: AsyncFnOnce(&Net, &mut Cluster)>(test: F) {
    let Some(net) = Net::enter(3, SEED) else { return };
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let launches = (0..3).map(|member| net.launch(member, &ours(), dir.path())).collect();
        let cluster = Cluster::launch(dir.path(), launches).await;
        test(&net, &mut cluster.expect("the cluster starts")).await;
    });
}

/// Waits until the other members have another leader than this one.
async fn another_leads(cluster: &mut Cluster, than: usize) {
    let cut_off = cluster.members.remove(than);
    let begun = Instant::now();
    while tokio::time::timeout(CALL_TIMEOUT, leader(cluster)).await.is_err() {
        assert!(begun.elapsed() < TIMEOUT, "nobody leads without it");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    cluster.members.insert(than, cut_off);
}

/// Ends a test: the clients' history has to be linearizable, and all members have to hold the same.
async fn finish(cluster: &Cluster, history: History) {
    history.wait_for_more(100).await;
    let addr = cluster.addrs()[0].clone();
    history.check(&addr).await;
    wait_until_equal(cluster).await;
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_and_comes_back() {
    with_net(async |net, cluster| {
        let history = History::begin(cluster.addrs(), CLIENTS);
        for _ in 0..2 {
            history.wait_for_more(100).await;
            let old = leader(cluster).await.expect("somebody leads");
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
    with_net(async |net, cluster| {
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
    with_net(async |net, cluster| {
        let alone = (leader(cluster).await.expect("somebody leads") + 1) % 3;
        let addr = format!("http://{}", cluster.members[alone].addr);
        let channel = Channel::from_shared(addr).expect("a URL").connect().await;
        let channel = channel.expect("it serves");
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let create = pb::WatchRequest { request_union: Some(create) };
        let mut streams = Vec::new();
        for wants in ["true", "false"] {
            let requests = tokio_stream::once(create.clone());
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
        let _: pb::PutResponse = retry(&addr, "/etcdserverpb.KV/Put", &put_request("k", "v")).await;
        let response = tokio::time::timeout(TIMEOUT, streams[1].message()).await;
        let response = response.expect("it is told in time").expect("the watch lives");
        assert_eq!(response.expect("it goes on").events.len(), 1);
    });
}
