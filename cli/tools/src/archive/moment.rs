//! Moments in an archive, as operators name them.

use clap::Args;
use jiff::{Timestamp, Unit};
use keel_core::Index;
use keel_core::archive::CheckpointFolder;
pub use keel_host::settings::moment::{Millis, parse_time};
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
    fn a_time_is_shown_to_the_millisecond() {
        assert_eq!(shown(1_798_137_000_005), "2026-12-24T18:30:00.005Z");
    }
}
