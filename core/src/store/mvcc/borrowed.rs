//! Tombstones that outgrow the budget of memory before a checkpoint takes them.
//!
//! A few bytes of the log can delete gigabytes of keys, and no member may refuse a committed entry. But a
//! tombstone's record is the first field of the version that it deletes, which is in a mapped file. So a sealed
//! chunk can keep just the headers of its tombstones, and *borrow* their records. It reads, weighs and encodes
//! as before, so no decision depends on this.
//!
//! Its keys are then scattered over the files, which slows down whoever reads them. So only deletions beyond
//! the budget, on a full disk or in a tool borrow.

use super::chunk::{CHUNK_POSITIONS, ChunkRecords, RecordLink, step_back};
use super::history::{History, slot};
use super::read_ahead::ReadAhead;
use super::store::Store;
use crate::basics::{SparseMap, set_bits};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

const SLOTS: usize = CHUNK_POSITIONS as usize;

/// The chunks that a step of a release goes through. Each may have a lender for every slot.
const RELEASE_STEP_CHUNKS: usize = 64;

/// A store's part in borrowing. Its views have none, so that they keep no file mapped for it.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyLending {
    /// What new chunks borrow from, and the next of them.
    offer: Option<(Arc<Lenders>, u64)>,
    /// No chunk before this one borrows, unless a release has yet to see it; `None` if none does.
    first_borrower: Option<u64>,
    release: Option<LenderRelease>,
}

/// Gathers the chunks that are still borrowed from, and then makes them the only lenders.
#[derive(Clone, Debug)]
struct LenderRelease {
    unseen: Range<u64>,
    /// The borrowers that were seen, and still have their old lenders.
    borrowers: Vec<u64>,
    lenders: Arc<Lenders>,
}

/// Chunks by number, of which the mapped ones lend. They outlast a compaction, which may keep a tombstone and remove what it deletes.
#[derive(Clone, Debug)]
struct Lenders {
    chunks: SparseMap<ChunkRecords>,
    read_ahead: Option<ReadAhead>,
}

/// The body of a chunk that borrows.
#[derive(Clone, Debug)]
pub(super) struct BorrowingBody {
    own: Arc<OwnParts>,
    lenders: Arc<Lenders>,
}

#[derive(Debug)]
struct OwnParts {
    first_position: u64,
    /// The headers of all slots, each with its record unless that is borrowed, and where they end.
    bytes: Box<[u8]>,
    ends: [u16; SLOTS],
    /// The slots that borrow, and how many bytes.
    borrowers: u64,
    borrowed_lens: [u32; SLOTS],
}

impl Store {
    /// Lets the chunks that are sealed from now on borrow, until a file takes any.
    pub(crate) fn lend_keys(&mut self) {
        let (history, read_ahead) = (&self.state.history, self.state.read_ahead);
        self.lending.offer.get_or_insert_with(|| {
            (Arc::new(Lenders { chunks: history.share_chunks(), read_ahead }), history.sealed())
        });
    }

    /// Ends that, and runs the first step of a release: the store lets go of the files that chunks have left, whose
    /// space a checkpoint is about to free.
    pub(crate) fn begin_release(&mut self) {
        let KeyLending { first_borrower, release, .. } = core::mem::take(&mut self.lending);
        let unseen = release.map(|it| it.unseen).filter(|it| !it.is_empty());
        let first = first_borrower.into_iter().chain(unseen.map(|it| it.start)).min();
        let (end, read_ahead) = (self.state.history.sealed(), self.state.read_ahead);
        self.lending.release = first.map(|first| LenderRelease {
            unseen: first..end,
            borrowers: Vec::new(),
            lenders: Arc::new(Lenders { chunks: SparseMap::default(), read_ahead }),
        });
        self.continue_release();
    }

    /// Whether a release needs more steps. That is no decision: a recorded store borrows nothing.
    pub(crate) fn is_releasing(&self) -> bool {
        self.lending.release.is_some()
    }

