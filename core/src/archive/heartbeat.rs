//! Heartbeats: empty objects whose names say that a line was seen to be restorable, and up to which
//! moment. They tell a cluster in which nobody writes from one that is no longer archived, and they
//! spare the next writer a long listing.
//!
//! A writer that does not compress must not check the objects behind a heartbeat of format 2. So such a heartbeat
//! is **masked**: it names an empty checkpoint beyond every entry, and at least one run after that. The writer finds
//! nothing missing, cannot confirm the count of runs either, and takes a checkpoint of its own.
//!
//! Versions 0.4.0 to 0.6.0 archive logins with their tokens, and their tools would take such a run and its duplicate
//! without them for a fork. They add one run to the count, and this version adds two. So neither confirms the other's
//! heartbeat, and each takes a checkpoint in place of duplicates.

use super::ArchiveFormat;
use super::names::{CheckpointFolder, CheckpointSize, RunMark, numbers};
use crate::basics::Index;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

/// The bit that a masked heartbeat sets in its checkpoint's index.
const INDEX_MASK: u64 = 1 << 62;
/// What a masked heartbeat adds to its count of runs.
const RUNS_MASK: u64 = 2;

/// A checkpoint as a listing shows it while it is whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredCheckpoint {
    /// Its folder.
    pub folder: CheckpointFolder,
    /// Its objects.
    pub size: CheckpointSize,
}

/// Runs as a listing shows them. By that the next writer sees whether they have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunTally {
    /// Their number.
    pub count: u64,
    /// Their size.
    pub bytes: u64,
}

impl RunTally {
    /// The tally of runs with these sizes.
    pub(super) fn of(sizes: impl Iterator<Item = u64>) -> RunTally {
        sizes.fold(RunTally::default(), |sum, bytes| RunTally {
            count: sum.count + 1,
            bytes: sum.bytes.saturating_add(bytes),
        })
    }
}

/// The name of a heartbeat. Heartbeats are ordered by their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Heartbeat {
    /// One more than that of the heartbeat before. A clock may be set back, so it orders nothing.
    pub number: u32,
    /// Every write that was acknowledged at this time is in the line; in milliseconds since 1970.
    pub time: u64,
    /// The newest entry in the line.
    pub last: Index,
    /// The newest command in the line.
    pub mark: Option<RunMark>,
    /// The runs that hold any entry from the last one of the checkpoint to `last`.
    pub runs: RunTally,
    /// The checkpoint from which runs lead to `last`. In a compressed timeline it is masked, and names no folder.
    pub checkpoint: StoredCheckpoint,
}

impl fmt::Display for Heartbeat {
    /// The number counts down, so that a listing begins with the newest, also where none can be deleted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Heartbeat { number, time, last, mark, runs, checkpoint } = self;
        let StoredCheckpoint { folder, size } = checkpoint;
        let (mark, crc) = mark.map_or((0, 0), |mark| (mark.index.0, mark.crc));
        write!(f, "{:08x}-{time:x}-{:x}-{mark:x}-{crc:x}-", !number, last.0)?;
        write!(f, "{:x}-{:x}-{:x}-{:x}_{folder}", runs.count, runs.bytes, size.objects, size.bytes)
    }
}

impl Heartbeat {
    /// The heartbeat of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Heartbeat> {
        let (own, folder) = name.split_once('_')?;
        let [number, time, last, mark, crc, count, run_bytes, objects, bytes] = numbers(own)?;
        let (folder, crc) = (CheckpointFolder::parse(folder)?, u32::try_from(crc).ok()?);
        let heartbeat = Heartbeat {
            number: !u32::try_from(number).ok()?,
            time,
            last: Index(last),
            mark: (mark != 0).then_some(RunMark { index: Index(mark), crc }),
            runs: RunTally { count, bytes: run_bytes },
            checkpoint: StoredCheckpoint { folder, size: CheckpointSize { objects, bytes } },
        };
        (mark <= last && last <= u64::MAX / 2 && heartbeat.to_string() == name).then_some(heartbeat)
    }

    /// The format that a restore of its point in time needs.
    #[must_use]
    pub fn format(&self) -> ArchiveFormat {
        match self.checkpoint.folder.index.0 & INDEX_MASK {
            0 => ArchiveFormat::Plain,
            _ => ArchiveFormat::Compressed,
        }
    }

    /// This heartbeat as a format stores it.
    pub(super) fn stored_in(mut self, format: ArchiveFormat) -> Heartbeat {
        if format == ArchiveFormat::Compressed {
            self.checkpoint.folder.index.0 |= INDEX_MASK;
            self.checkpoint.size = CheckpointSize::default();
            self.runs.count += RUNS_MASK;
        }
        self
    }

    /// This heartbeat with its real checkpoint and runs. Masking has lost the checkpoint's size.
    #[must_use]
    pub fn unmasked(mut self) -> Heartbeat {
        if self.format() == ArchiveFormat::Compressed {
            self.checkpoint.folder.index.0 &= !INDEX_MASK;
            self.checkpoint.size = CheckpointSize::UNKNOWN;
            // The count of an earlier version has to come out wrong, also if that has no runs.
            self.runs.count = self.runs.count.wrapping_sub(RUNS_MASK);
        }
        self
    }

    /// The heartbeats of a listing, oldest first.
    #[must_use]
    pub fn all(objects: &[(String, u64)]) -> Vec<Heartbeat> {
        let mut all: Vec<_> = objects.iter().filter_map(|it| Heartbeat::parse(&it.0)).collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}
