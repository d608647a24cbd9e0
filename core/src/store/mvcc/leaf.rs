//! A leaf of the index. For each key it holds eight bytes of the key and the position of the newest
//! version.
//!
//! Copying a leaf is a single memcpy without reference counting, unless its keys share a long
//! prefix. This makes a view after every batch cheap. The complete key is in the history. It is
//! read only to distinguish keys with equal heads and to confirm a match.

use super::history::History;
use super::newest::NewestVersion;
use super::prefix::Prefix;
use core::cmp::Ordering;
use core::ops::Range;

/// The maximum number of keys in a leaf.
pub(super) const LEAF_KEYS_MAX: usize = 64;
/// The bit of a slot that marks a tombstone.
const TOMBSTONE_BIT: u64 = 1 << 63;

/// A leaf with up to 64 keys.
#[derive(Clone, Debug)]
pub(super) struct Leaf {
    /// A common prefix of all keys.
    prefix: Prefix,
    len: usize,
    /// The number of keys whose newest version is not a tombstone.
    live: usize,
    /// The eight bytes after the prefix, padded with zeros.
    heads: [u64; LEAF_KEYS_MAX],
    /// The position of the newest version, and the tombstone bit.
    slots: [u64; LEAF_KEYS_MAX],
}

/// The position of a key's newest version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) position: u64,
    pub(super) tombstone: bool,
}

impl Slot {
    fn raw(self) -> u64 {
        self.position | if self.tombstone { TOMBSTONE_BIT } else { 0 }
    }

    fn of(raw: u64) -> Slot {
        Slot { position: raw & !TOMBSTONE_BIT, tombstone: raw & TOMBSTONE_BIT != 0 }
    }
}

impl Leaf {
    pub(super) fn empty() -> Leaf {
        Leaf {
            prefix: Prefix::of(&[]),
            len: 0,
            live: 0,
            heads: [0; LEAF_KEYS_MAX],
            slots: [0; LEAF_KEYS_MAX],
        }
    }

