//! The keys that a proxy owns, tries to own, or leaves to writers. To forget a key is always safe.

use bytes::Bytes;
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The most keys that a proxy owns, and their bytes with their values. Others are read at the cluster.
const KEYS_MAX: usize = 65_536;
const BYTES_MAX: usize = 64 << 20;

/// How long no proxy tries to own a key that a writer wants, as in etcd: busy readers would starve it.
const WRITERS_TURN: Duration = Duration::from_secs(2);

/// What a proxy knows about keys.
#[derive(Debug, Default)]
pub(super) struct OwnedKeys {
    values: BTreeMap<Bytes, pb::RangeResponse>,
    /// The bytes of those.
    bytes: usize,
    /// The keys that it tries to own, and whether the attempt still counts.
    attempts: BTreeMap<Bytes, bool>,
    /// The keys that are left to writers, and until when, oldest first.
    left: BTreeSet<Bytes>,
    turns: VecDeque<(Instant, Bytes)>,
}

impl OwnedKeys {
    /// The response with an owned key.
    pub(super) fn get(&self, key: &[u8]) -> Option<&pb::RangeResponse> {
        self.values.get(key)
    }

    /// Forgets a key, and leaves it to writers for a while.
    pub(super) fn give_way(&mut self, key: &[u8], now: Instant) {
        self.forget(key);
        self.end_turns(now);
        let key = Bytes::copy_from_slice(key);
        if self.left.len() < KEYS_MAX && self.left.insert(key.clone()) {
            self.turns.push_back((now + WRITERS_TURN, key));
        }
    }

    /// Forgets the keys that were owned at a revision, according to this proxy but not to the cluster.
    pub(super) fn keep_only(&mut self, confirmed: &BTreeSet<Bytes>, revision: i64) {
        let is_lost = |(key, whole): &(&Bytes, &pb::RangeResponse)| {
            whole.header.unwrap_or_default().revision <= revision && !confirmed.contains(*key)
        };
        let lost: Vec<Bytes> =
            self.values.iter().filter(is_lost).map(|(key, _)| key.clone()).collect();
        lost.iter().for_each(|key| self.forget(key));
    }

    /// Forgets all keys.
    pub(super) fn clear(&mut self) {
        (self.values, self.bytes) = Default::default();
        self.attempts.values_mut().for_each(|counts| *counts = false);
    }

    fn forget(&mut self, key: &[u8]) {
        if let Some(whole) = self.values.remove(key) {
            self.bytes -= key.len() + whole.encoded_len();
        }
        if let Some(counts) = self.attempts.get_mut(key) {
            *counts = false;
        }
    }

    fn end_turns(&mut self, now: Instant) {
        while let Some((_, key)) = self.turns.pop_front_if(|(until, _)| *until <= now) {
            self.left.remove(&key);
        }
    }

    fn is_full(&self) -> bool {
        self.values.len() >= KEYS_MAX || self.bytes >= BYTES_MAX
    }
}

/// An attempt to own a key. It no longer counts if the key is given up before the response is here.
pub(super) struct Attempt<'a> {
    owned: &'a RefCell<OwnedKeys>,
    key: Bytes,
}

impl<'a> Attempt<'a> {
    /// `None` if there is no room, another attempt is under way, or the key is left to writers.
    pub(super) fn begin(
        owned: &'a RefCell<OwnedKeys>,
        key: &[u8],
        now: Instant,
    ) -> Option<Attempt<'a>> {
        let mut keys = owned.borrow_mut();
        keys.end_turns(now);
        if keys.is_full() || keys.attempts.contains_key(key) || keys.left.contains(key) {
            return None;
        }
        keys.forget(key);
        let key = Bytes::copy_from_slice(key);
        keys.attempts.insert(key.clone(), true);
        Some(Attempt { owned, key })
    }

    /// Remembers the response with the key.
    pub(super) fn succeed(self, whole: pb::RangeResponse) {
        let mut keys = self.owned.borrow_mut();
        if keys.attempts[&self.key] && !keys.is_full() {
            keys.bytes += self.key.len() + whole.encoded_len();
            keys.values.insert(self.key.clone(), whole);
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.owned.borrow_mut().attempts.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(revision: i64) -> pb::RangeResponse {
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        pb::RangeResponse { header, ..Default::default() }
    }

    #[test]
    fn a_key_that_is_given_up_during_the_attempt_is_not_owned_and_writers_have_their_turn() {
        let (owned, now) = (RefCell::<OwnedKeys>::default(), Instant::now());
        let attempt = Attempt::begin(&owned, b"a", now).expect("nobody has it");
        assert!(Attempt::begin(&owned, b"a", now).is_none(), "one at a time");
        owned.borrow_mut().give_way(b"a", now);
        attempt.succeed(at(1));
        assert_eq!(owned.borrow().get(b"a"), None);
        assert!(Attempt::begin(&owned, b"a", now + WRITERS_TURN / 2).is_none());
        Attempt::begin(&owned, b"a", now + WRITERS_TURN).expect("it is over").succeed(at(2));
        assert_eq!(owned.borrow().get(b"a"), Some(&at(2)));
    }

    #[test]
    fn a_list_of_leasing_keys_says_nothing_about_younger_ones() {
        let (owned, now) = (RefCell::<OwnedKeys>::default(), Instant::now());
        for (key, revision) in [("listed", 4), ("lost", 5), ("younger", 6)] {
            Attempt::begin(&owned, key.as_bytes(), now).expect("it is new").succeed(at(revision));
        }
        owned.borrow_mut().keep_only(&["listed".into()].into(), 5);
        assert!(owned.borrow().values.keys().eq(["listed", "younger"]));
    }

    #[test]
    fn a_full_proxy_owns_no_more_keys_until_one_is_given_up() {
        let (owned, now) = (RefCell::<OwnedKeys>::default(), Instant::now());
        let large = vec![0; BYTES_MAX];
        Attempt::begin(&owned, &large, now).expect("there is room").succeed(at(1));
        assert!(Attempt::begin(&owned, b"a", now).is_none());
        owned.borrow_mut().give_way(&large, now);
        assert!(Attempt::begin(&owned, b"a", now).is_some());
    }
}
