//! Reads, history and limits.

use super::with_both;
use crate::users::channel;
use futures_util::future::join_all;
use keel_testing::calls::{
    ask, call_within, get, get_request, hash_kv, put, put_request, sized_put_request, txn_request,
};
use keel_testing::cluster::Cluster;
use keel_testing::files;
use keel_testing::server::Signal;
use keel_testing::wait::{TIMEOUT, such_that, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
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

#[test]
fn a_write_that_is_refused_for_lack_of_space_has_not_happened() {
    with_both(async |it| {
        // The store fills while writes are in flight. etcd measures it at each commit.
        let has_refused_key = async || {
            let mut server =
                it.start(&["--quota-backend-bytes=70000", "--backend-batch-limit=1"]).await;
            let addr = server.endpoint();
            let kv = KvClient::new(channel(addr));
            let is_stored_but_refused = async |nth: u32| {
                let key = nth.to_string();
                let answer = kv.clone().put(sized_put_request(&key, 1000)).await;
                let is_refused = answer.is_err_and(|why| why.message().contains("space exceeded"));
                is_refused && get(addr, &key).await.is_some()
            };
            let results = join_all((0..100).map(is_stored_but_refused)).await;
            server.lose_data();
            results.contains(&true)
        };
        it.race(has_refused_key).await;
    });
}

#[test]
fn retention_survives_restarts() {
    with_both(async |it| {
        // A signal just after its start ends etcd without a commit, and its compactor looks at the revision before the
        // log is applied. So each write has to be committed at once.
        let flags = ["--auto-compaction-retention=1h", "--backend-batch-limit=1"];
        let mut server = it.start(&flags).await;
        let old = put(server.endpoint(), "key", "old").await;
        server.stop();
        server.revive().await;
        let new = put(server.endpoint(), "key", "new").await;
        server.stop();
        // The member is switched off for longer than the retention. keel's is long, so that its second
        // compaction cannot hide the first.
        if it.are_ours() {
            let file = server.data_dir().join("member/keel.starts");
            let sample = files::read_to_string(&file);
            files::write(&file, format!("0{}", sample.trim_start_matches(char::is_numeric)));
        } else {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        server.launch.add_flags(&[format!("--auto-compaction-retention={}s", it.either(30, 2))]);
        server.revive().await;
        let compacted = async || {
            let hash = ask(server.endpoint(), &pb::HashKvRequest::default()).await;
            such_that(hash.compact_revision, |revision| *revision > 0)
        };
        // etcd compacts nothing until this start is itself older than the retention.
        assert_eq!(until("it compacts", compacted).await, it.either(old, new));
    });
}

#[test]
fn a_compaction_keeps_a_key_that_its_revision_has_deleted_and_put() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let addr = server.endpoint();
        let revision = put(addr, "key", "old").await + 1;
        it.ctl(&server).run_with_input("txn", b"\ndel key --from-key\nput key new\n\n\n").ok();
        ask(addr, &pb::CompactionRequest { revision, physical: true }).await;
        let read = call_within(TIMEOUT, addr, &get_request("key")).await;
        assert_eq!(
            read.is_ok_and(|read| read.kvs.iter().any(|kv| kv.value == "new")),
            it.are_ours()
        );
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

#[test]
fn the_hash_follows_the_data_after_a_compaction_at_zero() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let addr = server.endpoint();
        ask(addr, &pb::CompactionRequest { revision: 0, physical: true }).await;
        put(addr, "key", "1").await;
        let before = hash_kv(addr, 0).await.hash;
        put(addr, "key", "2").await;
        assert_eq!(hash_kv(addr, 0).await.hash != before, it.are_ours());
    });
}

#[test]
fn a_member_that_is_a_moment_behind_calls_no_committed_revision_future() {
    with_both(async |it| {
        let cluster = Cluster::start(it.dir.path(), &vec![it.etcd.clone(); 3], &[]).await;
        let leader = cluster.leader().await;
        let behind = &cluster.members[(leader + 1) % 3];
        let client = KvClient::new(channel(behind.endpoint()));
        let read = async |revision| {
            let read = pb::RangeRequest { revision, serializable: true, ..get_request("key") };
            client.clone().range(read).await
        };
        assert!(read(1000).await.is_err_and(|why| why.message().contains("future revision")));
        it.race(async || {
            behind.signal(Signal::STOP);
            let revision = put(cluster.addr(leader), "key", "value").await;
            let resume = async {
                tokio::time::sleep(Duration::from_millis(20)).await;
                behind.signal(Signal::CONT);
            };
            tokio::join!(read(revision), resume).0.is_err()
        })
        .await;
    });
}
