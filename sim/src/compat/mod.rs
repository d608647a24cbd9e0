//! The released paths, the types of version 0.2.0 that cannot grow, and the functions that take or return those.
//! Each type converts to its successor; the simulator itself uses none of them.

mod action;
mod knobs;
pub(crate) mod mutants;
pub(crate) mod paths;
mod plan;

pub use action::Action;
pub use knobs::{KnobRef, Knobs};
pub use plan::{Plan, PlanError};

use crate::drivers::walk::ProcessRecording;
use crate::drivers::world::Leak;
use crate::judge::invariants::bounds;
use crate::language::RELEASED_DEFAULTS;
use crate::language::{Level, Scenario, ScenarioFile};
use crate::run::{Coverage, Report, Timeline, Violation};
use crate::search::explore::SeedOutcome;
use std::time::Duration;

/// The result of a run. Its successor is [`Report`].
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The violated invariant, if there is one.
    pub violation: Option<Violation>,
    /// The events as readable lines.
    pub event_log: Vec<String>,
    /// A digest of all events: equal runs have equal digests.
    pub trace: u64,
    /// The simulated duration.
    pub simulated_time: Duration,
    /// The number of events.
    pub events: u64,
    /// The coverage points that were reached.
    pub reached_points: Coverage,
}

impl From<Report> for Verdict {
    fn from(report: Report) -> Verdict {
        let Report { violation, event_log, trace, simulated_time, events, reached_points, .. } =
            report;
        Verdict { violation, event_log, trace, simulated_time, events, reached_points }
    }
}

impl From<Verdict> for Report {
    fn from(verdict: Verdict) -> Report {
        let Verdict { violation, event_log, trace, simulated_time, events, reached_points } =
            verdict;
        let availability = Default::default();
        Report { violation, availability, event_log, trace, simulated_time, events, reached_points }
    }
}

/// The result of a scenario.
#[derive(Clone, Debug)]
pub struct ScenarioResult {
    /// The updated file: the plan, and the lines of this run.
    pub text: String,
    /// Why the scenario failed: a different result, a missing coverage point, or different lines.
    pub failure_reason: Option<String>,
    /// The coverage points that the run reached.
    pub reached_points: Coverage,
}

/// Runs a scenario, with the defaults of a [`Plan`].
///
/// # Errors
///
/// If the text is not a valid plan.
pub fn run_scenario(text: &str) -> Result<ScenarioResult, String> {
    let file = ScenarioFile::parse_after(RELEASED_DEFAULTS, text, None)
        .map_err(|error| error.to_string())?;
    let report = file.scenario.run();
    let (text, failure_reason) = (file.rewritten(&report), file.failure(&report));
    Ok(ScenarioResult { text, failure_reason, reached_points: report.reached_points })
}

fn with_verdict<T>((report, other): (Report, T)) -> (Verdict, T) {
    (report.into(), other)
}

/// [`Scenario::run`] for a plan.
#[must_use]
pub fn run(plan: &Plan) -> Verdict {
    Scenario::from(plan).run().into()
}

/// [`Scenario::run_with_timeline`] for a plan.
#[must_use]
pub fn run_filmed(plan: &Plan) -> (Verdict, Timeline) {
    with_verdict(Scenario::from(plan).run_with_timeline())
}

/// Runs a plan on the level `core`.
#[must_use]
pub fn walk(plan: &Plan) -> Verdict {
    crate::drivers::walk::run(&plan.into()).into()
}

/// Runs a plan on the level `core`, and records its timeline.
#[must_use]
pub fn walk_filmed(plan: &Plan) -> (Verdict, Timeline) {
    with_verdict(crate::drivers::walk::run_with_timeline(&plan.into()))
}

/// Runs a plan on the level `core`, and records the inputs of each process of each member.
#[must_use]
pub fn walk_recorded(plan: &Plan) -> (Verdict, Vec<ProcessRecording>) {
    with_verdict(crate::drivers::walk::run_recorded(&plan.into()))
}

/// Runs a plan on whole servers.
#[must_use]
pub fn world(plan: &Plan) -> Verdict {
    crate::drivers::world::run(&plan.into()).into()
}

/// Runs a plan on whole servers, and records its timeline.
#[must_use]
pub fn world_filmed(plan: &Plan) -> (Verdict, Timeline) {
    with_verdict(crate::drivers::world::run_with_timeline(&plan.into()))
}

/// Runs a plan on whole servers twice, and checks that both runs are equal.
#[must_use]
pub fn world_twice(plan: &Plan, leak: Option<Leak>) -> Verdict {
    crate::drivers::world::run_twice(&plan.into(), leak).into()
}

/// [`Scenario::random`], without the knobs and actions that a plan lacks.
#[must_use]
pub fn draw(level: Level, seed: u64) -> Plan {
    let draft = match level {
        // Nothing would be left of primitive steps.
        Level::Autopilot => crate::search::nemesis::autopilot::draw(seed),
        Level::Core | Level::World => Scenario::draft(level, seed),
    };
    Plan::of(Scenario::from(&Plan::of(draft)).vetted())
}

/// [`SeedOutcome::scenario`], without the knobs and actions that a plan lacks.
#[must_use]
pub fn failing_plan(level: Level, outcome: &SeedOutcome) -> Plan {
    Plan::of(outcome.scenario(level))
}

/// The violated invariant, or `panic` for a failed assertion; `None` if the plan passes.
#[must_use]
pub fn failure(plan: &Plan) -> Option<String> {
    crate::search::shrink::violation(&plan.into()).map(|violation| violation.invariant.to_owned())
}

/// [`Scenario::shrink`] for a plan.
///
/// # Errors
///
/// If the plan does not fail.
pub fn shrink(plan: &Plan, mut tried: impl FnMut(&Plan)) -> Result<Plan, &'static str> {
    Scenario::from(plan).shrink(|candidate| tried(&Plan::of(candidate.clone()))).map(Plan::of)
}

/// [`page`](crate::page::picture::page) for a plan.
#[must_use]
pub fn html(plan: &Plan, verdict: &Verdict, timeline: &Timeline) -> String {
    crate::page::picture::page(&plan.into(), &verdict.clone().into(), timeline)
}

/// Checks at the end of a run how many log entries a member has in memory.
///
/// # Errors
///
/// If there are too many.
pub fn log(name: &str, entries: u64, knobs: &Knobs) -> Result<(), Violation> {
    bounds::check_log(name, entries, &knobs.into())
}
