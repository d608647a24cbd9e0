//! What the measurements mean for a member's [`MemberHealth`].

use super::Raft;
use super::link::ReportedLink;
use super::monitor::{BETTER_FACTOR, REVIEWS_PER_TIMEOUT, STABLE_REVIEWS, TROUBLE_REVIEWS};
use crate::basics::NodeId;
use crate::basics::limits::REQUEST_TIMEOUT_BASE;
use crate::report::{HealthCause, MemberHealth, OutageAge, RedirectGrounds};
use core::time::Duration;

/// The reviews after which trouble is not explained by an election.
const LASTING_REVIEWS: u32 = 2 * REVIEWS_PER_TIMEOUT;
/// After a fault of the whole network, links return one by one. For so many reviews, a peer that serves may merely
/// have been the first.
const RECOVERY_REVIEWS: u32 = 2 * STABLE_REVIEWS;
const LONG_OUTAGE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Diagnosis {
    health: MemberHealth,
    /// Reviews in a row in which other members served better.
    outdone: u32,
    /// Those of them in which it has redirected, and could not serve at all.
    unserved: u32,
    /// The reviews until a silent majority is forgotten.
    recovery_left: u32,
}

code!(struct Diagnosis { health, outdone, unserved, recovery_left });

impl Raft {
    pub(crate) fn health(&self) -> MemberHealth {
        self.monitor.diagnosis.health
    }

    pub(super) fn review_health(&mut self) {
        let is_cut_off = self.may_others_have_quorum() && self.best_peer_delay().is_none();
        let state = &mut self.monitor.diagnosis;
        state.recovery_left =
            if is_cut_off { RECOVERY_REVIEWS } else { state.recovery_left.saturating_sub(1) };
        state.unserved = match state.health.grounds.outage {
            OutageAge::None => 0,
            _ => state.unserved.saturating_add(1),
        };
        state.outdone = state.outdone.saturating_add(1);
        self.update_health();
    }

    /// Diagnoses anew. Between reviews this can end a redirection, but not begin one.
    pub(crate) fn update_health(&mut self) {
        if !self.do_others_serve_better() || mutant!(NeverRedirects) {
            self.monitor.diagnosis.outdone = 0;
        }
        let redirects = self.monitor.diagnosis.outdone >= TROUBLE_REVIEWS || self.is_damaged();
        let cause = match redirects {
            true if self.is_starved() => self.outage_cause().or(Some(HealthCause::CpuStarved)),
            true => self.outage_cause().or(Some(HealthCause::SlowNetwork)),
            false => self.worst_cause(),
        };
        let cause = self.disk_failure().or(cause);
        let mut health = MemberHealth { cause, redirects, ..MemberHealth::default() };
        if redirects {
            health.grounds = self.redirect_grounds(health.is_serving());
        }
        self.monitor.diagnosis.health = health;
    }

    fn redirect_grounds(&self, is_serving: bool) -> RedirectGrounds {
        let Diagnosis { unserved, recovery_left, .. } = self.monitor.diagnosis;
        let outage = match unserved / REVIEWS_PER_TIMEOUT {
            _ if is_serving => OutageAge::None,
            0 => OutageAge::New,
            1 => OutageAge::Short,
            _ if self.review_interval() * unserved < LONG_OUTAGE => OutageAge::Lasting,
            _ => OutageAge::Long,
        };
        RedirectGrounds {
            is_peer_serving: recovery_left == 0
                && self.best_peer_delay().is_some()
                && !self.quorum_lacks_disk_space(|_| true)
                || mutant!(SilenceEndsStreams),
            is_out_of_room: self.monitor.is_disk_full
                && (self.proposal_allowance() == 0 || self.is_lagging()),
            outage,
        }
    }

    /// The shortest [delay](Self::client_delay) that another voter reports.
    fn best_peer_delay(&self) -> Option<Duration> {
        self.reports().filter(|(id, _)| self.config.votes(*id)).filter_map(|(_, it)| it.delay).min()
    }

    fn do_others_serve_better(&self) -> bool {
        let best = self.best_peer_delay();
        match self.client_delay() {
            None => {
                best.is_some() && !self.is_replacing_leader()
                    || self.may_others_have_quorum()
                    || mutant!(RedirectsWithoutQuorum)
            }
            Some(delay) => {
                // A burst of work looks like starvation for a while after it has ended.
                let is_late = self.monitor.lateness.newest() >= self.slow_threshold();
                let is_sick = match self.is_starved() {
                    true => is_late || self.health().redirects,
                    false => self.is_network_sick(),
                };
                is_sick && best.is_some_and(|best| best * BETTER_FACTOR <= delay)
            }
        }
    }

    /// Whether a peer serves its clients. One that sends no reports is taken to.
    pub(crate) fn is_peer_serving(&self, peer: NodeId) -> bool {
        let link = self.monitor.links.get(&peer);
        link.is_none_or(|link| link.report().is_some_and(|report| report.delay.is_some()))
    }

