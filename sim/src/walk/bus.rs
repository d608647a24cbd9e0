//! The network between members, which may lose, duplicate, delay or hold messages.

use super::timeline::Delivery;
use super::{Walk, WalkEvent};
use crate::coverage::CoveragePoint;
use crate::faults::LinkFaults;
use crate::invariants::{Violation, bounds};
use crate::link::LinkQueue;
use crate::random::Random;
use crate::scenario::Knobs;
use crate::ways;
use keel_core::node::Restored;
use keel_core::raft::{Body, Message};
use keel_core::state::Checkpoint;
use keel_core::{Input, Instant, NodeId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Delay factor of a straggling message.
const STRAGGLER: u32 = 100;
/// Delay factor of a snapshot.
const SNAPSHOT_FACTOR: u32 = 20;
/// Time between the end of a connection and the refusal of the next one.
const REFUSED: Duration = Duration::from_millis(10);
/// How long a message may wait on a link before a server gives up the connection.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
/// The bytes of a message besides its entries, and those of a small store's snapshot.
const MESSAGE_BYTES: usize = 60;
const SNAPSHOT_BYTES: usize = 16 << 10;

/// What members receive from the network.
#[derive(Debug)]
pub(super) enum NetworkEvent {
    /// A raft message.
    Message { from: usize, message: Message },
    /// A snapshot.
    State { from: usize, term: Term, state: Box<Restored> },
    /// The result of sending a snapshot.
    StateSent { peer: usize, arrived: bool },
    /// A message was dropped, since the queue to the peer was full.
    Lost { peer: usize },
    /// The link to a peer is up.
    Up { peer: usize },
    /// The link to a peer is down.
    Down { peer: usize },
    /// A peer's host refuses connections, so its process has ended.
    Gone { peer: usize },
}

impl NetworkEvent {
    fn bytes(&self) -> usize {
        let NetworkEvent::Message { message, .. } = self else { return SNAPSHOT_BYTES };
        let payloads: usize = match &message.body {
            Body::Append { entries, .. } => entries.iter().map(|it| it.payload.bytes().len()).sum(),
            Body::Propose { payloads } => payloads.iter().map(|it| it.bytes().len()).sum(),
            _ => 0,
        };
        MESSAGE_BYTES + payloads
    }
}

/// The state of the network.
pub(super) struct Bus {
    random: Random,
    /// Pairs (sender, receiver) whose messages are dropped.
    cuts: BTreeSet<(usize, usize)>,
    /// Pairs whose messages are held back.
    holds: BTreeSet<(usize, usize)>,
    held: Vec<(usize, usize, NetworkEvent)>,
    /// Members that stay disconnected until the end.
    abandoned: BTreeSet<usize>,
    /// Delay factors of members, for messages from and to them.
    delay_factors: BTreeMap<usize, u64>,
    /// The number of messages in flight, by sender and receiver.
    in_flight: Vec<Vec<u64>>,
    /// The arrival time of the last of them.
    last: Vec<Vec<Instant>>,
    /// What waits on links with gray faults.
    queues: BTreeMap<(usize, usize), LinkQueue>,
}

impl Bus {
    pub(super) fn new(knobs: &Knobs) -> Bus {
        let random = Random::stream(knobs.network_seed(), "network");
        let members = knobs.machines();
        Bus {
            random,
            cuts: BTreeSet::new(),
            holds: BTreeSet::new(),
            held: Vec::new(),
            abandoned: BTreeSet::new(),
            delay_factors: BTreeMap::new(),
            queues: BTreeMap::new(),
            in_flight: vec![vec![0; members]; members],
            last: vec![vec![Instant(0); members]; members],
        }
    }

    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    pub(super) fn end_cut(&mut self, from: usize, to: usize) {
        self.cuts.remove(&(from, to));
    }

    pub(super) fn abandon(&mut self, at: usize) {
        self.abandoned.insert(at);
    }

    pub(super) fn drag(&mut self, at: usize, times: u64) {
        self.delay_factors.insert(at, times);
    }

    /// Whether messages in this direction are dropped.
    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to))
            || self.abandoned.contains(&from)
            || self.abandoned.contains(&to)
    }

    /// Whether messages pass in both directions.
    pub(super) fn can_reach(&self, one: usize, other: usize) -> bool {
        !self.is_cut(one, other) && !self.is_cut(other, one)
    }

    /// The delay factor of this direction.
    fn slowness(&self, from: usize, to: usize) -> u32 {
        let drag = |at| self.delay_factors.get(&at).copied().unwrap_or(1);
        u32::try_from(drag(from).max(drag(to))).unwrap_or(u32::MAX)
    }

    pub(super) fn hold(&mut self, from: usize, to: usize) {
        self.holds.insert((from, to));
    }
}

