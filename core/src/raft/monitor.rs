//! Health monitoring. Five times in an election timeout a member reviews its disk, its CPU and its links, and
//! sends a report to each peer.
//!
//! ```text
//!   measurements, reports ─┬─► relay.rs      the leader does not serve this member: use a peer
//!                          ├─► diagnosis.rs  its health; whether clients are better off elsewhere
//!                          └─► handover.rs   a peer should lead; succession.rs: which one
//! ```
//!
//! Waits are counted in reviews, not on the clock, so a process that was suspended blames nobody else for
//! that time. Reports are hints: no vote, commit or read depends on one being true.

use super::diagnosis::Diagnosis;
use super::extension::{Extension, PeerReport, QuotaReport};
use super::handover::HandoverState;
use super::link::ReportedLink;
use super::relay::RelayState;
use super::samples::Samples;
use super::{Body, Raft, RaftRole, Ready};
use crate::basics::{Index, Instant, NodeId};
use alloc::collections::BTreeMap;
use core::time::Duration;

pub(super) const REVIEWS_PER_TIMEOUT: u32 = 5;
/// The reviews for which trouble must last before a member acts on it. Members learn of a change, such as a
/// failed leader, up to two reviews apart. Yet a relay begins before the election timeout.
pub(super) const TROUBLE_REVIEWS: u32 = 3;
/// The reviews after which a state, good or bad, is taken to last.
pub(super) const STABLE_REVIEWS: u32 = 5 * REVIEWS_PER_TIMEOUT;

/// How many times faster another member must be to get this one's leadership or clients. Equal disks differ by
/// a factor of two, since a write may have to wait for the sync before it.
pub(super) const BETTER_FACTOR: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct HealthMonitor {
    /// When the next review is due; `None` for raft without a node.
    due: Option<Instant>,
    /// The peers that take extensions.
    pub(super) links: BTreeMap<NodeId, ReportedLink>,
    /// The durations of writes to the log.
    pub(super) writes: Samples,
    /// That of the last one. An idle disk does not show that it has recovered.
    pub(super) last_write: Duration,
    /// How late reviews were.
    pub(super) lateness: Samples,
    /// The waits for the next write, for the next commit, and for the entries that peers have committed.
    durable: Pursuit,
    committed: Pursuit,
    pub(super) caught_up: Pursuit,
    pub(super) is_disk_full: bool,
    quota: QuotaReport,
    /// Whether the store is damaged. The member then votes and takes entries, but does not lead.
    pub(super) is_damaged: bool,
    pub(super) priority: u8,
    pub(super) is_stopping: bool,
    pub(super) relay: RelayState,
    pub(super) diagnosis: Diagnosis,
    pub(super) handover: HandoverState,
}

code!(struct HealthMonitor {
    due,
    links,
    writes,
    last_write,
    lateness,
    durable,
    committed,
    caught_up,
    is_disk_full,
    quota,
    is_damaged,
    priority,
    is_stopping,
    relay,
    diagnosis,
    handover,
});

/// The time that a position needs to get to where another one was.
#[derive(Debug, Default)]
pub(super) struct Pursuit {
    start: u64,
    target: u64,
    pub(super) wait: Duration,
    /// That for the previous target.
    pub(super) before: Duration,
}

code!(struct Pursuit { start, target, wait, before });

impl Pursuit {
    fn review(&mut self, reached: u64, ahead: u64, passed: Duration) {
        match reached >= self.target.min(ahead) {
            true => {
                *self = Pursuit {
                    start: reached,
                    target: ahead,
                    wait: Duration::ZERO,
                    before: self.wait,
                }
            }
            false => self.wait += passed,
        }
    }

    /// Whether the position has moved at least half as far as the other one.
    fn keeps_pace(&self, reached: u64, ahead: u64) -> bool {
        reached.saturating_sub(self.start) >= ahead.saturating_sub(self.target) / 2
    }
}

impl Raft {
    pub(crate) fn start_monitor(&mut self, priority: u8) {
        self.monitor.priority = priority;
        self.monitor.due = Some(self.now.after(self.review_interval()));
    }

    pub(crate) fn review_deadline(&self) -> Option<Instant> {
        self.monitor.due
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.monitor.is_disk_full
    }

    pub(crate) fn set_disk_full(&mut self, is_full: bool) {
        self.monitor.is_disk_full = is_full;
        self.update_health();
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.monitor.is_damaged
    }

    pub(crate) fn set_damaged(&mut self, is_damaged: bool) {
        if core::mem::replace(&mut self.monitor.is_damaged, is_damaged) != is_damaged {
            self.update_health();
        }
    }

