//! From the record and the files in a directory to the phase that deals with them.

use super::{Phase, StartFlags, StartMachine};
use crate::basics::Term;
use crate::membership::autopilot::{MemberStage, QuarantineReason};
use crate::membership::startup::evidence::Past;
use crate::membership::startup::{
    DirContents, FileDamage, InitialMode, StartDriver, StartRefusal, StartResult, StartStage,
    Vacancy, has_served,
};

/// For how many seconds after its stop a member may begin a recovery. Later the majority may have been back, and
/// be silent only now.
const CONSENT_SECONDS: u64 = 10;

pub(super) const CORRUPT: &str = "the cluster found this member's state corrupt";
const INTERRUPTED: &str = "a recovery was interrupted; ask for it again if it is needed";

impl<D: StartDriver> StartMachine<D> {
    pub(super) async fn open(&mut self) -> StartResult<D, Phase> {
        let (stage, contents, now) = self.driver.inspect().await?;
        (self.stage, self.contents) = (stage, contents);
        let (is_empty, has_autopilot) = (contents == DirContents::Empty, self.flags.has_autopilot);
        Ok(match stage {
            StartStage::Settled if !has_autopilot && !contents.has_member() => self.probe().await?,
            StartStage::Settled if !is_empty => Phase::Reading,
            StartStage::Repairing if has_autopilot => self.retire(None),
            StartStage::Repairing => self.repair_or(StartRefusal::RepairUnfinished),
            StartStage::Unquarantining { copy } => self.open_copy(copy)?,
            // A record must not outlast the files that it is about. They change under a member that does not follow it,
            // and etcd's files in place of the member's own are those of a later one.
            _ if contents == DirContents::EtcdFiles || !has_autopilot && !stage.is_repair() => {
                self.settle()?
            }
            StartStage::Vacant(it) if it.has_void_files || is_empty => {
                match has_autopilot || self.may_repair() {
                    true => Phase::Vacant(it, None),
                    false => Phase::Refused(StartRefusal::RepairUnfinished),
                }
            }
            StartStage::Consent { at, copy } => {
                match now.abs_diff(at) <= CONSENT_SECONDS {
                    true => (self.requests.recovery, self.requests.copy) = (copy.is_none(), copy),
                    false => self.driver.warn(INTERRUPTED, None),
                }
                self.settle()?
            }
            StartStage::Recovering { has_void_files } => self.undo_recovery(has_void_files)?,
            _ if is_empty => Phase::Vacant(Vacancy::new(self.draw_id()), None),
            // An operator may have put files into a vacant directory.
            _ => Phase::Reading,
        })
    }

    /// Drops the record, and looks again.
    fn settle(&mut self) -> StartResult<D, Phase> {
        self.record(StartStage::Settled).map(|()| Phase::Opening)
    }

    fn open_copy(&mut self, copy: u32) -> StartResult<D, Phase> {
        if self.requests.copy.take().is_some() && self.contents.has_member() {
            return Ok(Phase::Reading);
        }
        self.driver.warn(INTERRUPTED, None);
        // The move is finished first, so that the copy returns to the quarantine whole.
        self.driver.unquarantine(Some(copy))?;
        self.record_void().map(|()| Phase::Opening)
    }

    fn record_void(&mut self) -> StartResult<D> {
        let vacancy = Vacancy::after_member(self.draw_id());
        self.record(StartStage::Vacant(vacancy))
    }

    /// A member with etcd's flags and without a log is new or wiped.
    async fn probe(&mut self) -> StartResult<D, Phase> {
        if self.flags.initial.mode == InitialMode::Forced {
            return Ok(Phase::Refused(StartRefusal::NothingToForce));
        }
        let mut voted_until = Term::default();
        if self.may_repair() {
            // It has run, so it must not tell the others that it may be new.
            if self.contents == DirContents::Remnants {
                return Ok(self.repair(None));
            }
            let id = self.flags.initial.me;
            let empty = MemberStage::Empty { id, has_served: false, is_fetching: false };
            self.driver.announce(Some(empty)).await;
            voted_until = loop {
                match self.flags.initial.past(&self.driver.ask_members(false).await?) {
                    Past::New(term) => break term,
                    Past::Wiped => return Ok(self.repair(None)),
                    Past::Unknown(missing) => self.driver.wait_for_all(missing.join(", ")).await,
                }
            };
            self.driver.announce(None).await;
        }
        match self.driver.enroll().await? {
            (id, Some(entry)) if has_served(&entry) => Ok(self.repair_or(StartRefusal::Wiped(id))),
            _ => self.read(voted_until).await,
        }
    }

