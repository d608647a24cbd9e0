//! Members of keel and of etcd in one cluster: either can lead, each sends the other log entries
//! and snapshots, and each can replace the other while clients write.

use crate::beside::Beside;
use crate::refusal_probe::{LOST, RefusalProbe, Refusals};
use crate::takeover::small;
use crate::{with_peers, with_release};
use keel_testing::calls::{ask, renew_at_once};
use keel_testing::cluster::{CONNECTED, Cluster, JoinAs, mix_runtimes};
use keel_testing::files::temp_dir;
use keel_testing::history::History;
use keel_testing::server::Launch;
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, cannot_run, large_state, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Small enough that a member needs a snapshot after a short absence.
pub(crate) const SMALL: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

/// etcd's errors while the leader changes; which of them a client gets is a matter of timing.
const LEADERLESS: [&str; 6] = [
    "Unavailable: etcdserver: leader changed",
    "Unavailable: etcdserver: no leader",
    "Unavailable: etcdserver: request timed out",
    "Unavailable: etcdserver: request timed out, possibly due to connection lost",
    "Unavailable: etcdserver: request timed out, possibly due to previous leader failure",
    "Unknown: raft proposal dropped",
];

pub(crate) async fn cluster(dir: &Path, binaries: &[PathBuf]) -> Cluster {
    cluster_with(dir, binaries, &[]).await
}

pub(crate) async fn cluster_with(dir: &Path, binaries: &[PathBuf], flags: &[&str]) -> Cluster {
    let mut plan = Cluster::plan(dir, binaries, &[&SMALL, flags].concat());
    mix_runtimes(plan.iter_mut().filter(|launch| launch.binary == ours()));
    Cluster::launch(dir, plan).await
}

#[test]
fn either_kind_leads_and_brings_the_other_the_log_and_the_state() {
    with_peers(async |peers| {
        for binaries in
            [[peers.etcd.clone(), peers.etcd.clone(), ours()], [ours(), ours(), peers.etcd.clone()]]
        {
            let dir = temp_dir();
            each_brings_the_other_the_state(cluster(dir.path(), &binaries).await).await;
        }
    });
}

/// With this timeout, etcd sends a keep-alive only every 10 s.
#[test]
fn idle_streams_last_as_long_as_the_read_timeout_allows() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let flags = ["--raft-read-timeout=30s"];
        let cluster = cluster_with(dir.path(), &[ours(), peers.etcd.clone()], &flags).await;
        let losses = || cluster.members[0].log().matches("lost TCP streaming connection").count();
        let before = losses();
        // Longer than the default of 5 s.
        tokio::time::sleep(Duration::from_secs(7)).await;
        assert_eq!(losses(), before);
    });
}

/// etcd forwards each renewal on a connection of its own, and takes no batch.
#[test]
fn a_burst_of_renewals_is_forwarded_to_either_kind() {
    const STREAMS: usize = 3000;
    const TTL: i64 = 600;
    with_peers(async |peers| {
        let dir = temp_dir();
        let cluster = cluster(dir.path(), &[ours(), peers.etcd.clone()]).await;
        let lease = ask(cluster.addr(0), &pb::LeaseGrantRequest { ttl: TTL, id: 0 }).await.id;
        for (leader, follower) in [(1, 0), (0, 1)] {
            cluster.move_leader(leader).await;
            let ttls = renew_at_once(cluster.addr(follower), lease, STREAMS).await;
            assert!(ttls.iter().all(|ttl| *ttl == TTL));
            let descriptors = cluster.members[0].usage().descriptors;
            assert!(leader == 0 || descriptors < STREAMS / 4, "{descriptors} descriptors");
        }
    });
}

#[test]
fn older_releases_and_ours_bring_each_other_the_log_and_the_state() {
    for (version, release) in [("v3.6.18", "3.6"), ("v3.5.37", "3.5")] {
        with_release(version, async |peers| {
            let dir = temp_dir();
            let binaries = [peers.etcd.clone(), peers.etcd.clone(), ours()];
            let mut plan = Cluster::plan(dir.path(), &binaries, &small(release));
            plan[2].extra = SMALL.map(String::from).into();
            let cluster = Cluster::launch(dir.path(), plan).await;
            each_brings_the_other_the_state(cluster).await;
        });
    }
}

