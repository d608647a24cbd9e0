//! What a scenario expects of its run.

use super::platform::{Drivers, LEVELS, REAL};
use super::value::{Share, Span, Value};
use std::fmt;
use std::time::Duration;

/// The expected result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect {
    /// No invariant is violated.
    Ok,
    /// This invariant is violated: a test of the simulator itself.
    Broken(String),
}

/// A bound on one figure of [`Availability`](crate::Availability).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Objective {
    /// The longest gap is at most this.
    Gap(Duration),
    /// At least this share of the calls is served.
    Served(Share),
    /// There are at most this many elections.
    Elections(u64),
    /// At most this many sessions lose their lease.
    LeasesLost(u64),
    /// The watches of at most this many sessions fall silent.
    SilentWatches(u64),
}

/// The drivers that measure figures. turmoil never resends a lost packet, so its figures would be worse than any
/// network's.
pub(super) const MEASURING: Drivers = LEVELS | REAL;

/// The forms of an `expect` line, with their meaning.
pub(super) const EXPECTATIONS: [(&str, &str); 7] = [
    ("ok", "No invariant is violated. This is the default."),
    ("broken INVARIANT", "This invariant is violated."),
    (
        "gap <= DURATION",
        "Writes that need room never wait longer without any of them being acknowledged.",
    ),
    (
        "served >= PERCENT",
        "At least this share of the calls that were due is answered within `timeout`.",
    ),
    ("elections <= NUMBER", "At most this many leaders are elected after the first."),
    ("leases-lost <= NUMBER", "At most this many `sessions` lose their lease."),
    ("silent-watches <= NUMBER", "The watches of at most this many `sessions` fall silent."),
];

impl Objective {
    pub(super) fn parse(words: &[&str]) -> Result<Objective, String> {
        let text = words.concat();
        match (text.split_once("<="), text.split_once(">=")) {
            (Some(("gap", most)), _) => Value::parse(most).map(Objective::Gap),
            (_, Some(("served", least))) => Value::parse(least).map(Objective::Served),
            (Some(("elections", most)), _) => Value::parse(most).map(Objective::Elections),
            (Some(("leases-lost", most)), _) => Value::parse(most).map(Objective::LeasesLost),
            (Some(("silent-watches", most)), _) => Value::parse(most).map(Objective::SilentWatches),
            _ => {
                let forms = EXPECTATIONS.map(|(form, _)| format!("`expect {form}`"));
                Err(format!("write one of {}", forms.join(", ")))
            }
        }
    }

    /// The name under which a miss is reported.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Objective::Gap(_) => "gap",
            Objective::Served(_) => "served",
            Objective::Elections(_) => "elections",
            Objective::LeasesLost(_) => "leases-lost",
            Objective::SilentWatches(_) => "silent-watches",
        }
    }

    pub(super) fn needs_sessions(self) -> bool {
        matches!(self, Objective::LeasesLost(_) | Objective::SilentWatches(_))
    }
}

impl fmt::Display for Objective {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.name();
        match *self {
            Objective::Gap(most) => write!(f, "{name} <= {}", Span(most)),
            Objective::Served(least) => write!(f, "{name} >= {least}"),
            Objective::Elections(most)
            | Objective::LeasesLost(most)
            | Objective::SilentWatches(most) => write!(f, "{name} <= {most}"),
        }
    }
}
