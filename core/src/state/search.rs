//! Finds the frames that a checkpoint or a rewrite must append. The search is done in steps,
//! because the history may have millions of chunks and the event loop has other work.

use super::frame::{Frame, FrameKind, encode_numbers};
use super::image::{CheckpointImage, Chunks};
use super::usage::SpaceUsage;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// The maximum number of chunks that one step examines.
const CHUNKS_PER_STEP: usize = 512;

/// A step ends when it has found this many bytes. Their checksum is computed next, which takes about
/// a millisecond for a few megabytes.
const FOUND_BYTES: u64 = 1024 * 1024;

/// The maximum number of removed chunks in one frame.
const GONE_MAX: usize = 8192;

/// The remaining search.
#[derive(Debug)]
pub(super) enum ChunkSearch {
    /// Find the parts of the image that the files do not contain.
    Changes {
        /// The next chunk to examine.
        next: u64,
        /// Whether the files contain the chunks of another lineage.
        replaced: bool,
        /// Chunks in the files that the image does not contain.
        gone: Vec<u64>,
    },
    /// Find the live parts of a file: these chunks, and the other frames.
    Rewriting { file: u64, chunks: VecDeque<u64> },
    /// The search is complete.
    Complete,
}

impl ChunkSearch {
    /// A search for changes. If the state was `replaced`, everything is new.
    pub(super) fn for_changes(replaced: bool) -> ChunkSearch {
        ChunkSearch::Changes { next: 0, replaced, gone: Vec::new() }
    }

    /// A search for the live parts of a file.
    pub(super) fn rewriting(file: u64, ledger: &SpaceUsage) -> ChunkSearch {
        ChunkSearch::Rewriting { file, chunks: ledger.live_in(file).into() }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self, ChunkSearch::Complete)
    }

    /// Examines some more chunks, and after the last one all other parts.
    pub(super) fn search_step(
        &mut self,
        image: &CheckpointImage,
        chunks: &Chunks,
        ledger: &SpaceUsage,
        todo: &mut VecDeque<Frame>,
    ) {
        let mut found = 0;
        for _ in 0..CHUNKS_PER_STEP {
            let Some(bytes) = self.examine_next_chunk(chunks, ledger, todo) else {
                self.push_remaining(image, ledger, todo);
                *self = ChunkSearch::Complete;
                return;
            };
            found += bytes;
            if found >= FOUND_BYTES {
                return;
            }
        }
    }

    /// Examines the next chunk. Returns the number of bytes to append for it, or `None` if there
    /// are no more chunks.
    fn examine_next_chunk(
        &mut self,
        chunks: &Chunks,
        ledger: &SpaceUsage,
        todo: &mut VecDeque<Frame>,
    ) -> Option<u64> {
        let found = match self {
            ChunkSearch::Changes { next, replaced, gone } => {
                let chunk = chunks.first_from(*next);
                let end = chunk.as_ref().map_or(u64::MAX, |chunk| chunk.number);
                let missing = ledger.live_from(*next).take_while(|number| *number < end);
                gone.extend(missing);
                let chunk = chunk?;
                *next = end + 1;
                let known = ledger.chunk_position(end);
                let anew = |version| version != chunk.version && !mutant!(ThinnedChunkStays);
                let is_new = *replaced
                    || known
                        .is_none_or(|place| anew(place.version) || ledger.is_damaged(place.file));
                is_new.then_some(chunk)
            }
            ChunkSearch::Rewriting { chunks: numbers, .. } => {
                let number = numbers.pop_front()?;
                let version = ledger.chunk_position(number).map(|place| place.version);
                let held = chunks.first_from(number);
                let held = held.filter(|it| it.number == number && Some(it.version) == version);
                Some(held.expect("the files hold what the finished checkpoint holds"))
            }
            ChunkSearch::Complete => return None,
        };
        let found = found.map(Frame::chunk);
        let bytes = found.as_ref().map_or(0, Frame::bytes);
        todo.extend(found);
        Some(bytes)
    }

    fn push_remaining(
        &self,
        image: &CheckpointImage,
        ledger: &SpaceUsage,
        todo: &mut VecDeque<Frame>,
    ) {
        match self {
            ChunkSearch::Changes { gone, .. } => {
                push_removed_chunks(todo, gone);
                push_singles(todo, image, ledger);
            }
            ChunkSearch::Rewriting { file, .. } => {
                push_removed_chunks(todo, &ledger.removals_in(*file));
                // From the image: the ledger's bodies may be mapped, and have no checksum.
                let mut moved = singles(image).to_vec();
                moved.retain(|(kind, _)| ledger.file_of_single(*kind) == Some(*file));
                moved.sort_unstable_by_key(|(kind, _)| *kind);
                todo.extend(
                    moved.into_iter().map(|(kind, body)| Frame::single(kind, body.clone())),
                );
            }
            ChunkSearch::Complete => {}
        }
    }
}

/// The frames that repeat the removals which damaged files record. They must precede the chunks of a
/// checkpoint, which may use those numbers again.
pub(super) fn removals_in_damaged_files(ledger: &SpaceUsage) -> VecDeque<Frame> {
    let mut frames = VecDeque::new();
    for (file, _) in ledger.files.iter().filter(|(_, usage)| usage.is_damaged) {
        push_removed_chunks(&mut frames, &ledger.removals_in(*file));
    }
    frames
}

fn push_removed_chunks(todo: &mut VecDeque<Frame>, numbers: &[u64]) {
    for numbers in numbers.chunks(GONE_MAX) {
        todo.push_back(Frame::single(FrameKind::RemovedChunks, encode_numbers(numbers)));
    }
}

fn push_singles(todo: &mut VecDeque<Frame>, image: &CheckpointImage, ledger: &SpaceUsage) {
    for (kind, body) in singles(image) {
        let is_lost = ledger.file_of_single(kind).is_some_and(|file| ledger.is_damaged(file));
        if is_lost || ledger.single(kind) != Some(body) {
            todo.push_back(Frame::single(kind, body.clone()));
        }
    }
}

/// The parts of a checkpoint beside its chunks. The last one is required, so a transfer that lacks its
/// end is refused.
pub(super) fn singles(image: &CheckpointImage) -> [(FrameKind, &Bytes); 7] {
    [
        (FrameKind::Tail, &image.tail),
        (FrameKind::Dead, &image.dead),
        (FrameKind::Leases, &image.leases),
        (FrameKind::Alarms, &image.alarms),
        (FrameKind::Cluster, &image.cluster),
        (FrameKind::Auth, &image.auth),
        (FrameKind::Config, &image.config),
    ]
}
