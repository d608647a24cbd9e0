//! Chooses which items share a leaf, so that the file is no longer than etcd's own after a defragmentation.
//!
//! A leaf takes whole pages, so the choice decides how much of them stays empty: a value of 5 kB takes two pages
//! alone, and four of them take five. etcd's quota counts those pages.
//!
//! A defragmentation makes three kinds of leaves: items that fit one page, two items, and up to four at the end of
//! a bucket. All three are allowed here, and the planner finds the cheapest way to divide a bucket into allowed
//! leaves. etcd's way is among the candidates, so it cannot be cheaper. The cost of a leaf includes its element in a
//! branch, and branches are filled to their end, where etcd leaves a tenth.
//!
//! No allowed leaf is one that bbolt would split when it changes it, so the file does not swell at etcd's first
//! compaction either.

use super::page::{ELEMENT, HEADER, PAGE, pages};

/// bbolt splits no leaf with so few items, whatever their size.
const UNSPLIT_ITEMS: usize = 4;

/// The largest leaf with more than two items, except for the last. To delete one item, etcd copies all the others.
const SHARED_BYTES_MAX: usize = 8 * PAGE;

/// So many items are divided at a time, which bounds the memory. Each such cut may cost a page, which the fuller
/// branches above these items save.
const WINDOW_ITEMS: usize = 1 << 17;

/// A leaf as it will be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedLeaf {
    pub(super) items: u8,
    /// Its bytes, with the header.
    pub(super) size: usize,
    pub(super) first_key_len: usize,
}

/// The cheapest division of the items before a position.
#[derive(Clone, Copy, Debug, Default)]
struct Prefix {
    /// The bytes of these items.
    bytes: u64,
    /// The bytes that their leaves take in the file.
    cost: u64,
    /// The items in the last of these leaves.
    last_items: u8,
    /// The length of the key at the position.
    next_key_len: u16,
}

/// Divides the items of one bucket.
#[derive(Debug)]
pub(super) struct LeafPlanner {
    /// One for each position in the window, from before its first item to behind its last.
    prefixes: Vec<Prefix>,
    /// The first position from which the rest fits one page.
    fits_from: usize,
}

impl LeafPlanner {
    pub(super) fn new() -> LeafPlanner {
        LeafPlanner { prefixes: vec![Prefix::default()], fits_from: 0 }
    }

    /// Takes the next item. Returns the leaves before it that are now decided.
    pub(super) fn push(&mut self, key_len: usize, value_len: usize) -> Vec<PlannedLeaf> {
        let decided = if self.end() == WINDOW_ITEMS { self.take_leaves() } else { Vec::new() };
        let last = self.prefixes.last_mut().expect("a window has a beginning");
        last.next_key_len = u16::try_from(key_len).expect("a key is at most 32 KiB");
        let bytes = last.bytes + (ELEMENT + key_len + value_len) as u64;
        self.prefixes.push(Prefix { bytes, ..Prefix::default() });
        while self.size(self.fits_from, self.end()) > PAGE {
            self.fits_from += 1;
        }
        self.choose_last_leaf(SHARED_BYTES_MAX);
        decided
    }

    /// Returns the remaining leaves. A bucket without items has an empty one.
    pub(super) fn finish(mut self) -> Vec<PlannedLeaf> {
        if self.end() == 0 {
            return vec![PlannedLeaf { items: 0, size: HEADER, first_key_len: 0 }];
        }
        self.choose_last_leaf(usize::MAX);
        self.take_leaves()
    }

    fn end(&self) -> usize {
        self.prefixes.len() - 1
    }

    /// The bytes of a leaf with the items between two positions.
    fn size(&self, from: usize, to: usize) -> usize {
        HEADER + (self.prefixes[to].bytes - self.prefixes[from].bytes) as usize
    }

    fn choose_last_leaf(&mut self, shared_bytes_max: usize) {
        let end = self.end();
        let few = (end.saturating_sub(UNSPLIT_ITEMS)..end)
            .filter(|from| end - from <= 2 || self.size(*from, end) <= shared_bytes_max);
        // Fewer items before a page never cost more, so of all single pages only the fullest is tried.
        let full_page = Some(self.fits_from).filter(|from| *from < end);
        let cost = |from: usize| {
            let Prefix { cost, next_key_len, .. } = self.prefixes[from];
            let in_branch = ELEMENT as u64 + u64::from(next_key_len);
            (cost + pages(self.size(from, end)) * PAGE as u64 + in_branch, end - from)
        };
        let (cost, items) = few.chain(full_page).map(cost).min().expect("one item is a leaf");
        let last_items = u8::try_from(items).expect("a page holds fewer than 256 items");
        self.prefixes[end] = Prefix { cost, last_items, ..self.prefixes[end] };
    }

    /// Follows the choices back from the end of the window, and begins the next one.
    fn take_leaves(&mut self) -> Vec<PlannedLeaf> {
        let (mut leaves, mut to) = (Vec::new(), self.end());
        while to > 0 {
            let items = self.prefixes[to].last_items;
            let from = to - usize::from(items);
            let first_key_len = self.prefixes[from].next_key_len.into();
            leaves.push(PlannedLeaf { items, size: self.size(from, to), first_key_len });
            to = from;
        }
        leaves.reverse();
        self.prefixes.truncate(1);
        self.fits_from = 0;
        leaves
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The leaves for items that take these bytes in a leaf.
    fn plan(sizes: impl IntoIterator<Item = usize>) -> Vec<PlannedLeaf> {
        let (mut planner, mut leaves) = (LeafPlanner::new(), Vec::new());
        for size in sizes {
            leaves.extend(planner.push(17, size - ELEMENT - 17));
        }
        leaves.extend(planner.finish());
        leaves
    }

    #[test]
    fn items_share_a_leaf_where_that_saves_room() {
        for (why, sizes, expected) in [
            ("an empty bucket", &[][..], &[0][..]),
            ("full pages", &[400; 20], &[10, 10]),
            ("five pages for four", &[5000; 8], &[4, 4]),
            ("five pages for three", &[6500; 6], &[3, 3]),
            ("small ones fill the rest of a large one", &[5000, 1000, 1000, 8000], &[4]),
            ("large ones go in pairs, except at the end", &[100_000; 8], &[2, 2, 4]),
        ] {
            let items: Vec<u8> = plan(sizes.iter().copied()).iter().map(|it| it.items).collect();
            assert_eq!(items, expected, "{why}");
        }
    }

    #[test]
    fn the_end_of_a_window_costs_at_most_a_page() {
        let count = 3 * WINDOW_ITEMS;
        let leaves = plan(std::iter::repeat_n(1350, count));
        assert_eq!(leaves.iter().map(|it| usize::from(it.items)).sum::<usize>(), count);
        let used: u64 = leaves.iter().map(|it| pages(it.size)).sum();
        assert!(used <= count as u64 / 3 + 2, "{used} pages");
    }
}
