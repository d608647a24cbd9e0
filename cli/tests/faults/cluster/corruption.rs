//! A member whose state is intact, but differs from the others'.

use crate::with_cluster;
use bytes::Bytes;
use keel_core::disk::Lane;
use keel_core::mvcc::Store;
use keel_core::node::{Named, Restored, repaired};
use keel_core::planner::FileOptions;
use keel_core::{Mark, NodeId, Planner, Term};
use keel_host::disk::CommitMethod;
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_storage::DataDir;
use keel_storage::disk::{Disk, MapDisk};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, retry, wait_until_equal};
use keel_testing::members::member_id;
use keel_wire::files::MemorySpill;
use keel_wire::files::bbolt::Trailer;
use keel_wire::files::restore::snapshot;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::maintenance_client::MaintenanceClient;
use std::cmp::Reverse;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};

const TRUTH: &[u8] = b"what everybody wrote";
const LIE: &[u8] = b"what nobody ever did";

async fn channel(addr: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{addr}")).expect("an address");
    endpoint.connect().await.expect("it can be reached")
}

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
    let mut named = Named::default();
    named.hear(Term(term));
    let (write, checkpoint) = repaired(me, state, &named).expect("a member");
    let mut disk =
        MapDisk::open(DataDir::lock(dir).expect("nobody has it"), CommitMethod::default())
            .expect("a directory");
    let mut planner = Planner::create(FileOptions { cluster, node: me, ..FileOptions::default() });
    planner.persist(Mark(1), write);
    planner.store(Mark(1), checkpoint);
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
    let request = pb::AlarmRequest::default();
    let all: pb::AlarmResponse = retry(addr, "/etcdserverpb.Maintenance/Alarm", &request).await;
    all.alarms
}

/// The alarms, once there are any.
async fn raised(addr: &str) -> Vec<pb::AlarmMember> {
    let begun = Instant::now();
    loop {
        let raised = alarms(addr).await;
        if !raised.is_empty() {
            return raised;
        }
        assert!(begun.elapsed() < TIMEOUT, "nobody finds it");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
    let put = put_request("/key", &String::from_utf8_lossy(TRUTH));
    let _: pb::PutResponse = retry(&leader, "/etcdserverpb.KV/Put", &put).await;
    wait_until_equal(cluster).await;
    let mut liar = cluster.members.pop().expect("three members");
    let status: pb::StatusResponse =
        retry(&liar.addr, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await;
    let header = status.header.expect("a header");
    let file = change_file(snapshot_of(&leader).await);
    liar.kill().expect("it lives");
    let launch = liar.launched().clone();
    let data = launch.dir.join("data");
    std::fs::remove_dir_all(&data).expect("it has data");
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
    let found: pb::RangeResponse = retry(addr, "/etcdserverpb.KV/Range", &range).await;
    found.kvs.first().map(|kv| kv.value.clone())
}

/// Starts a member that must not serve; returns its error line.
async fn refusal(launch: &Launch) -> String {
    let mut server = Server::launch(launch.clone()).expect("it can be started");
    let error = server.ready().await.expect_err("it must not serve").to_string();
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
        let mut liar = Server::launch(launch.clone()).expect("it can be started");
        // The difference may be found before the member is healthy, so the test does not wait for
        // that.
        assert_eq!(value_at(&liar.addr).await.as_deref(), Some(LIE), "it serves what it has");
        let raised = raised(&leader).await;
        assert_eq!(raised.len(), 1, "{raised:?}");
        let corrupt = pb::AlarmType::Corrupt.into();
        assert_eq!((raised[0].member_id, raised[0].alarm), (me.0, corrupt), "{raised:?}");
        let begun = Instant::now();
        let logs = || cluster.members.iter().map(Server::last_words).collect::<String>();
        while !logs().contains("restart that member with --self-repair") {
            assert!(begun.elapsed() < TIMEOUT, "nobody says what to do: {}", logs());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let put = put_request("/more", "v");
        let refused = KvClient::new(channel(&leader).await).put(put.clone()).await;
        let refused = refused.expect_err("writes are refused");
        assert_eq!(refused.message(), "etcdserver: corrupt cluster");

        // With the flag it takes the others' state; then the operator disarms the alarm.
        liar.kill().expect("it lives");
        launch.extra.push(String::from("--self-repair"));
        drop(liar);
        let honest = Server::launch(launch).expect("it can be started");
        let begun = Instant::now();
        while value_at(&honest.addr).await.as_deref() != Some(TRUTH) {
            assert!(begun.elapsed() < TIMEOUT, "it keeps its lie");
        }
        let disarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate.into(),
            member_id: me.0,
            alarm: corrupt,
        };
        let _: pb::AlarmResponse = retry(&leader, "/etcdserverpb.Maintenance/Alarm", &disarm).await;
        let _: pb::PutResponse = retry(&leader, "/etcdserverpb.KV/Put", &put).await;
        cluster.members.push(honest);
        wait_until_equal(cluster).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(alarms(&leader).await, [], "all agree now");
    });
}

