//! A member with the autopilot asks whether its intact files are still wanted, so that it never runs beside its
//! cluster's successor, or beside its own.

use super::opening::CORRUPT;
use super::repairing::{Continuity, Defect, Repairing};
use super::vacant::Vacant;
use super::{Phase, StartContext};
use crate::autopilot::{
    Admission, Fence, FenceWatch, MemberStage, QuarantineReason, Report, Standing, Survey, Wait,
    admission, ahead_of_own_log, is_abandoned, rival_at_start, upholds_contradiction,
    wait_for_place,
};
use crate::startup::StartAction::{Announce, AnnounceMember, Ask, Record, Warn, Withdraw};
use crate::startup::deference::wait_for_holder;
use crate::startup::join::PeerLists;
use crate::startup::restore::manual_restore_wait;
use crate::startup::{FoundMember, StartAction, StartStage, Vacancy, has_served};
use crate::types::{NodeId, Term};
use alloc::format;
use alloc::string::{String, ToString};

const REMOVED: &str = "this member was removed from its cluster: it quarantines its files";
const REPLACED: &str = "this member's cluster was replaced by a recovery: it quarantines its \
                        files, which may hold writes that the new cluster lacks";
const CONTRADICTED: &str = "waiting for a leader, since a message has shown this member's log to be an old \
                            copy: start the other members; only if their data is lost, run `etcdctl autopilot \
                            recover`, at another survivor if there is one";

#[derive(Clone, Debug)]
pub(super) struct Vetting {
    pub(super) member: FoundMember,
    /// The peer that has said that the files are not wanted.
    witness: Option<String>,
    fence: FenceWatch,
    /// The peer for whose cluster this member does not serve.
    rival: Option<String>,
}

impl Vetting {
    /// An ordinary start listens before it asks, so that of two processes with one id at least one learns of the other.
    /// Any other is silent until its first survey, since its report would mislead: peers would forget its recovery and
    /// accept a second one, or a moved member would give way to a log that is contradicted.
    pub(super) fn enter(start: &mut StartContext, member: FoundMember) -> Phase {
        let (stage, requests) = (start.directory.stage, start.requests);
        let fence = match stage {
            StartStage::Fenced(fence) => FenceWatch::behind(fence),
            _ => FenceWatch::default(),
        };
        let vetting = Vetting { member, witness: None, fence, rival: None };
        let listens = stage == StartStage::Settled && !requests.recovery && requests.copy.is_none();
        let announcement = vetting.announce(listens);
        start.enter(Phase::Vetting(vetting), [announcement, Ask])
    }

    pub(super) fn on_survey(
        mut self,
        start: &mut StartContext,
        survey: &Survey,
        has_listened: bool,
    ) -> Phase {
        if self.member.has_empty_log {
            return self.resume_join(start, survey);
        }
        if start.requests.copy.is_some() {
            return self.retire(start, QuarantineReason::Replaced);
        }
        self.fence.observe(survey);
        if let Some(reason) = manual_restore_wait(survey) {
            return self.wait(start, reason);
        }
        if let StartStage::Contradicted { by, reason } = start.directory.stage
            && upholds_contradiction(survey, by) == Some(true)
        {
            start.warn("this member is quarantining its files", "reason", reason.name());
            return self.retire(start, reason);
        }
        if let Some(peer) = ahead_of_own_log(survey).filter(|_| self.member.is_sole_voter) {
            // It would elect itself, and begin a second history.
            return on_copied(start, "is an old copy", peer);
        }
        self.judge(start, survey, has_listened)
    }

    /// A member that has joined, and was sent nothing yet, may have voted. So it keeps its id while a cluster wants it.
    /// It has then served, and allows no empty bootstrap: the members with the data may be undeclared, and only silent.
    fn resume_join(self, start: &mut StartContext, survey: &Survey) -> Phase {
        let id = self.member.id;
        // The directory may be a copy: of one at another URL, or of its own past.
        let is_taken = admission(id, survey, false) == Admission::DrawId
            || matches!(start.directory.stage, StartStage::Contradicted { .. });
        if start.requests.copy.is_some() || is_taken || is_abandoned(id, survey) {
            return self.retire(start, QuarantineReason::Removed);
        }
        if let Some(wait) = start.deference.judge(start.signs.twin(id), true) {
            return self.wait(start, wait);
        }
        if PeerLists::of_survey(survey).with(id).is_some() {
            return start.run(Term::default());
        }
        let silent = survey.own().declared.iter().filter(|url| !survey.reports.contains_key(*url));
        self.wait(start, Wait::Silent(silent.cloned().collect()))
    }