impl Walk {
    /// Sends a message; the network may lose or duplicate it.
    pub(super) fn send(&mut self, from: usize, to: usize, message: Message) {
        let knobs = &self.scenario.knobs;
        let (drop, duplicate) = match self.quiet {
            true => (0, 0),
            false => (knobs.drop, knobs.duplicate),
        };
        if self.bus.random.happens(drop) {
            let lost = NetworkEvent::Message { from, message };
            return self.record_sent(from, to, &lost, Delivery::Lost);
        }
        // A forwarded proposal is never duplicated: it is sent once, on one stream, since the
        // receiver could not tell a duplicate from another proposal.
        let once = matches!(message.body, Body::Propose { .. });
        if !once && self.bus.random.happens(duplicate) {
            let again = NetworkEvent::Message { from, message: message.clone() };
            self.transmit(from, to, again, 1);
        }
        self.transmit(from, to, NetworkEvent::Message { from, message }, 1);
    }

    /// Sends a snapshot. The receiver reads it from etcd's database file.
    pub(super) fn send_state(&mut self, from: usize, to: usize, term: Term, state: &Checkpoint) {
        let drop = if self.quiet { 0 } else { self.scenario.knobs.drop };
        // The transfer may break off as well.
        let whole = drop == 0 || !self.bus.random.happens(drop);
        let there = !self.bus.is_cut(from, to) && self.members[to].running_process.is_some();
        let arrives = there && whole;
        if arrives {
            let state = Box::new(restored(state));
            // A leader sends it again if it has not learned that it arrived.
            if !self.quiet && self.bus.random.happens(self.scenario.knobs.duplicate * 5) {
                let state = state.clone();
                self.transmit(from, to, NetworkEvent::State { from, term, state }, SNAPSHOT_FACTOR);
            }
            self.transmit(from, to, NetworkEvent::State { from, term, state }, SNAPSHOT_FACTOR);
        }
        let sent = NetworkEvent::StateSent { peer: to, arrived: arrives };
        let takes = self.bus.random.span(self.scenario.knobs.delay * SNAPSHOT_FACTOR * 2);
        self.schedule_after(takes, WalkEvent::Arrive { to: from, what: sent });
    }

    fn transmit(&mut self, from: usize, to: usize, what: NetworkEvent, slowness: u32) {
        if self.bus.is_cut(from, to) {
            return self.record_sent(from, to, &what, Delivery::Cut);
        }
        if self.bus.holds.contains(&(from, to)) {
            self.record_sent(from, to, &what, Delivery::Held);
            return self.bus.held.push((from, to, what));
        }
        let Some(sent) = self.pass_gray_link(from, to, &what) else {
            return self.record_sent(from, to, &what, Delivery::Lost);
        };
        let knobs = &self.scenario.knobs;
        let mut takes = self.bus.random.span(knobs.delay) * slowness;
        let drag = self.bus.slowness(from, to);
        let straggles = !self.quiet && self.bus.random.happens(knobs.straggle);
        // The larger factor, not the product: that would occupy a slot of a short queue for
        // minutes.
        takes *= if straggles { drag.max(STRAGGLER) } else { drag };
        if let NetworkEvent::Message { .. } = what {
            let flying = &mut self.bus.in_flight[from][to];
            if knobs.queue > 0 && *flying >= knobs.queue {
                // The sender's queue is full, and the sender is told.
                self.reached_points.count_reached(CoveragePoint::QueueFull);
                self.record_sent(from, to, &what, Delivery::Lost);
                let lost = NetworkEvent::Lost { peer: to };
                return self
                    .schedule_after(Duration::ZERO, WalkEvent::Arrive { to: from, what: lost });
            }
            *flying += 1;
        }
        let mut at = sent.after(takes);
        if knobs.in_order > 0 {
            let last = &mut self.bus.last[from][to];
            at = at.max(*last);
            *last = at;
        }
        self.record_sent(from, to, &what, Delivery::Arrives(at));
        self.schedule_at(at, WalkEvent::Arrive { to, what });
    }

    /// When a message has passed the link's loss, delay and bandwidth; `None` if it is lost.
    fn pass_gray_link(&mut self, from: usize, to: usize, what: &NetworkEvent) -> Option<Instant> {
        let faults = self.monitor.faults().link(from, to);
        if faults == LinkFaults::default() {
            return Some(self.now);
        }
        let mut queue = self.bus.queues.get(&(from, to)).copied().unwrap_or_default();
        let at = queue.send(self.now, what.bytes(), faults, &mut self.bus.random)?;
        (at.since(self.now) <= LINK_TIMEOUT).then(|| {
            self.bus.queues.insert((from, to), queue);
            at
        })
    }

    pub(super) fn on_arrival(&mut self, to: usize, what: NetworkEvent) -> Result<(), Violation> {
        if let NetworkEvent::Message { from, .. } = &what {
            let flying = &mut self.bus.in_flight[*from][to];
            bounds::check_in_flight(*flying)?;
            *flying -= 1;
        }
        self.deliver_or_postpone(to, what)
    }

