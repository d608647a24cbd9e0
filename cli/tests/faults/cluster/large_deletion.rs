//! A member deletes keys that together are larger than its heap may be.

use crate::life::next_response;
use crate::memory::{FLAGS, assert_within_budget};
use crate::with_cluster;
use bytes::Bytes;
use keel_load::http2::{Conn, Method};
use keel_testing::calls::{retry, wait_until_equal};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;

const KEYS: usize = 10_000;
const KEY_BYTES: usize = 10_000;

fn key(nth: usize) -> Bytes {
    format!("{nth:05}").repeat(KEY_BYTES / 5).into()
}

async fn fill(addr: &str) {
    let put = |nth| {
        let put = pb::PutRequest { key: key(nth), ..Default::default() };
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
    };
    for first in (0..KEYS).step_by(100) {
        let txn = pb::TxnRequest {
            success: (first..first + 100).map(put).collect(),
            ..Default::default()
        };
        let _: pb::TxnResponse = retry(addr, "/etcdserverpb.KV/Txn", &txn).await;
    }
}

async fn watch(addr: &str, key: Bytes) -> Conn {
    let create = pb::WatchCreateRequest { key, ..Default::default() };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let mut conn = Conn::connect(addr).await.expect("a connection");
    let stream = conn.open(&Method::new("/etcdserverpb.Watch/Watch"));
    conn.send(stream, &pb::WatchRequest { request_union }.encode_to_vec());
    assert!(next_response(&mut conn).await.created);
    conn
}

#[test]
fn a_deletion_stays_within_the_budget_reaches_a_watch_and_survives_a_kill() {
    with_cluster(1, &FLAGS, async |cluster| {
        let addr = cluster.members[0].addr.clone();
        fill(&addr).await;
        let mut watch = watch(&addr, key(KEYS / 2)).await;
        let before = wait_until_equal(cluster).await;
        let delete = async {
            let all = pb::DeleteRangeRequest { key: key(0), range_end: key(KEYS), prev_kv: false };
            // A repetition deletes nothing more.
            let _: pb::DeleteRangeResponse =
                retry(&addr, "/etcdserverpb.KV/DeleteRange", &all).await;
            let events = next_response(&mut watch).await.events;
            let deleted =
                events.into_iter().filter_map(|it| it.kv).map(|it| (it.key, it.mod_revision));
            assert!(deleted.eq([(key(KEYS / 2), before + 1)]));
        };
        assert_within_budget(cluster, [delete].into_iter()).await;
        cluster.members[0].kill().expect("it lives");
        cluster.members[0].revive().await.expect("it starts");
        let all =
            pb::RangeRequest { key: key(0), range_end: key(KEYS), limit: 1, ..Default::default() };
        let left: pb::RangeResponse = retry(&addr, "/etcdserverpb.KV/Range", &all).await;
        assert_eq!(left.count, 0);
    });
}
