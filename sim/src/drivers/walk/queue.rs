//! The event queue: ordered by time, and events of the same time by insertion.

use keel_core::Instant;
use slab::Slab;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Bits of a key that contain the event's slot.
const PLACE: u32 = 24;

/// The heap contains only small keys, since events are large and stay in their slots. A key is the
/// time, and in one word the insertion number and the slot.
pub(super) struct Queue<T> {
    order: BinaryHeap<Reverse<(Instant, u64)>>,
    what: Slab<T>,
    /// The number of insertions so far.
    number: u64,
}

impl<T> Queue<T> {
    pub(super) fn new() -> Queue<T> {
        Queue { order: BinaryHeap::new(), what: Slab::new(), number: 0 }
    }

    pub(super) fn push(&mut self, at: Instant, what: T) {
        self.number += 1;
        let place = self.what.insert(what) as u64;
        assert!(place >> PLACE == 0, "too many events at the same time");
        self.order.push(Reverse((at, self.number << PLACE | place)));
    }

    /// Removes the next event, if it is due by `end`.
    pub(super) fn pop_until(&mut self, end: Instant) -> Option<(Instant, T)> {
        let Reverse((at, key)) = *self.order.peek().filter(|next| next.0.0 <= end)?;
        self.order.pop();
        let place = key & ((1 << PLACE) - 1);
        Some((at, self.what.remove(usize::try_from(place).expect("the index was a usize"))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_at_one_moment_comes_in_the_order_in_which_it_was_put_in() {
        let mut queue = Queue::new();
        for (at, what) in [(7, 'c'), (3, 'a'), (7, 'd'), (9, 'e'), (3, 'b')] {
            queue.push(Instant(at), what);
        }
        let mut due =
            |end| std::iter::from_fn(|| queue.pop_until(Instant(end))).collect::<Vec<_>>();
        assert_eq!(due(2), []);
        assert_eq!(due(8).iter().map(|(_, what)| *what).collect::<String>(), "abcd");
        assert_eq!(due(9), [(Instant(9), 'e')]);
    }
}