    /// A leaf with these keys, which must be in key order.
    pub(super) fn of(keys: &[NewestVersion<'_>]) -> Leaf {
        assert!(keys.len() <= LEAF_KEYS_MAX, "a leaf takes so many keys");
        let mut leaf = Leaf::empty();
        if let [first, .., last] | [first @ last] = keys {
            leaf.prefix = Prefix::of(&first.key[..common_prefix_len(first.key, last.key)]);
        }
        leaf.len = keys.len();
        for (nth, one) in keys.iter().enumerate() {
            leaf.heads[nth] = head(&one.key[leaf.prefix.len()..]);
            leaf.slots[nth] = one.slot.raw();
            leaf.live += usize::from(!one.slot.tombstone);
        }
        leaf
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn live(&self) -> usize {
        self.live
    }

    pub(super) fn slot(&self, nth: usize) -> Slot {
        assert!(nth < self.len, "a slot beyond the leaf's end");
        Slot::of(self.slots[nth])
    }

    /// The number of live keys among the first `nth`.
    pub(super) fn live_before(&self, nth: usize) -> usize {
        self.slots[..nth].iter().filter(|raw| **raw & TOMBSTONE_BIT == 0).count()
    }

    /// The indexes of the keys that only the history can tell from this one. Smaller keys come before them.
    pub(super) fn candidates(&self, key: &[u8]) -> Range<usize> {
        let shared = key.len().min(self.prefix.len());
        match key[..shared].cmp(&self.prefix[..shared]) {
            Ordering::Less => return 0..0,
            Ordering::Greater => return self.len..self.len,
            Ordering::Equal if key.len() < self.prefix.len() => return 0..0,
            Ordering::Equal => {}
        }
        let wanted = head(&key[self.prefix.len()..]);
        let heads = &self.heads[..self.len];
        let from = heads.partition_point(|head| *head < wanted);
        from..from + heads[from..].partition_point(|head| *head == wanted)
    }

    /// The index of a key, or the index where it must be inserted.
    pub(super) fn search(&self, history: &History, key: &[u8]) -> Result<usize, usize> {
        let Range { start: mut low, end: mut high } = self.candidates(key);
        while low < high {
            let middle = usize::midpoint(low, high);
            match history.key(self.slot(middle).position).cmp(key) {
                Ordering::Less => low = middle + 1,
                Ordering::Greater => high = middle,
                Ordering::Equal => return Ok(middle),
            }
        }
        Err(low)
    }

    /// Replaces the slot of a key.
    pub(super) fn replace(&mut self, nth: usize, slot: Slot) {
        self.live -= usize::from(!self.slot(nth).tombstone);
        self.live += usize::from(!slot.tombstone);
        self.slots[nth] = slot.raw();
    }

    /// Inserts a key. The leaf must not be full.
    pub(super) fn insert(&mut self, nth: usize, key: &[u8], slot: Slot) {
        assert!(self.len < LEAF_KEYS_MAX, "a full leaf is split before it takes a key");
        if self.len == 0 {
            self.prefix = Prefix::of(key);
        } else {
            self.shorten_prefix(key);
        }
        self.heads.copy_within(nth..self.len, nth + 1);
        self.slots.copy_within(nth..self.len, nth + 1);
        self.heads[nth] = head(&key[self.prefix.len()..]);
        self.slots[nth] = slot.raw();
        self.len += 1;
        self.live += usize::from(!slot.tombstone);
    }

    pub(super) fn remove(&mut self, nth: usize) {
        self.live -= usize::from(!self.slot(nth).tombstone);
        self.heads.copy_within(nth + 1..self.len, nth);
        self.slots.copy_within(nth + 1..self.len, nth);
        self.len -= 1;
    }

    /// Moves the keys from `nth` on to a new leaf.
    pub(super) fn split(&mut self, history: &History, nth: usize) -> Leaf {
        let mut right = self.clone();
        right.keep(history, nth..self.len);
        self.keep(history, 0..nth);
        right
    }

    /// Drops all keys but these.
    fn keep(&mut self, history: &History, kept: Range<usize>) {
        self.len = kept.len();
        self.heads.copy_within(kept.clone(), 0);
        self.slots.copy_within(kept, 0);
        self.live = self.live_before(self.len);
        self.lengthen_prefix(history);
    }

    /// Each key may have to come from the disk, so they are read only if a longer prefix may tell equal heads apart.
    fn lengthen_prefix(&mut self, history: &History) {
        let (heads, slots) = (&self.heads[..self.len], self.slots);
        let first_byte = |head: &u64| head.to_be_bytes()[0];
        if heads.windows(2).any(|pair| pair[0] == pair[1])
            && heads.first().map(first_byte) == heads.last().map(first_byte)
        {
            self.rebuild(history, &slots[..self.len]);
        }
    }

    /// Adds the keys of the next leaf to the right.
    pub(super) fn merge(&mut self, history: &History, right: &Leaf) {
        let mut right = right.clone();
        self.shorten_prefix(&right.prefix);
        right.shorten_prefix(&self.prefix);
        let added = self.len..self.len + right.len;
        self.heads[added.clone()].copy_from_slice(&right.heads[..right.len]);
        self.slots[added].copy_from_slice(&right.slots[..right.len]);
        (self.len, self.live) = (self.len + right.len, self.live + right.live);
        self.lengthen_prefix(history);
    }

    /// Rebuilds the leaf from these slots, which must be in key order.
    fn rebuild(&mut self, history: &History, slots: &[u64]) {
        let key = |raw: &u64| history.key(Slot::of(*raw).position);
        let prefix: &[u8] = match slots {
            [] => &[],
            [one] => key(one),
            [first, .., last] => {
                let (first, last) = (key(first), key(last));
                &first[..common_prefix_len(first, last)]
            }
        };
        self.prefix = Prefix::of(prefix);
        self.len = slots.len();
        self.live = slots.iter().filter(|raw| **raw & TOMBSTONE_BIT == 0).count();
        for (nth, raw) in slots.iter().enumerate() {
            self.heads[nth] = head(&key(raw)[self.prefix.len()..]);
            self.slots[nth] = *raw;
        }
    }

    /// Shortens the prefix to the part that `key` shares. No key is read: the bytes removed from
    /// the prefix move into the heads.
    fn shorten_prefix(&mut self, key: &[u8]) {
        let kept = common_prefix_len(key, &self.prefix);
        if kept == self.prefix.len() {
            return;
        }
        let moved = &self.prefix[kept..];
        let bits = u32::try_from(moved.len().min(8) * 8).expect("at most 64");
        for nth in 0..self.len {
            let behind = self.heads[nth].checked_shr(bits).unwrap_or(0);
            self.heads[nth] = head(moved) | behind;
        }
        self.prefix = Prefix::of(&self.prefix[..kept]);
    }
}

/// The first eight bytes as a number with the same order.
pub(super) fn head(bytes: &[u8]) -> u64 {
    if let Some(eight) = bytes.first_chunk() {
        return u64::from_be_bytes(*eight);
    }
    let mut head = [0; 8];
    head[..bytes.len()].copy_from_slice(bytes);
    u64::from_be_bytes(head)
}

/// The length of the common prefix of two keys.
pub(super) fn common_prefix_len(one: &[u8], other: &[u8]) -> usize {
    let (words, others) = (one.as_chunks::<8>().0, other.as_chunks::<8>().0);
    let known = 8 * words.iter().zip(others).take_while(|(a, b)| a == b).count();
    known + one[known..].iter().zip(&other[known..]).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::vec::Vec;

    /// The history is empty, so a read would panic.
    #[test]
    fn a_split_reads_no_key_while_the_heads_differ() {
        let keys: Vec<_> = (0..LEAF_KEYS_MAX).map(|nth| format!("/pods/{nth:02}")).collect();
        let slot = |position: u64| Slot { position, tombstone: position.is_multiple_of(4) };
        let versions: Vec<_> = keys
            .iter()
            .zip(0..)
            .map(|(key, at)| NewestVersion::new(key.as_bytes(), slot(at)))
            .collect();
        let (history, mut left) = (History::default(), Leaf::of(&versions));
        let right = left.split(&history, 40);
        assert_eq!((left.len(), left.live(), left.slot(39)), (40, 30, slot(39)));
        assert_eq!((right.len(), right.live(), right.slot(0)), (24, 18, slot(40)));
        assert_eq!(right.search(&history, b"/pods/50a"), Err(11));
    }
}
