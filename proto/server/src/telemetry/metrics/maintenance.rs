//! How long maintenance of the whole state takes, and what the scrub finds.

use super::{InProgress, histogram};
use prometheus::{Histogram, IntCounter, IntGauge, Opts, Registry};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct MaintenanceDurations {
    revision_hash: Histogram,
    hash: Histogram,
    snapshot: Histogram,
    defragmentation: Histogram,
    defragmenting: IntGauge,
    scrubbed_bytes: IntCounter,
    damaged_files: IntCounter,
}

impl MaintenanceDurations {
    pub(super) fn new(registry: &Registry) -> MaintenanceDurations {
        MaintenanceDurations {
            revision_hash: histogram(
                registry,
                "etcd_mvcc_hash_rev_duration_seconds",
                "Time to hash the key space at a revision (HashKV).",
                0.01,
                15,
            ),
            hash: histogram(
                registry,
                "etcd_mvcc_hash_duration_seconds",
                "Time to hash the whole database (Hash).",
                0.01,
                15,
            ),
            snapshot: histogram(
                registry,
                "etcd_disk_backend_snapshot_duration_seconds",
                "Time to send a snapshot to a client.",
                0.01,
                17,
            ),
            defragmentation: histogram(
                registry,
                "etcd_disk_backend_defrag_duration_seconds",
                "Time of requested defragmentations.",
                0.1,
                13,
            ),
            defragmenting: metric!(
                registry,
                IntGauge,
                "etcd_disk_defrag_inflight",
                "1 while this member defragments on request. It keeps serving meanwhile."
            ),
            scrubbed_bytes: metric!(
                registry,
                IntCounter,
                "keel_scrub_read_bytes_total",
                "Bytes of state files that the scrub has verified."
            ),
            damaged_files: metric!(
                registry,
                IntCounter,
                "keel_scrub_damaged_files_total",
                "State files in which the scrub has found damage."
            ),
        }
    }

    pub(super) fn hash_of_revision(&self, took: Duration) {
        self.revision_hash.observe(took.as_secs_f64());
    }

    pub(super) fn hash_of_all(&self, took: Duration) {
        self.hash.observe(took.as_secs_f64());
    }

    pub(super) fn snapshot_sent(&self, took: Duration) {
        self.snapshot.observe(took.as_secs_f64());
    }

    pub(super) fn defragmented(&self, took: Duration) {
        self.defragmentation.observe(took.as_secs_f64());
    }

    pub(super) fn scrubbed(&self, bytes: usize) {
        self.scrubbed_bytes.inc_by(bytes as u64);
    }

    pub(super) fn found_damaged_file(&self) {
        self.damaged_files.inc();
    }

    pub(super) fn defragments(&self) -> InProgress {
        InProgress::begin(&self.defragmenting)
    }
}
