//! Metrics of the clients' memory and of those who are held back, which etcd does not have.

use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

#[derive(Debug)]
pub(super) struct AdmissionMetrics {
    memory: IntGauge,
    limit: IntGauge,
    state: IntGauge,
    total: IntCounterVec,
    redirected: IntCounterVec,
    clients: IntGaugeVec,
}

impl AdmissionMetrics {
    pub(super) fn new(registry: &Registry) -> AdmissionMetrics {
        let metrics = AdmissionMetrics {
            memory: metric!(
                registry,
                IntGauge,
                "keel_client_memory_bytes",
                "Memory for the requests, responses and events of clients."
            ),
            limit: metric!(
                registry,
                IntGauge,
                "keel_client_memory_limit_bytes",
                "The memory budget for clients."
            ),
            state: metric!(
                registry,
                IntGauge,
                "keel_client_state_bytes",
                "Memory for the watches, open calls and connections of clients."
            ),
            total: metric!(
                registry,
                IntCounterVec,
                "keel_held_back_total",
                "Throttled calls, by exhausted resource and outcome.",
                ["resource", "outcome"]
            ),
            redirected: metric!(
                registry,
                IntCounterVec,
                "keel_redirected_total",
                "Calls and streams that were sent to another endpoint because this member was sick.",
                ["kind"]
            ),
            clients: metric!(
                registry,
                IntGaugeVec,
                "keel_held_back_client",
                "Throttled calls of each client that was throttled within the last minute.",
                ["resource", "outcome", "address", "user"]
            ),
        };
        // `increase()` misses the event with which a series appears.
        for resource in ["memory", "time", "log"] {
            for outcome in ["waited", "refused"] {
                metrics.total.with_label_values(&[resource, outcome]);
            }
        }
        for kind in ["call", "stream"] {
            metrics.redirected.with_label_values(&[kind]);
        }
        metrics
    }
}

impl super::Metrics {
    /// Counts a call that had to wait, or was refused.
    pub(crate) fn held_back(&self, resource: &str, outcome: &str) {
        self.0.admission.total.with_label_values(&[resource, outcome]).inc();
    }

    /// Counts redirected calls or streams.
    pub(crate) fn redirected(&self, kind: &str, count: usize) {
        self.0.admission.redirected.with_label_values(&[kind]).inc_by(count as u64);
    }

    /// Sets the gauges of the clients' memory before a scrape.
    pub(crate) fn show_client_memory(&self, used: usize, limit: usize) {
        self.0.admission.memory.set(i64::try_from(used).unwrap_or(i64::MAX));
        self.0.admission.limit.set(i64::try_from(limit).unwrap_or(i64::MAX));
    }

    /// The same for their lasting state.
    pub(crate) fn show_client_state(&self, bytes: usize) {
        self.0.admission.state.set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Replaces the counts by resource, outcome, address and user before a scrape.
    pub(crate) fn show_held_back<'a>(&self, counts: impl Iterator<Item = ([&'a str; 4], u64)>) {
        let clients = &self.0.admission.clients;
        clients.reset();
        for (labels, count) in counts {
            clients.with_label_values(&labels).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}
