//! A member deletes keys that together are larger than its heap may be.

use crate::memory::{FLAGS, assert_within_budget};
use bytes::Bytes;
use keel_testing::calls::{KeyWatch, ask, put_request, range_request, txn_request};
use keel_testing::cluster::with_cluster;
use keel_wire::messages::pb::etcdserverpb as pb;

const KEYS: usize = 10_000;
const KEY_BYTES: usize = 10_000;

fn key(nth: usize) -> String {
    format!("{nth:05}").repeat(KEY_BYTES / 5)
}

async fn fill(addr: &str) {
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|nth| put_request(&key(nth), ""));
        ask(addr, &txn_request(puts.collect())).await;
    }
}

#[test]
fn a_deletion_stays_within_the_budget_reaches_a_watch_and_survives_a_kill() {
    with_cluster(1, &FLAGS, async |cluster| {
        let addr = cluster.members[0].endpoint().to_owned();
        fill(&addr).await;
        let mut watch = KeyWatch::create(&addr, &key(KEYS / 2)).await;
        let before = cluster.wait_until_equal().await;
        let delete = async {
            let all = pb::DeleteRangeRequest {
                key: key(0).into(),
                range_end: key(KEYS).into(),
                prev_kv: false,
            };
            ask(&addr, &all).await;
            let events = watch.next_response().await.events;
            let deleted =
                events.into_iter().filter_map(|it| it.kv).map(|it| (it.key, it.mod_revision));
            assert!(deleted.eq([(Bytes::from(key(KEYS / 2)), before + 1)]));
        };
        assert_within_budget(cluster, [delete].into_iter()).await;
        cluster.members[0].kill();
        cluster.members[0].revive().await;
        let all = pb::RangeRequest { limit: 1, ..range_request(&key(0), &key(KEYS)) };
        let left = ask(&addr, &all).await;
        assert_eq!(left.count, 0);
    });
}
