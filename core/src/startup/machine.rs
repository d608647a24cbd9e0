//! The decisions. Each one plans the actions up to the next question; a failure drops the rest of the plan.

mod repair;

use super::StartAction::{
    self, Announce, AnnounceMember, Ask, CheckArchive, Discard, Enroll, Fetch, Import, Inspect,
    Install, Quarantine, Read, Record, Refuse, Run, Unquarantine, Wait, Warn, Withdraw,
};
use super::StartPhase::{
    self, Ending, Opening, Probing, Recovering, Repairing, Resuming, Vacant, Vetting,
};
use super::backoff::Backoff;
use super::deference::Deference;
use super::restore::manual_restore_wait;
use super::{
    AskedPeer, BackupListing, DirContents, Evidence, FileDamage, FoundMember, InitialFlags,
    InitialMode, Past, RejoinProposal, RestorePolicy, StartEvent, StartRefusal, StartStage,
    StateSource, TRANSITIONS, Vacancy,
};
use crate::autopilot::{
    self, Admission, Bootstrap, Fence, FenceWatch, MemberStage, Peers, QuarantineReason, Report,
    Signs, Standing, Survey, admission, ahead_of_own_log, has_replacement, joins,
    leader_lacks_autopilot, may_restore_copy, rival_at_start, upholds_contradiction,
    wait_for_place,
};
use crate::rng::Rng;
use crate::storage::wal::LogOwner;
use crate::types::{NodeId, Term};
use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

/// For how many seconds after its stop a member may begin a recovery. Later the majority may have been back, and
/// be silent only now.
const CONSENT_SECONDS: u64 = 10;

/// How every state is installed.
const INSTALLATION: [StartAction; 4] = [Install, Record(StartStage::Settled), Announce(None), Read];

const CORRUPT: &str = "the cluster found this member's state corrupt";
const UNREADABLE: &str = "the imported files do not read back: check the data directory's disk";
const REMOVED: &str = "this member was removed from its cluster: it quarantines its files";
const REPLACED: &str = "this member's cluster was replaced by a recovery: it quarantines its \
                        files, which may hold writes that the new cluster lacks";
const CONTRADICTED: &str = "waiting for a leader, since a message has shown this member's log to be an old \
                            copy: start the other members; only if their data is lost, run `etcdctl autopilot \
                            recover`, at another survivor if there is one";
const SUCCEEDED: &str = "waiting for the member that has replaced this one at its peer URL: stop the unwanted \
                         machine; if the other is gone, restart this one, or wait 60 election timeouts";
const INTERRUPTED: &str = "a recovery was interrupted; ask for it again if it is needed";

/// What the operator has told a member.
#[derive(Clone, Debug)]
pub struct StartFlags {
    pub initial: InitialFlags,
    pub has_autopilot: bool,
    /// Whether the flags name any other member.
    pub has_peers: bool,
    /// `--self-repair`. The autopilot needs no such opt-in.
    pub may_repair: bool,
    /// `--autopilot-found-alone`.
    pub may_bootstrap_alone: bool,
    pub restore: RestorePolicy,
}

/// One start of a member.
#[derive(Clone, Debug)]
pub struct StartMachine {
    flags: StartFlags,
    ids: Rng,
    phase: StartPhase,
    plan: VecDeque<StartAction>,
    /// The directory, after the actions that were handed out.
    stage: StartStage,
    contents: DirContents,
    has_imported: bool,
    has_installed: bool,
    has_consent: bool,
    is_move_confirmed: bool,
    /// The quarantined copy that an operator wants back.
    wanted_copy: Option<u32>,
    /// The peer that has said that the files are not wanted.
    witness: Option<String>,
    fence: FenceWatch,
    /// The peer for whose cluster this member does not serve.
    rival: Option<String>,
    /// The peers that had files when they last answered.
    holders: Peers,
    /// The members of a cluster that have called, and have not answered since, as behind a firewall.
    unreached: Peers,
    /// Those of the last survey.
    signs: Signs,
    deference: Deference,
    /// The last membership change that it has proposed.
    proposed: Option<RejoinProposal>,
    /// Why the files wait for a replacement.
    defect: Option<(QuarantineReason, String)>,
    /// That of damaged files.
    owner: Option<LogOwner>,
    /// The other voters, while their cluster is [known](StartMachine::known_owner) to have that owner's writes.
    owners_peers: Option<Vec<NodeId>>,
    member: FoundMember,
    voted_until: Term,
    /// The peers' agreement to bootstrap, while the archive is checked.
    agreement: Option<Bootstrap>,
    /// How often it has chosen a peer to ask for a state or a change.
    turns: usize,
    backoff: Backoff,
}

