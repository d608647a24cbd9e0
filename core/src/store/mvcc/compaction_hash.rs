//! The hash that etcd computes during a compaction, without a pass over the whole store.
//!
//! For a compaction from revision P to C it covers all versions after P up to C, and of the older ones those that
//! the compaction keeps. A first pass over the changes from P to C finds what they make dead. A second one goes
//! through the chunks. Those with such changes are verified and read, because their links decide what is removed.
//! Older ones have a [digest](super::digest), and are read only around the versions that they lose.

use super::chunk::CHUNK_POSITIONS;
use super::digest::{ChunkDigest, PartialHash, VersionHasher};
use super::hash::{BYTES_PER_VISIT, Hash};
use super::history::History;
use super::positions::Positions;
use super::read_ahead::ReadAhead;
use super::state::State;
use super::verify::DamagedChunk;
use crate::basics::set_bits;
use alloc::vec::Vec;

/// Computes that hash in bounded steps. All earlier compactions have finished, so no version dies meanwhile.
#[derive(Clone, Debug)]
pub(super) struct CompactionHasher {
    hash: Hash,
    /// The first chunk that may have changes from P on.
    first_new_chunk: u64,
    /// The first position after P.
    previous_end: u64,
    /// The first position after C.
    end: u64,
    /// The superseded versions and the tombstones, which the hash of no later compaction covers.
    dropped: Positions,
    /// Where the first pass is.
    position: u64,
    /// Where the second pass is.
    next_chunk: u64,
}

/// The second pass's work on one chunk. Sets of versions have a bit for each slot.
#[derive(Debug)]
struct ChunkVisit {
    chunk: u64,
    /// The versions in this hash.
    hashed: u64,
    /// The versions in the chunk's next digest.
    kept: u64,
    reading: ChunkReading,
    /// The work, in visited records.
    cost: usize,
}

#[derive(Clone, Copy, Debug)]
enum ChunkReading {
    /// Its digest has this result.
    Nothing(PartialHash),
    /// The spans of its digest with these slots.
    Spans(u64),
    Whole,
}

impl CompactionHasher {
    pub(super) fn new(history: &History, previous: i64, revision: i64) -> CompactionHasher {
        let position = history.position_of(previous);
        CompactionHasher {
            hash: Hash { hash: VersionHasher::of_bucket().crc(), revision, compacted: previous },
            first_new_chunk: position / CHUNK_POSITIONS,
            previous_end: history.position_of(previous.saturating_add(1)),
            end: history.position_of(revision.saturating_add(1)),
            dropped: Positions::default(),
            position,
            next_chunk: 0,
        }
    }

    /// Processes about `max` records, but at least a chunk. Returns the hash once it is complete.
    pub(super) fn step(
        &mut self,
        state: &mut State,
        max: usize,
    ) -> Result<Option<Hash>, DamagedChunk> {
        let State { history, read_ahead, .. } = state;
        let mut left = max - self.find_dropped(history, max);
        let mut visits = Vec::new();
        while left > 0
            && let Some(visit) = self.next_visit(history)
        {
            left = left.saturating_sub(visit.cost);
            visits.push(visit);
        }
        if let Some(read_ahead) = read_ahead {
            announce(history, &visits, *read_ahead);
        }
        for visit in visits {
            let part = visit.hash(history).ok_or_else(|| history.origin.set())?;
            self.hash.hash = part.continue_from(self.hash.hash);
        }
        Ok((left > 0).then_some(self.hash))
    }

    /// Continues the first pass. Returns the number of changes: fewer than `max` at its end.
    fn find_dropped(&mut self, history: &History, max: usize) -> usize {
        let (mut count, end) = (0, self.end);
        for found in history.scan(self.position).take(max).take_while(|it| it.position < end) {
            if let Some(prev) = found.prev() {
                self.dropped.insert(prev);
            }
            if found.link.tombstone {
                self.dropped.insert(found.position);
            }
            (self.position, count) = (found.position + 1, count + 1);
        }
        count
    }

    fn next_visit(&mut self, history: &History) -> Option<ChunkVisit> {
        let first = history.next_live(self.next_chunk * CHUNK_POSITIONS);
        let chunk = first.filter(|at| *at < self.end)? / CHUNK_POSITIONS;
        self.next_chunk = chunk + 1;
        let live = history.live_slots(chunk) & slots_before(chunk, self.end);
        let kept = live & !self.dropped.slots(chunk);
        let hashed = kept | (live & !slots_before(chunk, self.previous_end));
        let digest = history.digest_with(chunk, kept).filter(|_| chunk < self.first_new_chunk);
        let (reading, slots, bytes) = match digest.map(|it| (it.whole, it.read_to_narrow(kept))) {
            Some((whole, (0, _))) => (ChunkReading::Nothing(whole), 0, 0),
            Some((_, (slots, bytes))) => (ChunkReading::Spans(slots), slots, bytes),
            None => (ChunkReading::Whole, live, history.chunk_bytes(chunk)),
        };
        set_bits(slots).for_each(|_| history.meter.count());
        let cost = 1 + slots.count_ones() as usize + bytes / BYTES_PER_VISIT;
        Some(ChunkVisit { chunk, hashed, kept, reading, cost })
    }
}

impl ChunkVisit {
    /// Returns the chunk's part of the hash, and leaves a digest for the next one; `None` if it is damaged.
    fn hash(&self, history: &mut History) -> Option<PartialHash> {
        let ChunkVisit { chunk, hashed, kept, .. } = *self;
        let digest = match (self.reading, history.records_of(chunk)) {
            (ChunkReading::Nothing(hash), _) => return Some(hash),
            (_, None) => return self.hash_directly(history),
            (ChunkReading::Spans(_), Some(records)) => {
                let digest = history.digest_with(chunk, kept).expect("the spans are its own");
                digest.narrowed(records, kept)?
            }
            (ChunkReading::Whole, Some(records)) => {
                history.verify(chunk).ok()?;
                ChunkDigest::of(records, kept)?
            }
        };
        let hash = if hashed == kept { digest.whole } else { self.hash_directly(history)? };
        history.set_digest(chunk, digest);
        Some(hash)
    }

    fn hash_directly(&self, history: &History) -> Option<PartialHash> {
        let mut hasher = VersionHasher::new();
        for slot in set_bits(self.hashed) {
            let found = history.get(self.chunk * CHUNK_POSITIONS + u64::from(slot))?;
            hasher.add(&found.link, found.record);
        }
        hasher.partial()
    }
}

/// Spans lie all over the files. Whole chunks follow each other, so the kernel reads them ahead by itself.
fn announce(history: &History, visits: &[ChunkVisit], read_ahead: ReadAhead) {
    let spans = visits.iter().filter_map(|visit| match visit.reading {
        ChunkReading::Spans(slots) => Some((history.records_of(visit.chunk)?, slots)),
        ChunkReading::Nothing(_) | ChunkReading::Whole => None,
    });
    read_ahead(&mut spans.clone().filter_map(|(records, _)| records.front()));
    read_ahead(&mut spans.flat_map(|(records, slots)| records.packed_runs(slots)));
}

/// The slots of a chunk whose positions are below `end`.
fn slots_before(chunk: u64, end: u64) -> u64 {
    match end.saturating_sub(chunk * CHUNK_POSITIONS) {
        CHUNK_POSITIONS.. => u64::MAX,
        count => (1 << count) - 1,
    }
}

#[cfg(test)]
mod tests;