    pub(crate) fn continue_release(&mut self) {
        for _ in 0..RELEASE_STEP_CHUNKS {
            self.lending.release_next(&mut self.state.history);
        }
    }

    /// A whole release at once.
    pub(crate) fn release_lenders(&mut self) {
        self.begin_release();
        while self.is_releasing() {
            self.continue_release();
        }
    }
}

impl LenderRelease {
    /// The next chunk, unless all were seen.
    fn next_unseen<'a>(&mut self, history: &'a History) -> Option<(u64, &'a ChunkRecords)> {
        let next = history.records_from(self.unseen.start).next();
        let next = next.filter(|(number, _)| self.unseen.contains(number));
        self.unseen.start = next.map_or(self.unseen.end, |(number, _)| number + 1);
        next
    }

    /// The oldest borrower comes first. Its lenders have all records that later versions of them have.
    fn gather(&mut self, number: u64, body: &BorrowingBody, history: &History) {
        let chunks = &mut Arc::make_mut(&mut self.lenders).chunks;
        for lender in body.sources().map(|at| at / CHUNK_POSITIONS) {
            chunks.get_or_insert(lender, || body.lenders.newest_copy(lender, history));
        }
        self.borrowers.push(number);
    }

    /// Gives the new lenders to a chunk, unless it was stored or compacted since it was seen.
    fn reassign(&self, number: u64, history: &mut History) {
        if let Some(body) = history.records_of(number).and_then(ChunkRecords::borrowing) {
            let (own, lenders) = (Arc::clone(&body.own), Arc::clone(&self.lenders));
            history.set_borrowing(number, BorrowingBody { own, lenders });
        }
    }
}

impl KeyLending {
    /// Shrinks the chunks that were sealed since the last call, if keys are lent.
    pub(super) fn shrink_sealed(&mut self, history: &mut History) {
        let Some((lenders, next)) = &mut self.offer else { return };
        for number in core::mem::replace(next, history.sealed())..history.sealed() {
            let records = history.records_of(number);
            if let Some(body) = records.and_then(|it| BorrowingBody::of(number, it, lenders)) {
                history.set_borrowing(number, body);
                self.first_borrower.get_or_insert(number);
            }
        }
    }

    pub(super) fn withdraw_offer(&mut self) {
        self.offer = None;
    }

    /// Takes a release one chunk further.
    fn release_next(&mut self, history: &mut History) {
        let Some(release) = &mut self.release else { return };
        if let Some((number, records)) = release.next_unseen(history) {
            let Some(body) = records.borrowing() else { return };
            release.gather(number, body, history);
            self.first_borrower = Some(self.first_borrower.map_or(number, |it| it.min(number)));
        } else if let Some(number) = release.borrowers.pop() {
            release.reassign(number, history);
        } else {
            self.release = None;
        }
    }
}

impl Lenders {
    fn is_mapped(&self, at: u64) -> bool {
        self.chunks.get(at / CHUNK_POSITIONS).is_some_and(ChunkRecords::is_mapped)
    }

    /// The version at a position, with its header.
    fn get(&self, at: u64) -> Option<&[u8]> {
        self.chunks.get(at / CHUNK_POSITIONS)?.get(slot(at))
    }

    /// One of them, from the file in which the history has it now, if it has all of it.
    fn newest_copy(&self, number: u64, history: &History) -> ChunkRecords {
        let lender = self.chunks.get(number).expect("it was borrowed from");
        let current = history.records_of(number).filter(|it| it.present == lender.present);
        current.unwrap_or(lender).clone()
    }
}

