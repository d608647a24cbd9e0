//! The times of an action that repeats.

use super::Span;
use super::value::Value;
use std::time::Duration;

/// More would be a mistake, and each costs a line of the report.
const TIMES_MAX: u128 = 10_000;

/// `every PERIOD from FIRST to LAST`.
#[derive(Clone, Copy)]
pub(super) struct Repetition {
    period: Duration,
    first: Duration,
    last: Option<Duration>,
}

impl Repetition {
    /// Parses the words after `every`. Returns those of the action, too.
    pub(super) fn parse<'a>(words: &'a [&'a str]) -> Result<(Repetition, &'a [&'a str]), String> {
        let [period, rest @ ..] = words else {
            return Err(String::from("write `every DURATION from DURATION to DURATION ACTION`"));
        };
        let period = Duration::parse(period)?;
        if period.is_zero() {
            return Err(String::from("`every` needs a duration above zero"));
        }
        let (first, rest) = time_after("from", rest)?;
        let (last, rest) = time_after("to", rest)?;
        Ok((Repetition { period, first: first.unwrap_or(period), last }, rest))
    }

    /// Its times in a run of this length. Unless it says so, none is the run's end, after which no call is due.
    pub(super) fn times(self, run: Duration) -> Result<impl Iterator<Item = Duration>, String> {
        let Repetition { period, first, last } = self;
        let span = last.unwrap_or(run.saturating_sub(Duration::from_nanos(1))).checked_sub(first);
        let Some(span) = span else {
            let (first, end) = (Span(first), Span(last.unwrap_or(run)));
            return Err(format!("it would begin at {first}, and must end by {end}"));
        };
        match span.as_nanos() / period.as_nanos() + 1 {
            count @ ..=TIMES_MAX => Ok((0..count as u32).map(move |nth| first + period * nth)),
            count => Err(format!("it would happen {count} times, and may at most {TIMES_MAX}")),
        }
    }
}

fn time_after<'a>(
    keyword: &str,
    words: &'a [&'a str],
) -> Result<(Option<Duration>, &'a [&'a str]), String> {
    match words {
        [word, time, rest @ ..] if *word == keyword => Ok((Some(Duration::parse(time)?), rest)),
        _ => Ok((None, words)),
    }
}
