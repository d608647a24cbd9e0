//! Which actions of a run have had no effect.

use super::seconds;
use crate::machine::faults::ResolvedAction;
use crate::machine::membership::MembershipChange;
use keel_core::Instant;

/// What has come of an action when its driver has carried it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Done,
    /// The cluster is as the action says all the same: it was already, or the action has a condition that is not met.
    Needless(&'static str),
    /// It could not be done, for this reason.
    Missed(&'static str),
    /// It takes effect with a later event.
    Awaits(Cue),
}

impl Effect {
    pub(crate) const UNCHANGED: Effect = Effect::Needless("there is nothing to change");

    /// That of an action which sets a state.
    pub(crate) fn of_change(has_changed: bool) -> Effect {
        if has_changed { Effect::Done } else { Effect::UNCHANGED }
    }

    pub(crate) fn done_or(is_done: bool, reason: &'static str) -> Effect {
        if is_done { Effect::Done } else { Effect::Missed(reason) }
    }
}

pub(crate) const NO_LEADER: &str = "there is no leader";
pub(crate) const NO_COPY: &str = "there is no `copy-disk` of this member";
pub(crate) const NO_DATA: &str = "the disk has no such data yet";

/// The event by which an action takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cue {
    LeaderKilled,
    LeaderIsolated,
    Election,
    Change(MembershipChange),
    Compaction,
    Defragmentation,
    Disarming,
    Playbook,
    Update,
    Recovery,
    Revert,
    PowerLoss,
    FlippedBit,
    FlippedChunk,
}

impl Cue {
    fn why_absent(self) -> &'static str {
        match self {
            Cue::LeaderKilled | Cue::LeaderIsolated => "no leader was elected in time",
            Cue::Election => "the member has not become the leader",
            Cue::Revert => "the cluster has not come to rest",
            Cue::PowerLoss => "the disk has not reached that operation",
            Cue::FlippedBit => "no later start has found data to damage",
            Cue::FlippedChunk => "no full chunk was stored",
            Cue::Change(_)
            | Cue::Compaction
            | Cue::Defragmentation
            | Cue::Disarming
            | Cue::Playbook
            | Cue::Update
            | Cue::Recovery => "the cluster has refused it, or has not answered",
        }
    }
}

/// The actions of a run so far.
#[derive(Default)]
pub(super) struct Effects {
    actions: Vec<JudgedAction>,
    /// The newest cue since the last action began.
    last_cue: Option<Cue>,
}

struct JudgedAction {
    at: Instant,
    action: ResolvedAction,
    effect: Effect,
    has_had_cue: bool,
}

impl Effects {
    pub(super) fn begin_action(&mut self) {
        self.last_cue = None;
    }

    pub(super) fn record(&mut self, at: Instant, action: &ResolvedAction, effect: Effect) {
        let effect = match effect {
            _ if action.misses() => Effect::Missed("it names no member"),
            // A member may answer at once, while its driver still carries the action out.
            Effect::Awaits(cue) if self.last_cue == Some(cue) => Effect::Done,
            effect => effect,
        };
        self.actions.push(JudgedAction { at, action: action.clone(), effect, has_had_cue: false });
    }

    /// The cue is that of the last action which awaits it of this member.
    pub(super) fn on_cue(&mut self, cue: Cue, member: usize) {
        let awaits = |it: &&mut JudgedAction| {
            let these = &it.action.these;
            it.effect == Effect::Awaits(cue) && (these.is_empty() || these.contains(&member))
        };
        if let Some(judged) = self.actions.iter_mut().rfind(awaits) {
            judged.has_had_cue = true;
        }
        self.last_cue = Some(cue);
    }

    /// A line for each action without effect.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        self.actions.iter().filter_map(JudgedAction::line)
    }

    /// The line of the first action that has left the cluster otherwise than it says.
    pub(super) fn first_miss(&self) -> Option<String> {
        self.actions
            .iter()
            .filter(|it| !matches!(it.effect, Effect::Needless(_)))
            .find_map(JudgedAction::line)
    }
}

impl JudgedAction {
    fn line(&self) -> Option<String> {
        let why = match self.effect {
            Effect::Needless(why) | Effect::Missed(why) => why,
            Effect::Awaits(cue) if !self.has_had_cue => cue.why_absent(),
            Effect::Awaits(_) | Effect::Done => return None,
        };
        Some(format!("`{}` at {} had no effect: {why}", self.action, seconds(self.at)))
    }
}
