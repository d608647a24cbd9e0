//! An ordered map whose entries lie in shared pages.
//!
//! A member may have millions of leases. Unlike a `BTreeMap`, this map is cloned and dropped a page at a time, so a
//! step can take a copy for later steps to read. It also keeps its pages at least about half full, in whichever order
//! entries come and go, and allocates little more than they hold.

use crate::basics::code::{Code, Reader, Writer};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::borrow::Borrow;

/// The most entries in a page.
const PAGE_ENTRIES: usize = 128;
/// Neighbouring pages are merged if they hold at most this many entries together.
const MERGED_MAX: usize = PAGE_ENTRIES * 3 / 4;
/// A page grows by this many entries, and shrinks once twice as many are unused.
const GROWTH: usize = 8;

/// The map. Clones share its pages until one of them changes.
#[derive(Clone, Debug)]
pub(crate) struct PagedMap<K, V> {
    /// No page is empty.
    pages: Vec<MapPage<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
struct MapPage<K, V> {
    /// The keys from this one on belong to this page or a later one. Smaller keys than all go to the first page.
    from: K,
    entries: Arc<Vec<(K, V)>>,
}

impl<K, V> Default for PagedMap<K, V> {
    fn default() -> Self {
        PagedMap { pages: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> PagedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (page, nth) = self.find(key)?;
        Some(&self.pages[page].entries[nth.ok()?].1)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (page, nth) = self.find(key)?;
        let nth = nth.ok()?;
        Some(&mut Arc::make_mut(&mut self.pages[page].entries)[nth].1)
    }

    /// Adds an entry, or replaces its value.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self.find(&key) {
            None => self.add_page(0, [(key, value)].into()),
            Some((page, Ok(nth))) => {
                Arc::make_mut(&mut self.pages[page].entries)[nth].1 = value;
                return;
            }
            Some((page, Err(nth))) => self.insert_at(page, nth, (key, value)),
        }
        self.len += 1;
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (page, nth) = self.find(key)?;
        Some(self.remove_at(page, nth.ok()?).1)
    }

    pub(crate) fn first(&self) -> Option<&(K, V)> {
        self.pages.first()?.entries.first()
    }

    pub(crate) fn pop_first(&mut self) -> Option<(K, V)> {
        (self.len > 0).then(|| self.remove_at(0, 0))
    }

    /// All entries, ascending.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.pages.iter().flat_map(|page| page.entries.iter())
    }

    /// The entries from this key on, ascending.
    pub(crate) fn iter_from(&self, key: &K) -> impl Iterator<Item = &(K, V)> + use<'_, K, V> {
        let (page, nth) = self.find(key).unwrap_or((0, Ok(0)));
        let (Ok(nth) | Err(nth)) = nth;
        self.pages[page..].iter().flat_map(|page| page.entries.iter()).skip(nth)
    }

    /// All entries, ascending. Each page is freed once the iterator has passed it.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        self.pages.into_iter().flat_map(|page| Arc::unwrap_or_clone(page.entries))
    }

    /// The page that a key belongs to, and the key's place there; `None` if there is no page.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(usize, Result<usize, usize>)>
    where
        K: Borrow<Q>,
    {
        let page = self.pages.get(1..)?.partition_point(|page| page.from.borrow() <= key);
        Some((page, self.pages[page].entries.binary_search_by(|(it, _)| it.borrow().cmp(key))))
    }

    fn insert_at(&mut self, page: usize, nth: usize, entry: (K, V)) {
        // Keys that come in ascending order leave full pages behind.
        if nth == PAGE_ENTRIES && page + 1 == self.pages.len() {
            return self.add_page(page + 1, [entry].into());
        }
        let entries = Arc::make_mut(&mut self.pages[page].entries);
        if entries.len() == entries.capacity() {
            entries.reserve_exact(GROWTH.min(entries.len()));
        }
        entries.insert(nth, entry);
        if entries.len() > PAGE_ENTRIES {
            let right = entries.split_off(PAGE_ENTRIES / 2);
            entries.shrink_to_fit();
            self.add_page(page + 1, right);
        }
    }

    fn add_page(&mut self, at: usize, entries: Vec<(K, V)>) {
        self.pages.insert(at, MapPage { from: entries[0].0.clone(), entries: Arc::new(entries) });
    }

    fn remove_at(&mut self, page: usize, nth: usize) -> (K, V) {
        let entries = Arc::make_mut(&mut self.pages[page].entries);
        let removed = entries.remove(nth);
        self.len -= 1;
        if entries.is_empty() {
            self.pages.remove(page);
            if self.pages.capacity() > 4 * self.pages.len() {
                self.pages.shrink_to(2 * self.pages.len());
            }
            return removed;
        }
        if entries.capacity() > entries.len() + 2 * GROWTH {
            entries.shrink_to(entries.len() + GROWTH);
        }
        self.merge_with_next(page);
        if page > 0 {
            self.merge_with_next(page - 1);
        }
        removed
    }

    fn merge_with_next(&mut self, page: usize) {
        let Some([left, right]) = self.pages.get(page..page + 2) else { return };
        if left.entries.len() + right.entries.len() <= MERGED_MAX {
            let right = Arc::unwrap_or_clone(self.pages.remove(page + 1).entries);
            let left = Arc::make_mut(&mut self.pages[page].entries);
            left.reserve_exact(right.len());
            left.extend(right);
        }
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for PagedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = PagedMap::default();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

/// No decision depends on where the pages begin, so a recording has only the entries.
impl<K: Code + Ord + Clone, V: Code + Clone> Code for PagedMap<K, V> {
    fn encode(&self, out: &mut Writer) {
        self.len.encode(out);
        self.iter().for_each(|entry| entry.encode(out));
    }

    fn decode(from: &mut Reader) -> Option<Self> {
        (0..from.count()?).map(|_| Code::decode(from)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::Rng;
    use alloc::collections::BTreeMap;

    #[test]
    fn it_is_an_ordered_map_whose_clones_do_not_change() {
        for seed in 0..8 {
            let mut rng = Rng::new(seed);
            let (mut map, mut model) = (PagedMap::default(), BTreeMap::new());
            // The map grows and shrinks in turn, by scattered keys or by ascending ones.
            for round in 0..6 {
                let (clone, before) = (map.clone(), model.clone());
                for nth in 0..1500 {
                    let key = if seed % 2 == 0 { rng.next_u64() % 2000 } else { round * 700 + nth };
                    match (round % 2, rng.next_u64() % 8) {
                        (0, 1..) | (1, 0) => {
                            map.insert(key, nth);
                            model.insert(key, nth);
                        }
                        (_, 1 | 2) => assert_eq!(map.pop_first(), model.pop_first()),
                        _ => assert_eq!(map.remove(&key), model.remove(&key)),
                    }
                    assert_eq!(map.get(&(key + 1)), model.get(&(key + 1)));
                    let next = model.range(key..).next().map(|(key, value)| (*key, *value));
                    assert_eq!(map.iter_from(&key).next(), next.as_ref());
                }
                assert!(clone.iter().copied().eq(before));
                assert!(map.iter().copied().eq(model.clone()) && map.len() == model.len());
            }
        }
    }

    #[test]
    fn the_survivors_of_a_queue_share_pages() {
        let mut map: PagedMap<u32, ()> = (0..100_000).map(|key| (key, ())).collect();
        for key in (0..100_000).filter(|key| key % 100 != 0) {
            map.remove(&key);
        }
        assert!(map.pages.len() <= 2 * 1000 / MERGED_MAX, "{} pages", map.pages.len());
    }
}
