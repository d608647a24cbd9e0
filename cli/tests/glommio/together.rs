//! Members on both runtimes in one cluster, and one directory used by both.

use crate::{flags, on};
use keel_load::cluster::{Cluster, leader};
use keel_load::process::Server;
use keel_testing::calls::{equal_meanwhile, put_request, retry, wait_until_equal};
use keel_testing::history::History;
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;

/// Small enough that a member needs a snapshot after a short absence.
const SMALL: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

#[test]
fn members_on_either_runtime_lead_lag_and_die_and_nothing_is_lost() {
    if flags().is_none() {
        return;
    }
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let extra = SMALL.map(String::from);
        let plan = Cluster::plan(dir.path(), &vec![ours(); 3], None, &extra);
        let mut plan = plan.expect("there are ports");
        for (launch, runtime) in plan.iter_mut().zip(["glommio", "tokio", "glommio"]) {
            launch.extra.extend(on(runtime));
        }
        // On one core a member has one shard, otherwise one per core.
        plan[0].cpus = Some(String::from("0"));
        let cluster = Cluster::launch(dir.path(), plan).await;
        let mut cluster = cluster.expect("members on either runtime form a cluster");
        let history = History::begin(cluster.addrs(), 4);
        for _ in 0..4 {
            history.wait_for_more(50).await;
            let leader = leader(&cluster).await.expect("somebody leads");
            cluster.members[leader].kill().expect("it lives");
            // More entries than the log keeps.
            history.wait_for_more(400).await;
            cluster.members[leader].revive().await.expect("it starts again");
        }
        history.wait_for_more(50).await;
        equal_meanwhile(&cluster).await;
        let addr = cluster.addrs()[0].clone();
        history.check(&addr).await;
        wait_until_equal(&cluster).await;
    });
}

#[test]
fn a_directory_goes_from_one_runtime_to_the_other_and_back() {
    if flags().is_none() {
        return;
    }
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut extra = vec![String::from("--snapshot-count=20")];
        extra.extend(on("tokio"));
        let first = Server::start("keel", &ours(), dir.path(), None, &extra).await;
        let mut launch = first.expect("the server starts").launched().clone();
        let mut written = 0;
        for (life, runtime) in ["glommio", "tokio", "glommio", "tokio"].iter().enumerate() {
            launch.extra = vec![String::from("--snapshot-count=20")];
            launch.extra.extend(on(runtime));
            let mut server = Server::launch(launch.clone()).expect("it can be started");
            server.ready().await.expect("it goes on where the other stopped");
            for _ in 0..30 {
                let put = put_request(&format!("key-{written:03}"), runtime);
                let _: pb::PutResponse = retry(&server.addr, "/etcdserverpb.KV/Put", &put).await;
                written += 1;
            }
            // Stopped and killed in turn.
            match life % 2 {
                0 => server.stop().expect("it stops"),
                _ => server.kill().expect("it lives"),
            }
        }
        launch.extra = on("glommio");
        let mut server = Server::launch(launch).expect("it can be started");
        server.ready().await.expect("it goes on where the other stopped");
        let range = pb::RangeRequest {
            key: b"key".as_slice().into(),
            range_end: b"kez".as_slice().into(),
            ..Default::default()
        };
        let found: pb::RangeResponse = retry(&server.addr, "/etcdserverpb.KV/Range", &range).await;
        let revisions: Vec<i64> = found.kvs.iter().map(|kv| kv.mod_revision).collect();
        assert_eq!(revisions, (2..2 + written).collect::<Vec<i64>>());
    });
}
