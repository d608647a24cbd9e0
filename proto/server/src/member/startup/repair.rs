//! Takes a lost state from the other members (core/src/node/repair.rs explains why that is safe).

mod over_peer_port;

use super::actions::FirstState;
use super::peer_reports::ask;
use crate::api::debug_vars;
use crate::member::config::Config;
use crate::member::links::GrpcConnection;
use crate::peer::headers::PeerIdentity;
use crate::peer::snapshot::{copy_path, repair_path};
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
use std::io;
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
) -> Result<FirstState, String> {
    let me = PeerIdentity { cluster, member, peer_urls: config.advertise_peer_urls.clone().into() };
    let state = over_peer_port::fetch(host, disk, &me, peer, (url, &copy_path())).await;
    let state = state.map_err(|why| why.text)?.ok_or("it runs another version")?;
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
) -> Result<FirstState, String> {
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
        let why = || format!("member {id} does not report its term: start it, or remove it");
        named.hear(term.ok_or_else(why)?);
    }
    Ok(repaired(me, state, &named)?)
}

/// The state of the first voter that gives it. The error is that of the first one.
async fn fetch_from_any<H: Host>(
    (to_peers, to_clients): (&H, &H),
    disk: &mut dyn Disk,
    me: &PeerIdentity,
    remote: &Cluster,
) -> Result<Restored, String> {
    let mut first_error = None;
    let voters = remote.members.iter().filter(|(id, member)| **id != me.member && !member.learner);
    for (id, member) in voters {
        let mut is_ours = false;
        for url in &member.peer_urls {
            match over_peer_port::fetch(to_peers, disk, me, *id, (url, &repair_path())).await {
                Ok(Some(state)) => return Ok(state),
                Ok(None) => {}
                Err(why) => {
                    is_ours |= why.has_answered;
                    first_error.get_or_insert(format!("{url}: {}", why.text));
                }
            }
        }
        for url in member.client_urls.iter().filter(|_| !is_ours) {
            match fetch_snapshot(to_clients, disk, remote.id, *id, url).await {
                Ok(state) => return Ok(state),
                Err(why) => drop(first_error.get_or_insert(format!("{url}: {why}"))),
            }
        }
    }
    Err(first_error.unwrap_or_else(|| String::from("no other member serves clients")))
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
) -> Result<Restored, String> {
    let message_of = |error: tonic::Status| error.message().to_owned();
    let grpc = host.time().within(REPAIR_REQUEST_TIMEOUT, GrpcConnection::open(host, url)).await;
    let grpc = grpc.map_err(|_| "no answer")?.map_err(|error| error.to_string())?;
    let origin = urls::origin(url).parse().map_err(|_| "not a URL")?;
    let mut client = MaintenanceClient::with_origin(grpc, origin);
    // A request for alarms goes through the log and changes nothing: it is a new entry that a
    // majority commits.
    let ask = client.alarm(pb::AlarmRequest::default());
    let alarms =
        host.time().within(REPAIR_REQUEST_TIMEOUT, ask).await.map_err(|_| "no majority answers")?;
    let corrupt = pb::AlarmMember { member_id: id.0, alarm: pb::AlarmType::Corrupt.into() };
    if alarms.map_err(message_of)?.into_inner().alarms.contains(&corrupt) {
        return Err(String::from("the cluster found its state corrupt"));
    }
    let status = host
        .time()
        .within(REPAIR_REQUEST_TIMEOUT, client.status(pb::StatusRequest::default()))
        .await;
    let committed = status.map_err(|_| "no answer")?.map_err(message_of)?.into_inner().raft_index;
    let mut spill = disk.spill().map_err(|error| error.to_string())?;
    let pieces = client.snapshot(pb::SnapshotRequest::default());
    let pieces = host
        .time()
        .within(REPAIR_REQUEST_TIMEOUT, pieces)
        .await
        .map_err(|_| "no answer")?
        .map_err(message_of)?;
    receive(host, pieces.into_inner(), &mut *spill).await?;
    let file = spill.share().map_err(|error: io::Error| error.to_string())?;
    let state = snapshot(cluster, &file, &mut *spill).await.map_err(|error| error.to_string())?;
    if state.index < Index(committed) {
        return Err(format!("its state ends at {}, before {committed}", state.index.0));
    }
    Ok(state)
}

async fn receive<H: Host>(
    host: &H,
    mut pieces: tonic::Streaming<pb::SnapshotResponse>,
    spill: &mut dyn Spill,
) -> Result<(), String> {
    loop {
        let piece = host
            .time()
            .within(REPAIR_REQUEST_TIMEOUT, pieces.message())
            .await
            .map_err(|_| "it stopped sending")?;
        let Some(piece) = piece.map_err(|error| error.message().to_owned())? else {
            return Ok(());
        };
        spill.append(&piece.blob).map_err(|error| error.to_string())?;
    }
}
