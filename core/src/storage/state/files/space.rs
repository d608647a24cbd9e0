//! The state files on a disk that is short of space.

use super::{Frame, JobInFlight, StateFiles};
use crate::basics::limits::PAGE;
use crate::storage::disk::File;
use crate::storage::disk_budget::FILES_PER_ROOM;
use crate::storage::wal::round_up;
use crate::store::mvcc::KvView;
use alloc::vec::Vec;

/// What the disk allows, and what waits for it.
#[derive(Debug)]
pub(super) struct StateRoom {
    /// The bytes that new files may take.
    pub bytes: u64,
    /// Whether the job needs a file that does not fit.
    is_starved: bool,
    /// Whether files are rewritten although most of them is live.
    pub garbage_matters: bool,
    /// Whether there is no room for copies that free nothing, as those of held files do.
    pub spares_held_files: bool,
}

impl StateRoom {
    pub(super) const UNLIMITED: StateRoom = StateRoom {
        bytes: u64::MAX,
        is_starved: false,
        garbage_matters: false,
        spares_held_files: false,
    };
}

impl StateFiles {
    pub(crate) fn set_room(&mut self, bytes: u64, spares_held_files: bool) {
        (self.room.bytes, self.room.spares_held_files) = (bytes, spares_held_files);
    }

    /// Takes the current view, and the newest of the removed files that still take space.
    pub(crate) fn review_held(&mut self, view: &KvView, newest_unlinked: Option<u64>) {
        self.held.review(view, self.next_file, newest_unlinked);
    }

    pub(crate) fn set_garbage_matters(&mut self, matters: bool) {
        self.room.garbage_matters = matters;
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.usage.live()
    }

    /// The bytes that can be appended without a new file.
    pub(crate) fn room_in_open_file(&self) -> u64 {
        self.open.as_ref().map_or(0, |it| it.len.saturating_sub(it.written + it.pending_bytes))
    }

    /// The length of a new file whose first frames need so many bytes.
    pub(super) fn next_file_bytes(&self, needed: u64) -> u64 {
        let (live, room) = (self.usage.live(), self.room.bytes);
        let share = (room.max(live) / FILES_PER_ROOM).max(self.file_bytes_min()).min(room / 2);
        // An eighth more than the live data, so that a complete rewrite fits into one file.
        let usual = round_up((live * 9 / 8).min(self.options.state_bytes), PAGE);
        // A frame is not split, so a short file would lose much of its length to the first that does not fit.
        usual.max(self.file_bytes_min()).min(share - share % needed).max(needed)
    }

    /// The bytes that the checkpoint in progress has yet to write, at least.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.job.as_ref().map_or(0, |job| job.unwritten)
    }

    pub(crate) fn has_queued(&self) -> bool {
        self.staged.is_some()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.job.is_none() && self.staged.is_none() && self.finished.is_none()
    }

    /// If a checkpoint of this lineage replaces the state: whether a reception has written its chunks.
    pub(crate) fn replacement(&self, lineage: u64) -> Option<bool> {
        (lineage != self.lineage).then(|| self.received.iter().any(|(it, _)| *it == lineage))
    }

    /// Whether a job waits for room, and no checkpoint is about to replace it.
    pub(crate) fn is_starved(&self) -> bool {
        self.room.is_starved && self.job.is_some() && self.staged.is_none()
    }

    pub(crate) fn is_defragmentation_starved(&self) -> bool {
        self.room.is_starved && self.job.as_ref().is_some_and(|it| it.source_checkpoint.defragments)
    }

    /// Gives up all checkpoints but the newest. Returns the files that only they used.
    pub(crate) fn shed(&mut self) -> Vec<File> {
        // The manifest in flight has chosen its slot by the retained ones.
        if self.flight == Some(JobInFlight::Manifest) {
            return Vec::new();
        }
        let unused = self.retained.keep_newest();
        let dropped = self.dropped.extract_if(.., |(file, _)| unused.contains(file));
        dropped.map(|(file, _)| File::State(file)).collect()
    }

    /// Whether a file for a frame of this size fits, and the rest of the job. If not, the job waits: half of it
    /// would only take the room of the compaction, and of the smaller checkpoint, that can free the disk.
    pub(super) fn admit_file(&mut self, frame_bytes: u64) -> bool {
        let head = Frame::head(self.next_file, self.options.cluster, self.options.node.0);
        let needed = frame_bytes.max(self.unwritten_bytes()) + head.bytes();
        self.room.is_starved = round_up(needed, PAGE) > self.room.bytes;
        !self.room.is_starved
    }

    /// Lets a queued checkpoint take over from a job that waits for room: after a compaction it has less to
    /// write. Its search finds what the job has written.
    pub(super) fn supersede_starved_job(&mut self) {
        let Some(staged) = &mut self.staged else { return };
        let may = self.room.is_starved && staged.image.lineage == self.lineage;
        let Some(job) = self.job.take_if(|job| may && !job.replaces_lineage) else { return };
        staged.defragments |= job.source_checkpoint.defragments;
        self.room.is_starved = false;
        self.start_next_job();
        if let Some(next) = &mut self.job {
            next.placed = job.placed;
        }
    }
}