impl StartMachine {
    /// The ids of members and clusters are drawn from the seed.
    #[must_use]
    pub fn new(flags: StartFlags, seed: u64) -> StartMachine {
        StartMachine {
            flags,
            ids: Rng::new(seed),
            phase: Opening,
            plan: [Inspect].into(),
            stage: StartStage::Settled,
            contents: DirContents::Empty,
            has_imported: false,
            has_installed: false,
            has_consent: false,
            is_move_confirmed: false,
            wanted_copy: None,
            witness: None,
            fence: FenceWatch::default(),
            rival: None,
            holders: Peers::new(),
            unreached: Peers::new(),
            signs: Signs::default(),
            deference: Deference::default(),
            proposed: None,
            defect: None,
            owner: None,
            owners_peers: None,
            member: FoundMember::default(),
            voted_until: Term::default(),
            agreement: None,
            turns: 0,
            backoff: Backoff::default(),
        }
    }

    /// An operator wants a new cluster of a quarantined copy. The next survey decides.
    pub fn request_copy(&mut self, number: u32) {
        self.wanted_copy = Some(number);
    }

    /// An operator wants a new cluster of the files with which this member waits. The next survey decides.
    pub fn request_recovery(&mut self) {
        self.has_consent = true;
    }

    /// An operator says that this member has moved here, and is no copy. The next survey decides.
    pub fn confirm_move(&mut self) {
        self.is_move_confirmed = true;
    }

    /// Takes the result of the last action. Returns the next one, until that is to run or to refuse.
    pub fn step(&mut self, event: StartEvent) -> (StartPhase, StartAction) {
        if !matches!(event, StartEvent::Done) {
            self.plan.clear();
        }
        match event {
            StartEvent::Done => {}
            StartEvent::Failed(why) => self.retry_later(&why),
            StartEvent::Inspected { stage, contents, now } => self.open(stage, contents, now),
            StartEvent::Intact(member) => self.on_intact(member),
            StartEvent::NeedsImport if self.has_imported => self.on_damage(UNREADABLE.into()),
            StartEvent::NeedsImport => self.enter(Opening, [Import, Read]),
            StartEvent::Damaged(damage) => self.on_damage(damage),
            StartEvent::Reports(peers) if self.phase == Probing => self.probe(&peers),
            StartEvent::Reports(peers) => self.repair_from(&peers),
            StartEvent::Surveyed { survey, has_listened, elections, signs } => {
                self.deference.set_time(elections);
                self.unreached
                    .extend(signs.callers.iter().filter(|_| !mutant!(IgnoresCallers)).cloned());
                self.unreached.retain(|url| {
                    !survey.reports.contains_key(url) && !signs.strangers.contains(url)
                });
                let earlier = core::mem::replace(&mut self.signs, signs);
                // Only an answer ends a contest. A member that needs peers loses nothing by waiting for one.
                if survey.reports.len() == 1 && !self.member.is_sole_voter {
                    self.signs.contests = earlier.contests;
                }
                self.on_survey(&survey, has_listened);
            }
            StartEvent::Enrolled(id, entry) => match Evidence::of_entry(entry.as_ref()).past() {
                Past::New => self.enter(Opening, [Read]),
                Past::Wiped | Past::Unknown(_) => self.repair_or(StartRefusal::Wiped(id)),
            },
            StartEvent::Archive(listing) => self.bootstrap(listing),
        }
        let action = self.plan.pop_front().expect("each plan ends with a question or a verdict");
        self.track(&action);
        (self.phase, action)
    }