    /// Delivers a message, or postpones it while the process is suspended.
    pub(super) fn deliver_or_postpone(
        &mut self,
        to: usize,
        what: NetworkEvent,
    ) -> Result<(), Violation> {
        let member = &self.members[to];
        if member.running_process.is_none() {
            return Ok(());
        }
        if member.suspended_until > self.now {
            let still = member.suspended_until;
            self.schedule_at(still, WalkEvent::Postponed { to, what });
            return Ok(());
        }
        let input = match what {
            // It was sent to the previous process of this member, which was of a newer release.
            NetworkEvent::Message { message, .. }
                if member.old && message.is_for_one_term()
                    || !member.is_monitored && message.is_extension() =>
            {
                return Ok(());
            }
            NetworkEvent::Message { from, message } => {
                Input::Peer { from: Walk::id(from), message }
            }
            NetworkEvent::State { from, term, state } => {
                Input::State { from: Walk::id(from), term, state }
            }
            NetworkEvent::StateSent { peer, arrived } => {
                Input::StateSent { peer: Walk::id(peer), arrived }
            }
            NetworkEvent::Up { peer } => {
                // An older release does not support the check.
                let checks = !self.members[peer].old && !member.old;
                self.step_member(to, Some(Input::PeerChecksTerm { peer: Walk::id(peer), checks }))?;
                if self.members[to].is_monitored {
                    let (takes, peer) = (self.members[peer].is_monitored, Walk::id(peer));
                    self.step_member(to, Some(Input::PeerTakesExtensions { peer, takes }))?;
                }
                Input::LinkUp { peer: Walk::id(peer), version: self.members[peer].version.clone() }
            }
            NetworkEvent::Lost { peer } => Input::Lost { peer: Walk::id(peer) },
            NetworkEvent::Down { peer } => Input::LinkDown { peer: Walk::id(peer) },
            NetworkEvent::Gone { peer } => Input::Gone { peer: Walk::id(peer) },
        };
        self.step_member(to, Some(input))
    }

    /// Reports to a member and to all others that their links are up or down.
    pub(super) fn report_links(&mut self, member: usize, up: bool) {
        let takes = Duration::from_millis(1);
        for peer in (0..self.members.len()).filter(|peer| *peer != member) {
            let parcel =
                |peer| if up { NetworkEvent::Up { peer } } else { NetworkEvent::Down { peer } };
            self.schedule_after(takes, WalkEvent::Arrive { to: peer, what: parcel(member) });
            if up && self.members[peer].running_process.is_some() {
                self.schedule_after(takes, WalkEvent::Arrive { to: member, what: parcel(peer) });
            }
        }
    }

    /// A process ended while its host runs: the host refuses new connections.
    pub(super) fn report_process_end(&mut self, member: usize) {
        for peer in (0..self.members.len()).filter(|peer| *peer != member) {
            if self.bus.can_reach(member, peer) {
                self.schedule_after(
                    REFUSED,
                    WalkEvent::Arrive { to: peer, what: NetworkEvent::Gone { peer: member } },
                );
            }
        }
    }

    /// Cuts the connection between two members. The cut may refuse connections instead of dropping
    /// packets: then each member wrongly believes that the other's process has ended.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        self.bus.cut(one, other);
        self.bus.cut(other, one);
        if self.bus.random.happens(self.scenario.knobs.refuse) {
            for (to, peer) in [(one, other), (other, one)] {
                self.schedule_after(
                    REFUSED,
                    WalkEvent::Arrive { to, what: NetworkEvent::Gone { peer } },
                );
            }
        }
    }

    /// Delivers everything that was held back, at once and in the original order.
    pub(super) fn release(&mut self) {
        self.bus.holds.clear();
        for (from, to, what) in std::mem::take(&mut self.bus.held) {
            self.transmit(from, to, what, 1);
        }
    }

    /// Ends all cuts, holds and delays.
    pub(super) fn heal(&mut self) {
        self.bus.cuts.clear();
        self.bus.delay_factors.clear();
        for member in self.members.iter_mut().filter(|member| !member.abandoned) {
            member.hidden = false;
        }
        self.release();
    }
}

/// A snapshot as its receiver sees it.
pub(super) fn restored(state: &Checkpoint) -> Restored {
    ways::as_snapshot(state).unwrap_or_else(|why| panic!("a snapshot does not arrive: {why}"))
}

/// The leader of the highest term, according to the members.
pub(super) fn leader(world: &Walk) -> Option<usize> {
    let lives = world.members.iter().filter_map(|member| member.running_process.as_ref());
    let stands = lives.map(|life| life.node.status());
    let leads = stands.filter(|status| status.leader == status.id && status.id != NodeId::NONE);
    leads.max_by_key(|status| status.term).map(|status| Walk::member_index(status.id))
}
