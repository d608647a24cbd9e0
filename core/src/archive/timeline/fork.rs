//! The mark of a fork. A copy of a cluster continues its line, and their runs need not overlap: the original
//! may have been idle. So the writer that finds a run of another history says so in the line. The other writer
//! then leaves it, too, and readers stop before that run.

use crate::archive::ArchiveTask;
use crate::archive::names::{Timeline, numbers};
use crate::basics::Index;
use alloc::format;
use alloc::string::{String, ToString};
use bytes::Bytes;
use core::fmt;

/// An empty object among a line's heartbeats, which all its members list anyway. Its name sorts before theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelineFork {
    /// The first entry that may be of either history.
    pub first: Index,
}

impl fmt::Display for TimelineFork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0-fork-{:x}", self.first.0)
    }
}

impl TimelineFork {
    /// The fork of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<TimelineFork> {
        let [first] = numbers(name.strip_prefix("0-fork-")?)?;
        let fork = TimelineFork { first: Index(first) };
        (fork.to_string() == name).then_some(fork)
    }

    /// The forks in a listing of heartbeats.
    pub fn all(objects: &[(String, u64)]) -> impl Iterator<Item = TimelineFork> {
        objects.iter().filter_map(|(name, _)| TimelineFork::parse(name))
    }

    pub(in crate::archive) fn put(self, cluster: u64, line: Timeline) -> ArchiveTask {
        let name = format!("{}{self}", line.heartbeat_folder(cluster));
        ArchiveTask::Put { name, bytes: Bytes::new() }
    }
}
