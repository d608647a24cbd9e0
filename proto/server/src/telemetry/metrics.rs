//! etcd's metrics, under etcd's names.
//!
//! Values that are part of the state are read at each scrape; all others are counted as they
//! happen.

// A macro can only be used after its definition, so this one precedes the modules.
macro_rules! metric {
    ($registry:ident, $kind:ident, $name:expr, $help:expr) => {{
        let metric =
            $kind::with_opts(Opts::new($name, $help)).expect(crate::telemetry::metrics::VALID);
        $registry.register(Box::new(metric.clone())).expect(crate::telemetry::metrics::VALID);
        metric
    }};
    ($registry:ident, $kind:ident, $name:expr, $help:expr, $labels:expr) => {{
        let metric =
            $kind::new(Opts::new($name, $help), &$labels).expect(crate::telemetry::metrics::VALID);
        $registry.register(Box::new(metric.clone())).expect(crate::telemetry::metrics::VALID);
        metric
    }};
}

mod absent;
mod admission;
mod archive;
mod checkpoints;
mod clients;
mod durations;
mod gauges;
mod key_space;
mod maintenance;
mod peers;
mod shards;
mod transfers;
mod watches;

pub(crate) use durations::RequestKind;
pub use keel_transport::metrics::{Call, Calls, Process};
pub(crate) use keel_transport::metrics::{StreamingCall, code_name};
pub(crate) use key_space::InProgress;
pub use transfers::Transfer;
pub use watches::HubCounts;
pub(crate) use watches::{QueuedEvents, SentTogether, events};

use crate::telemetry::timing::Timing;
use admission::AdmissionMetrics;
use archive::ArchiveCounters;
use checkpoints::Checkpoints;
use gauges::Gauges;
use keel_core::command::Kind;
use keel_core::report::{Operations, Work};
use keel_core::{Status as NodeStatus, View};
use keel_transport::metrics::VALID;
use key_space::KeySpace;
use maintenance::MaintenanceDurations;
use peers::PeerCounters;
use prometheus::{
    Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    exponential_buckets,
};
use shards::{AllShardMetrics, ShardMetrics};
use std::sync::Arc;
use std::time::Duration;
use watches::Watches;

/// A feature gate under etcd's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeatureGate {
    /// Its name.
    pub name: &'static str,
    /// Its stage in etcd: `ALPHA` or `BETA`.
    pub stage: &'static str,
    /// Whether it is enabled.
    pub on: bool,
}

/// The classic text format, which every scraper reads.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// All of a member's metrics; clones share them.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<MetricFamilies>, Arc<ShardMetrics>);

#[derive(Debug)]
struct MetricFamilies {
    registry: Registry,
    shards: AllShardMetrics,
    health_success: IntCounter,
    health_failures: IntCounter,
    checks: IntGaugeVec,
    checks_total: IntCounterVec,
    fsync: Histogram,
    log_write: Histogram,
    logged: IntGauge,
    backend_commit: Histogram,
    backend_write: Histogram,
    leader_changes: IntCounter,
    lease_expired: IntCounter,
    lease_granted: IntCounter,
    lease_revoked: IntCounter,
    lease_renewed: IntCounter,
    lease_ttls: Histogram,
    read_indexes_failed: IntCounter,
    read_indexes_slow: IntCounter,
    learners_promoted: IntCounter,
    promotions_failed: IntCounterVec,
    failed: IntCounter,
    key_space: KeySpace,
    checkpoints: Checkpoints,
    maintenance: MaintenanceDurations,
    watches: Watches,
    peers: PeerCounters,
    gauges: Gauges,
    gates: IntGaugeVec,
    switches: IntGaugeVec,
    audit_lines_lost: IntCounter,
    certificate_expiry: IntGaugeVec,
    admission: AdmissionMetrics,
    archive: ArchiveCounters,
}

