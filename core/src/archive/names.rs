//! The names in an archive. A reader finds what it needs by listing them, so they say what an object
//! covers. Numbers are hexadecimal; those that come first in a name have a fixed width, so that names
//! sort like numbers.

use crate::basics::{Index, NodeId, Term};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

/// The folder of a line's heartbeats.
pub(super) const HEARTBEATS: &str = "heartbeat/";

/// The folder of a cluster.
#[must_use]
pub fn cluster_folder(cluster: u64) -> String {
    format!("{cluster:016x}/")
}

/// A part of a cluster's history without a gap. Timelines are ordered by their begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// When it was begun, in milliseconds since 1970.
    pub begun: u64,
    /// The member that began it.
    pub member: NodeId,
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012x}-{}", self.begun, self.member)
    }
}

impl Timeline {
    /// The line of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<Timeline> {
        let [begun, member] = numbers(name)?;
        let line = Timeline { begun, member: NodeId(member) };
        (line.to_string() == name).then_some(line)
    }

    /// The lines among these names, oldest first.
    #[must_use]
    pub fn all<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<Timeline> {
        let mut lines: Vec<_> = names.into_iter().filter_map(|it| Timeline::parse(it)).collect();
        lines.sort_unstable();
        lines.dedup();
        lines
    }

    /// Its folder.
    #[must_use]
    pub fn folder(&self, cluster: u64) -> String {
        format!("{}{self}/", cluster_folder(cluster))
    }

    /// The folder of its runs of log entries.
    #[must_use]
    pub fn log_folder(&self, cluster: u64) -> String {
        format!("{}log/", self.folder(cluster))
    }

    /// The folder of its heartbeats.
    #[must_use]
    pub fn heartbeat_folder(&self, cluster: u64) -> String {
        format!("{}{HEARTBEATS}", self.folder(cluster))
    }

    /// The folder that has an object with the name of each line that this one is known to follow.
    #[must_use]
    pub fn follows_folder(&self, cluster: u64) -> String {
        format!("{}follows/", self.folder(cluster))
    }
}

/// The folder of a checkpoint. Folders are ordered by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointFolder {
    /// The last entry that the checkpoint covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The store's revision.
    pub revision: i64,
    /// When it was taken, in milliseconds since 1970.
    pub time: u64,
    /// The member that took it.
    pub member: NodeId,
}

impl fmt::Display for CheckpointFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CheckpointFolder { index, term, revision, time, member } = self;
        write!(f, "{:016x}-{:x}-{revision:x}-{time:x}-{member}", index.0, term.0)
    }
}

impl CheckpointFolder {
    /// The folder of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<CheckpointFolder> {
        let [index, term, revision, time, member] = numbers(name)?;
        let folder = CheckpointFolder {
            index: Index(index),
            term: Term(term),
            revision: i64::try_from(revision).ok()?,
            time,
            member: NodeId(member),
        };
        (index <= u64::MAX / 2 && folder.to_string() == name).then_some(folder)
    }

    /// The folders among these names, oldest first.
    #[must_use]
    pub fn all(names: &[String]) -> Vec<CheckpointFolder> {
        let mut folders: Vec<_> =
            names.iter().filter_map(|it| CheckpointFolder::parse(it)).collect();
        folders.sort_unstable();
        // A sweep deletes all that come before the one that it keeps.
        folders.dedup();
        folders
    }
}

/// An entry by which a log is recognized: it has an id that no other cluster's log contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunMark {
    /// Its index.
    pub index: Index,
    /// The CRC-32 of its data.
    pub crc: u32,
}

/// The most entries of a run: so a reader knows how far before an entry the run that holds it begins.
pub(super) const RUN_ENTRIES_MAX: usize = 1 << 16;

/// The name of a run of log entries. Runs are ordered by their first entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RunName {
    /// The first entry.
    pub first: Index,
    /// The last entry.
    pub last: Index,
    /// The last entry with a command, if there is one.
    pub mark: Option<RunMark>,
    /// The lowest time of an entry, in milliseconds since 1970.
    pub earliest: u64,
    /// The highest time of an entry. In a duplicate of another run, it is an upper bound.
    pub latest: u64,
}

impl fmt::Display for RunName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RunName { first, last, mark, earliest, latest } = self;
        let mark = mark.unwrap_or(RunMark { index: Index(0), crc: 0 });
        let (mark, crc) = (mark.index.0, mark.crc);
        write!(f, "{:016x}-{:x}-{mark:x}-{crc:x}-{earliest:x}-{latest:x}", first.0, last.0)
    }
}

