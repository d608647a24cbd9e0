//! Finds the frames that a checkpoint or a rewrite must append. The search is done in steps,
//! because the history may have millions of chunks and the event loop has other work.
//!
//! A compaction may thin every chunk, and a checkpoint that wrote them all would need room for a second store. So
//! thinned chunks are *deferred*: they stay as they are in their files, and the checkpoint lists what they have lost
//! as dead. Rewrites thin them, and each frees its file.

use super::frame::{Frame, FrameKind, encode_numbers, frame_bytes};
use super::image::{CheckpointImage, Chunks};
use super::usage::SpaceUsage;
use crate::basics::limits::PAGE;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// The maximum number of chunks that one step examines.
pub(super) const CHUNKS_PER_STEP: usize = 512;

/// A step ends when it has found this many bytes. Their checksum is computed next, which takes about
/// a millisecond for a few megabytes.
const FOUND_BYTES: u64 = 1024 * 1024;

/// The maximum number of removed chunks in one frame, which one step enters in the ledger.
const GONE_MAX: usize = 1024;

/// The removals that take as long to pass over as it takes to look up a chunk: they lie side by side.
const REMOVALS_PER_VISIT: usize = 32;
const REMOVALS_PER_STEP: usize = REMOVALS_PER_VISIT * CHUNKS_PER_STEP;

/// The remaining search.
#[derive(Debug)]
pub(super) enum ChunkSearch {
    /// Find the parts of the image that the files do not contain.
    Changes {
        /// The next chunk to examine.
        next: u64,
        /// Whether the files contain the chunks of another lineage.
        replaced: bool,
        /// Chunks in the files that the image does not contain, until they fill a frame.
        gone: Vec<u64>,
        /// The number and the live records of each chunk that has dead ones, encoded.
        dead: Vec<u8>,
        /// The number and the version of each deferred chunk, encoded.
        deferred: Vec<u8>,
    },
    /// Find the live parts of a file: those of these chunks that have not moved on, and the other frames.
    Rewriting { file: u64, chunks: VecDeque<u64>, removals: RemovalSearch },
    /// The search is complete.
    Complete,
}

impl ChunkSearch {
    /// A search for changes. If the state was `replaced`, everything is new.
    pub(super) fn for_changes(replaced: bool) -> ChunkSearch {
        ChunkSearch::Changes {
            next: 0,
            replaced,
            gone: Vec::new(),
            dead: Vec::new(),
            deferred: Vec::new(),
        }
    }