    /// Follows the directory, and asserts what makes a kill harmless at any point.
    fn track(&mut self, action: &StartAction) {
        let lists =
            |(phase, names): &(_, &[_])| *phase == self.phase && names.contains(&action.name());
        debug_assert!(matches!(action, Warn(..)) || TRANSITIONS.iter().any(lists), "{action:?}");
        let is_void = match self.stage {
            StartStage::Settled
            | StartStage::Yielded
            | StartStage::Contradicted { .. }
            | StartStage::Fenced(_)
            | StartStage::Consent { .. } => false,
            StartStage::Repairing
            | StartStage::Rejoining(_)
            | StartStage::Unquarantining { .. } => true,
            StartStage::Vacant(Vacancy { has_void_files, .. })
            | StartStage::Recovering { has_void_files } => has_void_files,
        };
        match action {
            Record(stage) => {
                let is_void = matches!(stage, StartStage::Vacant(it) if it.has_void_files);
                assert!(is_void || !self.holds_copy(), "a copy never runs under its old id");
                self.stage = *stage;
            }
            Unquarantine(Some(_)) => assert!(self.holds_copy(), "a copy returns as void files"),
            Quarantine(_) if self.stage == StartStage::Settled => {
                (self.stage, self.contents) = (StartStage::Repairing, DirContents::Empty);
            }
            Quarantine(_) => self.contents = DirContents::Empty,
            Install => {
                assert!(is_void, "an incomplete state must not count");
                assert_eq!(self.contents, DirContents::Empty, "a state overwrites nothing");
                (self.contents, self.has_installed) = (DirContents::Member, true);
            }
            Discard => assert!(is_void, "files that count are never deleted"),
            Import => self.has_imported = true,
            Read => assert!(!is_void || self.holds_copy(), "an incomplete state is never read"),
            Run(_) => assert_eq!(self.stage, StartStage::Settled, "a member runs without a record"),
            _ => {}
        }
    }

    fn open(&mut self, stage: StartStage, contents: DirContents, now: u64) {
        (self.stage, self.contents) = (stage, contents);
        let (is_empty, has_autopilot) = (contents == DirContents::Empty, self.flags.has_autopilot);
        match stage {
            StartStage::Consent { at, copy } => {
                let is_fresh = now.abs_diff(at) <= CONSENT_SECONDS;
                self.has_consent = is_fresh && copy.is_none();
                self.wanted_copy = copy.filter(|_| is_fresh);
                self.plan.extend((!is_fresh).then_some(Warn(INTERRUPTED, None)));
                self.enter(Resuming, [Record(StartStage::Settled), Inspect]);
            }
            // The former files are the best that the cluster has left.
            StartStage::Recovering { has_void_files } => {
                self.plan.push_back(Warn(INTERRUPTED, None));
                if has_void_files {
                    self.plan.extend([Discard, record_recovery(false)]);
                }
                self.enter(Resuming, [Unquarantine(None), Record(StartStage::Settled), Inspect]);
            }
            StartStage::Unquarantining { copy } => {
                if self.wanted_copy.take().is_some() && contents == DirContents::Member {
                    return self.enter(Opening, [Read]);
                }
                // The move is finished first, so that the copy returns to the quarantine whole.
                let void = record_vacancy(Vacancy::after_member(self.draw_id()), true);
                self.enter(
                    Resuming,
                    [Warn(INTERRUPTED, None), Unquarantine(Some(copy)), void, Inspect],
                );
            }
            StartStage::Repairing if has_autopilot => self.retire(None),
            StartStage::Rejoining(it) if has_autopilot => {
                self.vacate(Vacancy::after_member(it.id), None)
            }
            StartStage::Repairing | StartStage::Rejoining(_) => {
                self.repair_or(StartRefusal::RepairUnfinished)
            }
            StartStage::Vacant(it) if it.has_void_files || is_empty => self.vacate(it, None),
            StartStage::Yielded if !has_autopilot => {
                self.enter(Resuming, [Record(StartStage::Settled), Inspect]);
            }
            StartStage::Settled
            | StartStage::Yielded
            | StartStage::Contradicted { .. }
            | StartStage::Fenced(_)
                if has_autopilot && is_empty =>
            {
                let id = self.draw_id();
                self.vacate(Vacancy { id, has_served: false, has_void_files: false }, None);
            }
            StartStage::Settled if !has_autopilot && contents != DirContents::Member => {
                self.open_without_log()
            }
            StartStage::Fenced(fence) => {
                self.fence = FenceWatch::behind(fence);
                self.enter(Opening, [Read]);
            }
            // An operator may have put files into a vacant directory.
            StartStage::Settled
            | StartStage::Yielded
            | StartStage::Contradicted { .. }
            | StartStage::Vacant(_) => self.enter(Opening, [Read]),
        }
    }