    /// Whether a commit needs a member whose disk is full. More data would then use up the reserve that deletions
    /// need. A peer that is up but has not reported, such as etcd, is taken to have a disk like this one.
    pub(crate) fn quorum_lacks_disk_space(&self, may_be_up: impl Fn(NodeId) -> bool) -> bool {
        let is_full = self.monitor.is_disk_full;
        let has_room = |id| match self.monitor.links.get(&id) {
            Some(link) if link.is_gone || link.is_silent() => false,
            Some(link) => match link.report() {
                Some(report) => !report.is_disk_full,
                None => !is_full && !mutant!(NewLinkLacksRoom),
            },
            None => !is_full && (may_be_up(id) || mutant!(UnseenPeerHasRoom)),
        };
        let is_any_full =
            is_full || self.reports().any(|(id, it)| it.is_disk_full && self.config.votes(id));
        is_any_full && !self.config.is_majority(has_room)
    }

    /// A process of a peer has connected. Measurements from before say nothing about it.
    pub(crate) fn peer_takes_extensions(&mut self, peer: NodeId, takes: bool) {
        match takes && self.monitor.due.is_some() {
            true => self.monitor.links.insert(peer, ReportedLink::default()),
            false => self.monitor.links.remove(&peer),
        };
    }

    pub(crate) fn review(&mut self, quota: QuotaReport) {
        self.monitor.quota = quota;
        self.measure();
        self.measure_progress();
        self.review_relay();
        self.review_health();
        self.review_leadership();
        self.send_reports();
    }

    fn measure(&mut self) {
        let (now, interval, slow) = (self.now, self.review_interval(), self.slow_threshold());
        let due = self.monitor.due.replace(now.after(interval));
        let late = now.since(due.expect("the monitor was started"));
        // A starved process has few reviews. Still, one pause must not outweigh all others.
        let weight = if late >= interval { 2 } else { 1 };
        let oldest_write = self.writing.front().map_or(Duration::ZERO, |(.., at)| now.since(*at));

        let monitor = &mut self.monitor;
        monitor.lateness.measure(late);
        monitor.lateness.close(weight, slow);
        monitor.writes.measure(oldest_write);
        // A write in progress is half done on average.
        monitor.writes.close(1, self.options.election / 2);
        monitor.links.values_mut().for_each(|link| link.review(now, interval, slow, weight));
    }

    fn measure_progress(&mut self) {
        let (interval, commit, durable) = (self.review_interval(), self.log.commit, self.durable.0);
        self.monitor.durable.review(durable, (durable + 1).min(self.next_mark - 1), interval);

        let is_busy = |id| self.monitor.links.get(&id).is_some_and(ReportedLink::is_busy);
        let is_loaded = is_busy(self.leader) || is_busy(self.upstream());
        // Entries that are on their way to a quorum make progress, however long they take.
        let holds_next = |id| self.matched(id).is_some_and(|matched| matched > commit);
        let waits = self.leads() && !self.config.is_majority(|id| holds_next(id) || is_busy(id));
        let next = if waits { commit.next().min(self.log.last()) } else { commit };
        self.monitor.committed.review(commit.0, next.0, interval);

        // A member that is cut off is presumed to fall behind, so it takes no clients back before entries arrive.
        let presumed = if self.may_others_have_quorum() { commit.next() } else { commit };
        let ahead = self.reports().map(|(_, report)| report.commit).max().unwrap_or(presumed);
        // Equal links carry a backlog at unequal speeds, so under load only a lasting difference counts.
        let passed = match is_loaded {
            true if self.monitor.caught_up.keeps_pace(commit.0, ahead.0) => Duration::ZERO,
            true => interval / BETTER_FACTOR,
            false => interval,
        };
        self.monitor.caught_up.review(commit.0, ahead.0, passed);
    }

    pub(super) fn send_reports(&mut self) {
        if !self.monitor.links.is_empty() {
            let report = self.own_report();
            self.config.everybody().into_iter().for_each(|peer| self.send_report(peer, report));
        }
    }

    /// The part of a report that is the same for all peers.
    pub(super) fn own_report(&self) -> PeerReport {
        PeerReport {
            sent: self.now,
            term: self.term,
            leader: self.leader,
            first: self.log.first(),
            commit: self.log.commit,
            disk: self.worst_write(),
            confirmed: self.leader_confirmed_at().map(|at| self.now.since(at)),
            // Without it, no peer takes a shadow for its relay.
            delay: self.client_delay().filter(|_| !self.is_shadow()),
            commit_time: self.commit_time_as_leader(),
            was_slow_leader: self.monitor.handover.was_slow_leader(),
            interval: self.review_interval(),
            quota: self.monitor.quota,
            is_disk_full: self.monitor.is_disk_full,
            candidacy: Some(self.candidacy()),
            heir: self.monitor.handover.heir_in(self.term).unwrap_or_default(),
            ..PeerReport::default()
        }
    }

    pub(super) fn send_report(&mut self, peer: NodeId, report: PeerReport) {
        let Some(link) = self.monitor.links.get(&peer) else { return };
        let report = PeerReport {
            echo: link.last.map(|(theirs, arrived)| (theirs.sent, self.now.since(arrived))),
            matched: self.matched(peer).unwrap_or_default(),
            fetches: self.relay() == Some(peer) && !self.is_full(),
            hears: link.is_heard(),
            receives: link.is_receiving,
            ..report
        };
        self.send_extension(peer, Extension::Report(report));
    }

