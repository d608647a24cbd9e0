//! A follower that its leader does not serve goes on through a relay: a peer that passes its proposals and
//! reads to the leader, and sends it the entries once they are committed. With a stalled disk, the relay is the
//! leader itself.
//!
//! This does not touch raft's safety. What a member has committed in a term is in the log of that term's
//! leader, so the entries are an append that the leader could have sent. They are not acknowledged, and the
//! follower counts for no quorum through its relay.

use super::extension::{Extension, PeerReport};
use super::link::ReportedLink;
use super::monitor::{BETTER_FACTOR, STABLE_REVIEWS, TROUBLE_REVIEWS};
use super::{Body, Raft, RaftRole, Ready};
use crate::basics::{Index, Instant, NodeId, Term};
use crate::command::Entry;
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

#[derive(Debug, Default)]
pub(super) struct RelayState {
    /// The relay, and the term in which it was chosen.
    peer: Option<(NodeId, Term)>,
    /// Reviews in a row without a working link to a leader.
    pub(super) cut_off: u32,
    /// Reviews in a row in which the leader missed acknowledgements of committed entries, and got none.
    pub(super) stuck: u32,
    acknowledged: Index,
    calm: u32,
    /// Peers may fetch the entries after this one.
    pub(super) needed_after: Option<Index>,
}

code!(struct RelayState { peer, cut_off, stuck, acknowledged, calm, needed_after });

/// A peer's request for committed entries. One message is in flight at a time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Fetch {
    #[default]
    None,
    Wanted {
        after: Index,
    },
    Sent {
        last: Index,
        at: Instant,
    },
}

code!(enum Fetch { 1 None, 2 Wanted { after }, 3 Sent { last, at } });

impl Fetch {
    pub(super) fn on_report(&mut self, report: &PeerReport) {
        let has_seen_later = |at| report.echo.is_some_and(|(sent, _)| sent > at);
        *self = match *self {
            _ if !report.fetches => Fetch::None,
            // They are lost only if a later message has arrived.
            Fetch::Sent { last, at } if report.commit < last && !has_seen_later(at) => *self,
            _ => Fetch::Wanted { after: report.commit },
        };
    }
}

/// The side of the member that needs a relay.
impl Raft {
    pub(super) fn relay(&self) -> Option<NodeId> {
        let (peer, term) = self.monitor.relay.peer?;
        let follows = term == self.term && self.is_follower() && self.leader != NodeId::NONE;
        (follows && !self.monitor.links.get(&peer)?.is_gone).then_some(peer)
    }

    /// The member to which this one sends its requests for the leader.
    pub(crate) fn upstream(&self) -> NodeId {
        self.relay().unwrap_or(self.leader)
    }

    /// Whether that member has not shown for a while that it hears this one.
    pub(crate) fn is_upstream_unanswered(&self) -> bool {
        self.monitor.links.get(&self.upstream()).is_some_and(ReportedLink::is_unanswered)
    }

    /// Whether a relay shows that the leader still has its quorum, so that a campaign would fail.
    pub(super) fn has_relayed_leader(&self) -> bool {
        self.relay().is_some_and(|peer| self.delay_through(peer).is_some())
    }

    pub(super) fn review_relay(&mut self) {
        let is_unserved = self.review_replication();
        let direct = self.monitor.links.get(&self.leader);
        let slow = direct.filter(|link| link.is_slow()).map(ReportedLink::delay);
        let best = match (is_unserved, slow) {
            (true, _) => self.best_relay(),
            (false, Some(slow)) => {
                self.best_relay().filter(|(delay, _)| *delay * BETTER_FACTOR <= slow)
            }
            (false, None) => None,
        };
        let state = &mut self.monitor.relay;
        state.calm = if best.is_some() { 0 } else { state.calm.saturating_add(1) };
        match best {
            Some((_, peer)) if !mutant!(NeverRelays) => self.follow_through(peer),
            _ if self.monitor.relay.calm < STABLE_REVIEWS && self.has_relayed_leader() => {}
            _ => self.monitor.relay.peer = None,
        }
        // A leader keeps its log for all followers that respond anyway.
        let fetching = self.reports().filter(|(_, report)| report.fetches || !self.leads());
        let commits = fetching.map(|(_, report)| report.commit);
        self.monitor.relay.needed_after = commits.filter(|at| at.next() >= self.log.first()).min();
    }

