//! Metrics of the archive, which etcd does not have.

use prometheus::{Gauge, IntCounter, Opts, Registry};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct ArchiveCounters {
    lag: Gauge,
    failures: IntCounter,
    bytes: IntCounter,
}

impl ArchiveCounters {
    pub(super) fn new(registry: &Registry) -> ArchiveCounters {
        ArchiveCounters {
            lag: metric!(
                registry,
                Gauge,
                "keel_archive_lag_seconds",
                "How far the archive is behind, on the member that writes it; 0 on the others."
            ),
            failures: metric!(
                registry,
                IntCounter,
                "keel_archive_failures_total",
                "Requests to the archive's store that failed, and are repeated."
            ),
            bytes: metric!(
                registry,
                IntCounter,
                "keel_archive_written_bytes_total",
                "Bytes that this member wrote to the archive."
            ),
        }
    }
}

impl super::Metrics {
    /// Sets how far the archive is behind.
    pub fn archive_lag(&self, lag: Duration) {
        self.0.archive.lag.set(lag.as_secs_f64());
    }

    /// Counts a request to the archive's store that failed.
    pub fn archive_failed(&self) {
        self.0.archive.failures.inc();
    }

    /// Counts what was written to the archive.
    pub fn archive_wrote(&self, bytes: usize) {
        self.0.archive.bytes.inc_by(bytes as u64);
    }
}
