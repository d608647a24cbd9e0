//! The scenarios of version 0.2.0.

use super::{Action, Knobs};
use crate::language::RELEASED_DEFAULTS;
use crate::language::{self, CoveragePoint, Expect, Level, Scenario, ScenarioFile, Span};
use keel_core::mutant::Mutant;
use std::fmt;
use std::time::Duration;
use thiserror::Error;

/// A plan of a run, which is always a miniature, and may lose writes with the autopilot. Its successor is [`Scenario`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The purpose: the comment lines at the top, without the `#`.
    pub why: Vec<String>,
    /// The level: raft cores, or whole servers.
    pub level: Level,
    /// The parameters of the simulation.
    pub knobs: Knobs,
    /// The actions and their times.
    pub actions: Vec<(Duration, Action)>,
    /// Coverage points that the run must reach. Otherwise it does not test what it was written for.
    pub reach: Vec<CoveragePoint>,
    /// The mutant that changes the run's result. It keeps a scenario for an old bug effective.
    pub guards: Option<Mutant>,
    /// The expected result.
    pub expect: Expect,
}

/// A syntax error in a plan.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("line {line}: {why}")]
pub struct PlanError {
    /// The line, counted from one; zero for the whole plan.
    pub line: usize,
    /// The reason.
    pub why: String,
}

impl Plan {
    /// A plan without actions.
    #[must_use]
    pub fn without_actions(knobs: Knobs) -> Plan {
        let (why, actions, reach) = (Vec::new(), Vec::new(), Vec::new());
        let (level, guards, expect) = (Level::Core, None, Expect::Ok);
        Plan { why, level, knobs, actions, reach, guards, expect }
    }

    /// Parses a plan. Also returns the text after the line of dashes.
    ///
    /// # Errors
    ///
    /// Names the first line that is not valid.
    pub fn parse(text: &str) -> Result<(Plan, String), PlanError> {
        let ScenarioFile { scenario, events, .. } =
            ScenarioFile::parse_after(RELEASED_DEFAULTS, text, None)
                .map_err(|error| PlanError { line: error.line, why: error.why })?;
        let why = String::from("a `Plan` cannot hold this text: use `Scenario::parse`");
        let plan = Plan::exactly(&scenario).ok_or(PlanError { line: 0, why })?;
        Ok((plan, events.unwrap_or_default()))
    }

    /// The plan that equals a scenario, if there is one.
    pub(super) fn exactly(scenario: &Scenario) -> Option<Plan> {
        let plan = Plan::of(scenario.clone());
        let mut same = Scenario::from(&plan);
        same.knobs.may_lose_writes = scenario.knobs.may_lose_writes;
        (same == *scenario).then_some(plan)
    }

    /// As much of a scenario as a plan can hold.
    pub(super) fn of(scenario: Scenario) -> Plan {
        let Scenario { why, level, knobs, actions, reach, guards, expect, .. } = scenario;
        let actions =
            actions.into_iter().filter_map(|(at, it)| Some((at, Action::of(it)?))).collect();
        let guards = guards.and_then(super::mutants::released);
        Plan { why, level, knobs: Knobs::of(&knobs), actions, reach, guards, expect }
    }
}

impl From<&Plan> for Scenario {
    fn from(plan: &Plan) -> Scenario {
        let Plan { why, level, knobs, actions, reach, guards, expect } = plan.clone();
        let actions = actions.into_iter().map(|(at, action)| (at, action.into())).collect();
        let may_lose_writes = u64::from(level == Level::Autopilot);
        let empty =
            Scenario::without_actions(language::Knobs { may_lose_writes, ..(&knobs).into() });
        Scenario { why, level, actions, reach, guards: guards.map(Into::into), expect, ..empty }
    }
}

impl fmt::Display for Level {
    /// Prints the line of a plan, whose level is `core` without one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::Core => Ok(()),
            Level::World => writeln!(f, "level world"),
            Level::Autopilot => writeln!(f, "level autopilot"),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.why {
            writeln!(f, "# {line}")?;
        }
        write!(f, "{}{}", self.level, self.knobs)?;
        for (at, action) in &self.actions {
            writeln!(f, "at {} {action}", Span(*at))?;
        }
        for place in &self.reach {
            writeln!(f, "reach {place}")?;
        }
        if let Some(mutant) = self.guards {
            writeln!(f, "guards {mutant:?}")?;
        }
        match &self.expect {
            Expect::Ok => writeln!(f, "expect ok"),
            Expect::Broken(oracle) => writeln!(f, "expect broken {oracle}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_keeps_its_released_spelling_and_drops_nothing_silently() {
        let text = "# Why.\nmembers 5\npatience 8s\ndrop 5\nat 2s mute leader to others\n\
                at 2500ms trip n2 3\nreach log-cut\nguards Canary\nexpect broken durable\n";
        let (plan, events) = Plan::parse(&format!("{text}---\nthis\n")).expect("it is valid");
        assert_eq!((plan.to_string().as_str(), events.as_str()), (text, "this\n"));
        assert_eq!(Ok(Scenario::from(&plan)), Scenario::parse(&format!("miniature 1\n{text}")));
        for newer in ["at 1s hang-disk n1", "value-size 9", "expect gap <= 1s"] {
            assert!(Plan::parse(newer).is_err(), "{newer}");
        }
    }
}