    fn open_without_log(&mut self) {
        let id = self.flags.initial.me;
        if self.flags.initial.mode == InitialMode::Forced {
            self.refuse(StartRefusal::NothingToForce);
        } else if !self.may_repair() {
            self.enter(Probing, [Enroll]);
        } else if self.contents == DirContents::Remnants {
            // It has run, so it must not tell the others that it may be new.
            self.repair();
        } else {
            let empty = MemberStage::Empty { id, has_served: false, is_fetching: false };
            self.enter(Probing, [Announce(Some(empty)), Ask]);
        }
    }

    fn probe(&mut self, peers: &[AskedPeer]) {
        match Evidence::of_reports(&self.flags.initial, peers).past() {
            Past::Unknown(missing) => self.wait(missing.join(", ")),
            Past::Wiped => self.repair(),
            Past::New => {
                self.voted_until = self.flags.initial.highest_term(peers);
                self.plan.extend([Announce(None), Enroll]);
            }
        }
    }

    fn on_intact(&mut self, member: FoundMember) {
        self.member = member;
        if self.holds_copy() {
            let void = record_vacancy(Vacancy::after_member(self.draw_id()), true);
            self.recover([void, Quarantine(Some(QuarantineReason::Recovered))]);
        } else if self.flags.initial.mode == InitialMode::Forced && member.is_removed {
            self.refuse(StartRefusal::Removed);
        } else if self.flags.has_autopilot && !self.has_installed {
            // It listens before it asks, so that of two processes with one id at least one learns of the other.
            let listens = self.is_ordinary_start();
            self.enter(Vetting, [AnnounceMember { listens }, Ask]);
        } else if member.is_corrupt && self.may_repair() {
            self.on_damage(CORRUPT.into());
        } else {
            self.run();
        }
    }

    /// Any other start is silent until its first survey, since its report would mislead. Peers would forget its
    /// recovery and accept a second one, or a moved member would give way to a log that is contradicted.
    fn is_ordinary_start(&self) -> bool {
        self.stage == StartStage::Settled && !self.has_consent && self.wanted_copy.is_none()
    }

    fn on_survey(&mut self, survey: &Survey, has_listened: bool) {
        if self.wanted_copy.take_if(|_| !may_restore_copy(survey)).is_some() {
            self.plan.push_back(Warn("not restoring the copy: the other members are back", None));
        }
        self.review_owner(survey.running().map(|(_, it)| &it.cluster));
        let defect = self.defect.as_ref().map(|(reason, _)| *reason);
        match (self.phase, self.wanted_copy) {
            (Vacant, Some(copy)) => {
                let stage = StartStage::Unquarantining { copy };
                self.enter(Resuming, [Record(stage), Unquarantine(Some(copy)), Inspect]);
            }
            (_, Some(_)) => self.retire(defect.or(Some(QuarantineReason::Replaced))),
            (Vetting, None) => {
                let had_fence = self.fence.suspected().is_some();
                self.fence.observe(survey);
                self.vet(survey, has_listened);
                // It may have withdrawn behind the fence. That ends unless the new plan repeats it.
                if had_fence && self.phase != Ending {
                    self.plan.push_front(self.claim());
                }
            }
            (Repairing, None) if has_replacement(survey) => self.retire(defect),
            (Repairing, None) => {
                let (_, why) = self.defect.as_ref().expect("a repair has a cause");
                self.wait(format!(
                    "{}; this member cannot start: {why}",
                    self.signs.wait_for_leader(survey)
                ));
            }
            _ => self.seek_admission(survey, has_listened),
        }
    }

