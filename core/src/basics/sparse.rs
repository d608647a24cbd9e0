//! A copy-on-write map from numbers to values, for numbers that grow without an end while most of the
//! old ones are removed. Its memory follows the values that it has, not the highest number.
//!
//! It is a trie with six bits of the number at each level. A node has a bit for each of its 64
//! places, and stores only those that are taken.

use alloc::sync::Arc;

/// The bits of a number that one level decides.
const LEVEL_BITS: u32 = 6;

/// The map. Clones share its data until one of them changes.
#[derive(Clone, Debug)]
pub(crate) struct SparseMap<T> {
    root: TrieNode<T>,
    /// The bits of a number that the levels below the root decide.
    shift: u32,
}

#[derive(Clone, Debug)]
enum TrieNode<T> {
    Leaf(Places<T>),
    Inner(Places<TrieNode<T>>),
}

/// Up to 64 items.
#[derive(Clone, Debug)]
struct Places<T> {
    taken: u64,
    items: Arc<[T]>,
}

impl<T: Clone> Default for SparseMap<T> {
    fn default() -> SparseMap<T> {
        SparseMap { root: TrieNode::empty(0), shift: 0 }
    }
}

impl<T: Clone> SparseMap<T> {
    pub(crate) fn get(&self, number: u64) -> Option<&T> {
        let (mut node, mut shift) = (self.root_of(number)?, self.shift);
        loop {
            match node {
                TrieNode::Leaf(values) => return values.get(place(number, 0)),
                TrieNode::Inner(children) => node = children.get(place(number, shift))?,
            }
            shift -= LEVEL_BITS;
        }
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.root_of(number)?;
        let (mut node, mut shift) = (&mut self.root, self.shift);
        loop {
            match node {
                TrieNode::Leaf(values) => return values.get_mut(place(number, 0)),
                TrieNode::Inner(children) => node = children.get_mut(place(number, shift))?,
            }
            shift -= LEVEL_BITS;
        }
    }

    /// The value of a number; a new one is created if there is none.
    pub(crate) fn get_or_insert(&mut self, number: u64, create: impl FnOnce() -> T) -> &mut T {
        while self.root_of(number).is_none() {
            self.shift += LEVEL_BITS;
            let below = core::mem::replace(&mut self.root, TrieNode::empty(self.shift));
            if !below.is_empty() {
                self.root = TrieNode::Inner(Places { taken: 1, items: Arc::new([below]) });
            }
        }
        let (mut node, mut shift) = (&mut self.root, self.shift);
        loop {
            let at = place(number, shift);
            match node {
                TrieNode::Leaf(values) => return values.get_or_insert(at, create),
                TrieNode::Inner(children) => {
                    shift -= LEVEL_BITS;
                    node = children.get_or_insert(at, || TrieNode::empty(shift));
                }
            }
        }
    }

    pub(crate) fn remove(&mut self, number: u64) {
        if self.get(number).is_some() {
            self.root.remove(number, self.shift);
        }
    }

    /// The lowest number from `number` on that has a value, and that value.
    pub(crate) fn first_from(&self, number: u64) -> Option<(u64, &T)> {
        self.root_of(number)?.first_from(number, self.shift)
    }

    /// The highest number that has a value.
    pub(crate) fn last(&self) -> Option<u64> {
        let (mut node, mut number) = (&self.root, 0);
        loop {
            number <<= LEVEL_BITS;
            match node {
                TrieNode::Leaf(values) => {
                    return Some(number | u64::from(values.taken.checked_ilog2()?));
                }
                TrieNode::Inner(children) => {
                    number |= u64::from(children.taken.checked_ilog2()?);
                    node = children.items.last()?;
                }
            }
        }
    }

    /// The numbers from `number` on and their values, ascending.
    pub(crate) fn iter_from(&self, number: u64) -> impl Iterator<Item = (u64, &T)> {
        let next = |(before, _): &(u64, &T)| self.first_from(before.checked_add(1)?);
        core::iter::successors(self.first_from(number), next)
    }

    /// The root, unless the number is too high for it.
    fn root_of(&self, number: u64) -> Option<&TrieNode<T>> {
        (number >> self.shift >> LEVEL_BITS == 0).then_some(&self.root)
    }
}

impl<T: Clone> TrieNode<T> {
    fn empty(shift: u32) -> TrieNode<T> {
        match shift {
            0 => TrieNode::Leaf(Places { taken: 0, items: Arc::default() }),
            _ => TrieNode::Inner(Places { taken: 0, items: Arc::default() }),
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            TrieNode::Leaf(values) => values.taken == 0,
            TrieNode::Inner(children) => children.taken == 0,
        }
    }

