//! Takes a lost state from the other members (core/src/node/repair.rs explains why that is safe).

mod error;
mod over_peer_port;

use super::actions::FirstState;
use super::peer_reports::ask;
use crate::api::debug_vars;
use crate::member::config::Config;
use crate::member::links::GrpcConnection;
use crate::peer::headers::PeerIdentity;
use crate::peer::snapshot::{copy_path, repair_path};
use error::FetchError;
use keel_core::members::{Cluster, Member};
use keel_core::node::{Named, Restored, repaired};
use keel_core::startup::{ListReport, LogState};
use keel_core::{Index, NodeId, Term};
use keel_host::storage::Disk;
use keel_host::{Host, Time, http1};
use keel_wire::files::Spill;
use keel_wire::files::restore::snapshot;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls;
use pb::maintenance_client::MaintenanceClient;
use std::time::Duration;

/// The timeout of a request.
const REPAIR_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response, in bytes.
const PAGE_MAX: usize = 1024 * 1024;

/// The state that a peer has applied. That is enough for a member that has never run.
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
    // It has never voted, so it needs nobody's term.
    Ok(repaired(member, state, &Named::default())?)
}

/// One attempt to get a state after a newly committed entry, and then every other voter's term.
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
    // The voters are those in the state: the list of members may come from one that lags behind.
    let mut named = Named::default();
    for (id, member) in state.cluster.voters().filter(|(id, _)| *id != me) {
        let term = match ask(host, config, member).await {
            Some(ListReport { list: Some(list), .. }) if list.id != remote.id => None,
            Some(ListReport { log: Some(LogState::Running { term, .. }), .. }) => Some(term),
            // It is no candidate any more. Had it won, the state would be of its term or a later one.
            Some(ListReport { log: Some(LogState::Empty | LogState::Repairing), .. }) => continue,
            Some(ListReport { log: None, .. }) | None => fetch_term(to_clients, member).await,
        };
        named.hear(term.ok_or(FetchError::NoTerm(id))?);
    }
    Ok(repaired(me, state, &named)?)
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
                Err(why) => drop(first_error.get_or_insert(why.at(url))),
            }
        }
    }
    Err(first_error.unwrap_or(FetchError::NoSource))
}

/// Requests the current term of a member that does not report it at its peer port.
async fn fetch_term<H: Host>(host: &H, member: &Member) -> Option<Term> {
    for url in &member.client_urls {
        if let Ok((_, page)) =
            http1::get(host, url, debug_vars::PATH, PAGE_MAX, REPAIR_REQUEST_TIMEOUT).await
            && let Some(term) = debug_vars::term(&page)
        {
            return Some(term);
        }
    }
    None
}

/// A member's state, which includes everything that any majority had committed before the call. It is asked
/// as a client: so it may be an etcd or an earlier release.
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
    // A request for alarms goes through the log and changes nothing: it is a new entry that a
    // majority commits.
    let ask = client.alarm(pb::AlarmRequest::default());
    let alarms =
        host.time().within(REPAIR_REQUEST_TIMEOUT, ask).await.map_err(|_| FetchError::NoQuorum)?;
    let corrupt = pb::AlarmMember { member_id: id.0, alarm: pb::AlarmType::Corrupt.into() };
    if alarms?.into_inner().alarms.contains(&corrupt) {
        return Err(FetchError::Corrupt);
    }
    let status = host
        .time()
        .within(REPAIR_REQUEST_TIMEOUT, client.status(pb::StatusRequest::default()))
        .await;
    let committed = status.map_err(|_| FetchError::NoAnswer)??.into_inner().raft_index;
    let mut spill = disk.spill()?;
    let pieces = client.snapshot(pb::SnapshotRequest::default());
    let pieces = host
        .time()
        .within(REPAIR_REQUEST_TIMEOUT, pieces)
        .await
        .map_err(|_| FetchError::NoAnswer)??;
    receive(host, pieces.into_inner(), &mut *spill).await?;
    let file = spill.share()?;
    let state = snapshot(cluster, &file, &mut *spill).await?;
    if state.index < Index(committed) {
        return Err(FetchError::Behind { end: state.index, committed: Index(committed) });
    }
    Ok(state)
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
