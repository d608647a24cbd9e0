//! The disk budget: one rule for everything that takes space on a member's file systems.
//!
//! Each [`SpacePriority`] must leave more space free than the one above it. So a disk that fills up first loses what
//! is optional, then rollback, then writes that add data. What is left lets the member delete, compact and write
//! the checkpoint that frees space.

use super::disk::File;
use super::planner::layout::FileOptions;
use crate::basics::limits::FIRST_SEGMENT_BYTES;
use core::fmt;

/// A new file takes at most one part in so many of the room, so that none holds unused space that others lack.
pub(crate) const FILES_PER_ROOM: u64 = 8;

/// Dead bytes are left alone unless they are more than one part in so many. That bounds what is copied to free one.
const GARBAGE_FRACTION: u64 = 16;

/// The dead bytes among a total, or zero if they are too few to copy the others for.
pub(crate) fn worth_freeing(dead: u64, total: u64) -> u64 {
    if dead > total / GARBAGE_FRACTION { dead } else { 0 }
}

/// The free bytes of a member's file systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeSpace {
    log: u64,
    state: u64,
    is_shared: bool,
    /// The size of removed state files that still take space.
    pub(crate) unlinked: u64,
    /// The highest number among those files.
    pub(crate) newest_unlinked: Option<u64>,
}

impl FreeSpace {
    /// One file system holds everything.
    #[must_use]
    pub fn shared(bytes: u64) -> FreeSpace {
        FreeSpace { log: bytes, state: bytes, is_shared: true, unlinked: 0, newest_unlinked: None }
    }

    /// The logs have their own.
    #[must_use]
    pub fn separate(log: u64, state: u64) -> FreeSpace {
        FreeSpace { log, state, is_shared: false, unlinked: 0, newest_unlinked: None }
    }

    /// The same while removed files of these lengths still take space, as they do for the views that map them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_unlinked(mut self, files: impl IntoIterator<Item = (File, u64)>) -> FreeSpace {
        for (file, len) in files {
            if let File::State(number) = file {
                self.unlinked += len;
                self.newest_unlinked = self.newest_unlinked.max(Some(number));
            }
        }
        self
    }

    /// The free bytes of the fuller one.
    #[must_use]
    pub fn least(self) -> u64 {
        self.log.min(self.state)
    }

    /// The free bytes of the one with the state.
    #[must_use]
    pub fn state(self) -> u64 {
        self.state
    }

    /// The free bytes of the one with this file.
    pub(crate) fn beside(self, file: File) -> u64 {
        if matches!(file, File::Segment(_)) { self.log } else { self.state }
    }

    /// What is left after an allocation.
    pub(crate) fn without(self, demand: Demand) -> FreeSpace {
        let Demand { log, state } = self.per_file_system(demand);
        let (log, state) = (self.log.saturating_sub(log), self.state.saturating_sub(state));
        FreeSpace { log, state, ..self }
    }

    /// What is free once files of these lengths are removed.
    #[must_use]
    pub fn freeing(self, removed: Demand) -> FreeSpace {
        let Demand { log, state } = self.per_file_system(removed);
        let (log, state) = (self.log.saturating_add(log), self.state.saturating_add(state));
        FreeSpace { log, state, ..self }
    }

    fn per_file_system(self, demand: Demand) -> Demand {
        let total = demand.log.saturating_add(demand.state);
        if self.is_shared { Demand { log: total, state: total } } else { demand }
    }
}

/// Bytes that something takes, by where they go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    log: u64,
    state: u64,
}

impl Demand {
    /// No bytes.
    pub const NONE: Demand = Demand { log: 0, state: 0 };

    /// Bytes in the directory of the logs.
    #[must_use]
    pub fn log(bytes: u64) -> Demand {
        Demand { log: bytes, state: 0 }
    }

    /// Bytes anywhere else in the data directory.
    #[must_use]
    pub fn state(bytes: u64) -> Demand {
        Demand { log: 0, state: bytes }
    }

    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Demand) -> Demand {
        let log = self.log.saturating_add(other.log);
        Demand { log, state: self.state.saturating_add(other.state) }
    }
}

/// What space is wanted for, from the most important to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SpacePriority {
    /// The member's log and checkpoints, which may use the reserve.
    Essential,
    /// Writes that add data, imports and received snapshots.
    Data,
    /// etcd's files. Without this much room, writes also wait for space that is being freed.
    Rollback,
    /// Older checkpoints, log files that a checkpoint covers, and quarantined copies.
    Optional,
}

