//! Metrics of snapshots sent between members.

use super::{Metrics, VALID};
use keel_core::NodeId;
use prometheus::core::{MetricVec, MetricVecBuilder};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry, exponential_buckets,
};

/// The metrics of one direction, labelled by peer.
#[derive(Debug)]
pub(super) struct Transfers {
    under_way: IntGaugeVec,
    arrived: IntCounterVec,
    failed: IntCounterVec,
    seconds: HistogramVec,
}

impl Transfers {
    pub(super) fn new(registry: &Registry, way: &str, label: &str) -> Transfers {
        let named =
            |what: &str, help: &str| Opts::new(format!("etcd_network_snapshot_{way}_{what}"), help);
        let under_way = named("inflights_total", "Snapshots being transferred now.");
        let arrived = named("success", "Snapshots transferred completely.");
        let failed = named("failures", "Snapshots whose transfer failed.");
        let seconds = HistogramOpts::new(
            format!("etcd_network_snapshot_{way}_total_duration_seconds"),
            "Time to transfer a snapshot.",
        );
        let buckets = exponential_buckets(0.1, 2.0, 10).expect("the buckets grow");
        let transfers = Transfers {
            under_way: IntGaugeVec::new(under_way, &[label]).expect(VALID),
            arrived: IntCounterVec::new(arrived, &[label]).expect(VALID),
            failed: IntCounterVec::new(failed, &[label]).expect(VALID),
            seconds: HistogramVec::new(seconds.buckets(buckets), &[label]).expect(VALID),
        };
        registry.register(Box::new(transfers.under_way.clone())).expect(VALID);
        registry.register(Box::new(transfers.arrived.clone())).expect(VALID);
        registry.register(Box::new(transfers.failed.clone())).expect(VALID);
        registry.register(Box::new(transfers.seconds.clone())).expect(VALID);
        transfers
    }

    /// Creates the counters of a peer, at zero.
    pub(super) fn show(&self, peer: &[String]) {
        self.under_way.with_label_values(peer);
        self.arrived.with_label_values(peer);
        self.failed.with_label_values(peer);
    }

    pub(super) fn forget(&self, peer: &[String]) {
        remove(&self.under_way, peer);
        remove(&self.arrived, peer);
        remove(&self.failed, peer);
        remove(&self.seconds, peer);
    }

    fn begin(&self, peer: &str) -> Transfer {
        let under_way = self.under_way.with_label_values(&[peer]);
        under_way.inc();
        Transfer {
            under_way,
            arrived: self.arrived.with_label_values(&[peer]),
            failed: self.failed.with_label_values(&[peer]),
            seconds: self.seconds.with_label_values(&[peer]),
            took: None,
        }
    }
}

/// Removes a series, which need not exist.
pub(super) fn remove(family: &MetricVec<impl MetricVecBuilder>, labels: &[String]) {
    let _ = family.remove_label_values(labels);
}

/// A snapshot transfer in progress. It counts as failed if it is dropped before it has arrived.
#[derive(Debug)]
pub struct Transfer {
    under_way: IntGauge,
    arrived: IntCounter,
    failed: IntCounter,
    seconds: Histogram,
    took: Option<f64>,
}

impl Transfer {
    /// Records that the snapshot has arrived, and how many seconds that took.
    pub fn arrived(mut self, seconds: f64) {
        self.took = Some(seconds);
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.under_way.dec();
        match self.took {
            Some(seconds) => {
                self.arrived.inc();
                self.seconds.observe(seconds);
            }
            None => self.failed.inc(),
        }
    }
}

impl Metrics {
    /// Starts a transfer to a peer.
    #[must_use]
    pub(crate) fn sends_state(&self, peer: NodeId) -> Transfer {
        self.0.peers.states_sent.begin(&self.0.peers.label(peer))
    }

    /// Starts a transfer from a peer.
    #[must_use]
    pub(crate) fn receives_state(&self, peer: NodeId) -> Transfer {
        self.0.peers.states_received.begin(&self.0.peers.label(peer))
    }
}
