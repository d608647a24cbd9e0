//! When a leader gives up its role of its own accord.
//!
//! | reason | evidence | way |
//! |---|---|---|
//! | its disk holds up writes | a voter would commit in a fraction of that time | transfer |
//! | its replication has stalled, or is slow without load | the same | it steps down |
//! | a voter has a higher priority | that voter has been fit for a stable time | transfer |
//! | it is corrupt, and a peer needs a snapshot | the alarm names it, and not that voter | transfer |
//!
//! Among equally slow members an election would only add to the delay. A transfer that fails changes nothing, and
//! is tried again later. A leader with sick links attempts none, since it would need those links. Nor does one
//! whose disk has hung for as long as a request may take.

use super::extension::PeerReport;
use super::monitor::{BETTER_FACTOR, STABLE_REVIEWS};
use super::{Progress, Raft, RaftRole};
use crate::basics::limits::REQUEST_TIMEOUT_BASE;
use crate::basics::{Instant, NodeId, Term};
use crate::report::Note;
use core::time::Duration;

/// The election timeouts for which a member remembers that another one did not keep the leadership. Its wait for a
/// preferred one doubles with each such transfer, up to this time.
const FORGET_TIMEOUTS: u32 = 1000;

#[derive(Debug, Default)]
pub(super) struct HandoverState {
    /// The transfers to a higher priority that this member has attempted lately.
    returns: u32,
    /// The term and the time of its last transfer for sickness.
    last_transfer: (Term, Instant),
    /// Before this time it does not offer its role again.
    next_offer: Instant,
    last_led: Instant,
    /// The fit voter of a higher priority, and since when it has been the best one.
    preferred: Option<(NodeId, Instant)>,
    /// The healthy reviews in a row that this member still needs after it was a slow leader. If the slowness
    /// comes with the role, it gets none under its successor, so the leadership does not go round and round.
    probation: u32,
    /// The member for which the leader of a term has stepped down.
    heir: Option<(NodeId, Term)>,
    /// The target of the last transfer, and the term that it was to end.
    pub(super) successor: Option<(NodeId, Term)>,
}

code!(struct HandoverState {
    returns,
    last_transfer,
    next_offer,
    last_led,
    preferred,
    probation,
    heir,
    successor,
});

impl HandoverState {
    pub(super) fn was_slow_leader(&self) -> bool {
        self.probation > 0
    }

    /// Whether it has offered its role lately. It could not do so again if its priority brought the role back.
    pub(super) fn has_offered(&self, now: Instant) -> bool {
        now < self.next_offer
    }

    pub(super) fn heir_in(&self, term: Term) -> Option<NodeId> {
        self.heir.filter(|(_, ended)| *ended == term).map(|(heir, _)| heir)
    }
}

impl Raft {
    pub(super) fn review_leadership(&mut self) {
        self.review_record();
        if !self.leads() || self.hands_over() || mutant!(SlowLeaderStays) {
            return;
        }
        if let Some(heir) = self.heir_with_better_disk() {
            self.note(Note::DiskStalls { heir });
            if self.is_disk_hung() { self.step_down_for(heir) } else { self.attempt_transfer(heir) }
        } else if let Some(heir) = self.heir_with_better_links() {
            self.note(Note::ReplicationSlow { heir });
            self.monitor.handover.probation = STABLE_REVIEWS;
            self.step_down_for(heir);
        } else if let Some(heir) = self.heir_with_higher_priority() {
            let state = &mut self.monitor.handover;
            (state.returns, state.preferred) = (state.returns.saturating_add(1), None);
            self.on_transfer(heir);
        }
    }

    /// Gives up the leadership at any rate: to the best voter, and if that fails to nobody.
    pub(crate) fn resign(&mut self) {
        if !self.leads() || self.hands_over() {
            return;
        }
        let has_tried = self.monitor.handover.last_transfer.0 == self.term;
        match self.best_voter(|_| true) {
            Some(heir) if !has_tried => self.attempt_transfer(heir),
            _ => self.become_follower(self.term, NodeId::NONE),
        }
    }

