//! The decisions. Each one plans the actions up to the next question; a failure drops the rest of the plan.
//!
//! [`StartContext`] has what lasts for a whole start. What a phase has learned lies in its own type, and ends with it.

mod directory;
mod opening;
mod repairing;
mod vacant;
mod vetting;

use super::StartAction::{self, Announce, Ask, Inspect, Install, Read, Record, Wait, Warn};
use super::deference::Deference;
use super::{
    InitialFlags, RestorePolicy, StartEvent, StartPhase, StartRefusal, StartStage, TRANSITIONS,
    draw_id,
};
use crate::autopilot::{Signs, Survey, may_restore_copy};
use crate::rng::Rng;
use crate::storage::wal::LogOwner;
use crate::types::{NodeId, Term};
use alloc::collections::VecDeque;
use alloc::string::ToString;
use directory::Directory;
use opening::Probing;
use repairing::Repairing;
use vacant::Vacant;
use vetting::Vetting;

/// How all new files are installed.
const INSTALLATION: [StartAction; 4] = [Install, Record(StartStage::Settled), Announce(None), Read];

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
    start: StartContext,
    phase: Phase,
}

/// What all phases share.
#[derive(Clone, Debug)]
struct StartContext {
    flags: StartFlags,
    random: Rng,
    plan: VecDeque<StartAction>,
    directory: Directory,
    requests: OperatorRequests,
    /// Those of the last survey.
    signs: Signs,
    deference: Deference,
}

/// What an operator has asked of a member that waits. The next survey decides.
#[derive(Clone, Copy, Debug, Default)]
struct OperatorRequests {
    recovery: bool,
    move_here: bool,
    /// The number of a quarantined copy.
    copy: Option<u32>,
}

/// A [`StartPhase`], with what it has learned.
#[derive(Clone, Debug)]
enum Phase {
    Opening,
    Resuming,
    Probing(Probing),
    Repairing(Repairing),
    Vetting(Vetting),
    Vacant(Vacant),
    Recovering,
    Ending,
}

impl StartMachine {
    /// The ids of members and clusters are drawn from the seed.
    #[must_use]
    pub fn new(flags: StartFlags, seed: u64) -> StartMachine {
        let (directory, requests, signs, deference) = Default::default();
        let (random, plan) = (Rng::new(seed), [Inspect].into());
        let start = StartContext { flags, random, plan, directory, requests, signs, deference };
        StartMachine { start, phase: Phase::Opening }
    }

    /// An operator wants a new cluster of a quarantined copy.
    pub fn request_copy(&mut self, number: u32) {
        self.start.requests.copy = Some(number);
    }

    /// An operator wants a new cluster of the files with which this member waits.
    pub fn request_recovery(&mut self) {
        self.start.requests.recovery = true;
    }

    /// An operator says that this member has moved here, and is no copy.
    pub fn confirm_move(&mut self) {
        self.start.requests.move_here = true;
    }

    /// The owner of the damaged files, if the cluster that repairs them continues their history.
    #[must_use]
    pub fn known_owner(&self) -> Option<LogOwner> {
        match &self.phase {
            Phase::Repairing(it) => it.history.known_owner(),
            Phase::Vacant(it) => it.history.known_owner(),
            _ => None,
        }
    }

    /// Takes the result of the last action. Returns the next one, until that is to run or to refuse.
    pub fn step(&mut self, event: StartEvent) -> (StartPhase, StartAction) {
        if !matches!(event, StartEvent::Done) {
            self.start.plan.clear();
        }
        let phase = core::mem::replace(&mut self.phase, Phase::Ending);
        self.phase = phase.decide(&mut self.start, event);
        let action =
            self.start.plan.pop_front().expect("each plan ends with a question or a verdict");
        let phase = self.phase.name();
        let lists = |(of, names): &(_, &[_])| *of == phase && names.contains(&action.name());
        debug_assert!(matches!(action, Warn(..)) || TRANSITIONS.iter().any(lists), "{action:?}");
        self.start.directory.track(&action);
        (phase, action)
    }
}

