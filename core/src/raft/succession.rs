//! Which member should lead next. One order serves handovers, graceful stops and elections.

use super::extension::{Candidacy, PeerReport};
use super::link::ReportedLink;
use super::{Raft, RaftRole};
use crate::basics::limits::LEADER_PRIORITY_DEFAULT;
use crate::basics::{Index, NodeId};
use core::cmp::Reverse;
use core::time::Duration;

/// How well a member is suited to lead. The first field that differs decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderRank {
    is_fit: bool,
    preference: Preference,
    /// What a write from this member's site would take, in tenths of a heartbeat. Less than that is noise.
    latency: Reverse<u128>,
}

/// What the operator has configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    priority: u8,
    /// With etcd, a long election timeout is the only way to keep a member from leading.
    review_interval: Reverse<Duration>,
}

impl PeerReport {
    pub(super) fn is_fit(&self) -> bool {
        self.candidacy.is_some_and(|candidacy| candidacy.is_fit)
    }

    pub(super) fn priority(&self) -> u8 {
        self.candidacy.map_or(LEADER_PRIORITY_DEFAULT, |candidacy| candidacy.priority)
    }

    fn preference(&self) -> Preference {
        Preference { priority: self.priority(), review_interval: Reverse(self.interval) }
    }
}

/// How a member compares its peers.
impl Raft {
    /// The other voters that report in this term.
    pub(super) fn rivals(&self) -> impl Iterator<Item = (NodeId, &PeerReport)> {
        self.reports().filter(|(id, it)| it.term == self.term && self.config.votes(*id))
    }

    pub(super) fn rank(&self, peer: NodeId, report: &PeerReport) -> LeaderRank {
        let commit = report.commit_time.unwrap_or(self.options.election);
        let latency = self.monitor.links[&peer].distance() + commit + report.disk;
        LeaderRank {
            is_fit: report.is_fit(),
            preference: report.preference(),
            latency: Reverse(latency.as_nanos() * 10 / self.options.heartbeat.as_nanos().max(1)),
        }
    }

    /// The rank of a voter when this leader has to go. One that sends no reports is taken to be fit, but far.
    pub(crate) fn rank_as_successor(&self, peer: NodeId) -> LeaderRank {
        let preference = Preference { priority: LEADER_PRIORITY_DEFAULT, ..self.preference() };
        let unknown = LeaderRank { is_fit: true, preference, latency: Reverse(u128::MAX) };
        let report = self.monitor.links.get(&peer).and_then(ReportedLink::report);
        let rank = report.map_or(unknown, |report| self.rank(peer, report));
        LeaderRank { is_fit: rank.is_fit && self.can_take_over_at_once(peer), ..rank }
    }

    /// Whether a transfer to a peer would be quick. Writes wait for it.
    pub(super) fn can_take_over_at_once(&self, peer: NodeId) -> bool {
        let is_near = |matched: Index| {
            matched.next() >= self.log.first()
                && self.log.memory_between(matched, self.log.commit) <= self.budget().proposed()
        };
        self.matched(peer).is_some_and(is_near) && self.has_sound_link(peer)
    }

    pub(crate) fn has_higher_priority(&self, peer: NodeId) -> bool {
        let report = self.monitor.links.get(&peer).and_then(ReportedLink::report);
        report.is_some_and(|report| report.priority() > self.monitor.priority)
    }

    /// Whether this follower lets a better voter campaign first. It waits no longer than that one may: two
    /// election timeouts, or one if the leader is known to be gone.
    pub(super) fn defers_campaign(&self) -> bool {
        let RaftRole::Follower(follower) = &self.role else { return false };
        let timeouts = if self.fast_campaigns.is_some() { 1 } else { 2 };
        let (waited, heir) =
            (self.now.since(follower.last_contact), self.monitor.handover.heir_in(self.term));
        let may_still_call = |id| {
            let limit = self.options.election * timeouts + self.monitor.links[&id].distance() * 2;
            self.has_sound_link(id) && waited < limit
        };
        let is_better = |id, report: &PeerReport| match heir {
            Some(heir) => id == heir,
            None => report.is_fit() && report.preference() > self.preference(),
        };
        !follower.is_needed && self.rivals().any(|(id, it)| is_better(id, it) && may_still_call(id))
    }

    pub(super) fn has_sound_link(&self, peer: NodeId) -> bool {
        self.monitor.links.get(&peer).is_none_or(|link| !link.is_down() && !link.is_sick())
    }
}

/// What a member says of itself.
impl Raft {
    pub(super) fn candidacy(&self) -> Candidacy {
        let is_fit = self.can_become_leader()
            && !self.is_starved()
            && !self.monitor.writes.is_long()
            && self.monitor.last_write < self.options.election
            && self.relay().is_none()
            && !self.monitor.handover.was_slow_leader()
            && !self.monitor.handover.has_offered(self.now)
            && self.config.is_majority(|id| self.has_sound_link(id));
        Candidacy { is_fit, priority: self.monitor.priority }
    }

    /// This member is about to stop, so the leadership must not return to it.
    pub(crate) fn withdraw_candidacy(&mut self) {
        self.monitor.is_stopping = true;
    }

    /// See [`PeerReport::commit_time`].
    pub(super) fn commit_time_as_leader(&self) -> Option<Duration> {
        let acknowledges_in = |id| {
            if id == self.options.id {
                return Some(Duration::ZERO);
            }
            let link =
                self.monitor.links.get(&id).filter(|it| id != self.leader && !it.is_down())?;
            Some(link.round_trips.worst() + link.report()?.disk)
        };
        let time = self.quorum_time(acknowledges_in).filter(|_| self.can_become_leader())?;
        Some(time.max(self.worst_write()))
    }

    fn can_become_leader(&self) -> bool {
        !(self.leads()
            || self.monitor.is_stopping
            || self.monitor.is_disk_full
            || self.unsettled
            || self.is_damaged()
            || self.is_full_of_backlog()
            || self.is_lagging())
    }

    fn preference(&self) -> Preference {
        let review_interval = Reverse(self.review_interval());
        Preference { priority: self.monitor.priority, review_interval }
    }
}
