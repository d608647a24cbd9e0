//! Takes a lost state from the other members (core/src/node/repair.rs explains why that is safe).
//!
//! ```text
//!   list of members ─► a source commits an entry ─► its state after that ─► every voter's term
//!     ▲                                                                      │
//!     └─────────────── retry after a pause, until all respond ◄──────────────┤
//!                                                                            ▼
//!                       old files are moved aside ─► the state is written ─► an ordinary start
//! ```

mod over_peer_port;

use super::config::Config;
use super::failure::{AttemptError, Failure};
use super::join::{ClusterAnswer, InitialFlags};
use super::links::GrpcConnection;
use super::peer_reports::{LogState, PeerReport, ask, ask_all};
use super::peers::EarlyPorts;
use crate::api::debug_vars;
use crate::peer::headers::PeerIdentity;
use crate::peer::snapshot::{copy_path, repair_path};
use keel_core::members::Member;
use keel_core::node::{Named, Restored, repaired};
use keel_core::planner::FileOptions;
use keel_core::state::Checkpoint;
use keel_core::{Index, Mark, NodeId, Planner, Term, Write};
use keel_host::disk::{Disk, carry_out};
use keel_host::logger::Logger;
use keel_host::{Host, Time, http1};
use keel_wire::files::Spill;
use keel_wire::files::restore::snapshot;
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::urls;
use pb::maintenance_client::MaintenanceClient;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);
/// The timeout of a request.
const REPAIR_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest response, in bytes.
const PAGE_MAX: usize = 1024 * 1024;

/// What the other members have returned.
struct FetchedState {
    me: NodeId,
    state: Restored,
    named: Named,
}

/// Queries the other members until all have responded, then writes the state from which an ordinary
/// start continues. The previous files are kept beside it.
pub(super) async fn repair<H: Host, D: Disk>(
    host: &H,
    ports: &impl EarlyPorts,
    disk: &mut D,
    config: &Config,
    logger: &Logger,
) -> Result<(), Failure> {
    logger.warn("taking the state from the other members", &[]);
    let fetch = fetch_state(host, disk, config, logger);
    let found = ports.while_answering(config, logger, LogState::Repairing, fetch).await??;
    let FetchedState { me, state, named } = found;
    let index = state.index;
    let first = repaired(me, state, &named).map_err(Failure::new)?;
    let aside = disk.set_aside()?;
    write_state(disk, config, me, first).await?;
    disk.settled()?;
    let fields = [("index", index.0.into()), ("damaged-data", aside.into())];
    logger.info("took the state from the other members", &fields);
    Ok(())
}

/// Writes a member's first log write and checkpoint to an empty disk.
pub(super) async fn write_state<D: Disk>(
    disk: &mut D,
    config: &Config,
    me: NodeId,
    (write, checkpoint): (Write, Arc<Checkpoint>),
) -> Result<(), Failure> {
    let options = FileOptions { cluster: checkpoint.cluster.id, node: me, ..config.files };
    let mut planner = Planner::create(options);
    planner.persist(Mark(1), write);
    planner.store(Mark(1), checkpoint);
    Ok(carry_out(disk, &mut planner).await?)
}

/// One attempt to get what a repair writes, for a member that knows its id and its cluster.
pub(super) async fn fetch_as<H: Host, D: Disk>(
    host: &H,
    disk: &mut D,
    config: &Config,
    me: NodeId,
    remote: &ClusterAnswer,
) -> Result<(Write, Arc<Checkpoint>), String> {
    let FetchedState { me, state, named } = attempt_as(host, disk, config, me, remote).await?;
    Ok(repaired(me, state, &named)?)
}

/// The state that a peer has applied. That is enough for a member that has never run.
pub(super) async fn copy_state<H: Host, D: Disk>(
    host: &H,
    disk: &mut D,
    me: &PeerIdentity,
    peer: NodeId,
    url: &str,
) -> Result<Restored, String> {
    let state = over_peer_port::fetch(host, disk, me, peer, (url, &copy_path())).await;
    state.map_err(|why| why.text)?.ok_or_else(|| String::from("it runs another version"))
}

