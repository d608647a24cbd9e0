//! How many failures a cluster can take, and which survivor is best when it has had too many.

use super::location::{is_unconfirmed, locate};
use super::{MemberStage, Peers, Running, Survey, Wait, majority};
use crate::types::{Index, NodeId};
use alloc::collections::BTreeSet;
use alloc::string::String;

/// The health of a cluster, as one member sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The number of voters.
    pub voters: usize,
    /// The members that answer, follow the leader, have caught up and can help to commit, with learners.
    pub healthy: BTreeSet<NodeId>,
    /// How many of those vote.
    pub healthy_voters: usize,
}

impl Health {
    /// A member has caught up if it has applied `committed`, which was committed a round earlier.
    pub(super) fn of(survey: &Survey, committed: Index) -> Health {
        let Some(Running { cluster, leader, .. }) = survey.best_informed() else {
            return Health::default();
        };
        let is_healthy = |id: &NodeId| {
            locate(survey, *id).is_some_and(|(url, it)| {
                let follows = it.leader == *leader && it.applied >= committed;
                *leader != NodeId::NONE && (follows || !survey.reports[url].has_autopilot())
            })
        };
        let healthy: BTreeSet<NodeId> =
            cluster.members.keys().copied().filter(is_healthy).collect();
        let healthy_voters = cluster.voters().filter(|(id, _)| healthy.contains(id)).count();
        Health { voters: cluster.voters().count(), healthy, healthy_voters }
    }

    /// Takes the members at these URLs out of the healthy ones. Returns those that were among them.
    pub(super) fn exclude(&mut self, survey: &Survey, urls: &Peers) -> BTreeSet<NodeId> {
        let mut excluded = BTreeSet::new();
        for (id, member) in survey.best_informed().into_iter().flat_map(|it| &it.cluster.members) {
            if member.peer_urls.iter().any(|url| urls.contains(url)) && self.healthy.remove(id) {
                self.healthy_voters -= usize::from(!member.learner);
                excluded.insert(*id);
            }
        }
        excluded
    }

    /// How many more voters may fail; `None` without a healthy quorum.
    #[must_use]
    pub fn failure_tolerance(&self) -> Option<usize> {
        self.healthy_voters.checked_sub(majority(self.voters))
    }
}

/// What a member that knows no leader waits for.
#[must_use]
pub fn wait_for_leader(survey: &Survey) -> Wait {
    let recovering = survey.reports.iter().find(|(_, it)| it.stage == MemberStage::Recovering);
    if let Some((url, _)) = recovering {
        return Wait::Recovery(url.clone());
    }
    let Some(informed @ Running { cluster, .. }) = survey.best_informed() else {
        return Wait::Quorum;
    };
    let is_majority = |counts: &dyn Fn(NodeId) -> bool| {
        cluster.voters().filter(|(id, _)| counts(*id)).count() >= majority(cluster.voters().count())
    };
    // A member votes while it waits for its first state.
    let has_joined = |id| {
        let mut stages = survey.reports.values().map(|it| &it.stage);
        stages.any(
            |it| matches!(it, MemberStage::Empty { id: own, is_fetching: true, .. } if *own == id),
        )
    };
    let runs = |id| {
        let mut fellows = survey.fellows(informed);
        fellows.any(|(url, it)| it.id == id && !is_unconfirmed(informed, (url, it)))
            || has_joined(id)
    };
    if informed.leader != NodeId::NONE || is_majority(&runs) {
        return Wait::Election;
    }
    // Each majority has all committed entries. One that lacks any consists of stale copies.
    let is_behind = |id| locate(survey, id).is_some_and(|(_, it)| it.last.1 < informed.applied);
    let answers =
        |id| locate(survey, id).is_some() && !(mutant!(MoveNeedsNewestLog) && is_behind(id));
    let found = cluster.members.keys().filter_map(|id| locate(survey, *id));
    let moved = found.filter(|it| is_unconfirmed(informed, *it)).map(|(url, _)| url.clone());
    match is_majority(&answers) && !is_majority(&is_behind) {
        true => Wait::Confirmation(moved.collect()),
        false => Wait::Quorum,
    }
}

/// The URL of the member whose log is the newest by raft's rule, if the majority is lost: no member knows a
/// leader, those that run cannot elect one, and none is recovering the cluster or has done so.
#[must_use]
pub fn best_survivor(survey: &Survey) -> Option<&String> {
    newest_log(survey).filter(|_| wait_for_leader(survey) == Wait::Quorum)
}

/// The member with the newest log, unless its cluster already has a successor.
pub(super) fn newest_log(survey: &Survey) -> Option<&String> {
    if survey
        .own()
        .running()
        .is_some_and(|own| survey.knows_removed(NodeId(own.cluster.id)).is_some())
    {
        return None;
    }
    let cluster = &survey.best_informed()?.cluster;
    // A removed member waits for a quorum to confirm that, and takes no request for a recovery.
    let is_member = |it: &Running| it.cluster.id == cluster.id && !cluster.removed.contains(&it.id);
    let able =
        survey.running().filter(|(url, it)| is_member(it) && survey.reports[*url].has_autopilot());
    able.max_by_key(|(_, it)| it.last).map(|(url, _)| url)
}
