//! etcd's fence. `--force-new-cluster` keeps the cluster's id, and removes the other members without their votes. If they
//! return, they are a quorum of their own, and only the survivor's word that they were removed stops them.
//!
//! So a member neither votes nor serves once a peer in its list keeps calling it removed, even while a leader counts
//! on it. That peer must answer at its listed URL, under its id and the cluster's: a clone or a reused address must not
//! stop a cluster. It may be listed as a learner, which keel can force and etcd cannot. Silence takes nothing back. One
//! word stops a member, but [proves](Standing) nothing about its files.

use super::{Report, Running, Standing, Survey, Wait};
use crate::basics::NodeId;
use alloc::string::String;

/// A peer's word that a member was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fence {
    /// The peer.
    pub by: NodeId,
    /// Whether the member had a leader although that peer had dropped a quorum of its list. Its files may then have
    /// writes that nobody has given up, so they stay in place until the operator chooses.
    pub has_forked: bool,
}

/// Follows what the peers say about a member, from one survey to the next.
#[derive(Clone, Copy, Debug, Default)]
pub struct FenceWatch {
    /// That of the last survey.
    heard: Option<Fence>,
    /// One that was repeated, and not retracted since.
    upheld: Option<Fence>,
}

impl FenceWatch {
    /// That of a member whose directory has recorded a fence.
    pub(crate) fn behind(fence: Fence) -> FenceWatch {
        FenceWatch { heard: None, upheld: Some(fence) }
    }

    /// Takes in each survey.
    pub fn observe(&mut self, survey: &Survey) {
        let Some(own) = survey.own().running() else { return };
        let repeated = self.heard.and_then(|last| {
            let now = Fence::raised_by(last.by, survey)?;
            Some(Fence { has_forked: last.has_forked || now.has_forked, ..now })
        });
        self.heard = own.cluster.members.keys().find_map(|id| Fence::raised_by(*id, survey));
        self.upheld = self.upheld.filter(|it| !it.is_lifted(survey, own)).or(repeated);
    }

    /// The fence for which a running member stops, and which its directory must record.
    #[must_use]
    pub fn upheld(&self) -> Option<Fence> {
        self.upheld
    }

    /// That fence, or one that the next survey may uphold. A member does not start behind either.
    pub(crate) fn suspected(&self) -> Option<Fence> {
        self.upheld.or(self.heard)
    }
}

impl Fence {
    fn raised_by(by: NodeId, survey: &Survey) -> Option<Fence> {
        let (own, peer) = (survey.own().running()?, listed_peer(survey, by)?);
        // A member that has a leader misses few changes, and each of those removes one voter.
        let has_dropped_quorum =
            own.cluster.is_quorum(|id| !peer.cluster.members.contains_key(&id));
        let fence = Fence { by, has_forked: has_dropped_quorum && own.is_led() };
        peer.cluster.removed.contains(&own.id).then_some(fence)
    }

    /// Whether the peer lists the member again. A record also outlasts a time without the autopilot, in which the
    /// operator may have dropped that peer.
    fn is_lifted(self, survey: &Survey, own: &Running) -> bool {
        let lists_member = |it: &Running| it.cluster.members.contains_key(&own.id);
        self.url(survey).is_none() || listed_peer(survey, self.by).is_some_and(lists_member)
    }

    /// Where the member that has made the survey lists the peer.
    #[must_use]
    pub fn url(self, survey: &Survey) -> Option<&String> {
        survey.own().running()?.cluster.members.get(&self.by)?.peer_urls.first()
    }

    /// The standing of the files behind this fence: it never lets their member run.
    pub(crate) fn standing(self, survey: &Survey) -> Standing<'_> {
        match (Standing::of(survey), self.url(survey)) {
            (Standing::Confirmed | Standing::Undisputed, Some(url)) => Standing::Disputed(url),
            (Standing::Removed(url) | Standing::Replaced(url), _) if self.has_forked => {
                Standing::Disputed(url)
            }
            (standing, _) => standing,
        }
    }

    /// What the member waits for while the peer at `url` disputes its files.
    pub(crate) fn wait(self, survey: &Survey, url: String) -> Wait {
        let Some(own) = survey.own().running() else { return Wait::Fenced(url) };
        let occupant = survey.reports.get(&url).and_then(Report::running);
        let is_taken = occupant.is_some_and(|it| it.cluster.id != own.cluster.id);
        match survey.knows_removed(own.id) {
            Some(it) if !self.has_forked && survey.reports[it].has_autopilot() => Wait::Proof(url),
            None if !is_taken && listed_peer(survey, self.by).is_none() => Wait::Fenced(url),
            _ => Wait::Foreign(url),
        }
    }
}

/// Another peer in the list of the member that has made the survey, if it answers where that list has it.
fn listed_peer(survey: &Survey, id: NodeId) -> Option<&Running> {
    let own = survey.own().running().filter(|own| own.id != id)?;
    let listed = own.cluster.members.get(&id)?;
    let mut answers = survey.fellows(own).filter(|(url, _)| listed.peer_urls.contains(url));
    answers.find(|(_, it)| it.id == id).map(|(_, it)| it)
}
