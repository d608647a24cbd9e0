//! Tracks the contents of the state files and which parts are live.
//!
//! The planner updates it when it appends frames, and recovery when it reads them. The last frame
//! with a chunk's number counts; the removal of a chunk is a frame, too.

use super::frame::{Frame, FrameKind, decode_numbers};
use super::manifest::ListedFile;
use super::number_stack::NumberStack;
use crate::basics::limits::{PAGE, STEP_WORK_MAX};
use crate::basics::{PagedMap, SparseMap};
use crate::storage::disk_budget::worth_freeing;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// The size that counts for the number of a removed chunk.
const NUMBER_BYTES: u64 = 8;

/// The frames of dropped files that one step forgets.
const FORGOTTEN_MAX: u64 = STEP_WORK_MAX / 2;

/// The file of a live chunk. An old store may have a chunk for each key, so this is kept small.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkPosition {
    pub version: u64,
    /// The version that checkpoints hold: a thinner one if the chunk is [deferred](super::search).
    pub live_version: u64,
    pub file: u64,
    /// The size of a frame with the live version.
    bytes: u32,
    /// The number of frames with the chunk's number, including older ones.
    copies: u32,
}

/// A removed chunk that still has frames in some file.
#[derive(Clone, Copy, Debug)]
struct DeadChunk {
    /// The file with the frame that records its removal.
    file: u64,
    copies: u32,
}

/// The newest frame of a kind that counts only once.
#[derive(Clone, Debug)]
struct NewestFrame {
    file: u64,
    body: Bytes,
}

/// The usage of one file.
#[derive(Clone, Debug, Default)]
pub(super) struct FileUsage {
    /// The file's length.
    pub len: u64,
    /// The offset where its frames end.
    pub end: u64,
    pub chain: u32,
    /// Whether the scrub has found damage. The next checkpoint takes nothing for stored that is in this file.
    pub is_damaged: bool,
    /// The size of its live frames.
    pub live: u64,
    /// The numbers of all chunks in the file.
    chunks: NumberStack,
}

impl FileUsage {
    /// Whether more than one part in `parts` of the file is dead.
    pub(super) fn has_dead_fraction(&self, parts: u64) -> bool {
        (self.end - self.live) * parts > self.end
    }

    /// The bytes that a rewrite would free, if it is worth that. The copy ends with a padded page, too.
    pub(super) fn garbage(&self) -> u64 {
        worth_freeing((self.end - self.live).saturating_sub(PAGE as u64), self.len)
    }
}

/// The usage of all files.
#[derive(Clone, Debug, Default)]
pub(super) struct SpaceUsage {
    pub files: BTreeMap<u64, FileUsage>,
    live: SparseMap<ChunkPosition>,
    dead: PagedMap<u64, DeadChunk>,
    singles: BTreeMap<FrameKind, NewestFrame>,
    /// The chunks that were looked up, added or removed, by which steps bound their work.
    pub visits: u64,
}

impl SpaceUsage {
    /// Adds a frame of `file`. Returns `None` if its contents are invalid.
    pub(super) fn add_frame(&mut self, file: u64, frame: &Frame) -> Option<()> {
        match frame.kind {
            FrameKind::Head | FrameKind::Listing => {}
            FrameKind::Chunk => self.add_chunk(file, frame)?,
            FrameKind::RemovedChunks => {
                for number in decode_numbers(&frame.body)? {
                    self.add_removed_chunk(file, number);
                }
            }
            FrameKind::Tail
            | FrameKind::Dead
            | FrameKind::Leases
            | FrameKind::Alarms
            | FrameKind::Cluster
            | FrameKind::Auth
            | FrameKind::Config => {
                let single = NewestFrame { file, body: frame.body.clone() };
                self.usage(file).live += frame.bytes();
                if let Some(old) = self.singles.insert(frame.kind, single) {
                    let bytes = Frame::single(frame.kind, old.body).bytes();
                    self.usage(old.file).live -= bytes;
                }
            }
        }
        Some(())
    }

    fn usage(&mut self, file: u64) -> &mut FileUsage {
        self.files.entry(file).or_default()
    }

    fn add_chunk(&mut self, file: u64, frame: &Frame) -> Option<()> {
        let (version, bytes) = (frame.version, u32::try_from(frame.bytes()).ok()?);
        let mut copies = 1;
        self.visits += 1;
        if let Some(old) = self.live.get(frame.number).copied() {
            copies += old.copies;
            self.usage(old.file).live -= u64::from(old.bytes);
        }
        if let Some(dead) = self.dead.remove(&frame.number) {
            copies += dead.copies;
            self.usage(dead.file).live -= NUMBER_BYTES;
        }
        let place = ChunkPosition { version, live_version: version, file, bytes, copies };
        *self.live.get_or_insert(frame.number, || place) = place;
        let usage = self.usage(file);
        usage.live += u64::from(bytes);
        usage.chunks.push(frame.number);
        Some(())
    }

    /// Notes that only this version of a live chunk, whose frame would have this size, is still needed.
    pub(super) fn thin(&mut self, number: u64, version: u64, bytes: u64) {
        let place = self.live.get_mut(number).expect("it is stored");
        assert_eq!(version & !place.live_version, 0, "a sealed chunk only loses records");
        // The size was read from a mapped file, and may be damaged.
        let (file, lost) =
            (place.file, place.bytes.saturating_sub(bytes.try_into().unwrap_or(u32::MAX)));
        (place.live_version, place.bytes) = (version, place.bytes - lost);
        self.usage(file).live -= u64::from(lost);
    }

