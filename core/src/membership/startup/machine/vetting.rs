//! A member with the autopilot asks whether its intact files are still wanted, so that it never runs beside its
//! cluster's successor, or beside its own.

use super::opening::CORRUPT;
use super::{Phase, StartMachine};
use crate::basics::{NodeId, Term};
use crate::membership::autopilot::{
    Admission, Fence, FenceWatch, MemberStage, QuarantineReason, Standing, Survey, Wait, admission,
    ahead_of_own_log, is_abandoned, rival_at_start, silent_peers, upholds_contradiction,
    wait_for_place,
};
use crate::membership::startup::deference::wait_for_holder;
use crate::membership::startup::join::PeerLists;
use crate::membership::startup::restore::manual_restore_wait;
use crate::membership::startup::{FoundMember, StartDriver, StartResult, StartStage, has_served};
use alloc::format;
use alloc::string::{String, ToString};

const REMOVED: &str = "this member was removed from its cluster: it quarantines its files";
const REPLACED: &str = "this member's cluster was replaced by a recovery: it quarantines its \
                        files, which may hold writes that the new cluster lacks";
const CONTRADICTED: &str = "waiting for a leader, since a message has shown this member's log to be an old \
                            copy: start the other members; only if their data is lost, run `etcdctl autopilot \
                            recover`, at another survivor if there is one";

struct Vetting<'a, D> {
    start: &'a mut StartMachine<D>,
    member: FoundMember,
    /// The record that the files must have while the member waits.
    stage: StartStage,
    /// The peer that has said that the files are not wanted.
    witness: Option<String>,
    fence: FenceWatch,
    /// The peer for whose cluster this member does not serve.
    rival: Option<String>,
}

enum Verdict {
    Go(Phase),
    Wait(String),
    /// The member waits, and peers count it as silent.
    Withdraw(String),
}

impl<D: StartDriver> StartMachine<D> {
    /// An ordinary start listens before it asks, so that of two processes with one id at least one learns of the other.
    /// Any other is silent until its first survey, since its report would mislead: peers would forget its recovery and
    /// accept a second one, a moved member would give way to a log that is contradicted, or a cluster to its drill.
    pub(super) async fn vet(&mut self, member: FoundMember) -> StartResult<D, Phase> {
        let (stage, requests) = (self.stage, self.requests);
        let is_asked = requests.recovery || requests.copy.is_some();
        let listens = stage == StartStage::Settled && !is_asked && !member.has_foreign_files;
        self.driver.announce_member(listens).await;
        let fence = match stage {
            StartStage::Fenced(fence) => FenceWatch::behind(fence),
            _ => FenceWatch::default(),
        };
        Vetting { start: self, member, stage, witness: None, fence, rival: None }.run().await
    }

    /// A member that has joined, and was sent nothing yet, may have voted. So it keeps its id while its cluster wants it.
    /// It has then served, and allows no empty bootstrap: the members with the data may be undeclared, and only silent.
    pub(super) async fn resume_join(&mut self, member: FoundMember) -> StartResult<D, Phase> {
        let FoundMember { cluster, id, .. } = member;
        let empty = MemberStage::Empty { id, has_served: true, is_fetching: true };
        self.driver.announce(Some(empty)).await;
        loop {
            let (survey, _) = self.survey(true).await?;
            // The directory may be a copy: of one at another URL, or of its own past.
            let is_taken = admission(id, &survey, false) == Admission::DrawId
                || matches!(self.stage, StartStage::Contradicted { .. });
            if self.requests.copy.is_some() || is_taken || is_abandoned(cluster, id, &survey) {
                return Ok(self.retire(Some(QuarantineReason::Removed)));
            }
            let deferred = self.deference.judge(self.signs.twin(id), true);
            if deferred.is_none() && PeerLists::of_survey(&survey).with(id).is_some() {
                return Ok(Phase::Running(Term::default()));
            }
            self.claim();
            let silent = Wait::Silent(silent_peers(&survey));
            self.driver.wait(deferred.unwrap_or(silent.to_string())).await;
        }
    }
}

