//! A directory without a member has an id, and [joins](crate::membership::startup::join) the cluster that lists it. With the
//! autopilot it may also wait for a leader to add it, or bootstrap a cluster.

use super::repairing::Continuity;
use super::{Phase, StartMachine};
use crate::basics::NodeId;
use crate::membership::autopilot::{
    Admission, Bootstrap, MemberStage, QuarantineReason, Survey, Wait, admission,
    must_replace_itself,
};
use crate::membership::startup::backoff::Backoff;
use crate::membership::startup::join::PeerLists;
use crate::membership::startup::{
    DirContents, Place, RejoinProposal, RestoreWait, StartDriver, StartResult, StartStage,
    StateSource, Vacancy,
};
use crate::raft::ChangeStep;
use crate::store::{Cluster, Peers};
use alloc::string::{String, ToString};
use alloc::vec::Vec;

pub(super) struct Vacant<'a, D> {
    pub(super) start: &'a mut StartMachine<D>,
    pub(super) vacancy: Vacancy,
    /// Why the files that are still in place are given up.
    reason: Option<QuarantineReason>,
    pub(super) history: Continuity,
    /// The peers that have called or answered as members of a cluster, and have not been found empty since. A bootstrap
    /// needs no answer of undeclared members, but such a one may only be restarting, or behind a firewall.
    holders: Peers,
    /// The last membership change that it has proposed, and how many there were.
    proposed: (Option<ChangeStep>, usize),
    backoff: Backoff,
}

/// What a vacant member does after a round of answers.
pub(super) enum Move {
    Wait(String),
    /// An attempt has failed for this reason.
    Retry(String),
    TakeId(NodeId),
    /// It proposes one of these changes, which give this place to its id.
    Replace(Place, Vec<RejoinProposal>),
    Fill(StateSource),
    Leave(Phase),
}

impl<'a, D: StartDriver> Vacant<'a, D> {
    pub(super) fn new(
        start: &'a mut StartMachine<D>,
        vacancy: Vacancy,
        reason: Option<QuarantineReason>,
    ) -> Self {
        let (history, holders, proposed, backoff) = Default::default();
        Vacant { start, vacancy, reason, history, holders, proposed, backoff }
    }

    pub(super) async fn fill(mut self) -> StartResult<D, Phase> {
        let has_autopilot = self.start.flags.has_autopilot;
        // With `--self-repair`, the proof of a quorum is that the member can ask for its place. The files stay until then.
        match has_autopilot || self.vacancy.place.is_some() {
            true => self.vacate().await?,
            false => self.announce(false).await,
        }
        loop {
            let next =
                if has_autopilot { self.seek_admission().await } else { self.seek_place().await };
            match next? {
                Move::Wait(reason) => self.wait(reason).await,
                Move::Retry(reason) => self.retry_later(reason).await,
                Move::TakeId(id) => {
                    self.start.former.push(self.vacancy.id);
                    self.vacancy = Vacancy { id, place: None, ..self.vacancy };
                    self.vacate().await?;
                }
                Move::Replace(place, proposals) => self.replace(place, proposals).await?,
                Move::Fill(source) => {
                    self.announce(true).await;
                    match self.start.driver.fetch(source).await {
                        Ok(files) => {
                            self.start.record(self.stage(true))?;
                            return self.start.install(files).await;
                        }
                        Err(reason) => self.retry_later(reason).await,
                    }
                }
                Move::Leave(phase) => return Ok(phase),
            }
        }
    }

    /// Quarantines what the directory has. The id is durable before any peer hears of it.
    async fn vacate(&mut self) -> StartResult<D> {
        if self.start.contents != DirContents::Empty {
            assert!(self.vacancy.has_void_files, "files that count stay in their place");
            self.start.record(self.stage(true))?;
            self.start.quarantine(self.reason).await?;
        }
        self.start.record(self.stage(false))?;
        self.start.claim();
        self.announce(false).await;
        Ok(())
    }

    async fn seek_admission(&mut self) -> StartResult<D, Move> {
        let (survey, has_listened) = self.start.survey(true).await?;
        let lists = PeerLists::of_survey(&survey);
        self.review(&lists).await;
        if let Some(copy) = self.start.requests.copy {
            self.start.record(StartStage::Unquarantining { copy })?;
            // While it reads the copy, peers must not take it for empty.
            self.start.driver.announce(Some(MemberStage::Recovering)).await;
            self.start.driver.unquarantine(Some(copy))?;
            return Ok(Move::Leave(Phase::Opening));
        }
        let (admission, start) = (self.admission(&survey), &mut *self.start);
        // Once the cluster lists its id, only a copy of its directory can dispute its place.
        let is_listed = matches!(admission, Admission::Join { .. });
        let rival = start.signs.contests.first().filter(|_| !is_listed);
        let contest = start.signs.twin(self.vacancy.id).or(rival);
        let deferred = start.deference.judge(contest, self.vacancy.has_served);
        start.claim();
        let added = lists.added_at(&survey.me).find(|it| !is_listed && !start.former.contains(it));
        Ok(match (deferred, added) {
            (Some(reason), _) if admission != Admission::DrawId => Move::Wait(reason),
            (_, Some(added)) if admission != Admission::DrawId => Move::TakeId(added),
            _ => self.follow(admission, &survey, has_listened).await,
        })
    }

