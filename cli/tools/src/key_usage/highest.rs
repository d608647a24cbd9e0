//! The few items of the highest rank among any number.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The items of the highest rank; of equal ones, those whose names come first.
#[derive(Debug)]
pub(crate) struct Highest<T> {
    most: usize,
    items: BTreeMap<(u64, Reverse<Vec<u8>>), T>,
}

impl<T> Highest<T> {
    pub(super) fn new(most: usize) -> Highest<T> {
        Highest { most, items: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, rank: u64, name: &[u8], item: T) {
        if self.items.len() >= self.most {
            let lowest = self.items.first_key_value();
            let lowest = lowest.map(|((rank, Reverse(name)), _)| (*rank, Reverse(&name[..])));
            if lowest.is_none_or(|lowest| (rank, Reverse(name)) < lowest) {
                return;
            }
            self.items.pop_first();
        }
        self.items.insert((rank, Reverse(name.to_vec())), item);
    }

    /// The highest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        self.items.iter().rev().map(|((_, Reverse(name)), item)| (&name[..], item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_stay() {
        for (most, expected) in [(0, ""), (1, "c"), (3, "cab"), (9, "cabd")] {
            let mut highest = Highest::new(most);
            for (rank, name) in [(1, "d"), (2, "b"), (5, "c"), (2, "a")] {
                highest.add(rank, name.as_bytes(), ());
            }
            let names: Vec<u8> = highest.iter().flat_map(|(name, ())| name.to_vec()).collect();
            assert_eq!(String::from_utf8_lossy(&names), expected);
        }
    }
}
