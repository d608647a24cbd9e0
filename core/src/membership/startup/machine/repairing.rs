//! A member that cannot use its files keeps them in place until a quorum can replace them: they may be the best that
//! are left. With `--self-repair`, it then only takes its own place again.

use super::vacant::{Move, Vacant};
use super::{Phase, StartMachine};
use crate::basics::NodeId;
use crate::membership::autopilot::{MemberStage, QuarantineReason, has_replacement, majority};
use crate::membership::startup::join::PeerLists;
use crate::membership::startup::{
    FileDamage, StartDriver, StartRefusal, StartResult, Vacancy, has_served,
};
use crate::storage::wal::LogOwner;
use crate::store::Cluster;
use alloc::format;
use alloc::vec::Vec;

impl<'a, D: StartDriver> Vacant<'a, D> {
    pub(super) async fn repair(
        start: &'a mut StartMachine<D>,
        reason: QuarantineReason,
        damage: FileDamage,
    ) -> StartResult<D, Phase> {
        let vacancy = Vacancy::after_member(start.draw_id());
        let mut vacant = Vacant::new(start, vacancy, Some(reason));
        vacant.history.owner = damage.owner;
        if vacant.start.flags.has_autopilot {
            vacant.await_quorum(&damage.cause).await?;
        }
        vacant.fill().await
    }

    async fn await_quorum(&mut self, cause: &str) -> StartResult<D> {
        self.start.claim();
        self.start.driver.announce(Some(MemberStage::Damaged)).await;
        loop {
            let (survey, _) = self.start.survey(true).await?;
            self.review(&PeerLists::of_survey(&survey)).await;
            if self.start.requests.copy.is_some() || has_replacement(&survey) {
                return Ok(());
            }
            let wait = self.start.signs.wait_for_leader(&survey);
            self.start.driver.wait(format!("{wait}; this member cannot start: {cause}")).await;
        }
    }

    /// A round of `--self-repair`.
    pub(super) async fn seek_place(&mut self) -> StartResult<D, Move> {
        let peers = self.start.driver.ask_members(true).await?;
        let lists = PeerLists::of_reports(&self.start.flags.initial, &peers);
        self.review(&lists).await;
        // Nobody hears of the id before it is proposed, and it is recorded then.
        while lists.spoil(self.vacancy.id) {
            self.vacancy.id = self.start.draw_id();
        }
        let (flags, deference) = (&self.start.flags.initial, &mut self.start.deference);
        let at_own_url = peers.iter().find(|(peer, _)| flags.is_me(peer));
        deference.hear_own_url(at_own_url.and_then(|(_, report)| report.as_ref()));
        if let Some(reason) = deference.reason() {
            return Ok(Move::Wait(reason));
        }
        let listed = || flags.find_me(lists.all()).map(|(id, it)| lists.place_of(id, it, flags));
        let place = self.vacancy.place.filter(|it| lists.know(*it)).or_else(listed);
        Ok(match (place, lists.with(self.vacancy.id)) {
            (Some(_), Some(list)) => self.join(list, &lists),
            (Some(place), None) => self.ask_for(place, &lists),
            (None, _) if lists.all().next().is_none() => Move::Wait(self.replacement()),
            (None, _) if peers.iter().any(|(_, report)| report.is_none()) => {
                Move::Wait("those that answer list no member with this one's peer URLs".into())
            }
            (None, _) => Move::Leave(Phase::Refused(StartRefusal::NotListed)),
        })
    }

    /// Takes in what the peers' lists prove about the files that this repair and earlier ones have given up.
    pub(super) async fn review(&mut self, lists: &PeerLists<'_>) {
        self.history.review(lists);
        self.start.driver.make_room(&Vec::from_iter(lists.all())).await;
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
    pub(super) fn known_owner(&self) -> Option<LogOwner> {
        self.owner.filter(|_| self.peers.is_some())
    }

    /// All lists must agree, since some peers may have missed a restore. Once the owner is removed, the proof lasts
    /// only while a quorum runs: without one, an operator may be making a new cluster. A paused member misses that
    /// time, but sees that a forced cluster has lost voters.
    fn review(&mut self, lists: &PeerLists<'_>) {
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