/// Tests the first and the last member, which run different programs.
async fn each_brings_the_other_the_state(mut cluster: Cluster) {
    let history = History::begin(cluster.addrs(), 4);
    for to in 0..3 {
        history.wait_for_more(50).await;
        cluster.move_leader(to).await;
    }
    for kind in [2, 0] {
        // Down for longer than the log keeps entries.
        let led = if kind == 0 { 2 } else { 0 };
        cluster.move_leader(led).await;
        cluster.members[kind].kill();
        history.wait_for_more(400).await;
        cluster.members[kind].revive().await;
        history.wait_for_more(50).await;
    }
    history.check(cluster.addr(1)).await;
    cluster.wait_until_equal().await;
}

/// Each of three members leads, is killed while clients write, and returns to receive a snapshot.
pub(crate) async fn each_in_turn(dir: &Path, plan: Vec<Launch>) -> Cluster {
    let mut cluster = Cluster::launch(dir, plan).await;
    let history = History::begin(cluster.addrs(), 4);
    for kind in 0..3 {
        cluster.move_leader(kind).await;
        history.wait_for_more(50).await;
        cluster.members[kind].kill();
        // More entries than the log keeps.
        history.wait_for_more(400).await;
        cluster.members[kind].revive().await;
        history.wait_for_more(50).await;
    }
    history.check(cluster.addr(2)).await;
    cluster.wait_until_equal().await;
    cluster
}

#[cfg(feature = "glommio")]
#[test]
fn one_of_etcds_and_ours_on_either_runtime_lead_lag_and_die_in_turn() {
    if let Err(failure) = keel_runtime_glommio::probe() {
        cannot_run(failure);
    }
    with_peers(async |peers| {
        let dir = temp_dir();
        let binaries = [peers.etcd.clone(), ours(), ours()];
        let mut plan = Cluster::plan(dir.path(), &binaries, &SMALL);
        plan[1].add_flags(&["--runtime=tokio"]);
        plan[2].add_flags(&["--runtime=glommio"]);
        each_in_turn(dir.path(), plan).await;
    });
}

#[test]
fn a_large_state_of_etcds_is_taken_in_piece_by_piece() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let binaries = [peers.etcd.clone(), peers.etcd.clone(), ours()];
        let mut cluster = cluster(dir.path(), &binaries).await;
        cluster.move_leader(0).await;
        large_state::write(&mut cluster).await;
        let (most, _) = large_state::receive(&mut cluster).await;
        eprintln!(
            "{} MB of values, {} MB of memory",
            large_state::BYTES / 1_000_000,
            most / 1_000_000
        );
        assert!(most < large_state::BYTES / 3, "{most} bytes were held");
    });
}

#[test]
fn one_kind_takes_the_others_place_and_gives_it_back_while_clients_write() {
    with_peers(async |peers| {
        // The errors when etcd members replace etcd members are the measure.
        let known = replace(&peers.etcd, std::slice::from_ref(&peers.etcd)).await;
        eprintln!("etcd by etcd: {known:?}");

        let refusals = replace(&peers.etcd, &[ours(), peers.etcd.clone()]).await;
        eprintln!("etcd by ours, and ours by etcd: {refusals:?}");
        // A client of a member that stops may lose its connection, and with etcd it usually does.
        let is_known = |refusal: &str| {
            known.contains_key(refusal) || LEADERLESS.contains(&refusal) || refusal == LOST
        };
        let beyond: Vec<&String> = refusals.keys().filter(|refusal| !is_known(refusal)).collect();
        assert!(beyond.is_empty(), "etcds do not tell clients this: {beyond:?}");
    });
}

