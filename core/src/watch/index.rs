//! Finds the watches of a key. Watches of the same keys are grouped.

use super::intervals::Intervals;
use super::slab::Slab;
use crate::command::{Event, Keys};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// The capacity for hits that a group keeps between batches.
const HITS_KEPT: usize = 256;

/// A group of watches with the same keys. Their events are selected and split once for all.
#[derive(Clone, Debug)]
struct Interest {
    keys: Arc<Keys>,
    watches: Vec<u32>,
    /// The positions of the matching events in the current batch.
    hits: Vec<u32>,
}

/// The position of a watch in the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexSlot {
    interest: u32,
    position: u32,
}

impl IndexSlot {
    /// The size of the watch's group when it was inserted.
    pub(super) fn group_len(self) -> usize {
        self.position as usize + 1
    }
}

/// A group of watches and its matching events.
pub(super) struct MatchedInterest<'a> {
    /// The keys of the group.
    pub(super) keys: &'a Arc<Keys>,
    /// The watches of the group.
    pub(super) watches: &'a [u32],
    /// The positions of the matching events, ascending.
    pub(super) hits: &'a [u32],
}

/// The groups of watches, by key and by range.
#[derive(Clone, Debug, Default)]
pub(super) struct WatchIndex {
    interests: Slab<Interest>,
    exact: BTreeMap<Bytes, u32>,
    ranges: Intervals,
    /// The groups with matching events.
    matched_interests: Vec<u32>,
}

impl WatchIndex {
    /// An empty index. The seed is for balancing the ranges.
    pub(super) fn new(seed: u64) -> WatchIndex {
        WatchIndex { ranges: Intervals::new(seed), ..WatchIndex::default() }
    }

    pub(super) fn insert(&mut self, keys: &Keys, watch: u32) -> IndexSlot {
        let interest = self.find(keys).unwrap_or_else(|| self.create(keys));
        let watches = &mut self.interests.get_mut(interest).watches;
        let place = u32::try_from(watches.len()).expect("there are fewer than 2^32 watches");
        watches.push(watch);
        IndexSlot { interest, position: place }
    }

    /// Removes a watch. The last watch of its group moves to its position and is returned.
    pub(super) fn remove(&mut self, spot: IndexSlot) -> Option<u32> {
        let interest = self.interests.get_mut(spot.interest);
        interest.watches.swap_remove(spot.position as usize);
        if interest.watches.is_empty() {
            self.drop_interest(spot.interest);
            return None;
        }
        interest.watches.get(spot.position as usize).copied()
    }

    /// The number of groups that watch this key.
    pub(super) fn count_matches(&self, key: &[u8]) -> usize {
        let mut groups = usize::from(self.exact.contains_key(key));
        self.ranges.find_containing(key, &mut |_| groups += 1);
        groups
    }

    /// Finds the matching groups for each event. [`clear_matches`](WatchIndex::clear_matches) must
    /// follow before the next events. Returns `false`, with nothing found, if the events and their
    /// matches are more than `limit` together.
    #[must_use]
    pub(super) fn match_events(&mut self, events: &[Event], limit: usize) -> bool {
        assert!(self.matched_interests.is_empty(), "the events before were served");
        let mut work = events.len();
        for (event, position) in events.iter().zip(0..) {
            if work > limit {
                break;
            }
            let (interests, touched) = (&mut self.interests, &mut self.matched_interests);
            let mut hit = |slot: u32| {
                let interest = interests.get_mut(slot);
                if interest.hits.is_empty() {
                    touched.push(slot);
                }
                interest.hits.push(position);
                work += 1;
            };
            if let Some(slot) = self.exact.get(&event.key) {
                hit(*slot);
            }
            self.ranges.find_containing(&event.key, &mut hit);
        }
        if work > limit {
            self.clear_matches();
        }
        work <= limit
    }

    /// The groups with matching events, in the order of their first match.
    pub(super) fn matches(&self) -> impl Iterator<Item = MatchedInterest<'_>> {
        self.matched_interests.iter().map(|slot| {
            let Interest { keys, watches, hits } = self.interests.get(*slot);
            MatchedInterest { keys, watches, hits }
        })
    }

    pub(super) fn clear_matches(&mut self) {
        for slot in self.matched_interests.drain(..) {
            let hits = &mut self.interests.get_mut(slot).hits;
            hits.clear();
            hits.shrink_to(HITS_KEPT);
        }
    }

    fn find(&self, keys: &Keys) -> Option<u32> {
        match bounds(keys) {
            KeyBounds::One(key) => self.exact.get(key).copied(),
            KeyBounds::Range(from, to) => self.ranges.get(from, to.map(Bytes::as_ref)),
        }
    }

    fn create(&mut self, keys: &Keys) -> u32 {
        let interest =
            Interest { keys: Arc::new(keys.clone()), watches: Vec::new(), hits: Vec::new() };
        let slot = self.interests.insert(interest);
        match bounds(keys) {
            KeyBounds::One(key) => {
                self.exact.insert(key.clone(), slot);
            }
            KeyBounds::Range(from, to) => {
                self.ranges.insert(Bytes::copy_from_slice(from), to.cloned(), slot);
            }
        }
        slot
    }

    fn drop_interest(&mut self, slot: u32) {
        let interest = self.interests.remove(slot);
        assert!(interest.hits.is_empty(), "no watch leaves while events are served");
        match bounds(&interest.keys) {
            KeyBounds::One(key) => {
                self.exact.remove(key);
            }
            KeyBounds::Range(from, to) => self.ranges.remove(from, to.map(Bytes::as_ref)),
        }
    }
}

/// A range of keys in the form that the index uses.
enum KeyBounds<'a> {
    One(&'a Bytes),
    /// The end is exclusive; `None` means no end.
    Range(&'a [u8], Option<&'a Bytes>),
}

fn bounds(keys: &Keys) -> KeyBounds<'_> {
    match keys {
        Keys::One(key) => KeyBounds::One(key),
        Keys::Span { from, to } => KeyBounds::Range(from, Some(to)),
        Keys::From(from) => KeyBounds::Range(from, None),
        Keys::All => KeyBounds::Range(&[], None),
    }
}
