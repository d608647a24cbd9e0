//! A start on a full disk, or one of many beside an archive: the log continues in files that exist.
//!
//! It continues in its newest segment, and after that in the one that was created in advance. Headers
//! of batches that were never synced are erased first: behind new batches they could pass as the
//! next ones.

use super::record::{FIRST_BATCH, zeros};
use super::seal::Seal;
use super::{BatchInFlight, LogPlanner, OpenSegment, RecoveredLog, SpareSegment, round_up};
use crate::basics::limits::PAGE;
use crate::storage::disk::{DiskOp, File};
use alloc::vec;
use alloc::vec::Vec;

/// The files in which a recovered log can continue: at least one.
#[derive(Debug)]
pub(super) struct InPlaceStart {
    /// The writes that erase what was never synced.
    erasures: Vec<DiskOp>,
    /// The newest segment, if it can be appended to.
    tail: Option<OpenSegment>,
    /// The length of the segment after it, if that exists.
    spare: Option<u64>,
}

impl InPlaceStart {
    pub(super) fn of(log: &RecoveredLog) -> Option<InPlaceStart> {
        let (newest, framing) = log.segments.back().zip(log.framing)?;
        // In format 1 synced batches share their pages with what follows them.
        let has_pages = framing.block == PAGE;
        if !has_pages && (log.unfinished.is_some() || !log.unsynced_batches.is_empty()) {
            return None;
        }
        let (number, len, offset) = (newest.number, newest.len, log.end);
        let erase =
            |&at| DiskOp::Write { file: File::Segment(number), at, bytes: vec![zeros(PAGE)] };
        let erasures = log.unsynced_batches.iter().map(erase).collect();
        // A torn header of the next segment tells recovery that this one is finished.
        let is_open = has_pages && !log.overtaken && !log.spare.is_some_and(|spare| spare.is_torn);
        let tail = is_open.then_some(OpenSegment {
            number,
            len,
            offset,
            synced: offset,
            seed: framing.seed,
        });
        let spare = log.spare.map(|spare| spare.len);
        (tail.is_some() || spare.is_some()).then_some(InPlaceStart { erasures, tail, spare })
    }
}

impl LogPlanner {
    /// Makes the start allocate nothing, before its first plan. Returns whether that is possible.
    pub(crate) fn start_in_place(&mut self) -> bool {
        let Some(InPlaceStart { erasures, tail, spare }) = self.in_place.take() else {
            return false;
        };
        // They precede the sync of the newest segment.
        self.startup_ops.splice(..0, erasures);
        self.restated.clear();
        self.spare = spare.map_or(SpareSegment::None, SpareSegment::Ready);
        (self.tail, self.needs_segment) = (tail, tail.is_none());
        if tail.is_some_and(|tail| tail.offset > FIRST_BATCH) {
            (self.seal, self.ends_with_commit) = (Seal::Missing { idle_since: None }, true);
        }
        true
    }

    /// Before the first plan of a log whose segments are held. A new one could not replace them, so each start of a
    /// crash loop would add one. A process that has outgrown its first segment was in no such loop.
    pub(crate) fn avoid_another_segment(&mut self) {
        let tail = self.in_place.as_ref().and_then(|it| it.tail);
        let is_first = tail.is_some_and(|tail| tail.len <= round_up(self.next_bytes(0), PAGE));
        if is_first && self.segments.len() > self.options.segments_kept {
            self.start_in_place();
        }
    }

    /// The first plan of a start that continues in the newest segment.
    pub(super) fn settle_in_place(&mut self) -> Vec<DiskOp> {
        let synced = self.tail.expect("the log continues in its newest segment").offset;
        self.flights.push_back(BatchInFlight { mark: None, synced, restated: false });
        core::mem::take(&mut self.startup_ops)
    }
}
