//! The parts that a server has once: recovery, the node in its driver, and the handle to both.

use super::actions::{self, InitialState};
use crate::admission::Admission;
use crate::api::shadow::Shadow;
use crate::member::archive::{ArchiveEnd, ArchiveParts, ArchiveTurn};
use crate::member::autopilot::{PeerHost, Pilot};
use crate::member::config::{AutopilotConfig, COMPACT_AT_QUOTA, CompactionPace, Config};
use crate::member::driver::publisher::StatePublisher;
use crate::member::driver::recorder::{OpenRecorder, RecordedNode};
use crate::member::driver::{Driver, MemberFiles, Scrubber, ServiceRequests, Shutdown};
use crate::member::links::PeerLinks;
use crate::member::listen::peers::PeerServices;
use crate::member::monitor::collector::Collector;
use crate::member::monitor::health_log::HealthLog;
use crate::member::monitor::holders;
use crate::member::monitor::lifecycle_log;
use crate::member::monitor::notes::Notes;
use crate::member::monitor::quota_warning::QuotaWarning;
use crate::member::monitor::slow_log::log_slow_requests;
use crate::member::runtime::ServerRuntime;
use crate::node::LeaderClient;
use crate::peer::headers::PeerIdentity;
use crate::telemetry::audit::AuditLog;
use crate::telemetry::top::CallCounts;
use crate::{Handle, HubHandle, MemberInfo, Metrics, PublishedState, Timing};
use keel_core::auth::Tokens;
use keel_core::mvcc::Usage;
use keel_core::node::{AutoCompaction, StartTimes};
use keel_core::{Input, NodeId, Resources, Ticket};
use keel_host::storage::Storage;
use keel_host::{Failure, Host, Logger, Stop, Time};
use keel_transport::balancer::has_dedicated_driver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Events from peers that may wait for the driver.
const PEER_INPUTS_MAX: usize = 4096;
/// Requests to the leader that may wait to be forwarded.
const LEADER_CALLS_MAX: usize = 4096;

/// What the rest of the server needs of the driver.
#[derive(Debug)]
pub(super) struct Engine {
    /// The handle to the node.
    pub(super) handle: Handle,
    /// What the services know about the member.
    pub(super) info: Arc<MemberInfo>,
    /// Tells the driver to write its last checkpoint and end.
    pub(super) finish: Stop,
    /// Sends trace spans to the collector. It must finish after the last call.
    pub(super) collector: Option<Collector>,
    /// Ends the archive's thread after the driver.
    pub(super) archive: Option<ArchiveEnd>,
}