    /// Whether the leader fails to replicate to this member.
    fn review_replication(&mut self) -> bool {
        let link = self.monitor.links.get(&self.leader);
        let is_down = link.is_some_and(ReportedLink::is_down);
        let is_unheard = match &self.role {
            RaftRole::Follower(follower) => {
                self.now.since(follower.last_contact) > self.review_interval()
            }
            RaftRole::Candidate(_) | RaftRole::Leader(_) => false,
        };
        let is_cut_off = is_down || link.is_none() && is_unheard || self.leader == NodeId::NONE;
        let report = link.and_then(ReportedLink::report);
        let report = report.filter(|it| (it.term, it.leader) == (self.term, self.leader)).copied();
        // A new leader sends no further entries until this member has written the term.
        let has_stalled_disk = self.disk_wait() >= self.options.election
            || self.is_writing_vote() && self.monitor.writes.is_long();
        // A detour would only add to the load of a link that works, unless this member falls far behind.
        let keeps_up = link.is_some_and(|link| link.is_receiving)
            && self.relay().is_none()
            && self.monitor.caught_up.wait < self.review_interval() * TROUBLE_REVIEWS;

        let state = &mut self.monitor.relay;
        let is_stuck =
            report.is_some_and(|it| it.matched < it.commit && it.matched <= state.acknowledged);
        state.acknowledged = report.map_or(state.acknowledged, |it| it.matched);
        state.stuck = if is_stuck && !keeps_up { state.stuck.saturating_add(1) } else { 0 };
        state.cut_off = if is_cut_off { state.cut_off.saturating_add(1) } else { 0 };
        is_down || is_stuck && has_stalled_disk || state.cut_off.max(state.stuck) >= TROUBLE_REVIEWS
    }

    /// The peer through which the leader is reached soonest, and the delay.
    fn best_relay(&self) -> Option<(Duration, NodeId)> {
        let through = |peer| Some((self.delay_through(peer)?, peer));
        // The direct way is the best one, unless it is the trouble.
        let direct = through(self.leader).filter(|_| !self.disk_wait().is_zero());
        let others = self.config.ids().filter(|peer| *peer != self.leader);
        let best = others.filter_map(through).min();
        let least = best.map_or(Duration::ZERO, |(delay, _)| delay);
        let is_good = |(delay, peer): &(Duration, NodeId)| {
            *peer != self.leader && *delay < least + self.slow_threshold()
        };
        direct.or(self.relay().and_then(through).filter(is_good)).or(best)
    }

    /// The delay of a write through a peer; `None` if the peer cannot relay.
    fn delay_through(&self, peer: NodeId) -> Option<Duration> {
        let link = self.monitor.links.get(&peer).filter(|link| !link.is_down())?;
        let report = link.report()?;
        // A leader takes a request for a read as proof that its sender is in no later term.
        let can_relay = report.term >= self.term
            && self.monitor.handover.heir_in(report.term).is_none()
            && ![NodeId::NONE, self.options.id].contains(&report.leader)
            && report.first <= self.log.commit.next()
            && self.now.since(link.confirmed_at?) < self.options.election;
        report.delay.filter(|_| can_relay).map(|delay| delay + link.delay())
    }

