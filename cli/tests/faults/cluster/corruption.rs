//! A member whose state is intact, but differs from the others'.

use bytes::Bytes;
use keel_core::storage::disk::Lane;
use keel_core::storage::planner::FileOptions;
use keel_core::store::mvcc::Store;
use keel_core::{HardState, Mark, NodeId, Planner, Restored, Term, Write};
use keel_host::disk::CommitMethod;
use keel_host::storage::Storage;
use keel_storage::DataDir;
use keel_storage::disk::MapDisk;
use keel_testing::calls::{UNTIL_CONNECTED, UNTIL_LISTENING, ask, put, put_request, retry, status};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::open_calls::channel;
use keel_testing::server::{Launch, Server};
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, files};
use keel_wire::files::MemorySpill;
use keel_wire::files::bbolt::Trailer;
use keel_wire::files::restore::snapshot;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const TRUTH: &[u8] = b"what everybody wrote";
const LIE: &[u8] = b"what nobody ever did";

/// A member's state as a snapshot.
async fn snapshot_of(addr: &str) -> Vec<u8> {
    let mut client = MaintenanceClient::new(channel(addr).await);
    let pieces = client.snapshot(pb::SnapshotRequest {}).await.expect("a stream");
    let (mut pieces, mut file) = (pieces.into_inner(), Vec::new());
    while let Some(piece) = pieces.message().await.expect("it comes whole") {
        file.extend_from_slice(&piece.blob);
    }
    file
}

/// The same snapshot with another value in it, and a matching hash.
fn tampered(mut file: Vec<u8>) -> Vec<u8> {
    file.truncate(file.len() - 32);
    let at = file.windows(TRUTH.len()).position(|bytes| bytes == TRUTH).expect("it is in there");
    file[at..at + LIE.len()].copy_from_slice(LIE);
    let mut trailer = Trailer::new();
    trailer.update(&file);
    file.extend_from_slice(&trailer.finish());
    file
}

async fn read(cluster: u64, file: &[u8]) -> Restored {
    snapshot(cluster, file, &mut MemorySpill::default()).await.expect("a sound snapshot")
}

/// Writes a data directory with a given state.
async fn write(dir: &Path, me: NodeId, term: u64, state: Restored) {
    let cluster = state.cluster.id;
    let hard = HardState { term: Term(term).max(state.term), vote: me, commit: state.index };
    let write = Write { hard: Some(hard), ..Write::default() };
    let mut disk =
        MapDisk::open(DataDir::lock(dir).expect("nobody has it"), CommitMethod::default())
            .expect("a directory");
    let mut planner = Planner::create(FileOptions { cluster, node: me, ..FileOptions::default() });
    planner.persist(Mark(1), write);
    planner.store(Mark(1), Arc::new(state.checkpoint()));
    let mut plans = 0;
    loop {
        for lane in [Lane::Log, Lane::Bulk] {
            while let Some(plan) = planner.poll(lane) {
                disk.submit(plan);
                plans += 1;
            }
        }
        if plans == 0 {
            return;
        }
        let end = disk.done().await;
        end.result.expect("the disk works");
        planner.done(end.plan);
        plans -= 1;
    }
}

async fn alarms(addr: &str) -> Vec<pb::AlarmMember> {
    ask(addr, &pb::AlarmRequest::default()).await.alarms
}

/// The alarms, once there are any.
async fn raised(addr: &str) -> Vec<pb::AlarmMember> {
    until("an alarm is raised", async || such_that(alarms(addr).await, |all| !all.is_empty())).await
}

/// Stops the last member and gives it a state that differs from the others'. Returns how to start
/// it, and its id.
async fn make_liar(cluster: &mut Cluster) -> (Launch, NodeId) {
    make_different(cluster, tampered, |_| {}).await
}

/// The same with any change of its snapshot, and then of the state in that.
async fn make_different(
    cluster: &mut Cluster,
    change_file: fn(Vec<u8>) -> Vec<u8>,
    change_state: fn(&mut Restored),
) -> (Launch, NodeId) {
    let leader = cluster.addrs()[0].clone();
    put(&leader, "/key", &String::from_utf8_lossy(TRUTH)).await;
    cluster.wait_until_equal().await;
    let mut liar = cluster.members.pop().expect("three members");
    let status = status(liar.endpoint()).await;
    let header = status.header.expect("a response has a header");
    let file = change_file(snapshot_of(&leader).await);
    liar.kill();
    let launch = liar.launch.clone();
    let data = launch.data_dir();
    files::remove_dir_all(&data);
    let me = NodeId(header.member_id);
    let mut state = read(header.cluster_id, &file).await;
    change_state(&mut state);
    write(&data, me, status.raft_term, state).await;
    (launch, me)
}

/// The key's value at one member, whatever the others have.
async fn value_at(addr: &str) -> Option<Bytes> {
    let range =
        pb::RangeRequest { key: Bytes::from("/key"), serializable: true, ..Default::default() };
    let found = retry(addr, &range, UNTIL_LISTENING).await;
    found.kvs.first().map(|kv| kv.value.clone())
}

/// Starts a member that must not serve; returns its error line.
async fn refusal(launch: &Launch) -> String {
    let mut server = Server::spawn(launch.clone());
    let error = server.refusal().await;
    let lines =
        error.lines().filter(|line| line.starts_with("etcd: found data inconsistency with peers"));
    let lines: Vec<&str> = lines.collect();
    assert_eq!(lines.len(), 1, "{error}");
    lines[0].to_owned()
}

