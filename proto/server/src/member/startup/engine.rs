//! The parts that a server has once: recovery, the node in its driver, and the handle to both.

use super::actions::{self, InitialState};
use crate::admission::Admission;
use crate::member::archive::{ArchiveEnd, ArchiveParts, ArchiveTurn};
use crate::member::autopilot::{PeerHost, Pilot};
use crate::member::config::{AutopilotConfig, CompactionPace, Config};
use crate::member::driver::publisher::StatePublisher;
use crate::member::driver::recorder::{OpenRecorder, RecordedNode};
use crate::member::driver::{Driver, MemberFiles, Scrubber, ServiceRequests, Shutdown};
use crate::member::links::PeerLinks;
use crate::member::listen::peers::PeerServices;
use crate::member::monitor::collector::Collector;
use crate::member::monitor::health_log::HealthLog;
use crate::member::monitor::notes::Notes;
use crate::member::monitor::quota_warning::QuotaWarning;
use crate::member::monitor::slow_log::log_slow_requests;
use crate::member::monitor::{holders, lifecycle_log};
use crate::member::rollback::RollbackRunner;
use crate::member::runtime::ServerRuntime;
use crate::node::LeaderClient;
use crate::peer::headers::PeerIdentity;
use crate::telemetry::audit::AuditLog;
use crate::telemetry::top::CallCounts;
use crate::{Handle, HubHandle, MemberInfo, Metrics, PublishedState, Timing};
use keel_core::members::Member;
use keel_core::node::{AutoCompaction, StartTimes};
use keel_core::store::auth::Tokens;
use keel_core::store::mvcc::Usage;
use keel_core::{Boot, Input, NodeId, Planner, Resources, Ticket};
use keel_host::storage::Storage;
use keel_host::{Failure, Host, Logger, Stop, Time};
use keel_transport::balancer::has_dedicated_driver;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Events from peers that may wait for the driver.
const PEER_INPUTS_MAX: usize = 4096;
/// Requests to the leader that may wait to be forwarded.
const LEADER_CALLS_MAX: usize = 4096;

/// The driver, and what must end after it.
pub(super) struct Engine<H> {
    pub(super) driver: Driver<H>,
    /// Tells the driver to write its last checkpoint and end.
    pub(super) finish: Stop,
    /// Sends trace spans to the collector. It must finish after the last call.
    pub(super) collector: Option<Collector>,
    /// Ends the archive's thread after the driver.
    pub(super) archive: Option<ArchiveEnd>,
    pub(super) audit: AuditLog,
}

/// What the parts of an engine are made from.
pub(super) struct EngineBuilder<'a, H> {
    pub(super) config: &'a Config,
    pub(super) host: &'a PeerHost<H>,
    pub(super) seed: u64,
    pub(super) logger: &'a Logger,
    pub(super) metrics: &'a Metrics,
    pub(super) admission: &'a Admission,
    pub(super) stop: &'a Stop,
}

