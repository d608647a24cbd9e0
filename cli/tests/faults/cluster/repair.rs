//! A member whose disk is damaged takes its state from the others, if a flag allows it.

use crate::with_cluster;
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, call, put_request, retry, wait_until_equal};
use keel_testing::history::History;
use keel_testing::members::{member_id, mix_runtimes};
use keel_testing::{block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const EXTRA: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

/// The files of one kind, the oldest first.
fn files(member: &Server, home: &str, end: &str) -> Vec<PathBuf> {
    let home = member.launched().dir.join("data/member").join(home);
    let found = fs::read_dir(home).expect("a member has such files");
    let found = found.map(|entry| entry.expect("it can be listed").path());
    let mut found: Vec<PathBuf> =
        found.filter(|path| path.to_string_lossy().ends_with(end)).collect();
    found.sort();
    found
}

/// Flips a bit in each page of a file, up to its last byte in use.
fn damage(path: &Path) {
    let mut bytes = fs::read(path).expect("it can be read");
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("there is something in it");
    for at in (200..used).step_by(4096) {
        bytes[at] ^= 1;
    }
    fs::write(path, bytes).expect("it can be written");
}

async fn is_silent(addr: &str) -> bool {
    let status = pb::StatusRequest {};
    call::<pb::StatusResponse>(addr, "/etcdserverpb.Maintenance/Status", &status).await.is_err()
}

/// Damages the last member's disk while clients write, checks that it stops with a line that says
/// what to do, and does that.
async fn breaks_and_comes_back(cluster: &mut Cluster, harm: impl FnOnce(&Server)) {
    let mut member = cluster.members.pop().expect("three members");
    let history = History::begin(cluster.addrs(), 4);
    history.wait_for_more(300).await;
    let begun = Instant::now();
    while files(&member, "state", ".state").is_empty() {
        assert!(begun.elapsed() < TIMEOUT, "it writes no checkpoint");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // A further checkpoint, so that the manifest names the first one.
    history.wait_for_more(300).await;
    let before = member_id(&member).await;
    member.kill().expect("it lives");
    harm(&member);
    let error = member.revive().await.expect_err("its disk lies").to_string();
    assert!(error.contains("--self-repair"), "{error}");
    let mut launch = member.launched().clone();
    launch.extra.push(String::from("--self-repair"));
    drop(member);
    let mut member = Server::launch(launch).expect("it can be started");
    member.ready().await.expect("it takes the others' state");
    assert_eq!(member_id(&member).await, before, "it is the same member");
    let home = member.launched().dir.join("data");
    assert!(!home.join("repair-unfinished").exists());
    cluster.members.push(member);
    let addr = cluster.addrs()[0].clone();
    history.check(&addr).await;
    wait_until_equal(cluster).await;
    // It votes again: it has a majority with one of the others.
    let mut other = cluster.members.remove(0);
    other.kill().expect("it lives");
    for member in &mut cluster.members {
        member.ready().await.expect("two of three are enough");
    }
    other.revive().await.expect("it comes back");
    cluster.members.insert(0, other);
    wait_until_equal(cluster).await;
}

#[test]
fn a_member_whose_log_is_damaged_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            let logs = files(member, "log", ".segment");
            // The newest file is a spare, which is still empty.
            let written =
                |log: &&PathBuf| fs::read(log).is_ok_and(|log| log.iter().any(|b| *b != 0));
            damage(logs.iter().rfind(written).expect("a log"));
        })
        .await;
    });
}

#[test]
fn a_member_whose_state_is_damaged_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            let files = files(member, "state", ".state");
            damage(files.first().expect("a checkpoint"));
        })
        .await;
    });
}

#[test]
fn a_member_whose_log_is_gone_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            for log in files(member, "log", ".segment") {
                fs::remove_file(log).expect("it is there");
            }
            assert_ne!(files(member, "state", ".state"), [] as [PathBuf; 0], "a checkpoint");
        })
        .await;
    });
}

#[test]
fn a_member_whose_disk_is_gone_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            fs::remove_dir_all(member.launched().dir.join("data")).expect("it has data");
        })
        .await;
    });
}

#[test]
fn a_repair_that_was_cut_short_is_not_taken_for_a_whole_member() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            let data = member.launched().dir.join("data");
            fs::write(data.join("repair-unfinished"), "").expect("there is room");
        })
        .await;
    });
}

#[test]
fn a_repair_waits_until_every_other_voter_has_named_its_term() {
    with_cluster(5, &EXTRA, async |cluster| {
        let mut silent = cluster.members.pop().expect("five members");
        let mut lost = cluster.members.pop().expect("four members");
        silent.kill().expect("it lives");
        lost.kill().expect("it lives");
        fs::remove_dir_all(lost.launched().dir.join("data")).expect("it has data");
        let mut launch = lost.launched().clone();
        launch.extra.push(String::from("--self-repair"));
        drop(lost);
        let mut lost = Server::launch(launch).expect("it can be started");
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert!(!lost.has_ended().expect("it can be asked"), "{}", lost.last_words());
        assert!(is_silent(&lost.addr).await, "it serves, and one voter was not asked");
        silent.revive().await.expect("it comes back");
        lost.ready().await.expect("now it can");
        cluster.members.extend([lost, silent]);
        wait_until_equal(cluster).await;
    });
}

