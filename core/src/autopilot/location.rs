//! A member is its id, and a peer URL is only where it is now.
//!
//! A copy of a volume has the same id, so the member list says which of the two counts. A member that starts at
//! another URL waits until the leader, which must not find it at the old one, has listed it there. Without a leader
//! the list cannot change, so it runs first if all voters answer, or a majority whose flags have it at the new URL.

use super::{DesiredMembership, MemberStage, Peers, Report, Running, Survey, majority};
use crate::types::NodeId;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// Whether a member that starts has to wait, because it may be a copy of one that runs elsewhere.
#[must_use]
pub fn is_misplaced(survey: &Survey) -> bool {
    let Some((own, informed)) = survey.own().running().zip(survey.best_informed()) else {
        return false;
    };
    let (me, cluster) = (&survey.me, &informed.cluster);
    let others = || survey.fellows(own).filter(|(url, _)| *url != me);
    let mut twins = others().filter(|(_, it)| it.id == own.id);
    let lists_me = |it: &Running| it.lists_at(own.id, me);
    // A member without the autopilot does not tell how recent its list is.
    let is_listed = lists_me(informed).or(lists_me(own)) != Some(false)
        || others()
            .any(|(url, it)| survey.reports[url].declared.is_empty() && lists_me(it) == Some(true));
    if is_listed || cluster.members.len() == 1 {
        return twins.any(|(_, it)| it.leader != NodeId::NONE);
    }
    let is_found = |id| locate(survey, id).is_some();
    let may_be_here = survey.own().declared.contains(me)
        && twins.next().is_none()
        && cluster.members.iter().all(|(id, it)| !it.peer_urls.contains(me) || is_found(*id));
    // Silent voters may have writes that an old copy and a lagging member would outvote.
    let has_moved_me = |flags: &Peers| {
        flags.contains(me) && flags.iter().all(|url| informed.lists_at(own.id, url) != Some(true))
    };
    let found = || cluster.voters().filter_map(|(id, _)| locate(survey, id));
    let told = found().filter(|(url, _)| has_moved_me(&survey.reports[*url].declared)).count();
    let voters = cluster.voters().count();
    // A copy of a sole voter agrees with itself, and would lead the original's learners.
    let is_agreed =
        (found().count() == voters || told >= majority(voters)) && survey.reports.len() > 1;
    // A peer whose flags share no URL with these may be a clone's source. Of two voters, neither can be outvoted.
    let is_apart = |it: &Report| voters != 2 && it.declared.is_disjoint(&survey.own().declared);
    let objects = |it: &Report| it.may_be_led() || is_apart(it);
    !may_be_here || !is_agreed || others().any(|(url, _)| objects(&survey.reports[url]))
}

/// Where a member answers: at a URL that is listed for it, or else at one that its own flags declare.
pub(super) fn locate(survey: &Survey, id: NodeId) -> Option<(&String, &Running)> {
    let informed = survey.best_informed()?;
    let answers = || survey.fellows(informed).filter(|(_, it)| it.id == id);
    let listed = answers().find(|(url, _)| informed.lists_at(id, url) == Some(true));
    listed.or_else(|| answers().find(|(url, _)| survey.reports[*url].declared.contains(*url)))
}

/// A change of a member's peer URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relocation {
    /// The member.
    pub id: NodeId,
    /// Where it answers.
    pub url: String,
    /// The desired membership with the new URL, if it had the old one. The same entry commits it.
    pub desired: Option<DesiredMembership>,
}

impl Relocation {
    /// The one that comes before any other step, if the member that has made the survey leads.
    #[must_use]
    pub fn next(survey: &Survey, desired: Option<&DesiredMembership>) -> Option<Relocation> {
        let members = &survey.own().running().filter(|me| me.leader == me.id)?.cluster.members;
        members.iter().find_map(|(id, member)| {
            let (url, found) = locate(survey, *id)?;
            let is_taken = members.values().any(|it| it.peer_urls.contains(url));
            // After `member update` a member serves at its old URL until it restarts.
            let is_updated = found.leader != NodeId::NONE
                && desired.is_some_and(|it| it.peers.contains(url) && !it.includes(member));
            (!is_taken && !is_updated).then(|| Relocation {
                id: *id,
                url: url.clone(),
                desired: desired
                    .filter(|it| it.includes(member))
                    .map(|it| it.replacing(&member.peer_urls, url)),
            })
        })
    }
}

/// Where raft dials its peers. The member list alone is not enough: it lags behind a move, and on a cloned volume
/// it names another deployment's hosts.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    declared: Peers,
    /// Where members have last answered.
    found: BTreeMap<NodeId, String>,
}

impl Routes {
    /// Takes in a survey.
    pub fn observe(&mut self, survey: &Survey) {
        self.declared.clone_from(&survey.own().declared);
        let informed = survey.best_informed();
        self.found.retain(|id, _| informed.is_some_and(|it| it.cluster.members.contains_key(id)));
        let place = |(url, report): (&String, &Report)| match &report.stage {
            MemberStage::Empty { id, .. } => Some((*id, url.clone())),
            MemberStage::Running(it) => Some((it.id, locate(survey, it.id)?.0.clone())),
            MemberStage::Damaged | MemberStage::Recovering => None,
        };
        self.found.extend(survey.reports.iter().filter_map(place));
    }

    /// The URLs to try for a member that is `listed` at these.
    #[must_use]
    pub fn urls(&self, id: NodeId, listed: &[String]) -> Vec<String> {
        let found = self.found.get(&id);
        let is_ours = listed.iter().any(|url| self.declared.contains(url) || found == Some(url));
        let unlisted = found.filter(|url| !listed.contains(url));
        unlisted.into_iter().chain(listed.iter().filter(|_| is_ours)).cloned().collect()
    }
}
