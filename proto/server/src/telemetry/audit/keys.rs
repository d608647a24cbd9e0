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
    bytes: SmallVec<u8, 64>,
    keys: SmallVec<NamedKey, 1>,
    /// The bytes of keys and values that were read or written.
    pub(super) volume: u32,
    /// The keys that found no room.
    pub(super) more: u32,
}

/// Keys that somebody else holds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KeyList<'a> {
    pub(super) keys: &'a [NamedKey],
    /// The bytes of all keys and range ends, one after the other.
    pub(super) bytes: &'a [u8],
}

/// A key without its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct NamedKey {
    done: Option<KeyAction>,
    /// The lengths of the key and of the range end.
    key: u16,
    end: u16,
    cut: bool,
    about: KeyDetail,
    /// The bytes of keys and values that were read or written with it.
    pub(super) volume: u32,
}

/// What is done to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyAction {
    Put,
    Delete,
    /// It is read, or a role is allowed to read it.
    Read,
    Watch,
    /// A role is allowed to write it.
    Write,
    ReadWrite,
    /// A role gets a permission that etcd does not know.
    Unknown,
    /// A role loses its permission.
    Revoke,
}

impl KeyAction {
    /// What a line calls it.
    pub(super) fn name(self) -> &'static str {
        match self {
            KeyAction::Put => "put",
            KeyAction::Delete => "delete",
            KeyAction::Read => "read",
            KeyAction::Watch => "watch",
            KeyAction::Write => "write",
            KeyAction::ReadWrite => "readwrite",
            KeyAction::Unknown => "unknown",
            KeyAction::Revoke => "revoke",
        }
    }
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

impl KeyDetail {
    /// That of a key which is put with this lease.
    pub(super) fn of_put(lease: LeaseId) -> KeyDetail {
        if lease == LeaseId::NONE { KeyDetail::Nothing } else { KeyDetail::Lease(lease) }
    }
}

/// A key as it is written.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyText<'a> {
    /// What was done to it; `None` if it is only counted, and has no place in the line.
    pub(super) done: Option<KeyAction>,
    pub(super) key: &'a [u8],
    /// The end of the range, as in etcd's requests: empty for a single key.
    pub(super) end: &'a [u8],
    /// Whether the key or the end is longer than what is written of it.
    pub(super) cut: bool,
    pub(super) about: KeyDetail,
    /// The bytes of keys and values that were read or written with it.
    pub(super) volume: u32,
}

impl NamedKey {
    /// Also returns as much of the key and of the range end as is logged.
    pub(super) fn new<'a>(
        done: Option<KeyAction>,
        key: &'a [u8],
        end: &'a [u8],
        about: KeyDetail,
    ) -> (NamedKey, &'a [u8], &'a [u8]) {
        let volume = add_bytes(0, key.len());
        let cut = key.len() > KEY_MAX || end.len() > KEY_MAX;
        let (key, end) = (&key[..key.len().min(KEY_MAX)], &end[..end.len().min(KEY_MAX)]);
        let named =
            NamedKey { done, key: key.len() as u16, end: end.len() as u16, cut, about, volume };
        (named, key, end)
    }

    /// Adds bytes that were read or written with it.
    pub(super) fn add_volume(&mut self, bytes: usize) {
        self.volume = add_bytes(self.volume, bytes);
    }
}

impl NamedKeys {
    /// Adds a key, or a range if `end` is not empty.
    pub(super) fn add(
        &mut self,
        done: Option<KeyAction>,
        key: &[u8],
        end: &[u8],
        about: KeyDetail,
    ) {
        self.volume = add_bytes(self.volume, key.len());
        let (named, key, end) = NamedKey::new(done, key, end, about);
        if self.bytes.len() + key.len() + end.len() > KEYS_MAX {
            self.more += 1;
            return;
        }
        self.bytes.extend(key);
        self.bytes.extend(end.iter().copied());
        self.keys.push(named);
    }

    /// Adds bytes that were read or written with the last key.
    pub(super) fn add_volume(&mut self, bytes: usize) {
        self.volume = add_bytes(self.volume, bytes);
        if let Some(last) = self.keys.last_mut() {
            last.add_volume(bytes);
        }
    }

    /// Adds parsed keys, in the form of a request.
    pub(super) fn add_range(&mut self, done: Option<KeyAction>, keys: &Keys, about: KeyDetail) {
        match keys {
            Keys::One(key) => self.add(done, key, &[], about),
            Keys::Span { from, to } => self.add(done, from, to, about),
            Keys::From(key) => self.add(done, key, &[0], about),
            Keys::All => self.add(done, &[0], &[0], about),
        }
    }

    pub(super) fn list(&self) -> KeyList<'_> {
        KeyList { keys: &self.keys, bytes: &self.bytes }
    }
}

impl<'a> KeyList<'a> {
    pub(super) fn memory_bytes(self) -> usize {
        size_of_val(self.keys) + self.bytes.len()
    }

    /// Removes the first `count` keys, and returns them.
    pub(super) fn split_off(&mut self, count: usize) -> KeyList<'a> {
        let keys;
        (keys, self.keys) = self.keys.split_at(count);
        let len = keys.iter().map(|named| usize::from(named.key) + usize::from(named.end)).sum();
        let bytes;
        (bytes, self.bytes) = self.bytes.split_at(len);
        KeyList { keys, bytes }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = KeyText<'a>> {
        let mut bytes = self.bytes;
        self.keys.iter().map(move |named| {
            let (key, rest) = bytes.split_at(named.key.into());
            let (end, rest) = rest.split_at(named.end.into());
            bytes = rest;
            let NamedKey { done, cut, about, volume, .. } = *named;
            KeyText { done, key, end, cut, about, volume }
        })
    }
}

/// No message is as large as the sum can be.
fn add_bytes(sum: u32, bytes: usize) -> u32 {
    sum.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_up_to_a_limit() {
        let mut keys = NamedKeys::default();
        keys.add_range(Some(KeyAction::Delete), &Keys::All, KeyDetail::Deleted(3));
        keys.add(Some(KeyAction::Put), &[b'x'; KEY_MAX + 1], &[], KeyDetail::Nothing);
        for _ in 0..100 {
            keys.add(Some(KeyAction::Put), &[b'y'; KEY_MAX], &[], KeyDetail::Nothing);
        }
        let named: Vec<KeyText<'_>> = keys.list().iter().collect();
        let all = KeyText {
            done: Some(KeyAction::Delete),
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