impl Engine {
    /// Recovers the state on the disk and creates the driver, which the caller runs on this thread.
    ///
    /// # Errors
    ///
    /// The disk's data is unusable, or this member does not fit the cluster.
    #[expect(clippy::too_many_arguments, reason = "each is a part of the server")]
    pub(super) async fn make<H: ServerRuntime>(
        config: &Config,
        (host, pilot): (PeerHost<H>, Option<&mut Pilot>),
        mut disk: Box<dyn Storage>,
        seed: u64,
        logger: &Logger,
        metrics: Metrics,
        (hubs, admission): (Vec<HubHandle>, Admission),
        stop: Stop,
        recorder: OpenRecorder<'_>,
        shadow: Option<Shadow>,
    ) -> Result<(Engine, PeerServices, Driver<H>), Failure> {
        let time = host.time().clone();
        let (timing, slow) = Timing::new(move || time.now(), config.limits.slow);
        let audit = open_audit_log(config, &host, logger, &metrics)?;
        let any_host = host.erased();
        let routes = pilot.as_ref().map(|pilot| pilot.routes.clone()).unwrap_or_default();
        let load = actions::load(config, &any_host, pilot, seed, &host.runtime, &mut *disk, logger);
        let (state, rollback) = Box::pin(load).await?;
        let InitialState { node_config: mine, initial_cluster: mut introduced, planner, boot } =
            state;
        let rollback = rollback.map(|rollback| rollback.with_metrics(&metrics));
        let version = rollback.as_ref().map(|rollback| rollback.version.reported());
        let (now, unix) = (host.time().now(), host.time().unix());
        let first = first_id(unix, mine.id);
        let id = mine.id;
        let recorder = recorder(seed, unix.saturating_sub(Duration::from_nanos(now.0)))?;
        let starts = match mine.auto_compaction {
            AutoCompaction::Periodic(kept) => {
                Some(StartTimes::parse(&disk.start_times(), unix, kept))
            }
            AutoCompaction::Off | AutoCompaction::Revision(_) => None,
        };
        let compacts_at_quota = config.gates.contains(&COMPACT_AT_QUOTA);
        let resources = Resources::new(config.limits.memory_bytes, planner.is_disk_full())
            .monitored()
            .with_leader_priority(config.leader_priority())
            .compacting_at_quota(compacts_at_quota)
            .with_expired_revision(starts.as_ref().and_then(StartTimes::expired_revision))
            .shadowing(shadow.is_some())
            .spilling();
        let mut node =
            RecordedNode::with_resources(mine.clone(), boot, seed, now, resources, recorder);
        if let Some(starts) = starts {
            record_start(starts, node.view().kv.revision(), &mut *disk, logger);
        }
        node.reply_with_views();
        node.set_read_ahead(disk.read_ahead());
        if let Some(CompactionPace { versions, pause }) = config.compaction_pace {
            node.step(now, Input::CompactionPace { versions, pause });
        }
        lifecycle_log::recovered(logger, &config.authentication.tokens, &mine, &node.view());
        lifecycle_log::warn_of_open_peer_port(logger, config, &node.view());
        let shared = PublishedState::new(
            node.view(),
            node.status(),
            first,
            Tokens::new(config.authentication.ttl),
        );
        let (sender, inbox) = mpsc::channel(config.limits.inbox);
        let (first, ahead) = mpsc::channel(config.limits.inbox);
        let handle = Handle::new(sender, first, Arc::clone(&shared));
        if config.defragment_from > 0 {
            let usage = node.view().kv.usage();
            defragment(&host, logger, handle.clone(), usage, config.defragment_from);
        }
        let owner = (mine.cluster_id, id);
        let archive = start_archive(config, &handle, owner, logger, &metrics)?;
        let (turn, archive) = archive.unzip();
        let finish = Stop::new();
        let (leader, asks) = LeaderClient::new(LEADER_CALLS_MAX);
        host.spawn(log_slow_requests(logger.clone(), host.time().clone(), slow));
        metrics.gates(&config.gates);
        if config.limits.extensive {
            metrics.extensive();
        }
        let tracing = config.tracing.clone();
        let tracing = tracing.map(|tracing| Collector::begin(&any_host.runtime, logger, tracing));
        let (spans, collector) = tracing.unzip();
        let info = Arc::new(MemberInfo {
            cluster_id: mine.cluster_id,
            member_id: id.0,
            request_bytes: config.limits.request_bytes,
            txn_ops: config.limits.txn_ops,
            quota_bytes: mine.quota_bytes,
            access: config.limits.access.clone(),
            authentication: config.authentication.clone(),
            leader,
            timing,
            spans: spans.unwrap_or_default(),
            logger: logger.clone(),
            audit: audit.clone(),
            counts: CallCounts::default(),
        });
        let me = PeerIdentity {
            cluster: mine.cluster_id,
            member: id,
            peer_urls: config.advertise_peer_urls.clone().into(),
        };
        let (input_sender, news) = mpsc::channel(PEER_INPUTS_MAX);
        introduced.members.remove(&id);
        let urls = introduced.members.iter().map(|(id, member)| (*id, member.peer_urls.clone()));
        let patience = mine.election + Duration::from_secs(1);
        let turn = turn.map(|turn| (turn, config.unarchived_bytes_max()));
        let scrubber = Scrubber::new(logger, &metrics);
        if let Some(quarantine) = disk.quarantine() {
            let time = host.runtime.time().clone();
            // A start on a tight disk must not refuse writes before the copies are listed.
            handle.set_has_spare_copy(true);
            host.runtime.spawn(holders::release_copies(
                quarantine,
                handle.clone(),
                time,
                logger.clone(),
                stop.clone(),
            ));
        }
        let files = MemberFiles::new(host.runtime.clone(), planner, disk, rollback, turn, scrubber);
        let mut links = PeerLinks::new(
            host,
            me.clone(),
            input_sender.clone(),
            metrics.clone(),
            patience,
            urls.collect(),
        )
        .with_routes(routes.clone())
        .with_admission(admission)
        .with_logger(logger.clone());
        let others = (1..config.shards.get()).filter(|_| has_dedicated_driver(config.shards.get()));
        let readers = others.map(|_| links.add_reader_shard()).collect();
        let publisher = StatePublisher::new(shared, node.status(), hubs);
        let notes = Notes::new(logger.clone(), metrics, id)
            .warning_from(config.limits.slow.apply)
            .expecting_heartbeats(mine.heartbeat)
            .with_quota_warning((!compacts_at_quota).then(|| QuotaWarning::new(mine.quota_bytes)))
            .with_audit_log(audit);
        let driver = Driver::new(
            config,
            node,
            files,
            (ServiceRequests::new(inbox, ahead, mine.election), publisher),
            (links, news),
            (notes, HealthLog::new(logger.clone(), mine.election)),
            Shutdown::new(config, finish.clone(), stop, Ticket(handle.next_id())),
        )
        .with_shadow(shadow);
        let introduced = introduced.members.into_keys().collect();
        let peers = PeerServices {
            me,
            handle: handle.clone(),
            initial_peers: introduced,
            inputs: input_sender,
            leader_calls: asks,
            routes,
            readers,
            version,
        };
        Ok((Engine { handle, info, finish, collector, archive }, peers, driver))
    }
}

