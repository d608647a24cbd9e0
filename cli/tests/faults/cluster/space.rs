//! A store that has reached its quota, and recovers.

use keel_testing::calls::{
    UNTIL_CONNECTED, UNTIL_LISTENING, ask, call_within, get_request, retry, sized_put_request,
    status,
};
use keel_testing::cluster::{Cluster, with_cluster};
use keel_testing::in_parallel;
use keel_testing::server::Server;
use keel_testing::wait::{TIMEOUT, such_that, until};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use std::path::Path;

const VALUE: usize = 1_000_000;

#[test]
fn a_full_store_takes_writes_again_after_compact_defrag_and_disarm() {
    in_parallel(&[(1, 16 << 20), (1, 48 << 20), (3, 16 << 20)], |&(members, quota)| {
        with_cluster(members, &[&format!("--quota-backend-bytes={quota}")], async |cluster| {
            let fits = fill(cluster).await;
            assert!(fits * VALUE > quota * 9 / 10, "{fits} values fit {quota} bytes");
            make_room(cluster).await;
            for member in &cluster.members {
                let status = status(member.endpoint()).await;
                let (size, in_use) = (status.db_size, status.db_size_in_use);
                assert!((size - in_use) * 20 <= size, "{in_use} of {size} bytes are in use");
                wait_until_small(member).await;
            }
            let again = fill(cluster).await;
            assert!(again + 2 >= fits, "{again} values fit, and {fits} did before");
        });
    });
}

/// Puts large values to one key until the quota is reached; returns how many fitted.
async fn fill(cluster: &Cluster) -> usize {
    let addr = cluster.addr(0);
    let put = sized_put_request("k", VALUE);
    for fitted in 0.. {
        let answer = call_within(TIMEOUT, addr, &put).await;
        if answer.is_err() && !alarms(addr, AlarmAction::Get, 0).await.is_empty() {
            return fitted;
        }
    }
    unreachable!("a quota ends");
}

/// `defrag --cluster` calls every member.
#[test]
fn a_learner_defragments() {
    with_cluster(1, &[], async |cluster| {
        let launch = cluster.newcomer(&keel_testing::ours());
        let add = pb::MemberAddRequest { peer_ur_ls: vec![launch.peer_url()], is_learner: true };
        retry(cluster.addr(0), &add, UNTIL_CONNECTED).await;
        let learner = Server::spawn(launch);
        retry(learner.endpoint(), &pb::DefragmentRequest {}, UNTIL_LISTENING).await;
    });
}

/// The steps in etcd's documentation: compact, defragment each member, disarm the alarms.
async fn make_room(cluster: &Cluster) {
    let addr = cluster.addr(0);
    let revision = status(addr).await.header.expect("a response has a header").revision;
    let compact = pb::CompactionRequest { revision, physical: false };
    ask(addr, &compact).await;
    for addr in cluster.addrs() {
        // As in etcd, a defragmentation does not wait until its member has applied the compaction. A read does.
        ask(&addr, &get_request("k")).await;
        ask(&addr, &pb::DefragmentRequest {}).await;
    }
    for raised in alarms(addr, AlarmAction::Get, 0).await {
        alarms(addr, AlarmAction::Deactivate, raised.member_id).await;
    }
}

async fn alarms(addr: &str, action: AlarmAction, member_id: u64) -> Vec<pb::AlarmMember> {
    let (action, alarm) = (action.into(), pb::AlarmType::Nospace.into());
    let request = pb::AlarmRequest { action, member_id, alarm };
    let answer = ask(addr, &request).await;
    answer.alarms
}

/// Waits until the files have shrunk, too: one value is left, and the log has two short segments.
async fn wait_until_small(member: &Server) {
    let data = member.launch.dir.join("data/member");
    let sizes = || (size_of(&data.join("state")), size_of(&data.join("log")));
    let is_small = |&(state, log): &(u64, u64)| state < 4 * VALUE as u64 && log <= 12 << 20;
    until("state and log shrink", async || such_that(sizes(), is_small)).await;
}

fn size_of(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).expect("a folder of the data directory");
    let files = files.flatten().filter(|file| file.file_name() != "keel.id");
    // A file may be removed meanwhile.
    files.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}
