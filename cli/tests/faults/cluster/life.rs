//! Members are killed, stop or lag, while clients continue.

use keel_testing::calls::{
    DURING_ELECTION, KeyWatch, ask, call, put_despite, put_request, range_request, retry,
    sized_put_request,
};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::disks::small_disk;
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::server::Signal;
use keel_testing::wait::until;
use keel_testing::{assert_contains, block_on, large_state, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::time::Duration;
use tokio::time::sleep;

const CLIENTS: usize = 8;

/// Its followers need not wait for a timeout: its host refuses connections.
#[test]
fn a_leader_that_dies_is_known_to_be_gone() {
    with_cluster(3, &["--log-level=warn", "--election-timeout=3000"], async |cluster| {
        let dead = cluster.leader().await;
        cluster.members[dead].kill();
        let addr = cluster.addrs()[(dead + 1) % 3].clone();
        put_despite(DURING_ELECTION, &addr, "k", "v").await;
        cluster.members.remove(dead);
        cluster.wait_for_log("the leader's process is gone").await;
    });
}

/// With two members, each has every acknowledged write in its log. A paused follower delays the commit beyond the seal.
#[test]
fn the_tools_do_not_hide_the_last_write_of_a_killed_member() {
    with_cluster(2, &[], async |cluster| {
        let mut attempt = 0;
        for pause in [Duration::ZERO, Duration::from_millis(400)] {
            // On a busy machine, the kill may come before the seal.
            until("the state has the last write", async || {
                attempt += 1;
                let (value, leader) = (format!("acknowledged-{attempt}"), cluster.leader().await);
                let follower = &cluster.members[1 - leader];
                follower.signal(Signal::STOP);
                let put = put_despite(DURING_ELECTION, cluster.addr(leader), "last", &value);
                tokio::join!(put, async {
                    sleep(pause).await;
                    follower.signal(Signal::CONT);
                });
                sleep(Duration::from_secs(1)).await;
                let member = &mut cluster.members[leader];
                member.kill();
                let history = member.utl().run("inspect history data last").printed();
                let is_warned = history.contains("may be acknowledged writes");
                assert!(is_warned || history.contains(&value), "{history}");
                assert_contains(&member.utl().ok("inspect log data"), &value);
                member.revive().await;
                !is_warned
            })
            .await;
        }
    });
}

#[test]
fn all_members_die_at_once_and_nothing_is_lost() {
    with_cluster(3, &["--snapshot-count=200"], async |cluster| {
        let history = History::begin(cluster.addrs(), CLIENTS);
        for _ in 0..3 {
            history.wait_for_more(150).await;
            for member in &mut cluster.members {
                member.kill();
            }
            for member in &mut cluster.members {
                member.respawn();
            }
            cluster.ready().await;
        }
        history.wait_for_more(100).await;
        history.check(cluster.addr(1)).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_member_that_lags_takes_the_state_while_writes_go_on() {
    let extra = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];
    with_cluster(3, &extra, async |cluster| {
        let last = cluster.members.len() - 1;
        let lease = ask(cluster.addr(0), &pb::LeaseGrantRequest { ttl: 600, id: 77 }).await;
        cluster.members[last].kill();
        let mut others = cluster.addrs();
        others.truncate(last);
        let history = History::begin(others, CLIENTS);
        let leased = pb::PutRequest { lease: lease.id, ..put_request("/leased", "v") };
        let addr = cluster.addrs()[0].clone();
        retry(&addr, &leased, DURING_ELECTION).await;
        history.wait_for_more(1000).await;
        cluster.members[last].revive().await;
        history.wait_for_more(200).await;
        history.check(cluster.addr(last)).await;
        cluster.wait_until_equal().await;
        let addr = cluster.addr(last);
        let request = pb::LeaseTimeToLiveRequest { id: lease.id, keys: true };
        let life = ask(addr, &request).await;
        assert_eq!((life.granted_ttl, life.keys), (600, vec!["/leased".into()]));
        // The snapshot that it received is on its disk: it survives a restart.
        cluster.members[last].kill();
        cluster.members[last].revive().await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_large_state_is_sent_and_taken_in_piece_by_piece() {
    let extra = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];
    with_cluster(3, &extra, async |cluster| {
        large_state::write(cluster).await;
        // Without a restart, the log entries that they still hold would hide how much they need to
        // send the state.
        for member in &mut cluster.members[..2] {
            member.stop();
            member.respawn();
        }
        for member in &mut cluster.members[..2] {
            member.ready().await;
        }
        let (most, growth) = large_state::receive(cluster).await;
        let [values, taking, sending] =
            [large_state::BYTES, most, growth].map(|bytes| bytes / 1_000_000);
        eprintln!("{values} MB of values, {taking} MB of memory, {sending} MB more at the sender");
        assert!(most < large_state::BYTES / 3, "{most} bytes were held");
        assert!(growth < large_state::BYTES / 3, "{growth} bytes more were held while it was sent");
    });
}

#[test]
fn leases_live_and_end_whoever_is_asked_and_whoever_leads() {
    with_cluster(3, &[], async |cluster| {
        let addrs = cluster.addrs();
        for (id, ttl) in [(1, 3), (2, 60)] {
            let grant = pb::LeaseGrantRequest { ttl, id };
            ask(&addrs[0], &grant).await;
            let put = pb::PutRequest { lease: id, ..put_request(&format!("/l/{id}"), "v") };
            ask(&addrs[1], &put).await;
        }
        for addr in &addrs {
            let request = pb::LeaseKeepAliveRequest { id: 2 };
            let alive = ask(addr, &request).await;
            assert_eq!((alive.id, alive.ttl), (2, 60), "at {addr}");
            let request = pb::LeaseTimeToLiveRequest { id: 2, keys: true };
            let life = ask(addr, &request).await;
            assert_eq!((life.granted_ttl, life.keys), (60, vec!["/l/2".into()]), "at {addr}");
        }
        let dead = cluster.leader().await;
        cluster.members[dead].kill();
        let alive = addrs[(dead + 1) % addrs.len()].clone();
        until("the short lease ends", async || {
            let range = retry(&alive, &range_request("/l/", "/l0"), DURING_ELECTION).await;
            let keys: Vec<&[u8]> = range.kvs.iter().map(|kv| &kv.key[..]).collect();
            let has_ended = keys == [b"/l/2"];
            assert!(has_ended || keys == [b"/l/1", b"/l/2"], "the long lease must live: {range:?}");
            has_ended
        })
        .await;
        cluster.members[dead].revive().await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_watch_on_a_follower_receives_everything_across_a_change_of_leaders() {
    with_cluster(3, &[], async |cluster| {
        let dead = cluster.leader().await;
        let follower = cluster.addrs()[(dead + 1) % 3].clone();
        let mut watch = KeyWatch::create(&follower, "/watched").await;
        let mut written = Vec::new();
        for turn in 0..200 {
            if turn == 100 {
                cluster.members[dead].kill();
            }
            let value = format!("{turn}");
            let put = put_request("/watched", &value);
            let put = call(&follower, &put).await;
            if let Ok(put) = put {
                written.push((put.header.expect("a response has a header").revision, value));
            }
        }
        assert!(written.len() > 150, "most of it was written");
        let mut seen = Vec::new();
        while seen.last() != written.last() {
            for event in watch.next_response().await.events {
                let kv = event.kv.expect("a put has a version");
                let value = String::from_utf8_lossy(&kv.value).into_owned();
                assert!(seen.last().is_none_or(|(last, _)| *last < kv.mod_revision), "in order");
                seen.push((kv.mod_revision, value));
            }
        }
        // Writes without a response may have been applied, too.
        assert!(written.iter().all(|one| seen.contains(one)), "something was missed");
    });
}

#[test]
fn a_member_whose_disk_is_full_leaves_the_others_alone() {
    let dir = temp_dir();
    let small = small_disk(&dir.path().join("m3/data"), 200 << 20);
    block_on(async {
        let mut launches = Cluster::plan(dir.path(), &vec![ours(); 3], &[]);
        launches[2].under = small.enter();
        let mut cluster = Cluster::launch(dir.path(), launches).await;
        let mut others = cluster.addrs();
        others.truncate(2);
        let history = History::begin(others.clone(), CLIENTS);
        for nth in 0.. {
            if cluster.members[2].log().contains("the disk is full") {
                break;
            }
            assert!(nth < 2000, "a disk of 200 MB holds 1 GB");
            let put = sized_put_request(&format!("/large/{nth}"), 512 * 1024);
            ask(&others[nth % 2], &put).await;
        }
        history.wait_for_more(100).await;
        small.resize(Some(2 << 30)).expect("the disk can grow");
        cluster.members[2].ready().await;
        history.wait_for_more(50).await;
        history.check(&others[0]).await;
        cluster.wait_until_equal().await;
    });
}