    fn admission(&mut self, survey: &Survey) -> Admission {
        let StartMachine { signs, flags, .. } = &*self.start;
        self.holders.extend(signs.callers.iter().filter(|_| !mutant!(IgnoresCallers)).cloned());
        for (url, report) in &survey.reports {
            match report.stage {
                MemberStage::Empty { .. } => self.holders.remove(url),
                _ => self.holders.insert(url.clone()),
            };
        }
        self.holders.retain(|url| !signs.strangers.contains(url));
        let admission = admission(self.vacancy.id, survey, flags.may_bootstrap_alone);
        Admission::Wait(match (admission, self.holders.first()) {
            (Admission::Found(_) | Admission::Wait(Wait::Founder(_)), Some(holder)) => {
                Wait::Unreached(holder.clone())
            }
            (Admission::Wait(Wait::Quorum), _) => signs.wait_for_leader(survey),
            (admission, _) => return admission,
        })
    }

    async fn follow(&mut self, admission: Admission, survey: &Survey, has_listened: bool) -> Move {
        if matches!(admission, Admission::Wait(_) | Admission::DrawId) {
            self.backoff = Backoff::default();
        } else if let Some(reason) = self.backoff.skip() {
            return Move::Wait(reason);
        }
        let lists = &PeerLists::of_survey(survey);
        match (admission, self.vacancy.place) {
            (Admission::DrawId, _) => Move::TakeId(self.start.draw_id()),
            (Admission::Join { from, .. }, _) => {
                self.join(&survey.reports[&from].running().expect("it has a list").cluster, lists)
            }
            (Admission::Repair { id, cluster }, _) if mutant!(KeepsLostId) => {
                Move::Fill(StateSource::Join { id, cluster, heir_of: None })
            }
            (Admission::Repair { id, cluster }, _) => {
                self.ask_for(lists.place_of(id, &cluster, &self.start.flags.initial), lists)
            }
            // Its old id is removed.
            (Admission::Wait(Wait::Admission), Some(place))
                if must_replace_itself(survey) && lists.know(place) =>
            {
                match self.ask_for(place, lists) {
                    // A forced cluster's sole voter is no quorum of two, so the operator has to add the member.
                    Move::Wait(_) if lists.know_sole_voter(place) => {
                        Move::Wait(Wait::Admission.to_string())
                    }
                    next => next,
                }
            }
            (Admission::Wait(wait), _) => Move::Wait(wait.to_string()),
            // Members that are not declared here may have the data, and are only known once they have called.
            (Admission::Found(_), _) if !has_listened => Move::Wait(Wait::Callers.to_string()),
            (Admission::Found(agreement), _) => match self.bootstrap(agreement).await {
                Ok(source) => Move::Fill(source),
                Err(wait) => Move::Retry(wait.to_string()),
            },
        }
    }

    async fn bootstrap(&mut self, agreement: Bootstrap) -> Result<StateSource, RestoreWait> {
        let StartMachine { driver, flags, .. } = &mut *self.start;
        let backup = flags.restore.choose(&agreement, driver.list_backups().await?)?;
        if flags.restore.may_restore && backup.is_none() {
            driver.warn("the archive is empty: there is nothing to restore", None);
        }
        let (id, cluster) = (self.vacancy.id, self.start.draw_cluster_id());
        Ok(StateSource::Bootstrap { id, cluster, members: agreement.members, backup })
    }

    pub(super) fn join(&self, list: &Cluster, lists: &PeerLists<'_>) -> Move {
        let heir_of = self.history.known_owner().map(|owner| (owner, lists.commit));
        Move::Fill(StateSource::Join { id: self.vacancy.id, cluster: list.clone(), heir_of })
    }

    pub(super) fn ask_for(&self, place: Place, lists: &PeerLists<'_>) -> Move {
        let proposals = lists.proposals(self.vacancy.id, place, &self.start.flags.initial);
        if proposals.is_empty() {
            Move::Wait(self.replacement())
        } else {
            Move::Replace(place, proposals)
        }
    }

    /// Any peer may be cut off from the leader, so they take turns.
    async fn replace(
        &mut self,
        place: Place,
        mut proposals: Vec<RejoinProposal>,
    ) -> StartResult<D> {
        self.vacancy.place = Some(place);
        if self.start.stage != self.stage(false) {
            self.vacate().await?;
        }
        let (last, count) = self.proposed;
        let proposal = proposals.swap_remove(count % proposals.len());
        self.proposed = (Some(proposal.step), count + 1);
        match self.start.driver.propose(proposal).await {
            Err(reason) => self.retry_later(reason).await,
            Ok(()) if self.proposed.0 == last => self.wait(self.replacement()).await,
            Ok(()) => {}
        }
        Ok(())
    }

    pub(super) fn replacement(&self) -> String {
        Wait::Replacement(self.start.flags.initial.advertised.join(",")).to_string()
    }

    async fn retry_later(&mut self, reason: String) {
        self.backoff.on_failure(&reason);
        self.wait(reason).await;
    }

    async fn wait(&mut self, reason: String) {
        self.announce(false).await;
        self.start.driver.wait(reason).await;
    }

    async fn announce(&mut self, is_fetching: bool) {
        let Vacancy { id, has_served, .. } = self.vacancy;
        self.start.driver.announce(Some(MemberStage::Empty { id, has_served, is_fetching })).await;
    }

    fn stage(&self, has_void_files: bool) -> StartStage {
        StartStage::Vacant(Vacancy { has_void_files, ..self.vacancy })
    }
}
