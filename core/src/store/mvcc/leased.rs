//! The keys that are attached to leases. They are copies, because a slice would keep a whole record in memory.

use crate::basics::{LeaseId, PagedMap};
use alloc::boxed::Box;
use bytes::Bytes;

/// A set of keys.
pub(crate) type KeySet = PagedMap<Bytes, ()>;

/// The keys of each lease that has any.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeasedKeys(PagedMap<LeaseId, KeysOfLease>);

code!(newtype LeasedKeys);

/// Most leases have one key, which needs no set.
#[derive(Clone, Debug)]
enum KeysOfLease {
    One(Bytes),
    Many(Box<KeySet>),
}

code!(enum KeysOfLease { 1 One(key), 2 Many(keys) });

impl KeysOfLease {
    fn len(&self) -> usize {
        match self {
            KeysOfLease::One(_) => 1,
            KeysOfLease::Many(keys) => keys.len(),
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Bytes> {
        let (one, many) = match self {
            KeysOfLease::One(key) => (Some(key), None),
            KeysOfLease::Many(keys) => (None, Some(keys.iter())),
        };
        one.into_iter().chain(many.into_iter().flatten().map(key_of))
    }

    fn first_from(&self, from: &Bytes) -> Option<&Bytes> {
        match self {
            KeysOfLease::One(key) => Some(key).filter(|key| *key >= from),
            KeysOfLease::Many(keys) => keys.iter_from(from).next().map(key_of),
        }
    }

    fn into_set(self) -> KeySet {
        match self {
            KeysOfLease::One(key) => KeySet::from_iter([(key, ())]),
            KeysOfLease::Many(keys) => *keys,
        }
    }

    fn into_keys(self) -> impl Iterator<Item = Bytes> {
        let (one, many) = match self {
            KeysOfLease::One(key) => (Some(key), KeySet::default()),
            KeysOfLease::Many(keys) => (None, *keys),
        };
        one.into_iter().chain(many.into_entries().map(|(key, ())| key))
    }
}

fn key_of((key, ()): &(Bytes, ())) -> &Bytes {
    key
}

impl LeasedKeys {
    pub(crate) fn attach(&mut self, lease: LeaseId, key: &[u8]) {
        let copy = || Bytes::copy_from_slice(key);
        let Some(attached) = self.0.get_mut(&lease) else {
            return self.0.insert(lease, KeysOfLease::One(copy()));
        };
        match attached {
            KeysOfLease::One(first) if first != key => {
                let both = [(core::mem::take(first), ()), (copy(), ())];
                *attached = KeysOfLease::Many(Box::new(KeySet::from_iter(both)));
            }
            KeysOfLease::Many(keys) if keys.get(key).is_none() => keys.insert(copy(), ()),
            KeysOfLease::One(_) | KeysOfLease::Many(_) => {}
        }
    }

    pub(crate) fn detach(&mut self, lease: LeaseId, key: &[u8]) {
        let Some(attached) = self.0.get_mut(&lease) else { return };
        match attached {
            KeysOfLease::One(only) if only == key => drop(self.0.remove(&lease)),
            KeysOfLease::One(_) => {}
            KeysOfLease::Many(keys) => {
                keys.remove(key);
                if keys.len() == 1
                    && let Some((last, ())) = keys.pop_first()
                {
                    *attached = KeysOfLease::One(last);
                }
            }
        }
    }

    pub(crate) fn count(&self, lease: LeaseId) -> usize {
        self.0.get(&lease).map_or(0, KeysOfLease::len)
    }

    /// The keys of a lease, ascending.
    pub(crate) fn of(&self, lease: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.0.get(&lease).into_iter().flat_map(KeysOfLease::iter)
    }

    /// The first key of a lease from this one on.
    pub(crate) fn first_from(&self, lease: LeaseId, from: &Bytes) -> Option<&Bytes> {
        self.0.get(&lease)?.first_from(from)
    }

    /// The keys of all leases.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter().flat_map(|(_, keys)| keys.iter())
    }

    /// The keys that a lease has now, for later steps.
    pub(crate) fn share(&self, lease: LeaseId) -> KeySet {
        self.0.get(&lease).cloned().map(KeysOfLease::into_set).unwrap_or_default()
    }

    /// Detaches all keys of a lease.
    pub(crate) fn take(&mut self, lease: LeaseId) -> KeySet {
        self.0.remove(&lease).map(KeysOfLease::into_set).unwrap_or_default()
    }

    /// All keys, each of which is freed only when the iterator has passed it.
    pub(crate) fn into_keys(self) -> impl Iterator<Item = Bytes> {
        self.0.into_entries().flat_map(|(_, keys)| keys.into_keys())
    }

    /// The leases that have keys, ascending.
    pub(crate) fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.0.iter().map(|(lease, _)| *lease)
    }

    /// The most memory that a copy takes, once all its pages have changed. It shares the keys themselves.
    pub(super) fn copy_bytes(&self) -> u64 {
        const KEY_OVERHEAD_BYTES: u64 = 100;
        self.0.iter().map(|(_, keys)| keys.len() as u64 * KEY_OVERHEAD_BYTES).sum()
    }
}

impl FromIterator<(LeaseId, Bytes)> for LeasedKeys {
    fn from_iter<I: IntoIterator<Item = (LeaseId, Bytes)>>(attached: I) -> LeasedKeys {
        let mut all = LeasedKeys::default();
        attached.into_iter().for_each(|(lease, key)| all.attach(lease, &key));
        all
    }
}
