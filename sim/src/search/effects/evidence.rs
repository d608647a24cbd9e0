//! What a run has shown, on any driver, and what it is expected to show.

use crate::language::CoveragePoint;
use crate::machine::member::name;
use crate::run::{Report, Timeline};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

/// The figures, each with the unit that follows its number. Only real processes have the last.
const FIGURES: [(&str, &str); 6] = [
    ("calls", ""),
    ("served", "%"),
    ("gap", "s"),
    ("elections", ""),
    ("leases-lost", ""),
    ("exits", ""),
];

/// What a run has shown.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The violated invariant, a colon, and the details.
    pub violation: Option<String>,
    /// By their names in evidence.
    pub figures: BTreeMap<&'static str, f64>,
    /// What the cluster has done. The scenario's own actions are not among these.
    pub events: Vec<String>,
    /// What the members have logged, each line after its member's name and a colon.
    pub logs: Vec<String>,
    /// The reports of lines without effect.
    pub missed: Vec<String>,
    /// That of a simulated run.
    pub digest: Option<u64>,
}

impl Observation {
    pub(super) fn of_simulation(report: Report, timeline: &Timeline) -> Observation {
        let Report { violation, availability: seen, event_log, trace, reached_points, .. } = report;
        let actions = Vec::from_iter(timeline.actions.iter().map(|(_, it)| format!(" -- {it}")));
        let is_caused = |event: &String| !actions.iter().any(|action| event.ends_with(action));
        let reached = CoveragePoint::ALL.into_iter().filter(|it| reached_points.times(*it) > 0);
        let reached = reached.map(|point| format!("reached {point}"));
        let logs = timeline.log_lines.iter().map(|(_, at, line)| format!("{}: {line}", name(*at)));
        Observation {
            violation: violation.map(|it| it.to_string()),
            figures: BTreeMap::from([
                ("calls", seen.calls as f64),
                ("served", seen.share_served().0 as f64 / 10.0),
                ("gap", seen.longest_gap.as_secs_f64()),
                ("elections", seen.elections as f64),
                ("leases-lost", seen.leases_lost as f64),
            ]),
            events: event_log.into_iter().filter(is_caused).chain(reached).collect(),
            logs: logs.collect(),
            missed: seen.missed_action_lines,
            digest: Some(trace),
        }
    }
}

impl fmt::Display for Observation {
    /// Without the logs, unless they are asked for with `{:#}`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let logs = if f.alternate() { &self.logs[..] } else { &[] };
        for line in logs.iter().chain(&self.events).chain(&self.missed) {
            writeln!(f, "    {line}")?;
        }
        write!(f, "  {}, {:?}", self.violation.as_deref().unwrap_or("ok"), self.figures)
    }
}

/// Signs that must all show. `sim/tests/effects/actions.txt` lists their forms.
#[derive(Clone, Debug)]
pub(super) struct EffectEvidence {
    text: String,
    signs: Vec<Sign>,
}

#[derive(Clone, Debug, PartialEq)]
enum Sign {
    Ok,
    Broken(String),
    Figure(&'static str, Ordering, f64),
    Event(String),
    Log(String),
    Missed(String),
    AnotherRun,
    Absent(Box<Sign>),
}

impl EffectEvidence {
    pub(super) fn parse(text: &str) -> Result<EffectEvidence, String> {
        let signs = text.split("; ").map(Sign::parse).collect::<Result<_, _>>()?;
        Ok(EffectEvidence { text: text.to_owned(), signs })
    }

    /// `usual` is the run that [`Sign::AnotherRun`] compares with.
    pub(super) fn shows(&self, seen: &Observation, usual: &Observation) -> bool {
        self.signs.iter().all(|sign| sign.shows(seen, usual))
    }

    pub(super) fn is_about_the_verdict(&self) -> bool {
        self.signs.iter().any(|sign| matches!(sign, Sign::Ok | Sign::Broken(_)))
    }

    pub(super) fn compares_runs(&self) -> bool {
        self.signs.contains(&Sign::AnotherRun)
    }
}

impl fmt::Display for EffectEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Sign {
    fn parse(text: &str) -> Result<Sign, String> {
        let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
        Ok(match (word, rest) {
            ("ok", "") => Sign::Ok,
            ("another", "run") => Sign::AnotherRun,
            ("broken", _) => Sign::Broken(format!("{rest}:")),
            ("event", _) => Sign::Event(rest.to_owned()),
            ("log", _) => Sign::Log(rest.to_owned()),
            ("missed", _) => Sign::Missed(rest.to_owned()),
            ("no", _) => Sign::Absent(Box::new(Sign::parse(rest)?)),
            _ => Sign::figure(word, rest).ok_or_else(|| format!("{text:?} is no evidence"))?,
        })
    }

    fn figure(name: &str, comparison: &str) -> Option<Sign> {
        let (name, unit) = FIGURES.into_iter().find(|(known, _)| *known == name)?;
        let (order, value) = match comparison.strip_suffix(unit)?.split_once(' ')? {
            ("<", value) => (Ordering::Less, value),
            ("=", value) => (Ordering::Equal, value),
            (">", value) => (Ordering::Greater, value),
            _ => return None,
        };
        Some(Sign::Figure(name, order, value.parse().ok()?))
    }

    fn shows(&self, seen: &Observation, usual: &Observation) -> bool {
        let has = |lines: &[String], pattern| lines.iter().any(|line| contains(line, pattern));
        match self {
            Sign::Ok => seen.violation.is_none(),
            Sign::Broken(start) => seen.violation.as_ref().is_some_and(|it| it.starts_with(start)),
            Sign::Figure(name, order, value) => {
                seen.figures.get(name).is_some_and(|it| it.total_cmp(value) == *order)
            }
            Sign::Event(pattern) => has(&seen.events, pattern),
            Sign::Log(pattern) => has(&seen.logs, pattern),
            Sign::Missed(pattern) => has(&seen.missed, pattern),
            Sign::AnotherRun => (seen.digest, &seen.figures) != (usual.digest, &usual.figures),
            Sign::Absent(sign) => !sign.shows(seen, usual),
        }
    }
}

/// In the pattern, `…` stands for any text.
fn contains(line: &str, pattern: &str) -> bool {
    pattern.split('…').try_fold(line, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}
