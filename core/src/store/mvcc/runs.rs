//! Sorts the keys of a history in about as much memory as their index takes.
//!
//! The history may be larger than the memory, so it is read in order. Batches of its keys are sorted into runs,
//! which are freed while they are merged. A run stores only what a key adds to the one before it, and cuts that
//! short if it is long. The rest is read from the history where it decides.
//!
//! If it often does, those reads would go all over the files. Then each run holds whole keys instead, for one
//! *part* of its versions at a time. A part is read at once, in order, from the run's stretch of the history.

use super::history::History;
use super::leaf::{Slot, common_prefix_len};
use super::newest::{NewestVersion, sort};
use super::read_ahead::ReadAhead;
use crate::basics::limits::STEP_KEYS;
use crate::basics::varint;
use alloc::collections::binary_heap::PeekMut;
use alloc::collections::{BinaryHeap, VecDeque};
use alloc::rc::Rc;
use alloc::vec;
use alloc::vec::Vec;
use core::cell::{Cell, OnceCell};
use core::cmp::{Ordering, Reverse};
use core::mem;

/// The bytes that a run stores of a key, at most on average.
const STORED_KEY_BYTES: usize = 32;
/// The size of a part, for each key of its run. It is less, because the last part is held beside most of the index.
const PART_KEY_BYTES: usize = 20;
/// Longer keys are always cut. To read one of them alone wastes little.
const WHOLE_KEY_BYTES_MAX: usize = 4096;
/// One key may be read alone for so many bytes of keys, which takes about as long as to read these in parts.
const BYTES_PER_SINGLE_READ: usize = 32 * 1024;
/// The distance between the versions of a part up to which the kernel follows their reader by itself.
const FOLLOWED_GAP_BYTES: u64 = 8 * 1024;

/// A batch has one in so many of all versions, within the following limits.
const BATCHES: u64 = 64;
const BATCH_KEYS_MIN: u64 = 16;
const BATCH_KEYS_MAX: u64 = 32 * 1024;
const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The unit in which a run is freed.
const BLOCK_BYTES: usize = 1024;

/// The flags of a version in a run, below its position.
const ENDS_PART: u64 = 1;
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
    /// The size of the keys of all runs, uncut.
    key_bytes: usize,
}

