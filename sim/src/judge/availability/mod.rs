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

pub(crate) mod effects;
mod figures;
mod limits;
mod outage;
mod sick_member;

use crate::language::{Action, Knobs, Level, Objective, Scenario};
use crate::machine::faults::{Faults, ResolvedAction};
use crate::run::history::Call;
use crate::run::{Violation, is_served};
use effects::{Cue, Effect, Effects};
use keel_core::Instant;
use std::collections::BTreeSet;
use tonic::Code;

/// What a call needs from the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A commit, and room in the store.
    Write,
    /// A commit, which even a full store makes.
    Deletion,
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
            Call::Delete { .. } | Call::Compact { .. } => CallKind::Deletion,
            Call::Put { .. }
            | Call::CompareAndSwap { .. }
            | Call::PutBoth { .. }
            | Call::Grant { .. } => CallKind::Write,
        }
    }
}

/// A client's call. Until it ends, it counts as timed out.
#[derive(Clone, Copy, Debug)]
struct CallRecord {
    kind: CallKind,
    /// Its number in the history, if that has it.
    operation: Option<usize>,
    /// The member to which the client sent it last, if that is known.
    member: Option<usize>,
    /// When it was due.
    begun: Instant,
    ended: Instant,
    code: Code,
}

/// A call that has not ended. One that was due after the run has no record.
#[must_use]
pub(crate) struct OpenCall(Option<usize>);

impl CallRecord {
    fn is_served(&self) -> bool {
        is_served(self.code)
    }
}

/// A time in which the faults do not change. It lasts until the next one begins.
struct FaultPhase {
    from: Instant,
    /// `None` after an action whose effect [`Faults`] cannot describe.
    faults: Option<Faults>,
}

/// Follows one run. Its times count from the scenario's `0s`.
pub(crate) struct Monitor {
    knobs: Knobs,
    objectives: Vec<Objective>,
    faults: Faults,
    phases: Vec<FaultPhase>,
    /// When the first action other than a start has changed the cluster.
    first_fault: Option<Instant>,
    effects: Effects,
    /// The calls that were due during the run.
    calls: Vec<CallRecord>,
    /// How many of them have not ended.
    open_calls: usize,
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
            knobs: scenario.judged_knobs(),
            objectives: scenario.objectives.clone(),
            phases: vec![FaultPhase {
                from: Instant(0),
                faults: (!bootstraps).then(|| faults.clone()),
            }],
            faults,
            first_fault: None,
            effects: Effects::default(),
            calls: Vec::new(),
            open_calls: 0,
            leaders: Vec::new(),
            lost_leases: BTreeSet::new(),
            silent_watches: BTreeSet::new(),
        }
    }

    /// The faults that are in force.
    pub(crate) fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Adds an action to the record of faults. Returns its effect, if that record is all that it changes.
    pub(crate) fn on_action(&mut self, now: Instant, action: &ResolvedAction) -> Effect {
        self.effects.begin_action();
        if let Action::Restart(these) | Action::RestartWith(these, _) = action.action {
            // The faults end up as they were, but the cluster needs its time to recover.
            self.record_faults(
                now,
                &ResolvedAction { action: Action::Stop(these), ..action.clone() },
            );
        }
        self.record_faults(now, action)
    }

    fn record_faults(&mut self, now: Instant, action: &ResolvedAction) -> Effect {
        let former = self.faults.clone();
        let is_described = self.faults.apply(now, action);
        let before = self.phases.last().and_then(|phase| phase.faults.as_ref());
        if before.is_some_and(|before| !is_described || *before != self.faults) {
            let faults = is_described.then(|| self.faults.clone());
            self.phases.push(FaultPhase { from: now, faults });
        }
        let has_changed = former != self.faults;
        if (has_changed || !is_described) && !matches!(action.action, Action::Start(_)) {
            self.first_fault.get_or_insert(now);
        }
        Effect::of_change(has_changed)
    }

    /// A driver has carried out an action of the scenario.
    pub(crate) fn on_effect(&mut self, now: Instant, action: &ResolvedAction, effect: Effect) {
        // Its figures would show nothing of it.
        let is_too_late = now >= self.end() && !self.objectives.is_empty();
        let effect = if is_too_late { Effect::Missed("no call is due after it") } else { effect };
        self.effects.record(now, action, effect);
    }

    /// An event that an action may await has happened to a member.
    pub(crate) fn on_cue(&mut self, cue: Cue, member: usize) {
        self.effects.on_cue(cue, member);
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

    /// A client has calls to make. They are open from now on, since a busy machine may begin one after the run's end.
    pub(crate) fn begin_schedule(&mut self) {
        self.open_calls += 1;
    }

    pub(crate) fn end_schedule(&mut self) {
        self.open_calls -= 1;
    }

    pub(crate) fn begin_call(&mut self, kind: CallKind, due: Instant) -> OpenCall {
        if due >= self.end() {
            return OpenCall(None);
        }
        let (ended, code) = (due.after(self.knobs.timeout), Code::DeadlineExceeded);
        self.calls.push(CallRecord {
            kind,
            operation: None,
            member: None,
            begun: due,
            ended,
            code,
        });
        self.open_calls += 1;
        OpenCall(Some(self.calls.len() - 1))
    }

    /// Tells which operation of the history a call is.
    pub(crate) fn identify_call(&mut self, call: &OpenCall, operation: usize) {
        if let OpenCall(Some(number)) = call {
            self.calls[*number].operation = Some(operation);
        }
    }

    /// Ends a call that was last sent to `member`, with `DeadlineExceeded` if the client has given up.
    pub(crate) fn end_call(
        &mut self,
        call: OpenCall,
        member: Option<usize>,
        now: Instant,
        code: Code,
    ) {
        let OpenCall(Some(number)) = call else { return };
        self.calls[number] = CallRecord { member, ended: now, code, ..self.calls[number] };
        self.open_calls -= 1;
    }

    /// Whether a call of the run has not ended. The faults last until then, or their end would serve it.
    pub(crate) fn has_open_calls(&self) -> bool {
        self.open_calls > 0
    }

    pub(crate) fn on_election(&mut self, now: Instant, leader: usize) {
        if now <= self.end() {
            self.leaders.push((now, leader));
            self.effects.on_cue(Cue::Election, leader);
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

    fn check_objectives(&self) -> Result<(), Violation> {
        if let Some(line) = self.effects.first_miss().filter(|_| !self.objectives.is_empty()) {
            return Err(Violation::new("scenario", line));
        }
        let seen = self.availability(self.end());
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