#[test]
fn a_member_that_holds_something_else_is_found_and_repairs_itself() {
    with_cluster(3, &["--corrupt-check-time=1s"], async |cluster| {
        let (mut launch, me) = make_liar(cluster).await;
        let leader = cluster.addrs()[0].clone();
        let mut liar = Server::spawn(launch.clone());
        // The difference may be found before the member is healthy, so the test does not wait for
        // that.
        assert_eq!(value_at(liar.endpoint()).await.as_deref(), Some(LIE), "it serves what it has");
        let raised = raised(&leader).await;
        assert_eq!(raised.len(), 1, "{raised:?}");
        let corrupt = pb::AlarmType::Corrupt.into();
        assert_eq!((raised[0].member_id, raised[0].alarm), (me.0, corrupt), "{raised:?}");
        cluster.wait_for_log("restart that member with --self-repair").await;
        let put = put_request("/more", "v");
        let refused = KvClient::new(channel(&leader).await).put(put.clone()).await;
        let refused = refused.expect_err("writes are refused");
        assert_eq!(refused.message(), "etcdserver: corrupt cluster");

        // With the flag it takes the others' state, and the alarm ends with its old id.
        liar.kill();
        launch.add_flags(&["--self-repair"]);
        let honest = Server::spawn(launch);
        let is_repaired = async || value_at(honest.endpoint()).await.as_deref() == Some(TRUTH);
        until("the member has the others' value", is_repaired).await;
        ask(&leader, &put).await;
        cluster.members.push(honest);
        cluster.wait_until_equal().await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(alarms(&leader).await, [], "all agree now");
    });
}

#[test]
fn a_member_that_was_found_gives_nobody_its_state() {
    let gate = ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"];
    with_cluster(3, &gate, async |cluster| {
        let (launch, _) = make_liar(cluster).await;
        let liar = Server::spawn(launch);
        let leader = cluster.addrs()[0].clone();
        let (revision, physical) = (cluster.wait_until_equal().await, false);
        let request = pb::CompactionRequest { revision, physical };
        ask(&leader, &request).await;
        raised(&leader).await;
        // A state comes from the leader, and any election may choose the corrupt member.
        cluster.members.insert(0, liar);
        cluster.move_leader(0).await;
        let mut lost = cluster.members.pop().expect("three members");
        lost.lose_data();
        lost.launch.add_flags(&["--self-repair"]);
        // No member is healthy while the alarm is active.
        lost.respawn();
        assert_eq!(value_at(lost.endpoint()).await.as_deref(), Some(TRUTH));
    });
}

#[test]
fn a_member_that_finds_itself_wrong_at_its_start_does_not_serve_or_repairs_itself() {
    with_cluster(3, &[], async |cluster| {
        let (mut launch, me) = make_liar(cluster).await;
        launch.add_flags(&["--feature-gates=InitialCorruptCheck=true"]);
        let line = refusal(&launch).await;
        assert_contains(&line, "; start it with --self-repair to fetch its state");

        // If one of the others is down, it is unknown which of the remaining two is wrong.
        launch.add_flags(&["--self-repair"]);
        let mut silent = cluster.members.pop().expect("two members");
        silent.kill();
        let line = refusal(&launch).await;
        assert_contains(&line, "no majority agrees on a hash");
        assert!(!launch.dir.join("data/member.damaged-1").exists(), "it keeps what it has");

        silent.revive().await;
        let honest = Server::launch(launch).await;
        assert_eq!(value_at(honest.endpoint()).await.as_deref(), Some(TRUTH));
        assert_ne!(honest.id().await, me.0, "it is a new member");
        cluster.members.extend([silent, honest]);
        put(cluster.addr(2), "/more", "v").await;
        cluster.wait_until_equal().await;
    });
}

/// Released versions could leave a member that had refused the puts which the others applied.
#[test]
fn a_member_that_lacks_writes_finds_that_out_without_a_flag() {
    with_cluster(3, &[], async |cluster| {
        let lose_keys = |state: &mut Restored| state.store = Store::new();
        let (mut launch, me) = make_different(cluster, |file| file, lose_keys).await;
        let mut behind = Server::spawn(launch.clone());
        let raised = raised(cluster.addr(0)).await;
        let corrupt = pb::AlarmMember { member_id: me.0, alarm: pb::AlarmType::Corrupt.into() };
        assert_eq!(raised, [corrupt]);
        behind.wait_for_log("restart that member with --self-repair").await;
        behind.kill();
        launch.add_flags(&["--self-repair"]);
        let repaired = Server::spawn(launch);
        assert_eq!(value_at(repaired.endpoint()).await.as_deref(), Some(TRUTH));
    });
}

/// Released versions could leave a member that had refused a learner which the others took.
#[test]
fn a_member_that_lacks_a_member_says_so() {
    with_cluster(3, &["--strict-reconfig-check=false"], async |cluster| {
        let (peer_ur_ls, leader) =
            (vec![String::from("http://127.0.0.1:1")], cluster.addrs()[0].clone());
        let add = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
        retry(&leader, &add, UNTIL_CONNECTED).await;
        let lose_learner = |state: &mut Restored| {
            state.cluster.members.retain(|_, member| !member.learner);
            state.config.learners.clear();
        };
        let (launch, _) = make_different(cluster, |file| file, lose_learner).await;
        let other = Server::spawn(launch);
        other.wait_for_log("a peer has writes or members that this member lacks").await;
        assert_eq!(alarms(&leader).await, []);
    });
}
