//! Takes the first state of a new member id from the other members. That id has never voted, so any committed state
//! that lists it will do.

mod error;
mod over_peer_port;

pub(super) use error::FetchError;

use super::actions::FirstState;
use crate::member::config::Config;
use crate::member::links::GrpcConnection;
use crate::peer::headers::PeerIdentity;
use crate::peer::snapshot::{copy_path, repair_path};
use keel_core::NodeId;
use keel_core::members::Cluster;
use keel_core::node::{Named, Restored, repaired};
use keel_host::storage::Disk;
use keel_host::{Host, Time};
use keel_wire::files::Spill;
use keel_wire::files::restore::snapshot;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls;
use pb::maintenance_client::MaintenanceClient;
use std::time::Duration;

/// The timeout of a request.
const REPAIR_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The state that a peer has applied.
pub(super) async fn copy<H: Host>(
    host: &H,
    disk: &mut dyn Disk,
    config: &Config,
    (cluster, member): (u64, NodeId),
    peer: NodeId,
    url: &str,
) -> Result<FirstState, FetchError> {
    let me = PeerIdentity { cluster, member, peer_urls: config.advertise_peer_urls.clone().into() };
    let state = over_peer_port::fetch(host, disk, &me, peer, (url, &copy_path())).await;
    let state = state?.ok_or(FetchError::OtherVersion)?;
    Ok(repaired(member, state, &Named::default())?)
}

/// One attempt to get the state of any voter, whatever it runs.
pub(super) async fn fetch<H: Host>(
    host: &H,
    disk: &mut dyn Disk,
    config: &Config,
    me: NodeId,
    remote: &Cluster,
) -> Result<FirstState, FetchError> {
    let to_clients = &host.clone().with_tls(config.tls.to_clients.clone());
    let identity = PeerIdentity {
        cluster: remote.id,
        member: me,
        peer_urls: config.advertise_peer_urls.clone().into(),
    };
    let state = fetch_from_any((host, to_clients), disk, &identity, remote).await?;
    Ok(repaired(me, state, &Named::default())?)
}

/// The state of the first voter that gives it. The error is that of the first one.
async fn fetch_from_any<H: Host>(
    (to_peers, to_clients): (&H, &H),
    disk: &mut dyn Disk,
    me: &PeerIdentity,
    remote: &Cluster,
) -> Result<Restored, FetchError> {
    let mut first_error = None;
    let voters = remote.members.iter().filter(|(id, member)| **id != me.member && !member.learner);
    for (id, member) in voters {
        let mut is_ours = false;
        for url in &member.peer_urls {
            match over_peer_port::fetch(to_peers, disk, me, *id, (url, &repair_path())).await {
                Ok(Some(state)) => return Ok(state),
                Ok(None) => {}
                Err(why) if why.is_out_of_space() => return Err(why),
                Err(why) => {
                    // One that knows the request would refuse a client, too.
                    is_ours |= !matches!(why, FetchError::Unreachable(_));
                    first_error.get_or_insert(why.at(url));
                }
            }
        }
        for url in member.client_urls.iter().filter(|_| !is_ours) {
            match fetch_snapshot(to_clients, disk, remote.id, *id, url).await {
                Ok(state) => return Ok(state),
                Err(why) if why.is_out_of_space() => return Err(why),
                Err(why) => drop(first_error.get_or_insert(why.at(url))),
            }
        }
    }
    Err(first_error.unwrap_or(FetchError::NoSource))
}

/// A member's state. It is asked as a client, so it may be an etcd or an earlier release.
async fn fetch_snapshot<H: Host>(
    host: &H,
    disk: &mut dyn Disk,
    cluster: u64,
    id: NodeId,
    url: &str,
) -> Result<Restored, FetchError> {
    let grpc = host.time().within(REPAIR_REQUEST_TIMEOUT, GrpcConnection::open(host, url)).await;
    let grpc = grpc.map_err(|_| FetchError::NoAnswer)??;
    let origin = urls::origin(url).parse().map_err(|_| FetchError::InvalidUrl)?;
    let mut client = MaintenanceClient::with_origin(grpc, origin);
    let ask = client.alarm(pb::AlarmRequest::default());
    let alarms =
        host.time().within(REPAIR_REQUEST_TIMEOUT, ask).await.map_err(|_| FetchError::NoQuorum)?;
    let corrupt = pb::AlarmMember { member_id: id.0, alarm: pb::AlarmType::Corrupt.into() };
    if alarms?.into_inner().alarms.contains(&corrupt) {
        return Err(FetchError::Corrupt);
    }
    let mut spill = disk.spill()?;
    let pieces = client.snapshot(pb::SnapshotRequest::default());
    let pieces = host
        .time()
        .within(REPAIR_REQUEST_TIMEOUT, pieces)
        .await
        .map_err(|_| FetchError::NoAnswer)??;
    receive(host, pieces.into_inner(), &mut *spill).await?;
    let file = spill.share()?;
    Ok(snapshot(cluster, &file, &mut *spill).await?)
}

async fn receive<H: Host>(
    host: &H,
    mut pieces: tonic::Streaming<pb::SnapshotResponse>,
    spill: &mut dyn Spill,
) -> Result<(), FetchError> {
    loop {
        let piece = host
            .time()
            .within(REPAIR_REQUEST_TIMEOUT, pieces.message())
            .await
            .map_err(|_| FetchError::Stalled)?;
        let Some(piece) = piece? else {
            return Ok(());
        };
        spill.append(&piece.blob)?;
    }
}
