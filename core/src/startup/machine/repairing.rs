//! A member that cannot use its files keeps them in place until a quorum can replace them: they may be the best that
//! are left.

use super::vacant::Vacant;
use super::{Phase, StartContext};
use crate::autopilot::{MemberStage, QuarantineReason, Survey, Wait, has_replacement, majority};
use crate::members::Cluster;
use crate::startup::StartAction::{Announce, Ask};
use crate::startup::join::PeerLists;
use crate::startup::{AskedPeer, Place, StartRefusal, Vacancy, has_served};
use crate::storage::wal::LogOwner;
use crate::types::NodeId;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

#[derive(Clone, Debug)]
pub(super) struct Repairing {
    /// `None` if the files are gone.
    pub(super) defect: Option<Defect>,
    pub(super) history: Continuity,
}

/// What is wrong with a member's files.
#[derive(Clone, Debug)]
pub(super) struct Defect {
    pub(super) reason: QuarantineReason,
    pub(super) cause: String,
}

impl Repairing {
    pub(super) fn enter(self, start: &mut StartContext) -> Phase {
        let plan = [start.claim(), Announce(Some(MemberStage::Damaged)), Ask];
        start.enter(Phase::Repairing(self), plan)
    }

    pub(super) fn on_survey(mut self, start: &mut StartContext, survey: &Survey) -> Phase {
        self.history.review(&PeerLists::of_survey(survey));
        if start.requests.copy.is_some() || has_replacement(survey) {
            let vacancy = Vacancy::after_member(start.draw_id());
            return self.give_up_files(start, vacancy);
        }
        let Defect { cause, .. } = self.defect.as_ref().expect("the autopilot has read the files");
        let wait = start.signs.wait_for_leader(survey);
        let reason = format!("{wait}; this member cannot start: {cause}");
        start.wait(Phase::Repairing(self), reason)
    }

    /// Without the autopilot, the proof of a quorum is that the member could ask for its new id.
    pub(super) fn on_reports(mut self, start: &mut StartContext, peers: &[AskedPeer]) -> Phase {
        let lists = PeerLists::of_reports(&start.flags.initial, peers);
        self.history.review(&lists);
        let place = match start.find_place(peers, &lists, None) {
            Ok(place) => place,
            Err(None) => return start.refuse(StartRefusal::NotListed),
            Err(Some(reason)) => return start.wait(Phase::Repairing(self), reason),
        };
        let vacancy = Vacancy { place: Some(place), ..Vacancy::after_member(start.draw_id()) };
        if lists.proposals(vacancy.id, place, &start.flags.initial).is_empty() {
            return start.wait(Phase::Repairing(self), start.wait_for_replacement());
        }
        self.give_up_files(start, vacancy)
    }

    fn give_up_files(self, start: &mut StartContext, vacancy: Vacancy) -> Phase {
        let mut vacant = Vacant::new(vacancy);
        vacant.history = self.history;
        vacant.enter(start, self.defect.map(|it| it.reason))
    }
}

impl StartContext {
    /// The place of a member with etcd's flags. The error is what it waits for, or `None` if no peer lists it.
    pub(super) fn find_place(
        &mut self,
        peers: &[AskedPeer],
        lists: &PeerLists<'_>,
        recorded: Option<Place>,
    ) -> Result<Place, Option<String>> {
        let flags = &self.flags.initial;
        let at_own_url = peers.iter().find(|(peer, _)| flags.is_me(peer));
        self.deference.hear_own_url(at_own_url.and_then(|(_, report)| report.as_ref()));
        if let Some(reason) = self.deference.reason() {
            return Err(Some(reason));
        }
        let recorded = recorded.filter(|place| lists.all().any(|it| it.id == place.cluster));
        let listed = || flags.find_me(lists.all()).map(|(id, it)| lists.place_of(id, it, flags));
        recorded.or_else(listed).ok_or_else(|| {
            if lists.all().all(|list| list.members.is_empty()) {
                return Some(self.wait_for_replacement().to_string());
            }
            let is_any_silent = peers.iter().any(|(_, report)| report.is_none());
            is_any_silent
                .then(|| "those that answer list no member with this one's peer URLs".into())
        })
    }

    pub(super) fn wait_for_replacement(&self) -> Wait {
        Wait::Replacement(self.flags.initial.advertised.join(","))
    }
}

/// The proof that the cluster which repairs damaged files continues their history, so that they may be deleted.
///
/// Equal ids do not prove that: a restore keeps them. But a restored cluster lists no member as having served before it
/// has served there, and one that was forced lists only its survivor.
#[derive(Clone, Debug, Default)]
pub(super) struct Continuity {
    owner: Option<LogOwner>,
    /// The other voters, while the proof holds.
    peers: Option<Vec<NodeId>>,
}

impl Continuity {
    pub(super) fn of(owner: Option<LogOwner>) -> Continuity {
        Continuity { owner, peers: None }
    }

    pub(super) fn known_owner(&self) -> Option<LogOwner> {
        self.owner.filter(|_| self.peers.is_some())
    }

    /// All lists must agree, since some peers may have missed a restore. Once the owner is removed, the proof lasts
    /// only while a quorum runs: without one, an operator may be making a new cluster. A paused member misses that
    /// time, but sees that a forced cluster has lost voters.
    pub(super) fn review(&mut self, lists: &PeerLists<'_>) {
        let Some(LogOwner { cluster, id, .. }) = self.owner else { return };
        let agrees = |it: &Cluster| {
            it.id == cluster
                && lists.all().count() >= majority(it.voters().count())
                && it.members.get(&id).map_or(self.peers.is_some(), has_served)
                && self.peers.iter().flatten().all(|peer| it.members.contains_key(peer))
        };
        let agreed = lists.all().next().filter(|_| lists.all().all(agrees));
        let peers_in =
            |it: &Cluster| it.voters().map(|(peer, _)| peer).filter(|it| *it != id).collect();
        self.peers = agreed.map(|it| self.peers.take().unwrap_or_else(|| peers_in(it)));
    }
}
