//! A slab: stores values under small, stable numbers, which are used as references.

use crate::basics::steps::VisitMeter;
use alloc::vec::Vec;

/// The slots lie in pages of this many, so that one more value never moves all others.
const PAGE_SLOTS: usize = 1024;

/// A slab with used and free slots.
#[derive(Clone, Debug)]
pub(super) struct Slab<T> {
    /// All but the last are full.
    pages: Vec<Vec<Option<T>>>,
    slots: u32,
    free: Vec<u32>,
    /// Counts each look at a value.
    pub(super) meter: VisitMeter,
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab { pages: Vec::new(), slots: 0, free: Vec::new(), meter: VisitMeter::default() }
    }
}

impl<T> Slab<T> {
    /// Stores a value and returns its number.
    pub(super) fn insert(&mut self, value: T) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| self.add_slot());
        *self.slot_mut(slot) = Some(value);
        slot
    }

    /// Removes a value. Its number may be used again.
    pub(super) fn remove(&mut self, slot: u32) -> T {
        self.meter.count();
        let value = self.slot_mut(slot).take().expect("the slot holds a value");
        self.free.push(slot);
        value
    }

    pub(super) fn get(&self, slot: u32) -> &T {
        self.meter.count();
        self.slot(slot).expect("the slot holds a value")
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> &mut T {
        self.meter.count();
        self.slot_mut(slot).as_mut().expect("the slot holds a value")
    }

    pub(super) fn len(&self) -> usize {
        self.slots as usize - self.free.len()
    }

    /// The first used number from this one on. With it, a loop can change the slab as it goes.
    pub(super) fn next_from(&self, slot: u32) -> Option<u32> {
        (slot..self.slots).find(|slot| self.slot(*slot).is_some())
    }

    /// All values with their numbers, in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let used = (0..self.slots).filter_map(|slot| Some((slot, self.slot(slot)?)));
        used.inspect(|_| self.meter.count())
    }

    fn add_slot(&mut self) -> u32 {
        let slot = self.slots;
        self.slots = slot.checked_add(1).expect("there are fewer than 2^32 values");
        let page = slot as usize / PAGE_SLOTS;
        self.pages.resize_with(page + 1, Vec::new);
        self.pages[page].push(None);
        slot
    }

    fn slot(&self, slot: u32) -> Option<&T> {
        self.pages[slot as usize / PAGE_SLOTS][slot as usize % PAGE_SLOTS].as_ref()
    }

    fn slot_mut(&mut self, slot: u32) -> &mut Option<T> {
        &mut self.pages[slot as usize / PAGE_SLOTS][slot as usize % PAGE_SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_growing_slab_leaves_its_full_pages_in_place() {
        let (mut slab, page) = (Slab::default(), PAGE_SLOTS as u32);
        (0..page).for_each(|value| assert_eq!(slab.insert(value), value));
        let first = core::ptr::from_ref(slab.get(0));
        (page..100 * page).for_each(|value| assert_eq!(slab.insert(value), value));
        assert_eq!(first, core::ptr::from_ref(slab.get(0)));

        (1..=page).for_each(|slot| assert_eq!(slab.remove(slot), slot));
        assert_eq!((slab.next_from(1), slab.len()), (Some(page + 1), 99 * PAGE_SLOTS));
        assert!(slab.iter().all(|(slot, value)| slot == *value));
        assert_eq!(slab.insert(0), page);
    }
}
