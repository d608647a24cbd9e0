//! The network between members, which may lose, duplicate, delay or hold messages.

use super::environment::Environment;
use super::gray_link::GrayLink;
use super::members::Members;
use super::timeline::record_sent;
use super::{WalkEvent, member_index, member_name};
use crate::judge::availability::effects::Cue;
use crate::judge::invariants::bounds;
use crate::judge::ways;
use crate::language::{CoveragePoint, Knobs};
use crate::machine::faults::{LinkFaults, SOUND_BANDWIDTH};
use crate::machine::random::Random;
use crate::run::{Delivery, Violation};
use keel_core::raft::{Body, Message};
use keel_core::{Checkpoint, Instant, NodeId, Restored, Term};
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

/// What members receive from the network. It names ids, since a machine may have another one by the time it arrives.
#[derive(Debug)]
pub(super) enum NetworkEvent {
    /// A raft message.
    Message { from: NodeId, message: Message },
    /// A part of a backlog.
    Progress { from: NodeId },
    /// A snapshot.
    State { from: NodeId, term: Term, state: Box<Restored> },
    /// The result of sending a snapshot.
    StateSent { peer: NodeId, arrived: bool },
    /// A message was dropped, since the queue to the peer was full.
    Lost { peer: NodeId },
    /// The link to a peer is up.
    Up { peer: NodeId },
    /// The link to a peer is down.
    Down { peer: NodeId },
    /// A peer's host refuses connections, so its process has ended.
    Gone { peer: NodeId },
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
    held: Vec<(NodeId, NodeId, NetworkEvent)>,
    /// Members that stay disconnected until the end.
    abandoned: BTreeSet<usize>,
    /// Delay factors of members, for messages from and to them.
    delay_factors: BTreeMap<usize, u64>,
    /// The number of messages in flight, by sender and receiver.
    in_flight: Vec<Vec<u64>>,
    /// The arrival time of the last of them.
    last: Vec<Vec<Instant>>,
    /// What waits on links with gray faults.
    queues: BTreeMap<(usize, usize), GrayLink>,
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

    /// Sends a message; the network may lose or duplicate it.
    pub(super) fn send(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: Message,
        env: &mut Environment,
    ) {
        let knobs = env.knobs();
        let (drop, duplicate) = match env.is_quiet() {
            true => (0, 0),
            false => (knobs.drop, knobs.duplicate),
        };
        if self.random.happens(drop) {
            let lost = NetworkEvent::Message { from, message };
            return record_sent(from, to, &lost, Delivery::Lost, env);
        }
        // A forwarded proposal is never duplicated: it is sent once, on one stream, since the
        // receiver could not tell a duplicate from another proposal.
        let once = matches!(message.body, Body::Propose { .. });
        if !once && self.random.happens(duplicate) {
            let again = NetworkEvent::Message { from, message: message.clone() };
            self.transmit(from, to, again, 1, env);
        }
        self.transmit(from, to, NetworkEvent::Message { from, message }, 1, env);
    }

    /// Sends a snapshot. The receiver reads it from etcd's database file.
    pub(super) fn send_state(
        &mut self,
        from: NodeId,
        to: NodeId,
        term: Term,
        state: &Checkpoint,
        members: &Members,
        env: &mut Environment,
    ) {
        let drop = if env.is_quiet() { 0 } else { env.knobs().drop };
        // The transfer may break off as well.
        let whole = drop == 0 || !self.random.happens(drop);
        let is_cut = self.is_cut(member_index(from), member_index(to));
        let there =
            !is_cut && members.with_id(to).is_some_and(|member| member.running_process.is_some());
        let arrives = there && whole;
        if arrives {
            let state = Box::new(restored(state));
            // A leader sends it again if it has not learned that it arrived.
            if !env.is_quiet() && self.random.happens(env.knobs().duplicate * 5) {
                let state = state.clone();
                self.transmit(
                    from,
                    to,
                    NetworkEvent::State { from, term, state },
                    SNAPSHOT_FACTOR,
                    env,
                );
            }
            self.transmit(
                from,
                to,
                NetworkEvent::State { from, term, state },
                SNAPSHOT_FACTOR,
                env,
            );
        }
        let sent = NetworkEvent::StateSent { peer: to, arrived: arrives };
        let takes = self.random.span(env.knobs().delay * SNAPSHOT_FACTOR * 2);
        env.schedule_after(takes, WalkEvent::Arrive { to: from, what: sent });
    }

    fn transmit(
        &mut self,
        from: NodeId,
        to: NodeId,
        what: NetworkEvent,
        slowness: u32,
        env: &mut Environment,
    ) {
        let link = (member_index(from), member_index(to));
        if self.is_cut(link.0, link.1) {
            return record_sent(from, to, &what, Delivery::Cut, env);
        }
        if self.holds.contains(&link) {
            record_sent(from, to, &what, Delivery::Held, env);
            return self.held.push((from, to, what));
        }
        let Some(sent) = self.pass_gray_link(from, to, &what, env) else {
            return record_sent(from, to, &what, Delivery::Lost, env);
        };
        let knobs = env.knobs();
        let mut takes = self.random.span(knobs.delay) * slowness;
        let drag = self.slowness(link.0, link.1);
        let straggles = !env.is_quiet() && self.random.happens(knobs.straggle);
        // The larger factor, not the product: that would occupy a slot of a short queue for
        // minutes.
        takes *= if straggles { drag.max(STRAGGLER) } else { drag };
        if let NetworkEvent::Message { .. } = what {
            let flying = &mut self.in_flight[link.0][link.1];
            if knobs.queue > 0 && *flying >= knobs.queue {
                // The sender's queue is full, and the sender is told.
                env.count_reached(CoveragePoint::QueueFull);
                record_sent(from, to, &what, Delivery::Lost, env);
                let lost = NetworkEvent::Lost { peer: to };
                return env
                    .schedule_after(Duration::ZERO, WalkEvent::Arrive { to: from, what: lost });
            }
            *flying += 1;
        }
        let (mut at, last) = (sent.after(takes), &mut self.last[link.0][link.1]);
        *last = at.max(*last);
        if knobs.in_order > 0 {
            at = *last;
        }
        record_sent(from, to, &what, Delivery::Arrives(at), env);
        env.schedule_at(at, WalkEvent::Arrive { to, what });
    }