/// Why a demand is refused: the figures of the file system that is too full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shortfall {
    /// The bytes that would have to be free, with the reserve.
    pub needed: u64,
    /// The bytes that are.
    pub free: u64,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (needed, free) = (self.needed.div_ceil(1 << 20), self.free >> 20);
        write!(f, "it needs {needed} MiB of free disk space and has {free} MiB")
    }
}

impl core::error::Error for Shortfall {}

/// Decides what fits, given one measurement of the free space.
#[derive(Clone, Copy, Debug)]
pub struct DiskBudget {
    free: FreeSpace,
    reserve: Demand,
    segment_bytes: u64,
    state_bytes: u64,
}

impl DiskBudget {
    /// The budget of a member that has no writes in progress.
    #[must_use]
    pub fn new(options: &FileOptions, free: FreeSpace) -> DiskBudget {
        let FileOptions { segment_bytes, state_bytes, .. } = *options;
        let budget = DiskBudget { free, reserve: Demand::NONE, segment_bytes, state_bytes };
        budget.reserving(budget.margin())
    }

    /// The same with more bytes set aside for essential writes.
    pub(crate) fn reserving(self, more: Demand) -> DiskBudget {
        DiskBudget { reserve: self.reserve.and(more), ..self }
    }

    /// Checks that a demand leaves the space that is kept for higher priorities.
    ///
    /// # Errors
    ///
    /// How much is missing.
    pub fn admit(&self, priority: SpacePriority, demand: Demand) -> Result<(), Shortfall> {
        let needed = self.free.per_file_system(self.kept_from(priority).and(demand));
        let both = [(needed.state, self.free.state), (needed.log, self.free.log)];
        let short = both.into_iter().find(|(needed, free)| needed > free);
        short.map_or(Ok(()), |(needed, free)| Err(Shortfall { needed, free }))
    }

    /// The budget after the removal of files.
    pub(crate) fn freeing(self, removed: Demand) -> DiskBudget {
        DiskBudget { free: self.free.freeing(removed), ..self }
    }

    pub(crate) fn fits(&self, priority: SpacePriority, demand: Demand) -> bool {
        self.admit(priority, demand).is_ok()
    }

    /// The bytes that a priority may still take for logs.
    #[must_use]
    pub fn log_room(&self, priority: SpacePriority) -> u64 {
        self.free.without(self.kept_from(priority)).log
    }

    /// The same for all other files.
    #[must_use]
    pub fn state_room(&self, priority: SpacePriority) -> u64 {
        self.free.without(self.kept_from(priority)).state
    }

    /// Two short segments and two short state files: what the writes in flight may take.
    pub(crate) fn margin(&self) -> Demand {
        Demand {
            log: 2 * self.segment_bytes.min(FIRST_SEGMENT_BYTES),
            state: self.state_bytes / 16,
        }
    }

    fn kept_from(&self, priority: SpacePriority) -> Demand {
        let whole_files = Demand { log: self.segment_bytes, state: self.state_bytes };
        match priority {
            SpacePriority::Essential => Demand::NONE,
            SpacePriority::Data => self.reserve,
            SpacePriority::Rollback => self.reserve.and(self.margin()),
            SpacePriority::Optional => self.reserve.and(self.margin()).and(whole_files),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SpacePriority::{Data, Essential, Optional, Rollback};
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_filling_disk_refuses_the_lowest_priority_first() {
        for (free, lowest) in [(117, Optional), (116, Rollback), (20, Data), (10, Essential)] {
            let budget = DiskBudget::new(&FileOptions::default(), FreeSpace::shared(free * MIB));
            for priority in [Essential, Data, Rollback, Optional] {
                assert_eq!(budget.fits(priority, Demand::state(MIB)), priority <= lowest, "{free}");
            }
        }
    }

    #[test]
    fn each_file_system_pays_for_its_own_files() {
        let demand = Demand::log(10 * MIB).and(Demand::state(100 * MIB));
        let admit = |free| DiskBudget::new(&FileOptions::default(), free).admit(Data, demand);
        let short = |needed, free| Err(Shortfall { needed: needed * MIB, free: free * MIB });
        assert_eq!(admit(FreeSpace::separate(18 * MIB, 102 * MIB)), Ok(()));
        assert_eq!(admit(FreeSpace::separate(17 * MIB, u64::MAX)), short(18, 17));
        assert_eq!(admit(FreeSpace::shared(102 * MIB)), short(120, 102));
    }
}
