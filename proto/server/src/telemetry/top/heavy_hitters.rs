//! The heaviest of many names, in bounded memory: the space-saving algorithm.

use std::borrow::Borrow;
use std::collections::BTreeMap;

/// The bytes that a call weighs as much as.
const CALL_WEIGHT: u64 = 1024;

/// Names with what they have done. If there is no room for a new name, the lighter half goes, and new
/// names inherit the weight of the heaviest of those. So a name with more than twice its share of all
/// weight is always in the list, whatever the others are, and a new name seldom costs a search.
#[derive(Debug)]
pub(super) struct HeavyHitters<K> {
    most: usize,
    names: BTreeMap<K, Tally>,
    /// The most that a name which is not in the list can weigh.
    floor: u64,
}

/// What a name has done since it came into the list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) calls: u64,
    pub(super) bytes: u64,
    inherited: u64,
}

impl Tally {
    fn own_weight(&self) -> u64 {
        self.calls.saturating_mul(CALL_WEIGHT).saturating_add(self.bytes)
    }

    fn weight(&self) -> u64 {
        self.own_weight().saturating_add(self.inherited)
    }
}

impl<K: Ord> HeavyHitters<K> {
    pub(super) fn new(most: usize) -> HeavyHitters<K> {
        HeavyHitters { most, names: BTreeMap::new(), floor: 0 }
    }

    pub(super) fn add<Q>(&mut self, name: &Q, calls: u64, bytes: u64)
    where
        K: Borrow<Q>,
        Q: Ord + ToOwned<Owned = K> + ?Sized,
    {
        if let Some(tally) = self.names.get_mut(name) {
            tally.calls += calls;
            tally.bytes += bytes;
            return;
        }
        if self.names.len() >= self.most {
            self.drop_lighter_half();
        }
        self.names.insert(name.to_owned(), Tally { calls, bytes, inherited: self.floor });
    }

    fn drop_lighter_half(&mut self) {
        let mut weights: Vec<u64> = self.names.values().map(Tally::weight).collect();
        let (_, median, _) = weights.select_nth_unstable(self.most / 2);
        self.floor = *median;
        self.names.retain(|_, tally| tally.weight() > *median);
    }

    /// All names in the list, the heaviest first.
    pub(super) fn heaviest(&self) -> Vec<(&K, Tally)> {
        let mut names: Vec<(&K, Tally)> =
            self.names.iter().map(|(name, one)| (name, *one)).collect();
        names.sort_by_key(|(_, tally)| std::cmp::Reverse(tally.own_weight()));
        names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_heavy_is_found_among_names_without_end() {
        let mut names = HeavyHitters::new(16);
        for round in 0..10_000_u64 {
            names.add(format!("once-{round}").as_str(), 1, 10);
            if round % 4 == 0 {
                names.add("often", 1, 0);
            }
            if round % 1000 == 0 {
                names.add("large", 1, 5_000_000);
            }
        }
        let heaviest = names.heaviest();
        assert!(heaviest.len() <= 16);
        let [large, often] = [0, 1].map(|at| (heaviest[at].0.as_str(), heaviest[at].1));
        assert_eq!((large.0, large.1.calls, large.1.bytes), ("large", 10, 50_000_000));
        // Counts are never too high, and what came before it stayed is little.
        assert!(often.0 == "often" && (2400..=2500).contains(&often.1.calls), "{often:?}");
    }
}