    /// Sends an extension, if the peer takes it. It promises nothing, and so waits for no write.
    pub(crate) fn send_extension(&mut self, to: NodeId, extension: Extension) {
        if self.monitor.links.contains_key(&to) {
            self.out.push_back(Ready::Send { to, message: extension.encode() });
        }
    }

    /// Raft's messages show that a link works. Appends do not: they have a stream of their own, which may flow
    /// while the other one has stalled.
    pub(super) fn on_peer_heard(&mut self, from: NodeId, body: &Body) {
        if !matches!(body, Body::Append { .. })
            && let Some(link) = self.monitor.links.get_mut(&from)
        {
            let is_answer = matches!(body, Body::AppendAck { .. } | Body::HeartbeatAck { .. });
            link.on_message(self.now, is_answer);
        }
    }

    /// A part of a peer's backlog has arrived. Heartbeats and their responses may wait behind the rest, so it
    /// stands in for them in the timers. It confirms no read and no lease.
    pub(crate) fn on_progress(&mut self, from: NodeId) {
        let Some(link) = self.monitor.links.get_mut(&from) else { return };
        link.on_progress(self.now);
        if let RaftRole::Leader(leader) = &mut self.role {
            leader.peers.entry(from).and_modify(|peer| peer.active = true);
        } else if from == self.leader && !self.has_leader_stepped_down() {
            self.reset_election_timer();
        }
    }

    /// Whether the first message of a new leader may be arriving. It has all writes that waited for the election.
    pub(super) fn awaits_first_append(&self) -> bool {
        let is_old_leader_gone = self.fast_campaigns.is_some() || self.has_leader_stepped_down();
        self.leader == NodeId::NONE
            && !is_old_leader_gone
            && self.monitor.links.values().any(|link| link.is_receiving)
    }

    pub(crate) fn on_report(&mut self, from: NodeId, report: PeerReport) {
        let Some(link) = self.monitor.links.get_mut(&from) else { return };
        let has_resigned = link.last.is_some_and(|(before, _)| {
            (before.term, before.leader, report.leader) == (report.term, from, NodeId::NONE)
                && before.sent <= report.sent
        });
        link.on_report(self.now, report);
        link.fetch.on_report(&report);
        if let RaftRole::Leader(leader) = &mut self.role
            && report.receives
            && report.term == self.term
        {
            // It cannot answer the heartbeats that wait behind this leader's own backlog.
            leader.peers.entry(from).and_modify(|peer| peer.active = true);
        }
        if report.interval < self.review_interval() {
            // A peer with a shorter election timeout expects reports at its own pace.
            self.send_report(from, self.own_report());
        }
        if report.heir != NodeId::NONE && report.term == self.term {
            self.on_heir_named(report.heir);
        } else if has_resigned && report.term == self.term && self.may_replace_at_once(from) {
            self.replace_leader();
        }
    }

    /// The current reports of members.
    pub(super) fn reports(&self) -> impl Iterator<Item = (NodeId, &PeerReport)> {
        self.config.ids().filter_map(|id| Some((id, self.monitor.links.get(&id)?.report()?)))
    }

    pub(crate) fn quota_of(&self, peer: NodeId) -> Option<QuotaReport> {
        Some(self.monitor.links.get(&peer)?.report()?.quota)
    }

    /// The time within which a quorum is done; `None` if too few voters have a time.
    pub(super) fn quorum_time(
        &self,
        time: impl Fn(NodeId) -> Option<Duration>,
    ) -> Option<Duration> {
        // The shortest time is the highest index.
        let nanos = |id| u64::try_from(time(id)?.as_nanos()).ok();
        let rank = self.config.quorum_index(|id| Index(nanos(id).map_or(0, |it| u64::MAX - it)));
        (rank.0 > 0).then(|| Duration::from_nanos(u64::MAX - rank.0))
    }

    /// For how long the disk has finished no write although it had one.
    pub(super) fn disk_wait(&self) -> Duration {
        self.monitor.durable.wait
    }

    /// For how long the entries of this leader have made no progress towards a quorum.
    pub(super) fn commit_wait(&self) -> Duration {
        self.monitor.committed.wait
    }

    /// The longest recent write, or wait for a checkpoint.
    pub(super) fn worst_write(&self) -> Duration {
        self.monitor.writes.worst().max(self.checkpoint_wait())
    }

    pub(super) fn review_interval(&self) -> Duration {
        self.options.election / REVIEWS_PER_TIMEOUT
    }

    /// The delay, beyond any distance, from which on a link or a process is slow. With the default timeout it
    /// is a little less than TCP needs to repeat a lost packet.
    pub(super) fn slow_threshold(&self) -> Duration {
        self.review_interval() * 3 / 4
    }
}
