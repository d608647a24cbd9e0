//! Sorts a role's permissions by key, in exactly the order of etcd.
//!
//! etcd uses the sort function of Go's library, which is not stable, and a later grant compares
//! only the first permission with the same key. All members of a cluster must have the same one
//! first, so this is the same algorithm, step by step: pattern-defeating quicksort (Peters 2021),
//! with insertion sort for short slices.

use crate::command::auth::Permission;
use alloc::vec::Vec;

/// The maximum length for insertion sort.
const INSERTION_SORT_MAX: usize = 12;
/// From this length on, more elements are examined to choose a pivot, and a nearly sorted slice is
/// repaired.
const LONG: usize = 50;
/// The maximum number of repairs in a nearly sorted slice.
const REPAIRS_MAX: usize = 5;

pub(super) fn sort(permissions: &mut Vec<Permission>) {
    let length = permissions.len();
    let patience = usize::BITS - length.leading_zeros();
    PdqSorter(permissions).pdqsort(0, length, patience);
}

/// The order of the elements that were examined to choose the pivot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PivotHint {
    Rising,
    Falling,
    Mixed,
}

struct PdqSorter<'a>(&'a mut Vec<Permission>);

impl PdqSorter<'_> {
    fn less(&self, one: usize, other: usize) -> bool {
        self.0[one].key < self.0[other].key
    }

    fn swap(&mut self, one: usize, other: usize) {
        self.0.swap(one, other);
    }

    fn pdqsort(&mut self, mut from: usize, mut to: usize, mut patience: u32) {
        let (mut balanced, mut parted) = (true, true);
        while to - from > INSERTION_SORT_MAX {
            if patience == 0 {
                return self.heap_sort(from, to);
            }
            if !balanced {
                self.break_patterns(from, to);
                patience -= 1;
            }
            let (mut pivot, mut looks) = self.pivot(from, to);
            if looks == PivotHint::Falling {
                self.0[from..to].reverse();
                pivot = (to - 1) - (pivot - from);
                looks = PivotHint::Rising;
            }
            if balanced
                && parted
                && looks == PivotHint::Rising
                && self.partial_insertion_sort(from, to)
            {
                return;
            }
            if from > 0 && !self.less(from - 1, pivot) {
                from = self.partition_equal(from, to, pivot);
                continue;
            }
            let (middle, was_parted) = self.partition(from, to, pivot);
            parted = was_parted;
            let (left, right, least) = (middle - from, to - middle, (to - from) / 8);
            balanced = left.min(right) >= least;
            if left < right {
                self.pdqsort(from, middle, patience);
                from = middle + 1;
            } else {
                self.pdqsort(middle + 1, to, patience);
                to = middle;
            }
        }
        self.insertion_sort(from, to);
    }

    fn insertion_sort(&mut self, from: usize, to: usize) {
        for next in from + 1..to {
            for at in (from + 1..=next).rev() {
                if !self.less(at, at - 1) {
                    break;
                }
                self.swap(at, at - 1);
            }
        }
    }

    fn heap_sort(&mut self, from: usize, to: usize) {
        let length = to - from;
        for root in (0..=(length - 1) / 2).rev() {
            self.sift(from, root, length);
        }
        for last in (0..length).rev() {
            self.swap(from, from + last);
            self.sift(from, 0, last);
        }
    }

    fn sift(&mut self, from: usize, mut root: usize, length: usize) {
        loop {
            let mut child = 2 * root + 1;
            if child >= length {
                return;
            }
            if child + 1 < length && self.less(from + child, from + child + 1) {
                child += 1;
            }
            if !self.less(from + root, from + child) {
                return;
            }
            self.swap(from + root, from + child);
            root = child;
        }
    }

    /// Swaps three elements from the middle with pseudo-random ones, to break patterns that lead to
    /// unbalanced partitions.
    fn break_patterns(&mut self, from: usize, to: usize) {
        let length = to - from;
        let mut random = length as u64;
        let mask = (1_usize << (usize::BITS - length.leading_zeros())) - 1;
        let first = from + length / 4 * 2 - 1;
        for nth in 0..3 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let drawn = random as usize & mask;
            let other = if drawn >= length { drawn - length } else { drawn };
            self.swap(first + nth, from + other);
        }
    }

    fn pivot(&self, from: usize, to: usize) -> (usize, PivotHint) {
        let (length, mut swaps) = (to - from, 0);
        let quarter = length / 4;
        let mut places = [from + quarter, from + quarter * 2, from + quarter * 3];
        if length >= LONG {
            places = places.map(|at| self.median([at - 1, at, at + 1], &mut swaps));
        }
        let pivot = self.median(places, &mut swaps);
        let looks = match swaps {
            0 => PivotHint::Rising,
            12 => PivotHint::Falling,
            _ => PivotHint::Mixed,
        };
        (pivot, looks)
    }

    fn median(&self, [mut a, mut b, mut c]: [usize; 3], swaps: &mut usize) -> usize {
        let mut order = |one: &mut usize, other: &mut usize| {
            if self.less(*other, *one) {
                *swaps += 1;
                core::mem::swap(one, other);
            }
        };
        order(&mut a, &mut b);
        order(&mut b, &mut c);
        order(&mut a, &mut b);
        b
    }

    /// Repairs a nearly sorted slice. Returns whether it is sorted then.
    fn partial_insertion_sort(&mut self, from: usize, to: usize) -> bool {
        let mut at = from + 1;
        for _ in 0..REPAIRS_MAX {
            while at < to && !self.less(at, at - 1) {
                at += 1;
            }
            if at == to {
                return true;
            }
            if to - from < LONG {
                return false;
            }
            self.swap(at, at - 1);
            if at - from >= 2 {
                let mut left = at - 1;
                while left >= 1 && self.less(left, left - 1) {
                    self.swap(left, left - 1);
                    left -= 1;
                }
            }
            if to - at >= 2 {
                let mut right = at + 1;
                while right < to && self.less(right, right - 1) {
                    self.swap(right, right - 1);
                    right += 1;
                }
            }
        }
        false
    }

    /// Partitions the slice: elements less than the pivot come first. Returns the pivot's new
    /// position, and whether the slice was partitioned already.
    fn partition(&mut self, from: usize, to: usize, pivot: usize) -> (usize, bool) {
        self.swap(from, pivot);
        let (mut left, mut right, mut parted) = (from + 1, to - 1, true);
        loop {
            while left <= right && self.less(left, from) {
                left += 1;
            }
            while left <= right && !self.less(right, from) {
                right -= 1;
            }
            if left > right {
                self.swap(right, from);
                return (right, parted);
            }
            self.swap(left, right);
            left += 1;
            right -= 1;
            parted = false;
        }
    }

    /// Partitions a slice in which no element is less than the pivot: equal elements come first.
    /// Returns the position of the first greater one.
    fn partition_equal(&mut self, from: usize, to: usize, pivot: usize) -> usize {
        self.swap(from, pivot);
        let (mut left, mut right) = (from + 1, to - 1);
        loop {
            while left <= right && !self.less(from, left) {
                left += 1;
            }
            while left <= right && self.less(from, right) {
                right -= 1;
            }
            if left > right {
                return left;
            }
            self.swap(left, right);
            left += 1;
            right -= 1;
        }
    }
}
