//! Bits that flip under a running member, and the invariant `scrub`: soon afterwards either its checkpoint is
//! intact again, or it reports the damage in its health and does not lead.

use super::context::RunContext;
use super::machine::Machine;
use crate::judge::availability::effects::Cue;
use crate::run::Violation;
use keel_core::Instant;
use keel_core::storage::disk::File;
use std::ops::Range;
use std::time::Duration;

/// The scrub's pause between two passes, and the time for a checkpoint and a handover.
const DETECTION_TIME: Duration = Duration::from_secs(13);
/// Half of the scrub's pace: the pass in progress may have just missed the bit.
const BYTES_PER_MILLISECOND: u64 = 64;

impl Machine {
    /// The member holds copies of what it has read, as a page cache would. Returns whether there is a state file.
    pub(super) fn corrupt_state_files(&self, now: Instant) -> bool {
        let mut files = self.device.borrow().list();
        files.retain(|(file, _)| matches!(file, File::State(_)));
        files.iter().for_each(|(file, _)| self.flip(now, *file, 0));
        !files.is_empty()
    }

    /// Changes the last byte of a chunk's oldest version. Reads are not verified, so a client that got a newer
    /// one would see the damage before the member does.
    pub(super) fn corrupt_chunk(&self, context: &RunContext, file: File, chunk: &Range<u64>) {
        let front = self.device.borrow().read(file, chunk.start, 20);
        let versions: u32 = front[8..16].iter().map(|bits| bits.count_ones()).sum();
        // A compaction has thinned it, so its oldest version may be a current one.
        if versions < u64::BITS {
            return;
        }
        self.corrupts_next_chunk.set(false);
        let first_len = u32::from_le_bytes(front[16..].try_into().expect("four bytes"));
        context.on_cue(Cue::FlippedChunk, self.at);
        self.flip(
            context.now.get(),
            file,
            chunk.start + u64::from(16 + 4 * versions + first_len - 1),
        );
    }

    fn flip(&self, now: Instant, file: File, at: u64) {
        let mut device = self.device.borrow_mut();
        device.rot(file, usize::try_from(at).expect("it is within the file"), 0);
        let files = device.list().into_iter().filter(|(file, _)| matches!(file, File::State(_)));
        let passes = files.map(|(_, len)| len).sum::<u64>() / BYTES_PER_MILLISECOND;
        self.scrub_deadline.set(Some(now.after(DETECTION_TIME + Duration::from_millis(passes))));
        self.rotten.set(true);
    }

    pub(super) fn check_scrub(&self, context: &RunContext) -> Result<(), Violation> {
        let Some(deadline) = self.scrub_deadline.get() else { return Ok(()) };
        let (now, mut faults) = (context.now.get(), context.faults_of(self.at));
        faults.is_disk_damaged = false;
        // Other faults of the member may hold it up for any time.
        let is_excused = faults != Default::default();
        if now < deadline && !is_excused {
            return Ok(());
        }
        self.scrub_deadline.take();
        let Some(handle) = self.handle.borrow().clone() else { return Ok(()) };
        let has_withdrawn = handle.health().is_damaged() && handle.status().leader != self.id.get();
        if is_excused || has_withdrawn || self.is_checkpoint_intact() {
            return Ok(());
        }
        Err(Violation::new("scrub", format!("{} goes on with a damaged checkpoint", self.name())))
    }

    fn is_checkpoint_intact(&self) -> bool {
        self.device.borrow_mut().recover().is_some_and(|it| it.passed_over.is_none())
    }
}
