//! Deeply nested transactions: they get etcd's responses, and every member reads them from the log.

use crate::mixed::cluster;
use crate::{with_pair, with_peers};
use keel_testing::calls::{ask, put_request};
use keel_testing::files::temp_dir;
use keel_testing::open_calls::channel;
use keel_testing::ours;
use keel_testing::proxy::Proxy;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::txn::TXN_LEVELS_MAX;
use pb::kv_client::KvClient;
use pb::request_op::Request;

/// The levels that etcd allows by default, with one operation each.
const ALLOWED: usize = 128;

/// A put inside so many transactions.
fn nested(levels: usize, value: &str) -> pb::TxnRequest {
    let around = |request| pb::TxnRequest {
        success: vec![pb::RequestOp { request: Some(request) }],
        ..Default::default()
    };
    let innermost = around(Request::RequestPut(put_request("k", value)));
    (1..levels).fold(innermost, |inner, _| around(Request::RequestTxn(inner)))
}

/// The results of a transaction's operations, or its error.
async fn results(addr: &str, txn: &pb::TxnRequest) -> Result<Vec<pb::ResponseOp>, String> {
    match KvClient::new(channel(addr).await).txn(txn.clone()).await {
        Ok(response) => Ok(response.into_inner().responses),
        Err(status) => Err(format!("{:?}: {}", status.code(), status.message())),
    }
}

#[test]
fn each_depth_gets_etcds_response_also_through_a_proxy() {
    with_pair(async |_, pair| {
        let proxy = Proxy::start_program(&ours(), "grpc-proxy", pair.ours.endpoint(), &[]);
        for levels in [49, 50, 51, ALLOWED, ALLOWED + 1, TXN_LEVELS_MAX] {
            let txn = nested(levels, "v");
            for addr in [pair.ours.endpoint(), &proxy.endpoint] {
                let theirs = results(pair.theirs.endpoint(), &txn).await;
                assert_eq!(theirs.is_ok(), levels <= ALLOWED, "{levels} levels");
                assert!(results(addr, &txn).await == theirs, "{levels} levels");
            }
        }
        let refusal = results(pair.ours.endpoint(), &nested(TXN_LEVELS_MAX + 1, "v")).await;
        let refusal = refusal.expect_err("nesting beyond the limit is refused");
        assert!(refusal.ends_with("transactions are nested deeper than 256 levels"), "{refusal}");
    });
}

#[test]
fn what_any_member_proposes_is_read_by_the_others_and_after_a_restart() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let mut cluster = cluster(dir.path(), &[peers.etcd.clone(), ours(), ours()]).await;
        // The entry of a large request is made in another way.
        let large = "v".repeat(100_000);
        for addr in cluster.addrs() {
            for (levels, value) in [(50, "v"), (50, &large), (ALLOWED, "v"), (ALLOWED, &large)] {
                ask(&addr, &nested(levels, value)).await;
            }
        }
        cluster.members[1].kill();
        cluster.members[1].revive().await;
        let revision = cluster.wait_until_equal().await;
        assert!(revision > 3 * 4, "the cluster is at revision {revision}");
    });
}
