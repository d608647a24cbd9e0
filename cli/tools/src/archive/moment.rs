//! Moments in an archive, as operators name them.

use clap::Args;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, Unit};
use keel_core::Index;
use keel_core::archive::CheckpointFolder;
use std::fmt;

/// A moment in the history of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The end of the archive.
    Newest,
    /// After the last entry that is not newer, in milliseconds since 1970.
    Time(u64),
    /// Right after the change with this revision.
    Revision(i64),
    /// After this entry.
    Entry(Index),
}

/// A time in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Millis(pub u64);

/// The moment to restore.
#[derive(Clone, Debug, Args)]
pub struct MomentArgs {
    /// Point in time, such as 2026-12-24T18:30:00Z or "10m ago"; without a zone it is local. By default the
    /// newest
    #[arg(long, value_parser = parse_time, conflicts_with = "revision")]
    at: Option<Millis>,
    /// Last revision to include
    #[arg(long)]
    revision: Option<i64>,
}

impl MomentArgs {
    /// What the flags mean.
    pub fn moment(&self) -> Moment {
        match (self.at, self.revision) {
            (Some(Millis(time)), _) => Moment::Time(time),
            (None, Some(revision)) => Moment::Revision(revision),
            (None, None) => Moment::Newest,
        }
    }
}

/// Parses a time as people and programs write it. Without a zone it is in that of this machine.
pub fn parse_time(text: &str) -> Result<Millis, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase();
    let parsed = since_epoch(&text).or_else(|| before_now(&text)).or_else(|| on_calendar(&text));
    let parsed = parsed.ok_or(
        "write a time as 2026-12-24T18:30:00Z, \"2026-12-24 19:30 +0100\", \"10m ago\" or seconds \
         since 1970; without a zone it is local",
    )?;
    u64::try_from(parsed.as_millisecond())
        .map(Millis)
        .map_err(|_| String::from("the time is before 1970"))
}

/// Seconds or milliseconds since 1970. A number with other digits may be a date.
fn since_epoch(text: &str) -> Option<Timestamp> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if !whole.chars().chain(fraction.chars()).all(|c| c.is_ascii_digit()) {
        return None;
    }
    let millis = match (whole.len(), fraction) {
        (9 | 10, _) => format!("{whole}{fraction:0<3.3}"),
        (13, "") => whole.to_owned(),
        _ => return None,
    };
    Timestamp::from_millisecond(millis.parse().ok()?).ok()
}

/// `now`, `10m ago`, `2 days ago`.
fn before_now(text: &str) -> Option<Timestamp> {
    if text == "now" {
        return Some(Timestamp::now());
    }
    let span: Span = text.ends_with(" ago").then_some(text)?.parse().ok()?;
    let back = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Timestamp::now().checked_add(back).ok()
}

/// A date and time. Of the names of zones only UTC's count: others, such as CST, mean several.
fn on_calendar(text: &str) -> Option<Timestamp> {
    let words: Vec<&str> = text.split(' ').collect();
    let is_offset = |word: &str| word.starts_with(['+', '-']);
    let zoned = match words[..] {
        // Go prints the zone's name behind its offset.
        [ref time @ .., offset, _] | [ref time @ .., offset] if is_offset(offset) => {
            time.join(" ") + offset
        }
        [ref time @ .., "utc" | "gmt" | "z"] => time.join(" ") + "z",
        _ => text.to_owned(),
    };
    if let Ok(time) = zoned.parse() {
        return Some(time);
    }
    let local: DateTime = text.parse().ok()?;
    TimeZone::system().to_ambiguous_timestamp(local).compatible().ok()
}

/// A time of the archive in readable form.
pub fn shown(millis: u64) -> String {
    let time = i64::try_from(millis).ok().and_then(|it| Timestamp::from_millisecond(it).ok());
    let time = time.map(|it| it.round(Unit::Millisecond).unwrap_or(it));
    time.map_or_else(|| String::from("an unknown time"), |time| time.to_string())
}

impl Moment {
    /// Whether a checkpoint was taken before or at this moment.
    pub fn is_after(self, folder: &CheckpointFolder) -> bool {
        match self {
            Moment::Newest => true,
            Moment::Time(time) => folder.time <= time,
            Moment::Revision(revision) => folder.revision <= revision,
            Moment::Entry(index) => folder.index <= index,
        }
    }

    /// A time, or the newest moment.
    pub fn at(time: Option<Millis>) -> Moment {
        time.map_or(Moment::Newest, |Millis(time)| Moment::Time(time))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Moment::Newest => f.write_str("the newest point in time"),
            Moment::Time(time) => f.write_str(&shown(*time)),
            Moment::Revision(revision) => write!(f, "revision {revision}"),
            Moment::Entry(index) => write!(f, "entry {}", index.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_write_them() {
        let utc = parse_time("2026-12-24T18:30:00Z");
        assert_eq!(utc, Ok(Millis(1_798_137_000_000)));
        for same in [
            "2026-12-24T19:30:00+01:00",
            " 2026-12-24 18:30:00Z\n",
            "2026-12-24 18:30 UTC",
            "2026-12-24  19:30:00 +0100",
            "2026-12-24 13:30:00.000 -0500 EST",
            "1798137000",
            "@1798137000.0004",
            "1798137000000",
        ] {
            assert_eq!(parse_time(same), utc, "{same}");
        }
        for local in ["2026-12-24T18:30", "2026-12-24 18:30:05", "2026-12-24"] {
            assert!(parse_time(local).is_ok(), "{local}");
        }
        for wrong in
            ["", "yesterday", "18:30", "1960-01-01T00:00:00Z", "10m", "2026-12-24 18:30 CST"]
        {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
        for (text, seconds) in [("10m ago", 600), ("1 Hour 30 min ago", 5400), ("now", 0)] {
            let Ok(Millis(time)) = parse_time(text) else { panic!("{text} is a time") };
            let ago = Timestamp::now().as_millisecond().unsigned_abs() - time;
            assert!((seconds..seconds + 30).contains(&(ago / 1000)), "{text}: {ago}");
        }
        assert_eq!(shown(1_798_137_000_005), "2026-12-24T18:30:00.005Z");
    }
}
