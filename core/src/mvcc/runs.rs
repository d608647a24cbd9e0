//! Sorts the keys of a history in about as much memory as their index takes.
//!
//! The history may be larger than the memory, so it is read once and in order. Batches of its keys are sorted
//! into runs, which are freed while they are merged. A run stores only what a key adds to the one before it,
//! and cuts that short if it is long. The rest is read from the history in the rare case that it decides.

use super::history::History;
use super::leaf::{Slot, common_prefix_len};
use super::newest::{NewestVersion, sort};
use super::read_ahead::ReadAhead;
use crate::varint;
use alloc::collections::binary_heap::PeekMut;
use alloc::collections::{BinaryHeap, VecDeque};
use alloc::vec::Vec;
use core::cell::OnceCell;
use core::cmp::{Ordering, Reverse};
use core::mem;

/// The bytes that a run stores of a key, at most on average.
const STORED_KEY_BYTES: usize = 32;

/// A batch has one in so many of all versions, within the following limits.
const BATCHES: u64 = 64;
const BATCH_KEYS_MIN: u64 = 16;
const BATCH_KEYS_MAX: u64 = 32 * 1024;
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The unit in which a run is freed.
const BLOCK_BYTES: usize = 1024;

/// The flags of an entry in a run, below its position.
const IS_CUT: u64 = 1;
const IS_TOMBSTONE: u64 = 2;
const FLAG_BITS: u32 = 2;

/// Takes keys in any order.
pub(super) struct KeySorter<'a> {
    source: KeySource<'a>,
    batch_keys: u64,
    /// The keys of the batch, one after the other.
    keys: Vec<u8>,
    /// The length of each of them, and its version.
    slots: Vec<(usize, Slot)>,
    runs: Vec<KeyRun>,
}

impl<'a> KeySorter<'a> {
    pub(super) fn new(history: &'a History, read_ahead: Option<ReadAhead>) -> KeySorter<'a> {
        KeySorter {
            source: KeySource { history, read_ahead },
            batch_keys: (history.live_records / BATCHES).clamp(BATCH_KEYS_MIN, BATCH_KEYS_MAX),
            keys: Vec::new(),
            slots: Vec::new(),
            runs: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, key: &[u8], slot: Slot) {
        self.keys.extend_from_slice(key);
        self.slots.push((key.len(), slot));
        if self.slots.len() as u64 == self.batch_keys || self.keys.len() >= BATCH_BYTES_MAX {
            self.end_batch();
        }
    }

    fn end_batch(&mut self) {
        let mut rest = self.keys.as_slice();
        let version =
            |(len, slot)| NewestVersion::new(rest.split_off(..len).expect("it was pushed"), slot);
        let mut batch: Vec<_> = self.slots.drain(..).map(version).collect();
        sort(&mut batch);
        self.runs.push(KeyRun::of(&batch));
        self.keys.clear();
    }

    /// All keys in order, and the versions of a key by position.
    pub(super) fn into_sorted(mut self) -> impl Iterator<Item = SortedKey<'a>> {
        self.end_batch();
        let KeySorter { source, mut runs, .. } = self;
        let first = |(nth, run): (usize, &mut KeyRun)| Some(Reverse((run.pop(&[], source)?, nth)));
        let mut heads: BinaryHeap<_> = runs.iter_mut().enumerate().filter_map(first).collect();
        core::iter::from_fn(move || {
            let mut least = heads.peek_mut()?;
            let Reverse((key, nth)) = &mut *least;
            Some(match runs[*nth].pop(&key.start, source) {
                Some(next) => mem::replace(key, next),
                None => PeekMut::pop(least).0.0,
            })
        })
    }
}

/// Sorted keys. An entry has three varints (position and flags, the bytes shared with the entry before, the
/// bytes added), and then the added bytes.
struct KeyRun {
    blocks: VecDeque<Vec<u8>>,
    /// Where the next entry is in the first block.
    offset: usize,
}

impl KeyRun {
    fn of(sorted: &[NewestVersion<'_>]) -> KeyRun {
        let (mut blocks, mut block, mut entry) = (VecDeque::new(), Vec::new(), Vec::new());
        let (mut before, mut allowance): (&[u8], usize) = (&[], 0);
        for NewestVersion { key, slot, .. } in sorted {
            let shared = common_prefix_len(before, key);
            allowance += STORED_KEY_BYTES;
            let added = allowance.min(key.len() - shared);
            allowance -= added;
            before = &key[..shared + added];
            let cut = if before.len() < key.len() { IS_CUT } else { 0 };
            let tombstone = if slot.tombstone { IS_TOMBSTONE } else { 0 };
            varint::put(&mut entry, slot.position << FLAG_BITS | cut | tombstone);
            varint::put(&mut entry, shared as u64);
            varint::put(&mut entry, added as u64);
            entry.extend_from_slice(&before[shared..]);
            if !block.is_empty() && block.len() + entry.len() > BLOCK_BYTES {
                // A copy has no spare capacity.
                blocks.push_back(block.clone());
                block.clear();
            }
            block.append(&mut entry);
        }
        block.shrink_to_fit();
        blocks.extend((!block.is_empty()).then_some(block));
        KeyRun { blocks, offset: 0 }
    }

    /// Removes the next key, given what was stored of the one before.
    fn pop<'a>(&mut self, before: &[u8], source: KeySource<'a>) -> Option<SortedKey<'a>> {
        let block = self.blocks.front()?;
        let mut rest = &block[self.offset..];
        let mut number = || varint::take(&mut rest).expect("a block has whole entries");
        let (flags, shared, added) = (number(), number() as usize, number() as usize);
        let start = [&before[..shared], &rest[..added]].concat();
        self.offset = block.len() - rest.len() + added;
        if self.offset == block.len() {
            self.blocks.pop_front();
            self.offset = 0;
        }
        let slot = Slot { position: flags >> FLAG_BITS, tombstone: flags & IS_TOMBSTONE != 0 };
        Some(SortedKey { slot, start, is_cut: flags & IS_CUT != 0, whole: OnceCell::new(), source })
    }
}

