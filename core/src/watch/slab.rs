//! A slab: stores values under small, stable numbers, which are used as references.

use crate::steps::VisitMeter;
use alloc::vec::Vec;

/// A slab with used and free slots.
#[derive(Clone, Debug)]
pub(super) struct Slab<T> {
    slots: Vec<Option<T>>,
    free: Vec<u32>,
    /// Counts each look at a value.
    pub(super) meter: VisitMeter,
}

impl<T> Default for Slab<T> {
    fn default() -> Slab<T> {
        Slab { slots: Vec::new(), free: Vec::new(), meter: VisitMeter::default() }
    }
}

impl<T> Slab<T> {
    /// Stores a value and returns its number.
    pub(super) fn insert(&mut self, value: T) -> u32 {
        if let Some(slot) = self.free.pop() {
            self.slots[slot as usize] = Some(value);
            return slot;
        }
        let slot = u32::try_from(self.slots.len()).expect("there are fewer than 2^32 values");
        self.slots.push(Some(value));
        slot
    }

    /// Removes a value. Its number may be used again.
    pub(super) fn remove(&mut self, slot: u32) -> T {
        self.meter.count();
        let value = self.slots[slot as usize].take().expect("the slot holds a value");
        self.free.push(slot);
        value
    }

    pub(super) fn get(&self, slot: u32) -> &T {
        self.meter.count();
        self.slots[slot as usize].as_ref().expect("the slot holds a value")
    }

    pub(super) fn get_mut(&mut self, slot: u32) -> &mut T {
        self.meter.count();
        self.slots[slot as usize].as_mut().expect("the slot holds a value")
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// The first used number from this one on. With it, a loop can change the slab as it goes.
    pub(super) fn next_from(&self, slot: u32) -> Option<u32> {
        let unused = self.slots.get(slot as usize..)?.iter().position(Option::is_some)?;
        Some(slot + unused as u32)
    }

    /// All values with their numbers, in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let slots = self.slots.iter().zip(0..);
        let used = slots.filter_map(|(value, slot)| Some((slot, value.as_ref()?)));
        used.inspect(|_| self.meter.count())
    }
}
