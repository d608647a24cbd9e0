//! Finds the hubs that a batch concerns, so that a commit wakes only those.

use super::index::{IndexSlot, WatchIndex};
use super::slab::Slab;
use crate::basics::limits::WATCH_STEP_MAX;
use crate::command::{Event, Keys};
use alloc::collections::BTreeMap;
use bytes::Bytes;

/// One range of keys that covers all watches of a stream. It may cover more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Coverage {
    from: Bytes,
    to: CoverageEnd,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CoverageEnd {
    Before(Bytes),
    None,
}

impl Coverage {
    /// The smallest range with these keys, and with those of another one.
    #[must_use]
    pub fn of(keys: &Keys, other: Option<&Coverage>) -> Coverage {
        let from = Bytes::copy_from_slice(keys.start());
        let to = match keys {
            Keys::One(key) => CoverageEnd::Before([key, &[0][..]].concat().into()),
            Keys::Span { to, .. } => CoverageEnd::Before(Bytes::copy_from_slice(to)),
            Keys::From(_) | Keys::All => CoverageEnd::None,
        };
        match other.cloned() {
            Some(other) => Coverage { from: from.min(other.from), to: to.max(other.to) },
            None => Coverage { from, to },
        }
    }

    fn keys(&self) -> Keys {
        match self.to.clone() {
            CoverageEnd::Before(to) => Keys::Span { from: self.from.clone(), to },
            CoverageEnd::None => Keys::From(self.from.clone()),
        }
    }
}

/// The keys that the streams of all hubs watch.
#[derive(Debug)]
pub struct Router {
    index: WatchIndex,
    routes: Slab<Route>,
    /// The route of each range at each hub, and the number of streams that need it.
    slots: BTreeMap<(Coverage, usize), (u32, usize)>,
}

#[derive(Debug)]
struct Route {
    hub: usize,
    place: IndexSlot,
}

impl Router {
    /// A router without streams. The seed keeps clients from choosing keys that unbalance its index.
    #[must_use]
    pub fn new(seed: u64) -> Router {
        Router { index: WatchIndex::new(seed), routes: Slab::default(), slots: BTreeMap::new() }
    }

    /// Adds a stream of a hub.
    pub fn add(&mut self, coverage: &Coverage, hub: usize) {
        let (_, streams) = self.slots.entry((coverage.clone(), hub)).or_insert_with(|| {
            let slot = self.routes.insert(Route { hub, place: IndexSlot::default() });
            self.routes.get_mut(slot).place = self.index.insert(&coverage.keys(), slot);
            (slot, 0)
        });
        *streams += 1;
    }

    /// Removes a stream that was added.
    pub fn remove(&mut self, coverage: Coverage, hub: usize) {
        let key = (coverage, hub);
        let (slot, streams) = self.slots.get_mut(&key).expect("the stream was added");
        *streams -= 1;
        if *streams > 0 {
            return;
        }
        let place = self.routes.remove(*slot).place;
        if let Some(moved) = self.index.remove(place) {
            self.routes.get_mut(moved).place = place;
        }
        self.slots.remove(&key);
    }

    /// Each hub that has a stream, once or more.
    pub fn hubs(&self) -> impl Iterator<Item = usize> {
        self.slots.keys().map(|(_, hub)| *hub)
    }

    /// Names each hub that may have a watch for one of these events, once or more.
    pub fn route(&mut self, events: &[Event], mut each: impl FnMut(usize)) {
        if !self.index.match_events(events, WATCH_STEP_MAX) {
            return self.hubs().for_each(each);
        }
        for slot in self.index.matches().flat_map(|matched| matched.watches) {
            each(self.routes.get(*slot).hub);
        }
        self.index.clear_matches();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{LeaseId, Revision};
    use std::collections::BTreeSet;
    use std::vec::Vec;

    fn hubs(router: &mut Router, key: &'static str) -> Vec<usize> {
        let event = Event {
            revision: Revision::default(),
            tombstone: false,
            record: Bytes::new(),
            key: key.into(),
            prev: None,
            lease_before: LeaseId::NONE,
        };
        let mut hubs = BTreeSet::new();
        router.route(&[event], |hub| _ = hubs.insert(hub));
        hubs.into_iter().collect()
    }

    #[test]
    fn an_event_goes_to_the_hubs_whose_streams_cover_its_key() {
        let one = Coverage::of(&Keys::One("b".into()), None);
        let two = Coverage::of(&Keys::One("d".into()), Some(&one));
        let rest = Coverage::of(&Keys::From("d".into()), None);
        let mut router = Router::new(1);
        for (coverage, hub) in [(&one, 0), (&one, 0), (&one, 1), (&two, 2), (&rest, 3)] {
            router.add(coverage, hub);
        }
        let table: [(&str, &[usize]); 6] = [
            ("a", &[]),
            ("b", &[0, 1, 2]),
            ("b\0", &[2]),
            ("d", &[2, 3]),
            ("d\0", &[3]),
            ("z", &[3]),
        ];
        for (key, expected) in table {
            assert_eq!(hubs(&mut router, key), expected, "{key:?}");
        }
        router.remove(one.clone(), 0);
        assert_eq!(hubs(&mut router, "b"), [0, 1, 2], "its other stream is left");
        router.remove(one.clone(), 0);
        assert_eq!(hubs(&mut router, "b"), [1, 2]);
        router.remove(one, 1);
        assert_eq!(hubs(&mut router, "b"), [2]);
    }
}
