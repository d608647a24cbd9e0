//! Adds and removes members.

use crate::calls::{POLL_INTERVAL, TIMEOUT, call, retry};
use crate::runtimes;
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::path::Path;
use std::time::{Duration, Instant};

/// Asks a member for its id.
pub async fn member_id(member: &Server) -> u64 {
    let status: pb::StatusResponse =
        retry(&member.addr, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await;
    status.header.expect("a header").member_id
}

/// How long the other members have to be connected before a membership change, in etcd and in keel.
pub const CONNECTED: Duration = Duration::from_secs(5);

/// How a member joins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JoinAs {
    /// As recommended: it catches up first, and only then votes.
    Learner,
    /// It votes from the start.
    Voter,
}

/// Adds a member, starts it, and waits until it serves as a voter.
pub async fn add_member(cluster: &mut Cluster, binary: &Path, first: JoinAs) {
    let launch = cluster.newcomer(binary).expect("there are ports");
    let addr = cluster.addrs()[0].clone();
    let request = pb::MemberAddRequest {
        peer_ur_ls: vec![launch.peer_url()],
        is_learner: first == JoinAs::Learner,
    };
    let added: pb::MemberAddResponse =
        retry(&addr, "/etcdserverpb.Cluster/MemberAdd", &request).await;
    let id = added.member.expect("the new member").id;
    let server = Server::launch(launch).expect("it can be started");
    cluster.members.push(server);
    if first == JoinAs::Learner {
        let request = pb::MemberPromoteRequest { id };
        let _: pb::MemberPromoteResponse =
            retry(&addr, "/etcdserverpb.Cluster/MemberPromote", &request).await;
    }
    let newest = cluster.members.last_mut().expect("it was just pushed");
    newest.ready().await.expect("it is healthy");
}

/// Removes the first member, which has to stop by itself.
pub async fn remove_first_member(cluster: &mut Cluster) {
    let mut gone = cluster.members.remove(0);
    let id = member_id(&gone).await;
    let begun = Instant::now();
    loop {
        let addr = &cluster.members[0].addr;
        let removed: Result<pb::MemberRemoveResponse, _> =
            call(addr, "/etcdserverpb.Cluster/MemberRemove", &pb::MemberRemoveRequest { id }).await;
        let list: pb::MemberListResponse =
            retry(addr, "/etcdserverpb.Cluster/MemberList", &pb::MemberListRequest::default())
                .await;
        if list.members.iter().all(|member| member.id != id) {
            break;
        }
        assert!(begun.elapsed() < TIMEOUT, "it cannot be removed: {removed:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    while !gone.has_ended().expect("it can be waited for") {
        assert!(begun.elapsed() < TIMEOUT, "a removed member does not stop");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // It does not come back: its id cannot be used again.
    gone.relaunch().expect("it can be started");
    let begun = Instant::now();
    while !gone.has_ended().expect("it can be waited for") {
        assert!(begun.elapsed() < TIMEOUT, "a removed member runs again");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Distributes keel members over the runtimes, unless `ETCD_RUNTIME` is set, and gives each another
/// number of shards, whatever the number of cores.
pub fn mix_runtimes<'a>(ours: impl Iterator<Item = &'a mut Launch>) {
    if std::env::var_os("ETCD_RUNTIME").is_some() {
        return;
    }
    for (nth, (launch, runtime)) in ours.zip(runtimes().into_iter().rev().cycle()).enumerate() {
        // As a variable, since a new member copies the first one's flags, and etcd has none for
        // this.
        let runtime = runtime.replace("--runtime", "ETCD_RUNTIME");
        launch.under = vec![String::from("env"), runtime, format!("GOMAXPROCS={}", nth + 1)];
    }
}