/// As on kubeadm's first node, whose flags name no other member. With auth on, no client would get a snapshot.
#[test]
fn one_peer_url_is_enough_and_no_clients_rights_are_needed() {
    with_cluster(3, &EXTRA, async |cluster| {
        let (addr, root) = (cluster.addrs()[0].clone(), || String::from("root"));
        let user = pb::AuthUserAddRequest { name: root(), password: root(), ..Default::default() };
        let _: pb::AuthUserAddResponse = retry(&addr, "/etcdserverpb.Auth/UserAdd", &user).await;
        let grant = pb::AuthUserGrantRoleRequest { user: root(), role: root() };
        let _: pb::AuthUserGrantRoleResponse =
            retry(&addr, "/etcdserverpb.Auth/UserGrantRole", &grant).await;
        let _: pb::AuthEnableResponse =
            retry(&addr, "/etcdserverpb.Auth/AuthEnable", &pb::AuthEnableRequest {}).await;
        let mut lost = cluster.members.pop().expect("three members");
        lost.kill().expect("it lives");
        let mut launch = lost.launched().clone();
        fs::remove_dir_all(launch.dir.join("data")).expect("it has data");
        launch.cluster = format!("{}={}", launch.name, launch.peer_url());
        let from = format!("--self-repair-from={}", cluster.members[1].launched().peer_url());
        launch.extra.extend([String::from("--self-repair"), from]);
        let mut repaired = Server::launch(launch).expect("it can be started");
        repaired.ready().await.expect("it takes the others' state");
        let login = pb::AuthenticateRequest { name: root(), password: root() };
        let known: pb::AuthenticateResponse =
            retry(&repaired.addr, "/etcdserverpb.Auth/Authenticate", &login).await;
        assert!(!known.token.is_empty(), "it has the users");
    });
}

const REPAIRING: [&str; 2] = ["--self-repair", "--log-level=warn"];
/// The line of a member that does not know yet whether it is new.
const WAITS: &str = "waiting for all other members";

async fn wait_for_line(member: &Server, line: &str) {
    let begun = Instant::now();
    while !member.last_words().contains(line) {
        assert!(begun.elapsed() < TIMEOUT, "no {line:?}: {}", member.last_words());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// With the member that lags, it would be a majority that lacks the write.
#[test]
fn a_member_without_its_directory_founds_no_cluster_with_one_that_lags() {
    with_cluster(3, &REPAIRING, async |cluster| {
        let [holder, lost, lagging] = &mut cluster.members[..] else { panic!("three members") };
        lagging.kill().expect("it lives");
        let put = put_request("acknowledged", "yes");
        let _: pb::PutResponse = retry(&holder.addr, "/etcdserverpb.KV/Put", &put).await;
        holder.kill().expect("it lives");
        lost.kill().expect("it lives");
        fs::remove_dir_all(lost.launched().dir.join("data")).expect("it has data");
        lost.relaunch().expect("it can be started");
        wait_for_line(lost, WAITS).await;
        lagging.relaunch().expect("it can be started");
        wait_for_line(lost, "the other members cannot send their state yet").await;
        wait_for_line(lost, "etcdutl snapshot salvage").await;
        holder.revive().await.expect("it has a majority with the one that lags");
        lost.ready().await.expect("it takes their state");
        let range = pb::RangeRequest { key: "acknowledged".into(), ..Default::default() };
        let found: pb::RangeResponse = retry(&lost.addr, "/etcdserverpb.KV/Range", &range).await;
        assert_eq!(found.count, 1);
        wait_until_equal(cluster).await;
    });
}

#[test]
fn a_new_cluster_comes_up_although_its_members_start_apart_and_are_killed_meanwhile() {
    block_on(async {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let flags = REPAIRING.map(String::from);
        let mut plan = Cluster::plan(dir.path(), &vec![ours(); 3], None, &flags).expect("ports");
        mix_runtimes(plan.iter_mut());
        let all: Vec<_> = plan.iter().map(|it| format!("{}={}", it.name, it.peer_url())).collect();
        let mut members: Vec<Server> = Vec::new();
        for launch in plan {
            if let Some(earlier) = members.last_mut() {
                wait_for_line(earlier, WAITS).await;
                earlier.kill().expect("it waits");
                earlier.relaunch().expect("it can be started");
            }
            fs::create_dir(&launch.dir).expect("there is room");
            let launch = Launch { cluster: all.join(","), ..launch };
            members.push(Server::launch(launch).expect("it can be started"));
        }
        for member in &mut members {
            member.ready().await.expect("all have answered");
        }
    });
}