impl BorrowingBody {
    /// `None` if the chunk has nothing to borrow, or large values of its own.
    fn of(number: u64, records: &ChunkRecords, lenders: &Arc<Lenders>) -> Option<BorrowingBody> {
        let first_position = number * CHUNK_POSITIONS;
        let (mut bytes, mut ends) = (Vec::new(), [0; SLOTS]);
        let (mut borrowers, mut borrowed_lens) = (0, [0; SLOTS]);
        for (nth, at) in (first_position..).take(SLOTS).enumerate() {
            let mut own = records.get(slot(at)).unwrap_or_default();
            let record = RecordLink::skip(own);
            let deleted = deleted_by(at, own).filter(|at| lenders.is_mapped(*at));
            let deleted = deleted.and_then(|at| lenders.get(at));
            if deleted.is_some_and(|it| RecordLink::skip(it).starts_with(record)) {
                borrowers |= 1 << nth;
                borrowed_lens[nth] = u32::try_from(record.len()).ok()?;
                own = &own[..own.len() - record.len()];
            }
            ends[nth] = u16::try_from(bytes.len() + own.len()).ok()?;
            bytes.extend_from_slice(own);
        }
        let bytes = bytes.as_slice().into();
        let own = Arc::new(OwnParts { first_position, bytes, ends, borrowers, borrowed_lens });
        (borrowers != 0).then(|| BorrowingBody { own, lenders: Arc::clone(lenders) })
    }

    /// The header at a slot, with its record unless that is borrowed.
    pub(super) fn own(&self, slot: u32) -> &[u8] {
        let end = |slot: u32| usize::from(self.own.ends[slot as usize]);
        &self.own.bytes[slot.checked_sub(1).map_or(0, end)..end(slot)]
    }

    pub(super) fn borrowed_len(&self, slot: u32) -> usize {
        self.own.borrowed_lens[slot as usize] as usize
    }

    /// What follows the slot's own bytes. A lender that damage has made unreadable shows in the checksum.
    pub(super) fn borrowed(&self, slot: u32) -> &[u8] {
        // Most readers go through the whole chunk.
        if slot == self.own.borrowers.trailing_zeros() {
            self.announce();
        }
        let deleted = self.source(slot).and_then(|at| self.lenders.get(at));
        let record = deleted.and_then(|it| RecordLink::skip(it).get(..self.borrowed_len(slot)));
        record.unwrap_or_default()
    }

    fn announce(&self) {
        let Lenders { chunks, read_ahead: Some(read_ahead) } = &*self.lenders else { return };
        read_ahead(&mut self.sources().filter_map(|at| chunks.get(at / CHUNK_POSITIONS)?.front()));
        read_ahead(&mut set_bits(self.own.borrowers).filter_map(|slot| {
            let deleted = self.lenders.get(self.source(slot)?)?;
            // The two headers are about as long.
            Some(&deleted[..deleted.len().min(self.own(slot).len() + self.borrowed_len(slot))])
        }));
    }

    /// The positions that it borrows from.
    fn sources(&self) -> impl Iterator<Item = u64> {
        set_bits(self.own.borrowers).filter_map(|slot| self.source(slot))
    }

    fn source(&self, slot: u32) -> Option<u64> {
        deleted_by(self.own.first_position + u64::from(slot), self.own(slot))
    }
}