    fn follow_through(&mut self, peer: NodeId) {
        let link = &self.monitor.links[&peer];
        let (&PeerReport { term, leader, .. }, confirmed_at) =
            link.report().zip(link.confirmed_at).expect("a relay has a confirmed leader");
        if term > self.term || self.leader == NodeId::NONE {
            self.become_follower(term, leader);
            if let RaftRole::Follower(follower) = &mut self.role {
                follower.last_contact = confirmed_at;
            }
        }
        self.monitor.relay.peer = Some((peer, term));
    }

    /// Takes entries that a member in `term` has committed, and asks for more.
    pub(crate) fn on_committed(
        &mut self,
        from: NodeId,
        term: Term,
        entries: Vec<Entry>,
        commit: Index,
    ) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let (first, last) = (first.index, last.index);
        let fits =
            self.relay() == Some(from) && term == self.term && first <= self.log.commit.next();
        if !fits || self.ignores_appends() {
            return;
        }
        if entries.iter().zip(first.0..).any(|(it, index)| it.index.0 != index || it.term > term) {
            return self.refuse_peer(from, "relayed entries are out of order");
        }
        let new = entries.into_iter().filter(|entry| entry.index > self.log.commit).collect();
        if let Some(kept) = self.log.splice(new) {
            self.on_entries_dropped(kept);
        }
        self.announced = self.announced.max(Some(commit));
        self.commit_to(last);
        self.send_report(from, self.own_report());
    }

    /// Tells a leader that is heard again how far the relay has brought this log. It would send a snapshot.
    pub(super) fn acknowledge_relayed(&mut self, leader: NodeId) {
        if self.relay().is_some() && !self.has_recent_leader() && !self.unsettled {
            let index = self.log.commit.min(self.log.durable);
            self.send(leader, Body::AppendAck { index, reject: None });
        }
    }
}

/// The side of the relay.
impl Raft {
    /// When a quorum last confirmed the leader, if this member has that from the leader itself.
    pub(super) fn leader_confirmed_at(&self) -> Option<Instant> {
        if self.leads() {
            return self.confirmed_at();
        }
        let link =
            self.monitor.links.get(&self.leader).filter(|_| self.upstream() == self.leader)?;
        link.report().filter(|it| (it.term, it.leader) == (self.term, self.leader))?;
        link.confirmed_at
    }

    pub(super) fn serve_fetches(&mut self) {
        let commit = if mutant!(RelaysUncommitted) { self.log.last() } else { self.log.commit };
        for (peer, link) in &mut self.monitor.links {
            let Fetch::Wanted { after: prev } = link.fetch else { continue };
            if prev >= commit {
                continue;
            }
            let mut entries = self.log.slice(prev.next(), self.options.append_bytes);
            entries.retain(|entry| entry.index <= commit);
            let Some(last) = entries.last() else { continue };
            link.fetch = Fetch::Sent { last: last.index, at: self.now };
            let message = Extension::Committed { term: self.term, prev, entries, commit }.encode();
            self.out.push_back(Ready::Send { to: *peer, message });
        }
    }

    /// Whether this member passes a peer's requests of this term on to the leader.
    pub(super) fn relays_for(&self, peer: NodeId) -> bool {
        self.is_follower() && self.leader != NodeId::NONE && self.monitor.links.contains_key(&peer)
    }

    /// Asks the leader for a peer's read index. The context names the peer, so nothing is kept here.
    pub(super) fn relay_read(&mut self, peer: NodeId, context: &[u8]) {
        let context = Bytes::from([context, &peer.0.to_be_bytes()].concat());
        match mutant!(RelayAnswersReads) {
            true => self.relay_read_reply(self.log.commit, &context),
            false => self.forward(self.leader, Body::ReadIndex { context }),
        }
    }

    pub(super) fn relay_read_reply(&mut self, index: Index, context: &[u8]) {
        let Some((context, peer)) = context.split_last_chunk() else { return };
        let to = NodeId(u64::from_be_bytes(*peer));
        if self.monitor.links.contains_key(&to) {
            let body = Body::ReadReply { index, context: Bytes::copy_from_slice(context) };
            self.forward(to, body);
        }
    }
}
