//! A member that stops during a compaction goes on with it when it starts again.

use keel_testing::calls::{ask, hash_kv, put};
use keel_testing::cluster::with_cluster;
use keel_wire::messages::pb::etcdserverpb as pb;

/// Where the cluster is compacted.
const COMPACTED: i64 = 9;

#[test]
fn a_compaction_goes_on_after_a_restart_with_the_hash_of_the_others() {
    let flags = [
        "--feature-gates=CompactHashCheck=true",
        "--compact-hash-check-time=100ms",
        "--log-level=info",
    ];
    with_cluster(3, &flags, async |cluster| {
        let member = &mut cluster.members[2];
        let usual = member.launch.clone();
        member.launch.add_flags(&["--compaction-batch-limit=1", "--compaction-sleep-interval=1h"]);
        member.restart().await;
        for nth in 0..12 {
            put(member.endpoint(), "key", &nth.to_string()).await;
        }
        ask(member.endpoint(), &pb::CompactionRequest { revision: COMPACTED, physical: false })
            .await;
        assert_eq!(hash_kv(member.endpoint(), 0).await.compact_revision, COMPACTED);
        assert!(!member.log().contains("finished scheduled compaction"));

        member.launch = usual;
        member.restart().await;
        member.wait_for_log("resume scheduled compaction").await;
        member.wait_for_log("finished scheduled compaction").await;
        let mine = hash_kv(member.endpoint(), COMPACTED).await;
        // That of the compaction, which covers all since the one before: there was none.
        assert_eq!((mine.compact_revision, mine.hash_revision), (-1, COMPACTED));
        for other in [0, 1] {
            assert_eq!(hash_kv(cluster.addr(other), COMPACTED).await.hash, mine.hash);
        }
        let checked = r#""msg":"finished compaction hash check","number-of-hashes-checked":1"#;
        cluster.wait_for_log(checked).await;
        assert_eq!(ask(cluster.addr(0), &pb::AlarmRequest::default()).await.alarms, []);
    });
}
