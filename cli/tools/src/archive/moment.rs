//! Moments in an archive, as operators name them.

use clap::Args;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Unit};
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
    /// Time of the moment, such as 2026-12-24T18:30:00Z; without a zone it is local. By default the newest
    #[arg(long, value_parser = parse_time, conflicts_with = "revision")]
    at: Option<Millis>,
    /// Revision of the last change that is to be there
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

/// Parses a time: RFC 3339, or a date and time of this machine's zone.
pub fn parse_time(text: &str) -> Result<Millis, String> {
    let text = text.trim();
    let parsed = text.parse::<Timestamp>().or_else(|_| {
        let local: DateTime = text.parse()?;
        TimeZone::system().to_ambiguous_timestamp(local).compatible()
    });
    let parsed =
        parsed.map_err(|_| "write a time as 2026-12-24T18:30:00Z, or without Z for local time")?;
    u64::try_from(parsed.as_millisecond())
        .map(Millis)
        .map_err(|_| String::from("the time is before 1970"))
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
            Moment::Newest => f.write_str("the newest moment"),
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
        for same in ["2026-12-24T19:30:00+01:00", " 2026-12-24 18:30:00Z\n"] {
            assert_eq!(parse_time(same), utc, "{same}");
        }
        for local in ["2026-12-24T18:30", "2026-12-24 18:30:05", "2026-12-24"] {
            assert!(parse_time(local).is_ok(), "{local}");
        }
        for wrong in ["", "yesterday", "18:30", "1960-01-01T00:00:00Z"] {
            assert!(parse_time(wrong).is_err(), "{wrong}");
        }
        assert_eq!(shown(1_798_137_000_005), "2026-12-24T18:30:00.005Z");
    }
}