    /// Removes a number that has a value, and the nodes that become empty.
    fn remove(&mut self, number: u64, shift: u32) {
        let at = place(number, shift);
        match self {
            TrieNode::Leaf(values) => values.remove(at),
            TrieNode::Inner(children) => {
                let child = children.get_mut(at).expect("the number has a value");
                child.remove(number, shift - LEVEL_BITS);
                if child.is_empty() {
                    children.remove(at);
                }
            }
        }
    }

    fn first_from(&self, number: u64, shift: u32) -> Option<(u64, &T)> {
        let from = place(number, shift);
        // The lowest number below a later place.
        let start = |at: u32| ((number >> shift) + u64::from(at - from)) << shift;
        match self {
            TrieNode::Leaf(values) => {
                values.from(from).next().map(|(at, value)| (start(at), value))
            }
            TrieNode::Inner(children) => children.from(from).find_map(|(at, child)| {
                child.first_from(start(at).max(number), shift - LEVEL_BITS)
            }),
        }
    }
}

impl<T: Clone> Places<T> {
    /// The number of items before a place.
    fn rank(&self, at: u32) -> usize {
        (self.taken & ((1 << at) - 1)).count_ones() as usize
    }

    fn has(&self, at: u32) -> bool {
        self.taken & 1 << at != 0
    }

    fn get(&self, at: u32) -> Option<&T> {
        self.has(at).then(|| &self.items[self.rank(at)])
    }

    fn get_mut(&mut self, at: u32) -> Option<&mut T> {
        let nth = self.has(at).then(|| self.rank(at))?;
        Some(&mut Arc::make_mut(&mut self.items)[nth])
    }

    fn get_or_insert(&mut self, at: u32, create: impl FnOnce() -> T) -> &mut T {
        let nth = self.rank(at);
        if !self.has(at) {
            let (before, after) = self.items.split_at(nth);
            self.items =
                before.iter().cloned().chain([create()]).chain(after.iter().cloned()).collect();
            self.taken |= 1 << at;
        }
        &mut Arc::make_mut(&mut self.items)[nth]
    }

    fn remove(&mut self, at: u32) {
        let (before, rest) = self.items.split_at(self.rank(at));
        self.items = before.iter().chain(&rest[1..]).cloned().collect();
        self.taken &= !(1 << at);
    }

    /// The taken places from `at` on, and their items.
    fn from(&self, at: u32) -> impl Iterator<Item = (u32, &T)> {
        set_bits(self.taken >> at << at).zip(&self.items[self.rank(at)..])
    }
}

fn place(number: u64, shift: u32) -> u32 {
    (number >> shift) as u32 % 64
}

/// The positions of the set bits.
pub(crate) fn set_bits(mut bits: u64) -> impl Iterator<Item = u32> {
    core::iter::from_fn(move || {
        if bits == 0 {
            return None;
        }
        let slot = bits.trailing_zeros();
        bits &= bits - 1;
        Some(slot)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::vec::Vec;

    /// Numbers near the ends of nodes at every level.
    fn number() -> impl Strategy<Value = u64> {
        (0..64_u32, 0..3_u64, 0..5_u64)
            .prop_map(|(shift, high, low)| (high << shift).wrapping_add(low).wrapping_sub(2))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn it_is_an_ordered_map_whose_clones_do_not_change(
            steps in proptest::collection::vec((number(), 0..3), 0..200),
        ) {
            let (mut map, mut model) = (SparseMap::default(), BTreeMap::new());
            let all = |map: &SparseMap<usize>| map.iter_from(0).map(|(at, it)| (at, *it)).collect::<Vec<_>>();
            for (nth, (number, step)) in steps.into_iter().enumerate() {
                let (clone, before) = (map.clone(), all(&map));
                if step == 0 {
                    map.remove(number);
                    model.remove(&number);
                } else {
                    *map.get_or_insert(number, || 0) += nth;
                    *model.entry(number).or_insert(0) += nth;
                }
                prop_assert_eq!(all(&clone), before);
                prop_assert_eq!(map.last(), model.keys().last().copied());
                for near in [number.wrapping_sub(1), number, number.wrapping_add(1)] {
                    prop_assert_eq!(map.get(near), model.get(&near));
                    let first = model.range(near..).next().map(|(at, it)| (*at, it));
                    prop_assert_eq!(map.first_from(near), first);
                }
            }
            prop_assert_eq!(all(&map), model.into_iter().collect::<Vec<_>>());
        }
    }
}