/// Registers a histogram whose buckets begin at `start` and double.
fn histogram(registry: &Registry, name: &str, help: &str, start: f64, buckets: usize) -> Histogram {
    let buckets = exponential_buckets(start, 2.0, buckets).expect("the buckets grow");
    let histogram = Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets));
    let histogram = histogram.expect(VALID);
    registry.register(Box::new(histogram.clone())).expect(VALID);
    histogram
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// All metrics, at zero.
    #[must_use]
    pub fn new() -> Metrics {
        let registry = Registry::new();
        absent::register(&registry);
        let families = Arc::new(MetricFamilies {
            shards: AllShardMetrics::default(),
            health_success: metric!(
                registry,
                IntCounter,
                "etcd_server_health_success",
                "Requests to /health that were answered with success."
            ),
            health_failures: metric!(
                registry,
                IntCounter,
                "etcd_server_health_failures",
                "Requests to /health that were answered with a failure."
            ),
            checks: metric!(
                registry,
                IntGaugeVec,
                "etcd_server_healthcheck",
                "Result of the last run of each check of /livez and /readyz: 1 is success.",
                ["type", "name"]
            ),
            checks_total: metric!(
                registry,
                IntCounterVec,
                "etcd_server_healthchecks_total",
                "Runs of each check of /livez and /readyz, by result.",
                ["type", "name", "status"]
            ),
            leader_changes: metric!(
                registry,
                IntCounter,
                "etcd_server_leader_changes_seen_total",
                "Changes of the leader seen by this member, the first election included."
            ),
            lease_expired: metric!(
                registry,
                IntCounter,
                "etcd_debugging_server_lease_expired_total",
                "Leases that expired while this member led."
            ),
            lease_granted: metric!(
                registry,
                IntCounter,
                "etcd_debugging_lease_granted_total",
                "Leases granted."
            ),
            lease_revoked: metric!(
                registry,
                IntCounter,
                "etcd_debugging_lease_revoked_total",
                "Leases revoked, by clients or because they expired."
            ),
            lease_renewed: metric!(
                registry,
                IntCounter,
                "etcd_debugging_lease_renewed_total",
                "Leases renewed while this member led."
            ),
            lease_ttls: histogram(
                &registry,
                "etcd_debugging_lease_ttl_total",
                "Time to live of granted leases, in seconds.",
                1.0,
                24,
            ),
            read_indexes_failed: metric!(
                registry,
                IntCounter,
                "etcd_server_read_indexes_failed_total",
                "Linearizable reads that failed because no leader confirmed them."
            ),
            read_indexes_slow: metric!(
                registry,
                IntCounter,
                "etcd_server_slow_read_indexes_total",
                "Linearizable reads that no leader confirmed in time."
            ),
            learners_promoted: metric!(
                registry,
                IntCounter,
                "etcd_server_learner_promote_successes",
                "Learners promoted to voters by this member as leader."
            ),
            promotions_failed: metric!(
                registry,
                IntCounterVec,
                "etcd_server_learner_promote_failures",
                "Promotions of learners refused by this member as leader, by reason.",
                ["Reason"]
            ),
            failed: metric!(
                registry,
                IntCounter,
                "etcd_server_proposals_failed_total",
                "Failed proposals: they timed out or there was no leader."
            ),
            fsync: histogram(
                &registry,
                "etcd_disk_wal_fsync_duration_seconds",
                "Time to make a batch of WAL records durable.",
                0.001,
                14,
            ),
            log_write: histogram(
                &registry,
                "etcd_disk_wal_write_duration_seconds",
                "Time to write a batch of WAL records, without its sync where that is separate.",
                0.001,
                14,
            ),
            logged: metric!(
                registry,
                IntGauge,
                "etcd_disk_wal_write_bytes_total",
                "Bytes written to the WAL since the start."
            ),
            backend_commit: histogram(
                &registry,
                "etcd_disk_backend_commit_duration_seconds",
                "Time of each background write to the state files.",
                0.001,
                14,
            ),
            backend_write: histogram(
                &registry,
                "etcd_debugging_disk_backend_commit_write_duration_seconds",
                "Time of each background write to the state files, which is nothing but the write.",
                0.001,
                14,
            ),
            key_space: KeySpace::new(&registry),
            checkpoints: Checkpoints::new(&registry),
            maintenance: MaintenanceDurations::new(&registry),
            watches: Watches::new(&registry),
            peers: PeerCounters::new(&registry),
            gates: metric!(
                registry,
                IntGaugeVec,
                "etcd_server_feature_enabled",
                "1 for each enabled feature gate, 0 for the others.",
                ["name", "stage"]
            ),
            switches: metric!(
                registry,
                IntGaugeVec,
                "keel_flag_enabled",
                "1 if a flag that changes what clients can rely on is on, else 0.",
                ["name"]
            ),
            audit_lines_lost: metric!(
                registry,
                IntCounter,
                "keel_audit_lost_lines_total",
                "Lines that an output of the audit log did not get, because it was full or too slow."
            ),
            certificate_expiry: metric!(
                registry,
                IntGaugeVec,
                "keel_certificate_expiry_timestamp_seconds",
                "When the certificates in use from each file expire, in seconds since 1970.",
                ["file"]
            ),
            admission: AdmissionMetrics::new(&registry),
            archive: ArchiveCounters::new(&registry),
            gauges: Gauges::new(&registry),
            registry,
        });
        let shard = families.shards.add();
        Metrics(families, shard)
    }

    /// The same metrics for one of several shards, on whose thread this is called.
    pub(crate) fn on_shard(&self) -> Metrics {
        Metrics(Arc::clone(&self.0), self.0.shards.add())
    }

    /// Sets the gauges of the feature gates.
    pub fn gates(&self, gates: &[FeatureGate]) {
        for FeatureGate { name, stage, on } in gates {
            self.0.gates.with_label_values(&[name, stage]).set(i64::from(*on));
        }
    }

    /// Sets the gauges of flags that are on or off.
    pub(crate) fn switches(&self, switches: &[(&str, bool)]) {
        for (name, on) in switches {
            self.0.switches.with_label_values(&[name]).set(i64::from(*on));
        }
    }

    /// Counts the start of a gRPC call.
    #[must_use]
    pub fn begin(&self, service: &str, method: &str, timing: &Timing) -> Call {
        self.1.calls.begin(service, method, timing)
    }

    /// The same for the method at this position in the table.
    pub(crate) fn begin_at(&self, rpc: Option<usize>, timing: &Timing) -> Call {
        self.1.calls.begin_at(rpc, timing)
    }

    /// The counter of messages that clients send in the streams of a method.
    pub(crate) fn received_messages(&self, service: &str, method: &str) -> IntCounter {
        self.1.calls.received(service, method)
    }

    /// Also records how long calls take, by method: etcd's `--metrics=extensive`.
    pub fn extensive(&self) {
        self.0.shards.extensive();
    }

    /// Records a request. A change is a success if it was applied, whatever its result.
    pub(crate) fn request(&self, asked: RequestKind, success: bool, took: Duration) {
        self.1.durations.request(asked, success, took.as_secs_f64());
    }

    /// Records a range read outside of transactions.
    pub(crate) fn range(&self, success: bool, took: Duration) {
        self.operations(Operations { ranges: 1, ..Operations::default() });
        self.1.durations.range(success, took.as_secs_f64());
    }

    /// Records applied changes, which took this long together.
    pub fn applied(&self, work: Work, took: Duration) {
        self.operations(work.operations());
        let each = took.as_secs_f64() / f64::from(work.total().max(1));
        for (kind, success, count) in work.iter() {
            self.1.durations.apply(kind, success, count, each);
            match kind {
                Kind::Grant if success => self.0.lease_granted.inc_by(count.into()),
                Kind::Revoke if success => self.0.lease_revoked.inc_by(count.into()),
                _ => {}
            }
        }
    }

    /// Records the time to live of a granted lease.
    pub(crate) fn lease_granted(&self, ttl: i64) {
        self.0.lease_ttls.observe(ttl as f64);
    }

    /// Counts renewals of leases by this member as leader.
    pub(crate) fn leases_renewed(&self, count: usize) {
        self.0.lease_renewed.inc_by(count as u64);
    }

    /// Counts a failed ReadIndex request; `in_time` is false if it timed out.
    pub(crate) fn read_index_failed(&self, in_time: bool) {
        self.0.read_indexes_failed.inc();
        if !in_time {
            self.0.read_indexes_slow.inc();
        }
    }

    /// Counts a learner that this member has promoted.
    pub(crate) fn learner_promoted(&self) {
        self.0.learners_promoted.inc();
    }

    /// Counts a learner that this member has refused to promote.
    pub(crate) fn promotion_failed(&self, reason: &str) {
        self.0.promotions_failed.with_label_values(&[reason]).inc();
    }

    /// Records the duration of a hash over the history (`HashKV`).
    pub(crate) fn hash_of_revision(&self, took: Duration) {
        self.0.maintenance.hash_of_revision(took);
    }

    /// Records the duration of a hash over the whole database (`Hash`).
    pub(crate) fn hash_of_all(&self, took: Duration) {
        self.0.maintenance.hash_of_all(took);
    }

    /// Records how long a snapshot for a client took, from its start to the last byte sent.
    pub(crate) fn snapshot_sent(&self, took: Duration) {
        self.0.maintenance.snapshot_sent(took);
    }

    /// Records a defragmentation that a client requested.
    pub(crate) fn defragmented(&self, took: Duration) {
        self.0.maintenance.defragmented(took);
    }

    pub(crate) fn scrubbed(&self, bytes: usize) {
        self.0.maintenance.scrubbed(bytes);
    }

    pub(crate) fn found_damaged_file(&self) {
        self.0.maintenance.found_damaged_file();
    }

    /// Reports a defragmentation until the returned value is dropped.
    #[must_use]
    pub(crate) fn defragments(&self) -> InProgress {
        self.0.maintenance.defragments()
    }

    /// The gauges of a hub of watches.
    #[must_use]
    pub fn hub(&self) -> HubCounts {
        self.0.watches.hub()
    }

    /// Counts a read or a change that took too long.
    pub(crate) fn slow_apply(&self) {
        self.1.durations.slow_apply();
    }

    /// Counts a pending proposal until the returned value is dropped.
    #[must_use]
    pub fn proposal(&self) -> PendingProposal {
        self.1.pending.inc();
        PendingProposal(Arc::clone(&self.1))
    }

    /// Counts a proposal that failed or was not applied in time.
    pub(crate) fn proposal_failed(&self) {
        self.0.failed.inc();
    }

    /// The counter of lines that the audit log has lost.
    pub(crate) fn audit_lines_lost(&self) -> &IntCounter {
        &self.0.audit_lines_lost
    }

    /// The counters of bytes received from clients and sent to them.
    #[must_use]
    pub fn traffic(&self) -> (IntCounter, IntCounter) {
        (self.1.received.clone(), self.1.sent.clone())
    }

    /// Adds the metrics of another collector, such as those of the process.
    ///
    /// # Panics
    ///
    /// A metric of that name is registered already.
    pub fn register(&self, collector: impl prometheus::core::Collector + 'static) {
        self.0.registry.register(Box::new(collector)).expect(VALID);
    }

    /// Counts a request to `/health`.
    pub fn health(&self, well: bool) {
        if well {
            self.0.health_success.inc();
        } else {
            self.0.health_failures.inc();
        }
    }

    /// Records the result of a check of `/livez` or `/readyz`.
    pub(crate) fn checked(&self, kind: &str, name: &str, well: bool) {
        self.0.checks.with_label_values(&[kind, name]).set(well.into());
        let status = if well { "success" } else { "error" };
        self.0.checks_total.with_label_values(&[kind, name, status]).inc();
    }

    /// Counts bytes written to the log.
    pub fn logged(&self, bytes: usize) {
        self.0.logged.add(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Records the duration of a log sync.
    pub fn fsync(&self, seconds: f64) {
        self.0.fsync.observe(seconds);
    }

    /// Records the duration of a write to the log.
    pub(crate) fn log_written(&self, took: Duration) {
        self.0.log_write.observe(took.as_secs_f64());
    }

    /// Records the duration of a write to the state files.
    pub(crate) fn backend_commit(&self, seconds: f64) {
        self.0.backend_commit.observe(seconds);
        self.0.backend_write.observe(seconds);
    }

    /// Counts a newly known leader.
    pub fn leader_changed(&self) {
        self.0.leader_changes.inc();
    }

    /// Counts an expired lease.
    pub(crate) fn lease_expired(&self) {
        self.0.lease_expired.inc();
    }

    /// All metrics in Prometheus' text format.
    #[must_use]
    pub fn exposition(&self, view: &View, status: &NodeStatus, quota: i64) -> String {
        self.0.gauges.set(view, status, quota);
        self.0.peers.forget(status.id, |peer| view.cluster.removed.contains(peer));
        self.exposition_without_state()
    }

    /// The same before the member has a state, whose gauges are then zero.
    pub(crate) fn exposition_without_state(&self) -> String {
        self.0.shards.exposition(self.0.registry.gather())
    }

    /// Sets the time since 1970 at which a file's certificates expire.
    pub(crate) fn certificate_expires(&self, file: &str, end: Duration) {
        self.0.certificate_expiry.with_label_values(&[file]).set(end.as_secs().cast_signed());
    }
}

/// A pending proposal.
#[derive(Debug)]
pub struct PendingProposal(Arc<ShardMetrics>);

impl Drop for PendingProposal {
    fn drop(&mut self) {
        self.0.pending.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Status;

    #[test]
    fn names_come_out_as_etcd_writes_them() {
        let metrics = Metrics::new();
        let call = metrics.begin("etcdserverpb.KV", "Put", &Timing::still());
        call.end(&Status::ok(""));
        let text = metrics.exposition_without_state();
        assert!(text.contains("# TYPE etcd_mvcc_put_total counter\netcd_mvcc_put_total 0\n"));
        assert!(text.contains(
            "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\",\
             grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1"
        ));
    }
}
