//! Reads a scenario, and refuses whatever could not happen as it is written.

use super::expectation::MEASURING;
use super::knobs::KnobSyntax;
use super::platform::{Drivers, REAL, WORLD, check_support};
use super::repetition::Repetition;
use super::snapshot::SnapshotFile;
use super::value::{Value, unknown};
use super::words::words_after;
use super::{
    Action, Expect, KNOBS, Knobs, Level, Objective, Platform, Scenario, ScenarioFile, Span, Target,
    Tuning,
};
use crate::language::CoveragePoint;
use keel_core::mutant::Mutant;
use std::path::Path;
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
    Repeated(Repetition, Action),
    Snapshot,
    Flags,
    Objective(Objective),
    Level,
    Other,
}

/// A statement with the number of its line.
type Numbered = (usize, Statement);

/// The drivers whose members take a snapshot and flags.
pub(super) const WITH_USERS_FILES: Drivers = WORLD | REAL;

/// The most that the stores of all simulated members may have together, since their disks are in memory.
const SIMULATED_BYTES_MAX: u64 = 1 << 30;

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

    /// Parses the part of a file before its events.
    pub(super) fn parse_script(
        dir: &Path,
        script: &str,
        platform: Option<Platform>,
    ) -> Result<Scenario, ScenarioError> {
        let lines = || (1..).zip(script.lines());
        let (mut scenario, mut statements) = Scenario::read(dir, lines(), Knobs::default())?;
        if scenario.knobs.is_miniature() {
            (scenario, statements) = Scenario::read(dir, lines(), Knobs::miniature())?;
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
        for &(line, ref statement) in &statements {
            scenario.check(statement, driver).map_err(|why| ScenarioError { line, why })?;
        }
        // This reads the whole file, so every other mistake shows first.
        let named = statements.iter().rfind(|(_, it)| matches!(it, Statement::Snapshot));
        if let Some((file, &(line, _))) = scenario.snapshot.as_ref().zip(named) {
            scenario.notes_on_snapshot =
                file.inspect().map_err(|why| ScenarioError { line, why })?;
        }
        Ok(scenario)
    }

    fn read<'a>(
        dir: &Path,
        lines: impl Iterator<Item = (usize, &'a str)>,
        defaults: Knobs,
    ) -> Result<(Scenario, Vec<Numbered>), ScenarioError> {
        let (mut scenario, mut statements) = (Scenario::without_actions(defaults), Vec::new());
        for (line, text) in lines {
            let statement = scenario.add_line(dir, text);
            statements.push((line, statement.map_err(|why| ScenarioError { line, why })?));
        }
        for &(line, ref statement) in &statements {
            scenario.add_actions(statement).map_err(|why| ScenarioError { line, why })?;
        }
        scenario.actions.sort_by_key(|(at, _)| *at);
        Ok((scenario, statements))
    }

    /// The times of a repeated action depend on `run`, which any line may set.
    fn add_actions(&mut self, statement: &Statement) -> Result<(), String> {
        match statement {
            Statement::Action(at, action) => self.actions.push((*at, action.clone())),
            Statement::Repeated(repetition, action) => {
                let times = repetition.times(self.knobs.run)?;
                self.actions.extend(times.map(|at| (at, action.clone())));
            }
            _ => {}
        }
        Ok(())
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
        if WITH_USERS_FILES & driver == 0 {
            (self.snapshot, self.flags, self.notes_on_snapshot) = Default::default();
        }
        self
    }

    /// Whether a line is a valid part of a scenario, and neither blank nor a comment.
    pub(super) fn is_statement(line: &str) -> bool {
        line.trim_start().starts_with(char::is_alphabetic)
            && Scenario::without_actions(Knobs::default()).add_line(Path::new(""), line).is_ok()
    }

    fn add_line(&mut self, dir: &Path, line: &str) -> Result<Statement, String> {
        if let Some(comment) = line.trim().strip_prefix('#') {
            self.why.push(comment.trim().to_owned());
        }
        let code = line.split('#').next().unwrap_or_default().to_lowercase();
        let words = Vec::from_iter(code.split_whitespace());
        let action = |action: &[&str]| parse_action(action, dir, line, words.len() - action.len());
        match words[..] {
            [] => {}
            ["at", at, ref rest @ ..] => {
                return Ok(Statement::Action(Value::parse(at)?, action(rest)?));
            }
            ["every", ref rest @ ..] => {
                let (repetition, rest) = Repetition::parse(rest)?;
                return Ok(Statement::Repeated(repetition, action(rest)?));
            }
            ["snapshot", _, ..] => {
                let path = words_after(1, line)?.join(" ");
                self.snapshot = Some(SnapshotFile::at(&dir.join(path))?);
                return Ok(Statement::Snapshot);
            }
            // Versions up to 0.5.0 saved the knob under this name.
            ["flags", share] if share.starts_with(|first: char| first.is_ascii_digit()) => {
                return self.add_knob("varied-flags", &[share]).map(Statement::Knob);
            }
            ["flags", _, ..] => {
                self.flags = self.flags.then(&Tuning::read_in(dir, &words_after(1, line)?)?);
                return Ok(Statement::Flags);
            }
            ["snapshot"] => return Err(String::from("write `snapshot PATH`")),
            ["flags"] => return Err(String::from("write `flags --name=value`")),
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
            [first, ..] if first.starts_with('-') => {
                return Err(String::from("a line of flags begins with `flags`"));
            }
            // The knob is tried first, because refusing an action takes a search for similar words.
            [name, ref values @ ..] => {
                let advice =
                    |_| format!("an action needs a time: write `at 3s {}`", words.join(" "));
                let knob = self.add_knob(name, values);
                return knob.map(Statement::Knob).map_err(|why| action(&words).map_or(why, advice));
            }
        }
        Ok(Statement::Other)
    }

    fn add_knob(&mut self, name: &str, values: &[&str]) -> Result<&'static KnobSyntax, String> {
        let knob = KnobSyntax::named(name).map_err(|_| {
            let keywords =
                ["at", "every", "expect", "flags", "snapshot", "level", "reach", "guards"];
            unknown("a knob or keyword", name, KNOBS.iter().map(|knob| knob.name).chain(keywords))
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
            Statement::Repeated(repetition, action) => {
                let last = repetition.times(self.knobs.run)?.last();
                self.check_action(last.unwrap_or_default(), action)
            }
            Statement::Flags => self.check_flags(&self.flags),
            Statement::Snapshot => self.check_store(driver),
            Statement::Knob(knob) if knob.name == "store-size" => self.check_store(driver),
            // On real processes, a program may replace the load.
            Statement::Knob(knob)
                if ["clients", "think", "run"].contains(&knob.name) && driver != REAL =>
            {
                self.knobs.check_load()
            }
            Statement::Knob(knob)
                if knob.name == "measure-from" && self.knobs.measure_from >= self.knobs.run =>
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
                check_support(knob.name, knob.drivers, driver)
            }
            Statement::Action(_, action) | Statement::Repeated(_, action) => {
                check_support(&action.to_string(), action.drivers(), driver)
            }
            Statement::Snapshot => check_support("snapshot", WITH_USERS_FILES, driver),
            Statement::Flags => check_support("flags", WITH_USERS_FILES, driver),
            Statement::Objective(objective) => check_support(objective.name(), MEASURING, driver),
            Statement::Knob(_) | Statement::Level | Statement::Other => Ok(()),
        }
    }

    fn check_store(&self, driver: Drivers) -> Result<(), String> {
        let (bytes, machines) = (self.store_bytes(), self.knobs.machines() as u64);
        let most = SIMULATED_BYTES_MAX / machines;
        if self.snapshot.is_some() && self.knobs.store_size > 0 {
            Err(String::from("`snapshot` and `store-size` both give the store: keep one of them"))
        } else if bytes > most && driver != REAL {
            Err(format!(
                "the store has {} MiB, and the simulator holds {} MiB for each of {machines} members: run it with `keel-sim real`",
                bytes.div_ceil(1 << 20),
                most >> 20
            ))
        } else {
            Ok(())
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
            Action::RestartWith(_, flags) => self.check_flags(flags),
            Action::Resize(members) if *members > machines as u64 => {
                Err(format!("`members` and `spare` give only {machines} machines"))
            }
            _ => Ok(()),
        }
    }
}

/// Parses an action from its words in lower case, which follow `before` others in the line.
fn parse_action(words: &[&str], dir: &Path, line: &str, before: usize) -> Result<Action, String> {
    let ["restart", these, "with", _, ..] = words else { return Action::parse(words) };
    let (these, flags) = (Target::parse(these)?, words_after(before + 3, line)?);
    match Tuning::read_in(dir, &flags)? {
        flags if flags.is_empty() => Err(format!(
            "none of these flags passes to the members: write `restart {these}`, or see `keel-sim reference`"
        )),
        flags => Ok(Action::RestartWith(these, flags)),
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
pub(crate) fn mutant_named(name: &str) -> Result<Mutant, String> {
    let named = |mutant: &&Mutant| format!("{mutant:?}").eq_ignore_ascii_case(name);
    let mutant = Mutant::ALL.iter().find(named).copied();
    mutant.ok_or_else(|| format!("unknown mutant {name:?}"))
}
