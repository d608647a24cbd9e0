//! Reads, history and limits.

use super::with_both;
use keel_testing::calls::{
    ask, call_within, put, put_request, retry, sized_put_request, txn_request,
};
use keel_testing::cluster::Cluster;
use keel_testing::server::Server;
use keel_testing::wait::{TIMEOUT, such_that, until};
use keel_testing::{block_on, files, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::time::Duration;

#[test]
fn a_member_without_a_quorum_confirms_no_compare_and_its_snapshot_has_a_warning() {
    with_both(async |it| {
        let binaries = [it.etcd.clone(), it.etcd.clone()];
        let mut cluster = Cluster::start(it.dir.path(), &binaries, &["--unsafe-no-fsync"]).await;
        let save = it.ctl(&cluster.members[0]).args("snapshot save");
        cluster.members[1].kill();
        let compare = vec![pb::Compare { key: "lock".into(), ..Default::default() }];
        let txn = pb::TxnRequest { compare, ..Default::default() };
        let answer =
            call_within(it.either(Duration::from_secs(1), TIMEOUT), cluster.addr(0), &txn).await;
        assert_eq!(answer.is_err(), it.are_ours());
        let warns = save.run("old.db").exits_with(0).stderr.contains("may lack recent writes");
        assert_eq!(warns, it.are_ours());
    });
}

#[test]
fn history_need_not_stop_writes() {
    with_both(async |it| {
        let mut server = it.start(&["--quota-backend-bytes=1000000"]).await;
        let write = sized_put_request("key", 50_000);
        if !it.are_ours() {
            return until("writes stop", async || {
                call_within(TIMEOUT, server.endpoint(), &write).await.is_err()
            })
            .await;
        }
        for _ in 0..11 {
            ask(server.endpoint(), &write).await;
        }
        server.wait_for_log("--compact-at-quota").await;
        server.launch.add_flags(&["--compact-at-quota"]);
        server.restart().await;
        for _ in 0..60 {
            ask(server.endpoint(), &write).await;
        }
    });
}

/// Only keel runs it, since it edits a file that etcd does not have.
#[test]
fn retention_survives_restarts() {
    block_on(async {
        let mut server = Server::start_with(&ours(), &["--auto-compaction-retention=1h"]);
        for _ in 0..3 {
            put(server.endpoint(), "key", "old").await;
        }
        server.restart().await;
        put(server.endpoint(), "key", "new").await;
        server.stop();
        // The member was switched off for a long time.
        let file = server.data_dir().join("member/keel.starts");
        let sample = files::read_to_string(&file);
        files::write(&file, format!("0{}", sample.trim_start_matches(char::is_numeric)));
        server.launch.add_flags(&["--auto-compaction-retention=30s"]);
        server.revive().await;
        let compacted = async || {
            let hash = retry(server.endpoint(), &pb::HashKvRequest::default()).await;
            such_that(hash.compact_revision, |revision| *revision > 0)
        };
        assert_eq!(until("it compacts", compacted).await, 4);
    });
}

#[test]
fn the_log_names_the_flag_that_has_refused_a_request() {
    with_both(async |it| {
        let server = it.start(&["--max-request-bytes=1000", "--max-txn-ops=1"]).await;
        let large = txn_request(vec![sized_put_request("a", 2000)]);
        let long = txn_request(vec![put_request("a", ""), put_request("b", "")]);
        for txn in [&large, &large, &long] {
            call_within(TIMEOUT, server.endpoint(), txn).await.expect_err("it is over a limit");
        }
        if it.are_ours() {
            server.wait_for_log("--max-txn-ops").await;
        }
        assert_eq!(server.log().matches("--max-request-bytes").count(), it.either(1, 0));
    });
}