async fn fetch_state<H: Host, D: Disk>(
    host: &H,
    disk: &mut D,
    config: &Config,
    logger: &Logger,
) -> Result<FetchedState, Failure> {
    loop {
        match attempt(host, disk, config).await {
            Ok(found) => return Ok(found),
            Err(AttemptError::Permanent(failure)) => return Err(failure),
            Err(AttemptError::Transient(why)) => {
                let fields = [("error", why.into())];
                logger.warn("the other members cannot give their state yet", &fields);
                host.time().sleep(PAUSE).await;
            }
        }
    }
}

async fn attempt<H: Host, D: Disk>(
    host: &H,
    disk: &mut D,
    config: &Config,
) -> Result<FetchedState, AttemptError> {
    if config.cluster.members.len() < 2 && config.repair_from.is_empty() {
        return Err(AttemptError::Permanent(Failure::new(
            "--self-repair: --initial-cluster names no other member to take the state from: name the peer \
             URL of one with --self-repair-from",
        )));
    }
    let (me, remote) = find_me(host, config).await?;
    attempt_as(host, disk, config, me, &remote).await.map_err(AttemptError::Transient)
}

async fn attempt_as<H: Host, D: Disk>(
    host: &H,
    disk: &mut D,
    config: &Config,
    me: NodeId,
    remote: &ClusterAnswer,
) -> Result<FetchedState, String> {
    let to_clients = &host.clone().with_tls(config.tls.to_clients.clone());
    let identity = PeerIdentity {
        cluster: remote.cluster,
        member: me,
        peer_urls: config.advertise_peer_urls.clone().into(),
    };
    let state = fetch_from_any((host, to_clients), disk, &identity, remote).await?;
    // The voters are those in the state: the list of members may come from one that lags behind.
    let mut named = Named::default();
    for (id, member) in state.cluster.voters().filter(|(id, _)| *id != me) {
        let term = match ask(host, config, member).await {
            Some(PeerReport { list: Some(list), .. }) if list.cluster != remote.cluster => None,
            Some(PeerReport { log: Some(LogState::Running { term, .. }), .. }) => Some(term),
            // It is no candidate any more. Had it won, the state would be of its term or a later one.
            Some(PeerReport { log: Some(LogState::Empty | LogState::Repairing), .. }) => continue,
            Some(PeerReport { log: None, .. }) | None => fetch_term(to_clients, member).await,
        };
        let why = || format!("member {id} does not report its term: start it, or remove it");
        named.hear(term.ok_or_else(why)?);
    }
    Ok(FetchedState { me, state, named })
}

/// The state of the first voter that gives it. The error is that of the first one.
async fn fetch_from_any<H: Host, D: Disk>(
    (to_peers, to_clients): (&H, &H),
    disk: &mut D,
    me: &PeerIdentity,
    remote: &ClusterAnswer,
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
            match fetch_snapshot(to_clients, disk, remote.cluster, *id, url).await {
                Ok(state) => return Ok(state),
                Err(why) => drop(first_error.get_or_insert(format!("{url}: {why}"))),
            }
        }
    }
    Err(first_error.unwrap_or_else(|| String::from("no other member serves clients")))
}

/// Finds this member by its peer URLs, in the list that knows of most client URLs: others may lag.
async fn find_me<H: Host>(
    host: &H,
    config: &Config,
) -> Result<(NodeId, ClusterAnswer), AttemptError> {
    let (flags, peers) = (InitialFlags::of(config), ask_all(host, config).await);
    let lists = || peers.iter().filter_map(|(_, report)| report.as_ref()?.list.as_ref());
    let serving = |list: &ClusterAnswer| {
        list.members.values().filter(|member| !member.client_urls.is_empty()).count()
    };
    let with_me = lists().filter_map(|list| {
        let (me, _) = list.members.iter().find(|(_, member)| flags.is_me(member))?;
        Some((*me, list))
    });
    if let Some((me, list)) = with_me.max_by_key(|(_, list)| serving(list)) {
        return Ok((me, list.clone()));
    }
    if lists().all(|list| list.members.is_empty()) {
        return Err(AttemptError::Transient("no other initial member answers".into()));
    }
    let why = format!(
        "--self-repair: the cluster has no member with the peer URLs {:?}: add it with `etcdctl \
         member add`, and start it with an empty directory",
        config.advertise_peer_urls
    );
    match peers.iter().all(|(_, report)| report.is_some()) {
        true => Err(AttemptError::Permanent(Failure::new(why))),
        false => Err(AttemptError::Transient(why)),
    }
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
async fn fetch_snapshot<H: Host, D: Disk>(
    host: &H,
    disk: &mut D,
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