    fn add_removed_chunk(&mut self, file: u64, number: u64) {
        self.visits += 1;
        let copies = if let Some(place) = self.live.get(number).copied() {
            self.live.remove(number);
            self.usage(place.file).live -= u64::from(place.bytes);
            place.copies
        } else if let Some(dead) = self.dead.get(&number).copied() {
            self.usage(dead.file).live -= NUMBER_BYTES;
            dead.copies
        } else {
            return; // All frames of the chunk are gone already.
        };
        self.dead.insert(number, DeadChunk { file, copies });
        self.usage(file).live += NUMBER_BYTES;
    }

    /// Sets the length of a file that was read, and the end of its frames.
    pub(super) fn close(&mut self, file: ListedFile, len: u64) {
        let usage = self.usage(file.number);
        usage.len = len;
        usage.end = file.len;
        usage.chain = file.chain;
    }

    /// The number after that of the last live chunk.
    pub(super) fn chunks_end(&self) -> u64 {
        self.live.last().map_or(0, |number| number + 1)
    }

    /// The live chunks from this number on, ascending.
    pub(super) fn live_from(&self, number: u64) -> impl Iterator<Item = u64> {
        self.live.iter_from(number).map(|(number, _)| number)
    }

    /// The chunks that have a frame in `file`, ascending.
    pub(super) fn chunks_in(&self, file: u64) -> Vec<u64> {
        let mut stack = self.files.get(&file).map(|it| it.chunks.clone()).unwrap_or_default();
        let mut chunks = Vec::from_iter(core::iter::from_fn(|| stack.pop()));
        chunks.sort_unstable();
        chunks.dedup();
        chunks
    }

    /// The location of a live chunk.
    pub(super) fn chunk_position(&self, number: u64) -> Option<&ChunkPosition> {
        self.live.get(number)
    }

    /// The body of the newest frame of a kind that counts only once.
    pub(super) fn single(&self, kind: FrameKind) -> Option<&Bytes> {
        self.singles.get(&kind).map(|single| &single.body)
    }

    /// The file with that frame.
    pub(super) fn file_of_single(&self, kind: FrameKind) -> Option<u64> {
        self.singles.get(&kind).map(|single| single.file)
    }

    /// The removed chunks from this number on, ascending, each with the file that records its removal.
    pub(super) fn removals_from(&self, number: u64) -> impl Iterator<Item = (u64, u64)> {
        self.dead.iter_from(&number).map(|(number, dead)| (*number, dead.file))
    }

    pub(super) fn is_damaged(&self, file: u64) -> bool {
        self.files.get(&file).is_some_and(|usage| usage.is_damaged)
    }

    /// Drops the files without live data, except `current`, and adds their numbers and lengths to `dropped`. Returns
    /// `false` if that needs a further step.
    pub(super) fn drop_dead(
        &mut self,
        current: Option<u64>,
        dropped: &mut Vec<(u64, u64)>,
    ) -> bool {
        let mut left = FORGOTTEN_MAX;
        // When a file is dropped, the record of a chunk's removal in another file may become
        // unnecessary.
        while let Some(file) = self.dead_file(current) {
            while let Some(number) = self.usage(file).chunks.pop() {
                self.forget_copy(number);
                left -= 1;
                if left == 0 {
                    return false;
                }
            }
            let usage = self.files.remove(&file).expect("the file was found above");
            dropped.push((file, usage.len));
        }
        true
    }

    fn dead_file(&self, current: Option<u64>) -> Option<u64> {
        let dead = |usage: &FileUsage| {
            usage.live == 0 || mutant!(HalfDeadIsDead) && usage.live * 2 < usage.end
        };
        let mut files = self.files.iter();
        files.find(|&(&file, usage)| Some(file) != current && dead(usage)).map(|(&file, _)| file)
    }

    fn forget_copy(&mut self, number: u64) {
        self.visits += 1;
        if let Some(place) = self.live.get_mut(number) {
            place.copies -= 1;
            assert!(place.copies > 0, "a live chunk's own frame counts");
            return;
        }
        let dead = self.dead.get_mut(&number).expect("a chunk with frames lives or is noted dead");
        dead.copies -= 1;
        if dead.copies == 0 {
            let file = dead.file;
            self.dead.remove(&number);
            if let Some(usage) = self.files.get_mut(&file) {
                usage.live -= NUMBER_BYTES;
            }
        }
    }

    /// The size of the live data in all files.
    pub(super) fn live(&self) -> u64 {
        self.files.values().map(|usage| usage.live).sum()
    }

    /// Counts the live bytes of each file anew.
    pub(super) fn assert_invariants(&self) {
        let chunks = self.live.iter_from(0).map(|(_, it)| (it.file, u64::from(it.bytes)));
        let removals = self.dead.iter().map(|(_, it)| (it.file, NUMBER_BYTES));
        let singles = self
            .singles
            .iter()
            .map(|(kind, it)| (it.file, Frame::single(*kind, it.body.clone()).bytes()));
        let mut counted: BTreeMap<u64, u64> = self.files.keys().map(|file| (*file, 0)).collect();
        for (file, bytes) in chunks.chain(removals).chain(singles) {
            *counted.entry(file).or_default() += bytes;
        }
        let accounted = self.files.iter().map(|(file, usage)| (*file, usage.live)).collect();
        assert_eq!(counted, accounted, "a file's live bytes are those of its live frames");
    }

    /// The files in the form of a manifest's list.
    pub(super) fn listed(&self) -> Vec<ListedFile> {
        let listed = |(&number, usage): (&u64, &FileUsage)| ListedFile {
            number,
            len: usage.end,
            chain: usage.chain,
        };
        self.files.iter().map(listed).collect()
    }
}