#[derive(Clone, Copy)]
struct KeySource<'a> {
    history: &'a History,
    read_ahead: Option<ReadAhead>,
}

impl<'a> KeySource<'a> {
    fn read(self, at: u64) -> &'a [u8] {
        if let Some(read_ahead) = self.read_ahead {
            self.history.announce_keys(read_ahead, || core::iter::once(at));
        }
        self.history.key(at)
    }
}

/// A key from a run, and its version.
pub(super) struct SortedKey<'a> {
    pub(super) slot: Slot,
    start: Vec<u8>,
    /// Whether the key is longer than `start`.
    is_cut: bool,
    whole: OnceCell<&'a [u8]>,
    source: KeySource<'a>,
}

impl SortedKey<'_> {
    /// At least so many of the key's first bytes, or all that it has.
    pub(super) fn at_least(&self, len: usize) -> &[u8] {
        match self.is_cut && self.start.len() < len {
            true => self.whole.get_or_init(|| self.source.read(self.slot.position)),
            false => &self.start,
        }
    }

    pub(super) fn common_prefix_len(&self, other: &Self) -> usize {
        let known = common_prefix_len(&self.start, &other.start);
        match [self, other].iter().any(|key| key.is_cut && key.start.len() == known) {
            true => common_prefix_len(self.at_least(usize::MAX), other.at_least(usize::MAX)),
            false => known,
        }
    }

    pub(super) fn cmp_key(&self, other: &Self) -> Ordering {
        let at = self.common_prefix_len(other);
        self.at_least(at + 1).get(at).cmp(&other.at_least(at + 1).get(at))
    }
}

impl Ord for SortedKey<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.cmp_key(other).then(self.slot.position.cmp(&other.slot.position))
    }
}

impl PartialOrd for SortedKey<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortedKey<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.slot == other.slot
    }
}

impl Eq for SortedKey<'_> {}
