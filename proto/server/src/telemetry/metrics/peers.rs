//! Metrics of the traffic between members.

use super::VALID;
use super::transfers::{Transfers, remove};
use keel_core::NodeId;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry,
    exponential_buckets,
};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The counters, labelled by peer.
#[derive(Debug)]
pub(super) struct PeerCounters {
    /// The members that have a series.
    labelled: Mutex<BTreeSet<NodeId>>,
    sent: IntCounterVec,
    received: IntCounterVec,
    sent_failures: IntCounterVec,
    received_failures: IntCounterVec,
    known: IntGaugeVec,
    active: IntGaugeVec,
    disconnected: IntCounterVec,
    round_trips: HistogramVec,
    heartbeats_late: IntCounter,
    pub(super) states_sent: Transfers,
    pub(super) states_received: Transfers,
}

impl PeerCounters {
    pub(super) fn new(registry: &Registry) -> PeerCounters {
        let counter = |name: &str, help: &str, label: &str| {
            let counter = IntCounterVec::new(Opts::new(name, help), &[label]).expect(VALID);
            registry.register(Box::new(counter.clone())).expect(VALID);
            counter
        };
        let pair = ["Local", "Remote"];
        let gauge = |name: &str, help: &str| {
            let gauge = IntGaugeVec::new(Opts::new(name, help), &pair).expect(VALID);
            registry.register(Box::new(gauge.clone())).expect(VALID);
            gauge
        };
        let disconnected = Opts::new(
            "etcd_network_disconnected_peers_total",
            "Times that the connection to a peer was lost.",
        );
        let disconnected = IntCounterVec::new(disconnected, &pair).expect(VALID);
        registry.register(Box::new(disconnected.clone())).expect(VALID);
        let buckets = exponential_buckets(0.0001, 2.0, 16).expect("the buckets grow");
        let round_trips = HistogramOpts::new(
            "etcd_network_peer_round_trip_time_seconds",
            "Time from a probe to the peer's response.",
        );
        let round_trips = HistogramVec::new(round_trips.buckets(buckets), &["To"]).expect(VALID);
        registry.register(Box::new(round_trips.clone())).expect(VALID);
        PeerCounters {
            labelled: Mutex::default(),
            sent: counter("etcd_network_peer_sent_bytes_total", "Bytes sent to a peer.", "To"),
            received: counter(
                "etcd_network_peer_received_bytes_total",
                "Bytes received from a peer.",
                "From",
            ),
            sent_failures: counter(
                "etcd_network_peer_sent_failures_total",
                "Messages to a peer that were not delivered: no connection, or a full queue.",
                "To",
            ),
            received_failures: counter(
                "etcd_network_peer_received_failures_total",
                "Messages from a peer that could not be decoded.",
                "From",
            ),
            known: gauge("etcd_network_known_peers", "1 for each member of the cluster."),
            active: gauge(
                "etcd_network_active_peers",
                "1 for each peer that is connected, otherwise 0.",
            ),
            disconnected,
            round_trips,
            heartbeats_late: metric!(
                registry,
                IntCounter,
                "etcd_server_heartbeat_send_failures_total",
                "Heartbeats that this leader sent too late: it is overloaded, or its disk is slow."
            ),
            states_sent: Transfers::new(registry, "send", "To"),
            states_received: Transfers::new(registry, "receive", "From"),
        }
    }
}

impl PeerCounters {
    /// The label for a series of a member.
    pub(super) fn label(&self, peer: NodeId) -> String {
        self.labelled().insert(peer);
        peer.to_string()
    }

    /// Drops the series of removed members. The tasks of a link end some time after the removal and may count until
    /// then, so this is done before each exposition.
    pub(super) fn forget(&self, me: NodeId, is_removed: impl Fn(&NodeId) -> bool) {
        for peer in self.labelled().extract_if(.., is_removed) {
            let labels = [me.to_string(), peer.to_string()];
            let peer = &labels[1..];
            for counter in
                [&self.sent, &self.received, &self.sent_failures, &self.received_failures]
            {
                remove(counter, peer);
            }
            remove(&self.known, &labels);
            remove(&self.active, &labels);
            remove(&self.disconnected, &labels);
            remove(&self.round_trips, peer);
            self.states_sent.forget(peer);
            self.states_received.forget(peer);
        }
    }

    fn labelled(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.labelled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the metrics of a peer, so that they begin at zero: from a series that begins with the
    /// first failure, no rule can see that failure.
    fn show(&self, labels: &[String; 2]) {
        let peer = &labels[1..];
        for counter in [&self.sent, &self.received, &self.sent_failures, &self.received_failures] {
            counter.with_label_values(peer);
        }
        self.disconnected.with_label_values(labels);
        self.active.with_label_values(labels);
        self.round_trips.with_label_values(peer);
        self.states_sent.show(peer);
        self.states_received.show(peer);
    }
}

impl super::Metrics {
    /// The counter of bytes sent to a peer.
    #[must_use]
    pub(crate) fn sent_to(&self, peer: NodeId) -> IntCounter {
        self.0.peers.sent.with_label_values(&[self.0.peers.label(peer)])
    }

    /// The counter of bytes received from a peer.
    #[must_use]
    pub(crate) fn received_from(&self, peer: NodeId) -> IntCounter {
        self.0.peers.received.with_label_values(&[self.0.peers.label(peer)])
    }

    /// Counts a heartbeat that was sent too late.
    pub(crate) fn heartbeat_late(&self) {
        self.0.peers.heartbeats_late.inc();
    }

    /// Counts a message to a peer that was lost.
    pub fn lost(&self, peer: NodeId) {
        self.lost_to(peer).inc();
    }

    /// The counter of messages to a peer that were lost.
    #[must_use]
    pub(crate) fn lost_to(&self, peer: NodeId) -> IntCounter {
        self.0.peers.sent_failures.with_label_values(&[self.0.peers.label(peer)])
    }

    /// Records the round-trip time of a probe.
    pub fn round_trip(&self, peer: NodeId, seconds: f64) {
        self.0.peers.round_trips.with_label_values(&[self.0.peers.label(peer)]).observe(seconds);
    }

    /// Counts a message from a peer that could not be read.
    pub fn unreadable(&self, peer: NodeId) {
        self.0.peers.received_failures.with_label_values(&[self.0.peers.label(peer)]).inc();
    }

    /// Sets whether a peer is a member of the cluster.
    pub fn known(&self, me: NodeId, peer: NodeId, known: bool) {
        let labels = [me.to_string(), self.0.peers.label(peer)];
        self.0.peers.known.with_label_values(&labels).set(i64::from(known));
        if known && me != peer {
            self.0.peers.show(&labels);
        }
    }

    /// Sets whether a peer is connected.
    pub fn reached(&self, me: NodeId, peer: NodeId, reached: bool) {
        let labels = [me.to_string(), self.0.peers.label(peer)];
        let active = self.0.peers.active.with_label_values(&labels);
        if active.get() > i64::from(reached) {
            self.0.peers.disconnected.with_label_values(&labels).inc();
        }
        active.set(i64::from(reached));
    }
}
