//! How many failures a cluster can take, and which survivor is best when it has had too many.

use super::location::{is_unconfirmed, locate};
use super::{MemberStage, Peers, Report, Running, Survey, Wait, majority};
use crate::basics::{Index, NodeId};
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
    /// With the members that would be healthy, but have one of the `sick` URLs. A member has caught up if it has
    /// applied `committed`, which was committed a round earlier.
    pub(super) fn of(
        survey: &Survey,
        informed @ Running { cluster, .. }: &Running,
        committed: Index,
        sick: &Peers,
    ) -> (Health, BTreeSet<NodeId>) {
        let follows = |(url, it): (&String, &Running)| {
            it.leader == informed.leader && it.applied >= committed
                || !survey.reports[url].has_autopilot()
        };
        let members = cluster.members.keys().copied();
        let (sick, healthy): (_, BTreeSet<_>) = members
            .filter(|id| informed.is_led() && locate(survey, *id).is_some_and(follows))
            .partition(|id| cluster.members[id].peer_urls.iter().any(|url| sick.contains(url)));
        let healthy_voters = cluster.voters().filter(|(id, _)| healthy.contains(id)).count();
        (Health { voters: cluster.voters().count(), healthy, healthy_voters }, sick)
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
    // A member votes while it waits for its first state.
    let has_joined = |id| {
        let fetches =
            |it: &&Report| matches!(it.stage, MemberStage::Empty { is_fetching: true, .. });
        survey.reports.values().filter(fetches).any(|it| it.member() == id)
    };
    let runs = |id| {
        has_joined(id)
            || survey.fellows(informed).any(|it| it.1.id == id && !is_unconfirmed(informed, it))
    };
    if informed.is_led() || cluster.is_quorum(runs) {
        return Wait::Election;
    }
    // Each majority has all committed entries. One that lacks any consists of stale copies.
    let is_behind = |id| locate(survey, id).is_some_and(|(_, it)| it.last.1 < informed.applied);
    let answers =
        |id| locate(survey, id).is_some() && !(mutant!(MoveNeedsNewestLog) && is_behind(id));
    let found = cluster.members.keys().filter_map(|id| locate(survey, *id));
    let moved = found.filter(|it| is_unconfirmed(informed, *it)).map(|(url, _)| url.clone());
    match cluster.is_quorum(|id| answers(id) || has_joined(id)) && !cluster.is_quorum(is_behind) {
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
    let cluster = &survey.best_informed()?.cluster;
    if survey.own().running().and(survey.knows_removed(NodeId(cluster.id))).is_some() {
        return None;
    }
    // A removed member waits for a quorum to confirm that, and takes no request for a recovery.
    let is_member = |it: &Running| it.cluster.id == cluster.id && !cluster.removed.contains(&it.id);
    let able =
        survey.running().filter(|(url, it)| is_member(it) && survey.reports[*url].has_autopilot());
    able.max_by_key(|(_, it)| it.last).map(|(url, _)| url)
}
