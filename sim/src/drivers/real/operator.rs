//! The actions that are requests of an operator.

use super::access::{ClusterAccess, Route};
use super::cluster::RealCluster;
use super::member::Seat;
use crate::clients::black_box::BlackBox;
use crate::clients::grpc::{disarm, origin};
use crate::judge::availability::effects::Cue;
use crate::language::Action;
use crate::run::history::{Call, Outcome};
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::cluster_client::ClusterClient;
use pb::maintenance_client::MaintenanceClient;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tonic::Status;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the request of an action for one member. As in the simulator, only a change of the membership
/// is repeated, until it is made or the run ends.
pub(super) async fn carry_out(
    cluster: Rc<RealCluster>,
    action: Action,
    cue: Cue,
    at: usize,
) -> io::Result<()> {
    let access = cluster.access(Route::Direct);
    loop {
        let (result, changes_members) = match action {
            Action::Compact => (compact(&access, at).await, false),
            Action::Defragment(_) => (defragment(&access, at).await, false),
            Action::Disarm => (access.request(at, disarm).await, false),
            Action::MoveLeader(_) => (move_leader(&access, at).await, false),
            _ => (change_membership(&access, &action, at).await, true),
        };
        // The members' logs tell of an election.
        if result.is_ok() && cue != Cue::Election {
            cluster.monitor.borrow_mut().on_cue(cue, at);
        }
        cluster.record(|timeline, now| timeline.answers.push((now, at, action.clone())));
        match &result {
            Ok(()) => cluster.log(&format!("`{action}` is done")),
            Err(status) => cluster.log(&format!("`{action}` has failed: {}", status.message())),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        if result.is_ok() || !changes_members || cluster.is_quiescent.get() {
            return Ok(());
        }
    }
}

async fn compact(access: &ClusterAccess, at: usize) -> Result<(), Status> {
    let read = Call::SerializableGet { key: String::from("probe") };
    let Outcome::Read { revision, .. } = access.call(at, &read).await? else {
        unreachable!("it is a read")
    };
    // The checks need every revision.
    let revision = revision.min(access.cluster.witnessed.get().unwrap_or(revision));
    let call = Call::Compact { revision };
    access.cluster.history.borrow_mut().begin(usize::MAX, call.clone(), access.cluster.now());
    access.call(at, &call).await.map(drop)
}

async fn defragment(access: &ClusterAccess, at: usize) -> Result<(), Status> {
    let request = pb::DefragmentRequest {};
    let send = async |it| MaintenanceClient::with_origin(it, origin()).defragment(request).await;
    access.request(at, send).await.map(drop)
}

async fn move_leader(access: &ClusterAccess, to: usize) -> Result<(), Status> {
    let request = pb::MoveLeaderRequest { target_id: refresh_seats(access).await?[to] };
    let send = async |it| MaintenanceClient::with_origin(it, origin()).move_leader(request).await;
    access.request(leader(access)?, send).await.map(drop)
}

async fn change_membership(
    access: &ClusterAccess,
    action: &Action,
    at: usize,
) -> Result<(), Status> {
    // An earlier attempt may have succeeded without a response.
    let id = refresh_seats(access).await?[at];
    let member = &access.cluster.members[at];
    let (seat, peer_ur_ls) = (member.borrow().seat, vec![member.borrow().peer.url()]);
    member.borrow_mut().may_exit = true;
    let send = async |connection| {
        let mut client = ClusterClient::with_origin(connection, origin());
        Ok(Some(match (action, seat) {
            (Action::Add(_) | Action::AddLearner(_), Seat::Spare) => {
                let is_learner = matches!(action, Action::AddLearner(_));
                let request = pb::MemberAddRequest { peer_ur_ls, is_learner };
                client.member_add(request).await?.into_inner().members
            }
            (Action::Promote(_), Seat::Spare | Seat::Learner) => {
                client.member_promote(pb::MemberPromoteRequest { id }).await?.into_inner().members
            }
            (Action::Remove(_), Seat::Voter | Seat::Learner) => {
                client.member_remove(pb::MemberRemoveRequest { id }).await?.into_inner().members
            }
            _ => return Ok(None),
        }))
    };
    if let Some(listed) = access.request(leader(access)?, send).await? {
        assign_seats(&access.cluster, &listed)?;
    }
    Ok(())
}

/// Asks the leader who is in the cluster. Returns each member's id, or zero if it is not listed.
pub(super) async fn refresh_seats(access: &ClusterAccess) -> Result<Vec<u64>, Status> {
    // A new voter that was not started yet may be needed for a quorum.
    let request = pb::MemberListRequest { linearizable: false };
    let send = async |it| ClusterClient::with_origin(it, origin()).member_list(request).await;
    let listed = access.request(leader(access)?, send).await?.into_inner().members;
    Ok(assign_seats(&access.cluster, &listed)?)
}

/// Records a list of members, and starts the new ones.
fn assign_seats(cluster: &RealCluster, listed: &[pb::Member]) -> io::Result<Vec<u64>> {
    let spares = cluster.select(|member| member.seat == Seat::Spare);
    let mut ids = Vec::new();
    for mut member in cluster.members.iter().map(|member| member.borrow_mut()) {
        let entry = listed.iter().find(|entry| entry.peer_ur_ls.contains(&member.peer.url()));
        member.seat = match entry {
            Some(entry) if entry.is_learner => Seat::Learner,
            Some(_) => Seat::Voter,
            None if member.seat == Seat::Spare => Seat::Spare,
            None => Seat::Removed,
        };
        ids.push(entry.map_or(0, |entry| entry.id));
    }
    spares.into_iter().try_for_each(|at| cluster.start(at)).map(|()| ids)
}

fn leader(access: &ClusterAccess) -> Result<usize, Status> {
    access.cluster.leader().ok_or_else(|| Status::unavailable("there is no leader"))
}
