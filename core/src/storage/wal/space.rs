//! The log on a disk that is short of space.

use super::record::{FIRST_BATCH, batch_bytes};
use super::{LogPlanner, SpareSegment, round_up};
use crate::basics::Index;
use crate::basics::limits::PAGE;
use crate::storage::disk::File;
use crate::storage::planner::layout::FileOptions;
use alloc::vec::Vec;

impl LogPlanner {
    /// Checks the accounts against the published files and their lengths.
    pub(crate) fn assert_invariants(&self, published: &[(File, u64)]) {
        for segment in self.segments.iter().filter(|it| it.number <= self.durable_segment) {
            let file = (File::Segment(segment.number), segment.len);
            assert!(published.contains(&file), "{file:?} is not among {published:?}");
        }
    }

    pub(crate) fn options(&self) -> &FileOptions {
        &self.options
    }

    /// Sets the bytes that new segments may take.
    pub(crate) fn set_room(&mut self, bytes: u64) {
        self.room = bytes;
        // Writes must not wait for a short segment while the long one takes them.
        if self.shrinks && bytes < 2 * self.next_bytes(0) {
            (self.shrinks, self.needs_segment) = (false, false);
        }
    }

    /// Whether a segment for a batch with records of this size can begin now.
    pub(super) fn can_begin_segment(&self, bytes: u64) -> bool {
        let needed = round_up(FIRST_BATCH + batch_bytes(bytes), PAGE);
        match self.spare {
            SpareSegment::Creating(_) | SpareSegment::Removing => false,
            SpareSegment::Ready(len) if len >= needed && !self.shrinks => true,
            SpareSegment::Ready(_) | SpareSegment::None => needed <= self.room,
        }
    }

    /// Whether the log is leaving a segment, which a checkpoint can then cover.
    pub(crate) fn is_changing_segment(&self) -> bool {
        self.shrinks || self.tail.is_some_and(|tail| tail.number != self.durable_segment)
    }

    /// The size of the further segments that a checkpoint of this entry would cover.
    pub(crate) fn bytes_covered_by(&self, index: Index) -> u64 {
        let covered = self.segments.iter().take(self.count_covered(index));
        covered.skip(self.count_covered(self.stored.index)).map(|segment| segment.len).sum()
    }

    /// Releases the segments that the newest checkpoint covers, except those that an archive lacks.
    pub(crate) fn shed(&mut self) -> Vec<File> {
        self.release_covered(self.stored.index.min(self.hold.after))
    }

    /// Releases those too.
    pub(crate) fn shed_unarchived(&mut self) -> Vec<File> {
        self.release_covered(self.stored.index)
    }

    fn release_covered(&mut self, index: Index) -> Vec<File> {
        let count = self.count_covered(index);
        self.segments.drain(..count).map(|segment| File::Segment(segment.number)).collect()
    }

    fn count_covered(&self, index: Index) -> usize {
        let successors = self.segments.iter().skip(1);
        successors
            .take_while(|next| next.number <= self.durable_segment && next.first <= index.next())
            .count()
    }

    /// The spare segment, for the bulk lane to remove, if that frees more than these bytes.
    pub(crate) fn give_up_spare(&mut self, bytes: u64) -> Option<File> {
        let tail = self.tail.filter(|tail| tail.number == self.durable_segment)?;
        if !matches!(self.spare, SpareSegment::Ready(len) if len > bytes) {
            return None;
        }
        self.spare = SpareSegment::Removing;
        Some(File::Segment(tail.number + 1))
    }

    /// The bulk lane has removed the spare segment, or failed to create it.
    pub(crate) fn spare_gone(&mut self) {
        self.spare = SpareSegment::None;
    }
}
