//! A member whose disk is damaged takes its state from the others, if a flag allows it.

use keel_load::cluster::set_initial_cluster;
use keel_testing::autopilot::Places;
use keel_testing::calls::{DURING_ELECTION, ask, get_request, put, put_despite};
use keel_testing::cluster::{Cluster, mix_runtimes, with_cluster};
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::history::History;
use keel_testing::server::{Launch, Server};
use keel_testing::wait::until;
use keel_testing::{assert_contains, block_on, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

const EXTRA: [&str; 2] = ["--snapshot-count=100", "--snapshot-catchup-entries=50"];

/// The files of one kind, the oldest first.
fn files_of(member: &Server, home: &str, end: &str) -> Vec<PathBuf> {
    let mut found = files::list(&member.data_dir().join("member").join(home));
    found.retain(|path| path.to_string_lossy().ends_with(end));
    found
}

/// Flips a bit in each page of a file, up to its last byte in use.
fn damage(path: &Path) {
    let mut bytes = files::read(path);
    let used = bytes.iter().rposition(|byte| *byte != 0).expect("there is something in it");
    for at in (200..used).step_by(4096) {
        bytes[at] ^= 1;
    }
    files::write(path, bytes);
}

/// Damages the last member's disk while clients write, checks that it stops with a line that says
/// what to do, and does that.
async fn breaks_and_comes_back(cluster: &mut Cluster, harm: impl FnOnce(&Server)) {
    let mut member = cluster.members.pop().expect("three members");
    let history = History::begin(cluster.addrs(), 4);
    history.wait_for_more(300).await;
    let has_checkpoint = async || !files_of(&member, "state", ".state").is_empty();
    until("the member writes a checkpoint", has_checkpoint).await;
    // A further checkpoint, so that the manifest names the first one.
    history.wait_for_more(300).await;
    let before = member.id().await;
    member.kill();
    harm(&member);
    let error = member.respawn().refusal().await;
    assert_contains(&error, "--self-repair");
    member.launch.add_flags(&["--self-repair"]);
    member.revive().await;
    assert_ne!(member.id().await, before, "it is a new member");
    let home = member.data_dir();
    assert!(!home.join("repair-unfinished").exists());
    cluster.members.push(member);
    history.check(cluster.addr(0)).await;
    cluster.wait_until_equal().await;
    // It votes again: it has a majority with one of the others.
    let mut other = cluster.members.remove(0);
    other.kill();
    cluster.ready().await;
    other.revive().await;
    cluster.members.insert(0, other);
    cluster.wait_until_equal().await;
}

#[test]
fn a_member_whose_log_is_damaged_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            let logs = files_of(member, "log", ".segment");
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
            let files = files_of(member, "state", ".state");
            damage(files.first().expect("a checkpoint"));
        })
        .await;
    });
}

#[test]
fn a_member_whose_log_is_gone_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            for log in files_of(member, "log", ".segment") {
                files::remove_file(log);
            }
            assert_ne!(files_of(member, "state", ".state"), [] as [PathBuf; 0], "a checkpoint");
        })
        .await;
    });
}

#[test]
fn a_member_whose_disk_is_gone_takes_the_others_state() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            files::remove_dir_all(member.data_dir());
        })
        .await;
    });
}

#[test]
fn a_repair_that_was_cut_short_is_not_taken_for_a_whole_member() {
    with_cluster(3, &EXTRA, async |cluster| {
        breaks_and_comes_back(cluster, |member| {
            let data = member.data_dir();
            files::write(data.join("repair-unfinished"), "");
        })
        .await;
    });
}

#[test]
fn damaged_files_give_way_to_writes_unless_the_cluster_was_restored() {
    const EARLY: &str = "before the backup";
    let (deleted, kept) = ("deleted a quarantined copy", "move member.damaged-N");
    // If all three are restored, the last serves from a spare volume before its old one returns.
    for (restored, line) in [(0, deleted), (2, kept), (3, kept)] {
        let dir = temp_dir();
        let mut plan = Cluster::plan(dir.path(), &vec![ours(); 3], &["--log-level=warn"]);
        let disk = small_disk(&plan[2].data_dir(), 400 << 20);
        plan[2].under = disk.enter();
        block_on(async {
            let mut cluster = Cluster::launch(dir.path(), plan).await;
            let backup = dir.path().join("backup").display().to_string();
            put(cluster.addr(2), "early", EARLY).await;
            cluster.members[0].ctl().ok(&["snapshot", "save", &backup]);
            for _ in 0..50 {
                put(cluster.addr(2), "late", &"v".repeat(5000)).await;
            }
            cluster.members.iter_mut().for_each(Server::kill);
            let data = disk.path_from_outside();
            damage_value(&data, EARLY);
            restore(&cluster, restored, &backup);
            if restored == 3 {
                let volume = std::mem::take(&mut cluster.members[2].launch.under);
                start_all(&mut cluster).await;
                put(cluster.addr(2), "restored", "").await;
                cluster.members.iter_mut().for_each(Server::kill);
                cluster.members[2].launch.under = volume;
            }
            cluster.members[2].launch.add_flags(&["--self-repair"]);
            start_all(&mut cluster).await;
            assert!(data.join("member.damaged-1").exists());
            files::fill_disk(&data.join("filler"));
            cluster.members[2].wait_for_log(line).await;
            assert_eq!(data.join("member.damaged-1").exists(), line == kept);
        });
    }
}