/// The position of the version that the one with this position and header deletes.
fn deleted_by(at: u64, mut header: &[u8]) -> Option<u64> {
    let link = RecordLink::decode(0, &mut header).filter(|link| link.tombstone)?;
    step_back(at, link.prev)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::Rng;
    use crate::command::{Delete, Keys, Put};
    use crate::store::mvcc::{Chunk, KvView};
    use bytes::Bytes;
    use std::format;

    const KEYS: u64 = 400;

    fn key(nth: u64) -> Bytes {
        format!("{nth:04}").repeat(1 + nth as usize % 50).into()
    }

    fn put(store: &mut Store, nth: u64) {
        let put = Put { key: key(nth * 7 % KEYS), value: key(nth), ..Put::default() };
        store.put(&put, &|_| true).expect("a plain put");
    }

    fn delete(store: &mut Store, from: u64, keys: u64) {
        let keys = Keys::Span { from: key(from), to: key(from + keys) };
        store.delete(&Delete { keys, prev_kv: false });
    }

    /// Moves the chunks of a view into new files, and returns those.
    fn end_checkpoint(store: &mut Store, view: KvView) -> Vec<Chunk> {
        let copy = |chunk: Chunk| Chunk { bytes: chunk.bytes.to_vec().into(), ..chunk };
        let files = view.chunks().map(copy).filter(|chunk| store.adopt(chunk)).collect();
        store.begin_release();
        files
    }

    fn count_borrowers(store: &Store) -> usize {
        store.state.history.records_from(0).filter_map(|(_, it)| it.borrowing()).count()
    }

    fn change(store: &mut Store, checkpoint: &mut KvView, draw: u64) {
        let from = draw / 8 % KEYS;
        store.continue_release();
        match draw % 8 {
            0 | 1 => (from..from + 200).for_each(|nth| put(store, nth)),
            2 | 3 => delete(store, from, 200),
            4 => _ = store.compact(store.revision() - (from % 2).cast_signed()),
            5 => (0..8).for_each(|_| _ = store.compact_step(from as usize)),
            6 => _ = store.defragment_step(0, from),
            _ => _ = end_checkpoint(store, core::mem::replace(checkpoint, store.view())),
        }
    }

    #[test]
    fn a_store_that_borrows_reads_weighs_and_encodes_as_any_other() {
        let (mut rng, mut borrowers) = (Rng::new(1), 0);
        let mut both = [Store::new(), Store::new()].map(|store| (store.view(), store));
        for _ in 0..400 {
            both[0].1.lend_keys();
            let draw = rng.next_u64();
            let [borrowing, plain] = both.each_mut().map(|(checkpoint, store)| {
                change(store, checkpoint, draw);
                let view = store.view();
                let bytes = (Vec::from_iter(view.chunks()), Vec::from_iter(view.records()));
                let hashes = (view.hash(0).expect("intact"), view.compaction_hashes().to_vec());
                (bytes, hashes, view.usage(), store.take_events())
            });
            assert!(borrowing == plain);
            borrowers += count_borrowers(&both[0].1);
        }
        assert!(borrowers > 100, "{borrowers}");
    }

    #[test]
    fn files_that_a_checkpoint_has_rewritten_are_let_go() {
        let mut store = Store::new();
        (0..KEYS).for_each(|nth| put(&mut store, nth));
        let view = store.view();
        let old_files = end_checkpoint(&mut store, view.clone());
        store.lend_keys();
        delete(&mut store, 0, KEYS);
        let hash = store.view().hash(0);
        end_checkpoint(&mut store, view);
        assert!(count_borrowers(&store) > 0 && old_files.iter().all(|it| it.bytes.is_unique()));
        assert_eq!(store.view().hash(0), hash);
    }

    #[test]
    fn a_long_release_goes_on_beside_writes_and_may_begin_again_at_any_step() {
        const MANY: u64 = 100 * CHUNK_POSITIONS;
        let fill = |store: &mut Store, nth: u64| {
            let put = Put { key: format!("{:04}", nth * 7 % MANY).into(), ..Put::default() };
            store.put(&put, &|_| true).expect("a plain put");
        };
        for steps_before in 0..4 {
            let mut store = Store::new();
            (0..MANY).for_each(|nth| fill(&mut store, nth));
            let view = store.view();
            let oldest_files = end_checkpoint(&mut store, view.clone());
            store.lend_keys();
            store.delete(&Delete { keys: Keys::All, prev_kv: false });
            let (revision, hash) = (store.revision(), store.view().hash(0));

            let old_files = end_checkpoint(&mut store, view.clone());
            assert!(store.is_releasing());
            (0..steps_before).for_each(|_| store.continue_release());
            end_checkpoint(&mut store, view);
            while store.is_releasing() {
                (0..CHUNK_POSITIONS).for_each(|nth| fill(&mut store, nth));
                store.continue_release();
            }
            assert_eq!(count_borrowers(&store), 100);
            assert!(oldest_files.iter().chain(&old_files).all(|it| it.bytes.is_unique()));
            assert_eq!(store.view().hash(revision).map(|it| it.hash), hash.map(|it| it.hash));
        }
    }
}