impl<'a> KeySorter<'a> {
    pub(super) fn new(history: &'a History, read_ahead: Option<ReadAhead>) -> KeySorter<'a> {
        KeySorter {
            source: KeySource { history, read_ahead, single_reads: Cell::new(0) },
            batch_keys: (history.live_records / BATCHES).clamp(BATCH_KEYS_MIN, BATCH_KEYS_MAX),
            keys: Vec::new(),
            slots: Vec::new(),
            runs: Vec::new(),
            key_bytes: 0,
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
        self.key_bytes += self.keys.len();
        self.keys.clear();
    }

    /// All keys in order, and the versions of a key by position.
    pub(super) fn into_sorted(mut self) -> impl Iterator<Item = SortedKey<'a>> {
        self.end_batch();
        let KeySorter { source, mut runs, key_bytes, .. } = self;
        source.single_reads.set(key_bytes / BYTES_PER_SINGLE_READ);
        let source = Rc::new(source);
        let first = |(nth, run): (usize, &mut KeyRun)| Some(Reverse((run.pop(&[], &source)?, nth)));
        let mut heads: BinaryHeap<_> = runs.iter_mut().enumerate().filter_map(first).collect();
        core::iter::from_fn(move || {
            let mut least = heads.peek_mut()?;
            let Reverse((key, nth)) = &mut *least;
            Some(match runs[*nth].pop(&key.start, &source) {
                Some(next) => mem::replace(key, next),
                None => PeekMut::pop(least).0.0,
            })
        })
    }
}

/// Versions in the order of their keys.
struct KeyRun {
    /// A varint for each, with its position and flags, and where the next one is.
    slots: Vec<u8>,
    offset: usize,
    /// The keys of all of them, or of a part.
    keys: KeyQueue,
}

impl KeyRun {
    fn of(sorted: &[NewestVersion<'_>]) -> KeyRun {
        let (mut slots, mut part_bytes) = (Vec::new(), 0);
        let mut before: &[u8] = &[];
        for NewestVersion { key, slot, .. } in sorted {
            let key = &key[..key.len().min(WHOLE_KEY_BYTES_MAX)];
            part_bytes += key.len() - common_prefix_len(mem::replace(&mut before, key), key);
            let mut flags = if slot.tombstone { IS_TOMBSTONE } else { 0 };
            if part_bytes >= sorted.len() * PART_KEY_BYTES {
                (flags, part_bytes) = (flags | ENDS_PART, 0);
            }
            varint::put(&mut slots, slot.position << FLAG_BITS | flags);
        }
        let keys = KeyQueue::of(sorted.iter().map(|it| it.key), STORED_KEY_BYTES);
        slots.shrink_to_fit();
        KeyRun { slots, offset: 0, keys }
    }

    /// Removes the next key, given what was stored of the one before.
    fn pop<'a>(&mut self, before: &[u8], source: &Rc<KeySource<'a>>) -> Option<SortedKey<'a>> {
        let mut rest = &self.slots[self.offset..];
        let flags = varint::take(&mut rest)?;
        let left = rest.len();
        let stored = self.keys.pop(before).filter(|(start, is_cut)| {
            !is_cut || start.len() == WHOLE_KEY_BYTES_MAX || source.single_reads.get() > 0
        });
        let (start, is_cut) = stored.unwrap_or_else(|| {
            self.load_part(source);
            self.keys.pop(&[]).expect("a part has a key")
        });
        self.offset = self.slots.len() - left;
        if self.offset > left {
            self.slots = self.slots[mem::take(&mut self.offset)..].to_vec();
        }
        let slot = Slot { position: flags >> FLAG_BITS, tombstone: flags & IS_TOMBSTONE != 0 };
        Some(SortedKey { slot, start, is_cut, whole: OnceCell::new(), source: Rc::clone(source) })
    }

    /// Replaces its keys by the whole ones from the next version to the end of that one's part.
    fn load_part(&mut self, source: &KeySource<'_>) {
        let (mut rest, mut positions) = (&self.slots[self.offset..], Vec::new());
        while let Some(flags) = varint::take(&mut rest) {
            positions.push(flags >> FLAG_BITS);
            if flags & ENDS_PART != 0 {
                break;
            }
        }
        let keys = source.read_all(&positions);
        self.keys = KeyQueue::of(keys.iter().map(Vec::as_slice), WHOLE_KEY_BYTES_MAX);
    }
}

/// Sorted keys. An entry has two varints (the bytes shared with the entry before; twice the bytes added, and one
/// if the key is cut), and then the added bytes.
struct KeyQueue {
    blocks: VecDeque<Vec<u8>>,
    /// Where the next entry is in the first block.
    offset: usize,
}

impl KeyQueue {
    /// Cuts the keys after the first, so that they add at most `mean_bytes` on average.
    fn of<'k>(sorted: impl Iterator<Item = &'k [u8]>, mean_bytes: usize) -> KeyQueue {
        let (mut blocks, mut block, mut entry) = (VecDeque::new(), Vec::new(), Vec::new());
        let (mut before, mut allowance): (&[u8], usize) = (&[], 0);
        for (nth, key) in sorted.enumerate() {
            let shared = common_prefix_len(before, key);
            let wanted = key.len().min(WHOLE_KEY_BYTES_MAX) - shared;
            allowance += if nth == 0 { wanted } else { mean_bytes };
            let added = allowance.min(wanted);
            allowance -= added;
            before = &key[..shared + added];
            varint::put(&mut entry, shared as u64);
            varint::put(&mut entry, 2 * added as u64 + u64::from(before.len() < key.len()));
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
        KeyQueue { blocks, offset: 0 }
    }

    /// Removes what is stored of the next key, given that of the one before. Also returns whether it is cut.
    fn pop(&mut self, before: &[u8]) -> Option<(Vec<u8>, bool)> {
        let block = self.blocks.front()?;
        let mut rest = &block[self.offset..];
        let mut number = || varint::take(&mut rest).expect("a block has whole entries") as usize;
        let (shared, flagged) = (number(), number());
        let (added, is_cut) = (flagged / 2, flagged % 2 == 1);
        let start = [&before[..shared], &rest[..added]].concat();
        self.offset = block.len() - rest.len() + added;
        if self.offset == block.len() {
            self.blocks.pop_front();
            self.offset = 0;
        }
        Some((start, is_cut))
    }
}

