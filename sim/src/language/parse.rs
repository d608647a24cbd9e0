//! Reads a scenario, and refuses whatever could not happen as it is written.

use super::knobs::KnobSyntax;
use super::value::{Value, unknown};
use super::{
    Action, Expect, KNOBS, Knobs, Level, Objective, Platform, Scenario, ScenarioFile, Span, Target,
};
use crate::language::CoveragePoint;
use keel_core::mutant::Mutation;
use std::time::Duration;
use thiserror::Error;

/// A line of a scenario that is not valid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("line {line}: {why}")]
#[non_exhaustive]
pub struct ScenarioError {
    /// The line, counted from one.
    pub line: usize,
    /// The reason, and what would be valid.
    pub why: String,
}

/// A line that can be checked only when the level and all knobs are known.
enum Statement {
    Knob(&'static KnobSyntax),
    Action(Duration, Action),
    Objective(Objective),
    Other,
}

impl Scenario {
    /// Parses a scenario for the level that it names.
    ///
    /// # Errors
    ///
    /// Names a line that is not valid.
    pub fn parse(text: &str) -> Result<Scenario, ScenarioError> {
        ScenarioFile::parse(text, None).map(|file| file.scenario)
    }

    /// Parses a scenario for a platform, whichever level it names.
    ///
    /// # Errors
    ///
    /// Names a line that is not valid, or that the platform does not support.
    pub fn parse_for(text: &str, platform: Platform) -> Result<Scenario, ScenarioError> {
        ScenarioFile::parse(text, Some(platform)).map(|file| file.scenario)
    }

    pub(super) fn parse_script(
        script: &str,
        platform: Option<Platform>,
    ) -> Result<Scenario, ScenarioError> {
        let mut scenario = Scenario::without_actions(Knobs::default());
        let mut statements = Vec::new();
        for (line, text) in (1..).zip(script.lines()) {
            let statement = scenario.add_line(text).map_err(|why| ScenarioError { line, why })?;
            statements.push((line, statement));
        }
        if let Some(Platform::Simulator(level)) = platform {
            scenario.level = level;
        }
        let platform = platform.unwrap_or(Platform::Simulator(scenario.level));
        scenario.actions.sort_by_key(|(at, _)| *at);
        for (line, statement) in statements {
            scenario.check(&statement, platform).map_err(|why| ScenarioError { line, why })?;
        }
        Ok(scenario)
    }

    /// Whether a line is a valid part of a scenario, and neither blank nor a comment.
    pub(super) fn is_statement(line: &str) -> bool {
        line.trim_start().starts_with(char::is_alphabetic)
            && Scenario::without_actions(Knobs::default()).add_line(line).is_ok()
    }

    fn add_line(&mut self, line: &str) -> Result<Statement, String> {
        if let Some(comment) = line.trim().strip_prefix('#') {
            self.why.push(comment.trim().to_owned());
        }
        let code = line.split('#').next().unwrap_or_default().to_lowercase();
        match code.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            ["at", at, ref action @ ..] => {
                let (at, action) = (Value::parse(at)?, Action::parse(action)?);
                self.actions.push((at, action.clone()));
                return Ok(Statement::Action(at, action));
            }
            ["level", name] => self.level = Level::named(name)?,
            ["reach", name] => self.reach.push(coverage_point(name)?),
            ["guards", name] => self.guards = Some(mutant_named(name)?),
            ["expect", "ok"] => self.expect = Expect::Ok,
            ["expect", "broken", invariant] => self.expect = Expect::Broken(invariant.to_owned()),
            ["expect", ref words @ ..] => {
                let objective = Objective::parse(words)?;
                self.objectives.push(objective);
                return Ok(Statement::Objective(objective));
            }
            ["at"] => return Err(String::from("write `at DURATION ACTION`")),
            [word @ ("level" | "reach" | "guards"), ..] => {
                return Err(format!("write `{word} NAME`"));
            }
            ref words if Action::parse(words).is_ok() => {
                return Err(format!("an action needs a time: write `at 3s {}`", words.join(" ")));
            }
            [name, ref values @ ..] => return self.add_knob(name, values).map(Statement::Knob),
        }
        Ok(Statement::Other)
    }