#[test]
fn a_member_that_was_found_gives_nobody_its_state() {
    let gate = ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"];
    with_cluster(3, &gate, async |cluster| {
        // A member without a state asks the others in the order of their ids: the corrupt one has
        // to come first.
        let mut members = Vec::new();
        for member in cluster.members.drain(..) {
            members.push((member_id(&member).await, member));
        }
        members.sort_by_key(|(id, _)| Reverse(*id));
        cluster.members.extend(members.into_iter().map(|(_, member)| member));
        let (launch, _) = make_liar(cluster).await;
        let _liar = Server::launch(launch).expect("it can be started");
        let leader = cluster.addrs()[0].clone();
        let (revision, physical) = (wait_until_equal(cluster).await, false);
        let request = pb::CompactionRequest { revision, physical };
        let _: pb::CompactionResponse = retry(&leader, "/etcdserverpb.KV/Compact", &request).await;
        raised(&leader).await;
        let mut lost = cluster.members.pop().expect("two members");
        lost.kill().expect("it lives");
        let mut launch = lost.launched().clone();
        std::fs::remove_dir_all(launch.dir.join("data")).expect("it has data");
        launch.extra.push(String::from("--self-repair"));
        drop(lost);
        // No member is healthy while the alarm is active.
        let back = Server::launch(launch).expect("it can be started");
        assert_eq!(value_at(&back.addr).await.as_deref(), Some(TRUTH));
    });
}

#[test]
fn a_member_that_finds_itself_wrong_at_its_start_does_not_serve_or_repairs_itself() {
    with_cluster(3, &[], async |cluster| {
        let (mut launch, me) = make_liar(cluster).await;
        launch.extra.push(String::from("--feature-gates=InitialCorruptCheck=true"));
        let line = refusal(&launch).await;
        assert!(line.contains("; start it with --self-repair to fetch its state"), "{line}");

        // If one of the others is down, it is unknown which of the remaining two is wrong.
        launch.extra.push(String::from("--self-repair"));
        let mut silent = cluster.members.pop().expect("two members");
        silent.kill().expect("it lives");
        let line = refusal(&launch).await;
        assert!(line.contains("no majority agrees on a hash"), "{line}");
        assert!(!launch.dir.join("data/member.damaged-1").exists(), "it keeps what it has");

        silent.revive().await.expect("it comes back");
        let mut honest = Server::launch(launch).expect("it can be started");
        honest.ready().await.expect("the flag is all that it needs");
        assert_eq!(value_at(&honest.addr).await.as_deref(), Some(TRUTH));
        assert_eq!(member_id(&honest).await, me.0, "it is the same member");
        cluster.members.extend([silent, honest]);
        let put = put_request("/more", "v");
        let _: pb::PutResponse = retry(&cluster.addrs()[2], "/etcdserverpb.KV/Put", &put).await;
        wait_until_equal(cluster).await;
    });
}

/// Released versions could leave a member that had refused the puts which the others applied.
#[test]
fn a_member_that_lacks_writes_finds_that_out_without_a_flag() {
    with_cluster(3, &[], async |cluster| {
        let lose_keys = |state: &mut Restored| state.store = Store::new();
        let (mut launch, me) = make_different(cluster, |file| file, lose_keys).await;
        let mut behind = Server::launch(launch.clone()).expect("it can be started");
        let raised = raised(&cluster.addrs()[0]).await;
        let corrupt = pb::AlarmMember { member_id: me.0, alarm: pb::AlarmType::Corrupt.into() };
        assert_eq!(raised, [corrupt]);
        says(&behind, "restart that member with --self-repair").await;
        behind.kill().expect("it lives");
        drop(behind);
        launch.extra.push(String::from("--self-repair"));
        let repaired = Server::launch(launch).expect("it can be started");
        assert_eq!(value_at(&repaired.addr).await.as_deref(), Some(TRUTH));
    });
}

/// Released versions could leave a member that had refused a learner which the others took.
#[test]
fn a_member_that_lacks_a_member_says_so() {
    with_cluster(3, &["--strict-reconfig-check=false"], async |cluster| {
        let (peer_ur_ls, leader) =
            (vec![String::from("http://127.0.0.1:1")], cluster.addrs()[0].clone());
        let add = pb::MemberAddRequest { peer_ur_ls, is_learner: true };
        let _: pb::MemberAddResponse =
            retry(&leader, "/etcdserverpb.Cluster/MemberAdd", &add).await;
        let lose_learner = |state: &mut Restored| {
            state.cluster.members.retain(|_, member| !member.learner);
            state.config.learners.clear();
        };
        let (launch, _) = make_different(cluster, |file| file, lose_learner).await;
        let other = Server::launch(launch).expect("it can be started");
        says(&other, "a peer has writes or members that this member lacks").await;
        assert_eq!(alarms(&leader).await, []);
    });
}

/// Waits for a line of a server's log.
async fn says(server: &Server, words: &str) {
    let begun = Instant::now();
    while !server.last_words().contains(words) {
        assert!(begun.elapsed() < TIMEOUT, "{}", server.last_words());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
