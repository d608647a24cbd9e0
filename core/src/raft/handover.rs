//! A leader hands over to a voter that is shown to be better, and otherwise stays.
//!
//! Better means that the worst recent commit time of the voter is a fraction of the leader's typical one.
//! Among equally slow members an election would only add to the delay.

use super::monitor::BETTER_FACTOR;
use super::{Progress, Raft, RaftRole};
use crate::limits::REQUEST_TIMEOUT_BASE;
use crate::note::Note;
use crate::types::{Instant, NodeId, Term};
use core::time::Duration;

/// For how many election timeouts a leader that has replicated slowly says so, and the next one stays.
const SETTLE_TIMEOUTS: u32 = 7;
/// After so many without slowness, a handover has proved itself.
const TRIAL_TIMEOUTS: u32 = 20;

#[derive(Debug, Default)]
pub(super) struct HandoverState {
    /// When the leader of this term steps down, unless its transfer has succeeded.
    resigns: Option<(Term, Instant)>,
    /// Until when this member reports that it was a slow leader.
    pub(super) reports_until: Instant,
    trial: Option<Trial>,
    /// The target of the last transfer, and the term that it was to end.
    pub(super) successor: Option<(NodeId, Term)>,
}

crate::code::code!(struct HandoverState { resigns, reports_until, trial, successor });

/// The time after a handover for slow replication. A leader's links carry the load, and those between followers
/// do not, so only trying shows whether another member is better. If the predecessor recovers and its successor
/// is slow, the slowness comes with the role, and further handovers would go round and round.
#[derive(Debug)]
struct Trial {
    predecessor: NodeId,
    has_recovered: bool,
    until: Instant,
}

crate::code::code!(struct Trial { predecessor, has_recovered, until });

impl Raft {
    pub(super) fn review_leadership(&mut self) {
        self.review_trial();
        if !self.leads() || !self.options.check_quorum || mutant!(SlowLeaderStays) {
            return;
        }
        match self.monitor.handover.resigns {
            // The links that make it slow hold up the transfer, too. Its report starts an election at once.
            Some((term, at)) if term == self.term && at <= self.now => {
                self.become_follower(term, NodeId::NONE)
            }
            Some((term, _)) if term == self.term => {}
            _ if self.hands_over() => {}
            _ => self.hand_over_if_outdone(),
        }
    }

    /// Gives up the leadership: to the fit voter with the longest log, and if that fails to nobody.
    pub(crate) fn resign(&mut self) {
        let RaftRole::Leader(leader) = &self.role else { return };
        if self.hands_over() {
            return;
        }
        let has_tried = self.monitor.handover.resigns.is_some_and(|(term, _)| term == self.term);
        let voters = leader
            .peers
            .iter()
            .filter(|(id, _)| **id != self.options.id && self.config.votes(**id));
        match voters.map(|(id, peer)| (!self.is_unfit(*id), peer.matched, *id)).max() {
            Some((.., heir)) if !has_tried => {
                self.monitor.handover.resigns =
                    Some((self.term, self.now.after(self.options.election)));
                self.on_transfer(heir);
            }
            _ => self.become_follower(self.term, NodeId::NONE),
        }
    }

    fn hand_over_if_outdone(&mut self) {
        let disk = self.disk_stall();
        let replication = self.slow_replication().filter(|_| self.may_try_another());
        let Some(own) = disk.max(replication) else { return };
        let voters =
            self.reports().filter(|(id, it)| it.term == self.term && self.config.votes(*id));
        let best = voters.filter_map(|(id, report)| Some((report.commit_time?, id))).min();
        let Some((time, heir)) = best else { return };
        let is_faster = time * BETTER_FACTOR <= own || mutant!(HandsOverToAnyone);
        let has_better_links = replication.is_some() && self.has_better_links(heir, time);
        if !is_faster && !has_better_links {
            return;
        }

        if disk.is_some() && is_faster {
            self.note(Note::DiskStalls { heir });
        } else {
            self.note(Note::ReplicationSlow { heir });
            self.monitor.handover.reports_until =
                self.now.after(self.options.election * SETTLE_TIMEOUTS);
        }
        let transfer_time = (self.review_interval() + time) * 2;
        self.monitor.handover.resigns = Some((self.term, self.now.after(transfer_time)));
        self.on_transfer(heir);
    }

