//! The combined permissions of a user from all roles.

use super::inverted::{self, Span};
use super::{ROOT, Role, User};
use crate::command::Keys;
use crate::command::auth::{Access, Permission};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The permissions of one user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rights {
    /// Whether the user has the root role, which permits everything.
    pub(super) root: bool,
    pub(super) read: Spans,
    pub(super) write: Spans,
}

impl Rights {
    pub(super) fn of(user: &User, roles: &BTreeMap<String, Role>) -> Rights {
        let granted = || user.roles.iter().filter_map(|role| roles.get(role)).flatten();
        Rights {
            root: user.roles.iter().any(|role| role == ROOT),
            read: Spans::of(granted().filter(|one| one.access.permits(Access::Read))),
            write: Spans::of(granted().filter(|one| one.access.permits(Access::Write))),
        }
    }
}

/// The ranges of keys for one type of access.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans {
    /// The ranges in the order in which they were granted.
    granted: Vec<Span>,
    /// The same keys as ascending ranges that neither overlap nor touch.
    merged: Vec<Span>,
}

impl Spans {
    fn of<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Spans {
        let granted: Vec<Span> = permissions.map(span).collect();
        let mut spans = granted.clone();
        spans.sort();
        let mut merged: Vec<Span> = Vec::new();
        for (from, to) in spans {
            match merged.last_mut() {
                Some((_, end)) if end.as_ref().is_none_or(|end| from <= *end) => {
                    if end.is_some() && (to.is_none() || to > *end) {
                        *end = to;
                    }
                }
                _ => merged.push((from, to)),
            }
        }
        Spans { granted, merged }
    }

    /// Whether the ranges include all of these keys.
    pub(super) fn contains_all(&self, keys: &Keys) -> bool {
        if let Keys::Span { from, to } = keys
            && to <= from
        {
            return inverted::has_permission(&self.granted, from, to);
        }
        let from = match keys {
            Keys::All => &[0][..],
            keys => keys.start(),
        };
        let Some((_, end)) = self.range_with(from) else { return false };
        end.as_ref().is_none_or(|end| match keys {
            Keys::One(_) => true,
            Keys::Span { to, .. } => to <= end,
            Keys::From(_) | Keys::All => false,
        })
    }

    /// Whether the ranges include each key of a set, given a search for the set's first key from some key on. It looks
    /// at one key for each range, however many the set has.
    pub(super) fn contains_each<'a>(
        &self,
        first_from: impl Fn(&Bytes) -> Option<&'a Bytes>,
    ) -> bool {
        let mut next = first_from(&Bytes::new());
        while let Some(key) = next {
            let Some((_, end)) = self.range_with(key) else { return false };
            next = end.as_ref().and_then(&first_from);
        }
        true
    }

    /// The merged range that includes a key.
    fn range_with(&self, key: &[u8]) -> Option<&Span> {
        let after = self.merged.partition_point(|(begin, _)| begin.as_ref() <= key);
        let range = self.merged[..after].last();
        range.filter(|(_, end)| end.as_ref().is_none_or(|end| key < end.as_ref()))
    }
}

/// The range of a permission.
fn span(permission: &Permission) -> Span {
    let from = permission.key.clone();
    let to = match &permission.range_end[..] {
        [] => {
            let mut next = Vec::with_capacity(from.len() + 1);
            next.extend_from_slice(&from);
            next.push(0);
            Some(Bytes::from(next))
        }
        [0] => None,
        _ => Some(permission.range_end.clone()),
    };
    (from, to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use core::cell::Cell;
    use proptest::prelude::*;

    fn permission((key, range_end): (&[u8], &[u8])) -> Permission {
        Permission {
            access: Access::Read,
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
        }
    }

    fn spans(of: &[(&[u8], &[u8])]) -> Spans {
        let permissions: Vec<Permission> = of.iter().copied().map(permission).collect();
        Spans::of(permissions.iter())
    }

    fn between(from: &'static str, to: &'static str) -> Keys {
        Keys::Span { from: from.into(), to: to.into() }
    }

    #[test]
    fn what_several_permissions_cover_together_is_covered() {
        let spans = spans(&[(b"a", b"c"), (b"c", b"e"), (b"b", b"b2"), (b"x", b"")]);
        assert!(spans.contains_all(&between("a", "e")));
        assert!(!spans.contains_all(&between("a", "e1")));
        assert!(spans.contains_all(&Keys::One("x".into())));
        assert!(!spans.contains_all(&Keys::One("x1".into())));
        assert!(!spans.contains_all(&Keys::One("e".into())));
        assert!(!spans.contains_all(&Keys::From("a".into())));
        // The next key after `x` is `x` followed by a zero byte.
        assert!(spans.contains_all(&between("x", "x\0")));
    }

    #[test]
    fn an_end_that_is_open_reaches_everywhere() {
        let spans = spans(&[(b"\0", b"\0")]);
        assert!(spans.contains_all(&Keys::All));
        assert!(spans.contains_all(&Keys::From("a".into())));
        let spans = self::spans(&[(b"b", b"\0"), (b"c", b"d")]);
        assert!(spans.contains_all(&Keys::From("c".into())));
        assert!(!spans.contains_all(&Keys::All));
    }

    #[test]
    fn a_set_costs_a_search_for_each_range_and_not_for_each_key() {
        let (spans, searches) = (spans(&[(b"0", b"3"), (b"5", b"7")]), Cell::new(0));
        let keys = (0..3000).chain(5000..7000).map(|nth| std::format!("{nth:04}").into());
        let mut set: BTreeSet<Bytes> = keys.collect();
        for is_permitted in [true, false] {
            let verdict = spans.contains_each(|from| {
                searches.set(searches.get() + 1);
                set.range(from.clone()..).next()
            });
            assert_eq!((verdict, searches.take()), (is_permitted, 3));
            set.insert("7".into());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        /// For any permissions, a range or a set is permitted if and only if each of its keys is.
        #[test]
        fn a_span_is_held_where_each_key_is(
            permissions in prop::collection::vec((0_u8..8, 0_u8..10), 0..6),
            from in 0_u8..8,
            len in 1_u8..5,
            set in prop::collection::vec(0_u8..10, 0..4),
        ) {
            let (key, end) = (|k: u8| Bytes::from(std::vec![b'a' + k]), |e: u8| match e {
                0 => Bytes::new(),
                9 => Bytes::from_static(&[0]),
                e => Bytes::from(std::vec![b'a' + e]),
            });
            let permissions: Vec<Permission> = permissions
                .into_iter()
                .filter(|&(k, e)| e == 0 || e == 9 || k < e)
                .map(|(k, e)| Permission { access: Access::Read, key: key(k), range_end: end(e) })
                .collect();
            let spans = Spans::of(permissions.iter());
            // Include a key between each two letters: a permission for a single letter does not
            // cover it.
            let keys = (from..from + len).flat_map(|k| [std::vec![b'a' + k], std::vec![b'a' + k, 1]]);
            let each = keys.into_iter().all(|key| {
                permissions.iter().any(|one| match &one.range_end[..] {
                    [] => one.key == key,
                    [0] => one.key <= key,
                    end => one.key <= key && &key[..] < end,
                })
            });
            let all = Keys::Span { from: key(from), to: key(from + len) };
            prop_assert_eq!(spans.contains_all(&all), each);

            let set: BTreeSet<Bytes> = set.into_iter().map(key).collect();
            let each = set.iter().all(|key| spans.contains_all(&Keys::One(key.clone())));
            prop_assert_eq!(spans.contains_each(|from| set.range(from.clone()..).next()), each);
        }
    }
}
