//! Metrics of the archive, which etcd does not have.

use prometheus::{Gauge, IntCounter, Opts, PullingGauge, Registry};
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
                "How far the archive is behind, on the member that writes it and on those without a leader; 0 on the others."
            ),
            failures: metric!(
                registry,
                IntCounter,
                "keel_archive_failures_total",
                "Requests to the archive's store that failed and are retried."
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
    /// Adds the age of the archive's newest restorable moment, which is infinite if `age` knows none. It is
    /// computed for each scrape, so it also grows while the archive's thread hangs.
    pub fn watch_archive_age(&self, age: impl Fn() -> Option<Duration> + Send + Sync + 'static) {
        let gauge = PullingGauge::new(
            "keel_archive_restorable_age_seconds",
            "The age of the archive's newest known recovery point.",
            Box::new(move || age().map_or(f64::INFINITY, |age| age.as_secs_f64())),
        );
        let gauge = Box::new(gauge.expect(super::VALID));
        // There is one if the member starts for a second time in its process.
        let _ = self.0.registry.unregister(gauge.clone());
        self.0.registry.register(gauge).expect(super::VALID);
    }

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
