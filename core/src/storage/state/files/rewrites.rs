//! Which state file is rewritten next: the deadest of those that are wasteful, and whose copy fits. On a short
//! disk, files that an old view holds are left out.

use super::StateFiles;
use crate::storage::disk_budget::FILES_PER_ROOM;
use crate::storage::state::usage::FileUsage;

/// A defragmentation rewrites only files of which more than one part in this many is dead.
const DEFRAGMENT_FRACTION: u64 = 32;

/// A file is too long if it is more than this many times as long as the live data of all files.
const LENGTH_FACTOR_MAX: u64 = 4;

impl StateFiles {
    /// The bytes that rewrites can free.
    pub(crate) fn garbage(&self) -> u64 {
        self.usage.files.values().map(FileUsage::garbage).sum()
    }

    /// The part of that which has to wait for old views.
    pub(crate) fn held_garbage(&self) -> u64 {
        self.usage.files.range(..self.first_rewritable()).map(|(_, file)| file.garbage()).sum()
    }

    /// Whether rewrites would follow a checkpoint, and free space.
    pub(crate) fn has_garbage_to_rewrite(&self) -> bool {
        self.victims().any(|(_, file)| file.garbage() > 0)
    }

    /// The most that a rewrite copies: of the files that exist, or of those that a store of this size gets next.
    pub(crate) fn rewrite_bytes_max(&self, store_bytes: u64) -> u64 {
        let next = (store_bytes / FILES_PER_ROOM).min(self.options.state_bytes);
        self.usage.files.values().map(|file| file.live).fold(next, u64::max).min(store_bytes)
    }

    /// The bytes that the rewrite in progress has copied.
    pub(crate) fn copied_by_rewrite(&self) -> u64 {
        self.job.as_ref().filter(|job| job.is_rewrite).map_or(0, |job| job.appended)
    }

    /// Lets the files that exist after a checkpoint be rewritten. One that must be takes no copies of the others.
    pub(super) fn begin_rewrites(&mut self) {
        self.rewrite_before = self.next_file;
        let is_condemned = |number| self.is_condemned(number, self.file_bytes_max());
        if self.open.as_ref().is_some_and(|open| is_condemned(open.number)) {
            self.open = None;
        }
    }

    pub(super) fn next_victim(&self) -> Option<u64> {
        let dead_per_mille = |file: &FileUsage| 1000 * (file.end - file.live) / file.len.max(1);
        let older = self.victims().filter(|(number, _)| *number < self.rewrite_before);
        older.max_by_key(|(_, file)| dead_per_mille(file)).map(|(number, _)| number)
    }

    fn victims(&self) -> impl Iterator<Item = (u64, &FileUsage)> {
        let longest = self.file_bytes_max();
        let files =
            self.usage.files.range(self.first_rewritable()..).map(|(number, it)| (*number, it));
        files.filter(move |&(number, file)| {
            let is_open = self.open.as_ref().is_some_and(|open| open.number == number);
            let is_wasteful = self.is_condemned(number, longest)
                || !is_open && file.has_dead_fraction(2)
                || self.room.garbage_matters && file.garbage() > 0;
            let allocated = if is_open { 0 } else { self.room_in_open_file() };
            let needed = (file.live + self.file_bytes_min()).saturating_sub(allocated);
            is_wasteful && needed <= self.room.bytes
        })
    }

    fn first_rewritable(&self) -> u64 {
        if self.room.spares_held_files { self.held.end() } else { 0 }
    }

    /// Whether a file is much too long, or a defragmentation rewrites it.
    fn is_condemned(&self, number: u64, longest: u64) -> bool {
        self.usage.files.get(&number).is_some_and(|file| {
            file.len > longest
                || number < self.defragment_before && file.has_dead_fraction(DEFRAGMENT_FRACTION)
        })
    }

    fn file_bytes_max(&self) -> u64 {
        LENGTH_FACTOR_MAX * self.usage.live().max(self.file_bytes_min())
    }
}