    /// Begins a transfer to the best voter that is `eligible`. It does so once in a long time, also across terms, since that
    /// voter may be sick and hand the role back. Returns whether this member is giving up the role, or has done so.
    pub(crate) fn offer_leadership(&mut self, eligible: impl Fn(NodeId) -> bool) -> bool {
        let may_offer =
            self.leads() && !self.hands_over() && !self.monitor.handover.has_offered(self.now);
        if may_offer && let Some(heir) = self.best_voter(eligible) {
            self.monitor.handover.next_offer =
                self.now.after(self.options.election * FORGET_TIMEOUTS);
            self.on_transfer(heir);
        }
        self.hands_over() || !self.leads()
    }

    fn best_voter(&self, eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let voters = self.config.ids().filter(|id| self.config.votes(*id));
        let others = voters.filter(|id| *id != self.options.id && eligible(*id));
        others.max_by_key(|id| (self.rank_as_successor(*id), self.matched(*id)))
    }

    /// The leader of this term has stepped down. Its links are sick, so each member passes the news on.
    pub(super) fn on_heir_named(&mut self, heir: NodeId) {
        if self.leads() || self.has_leader_stepped_down() {
            return;
        }
        self.monitor.handover.heir = Some((heir, self.term));
        if self.options.pre_vote {
            self.replace_leader();
        } else if heir == self.options.id {
            self.begin_campaign(false, true);
        }
        self.send_reports();
    }

    /// If so, what it has sent before may arrive for seconds, and must not hold up the election.
    pub(super) fn has_leader_stepped_down(&self) -> bool {
        self.monitor.handover.heir_in(self.term).is_some()
    }

    fn review_record(&mut self) {
        let (now, leads) = (self.now, self.leads());
        let is_healthy =
            self.has_sound_link(self.leader) && self.relay().is_none() && !self.is_starved();
        let best = self.preferred_voter().filter(|_| leads);
        let state = &mut self.monitor.handover;
        let unchanged = state.preferred.filter(|(id, _)| Some(*id) == best);
        state.preferred = unchanged.or(best.map(|id| (id, now)));
        if state.was_slow_leader() {
            state.probation = if is_healthy { state.probation - 1 } else { STABLE_REVIEWS };
        }
        if leads {
            state.last_led = now;
        } else if now.since(state.last_led) >= self.options.election * FORGET_TIMEOUTS {
            state.returns = 0;
        }
    }

    /// The fit voter of the highest priority above this member's. Among equals the choice stays.
    fn preferred_voter(&self) -> Option<NodeId> {
        let chosen = self.monitor.handover.preferred.map(|(id, _)| id);
        self.rivals()
            .filter(|(id, report)| report.is_fit() && self.has_higher_priority(*id))
            .max_by_key(|(id, it)| (it.priority(), Some(*id) == chosen, self.rank(*id, it)))
            .map(|(id, _)| id)
    }

    fn attempt_transfer(&mut self, heir: NodeId) {
        self.monitor.handover.last_transfer = (self.term, self.now);
        self.on_transfer(heir);
    }

    /// The report that follows starts an election at once.
    fn step_down_for(&mut self, heir: NodeId) {
        self.monitor.handover.heir = Some((heir, self.term));
        self.become_follower(self.term, NodeId::NONE);
    }

    fn is_disk_hung(&self) -> bool {
        self.disk_wait() >= REQUEST_TIMEOUT_BASE.max(self.options.election * 2)
    }

    fn heir_with_better_disk(&self) -> Option<NodeId> {
        let ((term, at), election) = (self.monitor.handover.last_transfer, self.options.election);
        if term == self.term && self.now.since(at) < self.review_interval() * STABLE_REVIEWS {
            return None;
        }
        let refuses_writes = self.monitor.is_disk_full || self.is_checkpoint_stalled();
        let refused = refuses_writes.then(|| self.checkpoint_wait().max(REQUEST_TIMEOUT_BASE));
        // A short wait holds up nothing, since the followers' disks commit.
        let own = refused.max(Some(self.disk_wait()).filter(|wait| *wait >= election))?;
        self.much_faster_voter(own, |id, report| {
            // A disk that has not had the same entries yet has shown nothing.
            let is_ahead = self.matched(id) > Some(self.log.durable) || mutant!(HandsOverToAnyone);
            // A transfer needs the direct link.
            let is_reached = report.confirmed.is_some() || self.is_disk_hung();
            report.commit_time.filter(|_| is_reached && (refuses_writes || is_ahead))
        })
    }

