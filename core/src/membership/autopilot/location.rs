//! A member is its id, and a peer URL is only where it is now.
//!
//! A stale copy of a volume has the same id, and nothing tells it from a move while its original is silent. So a
//! member starts only where its cluster lists it, which `member update` changes. Without a leader the list cannot
//! change, and an operator confirms the move instead. That holds for one start, so no later copy inherits it.
//! Files of another deployment cannot be confirmed: they become a cluster only by a recovery, with new ids.

use super::{
    ClaimStage, DesiredMembership, MemberStage, Peers, Report, Running, Signs, Survey, Wait,
};
use crate::basics::{Index, NodeId};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// What a member that starts waits for, if it may be a copy of one that runs elsewhere.
#[must_use]
pub fn wait_for_place(survey: &Survey, signs: &Signs, is_confirmed: bool) -> Option<Wait> {
    let (me, own, informed) = (&survey.me, survey.own().running()?, survey.best_informed()?);
    let mut twins = survey.fellows(own).filter(|(url, it)| *url != me && it.id == own.id);
    let has_no_peers = informed.cluster.members.len() == 1 && survey.own().declared.iter().eq([me]);
    // A survey waits seconds for a host that is off, and a twin can start or call meanwhile.
    let late_twin = signs.late_twin.filter(|_| !mutant!(IgnoresLateTwin));
    if is_at_listed_url(survey) || has_no_peers && !signs.is_clone(survey) {
        let twin_runs =
            late_twin == Some(ClaimStage::Running) || twins.any(|(_, it)| it.commit != Index(0));
        return twin_runs.then_some(Wait::Misplaced);
    }
    match signs.wait_for_leader(survey) {
        Wait::Clone => Some(Wait::Clone),
        _ if twins.next().is_some() || late_twin >= Some(ClaimStage::Starting) => {
            Some(Wait::Misplaced)
        }
        _ if is_confirmed || mutant!(CopyPassesForMove) => None,
        Wait::Election => Some(Wait::Update(own.id, me.clone())),
        Wait::Quorum => Some(Wait::Misplaced),
        wait => Some(wait),
    }
}

/// False if the cluster lists the member that has made the survey elsewhere.
pub(super) fn is_at_listed_url(survey: &Survey) -> bool {
    let Some((own, informed)) = survey.own().running().zip(survey.best_informed()) else {
        return true;
    };
    let lists_me = |it: &Running| it.lists_at(own.id, &survey.me);
    // A member without the autopilot does not tell how recent its list is.
    let mut undated = survey.fellows(own).filter(|(url, _)| !survey.reports[*url].has_autopilot());
    lists_me(informed).or(lists_me(own)) != Some(false)
        || undated.any(|(_, it)| lists_me(it) == Some(true))
}

/// Whether a member waits at a URL that the `informed` one does not list. It reports a commit index once it runs.
pub(super) fn is_unconfirmed(informed: &Running, (url, member): (&String, &Running)) -> bool {
    member.commit == Index(0) && informed.lists_at(member.id, url) == Some(false)
}

/// Where a member answers: at a URL that is listed for it, or else at one that its own flags declare. A
/// process that runs comes before one that waits, such as an old host that returns before a move is listed.
pub(super) fn locate(survey: &Survey, id: NodeId) -> Option<(&String, &Running)> {
    let informed = survey.best_informed()?;
    let is_listed = |url| informed.lists_at(id, url) == Some(true);
    survey
        .fellows(informed)
        .filter(|(url, it)| {
            it.id == id && (is_listed(*url) || survey.reports[*url].declared.contains(*url))
        })
        .min_by_key(|(url, _)| (survey.reports[*url].is_waiting(), !is_listed(*url)))
}

/// A change of a member's peer URL to the one at which it already runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relocation {
    /// The member.
    pub id: NodeId,
    /// Where it answers, or another spelling of that.
    pub url: String,
    /// The desired membership with the new URL, if it had only the old one. The same entry commits it.
    pub desired: Option<DesiredMembership>,
}

impl Relocation {
    /// The one that comes before any other step, if the member that has made the survey leads.
    #[must_use]
    pub fn next(survey: &Survey, desired: Option<&DesiredMembership>) -> Option<Relocation> {
        let cluster = &survey.own().running().filter(|me| me.leader == me.id)?.cluster;
        let moved = cluster.members.iter().filter_map(|(id, member)| {
            let (url, found) = locate(survey, *id)?;
            // After `member update` a member serves at its old URL until it restarts.
            let is_updated =
                desired.is_some_and(|it| it.peers.contains(url) && !it.includes(member));
            (found.is_led() && !member.peer_urls.contains(url) && !is_updated)
                .then(|| (*id, member, url.clone()))
        });
        // Of members that have exchanged URLs, one must first make room for the others.
        let is_vacated = |url: &String| moved.clone().any(|(_, it, _)| it.peer_urls.contains(url));
        let swapped = moved.clone().filter(|(_, _, url)| is_vacated(url));
        let parked = swapped.filter_map(|(id, member, url)| Some((id, member, respelled(&url)?)));
        let mut changes = moved.clone().chain(parked);
        let (id, member, url) = changes.find(|(_, _, url)| cluster.listed_at(url).is_none())?;
        let desired = desired.filter(|it| it.includes(member) && !it.peers.contains(&url));
        let desired = desired.map(|it| it.replacing(&member.peer_urls, &url));
        Some(Relocation { id, url, desired })
    }
}

/// Another URL for the same address. No two members may list the same text.
fn respelled(url: &str) -> Option<String> {
    let (host, port) = url.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok())?;
    Some(format!("{host}:0{port}"))
}

/// Where raft dials its peers. The member list alone is not enough: it lags behind a move, and on a cloned volume
/// it names another deployment's hosts.
#[derive(Clone, Debug, Default)]
pub struct Routes {
    declared: Peers,
    /// Where members have last answered.
    found: BTreeMap<NodeId, String>,
    /// The same for those that have answered the last survey with the autopilot.
    present: BTreeMap<NodeId, String>,
}

impl Routes {
    /// Takes in a survey.
    pub fn observe(&mut self, survey: &Survey) {
        self.declared.clone_from(&survey.own().declared);
        let informed = survey.best_informed();
        self.found.retain(|id, _| informed.is_some_and(|it| it.cluster.members.contains_key(id)));
        let place = |(url, report): (&String, &Report)| match &report.stage {
            // A copy of an empty directory has its id too, and may not know yet that the cluster lists that elsewhere.
            MemberStage::Empty { id, .. } => {
                let is_copy = informed.is_some_and(|it| it.lists_at(*id, url) == Some(false));
                (!is_copy).then(|| (*id, url.clone()))
            }
            MemberStage::Running(it) => {
                let found @ (url, _) = locate(survey, it.id)?;
                (!is_unconfirmed(informed?, found)).then(|| (it.id, url.clone()))
            }
            MemberStage::Damaged | MemberStage::Recovering => None,
        };
        self.present = survey.reports.iter().filter_map(place).collect();
        self.found.extend(self.present.clone());
        self.present.retain(|_, url| survey.reports[url].has_autopilot());
    }

    /// Whether raft's messages from a sender with these URLs are a copy's, since its member answers elsewhere.
    /// Clones that earlier releases have made share all ids with their source.
    #[must_use]
    pub fn is_impostor(&self, id: NodeId, urls: &[String]) -> bool {
        !urls.is_empty() && self.present.get(&id).is_some_and(|url| !urls.contains(url))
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