    /// Compares without the time that both spend on their disks: if that is long, no leader is several times as
    /// fast as another. The links must cost enough to be worth an election.
    fn has_better_links(&self, heir: NodeId, commit_time: Duration) -> bool {
        let report = self.monitor.links[&heir].report().expect("it has reported a commit time");
        let disk = report.disk.min(self.worst_write());
        let least =
            (commit_time.saturating_sub(disk) * BETTER_FACTOR).max(disk.min(self.options.election));
        self.is_network_slow()
            && self.quorum_round_trip() >= least
            && !mutant!(SlowDisksHideSlowLinks)
    }

    /// How long this leader's disk holds up writes. A short wait does not, since the followers' disks commit.
    fn disk_stall(&self) -> Option<Duration> {
        let wait = Some(self.disk_wait()).filter(|wait| *wait >= self.options.election);
        let refuses_writes = self.monitor.is_disk_full || self.is_checkpoint_stalled();
        wait.max(refuses_writes.then_some(self.checkpoint_wait().max(REQUEST_TIMEOUT_BASE)))
    }

    /// How long this leader needs to reach a quorum, if that is slow. Entries queue up under load, so they get
    /// more time than reports.
    fn slow_replication(&self) -> Option<Duration> {
        let entries = Some(self.commit_wait()).filter(|wait| *wait >= self.options.election);
        entries.max(
            Some(self.quorum_round_trip())
                .filter(|it| *it >= self.slow_threshold() && self.is_network_slow()),
        )
    }

    fn review_trial(&mut self) {
        let until = self.now.after(self.options.election * TRIAL_TIMEOUTS);
        let begun = self.slow_predecessor().map(|predecessor| Trial {
            predecessor,
            has_recovered: false,
            until,
        });
        let running = self.monitor.handover.trial.take().filter(|trial| self.now < trial.until);
        let Some(mut trial) = begun.or(running) else { return };
        let report = self.monitor.links.get(&trial.predecessor).and_then(|link| link.report());
        let is_fit =
            report.and_then(|it| it.commit_time).is_some_and(|it| it < self.slow_threshold());
        trial.has_recovered |= is_fit;
        if self.leads() && self.slow_replication().is_some() {
            trial.until = until;
        }
        self.monitor.handover.trial = Some(trial);
    }

    /// The member, possibly this one, that has just handed over for slow replication.
    fn slow_predecessor(&self) -> Option<NodeId> {
        let own = (self.now < self.monitor.handover.reports_until).then_some(self.options.id);
        own.or_else(|| self.reports().find(|(_, it)| it.was_slow_leader).map(|(id, _)| id))
    }

    /// Whether another handover for slow replication may help. If writes time out, it cannot hurt.
    fn may_try_another(&self) -> bool {
        let Some(trial) = &self.monitor.handover.trial else { return true };
        self.has_stopped_committing() || !trial.has_recovered && self.slow_predecessor().is_none()
    }

    /// See [`PeerReport::commit_time`](super::extension::PeerReport::commit_time).
    pub(super) fn commit_time_as_leader(&self) -> Option<Duration> {
        if self.leads()
            || self.monitor.is_disk_full
            || self.unsettled
            || self.is_damaged()
            || self.is_full_of_backlog()
            || self.is_lagging()
        {
            return None;
        }
        let acknowledges_in = |id| {
            if id == self.options.id {
                return Some(Duration::ZERO);
            }
            let link =
                self.monitor.links.get(&id).filter(|it| id != self.leader && !it.is_down())?;
            Some(link.round_trips.worst() + link.report()?.disk)
        };
        Some(self.quorum_time(acknowledges_in)?.max(self.worst_write()))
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
            .max_by_key(|(_, peer)| peer.matched)
            .map(|(id, _)| *id)
    }

    /// Whether a peer reports that it is unfit to lead.
    pub(crate) fn is_unfit(&self, peer: NodeId) -> bool {
        let is_fit = |time| time < self.slow_threshold();
        self.monitor.links.get(&peer).is_some_and(|link| {
            link.is_down()
                || link.is_slow
                || !link.report().is_some_and(|it| it.delay.is_some() && is_fit(it.disk))
        })
    }

    /// The member to which this one has just handed over, and the term that it led.
    pub(crate) fn take_successor(&mut self) -> Option<(NodeId, Term)> {
        self.monitor.handover.successor.take()
    }
}
