//! From the record and the files in a directory to the phase that deals with them.

use super::repairing::{Continuity, Defect, Repairing};
use super::vacant::Vacant;
use super::vetting::Vetting;
use super::{INSTALLATION, Phase, StartContext, StartFlags};
use crate::autopilot::{MemberStage, QuarantineReason};
use crate::members::Member;
use crate::startup::StartAction::{
    self, Announce, Ask, Discard, Enroll, Fetch, Import, Inspect, Quarantine, Read, Record,
    Unquarantine, Warn, Withdraw,
};
use crate::startup::{
    AskedPeer, DirContents, Evidence, FileDamage, FoundMember, InitialMode, Past, StartRefusal,
    StartStage, StateSource, Vacancy,
};
use crate::types::{NodeId, Term};

/// For how many seconds after its stop a member may begin a recovery. Later the majority may have been back, and
/// be silent only now.
const CONSENT_SECONDS: u64 = 10;

pub(super) const CORRUPT: &str = "the cluster found this member's state corrupt";
const UNREADABLE: &str = "the imported files do not read back: check the data directory's disk";
const INTERRUPTED: &str = "a recovery was interrupted; ask for it again if it is needed";

/// Drops the record, and looks again.
const SETTLING: [StartAction; 2] = [Record(StartStage::Settled), Inspect];

impl StartContext {
    pub(super) fn open(&mut self, stage: StartStage, contents: DirContents, now: u64) -> Phase {
        (self.directory.stage, self.directory.contents) = (stage, contents);
        let (is_empty, has_autopilot) = (contents == DirContents::Empty, self.flags.has_autopilot);
        match stage {
            StartStage::Settled if !has_autopilot && !contents.has_member() => self.probe(),
            StartStage::Settled if !is_empty => self.enter(Phase::Opening, [Read]),
            StartStage::Repairing if has_autopilot => self.retire(None),
            StartStage::Repairing => self.repair_or(StartRefusal::RepairUnfinished, None),
            StartStage::Unquarantining { copy } => self.open_copy(copy),
            // A record must not outlast the files that it is about. They change under a member that does not follow it,
            // and etcd's files in place of the member's own are those of a later one.
            _ if contents == DirContents::EtcdFiles || !has_autopilot && !stage.is_repair() => {
                self.enter(Phase::Resuming, SETTLING)
            }
            StartStage::Vacant(it) if it.has_void_files || is_empty => {
                if has_autopilot || self.may_repair() {
                    Vacant::new(it).enter(self, None)
                } else {
                    self.refuse(StartRefusal::RepairUnfinished)
                }
            }
            StartStage::Consent { at, copy } => {
                let is_fresh = now.abs_diff(at) <= CONSENT_SECONDS;
                self.requests.recovery = is_fresh && copy.is_none();
                self.requests.copy = copy.filter(|_| is_fresh);
                self.plan.extend((!is_fresh).then_some(Warn(INTERRUPTED, None)));
                self.enter(Phase::Resuming, SETTLING)
            }
            // The former files are the best that the cluster has left.
            StartStage::Recovering { has_void_files } => {
                self.plan.push_back(Warn(INTERRUPTED, None));
                if has_void_files {
                    self.plan.extend([Discard, record_recovery(false)]);
                }
                self.plan.push_back(Unquarantine(None));
                self.enter(Phase::Resuming, SETTLING)
            }
            _ if is_empty => Vacant::new(Vacancy::new(self.draw_id())).enter(self, None),
            // An operator may have put files into a vacant directory.
            _ => self.enter(Phase::Opening, [Read]),
        }
    }

    fn open_copy(&mut self, copy: u32) -> Phase {
        if self.requests.copy.take().is_some() && self.directory.contents.has_member() {
            return self.enter(Phase::Opening, [Read]);
        }
        // The move is finished first, so that the copy returns to the quarantine whole.
        let plan = [Warn(INTERRUPTED, None), Unquarantine(Some(copy)), self.record_void(), Inspect];
        self.enter(Phase::Resuming, plan)
    }

    /// For a member with etcd's flags and without a log.
    fn probe(&mut self) -> Phase {
        let (id, probing) = (self.flags.initial.me, Phase::Probing(Probing::default()));
        if self.flags.initial.mode == InitialMode::Forced {
            self.refuse(StartRefusal::NothingToForce)
        } else if !self.may_repair() {
            self.enter(probing, [Enroll])
        } else if self.directory.contents == DirContents::Remnants {
            // It has run, so it must not tell the others that it may be new.
            self.repair(None)
        } else {
            let empty = MemberStage::Empty { id, has_served: false, is_fetching: false };
            self.enter(probing, [Announce(Some(empty)), Ask])
        }
    }