impl Phase {
    fn decide(self, start: &mut StartContext, event: StartEvent) -> Phase {
        match (self, event) {
            (phase, StartEvent::Done) => phase,
            (_, StartEvent::Inspected { stage, contents, now }) => start.open(stage, contents, now),
            (Phase::Probing(it), StartEvent::Intact(_)) => start.run(it.voted_until),
            (_, StartEvent::Intact(member)) => start.on_intact(member),
            (_, StartEvent::NeedsImport) => start.import(),
            (_, StartEvent::Damaged(damage)) => start.on_damage(damage),
            (Phase::Probing(it), StartEvent::Reports(peers)) => it.on_reports(start, &peers),
            (Phase::Probing(it), StartEvent::Enrolled(id, entry)) => {
                it.on_entry(start, id, entry.as_ref())
            }
            (Phase::Repairing(it), StartEvent::Reports(peers)) => it.on_reports(start, &peers),
            (Phase::Vacant(it), StartEvent::Reports(peers)) => it.on_reports(start, &peers),
            (Phase::Vacant(it), StartEvent::Archive(listing)) => it.bootstrap(start, listing),
            (Phase::Vacant(it), StartEvent::Failed(why)) => it.retry_later(start, &why),
            (phase, StartEvent::Surveyed { survey, has_listened, elections, signs }) => {
                let needs_peers = !matches!(&phase, Phase::Vetting(it) if it.member.is_sole_voter);
                start.observe(&survey, elections, signs, needs_peers);
                match phase {
                    Phase::Vetting(it) => it.on_survey(start, &survey, has_listened),
                    Phase::Repairing(it) => it.on_survey(start, &survey),
                    Phase::Vacant(it) => it.on_survey(start, &survey, has_listened),
                    phase => panic!("{phase:?} makes no survey"),
                }
            }
            (phase, event) => panic!("{phase:?} has not asked for {event:?}"),
        }
    }

    fn name(&self) -> StartPhase {
        match self {
            Phase::Opening => StartPhase::Opening,
            Phase::Resuming => StartPhase::Resuming,
            Phase::Probing(_) => StartPhase::Probing,
            Phase::Repairing(_) => StartPhase::Repairing,
            Phase::Vetting(_) => StartPhase::Vetting,
            Phase::Vacant(_) => StartPhase::Vacant,
            Phase::Recovering => StartPhase::Recovering,
            Phase::Ending => StartPhase::Ending,
        }
    }
}

impl StartContext {
    fn observe(&mut self, survey: &Survey, elections: u64, signs: Signs, needs_peers: bool) {
        let earlier = core::mem::replace(&mut self.signs, signs);
        // Only an answer ends a contest. A member that needs peers loses nothing by waiting for one.
        if survey.reports.len() == 1 && needs_peers {
            self.signs.contests = earlier.contests;
        }
        self.deference.observe(survey, elections);
        if self.requests.copy.take_if(|_| !may_restore_copy(survey)).is_some() {
            self.plan.push_back(Warn("not restoring the copy: the other members are back", None));
        }
    }

    fn run(&mut self, voted_until: Term) -> Phase {
        if self.directory.stage != StartStage::Settled {
            self.plan.push_back(Record(StartStage::Settled));
        }
        self.enter(Phase::Ending, [StartAction::Run(voted_until)])
    }

    fn refuse(&mut self, refusal: StartRefusal) -> Phase {
        self.enter(Phase::Ending, [StartAction::Refuse(refusal)])
    }

    fn wait(&mut self, phase: Phase, reason: impl ToString) -> Phase {
        self.enter(phase, [Wait(reason.to_string()), Ask])
    }

    fn warn(&mut self, text: &'static str, field: &'static str, value: &str) {
        self.plan.push_back(Warn(text, Some((field, value.into()))));
    }

    fn enter(&mut self, phase: Phase, actions: impl IntoIterator<Item = StartAction>) -> Phase {
        self.plan.extend(actions);
        phase
    }

    /// Has peers count the member as silent while it stays out of another machine's way.
    fn claim(&self) -> StartAction {
        StartAction::Withdraw(self.deference.reason().is_some())
    }

    fn draw_id(&mut self) -> NodeId {
        draw_id(&mut self.random)
    }

    fn draw_cluster_id(&mut self) -> u64 {
        self.random.next_u64().max(1)
    }
}