impl RunName {
    /// The run of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<RunName> {
        let [first, last, mark, crc, earliest, latest] = numbers(name)?;
        if first == 0 || first > last || mark > last || last > u64::MAX / 2 {
            return None;
        }
        let crc = u32::try_from(crc).ok()?;
        let mark = (mark != 0).then_some(RunMark { index: Index(mark), crc });
        let run = RunName { first: Index(first), last: Index(last), mark, earliest, latest };
        (run.to_string() == name).then_some(run)
    }

    /// A text that sorts before the names of the runs that begin at an entry, and after those before it.
    #[must_use]
    pub fn bound(first: Index) -> String {
        format!("{:016x}", first.0)
    }

    /// A text that sorts before the names of all runs that may hold an entry or later ones.
    #[must_use]
    pub fn bound_with(index: Index) -> String {
        RunName::bound(Index(index.0.saturating_sub(RUN_ENTRIES_MAX as u64)))
    }
}

/// An object in the folder of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckpointObject {
    /// The manifest.
    Manifest,
    /// A piece of the snapshot, by its number from zero on.
    Piece(u32),
}

impl fmt::Display for CheckpointObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckpointObject::Manifest => f.write_str("manifest"),
            CheckpointObject::Piece(number) => write!(f, "state-{number:08x}"),
        }
    }
}

impl CheckpointObject {
    /// The object of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<CheckpointObject> {
        let object = match name.strip_prefix("state-") {
            Some(number) => {
                let [number] = numbers(number)?;
                CheckpointObject::Piece(u32::try_from(number).ok()?)
            }
            None => CheckpointObject::Manifest,
        };
        (object.to_string() == name).then_some(object)
    }

    /// Whether the listing of a checkpoint shows it whole: it has the size that it names. One that names none,
    /// like those of the first release, has a manifest and pieces without a gap, none of which is empty.
    #[must_use]
    pub fn look_whole(objects: &[(String, u64)]) -> bool {
        if let Some(size) = CheckpointSize::named(objects).filter(|_| !mutant!(SweepTrustsNames)) {
            return CheckpointSize::of(objects).reaches(size);
        }
        let filled = objects.iter().filter(|(_, bytes)| *bytes > 0);
        let mut found: Vec<_> = filled.filter_map(|it| CheckpointObject::parse(&it.0)).collect();
        found.sort_unstable();
        let expected =
            [CheckpointObject::Manifest].into_iter().chain((0..).map(CheckpointObject::Piece));
        found.len() > 1
            && found.len() as u64 == CheckpointSize::of(objects).objects
            && found.into_iter().zip(expected).all(|(found, expected)| found == expected)
    }
}

/// The pieces and the manifest of a checkpoint, as the store has them. An empty object beside them has this
/// name, so that a loss can be seen without reading or decrypting anything.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckpointSize {
    /// Their number.
    pub objects: u64,
    /// Their size, at least.
    pub bytes: u64,
}

impl fmt::Display for CheckpointSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "size-{:x}-{:x}", self.objects, self.bytes)
    }
}

impl CheckpointSize {
    /// Stands for the size that the checkpoint's own listing names. No listing reaches this value.
    pub(super) const UNKNOWN: CheckpointSize = CheckpointSize { objects: 0, bytes: 1 };

    /// The size of this name.
    #[must_use]
    pub fn parse(name: &str) -> Option<CheckpointSize> {
        let [objects, bytes] = numbers(name.strip_prefix("size-")?)?;
        let size = CheckpointSize { objects, bytes };
        (size.to_string() == name).then_some(size)
    }

    /// The size that the listing of a checkpoint names.
    pub(super) fn named(objects: &[(String, u64)]) -> Option<CheckpointSize> {
        objects.iter().find_map(|(name, _)| CheckpointSize::parse(name))
    }

    /// The size that it has.
    pub(super) fn of(objects: &[(String, u64)]) -> CheckpointSize {
        let own = || objects.iter().filter(|(name, _)| CheckpointObject::parse(name).is_some());
        let bytes = own().map(|it| it.1).fold(0, u64::saturating_add);
        CheckpointSize { objects: own().count() as u64, bytes }
    }

    /// Whether nothing is missing of what was written.
    pub(super) fn reaches(self, written: CheckpointSize) -> bool {
        self.objects == written.objects && self.bytes >= written.bytes
    }
}

/// The hexadecimal numbers of a name. The caller checks that it would write them in the same way.
pub(super) fn numbers<const N: usize>(name: &str) -> Option<[u64; N]> {
    let mut parts = name.split('-');
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = u64::from_str_radix(parts.next()?, 16).ok()?;
    }
    parts.next().is_none().then_some(numbers)
}