/// Replaces three members by three of another program, one by one, and those by the next three;
/// returns the errors that clients got meanwhile.
async fn replace(from: &Path, by: &[PathBuf]) -> Refusals {
    let dir = temp_dir();
    let mut cluster = cluster(dir.path(), &vec![from.to_path_buf(); 3]).await;
    let history = History::begin(cluster.addrs(), 4);
    let beside = Beside::begin(cluster.addrs()).await;
    let probe = RefusalProbe::begin(cluster.addrs());
    history.wait_for_more(300).await;
    for next in by {
        for nth in 0..3 {
            history.let_pass(CONNECTED).await;
            let first = if nth == 1 { JoinAs::Voter } else { JoinAs::Learner };
            cluster.add_member(next, first).await;
            cluster.equal_meanwhile().await;
            let rest: Vec<String> = cluster.addrs().split_off(1);
            history.move_to(rest.clone());
            beside.move_to(rest.clone());
            probe.move_to(rest);
            history.let_pass(CONNECTED).await;
            cluster.remove_first_member().await;
            history.wait_for_more(50).await;
            cluster.equal_meanwhile().await;
        }
        assert_eq!(cluster.members.len(), 3);
        cluster.move_leader(2).await;
    }
    beside.finish().await;
    let refusals = probe.finish();
    history.check(cluster.addr(0)).await;
    cluster.wait_until_equal().await;
    refusals
}

#[test]
fn a_member_of_ours_takes_its_lost_state_from_etcds() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let binaries = [peers.etcd.clone(), peers.etcd.clone(), ours()];
        let mut cluster = cluster(dir.path(), &binaries).await;
        cluster.move_leader(0).await;
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(300).await;
        let before = cluster.members[2].id().await;
        cluster.members[2].lose_data();
        history.wait_for_more(300).await;
        cluster.members[2].launch.add_flags(&["--self-repair"]);
        cluster.members[2].revive().await;
        assert_ne!(cluster.members[2].id().await, before, "it is a new member");
        history.wait_for_more(100).await;
        // It counts again: the leader that sent it the snapshot is killed.
        cluster.move_leader(2).await;
        cluster.members[0].kill();
        history.wait_for_more(100).await;
        cluster.members[0].revive().await;
        history.check(cluster.addr(2)).await;
        cluster.wait_until_equal().await;
        sort_stored_voters(&cluster).await;
        wait_for_equal_states(&cluster).await;
    });
}

#[test]
fn a_repair_beside_etcds_with_passwords_needs_no_user() {
    with_peers(async |peers| {
        let dir = temp_dir();
        let binaries = [peers.etcd.clone(), peers.etcd.clone(), ours()];
        let mut cluster = cluster(dir.path(), &binaries).await;
        for command in
            [&["put", "k", "kept"][..], &["user", "add", "root:secret"], &["auth", "enable"]]
        {
            cluster.members[0].ctl().ok(command);
        }
        let lost = &mut cluster.members[2];
        lost.lose_data();
        lost.launch.add_flags(&["--self-repair"]);
        lost.revive().await;
        assert_contains(&lost.ctl().ok(&["--user=root:secret", "get", "k"]), "kept");
    });
}

/// An etcd that replays a membership change at its start stores the voters in a random order, which `Hash` covers.
/// The next change sorts them again, even this one, which gives a member the URL that it has.
async fn sort_stored_voters(cluster: &Cluster) {
    let member = &cluster.members[1];
    let (id, peer_ur_ls) = (member.id().await, vec![member.launch.peer_url()]);
    ask(member.endpoint(), &pb::MemberUpdateRequest { id, peer_ur_ls }).await;
}

/// Compares the whole state, not the keys alone. Members apply the last entry at different times.
async fn wait_for_equal_states(cluster: &Cluster) {
    until("all members have the same state", async || {
        let mut hashes = Vec::new();
        for addr in cluster.addrs() {
            hashes.push(ask(&addr, &pb::HashRequest {}).await.hash);
        }
        such_that(hashes, |all| all.iter().all(|hash| *hash == all[0]))
    })
    .await;
}

#[test]
fn members_of_ours_that_may_repair_themselves_found_a_cluster_with_etcds() {
    with_peers(async |peers| {
        for second in [peers.etcd.clone(), ours()] {
            let dir = temp_dir();
            let binaries = [peers.etcd.clone(), second, ours()];
            let mut plan = Cluster::plan(dir.path(), &binaries, &[]);
            for launch in plan.iter_mut().filter(|launch| launch.binary == ours()) {
                launch.add_flags(&["--self-repair"]);
            }
            let cluster = Cluster::launch(dir.path(), plan).await;
            cluster.wait_until_equal().await;
        }
    });
}