struct KeySource<'a> {
    history: &'a History,
    read_ahead: Option<ReadAhead>,
    /// The keys that may still be read alone before the runs change to parts.
    single_reads: Cell<usize>,
}

impl<'a> KeySource<'a> {
    fn read(&self, at: u64) -> &'a [u8] {
        self.single_reads.set(self.single_reads.get().saturating_sub(1));
        if let Some(read_ahead) = self.read_ahead {
            self.history.announce_keys(read_ahead, || core::iter::once(at));
        }
        self.history.key(at)
    }

    /// Copies the keys at these positions, at least one, in the order of the files.
    fn read_all(&self, positions: &[u64]) -> Vec<Vec<u8>> {
        let history = self.history;
        let mut ascending: Vec<(u64, usize)> = positions.iter().copied().zip(0..).collect();
        ascending.sort_unstable();
        let gap = (ascending[positions.len() - 1].0 - ascending[0].0) / positions.len() as u64;
        let gap_bytes = gap.max(1).saturating_mul(history.live_bytes / history.live_records);
        let mut keys = vec![Vec::new(); positions.len()];
        for step in ascending.chunks(STEP_KEYS) {
            if let Some(read_ahead) = self.read_ahead.filter(|_| gap_bytes > FOLLOWED_GAP_BYTES) {
                history.announce_keys(read_ahead, || step.iter().map(|(at, _)| *at));
            }
            for &(at, nth) in step {
                keys[nth] = history.key(at).to_vec();
            }
        }
        keys
    }
}

/// A key from a run, and its version.
pub(super) struct SortedKey<'a> {
    pub(super) slot: Slot,
    start: Vec<u8>,
    /// Whether the key is longer than `start`.
    is_cut: bool,
    whole: OnceCell<&'a [u8]>,
    source: Rc<KeySource<'a>>,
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{Revision, Rng};
    use crate::store::mvcc::record::Fields;

    const KEYS: u64 = 12_000;

    #[test]
    fn few_keys_of_any_shape_are_read_alone() {
        // The bytes that all keys share, those of a group, the keys of a group, and the bytes of each alone.
        for (common, grouped, group, own) in
            [(0, 64, 2, 8), (0, 64, 100, 8), (0, 0, 1, 200), (300, 0, 1, 200), (40, 400, 5, 80)]
        {
            let random = |seed, len: usize| Rng::new(seed).next_u64().to_be_bytes().repeat(len / 8);
            let mut history = History::default();
            for nth in 0..KEYS {
                let grouped = random(nth % (KEYS / group), grouped);
                let key = [random(0, common), grouped, random(nth, own)].concat();
                let fields = Fields { key: &key, ..Fields::default() };
                history.append(Revision { main: 2, sub: nth.cast_signed() }, false, None, &fields);
            }
            let mut sorter = KeySorter::new(&history, None);
            for position in 0..KEYS {
                sorter.push(history.key(position), Slot { position, tombstone: false });
            }
            let sorted: Vec<_> = sorter.into_sorted().collect();
            let alone = sorted.iter().filter(|key| key.whole.get().is_some()).count();
            assert!(alone < sorted.len() / 40, "{alone} in groups of {group}");
            let mut expected: Vec<_> = (0..KEYS).map(|at| (history.key(at), at)).collect();
            expected.sort_unstable();
            assert!(
                sorted.iter().map(|it| (it.at_least(usize::MAX), it.slot.position)).eq(expected)
            );
        }
    }
}