/// The proof would let the older copy be deleted, although it may have writes that the cluster lacks.
#[test]
fn a_repair_proves_nothing_about_an_older_copy_if_the_damaged_files_are_gone() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.start_all().await;
        places.etcdctl(&[2]).ok("put k before");
        for nth in 0..3 {
            places.stop(nth).await;
        }
        let (own, older) = (places.data(2).join("member"), places.data(2).join("member.damaged-1"));
        fs::create_dir(&older).unwrap();
        files::write(older.join("unique"), "writes");
        let mut states = files::list(&own.join("state"));
        states.retain(|path| path.extension().is_some_and(|it| it == "state"));
        states.iter().for_each(|path| damage(path));

        places.start(2);
        places.waits_for(2, "this member cannot start").await;
        files::remove_dir_all(own);
        (0..2).for_each(|nth| places.start(nth));
        let joins = || places.log(2).contains("joining the cluster with an empty log");
        places.until("the member joins", joins).await;
        assert_eq!(files::list(&older), [older.join("unique")], "the copy has got no label");
    });
}

#[test]
fn damaged_files_give_way_to_the_next_repair_on_a_full_disk() {
    const EARLY: &str = "the first write";
    let dir = temp_dir();
    let mut plan = Cluster::plan(dir.path(), &vec![ours(); 3], &["--self-repair"]);
    let disk = small_disk(&plan[2].data_dir(), 400 << 20);
    plan[2].under = disk.enter();
    block_on(async {
        let mut cluster = Cluster::launch(dir.path(), plan).await;
        put(cluster.addr(2), "early", EARLY).await;
        for _ in 0..50 {
            put(cluster.addr(2), "late", &"v".repeat(5000)).await;
        }
        let data = disk.path_from_outside();
        cluster.members[2].kill();
        damage_value(&data, EARLY);
        cluster.members[2].respawn();
        cluster.ready().await;

        // The files of so small a store would not free the reserve.
        let padding = data.join("member.damaged-1/padding");
        files::write(&padding, vec![1; 64 << 20]);
        cluster.members[2].kill();
        files::list(&data.join("member/log")).into_iter().for_each(files::remove_file);
        files::fill_disk(&data.join("filler"));
        cluster.members[2].respawn();
        cluster.ready().await;
        put_despite(DURING_ELECTION, cluster.addr(2), "repaired", "").await;
        assert!(!padding.exists());
    });
}

/// Flips a bit of a value in the first segment of the log.
fn damage_value(data_dir: &Path, value: &str) {
    let segment = &files::list(&data_dir.join("member/log"))[0];
    let mut bytes = files::read(segment);
    let at = bytes.windows(value.len()).position(|it| it == value.as_bytes());
    bytes[at.expect("the first segment has it")] ^= 1;
    files::write(segment, bytes);
}

async fn start_all(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        member.respawn();
    }
    cluster.ready().await;
}

/// Restores so many members, which keep their ids.
fn restore(cluster: &Cluster, count: usize, backup: &str) {
    let entry = |it: &Server| format!("{}={}", it.launch.name, it.launch.peer_url());
    let initial = Vec::from_iter(cluster.members.iter().map(entry)).join(",");
    for member in &cluster.members[..count] {
        // The directory stays, since a volume may be mounted on it.
        for path in files::list(&member.data_dir()) {
            if path.is_dir() { files::remove_dir_all(path) } else { files::remove_file(path) }
        }
        let (name, url) = (&member.launch.name, member.launch.peer_url());
        member.utl().ok(&format!(
            "snapshot restore {backup} --data-dir=data --name={name} --initial-cluster={initial} \
             --initial-advertise-peer-urls={url}"
        ));
    }
}

#[test]
fn a_repair_needs_only_a_quorum_and_the_old_files_have_no_vote_afterwards() {
    with_cluster(5, &EXTRA, async |cluster| {
        let mut silent = cluster.members.pop().expect("five members");
        let mut lost = cluster.members.pop().expect("four members");
        silent.kill();
        lost.kill();
        let old = Launch { dir: lost.launch.dir.join("old"), ..lost.launch.clone() };
        files::copy_dir(&lost.data_dir(), &old.data_dir());
        files::remove_dir_all(lost.data_dir());
        lost.launch.add_flags(&["--self-repair"]);
        lost.revive().await;
        lost.kill();
        let mut returned = Server::spawn(old.with_flags(&["--self-repair"]));
        until("the old machine ends", async || returned.has_ended()).await;
        assert_contains(&returned.log(), "removed");
        silent.revive().await;
        lost.revive().await;
        cluster.members.extend([lost, silent]);
        cluster.wait_until_equal().await;
    });
}

