//! The metrics of a proxy, under etcd's names.

use keel_transport::budget::ClientBudget;
use keel_transport::metrics::{Calls, Process, VALID};
use prometheus::{IntCounter, IntGauge, Opts, Registry, TextEncoder};
use std::sync::Arc;

/// All metrics; clones share them.
#[derive(Clone, Debug)]
pub(super) struct Metrics {
    registry: Registry,
    hits: IntGauge,
    misses: IntGauge,
    keys: IntGauge,
    watchers: IntGauge,
    events: IntCounter,
    /// The use and the size of the budget of memory.
    memory: [IntGauge; 2],
    /// Calls by method.
    pub(super) calls: Arc<Calls>,
}

impl Metrics {
    pub(super) fn new() -> Metrics {
        let registry = Registry::new();
        let options = |name: &str, help: &str| Opts::new(format!("etcd_grpc_proxy_{name}"), help);
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::with_opts(options(name, help)).expect(VALID);
            registry.register(Box::new(gauge.clone())).expect(VALID);
            gauge
        };
        let events = options(
            "events_coalescing_total",
            "Events saved by sharing watches: sent to a client, but not received again from the \
             cluster.",
        );
        let events = IntCounter::with_opts(events).expect(VALID);
        registry.register(Box::new(events.clone())).expect(VALID);
        registry.register(Box::new(Process::default())).expect(VALID);
        let memory = [
            ("keel_client_memory_bytes", "Memory that the requests and responses of clients hold."),
            ("keel_client_memory_limit_bytes", "The memory budget for clients."),
        ];
        let memory = memory.map(|(name, help)| {
            let gauge = IntGauge::new(name, help).expect(VALID);
            registry.register(Box::new(gauge.clone())).expect(VALID);
            gauge
        });
        Metrics {
            hits: gauge("cache_hits_total", "Range requests served from the cache."),
            misses: gauge(
                "cache_misses_total",
                "Cacheable range requests that were not in the cache.",
            ),
            keys: gauge("cache_keys_total", "Range responses in the cache."),
            watchers: gauge(
                "watchers_coalescing_total",
                "Watchers that share a watch on the cluster with another watcher.",
            ),
            events,
            memory,
            calls: Arc::new(Calls::new(&registry)),
            registry,
        }
    }

    pub(super) fn hit(&self) {
        self.hits.inc();
    }

    pub(super) fn missed(&self) {
        self.misses.inc();
    }

    pub(super) fn cached(&self, answers: usize) {
        self.keys.set(i64::try_from(answers).unwrap_or(i64::MAX));
    }

    /// Counts events that came once for several watchers.
    pub(super) fn count_coalesced(&self, watchers: usize) {
        self.events.inc_by(watchers.saturating_sub(1) as u64);
    }

    /// Changes the number of watchers that share another's watch.
    pub(super) fn add_sharing(&self, watchers: i64) {
        self.watchers.add(watchers);
    }

    /// The metrics page.
    pub(super) fn exposition(&self, budget: &ClientBudget) -> String {
        for (gauge, bytes) in self.memory.iter().zip(<[usize; 2]>::from(budget.usage())) {
            gauge.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
        self.calls.complete();
        TextEncoder::new()
            .encode_to_string(&self.registry.gather())
            .expect("metric names are valid")
    }
}