/// Stores the time of this start, if there is any history. A failure only delays a compaction, and a member has to
/// start on a full disk.
fn record_start(mut starts: StartTimes, revision: i64, disk: &mut dyn Storage, logger: &Logger) {
    if revision <= 1 {
        return;
    }
    starts.record(revision);
    if let Err(error) = disk.set_start_times(starts.to_string()) {
        logger.warn(
            "failed to record the start for auto-compaction",
            &[("error", error.to_string().into())],
        );
    }
}

/// Opens the audit log, if there is one.
fn open_audit_log<H: Host>(
    config: &Config,
    host: &H,
    logger: &Logger,
    metrics: &Metrics,
) -> Result<AuditLog, Failure> {
    let Some(audit) = &config.audit else { return Ok(AuditLog::default()) };
    let time = host.time().clone();
    let (log, writer) = AuditLog::new(audit.level, time, logger, metrics);
    (audit.start)(&audit.outputs, writer)?;
    Ok(log)
}

/// Defragments the store if enough of its space is free. Clients are served meanwhile.
fn defragment<H: Host>(host: &H, logger: &Logger, handle: Handle, usage: Usage, threshold: u64) {
    let fields = [
        ("current-db-size-bytes", usage.total.into()),
        ("current-db-size-in-use-bytes", usage.in_use.into()),
        ("bootstrap-defrag-threshold-bytes", threshold.into()),
    ];
    if u64::try_from(usage.total - usage.in_use).is_ok_and(|free| free < threshold) {
        return logger.info("Skipping defragmentation", &fields);
    }
    logger.info("defragmenting", &fields);
    let logger = logger.clone();
    host.spawn(async move {
        // It fails only if the member stops.
        if handle.defragment().await.is_ok() {
            let size = handle.latest().kv.usage().total;
            let fields = [("current-db-size-bytes", size.into())];
            logger.info("finished defragmenting directory", &fields);
        }
    });
}

/// The start of the id generator, as in etcd: two bytes of the member's id, five of the time in
/// milliseconds, one for a counter. A restarted member continues above all ids that it used before,
/// unless it used more than 256 per millisecond on average.
fn first_id(unix: Duration, member: NodeId) -> u64 {
    let millis = u64::try_from(unix.as_millis()).unwrap_or(u64::MAX);
    (member.0 << 48) | ((millis & 0xff_ffff_ffff) << 8)
}

/// Starts the archive if there is one.
fn start_archive(
    config: &Config,
    handle: &Handle,
    (cluster, member): (u64, NodeId),
    logger: &Logger,
    metrics: &Metrics,
) -> Result<Option<(ArchiveTurn, ArchiveEnd)>, Failure> {
    let Some(writer) = &config.archive else { return Ok(None) };
    let owner = config.autopilot.as_ref().map(AutopilotConfig::archive_owner).unwrap_or_default();
    let turn = ArchiveTurn::new(owner);
    let (finish, finished) = (Stop::new(), Stop::new());
    writer.start(ArchiveParts {
        handle: handle.clone(),
        turn: turn.clone(),
        cluster,
        member,
        log_dir: config.wal_dir.clone().unwrap_or_else(|| config.data_dir.join("member/log")),
        logger: logger.clone(),
        metrics: metrics.clone(),
        finish: finish.clone(),
        finished: finished.clone(),
    })?;
    Ok(Some((turn, ArchiveEnd { finish, finished })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_id_holds_the_member_the_time_and_room_for_a_counter() {
        let unix = Duration::from_millis(0x0192_3456_789a);
        let id = first_id(unix, NodeId(0xdead_beef_0000_1234));
        assert_eq!(id, 0x1234_9234_5678_9a00);
    }
}