/// As on kubeadm's first node, whose flags name no other member. With auth on, no client would get a snapshot.
#[test]
fn one_peer_url_is_enough_and_no_clients_rights_are_needed() {
    with_cluster(3, &EXTRA, async |cluster| {
        let (addr, root) = (cluster.addrs()[0].clone(), || String::from("root"));
        let user = pb::AuthUserAddRequest { name: root(), password: root(), ..Default::default() };
        ask(&addr, &user).await;
        let grant = pb::AuthUserGrantRoleRequest { user: root(), role: root() };
        ask(&addr, &grant).await;
        ask(&addr, &pb::AuthEnableRequest {}).await;
        let mut lost = cluster.members.pop().expect("three members");
        lost.kill();
        let mut launch = lost.launch.clone();
        files::remove_dir_all(launch.data_dir());
        launch.cluster = format!("{}={}", launch.name, launch.peer_url());
        let from = format!("--self-repair-from={}", cluster.members[1].launch.peer_url());
        launch.extra.extend([String::from("--self-repair"), from]);
        let repaired = Server::launch(launch).await;
        let login = pb::AuthenticateRequest { name: root(), password: root() };
        let known = ask(repaired.endpoint(), &login).await;
        assert!(!known.token.is_empty(), "it has the users");
    });
}

/// etcd and earlier releases answer so while they wait for their log. The member that is asked first must not hide
/// what the other one knows.
#[test]
fn an_empty_member_list_does_not_pass_a_wiped_member_for_a_new_one() {
    with_cluster(3, &[], async |cluster| {
        cluster.members.sort_by_key(|member| member.launch.peer_url());
        let [blank, _, wiped] = &mut cluster.members[..] else { panic!("three members") };
        blank.kill();
        wiped.lose_data();
        let port = TcpListener::bind(blank.peer()).expect("the port is free");
        let peer = std::thread::spawn(move || {
            for mut socket in port.incoming().map_while(Result::ok) {
                let lines = BufReader::new(&socket).lines().map_while(Result::ok);
                let head: String = lines.take_while(|line| !line.is_empty()).collect();
                if head.starts_with("GET /members") {
                    let headers = "X-Etcd-Cluster-Id: 7\r\nContent-Length: 2";
                    return write!(socket, "HTTP/1.1 200 OK\r\n{headers}\r\n\r\n[]").is_ok();
                }
            }
            false
        });
        assert_contains(&wiped.respawn().refusal().await, "has already been bootstrapped");
        until("the empty list was sent", async || peer.is_finished()).await;
        assert!(peer.join().expect("it does not panic"));
    });
}

const REPAIRING: [&str; 2] = ["--self-repair", "--log-level=warn"];
/// The line of a member that does not know yet whether it is new.
const WAITS: &str = "waiting for all other members";

/// With the member that lags, it would be a majority that lacks the write.
#[test]
fn a_member_without_its_directory_founds_no_cluster_with_one_that_lags() {
    with_cluster(3, &REPAIRING, async |cluster| {
        let [holder, lost, lagging] = &mut cluster.members[..] else { panic!("three members") };
        lagging.kill();
        put_despite(DURING_ELECTION, holder.endpoint(), "acknowledged", "yes").await;
        holder.kill();
        lost.lose_data();
        lost.respawn();
        lost.wait_for_log(WAITS).await;
        lagging.respawn();
        lost.wait_for_log("the other members cannot send their state yet").await;
        lost.wait_for_log("etcdutl snapshot salvage").await;
        holder.revive().await;
        lost.ready().await;
        let range = get_request("acknowledged");
        let found = ask(lost.endpoint(), &range).await;
        assert_eq!(found.count, 1);
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_new_cluster_comes_up_although_its_members_start_apart_and_are_killed_meanwhile() {
    block_on(async {
        let dir = temp_dir();
        let mut plan = Cluster::plan(dir.path(), &vec![ours(); 3], &REPAIRING);
        mix_runtimes(plan.iter_mut());
        set_initial_cluster(&mut plan);
        let mut members: Vec<Server> = Vec::new();
        for launch in plan {
            if let Some(earlier) = members.last_mut() {
                earlier.wait_for_log(WAITS).await;
                earlier.kill();
                earlier.respawn();
            }
            members.push(Server::spawn(launch));
        }
        for member in &mut members {
            member.ready().await;
        }
    });
}
