//! Availability: what clients saw during the faults, and whether the cluster owed them more.
//!
//! ```text
//!   actions ─► Faults ─► phases ─► limits.rs: is there a healthy majority? ─┐
//!   calls, elections, sessions ─┬─────────────────────────────► outage.rs ◄─┘ the invariant
//!                               └─► figures.rs: Availability ─► the scenario's objectives
//! ```
//!
//! It sees only actions and the results of calls, so it judges simulated members, real ones and
//! etcd alike.

mod figures;
mod limits;
mod outage;
mod sick_member;

use crate::language::{Action, Knobs, Level, Objective, Scenario};
use crate::machine::faults::{Faults, ResolvedAction};
use crate::run::Violation;
use crate::run::history::Call;
use keel_core::Instant;
use std::collections::BTreeSet;
use tonic::Code;

/// What a call needs from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A commit.
    Write,
    /// A quorum's confirmation of its leader.
    Read,
    /// Less than a quorum.
    Other,
}

impl CallKind {
    pub(crate) fn of(call: &Call) -> CallKind {
        match call {
            Call::Get { .. } => CallKind::Read,
            Call::SerializableGet { .. } | Call::Renew { .. } => CallKind::Other,
            _ => CallKind::Write,
        }
    }
}

/// A client's call that has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallRecord {
    pub(crate) kind: CallKind,
    /// The member to which the client sent it last, if that is known.
    pub(crate) member: Option<usize>,
    pub(crate) begun: Instant,
    pub(crate) ended: Instant,
    /// `DeadlineExceeded` if the client gave up.
    pub(crate) code: Code,
}

impl CallRecord {
    /// An error about the request itself, such as "lease not found", is an answer, too.
    fn is_served(&self) -> bool {
        use Code::{FailedPrecondition, InvalidArgument, NotFound, OutOfRange, PermissionDenied};
        matches!(
            self.code,
            Code::Ok
                | NotFound
                | OutOfRange
                | FailedPrecondition
                | InvalidArgument
                | PermissionDenied
        )
    }
}

/// A time in which the faults do not change. It lasts until the next one begins.
struct FaultPhase {
    from: Instant,
    /// `None` after an action whose effect [`Faults`] cannot describe.
    faults: Option<Faults>,
}

/// The later event by which an action takes effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    AnyElection,
    ElectionOf(usize),
    MembershipChange,
}

/// Follows one run. Its times count from the scenario's `0s`.
pub(crate) struct Monitor {
    knobs: Knobs,
    objectives: Vec<Objective>,
    faults: Faults,
    phases: Vec<FaultPhase>,
    /// The actions that have had no effect so far, and what would show one.
    missed: Vec<(String, Option<Effect>)>,
    /// The calls that began during the run.
    calls: Vec<CallRecord>,
    /// The time and the winner of each election.
    leaders: Vec<(Instant, usize)>,
    lost_leases: BTreeSet<usize>,
    silent_watches: BTreeSet<usize>,
}

impl Monitor {
    pub(crate) fn new(scenario: &Scenario) -> Monitor {
        // There, actions start the machines, and no service is owed before all have joined.
        let bootstraps = scenario.level == Level::Autopilot;
        let machines = scenario.knobs.machines();
        let faults = if bootstraps { Faults::all_down(machines) } else { Faults::none(machines) };
        Monitor {
            knobs: scenario.knobs.clone(),
            objectives: scenario.objectives.clone(),
            phases: vec![FaultPhase {
                from: Instant(0),
                faults: (!bootstraps).then(|| faults.clone()),
            }],
            faults,
            missed: Vec::new(),
            calls: Vec::new(),
            leaders: Vec::new(),
            lost_leases: BTreeSet::new(),
            silent_watches: BTreeSet::new(),
        }
    }

    /// The faults that are in force.
    pub(crate) fn faults(&self) -> &Faults {
        &self.faults
    }