    pub(super) fn import(&mut self) -> Phase {
        if self.directory.has_imported {
            return self.on_damage(UNREADABLE.into());
        }
        self.enter(Phase::Opening, [Import, Read])
    }

    pub(super) fn on_intact(&mut self, member: FoundMember) -> Phase {
        if self.directory.holds_copy() {
            let void = self.record_void();
            self.recover([void, Quarantine(Some(QuarantineReason::Recovered))])
        } else if self.flags.initial.mode == InitialMode::Forced && member.is_removed {
            self.refuse(StartRefusal::Removed)
        } else if self.flags.initial.mode == InitialMode::Forced && member.has_empty_log {
            self.refuse(StartRefusal::NothingToForce)
        } else if self.flags.has_autopilot && !self.directory.has_installed {
            Vetting::enter(self, member)
        } else if member.is_corrupt && self.may_repair() {
            self.on_damage(CORRUPT.into())
        } else {
            self.run(Term::default())
        }
    }

    pub(super) fn on_damage(&mut self, damage: FileDamage) -> Phase {
        if self.directory.holds_copy() {
            self.warn("the quarantined copy cannot be restored", "error", &damage.cause);
            return self.retire(Some(QuarantineReason::Damaged));
        }
        if self.may_repair() {
            self.warn("this member's data is damaged", "error", &damage.cause);
        }
        self.repair_or(StartRefusal::Damaged(damage.clone()), Some(damage))
    }

    /// At most once in a start: a disk that damages what it gets would fill up with quarantined copies.
    pub(super) fn may_repair(&self) -> bool {
        let StartFlags { has_autopilot, has_peers, may_repair, .. } = self.flags;
        !self.directory.has_installed && if has_autopilot { has_peers } else { may_repair }
    }

    fn repair_or(&mut self, refusal: StartRefusal, damage: Option<FileDamage>) -> Phase {
        if self.may_repair() { self.repair(damage) } else { self.refuse(refusal) }
    }

    fn repair(&mut self, damage: Option<FileDamage>) -> Phase {
        if !self.flags.has_peers {
            return self.refuse(StartRefusal::NoPeers);
        }
        self.plan.push_back(Warn("fetching the state from the other members", None));
        let history = Continuity::of(damage.as_ref().and_then(|it| it.owner));
        let defect = damage.map(|it| Defect { reason: QuarantineReason::Damaged, cause: it.cause });
        Repairing { defect, history }.enter(self)
    }

    /// Gives up the member in the directory.
    pub(super) fn retire(&mut self, reason: Option<QuarantineReason>) -> Phase {
        Vacant::new(Vacancy::after_member(self.draw_id())).enter(self, reason)
    }

    fn record_void(&mut self) -> StartAction {
        Record(StartStage::Vacant(Vacancy::after_member(self.draw_id())))
    }

    /// Makes a new cluster of the member's own files, which were read.
    pub(super) fn recover_from_files(&mut self) -> Phase {
        let quarantine = Quarantine(Some(QuarantineReason::Recovered));
        self.recover([record_recovery(false), quarantine, record_recovery(true)])
    }

    /// Makes a new cluster of the files that were read, which `clearing` takes out of its way.
    fn recover(&mut self, clearing: impl IntoIterator<Item = StartAction>) -> Phase {
        let source = StateSource::Recover { id: self.draw_id(), cluster: self.draw_cluster_id() };
        self.plan.extend([Withdraw(false), Announce(Some(MemberStage::Recovering)), Fetch(source)]);
        self.enter(Phase::Recovering, clearing.into_iter().chain(INSTALLATION))
    }
}

fn record_recovery(has_void_files: bool) -> StartAction {
    Record(StartStage::Recovering { has_void_files })
}

/// A member with etcd's flags and an empty directory, which is new or wiped.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Probing {
    /// No vote that it may have lost is in a later term.
    pub(super) voted_until: Term,
}

impl Probing {
    pub(super) fn on_reports(self, start: &mut StartContext, peers: &[AskedPeer]) -> Phase {
        match Evidence::of_reports(&start.flags.initial, peers).past() {
            Past::Unknown(missing) => start.wait(Phase::Probing(self), missing.join(", ")),
            Past::Wiped => start.repair(None),
            Past::New => {
                let voted_until = start.flags.initial.highest_term(peers);
                start.enter(Phase::Probing(Probing { voted_until }), [Announce(None), Enroll])
            }
        }
    }

    pub(super) fn on_entry(
        self,
        start: &mut StartContext,
        id: NodeId,
        entry: Option<&Member>,
    ) -> Phase {
        match Evidence::of_entry(entry).past() {
            Past::New => start.enter(Phase::Probing(self), [Read]),
            Past::Wiped | Past::Unknown(_) => start.repair_or(StartRefusal::Wiped(id), None),
        }
    }
}
