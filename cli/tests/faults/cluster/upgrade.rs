//! Rolling upgrades from the real program of the last release, and back, while clients write.

use keel_testing::autopilot::{Places, Writer};
use keel_testing::builds::released_server;
use keel_testing::calls::hash_kv;
use keel_testing::cluster::Cluster;
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::tool::{Tool, UNTIL_ARCHIVED, etcdutl};
use keel_testing::{assert_contains, block_on, ours};

/// A member that misses a few dozen writes needs a snapshot.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=20", "--snapshot-catchup-entries=10"];

/// It runs before the other tests, so that none of them shares the cores with the compiler.
#[test]
fn the_last_release_is_installed() {
    assert_contains(&Tool::new(released_server()).ok("--version"), "0.6.0");
}

#[test]
fn a_plain_cluster_is_upgraded_and_goes_back() {
    block_on(async {
        let (dir, released) = (temp_dir(), released_server());
        let mut cluster = Cluster::start(dir.path(), &vec![released.clone(); 3], &SHORT_LOG).await;
        let history = History::begin(cluster.addrs(), 3);
        for binary in [ours(), released] {
            for nth in 0..3 {
                cluster.members[nth].terminate().await;
                history.wait_for_more(100).await;
                cluster.members[nth].launch.binary.clone_from(&binary);
                cluster.members[nth].revive().await;
                // The only member of its version is repaired from the other version.
                if nth == 0 {
                    cluster.members[nth].lose_data();
                    cluster.members[nth].launch.add_flags(&["--self-repair"]);
                    cluster.members[nth].revive().await;
                }
                // Each version leads the other, and the next member stops as the leader.
                for leader in [nth, (nth + 1) % 3] {
                    cluster.move_leader(leader).await;
                    history.wait_for_more(30).await;
                }
                cluster.equal_meanwhile().await;
            }
        }
        history.check(cluster.addr(0)).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_cluster_with_the_autopilot_and_an_archive_is_upgraded_and_goes_back() {
    block_on(async {
        let (mut places, released) = (Places::new(3, 3), released_server());
        let url = format!("file://{}/archive", places.dir.path().display());
        places.add_flags(&[&format!("--archive-url={url}"), "--archive-interval=1s"]);
        places.launches.iter_mut().for_each(|launch| launch.binary.clone_from(&released));
        let cluster = places.start_all().await.cluster;
        let writer = Writer::begin(&places);
        for binary in [ours(), released] {
            for nth in 0..3 {
                places.launches[nth].binary.clone_from(&binary);
                places.roll(nth..nth + 1).await;
                // The only member of its version loses its volume, and the other version takes it back.
                if nth == 0 {
                    places.lose(nth);
                    places.start(nth);
                }
                assert_eq!(places.at_rest().await.cluster, cluster);
                writer.goes_on(&places).await;
            }
        }
        let revision = writer.check(&places).await;

        let utl = etcdutl(places.dir.path());
        let restore = format!("archive restore {url} --revision={revision} --data-dir=restored");
        utl.retry(&restore, UNTIL_ARCHIVED);
        let hash = hash_kv(places.addr(0), revision).await.hash;
        assert_contains(&utl.ok("hashkv restored"), &format!("{hash}, {revision}, "));
        assert_contains(&utl.ok(&["archive", "verify", &url]), "intact: ");
    });
}

#[test]
fn a_sole_voter_with_the_autopilot_sends_its_state_to_an_added_member_of_the_last_release() {
    block_on(async {
        let mut places = Places::new(2, 1);
        places.launches[0].add_flags(&["--autopilot-found-alone"]);
        places.start_among(0, &[0]);
        places.wait_for_output(0, "put k before", "OK").await;
        let mut added = places.launches[1].clone().joining(&[&places.launches[0]]);
        added.binary = released_server();
        places.etcdctl(&[0]).ok(&format!("member add new --peer-urls={}", added.peer_url()));
        places.launch(1, added);
        places.wait_for_output(1, "get k", "before").await;
    });
}
