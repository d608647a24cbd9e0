//! Members on both runtimes in one cluster, and one directory used by both.

use keel_testing::calls::{ask, put, range_request};
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::server::{Server, alone};
use keel_testing::{block_on, ours};

/// Small enough that a member needs a snapshot after a short absence.
const SMALL: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

#[test]
fn members_on_either_runtime_lead_lag_and_die_and_nothing_is_lost() {
    block_on(async {
        let dir = temp_dir();

        let mut plan = Cluster::plan(dir.path(), &vec![ours(); 3], &SMALL);
        for (launch, runtime) in plan.iter_mut().zip(["glommio", "tokio", "glommio"]) {
            launch.add_flags(&[format!("--runtime={runtime}")]);
        }
        // On one core a member has one shard, otherwise one per core.
        plan[0].cpus = Some(String::from("0"));
        let mut cluster = Cluster::launch(dir.path(), plan).await;
        let history = History::begin(cluster.addrs(), 4);
        for _ in 0..4 {
            history.wait_for_more(50).await;
            let leader = cluster.leader().await;
            cluster.members[leader].kill();
            // More entries than the log keeps.
            history.wait_for_more(400).await;
            cluster.members[leader].revive().await;
        }
        history.wait_for_more(50).await;
        cluster.equal_meanwhile().await;
        history.check(cluster.addr(0)).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_directory_goes_from_one_runtime_to_the_other_and_back() {
    block_on(async {
        let dir = temp_dir();
        let flags = ["--snapshot-count=20", "--runtime=tokio"];
        let mut server = Server::launch(alone(&ours(), dir.path(), &flags)).await;
        let mut written = 0;
        for (life, runtime) in ["glommio", "tokio", "glommio", "tokio"].iter().enumerate() {
            server.launch.extra[1] = format!("--runtime={runtime}");
            server.revive().await;
            for _ in 0..30 {
                put(server.endpoint(), &format!("key-{written:03}"), runtime).await;
                written += 1;
            }
            // Stopped and killed in turn.
            match life % 2 {
                0 => server.stop_cleanly(),
                _ => server.kill(),
            }
        }
        server.launch.extra = vec![String::from("--runtime=glommio")];
        server.revive().await;
        let range = range_request("key", "kez");
        let found = ask(server.endpoint(), &range).await;
        let revisions: Vec<i64> = found.kvs.iter().map(|kv| kv.mod_revision).collect();
        assert_eq!(revisions, (2..2 + written).collect::<Vec<i64>>());
    });
}
