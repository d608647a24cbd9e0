//! What the faults do to packets between hosts. Hosts have their members' numbers, and those of the clients
//! and the neighbour follow them.

use super::scheduler::round_up;
use crate::language::Knobs;
use crate::machine::faults::{Faults, LinkFaults};
use crate::machine::link::LinkQueue;
use crate::machine::random::Random;
use keel_core::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Thousandths of the packets that take one more step. Most latencies are shorter than a step, so without
/// this no connection would ever overtake another.
const JITTER: u64 = 100;

/// The sending and the receiving host.
pub(super) type HostPair = (usize, usize);

/// What happens to a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Passage {
    Delivered,
    Held,
    Dropped,
    /// It is dropped, and an attempt to connect is refused.
    Rejected,
}

pub(super) struct Links {
    faults: Faults,
    /// The cuts that refuse connections.
    pub(super) rejecting: BTreeSet<HostPair>,
    /// The first host of each opens no connection to the second.
    pub(super) firewalled: BTreeSet<HostPair>,
    /// Hosts that stay disconnected until the end.
    pub(super) isolated: BTreeSet<usize>,
    pub(super) powered_off: BTreeSet<usize>,
    /// By host, the factor of `slow-links`.
    pub(super) slowdowns: BTreeMap<usize, u32>,
    /// The connections of a link share its bandwidth.
    bottlenecks: BTreeMap<HostPair, LinkQueue>,
    clients_host: usize,
    latency: Duration,
    pub(super) step: Duration,
    random: Random,
}

impl Links {
    pub(super) fn new(knobs: &Knobs, step: Duration) -> Links {
        Links {
            faults: Faults::none(knobs.machines()),
            rejecting: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            isolated: BTreeSet::new(),
            powered_off: BTreeSet::new(),
            slowdowns: BTreeMap::new(),
            bottlenecks: BTreeMap::new(),
            clients_host: knobs.machines(),
            latency: knobs.delay,
            step,
            random: Random::stream(knobs.network_seed(), "network"),
        }
    }

    pub(super) fn set_faults(&mut self, faults: &Faults) {
        self.rejecting.retain(|(from, to)| faults.link(*from, *to).is_cut);
        self.slowdowns.retain(|host, _| faults.member(*host).has_slow_links);
        self.faults.clone_from(faults);
    }

    pub(super) fn faults(&self, (from, to): HostPair) -> LinkFaults {
        match from.max(to) >= self.clients_host {
            true => LinkFaults::default(),
            false => self.faults.link(from, to),
        }
    }

    pub(super) fn passage(&self, (from, to): HostPair) -> Passage {
        let faults = self.faults((from, to));
        let is_isolated = self.isolated.contains(&from) || self.isolated.contains(&to);
        let is_blocked =
            from.max(to) == self.clients_host && self.faults.member(from.min(to)).blocks_clients;
        if is_isolated || is_blocked || self.rejecting.contains(&(from, to)) {
            Passage::Rejected
        } else if faults.is_cut || self.powered_off.contains(&to) {
            Passage::Dropped
        } else if faults.is_held {
            Passage::Held
        } else {
            Passage::Delivered
        }
    }

    /// Sends bytes of a connection. Returns when they have left and when they arrive, unless they are lost.
    pub(super) fn transmit(
        &mut self,
        hosts: HostPair,
        bytes: usize,
        now: Instant,
    ) -> Option<(Instant, Instant)> {
        let faults = self.faults(hosts);
        let unlimited = LinkFaults { bandwidth: None, ..faults };
        let delay = LinkQueue::default().send(now, bytes, unlimited, &mut self.random)?.since(now);
        let mut left = now;
        if faults.bandwidth.is_some() {
            let limit = LinkFaults { bandwidth: faults.bandwidth, ..LinkFaults::default() };
            left = self.bottlenecks.entry(hosts).or_default().send(
                now,
                bytes,
                limit,
                &mut self.random,
            )?;
        }
        let latency = self.draw_latency(hosts);
        Some((left, round_up(left.after(delay + latency), self.step)))
    }

    /// Never zero: the observer must see what a member has applied before any client does.
    fn draw_latency(&mut self, (from, to): HostPair) -> Duration {
        let slowdown = self.slowdowns.get(&from).max(self.slowdowns.get(&to));
        let latency = self.random.span(self.latency * slowdown.copied().unwrap_or(1));
        latency + if self.random.happens(JITTER) { self.step } else { Duration::from_nanos(1) }
    }
}