    /// A search for the live parts of a file.
    pub(super) fn rewriting(file: u64, ledger: &SpaceUsage) -> ChunkSearch {
        let removals = RemovalSearch { files: alloc::vec![file], next: 0 };
        ChunkSearch::Rewriting { file, chunks: ledger.chunks_in(file).into(), removals }
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self, ChunkSearch::Complete)
    }

    /// Examines some more chunks, and after the last one all other parts.
    pub(super) fn search_step(
        &mut self,
        image: &mut CheckpointImage,
        chunks: &Chunks,
        ledger: &mut SpaceUsage,
        todo: &mut VecDeque<Frame>,
    ) {
        let mut found = 0;
        for _ in 0..if mutant!(SearchesAtOnce) { usize::MAX } else { CHUNKS_PER_STEP } {
            ledger.visits += 1;
            let Some(bytes) = self.examine_next_chunk(chunks, ledger, todo) else {
                if self.push_remaining(image, ledger, todo) {
                    *self = ChunkSearch::Complete;
                }
                return;
            };
            found += bytes;
            if found >= FOUND_BYTES {
                return;
            }
        }
    }

    /// Examines the next chunk. Returns the number of bytes to read for it, or `None` if there
    /// are no more chunks.
    fn examine_next_chunk(
        &mut self,
        chunks: &Chunks,
        ledger: &mut SpaceUsage,
        todo: &mut VecDeque<Frame>,
    ) -> Option<u64> {
        let found = match self {
            ChunkSearch::Changes { next, replaced, gone, dead, deferred } => {
                let chunk = chunks.first_version_from(*next);
                let end = chunk.map_or(u64::MAX, |(number, _)| number);
                if let Some(number) = ledger.live_from(*next).next().filter(|it| *it < end) {
                    gone.push(number);
                    if gone.len() == GONE_MAX {
                        push_removed_chunks(todo, &core::mem::take(gone));
                    }
                    *next = number + 1;
                    return Some(0);
                }
                let (number, version) = chunk?;
                *next = number + 1;
                dead.extend(
                    chunks.dead_in(number).into_iter().flatten().flat_map(u64::to_le_bytes),
                );
                let stored = ledger.chunk_position(number);
                let stored = stored.filter(|it| !*replaced && !ledger.is_damaged(it.file));
                match stored {
                    Some(it) if it.version == version || mutant!(ThinnedChunkStays) => None,
                    // The versions of listed chunks are opaque.
                    Some(it)
                        if matches!(chunks, Chunks::FromView(_))
                            && version & !it.live_version == 0 =>
                    {
                        deferred.extend([number, version].into_iter().flat_map(u64::to_le_bytes));
                        return Some(count_thinned(number, version, chunks, ledger));
                    }
                    _ => chunks.first_from(number),
                }
            }
            ChunkSearch::Rewriting { file, chunks: numbers, .. } => {
                let number = numbers.pop_front()?;
                let place = ledger.chunk_position(number).filter(|place| place.file == *file);
                let Some(version) = place.map(|place| place.live_version) else { return Some(0) };
                let held = chunks.first_from(number);
                let held = held.filter(|it| it.number == number && it.version == version);
                Some(held.expect("the files hold what the finished checkpoint holds"))
            }
            ChunkSearch::Complete => return None,
        };
        let found = found.map(Frame::chunk);
        let bytes = found.as_ref().map_or(0, Frame::bytes);
        todo.extend(found);
        Some(bytes)
    }

    /// Runs a step of the search for all other parts. Returns whether that was the last one.
    fn push_remaining(
        &mut self,
        image: &mut CheckpointImage,
        ledger: &mut SpaceUsage,
        todo: &mut VecDeque<Frame>,
    ) -> bool {
        match self {
            ChunkSearch::Changes { gone, dead, deferred, .. } => {
                dead.extend_from_slice(&image.dead);
                // A version has a bit for each record that is left, as the entries of that list have.
                if !mutant!(DeferredRecordsLive) {
                    dead.append(deferred);
                }
                image.dead = core::mem::take(dead).into_boxed_slice().into();
                push_removed_chunks(todo, gone);
                push_singles(todo, image, ledger);
            }
            ChunkSearch::Rewriting { file, removals, .. } => {
                removals.search_step(ledger, todo);
                if !removals.is_complete() {
                    return false;
                }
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
        true
    }
}

/// Counts what a deferred chunk has lost as dead space. Returns the number of bytes that this has read.
fn count_thinned(number: u64, version: u64, chunks: &Chunks, ledger: &mut SpaceUsage) -> u64 {
    if ledger.chunk_position(number).is_some_and(|it| it.live_version == version) {
        return 0;
    }
    let (_, len) = chunks.lens_from(number).next().expect("only chunks of a view are deferred");
    ledger.thin(number, version, frame_bytes(len));
    PAGE as u64
}

/// Finds the removals that some files record, which must be repeated before those files go.
#[derive(Debug)]
pub(super) struct RemovalSearch {
    /// Ascending, and none once the search is complete.
    files: Vec<u64>,
    /// The next chunk to examine.
    next: u64,
}

impl RemovalSearch {
    /// These removals must precede the chunks of a checkpoint, which may use their numbers again.
    pub(super) fn in_damaged_files(ledger: &SpaceUsage) -> RemovalSearch {
        let damaged = ledger.files.iter().filter(|(_, usage)| usage.is_damaged);
        RemovalSearch { files: damaged.map(|(file, _)| *file).collect(), next: 0 }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn search_step(&mut self, ledger: &mut SpaceUsage, todo: &mut VecDeque<Frame>) {
        let (mut found, mut examined) = (Vec::new(), 0);
        for (number, file) in ledger.removals_from(self.next).take(REMOVALS_PER_STEP) {
            found.extend(self.files.binary_search(&file).is_ok().then_some(number));
            (self.next, examined) = (number.saturating_add(1), examined + 1);
        }
        if examined < REMOVALS_PER_STEP {
            self.files.clear();
        }
        ledger.visits += (examined / REMOVALS_PER_VISIT) as u64;
        push_removed_chunks(todo, &found);
    }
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
