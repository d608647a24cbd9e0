//! At the end of a run all members have the same state: every committed key, and equal hashes over
//! the history that they keep.

use super::Violation;
use super::committed::CommittedHistory;
use keel_core::store::mvcc::{KvView, record};
use std::collections::BTreeMap;

/// Compares the members' stores, given by name, with the committed history and with each other.
///
/// # Errors
///
/// The first member with a missing or different key.
pub fn check(canon: &CommittedHistory, stores: &[(String, KvView)]) -> Result<(), Violation> {
    let state = canon.state();
    // As in etcd, hashes are comparable only if they start from the same compacted revision.
    let mut hashes = BTreeMap::new();
    for (name, store) in stores {
        for (key, value) in &state {
            let held = store.get(key.as_bytes());
            let held = held.as_ref().map(|held| record::fields(held).value);
            if held != Some(value.as_bytes()) {
                return Err(Violation::new(
                    "durable",
                    format!("{name} does not have {value:?} at {key:?}"),
                ));
            }
        }
        let hash = store
            .hash(store.revision())
            .map_err(|why| Violation::new("equal", format!("{name} has no hash: {why:?}")))?;
        let known = *hashes.entry((hash.revision, hash.compacted)).or_insert(hash.hash);
        if known != hash.hash {
            let what = format!("{name} has the hash {hash:?}, another member {known}");
            return Err(Violation::new("equal", what));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::Instant;
    use keel_core::command::Put;
    use keel_core::store::mvcc::Store;

    fn store(puts: &[(&'static str, &'static str)]) -> KvView {
        let mut store = Store::new();
        for (key, value) in puts {
            let put = Put { key: (*key).into(), value: (*value).into(), ..Put::default() };
            store.put(&put, &|_| true).expect("a put is taken");
        }
        store.view()
    }

    /// Checks two members, after `k` was put to `a` and then to `b`. `other` are the puts that the
    /// second one has.
    fn check_stores(other: &[(&'static str, &'static str)]) -> Result<(), Violation> {
        let mut canon = CommittedHistory::default();
        canon.add_change(2, "k", Some("a"), Instant(0));
        canon.add_change(3, "k", Some("b"), Instant(0));
        let whole = store(&[("k", "a"), ("k", "b")]);
        check(&canon, &[("n1".into(), whole), ("n2".into(), store(other))])
    }

    #[test]
    fn members_that_hold_the_same_are_equal() {
        check_stores(&[("k", "a"), ("k", "b")]).expect("they are equal");
    }

    #[test]
    fn what_is_lost_or_different_is_seen() {
        let oracle = |other| check_stores(other).expect_err("it differs").invariant;
        assert_eq!(oracle(&[("k", "a")]), "durable");
        assert_eq!(oracle(&[("k", "b"), ("k", "a")]), "durable");
        assert_eq!(oracle(&[("k", "x"), ("k", "b")]), "equal");
    }
}