    /// Whether a majority is silent. Peers whose processes have ended serve nobody.
    pub(super) fn may_others_have_quorum(&self) -> bool {
        self.config
            .is_majority(|id| self.monitor.links.get(&id).is_some_and(ReportedLink::is_silent))
    }

    /// The time that a client's write spends in the network; `None` if this member cannot serve it.
    pub(super) fn client_delay(&self) -> Option<Duration> {
        if self.outage_cause().is_some() {
            return None;
        }
        if self.leads() {
            return Some(self.quorum_round_trip(ReportedLink::delay));
        }
        let Some(link) = self.monitor.links.get(&self.upstream()) else {
            return Some(Duration::ZERO);
        };
        Some(link.delay() + link.report().and_then(|report| report.delay).unwrap_or_default())
    }

    /// The round trip to a quorum, by one of the links' measures. Peers without reports count as fast.
    pub(super) fn quorum_round_trip(&self, measure: fn(&ReportedLink) -> Duration) -> Duration {
        let round_trip = |id| self.monitor.links.get(&id).map_or(Duration::ZERO, measure);
        self.quorum_time(|id| Some(round_trip(id))).unwrap_or_default()
    }

    /// Why this member cannot serve, not even through a relay.
    fn outage_cause(&self) -> Option<HealthCause> {
        let waits_for_disk = self.disk_wait() >= self.options.election;
        let is_blocked =
            || self.proposal_allowance() == 0 || self.log.has_unapplied_change(self.log.applied);
        let is_path_down = self.is_path(ReportedLink::is_down);
        first_of([
            (self.is_damaged(), HealthCause::DataDamaged),
            (self.monitor.is_disk_full, HealthCause::DiskFull),
            (self.leader == NodeId::NONE || self.leads() && is_path_down, HealthCause::NoLeader),
            (is_path_down, HealthCause::LeaderUnreachable),
            (waits_for_disk && is_blocked(), HealthCause::SlowDisk),
            (self.is_lagging(), HealthCause::Lagging),
        ])
    }

    fn disk_failure(&self) -> Option<HealthCause> {
        // A checkpoint has many syncs, and holds back only the large writes at first.
        let wait = self.disk_wait().max(self.checkpoint_wait() / 2);
        let is_stalled = wait >= REQUEST_TIMEOUT_BASE && !mutant!(StalledDiskIsHealthy);
        first_of([
            (self.is_damaged(), HealthCause::DataDamaged),
            (self.monitor.is_disk_full, HealthCause::DiskFull),
            (is_stalled, HealthCause::DiskStalled),
        ])
    }

    fn worst_cause(&self) -> Option<HealthCause> {
        let (relay, direct) = (&self.monitor.relay, self.monitor.links.get(&self.leader));
        let is_disk_slow = self.monitor.writes.is_long();
        let is_stuck = relay.stuck >= STABLE_REVIEWS
            && !is_disk_slow
            && !direct.is_some_and(ReportedLink::is_busy);
        let is_unreachable = relay.cut_off >= LASTING_REVIEWS || is_stuck;
        let is_direct_sick = direct.is_some_and(ReportedLink::is_sick);
        first_of([
            (self.leader == NodeId::NONE || self.has_stopped_committing(), HealthCause::NoLeader),
            (is_unreachable && self.upstream() != self.leader, HealthCause::LeaderUnreachable),
            (self.is_lagging(), HealthCause::Lagging),
            (self.is_starved(), HealthCause::CpuStarved),
            (is_disk_slow, HealthCause::SlowDisk),
            (is_direct_sick || self.is_network_sick(), HealthCause::SlowNetwork),
        ])
    }

    /// Whether this leader's writes time out. Followers with hung disks still answer heartbeats.
    pub(super) fn has_stopped_committing(&self) -> bool {
        self.commit_wait() > REQUEST_TIMEOUT_BASE + self.options.election * 2
    }

    pub(super) fn is_lagging(&self) -> bool {
        let caught_up = &self.monitor.caught_up;
        // The next target is near only once it was reached in time.
        caught_up.wait.max(caught_up.before) >= self.review_interval() * LASTING_REVIEWS
    }

    pub(super) fn is_starved(&self) -> bool {
        self.monitor.lateness.is_long()
    }

    pub(super) fn is_network_sick(&self) -> bool {
        self.is_path(ReportedLink::is_sick)
    }

    /// Whether a write has to pass a link of some kind: to the upstream, or from a leader to any quorum.
    fn is_path(&self, is_bad: impl Fn(&ReportedLink) -> bool) -> bool {
        let is_bad = |id| self.monitor.links.get(&id).is_some_and(&is_bad);
        match self.leads() {
            true => !self.config.is_majority(|id| !is_bad(id)),
            false => is_bad(self.upstream()),
        }
    }
}

fn first_of<const N: usize>(causes: [(bool, HealthCause); N]) -> Option<HealthCause> {
    causes.into_iter().find_map(|(applies, cause)| applies.then_some(cause))
}
