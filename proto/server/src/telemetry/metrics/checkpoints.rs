//! Metrics of the state on its way to the disk: this member's checkpoints, and snapshots from the
//! leader. They have etcd's names for its snapshot files.

use super::{InProgress, histogram};
use prometheus::{Gauge, Histogram, IntGauge, IntGaugeVec, Opts, Registry};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct Checkpoints {
    encoding: Histogram,
    total: Histogram,
    sync: Histogram,
    received: Histogram,
    received_sync: Histogram,
    applying: IntGauge,
    rollback: IntGaugeVec,
    rollback_suspended: IntGauge,
    rollback_lag: Gauge,
}

impl Checkpoints {
    pub(super) fn new(registry: &Registry) -> Checkpoints {
        Checkpoints {
            encoding: histogram(
                registry,
                "etcd_debugging_snap_save_marshalling_duration_seconds",
                "Time to encode the small parts of a checkpoint: all but the key space.",
                0.001,
                14,
            ),
            total: histogram(
                registry,
                "etcd_debugging_snap_save_total_duration_seconds",
                "Time from the start of a checkpoint until it is durable.",
                0.001,
                14,
            ),
            sync: histogram(
                registry,
                "etcd_snap_fsync_duration_seconds",
                "Time of the last write of a checkpoint, which makes it durable.",
                0.001,
                14,
            ),
            received: histogram(
                registry,
                "etcd_snap_db_save_total_duration_seconds",
                "Time to receive a snapshot from the leader and to store it in a file.",
                0.1,
                10,
            ),
            received_sync: histogram(
                registry,
                "etcd_snap_db_fsync_duration_seconds",
                "Time from the installation of the leader's snapshot until it is durable.",
                0.001,
                14,
            ),
            applying: metric!(
                registry,
                IntGauge,
                "etcd_server_snapshot_apply_in_progress_total",
                "1 while this member builds its state from the leader's snapshot."
            ),
            rollback: metric!(
                registry,
                IntGaugeVec,
                "keel_way_back_open",
                "1 while etcd of this version or a later one can start on this member's directory.",
                ["etcd_version"]
            ),
            rollback_suspended: metric!(
                registry,
                IntGauge,
                "keel_rollback_suspended",
                "1 while rollback to etcd is suspended for lack of disk space."
            ),
            rollback_lag: metric!(
                registry,
                Gauge,
                "keel_rollback_database_lag_seconds",
                "In rollback mode, the age of the oldest applied write that member/snap/db lacks."
            ),
        }
    }
}

impl super::Metrics {
    /// Says to which version of etcd the way back is open, if to any.
    pub(crate) fn rollback_version(&self, version: Option<&str>) {
        self.0.checkpoints.rollback.reset();
        if let Some(version) = version {
            self.0.checkpoints.rollback.with_label_values(&[version]).set(1);
        }
    }

    pub(crate) fn rollback_state(&self, is_suspended: bool, database_lag: Option<Duration>) {
        self.0.checkpoints.rollback_suspended.set(is_suspended.into());
        self.0.checkpoints.rollback_lag.set(database_lag.unwrap_or_default().as_secs_f64());
    }

    /// Records how long a checkpoint took to encode.
    pub(crate) fn checkpoint_encoded(&self, took: Duration) {
        self.0.checkpoints.encoding.observe(took.as_secs_f64());
    }

    /// Records the write that made a checkpoint durable.
    pub(crate) fn checkpoint_synced(&self, took: Duration) {
        self.0.checkpoints.sync.observe(took.as_secs_f64());
    }

    /// Records a checkpoint from its start to its end.
    pub(crate) fn checkpoint_saved(&self, took: Duration) {
        self.0.checkpoints.total.observe(took.as_secs_f64());
    }

    /// Records the receipt of a snapshot.
    pub(crate) fn snapshot_stored(&self, took: Duration) {
        self.0.checkpoints.received.observe(took.as_secs_f64());
    }

    /// Records how long an installed snapshot took to be durable.
    pub(crate) fn snapshot_durable(&self, took: Duration) {
        self.0.checkpoints.received_sync.observe(took.as_secs_f64());
    }

    /// Reports that a snapshot is being applied, until the returned value is dropped.
    #[must_use]
    pub(crate) fn applies_snapshot(&self) -> InProgress {
        InProgress::begin(&self.0.checkpoints.applying)
    }
}