    fn add_knob(&mut self, name: &str, values: &[&str]) -> Result<&'static KnobSyntax, String> {
        let knob = KnobSyntax::named(name).map_err(|_| {
            let keywords = ["at", "expect", "level", "reach", "guards"];
            unknown(
                "a knob or keyword",
                name,
                KNOBS.iter().map(|knob| knob.names[0]).chain(keywords),
            )
        })?;
        let [value] = values else {
            return Err(format!("a knob has one value, as in `{name} {}`", knob.default_value()));
        };
        (knob.set)(&mut self.knobs, value).map(|()| knob)
    }

    fn check(&self, statement: &Statement, platform: Platform) -> Result<(), String> {
        match statement {
            Statement::Knob(knob) if knob.names[0] == "think" && self.stops_time(platform) => Err(
                String::from("no time would pass between calls: set `think` or `delay` above 0s"),
            ),
            Statement::Knob(knob)
                if self.knobs.primitive > 0 && ["archive", "auth"].contains(&knob.names[0]) =>
            {
                Err(format!("`{}` is not supported with `primitive 1`", knob.names[0]))
            }
            Statement::Knob(knob) if !knob.is_default(&self.knobs) => {
                platform.check(knob.names[0], knob.platforms)
            }
            Statement::Action(at, action) => {
                platform.check(&action.to_string(), action.platforms())?;
                action.check_operator(self.knobs.primitive > 0)?;
                self.check_action(*at, action)
            }
            Statement::Objective(objective) if self.knobs.primitive > 0 => {
                Err(format!("`{}` is not measured with `primitive 1`", objective.name()))
            }
            Statement::Objective(objective)
                if objective.needs_sessions() && self.knobs.sessions == 0 =>
            {
                Err(format!(
                    "`{}` counts sessions: add a line such as `sessions 6`",
                    objective.name()
                ))
            }
            Statement::Objective(Objective::Gap(_))
                if self.knobs.clients == 0 || self.knobs.reads >= 1000 =>
            {
                Err(String::from("`gap` needs `clients` that write"))
            }
            Statement::Knob(_) | Statement::Objective(_) | Statement::Other => Ok(()),
        }
    }

    /// Whether clients could make any number of calls at one instant.
    fn stops_time(&self, platform: Platform) -> bool {
        let Knobs { clients, think, delay, sync, reads, .. } = self.knobs;
        let are_calls_instant = delay.is_zero() && (sync.is_zero() || reads >= 1000);
        platform == Platform::Simulator(Level::Core)
            && clients > 0
            && think.is_zero()
            && are_calls_instant
    }

    fn check_action(&self, at: Duration, action: &Action) -> Result<(), String> {
        let (machines, end) = (self.knobs.machines(), self.knobs.run);
        if at > end {
            let last = self.actions.last().map_or(at, |(last, _)| *last);
            let enough = Span(Duration::from_secs(last.as_secs() + 10));
            return Err(format!(
                "the run ends at {}, before this action: set `run {enough}`",
                Span(end)
            ));
        }
        let is_missing = |target: &Target| matches!(target, Target::Member(it) if *it > machines);
        if let Some(missing) = action.targets().find(is_missing) {
            return Err(format!(
                "there is no {missing}: `members` and `spare` give n1 to n{machines}"
            ));
        }
        match action {
            Action::SetPeers(_, peers) if peers.iter().any(|host| host >= machines) => {
                Err(format!("`members` and `spare` give only {machines} machines"))
            }
            Action::Resize(members) if *members > machines as u64 => {
                Err(format!("`members` and `spare` give only {machines} machines"))
            }
            _ => Ok(()),
        }
    }
}

fn coverage_point(name: &str) -> Result<CoveragePoint, String> {
    CoveragePoint::named(name).ok_or_else(|| {
        let names = CoveragePoint::ALL.map(|point| point.to_string());
        unknown("a coverage point", name, names.iter().map(String::as_str))
    })
}

/// The mutant of this name.
///
/// # Errors
///
/// If there is none.
pub fn mutant_named(name: &str) -> Result<Mutation, String> {
    let named = |mutant: &&Mutation| format!("{mutant:?}").eq_ignore_ascii_case(name);
    let mutant = Mutation::ALL.iter().find(named).copied();
    mutant.ok_or_else(|| format!("unknown mutant {name:?}"))
}