    fn vet(&mut self, survey: &Survey, has_listened: bool) {
        if let Some(reason) = manual_restore_wait(survey) {
            return self.wait_with_files(reason);
        }
        if let StartStage::Contradicted { by, reason } = self.stage
            && upholds_contradiction(survey, by) == Some(true)
        {
            self.warn("this member is quarantining its files", "reason", reason.name());
            return self.retire(Some(reason));
        }
        if let Some(peer) = ahead_of_own_log(survey).filter(|_| self.member.is_sole_voter) {
            // It would elect itself, and begin a second history.
            return self.on_copied("is an old copy", peer);
        }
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
                    Some(witness) => self.await_proof(witness),
                    None => self.use_files(survey, has_listened),
                };
            }
            Standing::Disputed(peer) | Standing::Removed(peer) if self.member.is_removed => {
                (REMOVED, QuarantineReason::Removed, peer)
            }
            Standing::Disputed(witness) => {
                return match fence {
                    Some(fence) => self.wait_behind(fence, survey, witness),
                    None => self.await_proof(witness.clone()),
                };
            }
            Standing::Copied(peer) => return self.on_copied("is a copy of another member's", peer),
            Standing::Removed(leader) => (REMOVED, QuarantineReason::Evicted, leader),
            Standing::Replaced(leader) if self.stage != StartStage::Yielded => {
                (REPLACED, QuarantineReason::Replaced, leader)
            }
            // Its cluster may have writes that nobody has given up, so the operator chooses.
            Standing::Replaced(peer) | Standing::Contested(peer) => {
                self.rival = Some(peer.clone());
                return self.wait_with_files(autopilot::Wait::TwoClusters);
            }
        };
        self.warn(warning, "reported-by", leader);
        let report = survey.reports.get(leader).and_then(Report::running);
        let mut listed = report.into_iter().flat_map(|it| it.cluster.members.values());
        if listed.any(|it| it.peer_urls.contains(&survey.me)) {
            self.deference.until_silence(SUCCEEDED);
        }
        self.retire(Some(reason));
    }

    fn await_proof(&mut self, witness: String) {
        self.witness = Some(witness.clone());
        self.wait_with_files(autopilot::Wait::Proof(witness));
    }

    fn wait_behind(&mut self, fence: Fence, survey: &Survey, witness: &str) {
        if self.may_recover(survey) {
            return self.recover_from_files();
        }
        // Any other record says more about the files, and stays.
        if matches!(self.stage, StartStage::Settled | StartStage::Fenced(_)) {
            let stage = self.fence.upheld().map(StartStage::Fenced);
            self.plan.extend(stage.filter(|it| *it != self.stage).map(Record));
        }
        self.witness = Some(witness.into());
        let wait = fence.wait(survey, witness.into());
        // If the voter is lost, a recovery is the way out. Peers refuse one while they count this member for a quorum.
        self.plan.push_back(Withdraw(matches!(wait, autopilot::Wait::Fenced(_))));
        self.wait_with_files(wait);
    }

    fn wait_with_files(&mut self, reason: impl ToString) {
        (self.has_consent, self.is_move_confirmed) = (false, false);
        self.plan.push_back(AnnounceMember { listens: true });
        self.wait(reason);
    }

    fn use_files(&mut self, survey: &Survey, has_listened: bool) {
        self.rival = rival_at_start(survey, self.member.is_sole_voter, self.rival.take());
        let recovers = self.may_recover(survey);
        if let Some(wait) = self.deference.judge(self.signs.twin(self.member.id), true) {
            self.plan.push_back(self.claim());
            self.wait_with_files(wait);
        } else if let StartStage::Contradicted { by, .. } = self.stage
            && upholds_contradiction(survey, by).is_none()
            && !recovers
        {
            self.plan.push_back(Withdraw(true));
            self.wait_with_files(CONTRADICTED);
        } else if self.rival.is_some() || self.stage == StartStage::Yielded && !has_listened {
            self.wait_with_files(autopilot::Wait::TwoClusters);
        } else if let Some(wait) = wait_for_place(survey, &self.signs, self.is_move_confirmed)
            && !recovers
        {
            self.wait_with_files(wait);
        } else if self.member.is_corrupt && self.may_repair() {
            self.on_damage(CORRUPT.into());
        } else if !self.has_consent {
            self.run();
        } else if recovers {
            self.recover_from_files();
        } else {
            self.plan.push_back(Warn("not recovering: the survivors have changed", None));
            self.run();
        }
    }

    fn claim(&self) -> StartAction {
        Withdraw(self.deference.reason().is_some())
    }

    fn may_recover(&self, survey: &Survey) -> bool {
        self.has_consent && self.signs.best_survivor(survey) == Some(&survey.me)
    }

    fn recover_from_files(&mut self) {
        let quarantine = Quarantine(Some(QuarantineReason::Recovered));
        self.recover([record_recovery(false), quarantine, record_recovery(true)]);
    }

    /// Makes a new cluster of the files that were read, which `clearing` takes out of its way.
    fn recover(&mut self, clearing: impl IntoIterator<Item = StartAction>) {
        let source = StateSource::Recover { id: self.draw_id(), cluster: self.draw_id().0 };
        self.enter(
            Recovering,
            [Withdraw(false), Announce(Some(MemberStage::Recovering)), Fetch(source)],
        );
        self.plan.extend(clearing.into_iter().chain(INSTALLATION));
    }

    fn on_copied(&mut self, what: &str, peer: &str) {
        // Only the operator knows whether a silent peer's data is gone.
        let why = format!(
            "its data directory {what}, as {peer} shows; only if no other member has data left, restart it to \
             use these files"
        );
        self.warn("this member cannot use its files", "error", &why);
        self.defect = Some((QuarantineReason::Copied, why));
        self.enter(Repairing, [Announce(Some(MemberStage::Damaged)), Ask]);
    }

    fn on_damage(&mut self, damage: FileDamage) {
        if self.holds_copy() {
            self.warn("the quarantined copy cannot be restored", "error", &damage.cause);
            return self.retire(Some(QuarantineReason::Damaged));
        }
        if self.may_repair() {
            self.warn("this member's data is damaged", "error", &damage.cause);
        }
        self.defect = Some((QuarantineReason::Damaged, damage.cause.clone()));
        self.owner = damage.owner;
        self.repair_or(StartRefusal::Damaged(damage));
    }

    /// At most once in a start: a disk that damages what it gets would fill up with quarantined copies.
    fn may_repair(&self) -> bool {
        let StartFlags { has_autopilot, has_peers, may_repair, .. } = self.flags;
        !self.has_installed && if has_autopilot { has_peers } else { may_repair }
    }

    fn repair_or(&mut self, refusal: StartRefusal) {
        if self.may_repair() { self.repair() } else { self.refuse(refusal) }
    }

    fn repair(&mut self) {
        if !self.flags.has_peers {
            return self.refuse(StartRefusal::NoPeers);
        }
        self.plan.push_back(Warn("fetching the state from the other members", None));
        self.enter(Repairing, [Announce(Some(MemberStage::Damaged)), Ask]);
    }

    /// Gives up the member in the directory.
    fn retire(&mut self, reason: Option<QuarantineReason>) {
        let id = self.draw_id();
        self.vacate(Vacancy::after_member(id), reason);
    }

    /// The id is durable before any peer hears of it.
    fn vacate(&mut self, vacancy: Vacancy, reason: Option<QuarantineReason>) {
        if self.contents != DirContents::Empty {
            assert!(vacancy.has_void_files, "files that count stay in their place");
            self.plan.extend([record_vacancy(vacancy, true), Quarantine(reason)]);
        }
        let claim = self.claim();
        self.enter(Vacant, [record_vacancy(vacancy, false), claim, announce(vacancy, false), Ask]);
    }

    fn seek_admission(&mut self, survey: &Survey, has_listened: bool) {
        let vacancy = self.vacancy();
        self.note_holders(survey);
        let mut admission = admission(vacancy.id, survey, self.flags.may_bootstrap_alone);
        if let (Admission::Found(_), Some(holder)) = (&admission, self.holders.first()) {
            admission = Admission::Wait(autopilot::Wait::Survivor(holder.clone()));
        }
        if let Admission::Found(_) | Admission::Wait(autopilot::Wait::Founder(_)) = admission
            && let Some(caller) = self.unreached.first()
        {
            admission = Admission::Wait(autopilot::Wait::Unreached(caller.clone()));
        }
        if admission == Admission::Wait(autopilot::Wait::Quorum) {
            admission = Admission::Wait(self.signs.wait_for_leader(survey));
        }
        // Once the cluster lists its id, only a copy of its directory can dispute its place.
        let is_listed = matches!(admission, Admission::Join { .. });
        let contest =
            self.signs.twin(vacancy.id).or(self.signs.contests.first().filter(|_| !is_listed));
        let reason = self.deference.judge(contest, vacancy.has_served);
        self.plan.push_back(self.claim());
        if let Some(reason) = reason.filter(|_| admission != Admission::DrawId) {
            return self.wait(reason);
        }
        if matches!(admission, Admission::Wait(_) | Admission::DrawId) {
            self.backoff = Backoff::default();
        } else if let Some(reason) = self.backoff.skip() {
            return self.wait(reason);
        }
        if let Admission::Join { .. } = admission {
            // A source may refuse for good, as one does whose state is corrupt, so they take turns.
            let mut all = joins(vacancy.id, survey);
            admission = all.swap_remove(self.turns % all.len());
            self.turns += 1;
        }
        match admission {
            Admission::Wait(wait) => match self.proposed.clone() {
                // Its old id is removed.
                Some(last)
                    if wait == autopilot::Wait::Admission
                        && last.rejoin.id == vacancy.id
                        && leader_lacks_autopilot(survey) =>
                {
                    self.replace_self(survey, last.rejoin.cluster, &last.urls);
                }
                _ => self.wait(wait),
            },
            Admission::DrawId => {
                let id = self.draw_id();
                self.vacate(Vacancy { id, ..vacancy }, None);
            }
            // Members that are not declared here may have the data, and are only known once they have called.
            Admission::Found(_) if !has_listened => self.wait(autopilot::Wait::Callers),
            Admission::Found(agreement) => {
                self.agreement = Some(agreement);
                self.plan.push_back(CheckArchive);
            }
            Admission::Join { from: url, source: peer, cluster } => {
                self.fill(StateSource::Join { id: vacancy.id, cluster, peer, url });
            }
            Admission::Repair { id, cluster } if mutant!(KeepsLostId) => {
                self.fill(StateSource::Repair { id, cluster })
            }
            Admission::Repair { id, cluster } => {
                self.replace_self(survey, cluster.id, &cluster.members[&id].peer_urls)
            }
        }
    }

    /// A bootstrap needs no answer of undeclared members, but one with the data may only be restarting.
    fn note_holders(&mut self, survey: &Survey) {
        for (url, report) in &survey.reports {
            match report.stage {
                MemberStage::Empty { .. } => self.holders.remove(url),
                _ => self.holders.insert(url.clone()),
            };
        }
    }

    fn bootstrap(&mut self, listing: BackupListing) {
        let agreement = self.agreement.take().expect("the archive is checked after an agreement");
        let backup = match self.flags.restore.choose(&agreement, listing) {
            Ok(backup) => backup,
            Err(wait) => return self.retry_later(&wait.to_string()),
        };
        if self.flags.restore.may_restore && backup.is_none() {
            self.plan.push_back(Warn("the archive is empty: there is nothing to restore", None));
        }
        let (id, cluster, members) = (self.vacancy().id, self.draw_id().0, agreement.members);
        self.fill(match backup {
            None => StateSource::Bootstrap { id, cluster, members },
            Some(backup) => StateSource::Restore { id, cluster, members, backup },
        });
    }

    fn fill(&mut self, source: StateSource) {
        let vacancy = self.vacancy();
        self.plan.extend([announce(vacancy, true), Fetch(source), record_vacancy(vacancy, true)]);
        self.plan.extend(INSTALLATION);
    }

    fn retry_later(&mut self, reason: &str) {
        self.backoff.on_failure(reason);
        self.wait(reason);
    }

    fn wait(&mut self, reason: impl ToString) {
        if self.phase == Vacant {
            self.plan.push_back(announce(self.vacancy(), false));
        }
        self.plan.extend([Wait(reason.to_string()), Ask]);
    }

    fn run(&mut self) {
        if self.stage != StartStage::Settled {
            self.plan.push_back(Record(StartStage::Settled));
        }
        self.enter(Ending, [Run(self.voted_until)]);
    }

    fn refuse(&mut self, refusal: StartRefusal) {
        self.enter(Ending, [Refuse(refusal)]);
    }

    fn warn(&mut self, text: &'static str, field: &'static str, value: &str) {
        self.plan.push_back(Warn(text, Some((field, value.into()))));
    }

    fn enter(&mut self, phase: StartPhase, actions: impl IntoIterator<Item = StartAction>) {
        self.phase = phase;
        self.plan.extend(actions);
    }

    /// Whether the files in place have come from the quarantine.
    fn holds_copy(&self) -> bool {
        matches!(self.stage, StartStage::Unquarantining { .. })
    }

    fn vacancy(&self) -> Vacancy {
        let StartStage::Vacant(vacancy) = self.stage else { panic!("no id was recorded") };
        vacancy
    }

    fn draw_id(&mut self) -> NodeId {
        NodeId(self.ids.next_u64().max(1))
    }
}

fn announce(Vacancy { id, has_served, .. }: Vacancy, is_fetching: bool) -> StartAction {
    Announce(Some(MemberStage::Empty { id, has_served, is_fetching }))
}

fn record_vacancy(vacancy: Vacancy, has_void_files: bool) -> StartAction {
    Record(StartStage::Vacant(Vacancy { has_void_files, ..vacancy }))
}

fn record_recovery(has_void_files: bool) -> StartAction {
    Record(StartStage::Recovering { has_void_files })
}