    fn heir_with_better_links(&self) -> Option<NodeId> {
        // If writes time out, another election cannot hurt.
        let commit_time = |report: &PeerReport| {
            report.commit_time.filter(|_| !report.was_slow_leader || self.has_stopped_committing())
        };
        let stall = self.commit_wait().checked_sub(self.options.election - self.review_interval());
        let heir = stall.and_then(|own| self.much_faster_voter(own, |_, it| commit_time(it)));
        heir.or_else(|| {
            let own = self.unexplained_delay()?;
            self.much_faster_voter(own, |_, report| {
                // Both spend this on their disks. The delay must be long enough beside it to be worth an election.
                let disk = report.disk.min(self.worst_write());
                let shared = if mutant!(SlowDisksHideSlowLinks) { Duration::ZERO } else { disk };
                let network = commit_time(report)?.saturating_sub(shared);
                (own >= disk.min(self.options.election)).then_some(network)
            })
        })
    }

    /// How long this leader needs to reach a quorum, if neither distance nor load explains that.
    fn unexplained_delay(&self) -> Option<Duration> {
        // A snapshot is a load that no stream shows, and all links may share the leader's uplink.
        let is_sick = self.is_network_sick() && !self.feeds_state();
        let links = is_sick.then(|| self.quorum_round_trip(|it| it.idle_round_trips.typical()));
        let process = self.is_starved().then(|| self.monitor.lateness.typical());
        links.max(process).filter(|delay| *delay >= self.slow_threshold())
    }

    /// If some voter needs a fraction of this leader's time, the best of those that come close to that. The
    /// fastest may be a far one, whose time does not include the way to it.
    fn much_faster_voter(
        &self,
        own: Duration,
        time: impl Fn(NodeId, &PeerReport) -> Option<Duration>,
    ) -> Option<NodeId> {
        let best_by = |factor: u32| {
            let is_faster = |time: Duration| time * factor < own || mutant!(HandsOverToAnyone);
            let faster = self.rivals().filter(|(id, it)| time(*id, it).is_some_and(is_faster));
            faster.max_by_key(|(id, it)| (self.rank(*id, it), self.matched(*id))).map(|(id, _)| id)
        };
        best_by(BETTER_FACTOR).and(best_by(BETTER_FACTOR / 2))
    }

    fn heir_with_higher_priority(&self) -> Option<NodeId> {
        let state = &self.monitor.handover;
        let (heir, since) = state.preferred?;
        let stable = match self.monitor.priority {
            0 => self.options.election,
            _ => self.review_interval() * STABLE_REVIEWS * 2,
        };
        let wait = stable.saturating_mul(2_u32.saturating_pow(state.returns));
        let is_due = self.now.since(since) >= wait.min(self.options.election * FORGET_TIMEOUTS);
        (is_due && self.can_take_over_at_once(heir)).then_some(heir)
    }

    /// The voter that should take over in a cluster where some send no reports. The only evidence there is
    /// that it has written the entries for which this leader's disk stalls.
    pub(super) fn heir_without_reports(&self) -> Option<NodeId> {
        let RaftRole::Leader(leader) = &self.role else { return None };
        let voters = || {
            leader.peers.iter().filter(|(id, peer)| {
                peer.active && **id != self.options.id && self.config.votes(**id)
            })
        };
        if voters().all(|(id, _)| self.monitor.links.contains_key(id)) {
            return None;
        }
        let has_better_disk = |peer: &Progress| {
            self.writing.front().zip(peer.write_time).is_some_and(|((_, last, since), time)| {
                let stalled = (time * BETTER_FACTOR).max(self.options.election);
                peer.matched >= *last && self.now.since(*since) >= stalled
            })
        };
        voters()
            .filter(|(_, peer)| has_better_disk(peer) || self.is_checkpoint_stalled())
            .max_by_key(|(id, peer)| (self.rank_as_successor(**id), peer.matched))
            .map(|(id, _)| *id)
    }

    /// The member to which this one has just handed over, and the term that it led.
    pub(crate) fn take_successor(&mut self) -> Option<(NodeId, Term)> {
        self.monitor.handover.successor.take()
    }
}
