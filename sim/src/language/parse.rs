//! Reads a scenario, and refuses whatever could not happen as it is written.

use super::expectation::MEASURING;
use super::knobs::KnobSyntax;
use super::platform::{Drivers, REAL, check_support};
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
    Level,
    Other,
}

/// A statement with the number of its line.
type Numbered = (usize, Statement);

/// The lines that a scenario of version 0.5.0 or earlier had without saying so.
pub(crate) const RELEASED_DEFAULTS: &[&str] = &["level core", "miniature 1"];

impl Scenario {
    /// Parses a scenario for the level that it names. Without one it runs on whole servers, unless only another
    /// level can do its lines.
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

    /// Parses the part of a file before its events, as if it began with the `implied` lines.
    pub(super) fn parse_script(
        script: &str,
        implied: &[&str],
        platform: Option<Platform>,
    ) -> Result<Scenario, ScenarioError> {
        let lines = || implied.iter().map(|text| (0, *text)).chain((1..).zip(script.lines()));
        let (mut scenario, mut statements) = Scenario::read(lines(), Knobs::default())?;
        if scenario.knobs.is_miniature() {
            (scenario, statements) = Scenario::read(lines(), Knobs::miniature())?;
        }
        let names_level = statements.iter().any(|(_, it)| matches!(it, Statement::Level));
        match platform {
            Some(Platform::Simulator(level)) => scenario.level = level,
            _ if names_level => {}
            Some(_) => scenario.level = Level::World,
            None => scenario.choose_level(&statements),
        }
        let driver =
            platform.unwrap_or(Platform::Simulator(scenario.level)).driver(&scenario.knobs);
        for (line, statement) in statements {
            scenario.check(&statement, driver).map_err(|why| ScenarioError { line, why })?;
        }
        Ok(scenario)
    }

    fn read<'a>(
        lines: impl Iterator<Item = (usize, &'a str)>,
        defaults: Knobs,
    ) -> Result<(Scenario, Vec<Numbered>), ScenarioError> {
        let (mut scenario, mut statements) = (Scenario::without_actions(defaults), Vec::new());
        for (line, text) in lines {
            let statement = scenario.add_line(text).map_err(|why| ScenarioError { line, why })?;
            statements.push((line, statement));
        }
        scenario.actions.sort_by_key(|(at, _)| *at);
        Ok((scenario, statements))
    }

    /// Takes the level that gets furthest through the lines, so that a refusal names the first line that fits none.
    fn choose_level(&mut self, statements: &[Numbered]) {
        let lines_done = |level: &Level| {
            let driver = Platform::Simulator(*level).driver(&self.knobs);
            statements.iter().take_while(|(_, it)| self.check_driver(it, driver).is_ok()).count()
        };
        let level = Level::BY_PREFERENCE.into_iter().rev().max_by_key(lines_done);
        self.level = level.expect("there are levels");
        // That level alone leaves the first start to the scenario, which its author cannot know here.
        let starts =
            |(at, action): &(Duration, _)| at.is_zero() && matches!(action, Action::Start(_));
        if self.level == Level::Autopilot && !self.actions.iter().any(starts) {
            let members = (1..=self.knobs.members as usize).map(Target::Member);
            self.actions.splice(..0, members.map(|it| (Duration::ZERO, Action::Start(it))));
        }
    }

    /// The same scenario without the lines that a platform cannot do.
    #[doc(hidden)]
    #[must_use]
    pub fn restricted_to(mut self, platform: Platform) -> Scenario {
        let driver = platform.driver(&self.knobs);
        let lacking = KNOBS.iter().filter(|knob| knob.drivers & driver == 0);
        lacking.for_each(|knob| knob.reset(&mut self.knobs));
        self.actions.retain(|(_, action)| action.drivers() & driver != 0);
        self.objectives.retain(|_| MEASURING & driver != 0);
        self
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
            ["level", name] => {
                self.level = Level::named(name)?;
                return Ok(Statement::Level);
            }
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

    fn check(&self, statement: &Statement, driver: Drivers) -> Result<(), String> {
        self.check_driver(statement, driver)?;
        match statement {
            Statement::Action(at, action) => self.check_action(*at, action),
            // On real processes, a program may replace the load.
            Statement::Knob(knob)
                if ["clients", "think", "run"].contains(&knob.names[0]) && driver != REAL =>
            {
                self.knobs.check_load()
            }
            Statement::Knob(knob)
                if knob.names[0] == "measure-from" && self.knobs.measure_from >= self.knobs.run =>
            {
                Err(format!(
                    "the run ends at {}, so nothing would be measured",
                    Span(self.knobs.run)
                ))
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
            _ => Ok(()),
        }
    }

    fn check_driver(&self, statement: &Statement, driver: Drivers) -> Result<(), String> {
        match statement {
            Statement::Knob(knob) if knob.is_set(&self.knobs) => {
                check_support(knob.names[0], knob.drivers, driver)
            }
            Statement::Action(_, action) => {
                check_support(&action.to_string(), action.drivers(), driver)
            }
            Statement::Objective(objective) => check_support(objective.name(), MEASURING, driver),
            Statement::Knob(_) | Statement::Level | Statement::Other => Ok(()),
        }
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
            Action::SetPeers(_, peers) | Action::RestoreDisk(_, peers)
                if peers.iter().any(|host| host >= machines) =>
            {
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
