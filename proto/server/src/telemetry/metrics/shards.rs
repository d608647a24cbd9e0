//! The metrics that every call changes. Each shard counts by itself, so that cores do not compete for the counters,
//! and a scrape adds them up.

use super::Calls;
use super::clients::Clients;
use super::durations::Durations;
use prometheus::proto::{Metric, MetricFamily};
use prometheus::{IntCounter, IntGauge, Opts, Registry, TextEncoder};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Debug)]
pub(super) struct ShardMetrics {
    registry: Registry,
    pub(super) calls: Calls,
    pub(super) clients: Clients,
    pub(super) durations: Durations,
    pub(super) pending: IntGauge,
    pub(super) received: IntCounter,
    pub(super) sent: IntCounter,
    pub(super) ranges: IntCounter,
    pub(super) txns: IntCounter,
}

#[derive(Debug, Default)]
pub(super) struct AllShardMetrics(Mutex<Vec<Arc<ShardMetrics>>>);

impl ShardMetrics {
    fn new() -> ShardMetrics {
        let registry = Registry::new();
        ShardMetrics {
            calls: Calls::new(&registry),
            clients: Clients::new(&registry),
            durations: Durations::new(&registry),
            pending: metric!(
                registry,
                IntGauge,
                "etcd_server_proposals_pending",
                "Proposals waiting to be committed and applied."
            ),
            received: metric!(
                registry,
                IntCounter,
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes received from clients."
            ),
            sent: metric!(
                registry,
                IntCounter,
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes sent to clients."
            ),
            ranges: metric!(
                registry,
                IntCounter,
                "etcd_mvcc_range_total",
                "Ranges read by this member, including those in transactions and their compares."
            ),
            txns: metric!(
                registry,
                IntCounter,
                "etcd_mvcc_txn_total",
                "Transactions of more than one operation executed by this member."
            ),
            registry,
        }
    }
}

impl AllShardMetrics {
    pub(super) fn add(&self) -> Arc<ShardMetrics> {
        let (shard, mut all) = (Arc::new(ShardMetrics::new()), self.lock());
        if all.first().is_some_and(|first| first.calls.is_extensive()) {
            shard.calls.extensive(&shard.registry);
        }
        all.push(Arc::clone(&shard));
        shard
    }

    pub(super) fn extensive(&self) {
        self.lock().iter().for_each(|shard| shard.calls.extensive(&shard.registry));
    }

    /// The sums of all shards and other metrics, in Prometheus' text format.
    pub(super) fn exposition(&self, mut families: Vec<MetricFamily>) -> String {
        let all = self.lock().clone();
        // One shard is enough to show the unused methods.
        all[0].calls.complete();
        families.extend(all.iter().flat_map(|shard| shard.registry.gather()));
        families.sort_by(|one, other| one.name().cmp(other.name()));
        families.dedup_by(|family, first| {
            let is_same = family.name() == first.name();
            if is_same {
                first.mut_metric().extend(family.take_metric());
            }
            is_same
        });
        for family in &mut families {
            family.mut_metric().sort_by(|one, other| labels(one).cmp(labels(other)));
        }
        add_up(&TextEncoder::new().encode_to_string(&families).unwrap_or_default())
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<ShardMetrics>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn labels(series: &Metric) -> impl Iterator<Item = &str> {
    series.get_label().iter().map(|label| label.value())
}

/// Adds each sample to the first one of its name and labels. This works on text, because the library's types for
/// values depend on features that an embedding program may enable.
fn add_up(text: &str) -> String {
    fn sample(line: &str) -> Option<(&str, f64)> {
        let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
        Some((series, value.parse().ok()?))
    }
    let mut sums = BTreeMap::<&str, f64>::new();
    for (series, value) in text.lines().filter_map(sample) {
        *sums.entry(series).or_default() += value;
    }
    let line = |line| match sample(line) {
        Some((series, _)) => sums.remove(series).map(|sum| format!("{series} {sum}\n")),
        None => Some(format!("{line}\n")),
    };
    text.lines().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use crate::{Metrics, Timing};
    use std::time::Duration;
    use tonic::Status;

    /// A scrape through the last of three users of a member's metrics.
    fn scrape(user: impl Fn(&Metrics) -> Metrics) -> String {
        let member = Metrics::new();
        member.extensive();
        let users = [user(&member), user(&member), user(&member)];
        let _pending = users.each_ref().map(Metrics::proposal);
        for (nth, metrics) in users.iter().enumerate() {
            metrics.begin("etcdserverpb.KV", "Put", &Timing::still()).end(&Status::ok(""));
            metrics.client(Some(["3.7", "3.5", "3.7"][nth]), true);
            metrics.range(nth < 2, Duration::from_millis(250 << nth));
            metrics.traffic().0.inc_by(10);
        }
        users[2].exposition_without_state()
    }

    #[test]
    fn a_scrape_does_not_show_that_shards_count_apart() {
        let apart = scrape(Metrics::on_shard);
        assert!(apart.contains("\netcd_server_proposals_pending 3\n"));
        assert_eq!(apart, scrape(Metrics::clone));
    }
}
