//! A member that stops during a compaction goes on with it when it starts again.

use crate::with_cluster;
use keel_load::process::Server;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, call, put_request, retry};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::time::Instant;

/// Where the cluster is compacted.
const COMPACTED: i64 = 9;

async fn hash(member: &Server, revision: i64) -> pb::HashKvResponse {
    let request = pb::HashKvRequest { revision };
    retry(&member.addr, "/etcdserverpb.Maintenance/HashKV", &request).await
}

async fn wait_for_line(member: &Server, line: &str) {
    let begun = Instant::now();
    while !member.last_words().contains(line) {
        assert!(begun.elapsed() < TIMEOUT, "no {line:?} in {}", member.last_words());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[test]
fn a_compaction_goes_on_after_a_restart_with_the_hash_of_the_others() {
    let flags = [
        "--feature-gates=CompactHashCheck=true",
        "--compact-hash-check-time=100ms",
        "--log-level=info",
    ];
    with_cluster(3, &flags, async |cluster| {
        let mut quick = cluster.members.pop().expect("three members");
        quick.stop().expect("it lives");
        let launch = quick.launched().clone();
        let mut slow = launch.clone();
        let pauses = ["--compaction-batch-limit=1", "--compaction-sleep-interval=1h"];
        slow.extra.extend(pauses.map(String::from));
        let mut slow = Server::launch(slow).expect("it can be started");
        slow.ready().await.expect("it is healthy");

        for nth in 0..12 {
            let put = put_request("key", &nth.to_string());
            let _: pb::PutResponse = retry(&slow.addr, "/etcdserverpb.KV/Put", &put).await;
        }
        let request = pb::CompactionRequest { revision: COMPACTED, physical: false };
        let _: pb::CompactionResponse =
            call(&slow.addr, "/etcdserverpb.KV/Compact", &request).await.expect("it is new");
        assert_eq!(hash(&slow, 0).await.compact_revision, COMPACTED);
        assert!(!slow.last_words().contains("finished scheduled compaction"));
        slow.stop().expect("it lives");

        let mut quick = Server::launch(launch).expect("it can be started");
        quick.ready().await.expect("it is healthy");
        for line in ["resume scheduled compaction", "finished scheduled compaction"] {
            wait_for_line(&quick, line).await;
        }
        let mine = hash(&quick, COMPACTED).await;
        // That of the compaction, which covers all since the one before: there was none.
        assert_eq!((mine.compact_revision, mine.hash_revision), (-1, COMPACTED));
        for other in &cluster.members {
            assert_eq!(hash(other, COMPACTED).await.hash, mine.hash);
        }
        cluster.members.push(quick);
        let begun = Instant::now();
        let checked = "\"msg\":\"finished compaction hash check\",\"number-of-hashes-checked\":1";
        while !cluster.members.iter().any(|member| member.last_words().contains(checked)) {
            assert!(begun.elapsed() < TIMEOUT, "no leader compares");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let request = pb::AlarmRequest::default();
        let alarms: pb::AlarmResponse =
            retry(&cluster.addrs()[0], "/etcdserverpb.Maintenance/Alarm", &request).await;
        assert_eq!(alarms.alarms, []);
    });
}