    /// When a message has passed the link's loss, delay and bandwidth; `None` if it is lost.
    fn pass_gray_link(
        &mut self,
        from: NodeId,
        to: NodeId,
        what: &NetworkEvent,
        env: &mut Environment,
    ) -> Option<Instant> {
        let link = (member_index(from), member_index(to));
        let faults = env.faults().link(link.0, link.1);
        if faults == LinkFaults::default() {
            return Some(env.now());
        }
        let mut queue = self.queues.get(&link).copied().unwrap_or_default();
        let (at, signs) = queue.send(env.now(), what.bytes(), faults, &mut self.random)?;
        // A server keeps a connection on which data flows, however long its backlog is.
        let flows = faults.loss == 0 && faults.bandwidth >= Some(SOUND_BANDWIDTH);
        (flows || at.since(env.now()) <= LINK_TIMEOUT).then(|| {
            self.queues.insert(link, queue);
            for sign in signs {
                env.schedule_at(
                    sign,
                    WalkEvent::Arrive { to, what: NetworkEvent::Progress { from } },
                );
            }
            at
        })
    }

    /// A message is no longer in flight.
    pub(super) fn on_arrival(&mut self, from: usize, to: usize) -> Result<(), Violation> {
        let flying = &mut self.in_flight[from][to];
        bounds::check_in_flight(*flying)?;
        *flying -= 1;
        Ok(())
    }

    /// A process ended while its host runs: the host refuses new connections.
    pub(super) fn report_process_end(
        &mut self,
        member: usize,
        members: &Members,
        env: &mut Environment,
    ) {
        for peer in (0..members.len()).filter(|peer| *peer != member) {
            if self.can_reach(member, peer) {
                env.schedule_after(
                    REFUSED,
                    WalkEvent::Arrive {
                        to: members[peer].id,
                        what: NetworkEvent::Gone { peer: members[member].id },
                    },
                );
            }
        }
    }

    /// Cuts the connection between two members. The cut may refuse connections instead of dropping
    /// packets: then each member wrongly believes that the other's process has ended.
    pub(super) fn cut_both(
        &mut self,
        one: usize,
        other: usize,
        members: &Members,
        env: &mut Environment,
    ) {
        self.cut(one, other);
        self.cut(other, one);
        if self.random.happens(env.knobs().refuse) {
            for pair in [[one, other], [other, one]] {
                let [to, peer] = pair.map(|at| members[at].id);
                env.schedule_after(
                    REFUSED,
                    WalkEvent::Arrive { to, what: NetworkEvent::Gone { peer } },
                );
            }
        }
    }

    /// Delivers everything that was held back, at once and in the original order.
    pub(super) fn release(&mut self, env: &mut Environment) {
        self.holds.clear();
        for (from, to, what) in std::mem::take(&mut self.held) {
            self.transmit(from, to, what, 1, env);
        }
    }

    /// When the last message so far arrives. Its time was set when it was sent, so a link that is healed still
    /// delivers its backlog and its stragglers late.
    pub(super) fn last_arrival(&self) -> Instant {
        self.last.iter().flatten().copied().max().unwrap_or_default()
    }

    /// Whether a link is cut, also by a fault that has waited for a leader.
    pub(super) fn has_cuts(&self) -> bool {
        !self.cuts.is_empty()
    }

    /// Ends all cuts, holds and delays.
    pub(super) fn heal(&mut self, env: &mut Environment) {
        self.cuts.clear();
        self.delay_factors.clear();
        self.release(env);
    }

    pub(super) fn silence(&mut self, at: usize, members: &Members, env: &mut Environment) {
        env.log_event(&format!("{} is not heard any more", member_name(at)));
        env.on_cue(Cue::LeaderIsolated, at);
        for other in 0..members.len() {
            self.cut(at, other);
        }
    }
}

/// A snapshot as its receiver sees it.
fn restored(state: &Checkpoint) -> Restored {
    ways::as_snapshot(state).unwrap_or_else(|why| panic!("a snapshot does not arrive: {why}"))
}

/// Reports to a member and to all others that their links are up or down.
pub(super) fn report_links(member: usize, up: bool, members: &Members, env: &mut Environment) {
    let takes = Duration::from_millis(1);
    for peer in (0..members.len()).filter(|peer| *peer != member) {
        let parcel =
            |peer| if up { NetworkEvent::Up { peer } } else { NetworkEvent::Down { peer } };
        env.schedule_after(
            takes,
            WalkEvent::Arrive { to: members[peer].id, what: parcel(members[member].id) },
        );
        if up && members[peer].running_process.is_some() {
            env.schedule_after(
                takes,
                WalkEvent::Arrive { to: members[member].id, what: parcel(members[peer].id) },
            );
        }
    }
}
