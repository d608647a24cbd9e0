//! The state files on a disk that is short of space.

use super::{Chunks, Frame, JobInFlight, StateFiles};
use crate::limits::PAGE;
use crate::storage::disk::File;
use crate::storage::state::frame::FRAME_BYTES;
use crate::storage::wal::round_up;
use alloc::vec::Vec;

/// What the disk allows, and what waits for it.
#[derive(Debug)]
pub(super) struct StateRoom {
    /// The bytes that new files may take.
    pub bytes: u64,
    is_short: bool,
    /// Whether the job needs a file that does not fit.
    is_starved: bool,
    /// The bytes that rewrites have copied since the last checkpoint.
    copied: u64,
    /// See [`FreeSpace::with_unlinked`](crate::disk_budget::FreeSpace::with_unlinked).
    unlinked: u64,
    /// What the rewrite needs that was left for a later checkpoint.
    postponed: Option<u64>,
}

impl StateRoom {
    pub(super) const UNLIMITED: StateRoom = StateRoom {
        bytes: u64::MAX,
        is_short: false,
        is_starved: false,
        copied: 0,
        unlinked: 0,
        postponed: None,
    };

    pub(super) fn begin_checkpoint(&mut self) {
        (self.copied, self.postponed) = (0, None);
    }
}

impl StateFiles {
    pub(crate) fn set_room(&mut self, bytes: u64, is_short: bool, unlinked: u64) {
        (self.room.bytes, self.room.is_short, self.room.unlinked) = (bytes, is_short, unlinked);
    }

    /// The size of the files that the rewrite in progress has created.
    pub(crate) fn allocated_by_rewrite(&self) -> u64 {
        self.job
            .as_ref()
            .filter(|job| job.files_to_rewrite.is_some())
            .map_or(0, |job| job.allocated)
    }

    /// The bytes of all frames, live or dead.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.usage.files.values().map(|usage| usage.end).sum()
    }

    /// The bytes that the checkpoint in progress has yet to write, at least.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.job.as_ref().map_or(0, |job| job.unwritten)
    }

    /// The size of the chunks that come after all in the files.
    pub(super) fn new_bytes(&self, chunks: &Chunks) -> u64 {
        chunks.lens_from(self.usage.chunks_end()).map(|len| (FRAME_BYTES + len) as u64).sum()
    }

    /// Whether a checkpoint [defers](crate::state::search) thinned chunks, because all of them might not fit
    /// beside the writes that come meanwhile.
    pub(super) fn defers_thinning(&self, chunks: &Chunks) -> bool {
        let is_tight = self.room.is_short || self.usage.live() > self.room.bytes / 2;
        is_tight && matches!(chunks, Chunks::FromView(_))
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

    pub(crate) fn can_resume_rewrites(&self) -> bool {
        self.room.postponed.is_some_and(|needed| needed <= self.room.bytes)
            && !self.is_reserve_taken(self.room.unlinked)
    }

    /// Whether rewrites have to wait until so many bytes of their old files are free.
    fn is_reserve_taken(&self, held: u64) -> bool {
        self.room.is_short && held >= self.options.state_bytes / 2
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

    /// Whether a file is rewritten now. The checkpoint that rewrites copy from keeps their old files mapped, and
    /// so on the disk. On a short disk it therefore serves only a few, and a later one goes on. Any other
    /// view keeps them too, such as that of a slow backup, and rewrites would then only take room.
    pub(super) fn admit_rewrite(&mut self, file: u64) -> bool {
        let live = self.usage.live_bytes_in(file);
        let needed = live + self.file_bytes_min();
        let waits = self.is_reserve_taken(self.room.copied.max(self.room.unlinked));
        self.room.postponed = (needed > self.room.bytes || waits).then_some(needed);
        self.room.copied += live;
        self.room.postponed.is_none()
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
