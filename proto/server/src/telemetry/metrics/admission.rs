//! Metrics of the clients' memory and of those who are held back, which etcd does not have.

use crate::admission::{Admission, HeldBack, Outcome};
use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use std::collections::BTreeMap;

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
                "Calls, streams and connections that were sent to another endpoint because this member was sick.",
                ["kind"]
            ),
            clients: metric!(
                registry,
                IntGaugeVec,
                "keel_held_back_client",
                "Throttled calls of the clients that were throttled within the last minute.",
                ["resource", "outcome"]
            ),
        };
        // `increase()` misses the event with which a series appears.
        for resource in ["memory", "time", "log", "descriptors"] {
            for outcome in ["waited", "refused"] {
                metrics.total.with_label_values(&[resource, outcome]);
            }
        }
        for kind in ["call", "stream", "connection"] {
            metrics.redirected.with_label_values(&[kind]);
        }
        metrics
    }
}

impl super::Metrics {
    /// Counts the calls that had to wait, or were refused.
    pub(crate) fn held_back(&self) -> IntCounterVec {
        self.0.admission.total.clone()
    }

    /// Counts redirected calls, streams or connections.
    pub(crate) fn redirected(&self, kind: &str, count: usize) {
        self.0.admission.redirected.with_label_values(&[kind]).inc_by(count as u64);
    }

    /// Sets the gauges before a scrape.
    pub(crate) fn show_admission(&self, admission: &Admission) {
        let AdmissionMetrics { memory, limit, state, clients, .. } = &self.0.admission;
        let (used, budget) = admission.memory();
        for (gauge, bytes) in [(memory, used), (limit, budget), (state, admission.lasting_bytes())]
        {
            gauge.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        // Metrics need no credentials, so only `etcdctl top` names the clients.
        let mut sums = BTreeMap::<_, u64>::new();
        for HeldBack { resource, waited, refused, .. } in admission.held_back() {
            for (outcome, count) in [(Outcome::Waited, waited), (Outcome::Refused, refused)] {
                *sums.entry([resource.name(), outcome.name()]).or_default() += count;
            }
        }
        clients.reset();
        for (labels, sum) in sums {
            clients.with_label_values(&labels).set(i64::try_from(sum).unwrap_or(i64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Metrics;
    use crate::admission::{Outcome, Resource};

    #[test]
    fn counters_are_exported_before_their_first_event() {
        let text = Metrics::new().exposition_without_state();
        for resource in [Resource::Memory, Resource::Time, Resource::Log, Resource::Descriptors]
            .map(Resource::name)
        {
            for outcome in [Outcome::Waited, Outcome::Refused].map(Outcome::name) {
                let labels = format!("outcome={outcome:?},resource={resource:?}");
                assert!(text.contains(&format!("keel_held_back_total{{{labels}}} 0")), "{labels}");
            }
        }
        assert!(text.contains(r#"keel_redirected_total{kind="call"} 0"#));
    }
}
