//! Whether a run has ended as its scenario expects.

use crate::language::{Expect, Level, Objective, ScenarioFile};
use crate::run::{Availability, Report, Violation};

impl ScenarioFile {
    /// Why a simulated run fails: another result, a missing coverage point, or other events.
    #[must_use]
    pub fn failure(&self, report: &Report) -> Option<String> {
        if let Some(why) = self.scenario.expect.failure(report.violation.as_ref()) {
            return Some(why);
        }
        let mut points = self.scenario.reach.iter();
        if let Some(missed) = points.find(|point| report.reached_points.times(**point) == 0) {
            return Some(format!("{missed} is not reached"));
        }
        let expected = self.events.as_ref().filter(|_| self.compares_events)?;
        let happened = self.events_of(report)?;
        (*expected != happened).then(|| difference(expected, &happened))
    }

    /// The file's text with the events of this run.
    #[must_use]
    pub fn rewritten(&self, report: &Report) -> String {
        match self.events_of(report) {
            Some(events) => format!("{}\n---\n{events}", self.script),
            None => format!("{}\n", self.script),
        }
    }

    fn events_of(&self, report: &Report) -> Option<String> {
        (self.scenario.level == Level::Core).then(|| report.event_log.join("\n") + "\n")
    }
}

/// The first line that differs.
fn difference(expected: &str, happened: &str) -> String {
    let mut lines = expected.lines();
    for (at, line) in happened.lines().enumerate() {
        let other = lines.next();
        if other != Some(line) {
            let other = other.unwrap_or("nothing");
            return format!("line {} after the dashes: {line:?}, expected {other:?}", at + 1);
        }
    }
    format!("{:?} is expected, but the run has ended", lines.next().unwrap_or_default())
}

impl Report {
    /// The same report, with a violation if another run of its scenario has differed in any event or byte.
    pub(crate) fn compared_with(self, other: &Report) -> Report {
        if (self.trace, self.events) == (other.trace, other.events) {
            return self;
        }
        let mut lines = self.event_log.iter().zip(&other.event_log);
        let what = match lines.find(|(one, other)| one != other) {
            Some((one, other)) => format!("first {one:?}, then {other:?}"),
            None => String::from("the events are equal, but the transferred bytes differ"),
        };
        Report { violation: Some(Violation::new("determinism", what)), ..self }
    }
}

impl Expect {
    /// Why a run with this result fails, if it does.
    #[must_use]
    pub fn failure(&self, violation: Option<&Violation>) -> Option<String> {
        match (self, violation) {
            (Expect::Ok, violation) => violation.map(ToString::to_string),
            (Expect::Broken(invariant), Some(seen)) if seen.invariant == invariant => None,
            (Expect::Broken(invariant), other) => {
                let other = other.map_or(String::from("none"), ToString::to_string);
                Some(format!("expected a violation of {invariant}, but got {other}"))
            }
        }
    }
}

impl Objective {
    pub(crate) fn is_met(self, seen: &Availability) -> bool {
        match self {
            Objective::Gap(most) => seen.longest_gap <= most,
            Objective::Served(least) => seen.share_served() >= least,
            Objective::Elections(most) => seen.elections <= most,
            Objective::LeasesLost(most) => seen.leases_lost <= most,
            Objective::SilentWatches(most) => seen.silent_watches <= most,
        }
    }
}