    pub(super) async fn read(&mut self, voted_until: Term) -> StartResult<D, Phase> {
        assert!(!self.stage.has_void_files() || self.holds_copy(), "void files are never read");
        let member = match self.driver.read().await? {
            Ok(member) => member,
            Err(damage) => return Ok(self.on_damage(damage)),
        };
        self.former.push(member.id);
        let is_forced = self.flags.initial.mode == InitialMode::Forced;
        let is_vetted = self.flags.has_autopilot && !self.has_installed;
        Ok(match member {
            _ if self.holds_copy() => Phase::Recovering,
            it if is_forced && it.is_removed => Phase::Refused(StartRefusal::Removed),
            it if is_forced && it.has_empty_log => Phase::Refused(StartRefusal::NothingToForce),
            it if is_vetted && it.has_empty_log => self.resume_join(it).await?,
            it if is_vetted => self.vet(it).await?,
            it if it.is_corrupt && self.may_repair() => self.on_damage(CORRUPT.into()),
            _ => Phase::Running(voted_until),
        })
    }

    pub(super) fn on_damage(&mut self, damage: FileDamage) -> Phase {
        let error = Some(("error", damage.cause.as_str()));
        if self.holds_copy() {
            self.driver.warn("the quarantined copy cannot be restored", error);
            self.retire(Some(QuarantineReason::Damaged))
        } else if self.may_repair() {
            self.driver.warn("this member's data is damaged", error);
            self.repair(Some(damage))
        } else {
            Phase::Refused(StartRefusal::Damaged(damage))
        }
    }

    /// At most once in a start: a disk that damages what it gets would fill up with quarantined copies.
    pub(super) fn may_repair(&self) -> bool {
        let StartFlags { has_autopilot, has_peers, may_repair, .. } = self.flags;
        !self.has_installed && if has_autopilot { has_peers } else { may_repair }
    }

    fn repair_or(&mut self, refusal: StartRefusal) -> Phase {
        if self.may_repair() { self.repair(None) } else { Phase::Refused(refusal) }
    }

    /// Without `damage`, the files are gone.
    fn repair(&mut self, damage: Option<FileDamage>) -> Phase {
        if !self.flags.has_peers {
            return Phase::Refused(StartRefusal::NoPeers);
        }
        self.driver.warn("fetching the state from the other members", None);
        match damage {
            Some(damage) => Phase::Repairing(QuarantineReason::Damaged, damage),
            None => self.retire(None),
        }
    }

    pub(super) async fn recover(&mut self) -> StartResult<D, Phase> {
        self.driver.withdraw(false);
        self.driver.announce(Some(MemberStage::Recovering)).await;
        let (id, cluster) = (self.draw_id(), self.draw_cluster_id());
        let files = self.driver.recover(id, cluster).await?;
        if self.holds_copy() {
            self.record_void()?;
            self.quarantine(Some(QuarantineReason::Recovered)).await?;
        } else {
            self.record(StartStage::Recovering { has_void_files: false })?;
            self.quarantine(Some(QuarantineReason::Recovered)).await?;
            self.record(StartStage::Recovering { has_void_files: true })?;
        }
        self.install(files).await
    }

    /// The former files are the best that the cluster has left.
    fn undo_recovery(&mut self, has_void_files: bool) -> StartResult<D, Phase> {
        self.driver.warn(INTERRUPTED, None);
        if has_void_files {
            self.driver.discard()?;
            self.record(StartStage::Recovering { has_void_files: false })?;
        }
        self.driver.unquarantine(None)?;
        self.settle()
    }
}