impl<H: ServerRuntime> EngineBuilder<'_, H> {
    /// Recovers the state on the disk and creates the driver, which the caller runs on this thread.
    ///
    /// # Errors
    ///
    /// The disk's data is unusable, or this member does not fit the cluster.
    pub(super) async fn build(
        &self,
        mut disk: Box<dyn Storage>,
        pilot: Option<&mut Pilot>,
        recorder: OpenRecorder<'_>,
        hubs: Vec<HubHandle>,
    ) -> Result<(Engine<H>, PeerServices, Arc<MemberInfo>), Failure> {
        let EngineBuilder { config, host, seed, logger, metrics, .. } = *self;
        let audit = self.open_audit_log()?;
        let routes = pilot.as_ref().map(|it| it.exchange.routes.clone()).unwrap_or_default();
        let any_host = host.erased();
        let load = actions::load(config, &any_host, pilot, seed, &host.runtime, &mut *disk, logger);
        let (state, rollback) = Box::pin(load).await?;
        let InitialState { node_config: mine, initial_cluster, planner, boot } = state;

        let node = self.node(&mine, boot, &planner, &mut *disk, recorder)?;
        let (handle, requests, publisher) = self.channels(&mine, &node, hubs);
        if config.defragment_from > 0 {
            let usage = node.view().kv.usage();
            defragment(host, logger, handle.clone(), usage, config.defragment_from);
        }
        let (turn, archive) = self.start_archive(&mine, &handle)?.unzip();
        let (leader, leader_calls) = LeaderClient::new(LEADER_CALLS_MAX);
        let (info, collector) = self.member_info(&mine, leader, audit.clone());
        let version = rollback.as_ref().map(|rollback| rollback.version.reported());
        let files = self.files(planner, disk, rollback, turn, &handle);

        let (inputs, peer_inputs) = mpsc::channel(PEER_INPUTS_MAX);
        let mut others = initial_cluster.members;
        others.remove(&mine.id);
        let peer_urls = config.advertise_peer_urls.clone().into();
        let mut peers = PeerServices {
            me: PeerIdentity { cluster: mine.cluster_id, member: mine.id, peer_urls },
            handle: handle.clone(),
            initial_peers: others.keys().copied().collect(),
            inputs,
            leader_calls,
            routes,
            readers: Vec::new(),
            version,
        };
        let links = self.links(&mine, &others, &mut peers);

        let finish = Stop::new();
        let driver = Driver::new(
            config,
            node,
            files,
            (requests, publisher),
            (links, peer_inputs),
            (self.notes(&mine, audit.clone()), HealthLog::new(logger.clone(), mine.election)),
            Shutdown::new(config, finish.clone(), self.stop.clone(), Ticket(handle.next_id())),
        )
        .with_shadow(config.shadow.clone());
        metrics.gates(&config.gates);
        metrics.switches(&config.switches());
        Ok((Engine { driver, finish, collector, archive, audit }, peers, info))
    }

    /// Opens the audit log, if there is one.
    fn open_audit_log(&self) -> Result<AuditLog, Failure> {
        let Some(audit) = &self.config.audit else { return Ok(AuditLog::default()) };
        let time = self.host.time().clone();
        let (log, writer) = AuditLog::new(audit.level, time, self.logger, self.metrics);
        (audit.start)(&audit.outputs, writer)?;
        Ok(log)
    }

    /// The node, on the state that was recovered.
    fn node(
        &self,
        mine: &keel_core::Config,
        boot: Boot,
        planner: &Planner,
        disk: &mut dyn Storage,
        recorder: OpenRecorder<'_>,
    ) -> Result<RecordedNode, Failure> {
        let EngineBuilder { config, host, seed, logger, .. } = *self;
        let (now, unix) = (host.time().now(), host.time().unix());
        let recorder = recorder(seed, unix.saturating_sub(Duration::from_nanos(now.0)))?;
        let starts = match mine.auto_compaction {
            AutoCompaction::Periodic(kept) => {
                Some(StartTimes::parse(&disk.start_times(), unix, kept))
            }
            AutoCompaction::Off | AutoCompaction::Revision(_) => None,
        };
        let resources = Resources::new(config.limits.memory_bytes, planner.is_disk_full())
            .with_leader_priority(config.leader_priority)
            .compacting_at_quota(config.compacts_at_quota)
            .with_expired_revision(starts.as_ref().and_then(StartTimes::expired_revision))
            .shadowing(config.shadow.is_some());
        let mut node = RecordedNode::new(mine.clone(), boot, seed, now, resources, recorder);
        if let Some(starts) = starts {
            record_start(starts, node.view().kv.revision(), disk, logger);
        }
        node.set_read_ahead(disk.read_ahead());
        if let Some(CompactionPace { versions, pause }) = config.compaction_pace {
            node.step(now, Input::CompactionPace { versions, pause });
        }
        lifecycle_log::recovered(logger, &config.authentication.tokens, mine, &node.view());
        lifecycle_log::warn_of_open_peer_port(logger, config, &node.view());
        Ok(node)
    }

    /// The services' handle to the node, and the driver's ends of it: for requests, and for views and events.
    fn channels(
        &self,
        mine: &keel_core::Config,
        node: &RecordedNode,
        hubs: Vec<HubHandle>,
    ) -> (Handle, ServiceRequests, StatePublisher) {
        let first = Ticket::first(mine.id, self.host.time().unix()).0;
        let tokens = Tokens::new(self.config.authentication.ttl);
        let shared = PublishedState::new(node.view(), node.status(), first, tokens);
        let (sender, inbox) = mpsc::channel(self.config.limits.inbox);
        let (sender_ahead, ahead) = mpsc::channel(self.config.limits.inbox);
        (
            Handle::new(sender, sender_ahead, Arc::clone(&shared)),
            ServiceRequests::new(inbox, ahead, mine.election),
            StatePublisher::new(shared, node.status(), hubs),
        )
    }

    /// Starts the archive if there is one.
    fn start_archive(
        &self,
        mine: &keel_core::Config,
        handle: &Handle,
    ) -> Result<Option<(ArchiveTurn, ArchiveEnd)>, Failure> {
        let config = self.config;
        let Some(writer) = &config.archive else { return Ok(None) };
        let owner = config.autopilot.as_ref().map(AutopilotConfig::archive_owner);
        let turn = ArchiveTurn::new(owner.unwrap_or_default());
        let (finish, finished) = (Stop::new(), Stop::new());
        writer.start(ArchiveParts {
            handle: handle.clone(),
            turn: turn.clone(),
            cluster: mine.cluster_id,
            member: mine.id,
            log_dir: config.wal_dir.clone().unwrap_or_else(|| config.data_dir.join("member/log")),
            logger: self.logger.clone(),
            metrics: self.metrics.clone(),
            finish: finish.clone(),
            finished: finished.clone(),
        })?;
        Ok(Some((turn, ArchiveEnd { finish, finished })))
    }

    /// What the services know about the member. Starts the tasks that take their slow requests and their spans.
    fn member_info(
        &self,
        mine: &keel_core::Config,
        leader: LeaderClient,
        audit: AuditLog,
    ) -> (Arc<MemberInfo>, Option<Collector>) {
        let EngineBuilder { config, host, logger, metrics, .. } = *self;
        let time = host.time().clone();
        let (timing, slow) = Timing::new(move || time.now(), config.limits.slow);
        host.spawn(log_slow_requests(logger.clone(), host.time().clone(), slow));
        if config.limits.extensive {
            metrics.extensive();
        }
        let begin = |tracing| Collector::begin(&host.erased().runtime, logger, tracing);
        let (spans, collector) = config.tracing.clone().map(begin).unzip();
        let info = MemberInfo {
            cluster_id: mine.cluster_id,
            member_id: mine.id.0,
            request_bytes: config.limits.request_bytes,
            txn_ops: config.limits.txn_ops,
            quota_bytes: mine.quota_bytes,
            access: config.limits.access.clone(),
            authentication: config.authentication.clone(),
            leader,
            timing,
            spans: spans.unwrap_or_default(),
            logger: logger.clone(),
            audit,
            counts: CallCounts::default(),
        };
        (Arc::new(info), collector)
    }

    /// The driver's files. Starts the task that releases quarantined copies.
    fn files(
        &self,
        planner: Planner,
        disk: Box<dyn Storage>,
        rollback: Option<RollbackRunner>,
        turn: Option<ArchiveTurn>,
        handle: &Handle,
    ) -> MemberFiles<H> {
        let EngineBuilder { config, host, logger, metrics, stop, .. } = *self;
        if let Some(quarantine) = disk.quarantine() {
            // A start on a tight disk must not refuse writes before the copies are listed.
            handle.set_has_spare_copy(true);
            host.runtime.spawn(holders::release_copies(
                quarantine,
                handle.clone(),
                host.runtime.time().clone(),
                logger.clone(),
                stop.clone(),
            ));
        }
        if rollback.is_some() {
            lifecycle_log::warn_of_history_for_etcd(logger, config);
        }
        let rollback = rollback.map(|rollback| rollback.with_metrics(metrics));
        let turn = turn.map(|turn| (turn, config.unarchived_bytes_max()));
        let scrubber = Scrubber::new(logger, metrics);
        MemberFiles::new(host.runtime.clone(), planner, disk, rollback, turn, scrubber)
    }

    /// The links to the `others`. Adds to `peers` the shards that read their streams.
    fn links(
        &self,
        mine: &keel_core::Config,
        others: &BTreeMap<NodeId, Member>,
        peers: &mut PeerServices,
    ) -> PeerLinks<PeerHost<H>> {
        let mut links = PeerLinks::new(
            self.host.clone(),
            peers.me.clone(),
            peers.inputs.clone(),
            self.metrics.clone(),
            mine.election + Duration::from_secs(1),
            others.iter().map(|(id, member)| (*id, member.peer_urls.clone())).collect(),
        )
        .with_routes(peers.routes.clone())
        .with_read_timeout(self.config.peer_read_timeout)
        .with_admission(self.admission.clone())
        .with_logger(self.logger.clone());
        let shards = self.config.shards.get();
        if has_dedicated_driver(shards) {
            peers.readers.extend((1..shards).map(|_| links.add_reader_shard()));
        }
        links
    }

    fn notes(&self, mine: &keel_core::Config, audit: AuditLog) -> Notes {
        let quota = (!self.config.compacts_at_quota).then(|| QuotaWarning::new(mine.quota_bytes));
        Notes::new(self.logger.clone(), self.metrics.clone(), mine.id)
            .warning_from(self.config.limits.slow.apply)
            .expecting_heartbeats(mine.heartbeat)
            .with_quota_warning(quota)
            .with_audit_log(audit)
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
