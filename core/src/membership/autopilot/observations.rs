//! What a member remembers of its cluster from one survey to the next.
//!
//! A member without the autopilot has no flags that could agree to a change, and its operator follows etcd's manual. So
//! while the list has one, the cluster is *manual*: the autopilot only replaces lost volumes, and advises the rest.
//! Silence changes nothing about that, since a member counts as what it was when it was last heard.

use super::location::locate;
use super::{DesiredMembership, Health, MemberStage, Peers, Running, Signs, Survey};
use crate::basics::{Index, Instant, NodeId};
use crate::command::Member;
use crate::membership::startup::awaits_first_start;
use crate::store::Cluster;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// What the last survey has shown, and since when.
#[derive(Clone, Debug, Default)]
pub(super) struct SurveyMemory {
    /// The highest commit index of the last survey.
    committed: Index,
    pub(super) health: Health,
    /// The members that would be healthy, but say that they cannot help to commit. They may still have clients.
    pub(super) sick: BTreeSet<NodeId>,
    /// The members that call, and cannot be called back.
    pub(super) unreached: Peers,
    /// All that any flags ask for. The desired membership may have a URL only because it was listed once.
    pub(super) named: DesiredMembership,
    /// The different flags among those who answer, and since when there have been just these.
    pub(super) flags: (BTreeSet<Peers>, Instant),
    /// For each member that this process has heard.
    pub(super) has_autopilot: BTreeMap<NodeId, bool>,
    /// Since when members have neither answered nor called.
    pub(super) silent_since: BTreeMap<NodeId, Instant>,
    /// The members that have lost their volumes, with their URLs and since when, until a voter has their place.
    pub(super) lost: BTreeMap<NodeId, (String, Instant)>,
    /// Where and when voters have last answered whose flags name them. The autopilot removes no such voter, so an entry
    /// outlasts its member only after `member remove`.
    pub(super) willing: BTreeMap<NodeId, (String, Instant)>,
    /// The URL of the last learner, and when it has last made progress.
    pub(super) learner: (String, Instant),
}

impl SurveyMemory {
    pub(super) fn observe(&mut self, now: Instant, survey: &Survey, signs: &Signs) {
        let nobody = Running::default();
        let informed @ Running { cluster, .. } = survey.best_informed().unwrap_or(&nobody);
        // Indexes begin anew with a cluster.
        let committed =
            core::mem::replace(&mut self.committed, informed.commit).min(informed.commit);
        (self.health, self.sick) = Health::of(survey, informed, committed, &signs.sick);
        self.unreached.clone_from(&signs.unreached);
        self.named = DesiredMembership::of_flags(cluster.id, survey);
        let flags = survey.reports.values().map(|it| it.declared.clone()).collect();
        if self.flags.0 != flags {
            self.flags = (flags, now);
        }
        self.forget_ended(survey, cluster);
        cluster.members.keys().for_each(|id| self.observe_member(now, survey, informed, *id));
        self.observe_learner(now, survey, cluster, &signs.sick);
    }

    fn forget_ended(&mut self, survey: &Survey, cluster: &Cluster) {
        let is_listed = |id: &NodeId| cluster.members.contains_key(id);
        self.has_autopilot.retain(|id, _| is_listed(id));
        self.silent_since.retain(|id, _| is_listed(id));
        self.willing.retain(|id, (url, _)| !is_listed(id) && cluster.listed_at(url).is_none());
        self.lost.retain(|id, (url, _)| match cluster.members.get(id) {
            Some(member) => is_lost(survey, *id, member),
            None => {
                self.named.peers.contains(url)
                    && cluster.listed_at(url).is_none_or(|(_, it)| it.learner)
            }
        });
    }

    fn observe_member(&mut self, now: Instant, survey: &Survey, informed: &Running, id: NodeId) {
        let member = &informed.cluster.members[&id];
        let calls = member.peer_urls.iter().any(|url| self.unreached.contains(url));
        let silent_since = self.silent_since.remove(&id).filter(|_| !calls).unwrap_or(now);
        let place = member.peer_urls.iter().find(|url| survey.reports.contains_key(*url));
        let Some(url) = locate(survey, id).map(|(url, _)| url).or(place) else {
            self.silent_since.insert(id, silent_since);
            return;
        };
        let report = &survey.reports[url];
        if report.member() == id {
            self.has_autopilot.insert(id, report.has_autopilot());
            if !member.learner && informed.is_led() && report.declared.contains(url) {
                self.willing.insert(id, (url.clone(), now));
            }
        } else if is_lost(survey, id, member) {
            self.lost.entry(id).or_insert((url.clone(), now));
        }
    }

    fn observe_learner(&mut self, now: Instant, survey: &Survey, cluster: &Cluster, sick: &Peers) {
        let learner = cluster.members.values().find(|it| it.learner);
        let advances = |url: &String| match survey.reports.get(url).map(|it| &it.stage) {
            // A lost voter's return goes before a new member's join, however far that has got.
            _ if sick.contains(url) || !self.lost.is_empty() && !self.is_vacated(url) => false,
            Some(MemberStage::Running(it)) => it.is_led(),
            Some(MemberStage::Empty { is_fetching, .. }) => *is_fetching,
            _ => false,
        };
        match learner.and_then(|it| it.peer_urls.first()) {
            Some(url) if *url == self.learner.0 && !advances(url) => {}
            Some(url) => self.learner = (url.clone(), now),
            None => self.learner.1 = now,
        }
    }

    pub(super) fn is_vacated(&self, url: &String) -> bool {
        self.lost.values().any(|(it, _)| it == url)
    }

    /// Whether `member add` has made this entry, and no process has answered under its id.
    pub(super) fn is_added(&self, id: NodeId, member: &Member) -> bool {
        awaits_first_start(id, member) && !self.has_autopilot.contains_key(&id)
    }

    /// A member that makes a cluster manual. One that is added without any flags is not meant to have the autopilot.
    pub(super) fn plain_member<'a>(&self, cluster: &'a Cluster) -> Option<&'a Member> {
        let is_plain = |(id, member): &(&NodeId, &Member)| {
            self.has_autopilot.get(*id) == Some(&false)
                || self.is_added(**id, member) && !self.named.includes(member)
        };
        cluster.members.iter().find(is_plain).map(|(_, member)| member)
    }
}

/// Whether the process at a member's place says that it is not that member any more, and the member has not moved.
pub(super) fn is_lost(survey: &Survey, id: NodeId, member: &Member) -> bool {
    let stage = survey.at(member).map(|report| &report.stage);
    matches!(stage, Some(MemberStage::Empty { id: drawn, .. }) if *drawn != id)
        && locate(survey, id).is_none()
}
