//! Metrics of the key space: what was executed on it, and its compaction.

use super::histogram;
use keel_core::report::Operations;
use prometheus::{Histogram, IntCounter, IntGauge, Opts, Registry};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct KeySpace {
    puts: IntCounter,
    deletes: IntCounter,
    put_bytes: IntGauge,
    open_reads: IntGauge,
    compaction_start: Histogram,
    compaction_step: Histogram,
    compaction: Histogram,
    compacted_versions: IntCounter,
    last_compaction: IntGauge,
}

impl KeySpace {
    pub(super) fn new(registry: &Registry) -> KeySpace {
        let open_reads = metric!(
            registry,
            IntGauge,
            "etcd_mvcc_db_open_read_transactions",
            "States of the key space that are held for readers: the newest one, and one for each \
             snapshot, hash and range stream in progress."
        );
        open_reads.set(1);
        KeySpace {
            puts: metric!(
                registry,
                IntCounter,
                "etcd_mvcc_put_total",
                "Keys put by this member, including those in transactions."
            ),
            deletes: metric!(
                registry,
                IntCounter,
                "etcd_mvcc_delete_total",
                "Deletions of a key or a range applied by this member, including those in \
                 transactions."
            ),
            put_bytes: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "Size of all keys and values put by this member since its start."
            ),
            open_reads,
            compaction_start: histogram(
                registry,
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                "How long requests waited while a compaction took effect for readers.",
                0.5,
                14,
            ),
            compaction_step: histogram(
                registry,
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "How long requests waited for each step of a compaction.",
                1.0,
                13,
            ),
            compaction: histogram(
                registry,
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Duration of compactions, from their request to the removal of the last version.",
                100.0,
                14,
            ),
            compacted_versions: metric!(
                registry,
                IntCounter,
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Versions of keys removed by compactions."
            ),
            last_compaction: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_db_compaction_last",
                "Unix time at which the last compaction ended; 0 before the first one."
            ),
        }
    }
}

impl super::Metrics {
    /// Counts executed operations.
    pub(crate) fn operations(&self, operations: Operations) {
        let Operations { ranges, puts, deletes, txns, put_bytes } = operations;
        let counts = &self.0.key_space;
        for (counter, count) in [
            (&self.1.ranges, ranges),
            (&counts.puts, puts),
            (&counts.deletes, deletes),
            (&self.1.txns, txns),
        ] {
            if count > 0 {
                counter.inc_by(count);
            }
        }
        if put_bytes > 0 {
            counts.put_bytes.add(i64::try_from(put_bytes).unwrap_or(i64::MAX));
        }
    }

    /// Counts a reader that holds a state for long, until the returned value is dropped.
    #[must_use]
    pub(crate) fn long_read(&self) -> InProgress {
        InProgress::begin(&self.0.key_space.open_reads)
    }

    /// Records how long the step took that started a compaction.
    pub(crate) fn compaction_started(&self, pause: Duration) {
        self.0.key_space.compaction_start.observe(millis(pause));
    }

    /// Records a step of a compaction, and the versions that it removed.
    pub(crate) fn compaction_step(&self, pause: Duration, removed: u64) {
        self.0.key_space.compaction_step.observe(millis(pause));
        self.0.key_space.compacted_versions.inc_by(removed);
    }

    /// Records a finished compaction: its end as the time since 1970, and its duration.
    pub fn compacted(&self, unix: Duration, took: Duration) {
        self.0.key_space.compaction.observe(millis(took));
        self.0.key_space.last_compaction.set(i64::try_from(unix.as_secs()).unwrap_or(i64::MAX));
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

/// Something that a gauge counts until this is dropped.
#[derive(Debug)]
pub(crate) struct InProgress(IntGauge);

impl InProgress {
    pub(super) fn begin(gauge: &IntGauge) -> InProgress {
        gauge.inc();
        InProgress(gauge.clone())
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.dec();
    }
}
