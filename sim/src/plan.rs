//! Plans: what happens in a run, as readable text. A plan is a scenario that was written by hand,
//! or one that was drawn from a seed and saved because it failed.
//!
//! ```text
//! # What this scenario tests.
//! members 3
//! seed 17
//! at 2s cut leader from others
//! at 4s heal
//! reach leader-left
//! guards OldVotesCount
//! expect ok
//! ---
//! the events, written by the simulator
//! ```
//!
//! A plan is complete: knobs that it does not name have their defaults, and the seed only
//! determines what the knobs leave open. A seed alone gives a different plan after a change of the
//! simulator.

mod action;
mod knobs;
mod level;

pub use action::{Action, Rights, Target};
pub use knobs::{KnobRef, Knobs};
pub use level::Level;

use crate::coverage::CoveragePoint;
use crate::mutants::{self, Mutant};
use std::fmt;
use std::time::Duration;
use thiserror::Error;

/// A plan of a run.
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

/// The expected result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect {
    /// No invariant is violated.
    Ok,
    /// This invariant is violated: a test of the simulator itself.
    Broken(String),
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
        let (script, happened) = text.split_once("\n---\n").unwrap_or((text, ""));
        let mut plan = Plan::without_actions(Knobs::default());
        for (at, line) in script.lines().enumerate() {
            let unclear = |why| PlanError { line: at + 1, why };
            let line = line.trim();
            if let Some(comment) = line.strip_prefix('#') {
                plan.why.push(comment.trim().to_owned());
            } else if !line.is_empty() {
                plan.parse_line(line).map_err(unclear)?;
            }
        }
        plan.actions.sort_by_key(|(at, _)| *at);
        let whole = plan.knobs.check().and_then(|()| plan.level.check(&plan));
        whole.map_err(|why| PlanError { line: 0, why })?;
        Ok((plan, happened.to_owned()))
    }

    fn parse_line(&mut self, line: &str) -> Result<(), String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["at", at, action @ ..] => {
                self.actions.push((parse_duration(at)?, Action::parse(action)?));
            }
            ["level", name] => self.level = Level::named(name)?,
            ["reach", name] => {
                let place = CoveragePoint::named(name);
                self.reach.push(place.ok_or_else(|| format!("{name:?} is not a coverage point"))?);
            }
            ["guards", name] => self.guards = Some(mutants::named(name)?),
            ["expect", "ok"] => self.expect = Expect::Ok,
            ["expect", "broken", oracle] => self.expect = Expect::Broken((*oracle).to_owned()),
            [knob, value] => self.knobs.set(knob, value)?,
            _ => return Err(format!("{line:?} is not a knob, an action or an expectation")),
        }
        Ok(())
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

/// A duration as plans write it: in the largest unit that gives a whole number.
#[derive(Clone, Copy, Debug)]
pub struct Span(pub Duration);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let micros = self.0.as_micros();
        match micros {
            0 => write!(f, "0s"),
            _ if micros.is_multiple_of(1_000_000) => write!(f, "{}s", micros / 1_000_000),
            _ if micros.is_multiple_of(1000) => write!(f, "{}ms", micros / 1000),
            _ => write!(f, "{micros}us"),
        }
    }
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let no_span = || format!("{text:?} is not a duration such as 3s, 20ms or 150us");
    let unit = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(no_span)?;
    let (number, unit) = text.split_at(unit);
    let number: u64 = number.parse().map_err(|_| no_span())?;
    match unit {
        "s" => Ok(Duration::from_secs(number)),
        "ms" => Ok(Duration::from_millis(number)),
        "us" => Ok(Duration::from_micros(number)),
        _ => Err(no_span()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# Why.\nmembers 5\ndelay 1500us\nat 2s cut leader from others\n\
                        at 2500ms pause n2 3s\nreach log-cut\nguards Canary\nexpect broken durable\n";

    #[test]
    fn a_plan_is_printed_as_it_was_read() {
        let (plan, happened) = Plan::parse(&format!("{TEXT}---\nthis\n")).expect("it is clear");
        assert_eq!(happened, "this\n");
        assert_eq!(plan.knobs.members, 5);
        let (again, _) = Plan::parse(&plan.to_string()).expect("it is clear");
        assert_eq!(again, plan);
        assert!(plan.to_string().contains("at 2500ms pause n2 3s\n"));
    }

    #[test]
    fn what_means_nothing_is_named_by_its_line() {
        for (text, line) in [
            ("members 3\nat 2s dance n1\n", 2),
            ("members three\n", 1),
            ("delay 7\n", 1),
            ("\n\nat x heal\n", 3),
            ("at 1s kill n0\n", 1),
            ("whatever 3\n", 1),
            ("reach nowhere\n", 1),
            ("guards nothing\n", 1),
            ("members 0\n", 0),
            ("level sky\n", 1),
            ("level world\ndrop 5\n", 0),
            ("level world\nat 1s turn drop 5\n", 0),
            ("level world\nat 1s recover\n", 0),
            ("level autopilot\nat 1s resize 4\n", 0),
            ("at 1s set-back n1 5s\n", 0),
            ("at 1s turn members 5\n", 1),
        ] {
            assert_eq!(Plan::parse(text).expect_err(text).line, line, "{text}");
        }
    }
}