    pub(crate) fn on_action(&mut self, now: Instant, action: &ResolvedAction) {
        let effect = self.awaited_effect(action).filter(|_| !action.misses());
        let is_at_the_end = self.knobs.run <= now.since(Instant(0));
        if action.misses() || effect.is_some() || is_at_the_end {
            self.missed.push((format!("`{}` at {}", action.action, seconds(now)), effect));
        }
        let is_described = self.faults.apply(now, action);
        let before = self.phases.last().and_then(|phase| phase.faults.as_ref());
        if before.is_some_and(|before| !is_described || *before != self.faults) {
            let faults = is_described.then(|| self.faults.clone());
            self.phases.push(FaultPhase { from: now, faults });
        }
    }

    /// The scenario's first members are the voters, and nothing is left of the actions that [`Faults`] cannot
    /// describe. So service is owed from now on.
    pub(crate) fn on_steady_state(&mut self, now: Instant) {
        if now < self.end() && self.phases.last().is_some_and(|phase| phase.faults.is_none()) {
            self.phases.push(FaultPhase { from: now, faults: Some(self.faults.clone()) });
        }
    }

    /// The run has ended, and with it the faults.
    pub(crate) fn end_faults(&mut self) {
        self.faults.clear();
    }

    pub(crate) fn on_call(&mut self, call: CallRecord) {
        if call.begun < self.end() {
            self.calls.push(call);
        }
    }

    pub(crate) fn on_election(&mut self, now: Instant, leader: usize) {
        if now <= self.end() {
            self.leaders.push((now, leader));
            let shown = [Some(Effect::AnyElection), Some(Effect::ElectionOf(leader))];
            self.missed.retain(|(_, effect)| !shown.contains(effect));
        }
    }

    /// The cluster has accepted a change of its members that an action asked for.
    pub(crate) fn on_membership_change(&mut self) {
        let is_change = |(_, effect): &(_, _)| *effect == Some(Effect::MembershipChange);
        if let Some(at) = self.missed.iter().rposition(is_change) {
            self.missed.remove(at);
        }
    }

    fn awaited_effect(&self, resolved: &ResolvedAction) -> Option<Effect> {
        let leader = self.leaders.last().map(|(_, leader)| leader);
        match resolved.action {
            Action::KillNextLeader(_) | Action::IsolateNextLeader(_) => Some(Effect::AnyElection),
            Action::MoveLeader(_) => resolved
                .these
                .first()
                .filter(|to| Some(*to) != leader)
                .copied()
                .map(Effect::ElectionOf),
            Action::Add(_) | Action::AddLearner(_) | Action::Promote(_) | Action::Remove(_) => {
                Some(Effect::MembershipChange)
            }
            _ => None,
        }
    }

    /// A session has lost the lease that it tried to keep alive.
    pub(crate) fn on_lease_lost(&mut self, session: usize) {
        self.lost_leases.insert(session);
    }

    /// A session's watch has fallen silent.
    pub(crate) fn on_silent_watch(&mut self, session: usize) {
        self.silent_watches.insert(session);
    }

    /// Checks that the scenario's objectives are met, and that a healthy majority has served.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        self.check_objectives()?;
        self.check_outages()
    }

    pub(crate) fn check_objectives(&self) -> Result<(), Violation> {
        if let Some((action, _)) = self.missed.first().filter(|_| !self.objectives.is_empty()) {
            return Err(Violation::new("scenario", format!("{action} had no effect")));
        }
        let seen = self.availability();
        match self.objectives.iter().find(|objective| !objective.is_met(&seen)) {
            Some(missed) => Err(Violation::new(missed.name(), format!("expected {missed}"))),
            None => Ok(()),
        }
    }

    fn end(&self) -> Instant {
        Instant(0).after(self.knobs.run)
    }
}

fn seconds(at: Instant) -> String {
    format!("{:.1}s", at.since(Instant(0)).as_secs_f64())
}

#[cfg(test)]
mod tests;