    fn judge(mut self, start: &mut StartContext, survey: &Survey, has_listened: bool) -> Phase {
        let fence = self.fence.suspected();
        let standing = fence.map_or_else(|| Standing::of(survey), |it| it.standing(survey));
        let (warning, reason, leader) = match standing {
            Standing::Confirmed => return self.use_files(start, survey, has_listened),
            // Silence takes nothing back: the old members must not elect a leader while the witness restarts.
            Standing::Undisputed => {
                let is_away = |url: &String| {
                    survey.reports.get(url).is_none_or(|it| it.stage == MemberStage::Recovering)
                };
                return match self.witness.take().filter(is_away) {
                    Some(witness) => self.await_proof(start, witness),
                    None => self.use_files(start, survey, has_listened),
                };
            }
            Standing::Disputed(peer) | Standing::Removed(peer) if self.member.is_removed => {
                (REMOVED, QuarantineReason::Removed, peer)
            }
            Standing::Disputed(witness) => {
                return match fence {
                    Some(fence) => self.wait_behind(start, fence, survey, witness),
                    None => self.await_proof(start, witness.clone()),
                };
            }
            Standing::Copied(peer) => {
                return on_copied(start, "is a copy of another member's", peer);
            }
            Standing::Removed(leader) => (REMOVED, QuarantineReason::Evicted, leader),
            Standing::Replaced(leader) if start.directory.stage != StartStage::Yielded => {
                (REPLACED, QuarantineReason::Replaced, leader)
            }
            // Its cluster may have writes that nobody has given up, so the operator chooses.
            Standing::Replaced(peer) | Standing::Contested(peer) => {
                self.rival = Some(peer.clone());
                return self.wait(start, Wait::TwoClusters);
            }
        };
        if let Some(successor) = successor(survey, leader) {
            self.witness = Some(leader.clone());
            return self.wait_as(start, Withdraw(true), wait_for_holder(successor));
        }
        start.warn(warning, "reported-by", leader);
        self.retire(start, reason)
    }

    fn await_proof(mut self, start: &mut StartContext, witness: String) -> Phase {
        self.witness = Some(witness.clone());
        self.wait(start, Wait::Proof(witness))
    }

    fn wait_behind(
        mut self,
        start: &mut StartContext,
        fence: Fence,
        survey: &Survey,
        witness: &str,
    ) -> Phase {
        if may_recover(start, survey) {
            return start.recover_from_files();
        }
        // Any other record says more about the files, and stays.
        let recorded = start.directory.stage;
        if matches!(recorded, StartStage::Settled | StartStage::Fenced(_)) {
            let stage = self.fence.upheld().map(StartStage::Fenced);
            start.plan.extend(stage.filter(|it| *it != recorded).map(Record));
        }
        self.witness = Some(witness.into());
        // If the voter is lost, a recovery is the way out. Peers refuse one while they count this member for a quorum.
        match fence.wait(survey, witness.into()) {
            wait @ Wait::Fenced(_) => self.wait_as(start, Withdraw(true), wait),
            wait => self.wait(start, wait),
        }
    }

    fn use_files(mut self, start: &mut StartContext, survey: &Survey, has_listened: bool) -> Phase {
        self.rival = rival_at_start(survey, self.member.is_sole_voter, self.rival.take());
        let (stage, recovers) = (start.directory.stage, may_recover(start, survey));
        if let Some(wait) = start.deference.judge(start.signs.twin(self.member.id), true) {
            self.wait(start, wait)
        } else if let StartStage::Contradicted { by, .. } = stage
            && upholds_contradiction(survey, by).is_none()
            && !recovers
        {
            self.wait_as(start, Withdraw(true), CONTRADICTED)
        } else if self.rival.is_some() || stage == StartStage::Yielded && !has_listened {
            self.wait(start, Wait::TwoClusters)
        } else if let Some(wait) = wait_for_place(survey, &start.signs, start.requests.move_here)
            && !recovers
        {
            self.wait(start, wait)
        } else if self.member.is_corrupt && start.may_repair() {
            start.on_damage(CORRUPT.into())
        } else if recovers {
            start.recover_from_files()
        } else {
            let declined = Warn("not recovering: the survivors have changed", None);
            start.plan.extend(start.requests.recovery.then_some(declined));
            start.run(Term::default())
        }
    }

    fn retire(self, start: &mut StartContext, reason: QuarantineReason) -> Phase {
        let mut vacant = Vacant::new(Vacancy::after_member(start.draw_id()));
        vacant.former.push(self.member.id);
        vacant.enter(start, Some(reason))
    }

    fn wait(self, start: &mut StartContext, reason: impl ToString) -> Phase {
        let claim = start.claim();
        self.wait_as(start, claim, reason)
    }

    fn wait_as(self, start: &mut StartContext, claim: StartAction, reason: impl ToString) -> Phase {
        (start.requests.recovery, start.requests.move_here) = (false, false);
        start.plan.extend([claim, self.announce(true)]);
        start.wait(Phase::Vetting(self), reason)
    }

    fn announce(&self, listens: bool) -> StartAction {
        let FoundMember { id, has_empty_log, .. } = self.member;
        match has_empty_log {
            true => Announce(Some(MemberStage::Empty { id, has_served: true, is_fetching: true })),
            false => AnnounceMember { listens },
        }
    }
}

/// The member that a leader lists at the URL of a removed one. The leader would take an empty directory there for a lost
/// volume. So the old files stay, and tell each later start, as after a power failure, to keep out of its way.
fn successor(survey: &Survey, leader: &String) -> Option<NodeId> {
    let mut listed = survey.reports.get(leader).and_then(Report::running)?.cluster.members.iter();
    let found = listed.find(|(_, it)| it.peer_urls.contains(&survey.me) && has_served(it));
    found.map(|(id, _)| *id)
}

fn may_recover(start: &StartContext, survey: &Survey) -> bool {
    start.requests.recovery && start.signs.best_survivor(survey) == Some(&survey.me)
}

fn on_copied(start: &mut StartContext, what: &str, peer: &str) -> Phase {
    // Only the operator knows whether a silent peer's data is gone.
    let cause = format!(
        "its data directory {what}, as {peer} shows; only if no other member has data left, restart it to use \
         these files"
    );
    start.warn("this member cannot use its files", "error", &cause);
    let defect = Some(Defect { reason: QuarantineReason::Copied, cause });
    Repairing { defect, history: Continuity::default() }.enter(start)
}