impl<D: StartDriver> Vetting<'_, D> {
    async fn run(mut self) -> StartResult<D, Phase> {
        loop {
            let (survey, has_listened) = self.start.survey(!self.member.is_sole_voter).await?;
            let (reason, is_withdrawn) = match self.judge(&survey, has_listened) {
                Verdict::Go(phase) => return Ok(phase),
                Verdict::Wait(reason) => (reason, self.start.deference.reason().is_some()),
                Verdict::Withdraw(reason) => (reason, true),
            };
            if self.start.stage != self.stage {
                self.start.record(self.stage)?;
            }
            (self.start.requests.recovery, self.start.requests.move_here) = (false, false);
            self.start.driver.withdraw(is_withdrawn);
            self.start.driver.announce_member(true).await;
            self.start.driver.wait(reason).await;
        }
    }

    fn judge(&mut self, survey: &Survey, has_listened: bool) -> Verdict {
        if self.start.requests.copy.is_some() {
            return Verdict::Go(self.start.retire(Some(QuarantineReason::Replaced)));
        }
        self.fence.observe(survey);
        if let Some(reason) = manual_restore_wait(survey) {
            return Verdict::Wait(reason);
        }
        if let StartStage::Contradicted { by, reason } = self.stage
            && upholds_contradiction(survey, by) == Some(true)
        {
            let field = Some(("reason", reason.name()));
            self.start.driver.warn("this member is quarantining its files", field);
            return Verdict::Go(self.start.retire(Some(reason)));
        }
        if let Some(peer) = ahead_of_own_log(survey).filter(|_| self.member.is_sole_voter) {
            // It would elect itself, and begin a second history.
            return self.on_copied("is an old copy", peer);
        }
        self.judge_standing(survey, has_listened)
    }

    fn judge_standing(&mut self, survey: &Survey, has_listened: bool) -> Verdict {
        let fence = self.fence.suspected();
        let standing = fence.map_or_else(|| Standing::of(survey), |it| it.standing(survey));
        let (warning, reason, leader) = match standing {
            Standing::Confirmed => return self.use_files(survey, has_listened),
            // Silence takes nothing back: the old members must not elect a leader while the witness restarts.
            Standing::Undisputed => {
                let is_away = |url: &String| {
                    survey.reports.get(url).is_none_or(|it| it.stage == MemberStage::Recovering)
                };
                return match self.witness.take().filter(is_away) {
                    Some(witness) => self.await_proof(None, survey, witness),
                    None => self.use_files(survey, has_listened),
                };
            }
            Standing::Disputed(peer) | Standing::Removed(peer) if self.member.is_removed => {
                (REMOVED, QuarantineReason::Removed, peer)
            }
            Standing::Disputed(peer) => return self.await_proof(fence, survey, peer.clone()),
            Standing::Copied(peer) => return self.on_copied("is a copy of another member's", peer),
            Standing::Removed(leader) => (REMOVED, QuarantineReason::Evicted, leader),
            Standing::Replaced(leader) if self.stage != StartStage::Yielded => {
                (REPLACED, QuarantineReason::Replaced, leader)
            }
            // Its cluster may have writes that nobody has given up, so the operator chooses.
            Standing::Replaced(peer) | Standing::Contested(peer) => {
                self.rival = Some(peer.clone());
                return Verdict::Wait(Wait::TwoClusters.to_string());
            }
        };
        if let Some(successor) = successor(survey, leader) {
            self.witness = Some(leader.clone());
            return Verdict::Withdraw(wait_for_holder(successor));
        }
        self.start.driver.warn(warning, Some(("reported-by", leader)));
        Verdict::Go(self.start.retire(Some(reason)))
    }

    fn await_proof(&mut self, fence: Option<Fence>, survey: &Survey, witness: String) -> Verdict {
        self.witness = Some(witness.clone());
        let Some(fence) = fence else { return Verdict::Wait(Wait::Proof(witness).to_string()) };
        if self.may_recover(survey) {
            return Verdict::Go(Phase::Recovering);
        }
        // Any other record says more about the files, and stays.
        if matches!(self.stage, StartStage::Settled | StartStage::Fenced(_)) {
            self.stage = self.fence.upheld().map_or(self.stage, StartStage::Fenced);
        }
        // If the peer is lost, a recovery is the way out. Peers refuse one while they count this member for a quorum.
        match fence.wait(survey, witness) {
            wait @ Wait::Fenced(_) => Verdict::Withdraw(wait.to_string()),
            wait => Verdict::Wait(wait.to_string()),
        }
    }

    fn use_files(&mut self, survey: &Survey, has_listened: bool) -> Verdict {
        if let Some(peer) = self.start.signs.doubts_rename(survey) {
            // Peers that lack a leader would take its report for a proof that their cluster was replaced.
            return Verdict::Withdraw(Wait::Leftover(peer.clone()).to_string());
        }
        // A cluster that moves to this host is not in its flags, and shows only by its calls.
        let may_be_drill = self.start.signs.is_unproven_rename(survey);
        if may_be_drill && !has_listened && !self.start.requests.recovery {
            return Verdict::Withdraw(Wait::Callers.to_string());
        }
        self.rival = rival_at_start(survey, self.member.is_sole_voter, self.rival.take());
        let (recovers, start) = (self.may_recover(survey), &mut *self.start);
        if let Some(wait) = start.deference.judge(start.signs.twin(self.member.id), true) {
            Verdict::Wait(wait)
        } else if let StartStage::Contradicted { by, .. } = self.stage
            && upholds_contradiction(survey, by).is_none()
            && !recovers
        {
            Verdict::Withdraw(CONTRADICTED.into())
        } else if self.rival.is_some() || self.stage == StartStage::Yielded && !has_listened {
            Verdict::Wait(Wait::TwoClusters.to_string())
        } else if let Some(wait) = wait_for_place(survey, &start.signs, start.requests.move_here)
            && !recovers
        {
            Verdict::Wait(wait.to_string())
        } else if self.member.is_corrupt && start.may_repair() {
            Verdict::Go(start.on_damage(CORRUPT.into()))
        } else if recovers {
            Verdict::Go(Phase::Recovering)
        } else {
            if start.requests.recovery {
                start.driver.warn("not recovering: the survivors have changed", None);
            }
            Verdict::Go(Phase::Running(Term::default()))
        }
    }

    fn may_recover(&self, survey: &Survey) -> bool {
        self.start.requests.recovery && self.start.signs.best_survivor(survey) == Some(&survey.me)
    }

    fn on_copied(&mut self, what: &str, peer: &str) -> Verdict {
        // Only the operator knows whether a silent peer's data is gone.
        let cause = format!(
            "its data directory {what}, as {peer} shows; only if no other member has data left, restart it to use \
             these files"
        );
        self.start.driver.warn("this member cannot use its files", Some(("error", &cause)));
        Verdict::Go(Phase::Repairing(QuarantineReason::Copied, cause.as_str().into()))
    }
}

/// The member that a leader lists at the URL of a removed one. The leader would take an empty directory there for a lost
/// volume. So the old files stay, and tell each later start, as after a power failure, to keep out of its way.
fn successor(survey: &Survey, leader: &String) -> Option<NodeId> {
    let (id, listed) = survey.reports.get(leader)?.running()?.cluster.listed_at(&survey.me)?;
    has_served(listed).then_some(id)
}
