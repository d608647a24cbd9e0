//! The keys that a call names.

use keel_core::LeaseId;
use keel_core::command::Keys;
use smallvec::SmallVec;

/// The longest part of a key that is logged, in bytes.
const KEY_MAX: usize = 1024;
/// The bytes of all keys in one line.
const KEYS_MAX: usize = 16 * 1024;

/// Keys, and what was done to them. They are copied, since the buffer of a request also holds its
/// values, and would stay in memory as long as a key of it.
#[derive(Debug, Default)]
pub(super) struct NamedKeys {
    /// The bytes of all keys and range ends, one after the other.
    bytes: SmallVec<[u8; 64]>,
    keys: SmallVec<[NamedKey; 1]>,
    /// The bytes of keys and values that were read or written.
    pub(super) volume: u64,
    /// The keys that found no room.
    pub(super) more: u64,
}

#[derive(Debug)]
struct NamedKey {
    done: &'static str,
    /// The lengths of the key and of the range end.
    key: u16,
    end: u16,
    cut: bool,
    about: KeyDetail,
    volume: u64,
}

/// What else is known of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyDetail {
    Nothing,
    /// The lease that it was attached to.
    Lease(LeaseId),
    /// How many keys of the range were deleted.
    Deleted(i64),
}

/// A key as it is written.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyText<'a> {
    /// What was done to it.
    pub(super) done: &'static str,
    pub(super) key: &'a [u8],
    /// The end of the range, as in etcd's requests: empty for a single key.
    pub(super) end: &'a [u8],
    /// Whether the key or the end is longer than what is written of it.
    pub(super) cut: bool,
    pub(super) about: KeyDetail,
    /// The bytes of keys and values that were read or written with it.
    pub(super) volume: u64,
}

impl NamedKeys {
    /// Adds a key, or a range if `end` is not empty.
    pub(super) fn add(&mut self, done: &'static str, key: &[u8], end: &[u8], about: KeyDetail) {
        self.volume += key.len() as u64;
        let volume = key.len() as u64;
        let cut = key.len() > KEY_MAX || end.len() > KEY_MAX;
        let (key, end) = (&key[..key.len().min(KEY_MAX)], &end[..end.len().min(KEY_MAX)]);
        if self.bytes.len() + key.len() + end.len() > KEYS_MAX {
            self.more += 1;
            return;
        }
        self.bytes.extend_from_slice(key);
        self.bytes.extend(end.iter().copied());
        let (key, end) = (key.len() as u16, end.len() as u16);
        self.keys.push(NamedKey { done, key, end, cut, about, volume });
    }

    /// Adds bytes that were read or written with the last key.
    pub(super) fn add_volume(&mut self, bytes: usize) {
        self.volume += bytes as u64;
        if let Some(last) = self.keys.last_mut() {
            last.volume += bytes as u64;
        }
    }

    /// Adds parsed keys, in the form of a request.
    pub(super) fn add_range(&mut self, done: &'static str, keys: &Keys, about: KeyDetail) {
        match keys {
            Keys::One(key) => self.add(done, key, &[], about),
            Keys::Span { from, to } => self.add(done, from, to, about),
            Keys::From(key) => self.add(done, key, &[0], about),
            Keys::All => self.add(done, &[0], &[0], about),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = KeyText<'_>> {
        let mut bytes = self.bytes.as_slice();
        self.keys.iter().map(move |named| {
            let (key, rest) = bytes.split_at(named.key.into());
            let (end, rest) = rest.split_at(named.end.into());
            bytes = rest;
            let NamedKey { done, cut, about, volume, .. } = *named;
            KeyText { done, key, end, cut, about, volume }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_up_to_a_limit() {
        let mut keys = NamedKeys::default();
        keys.add_range("delete", &Keys::All, KeyDetail::Deleted(3));
        keys.add("put", &[b'x'; KEY_MAX + 1], &[], KeyDetail::Nothing);
        for _ in 0..100 {
            keys.add("put", &[b'y'; KEY_MAX], &[], KeyDetail::Nothing);
        }
        let named: Vec<KeyText<'_>> = keys.iter().collect();
        let all = KeyText {
            done: "delete",
            key: &[0],
            end: &[0],
            cut: false,
            about: KeyDetail::Deleted(3),
            volume: 1,
        };
        assert_eq!(named[0], all);
        assert!(named[1].cut && named[1].key.len() == KEY_MAX && !named[2].cut);
        assert_eq!((named.len(), keys.more), (KEYS_MAX / KEY_MAX, 102 - 16));
    }
}
