//! The create revision and the version of each record: the revision that created the key, and the
//! number of writes since then, starting at 1.

use super::Violation;
use keel_core::command::Record;
use keel_core::store::mvcc::record;
use std::collections::BTreeMap;

/// Recomputes both. `records` are those of all changes in order, from
/// [`CommittedHistory::records`].
///
/// # Errors
///
/// The first record with a wrong number.
///
/// [`CommittedHistory::records`]: super::committed::CommittedHistory::records
pub fn check<'a>(
    records: impl Iterator<Item = ((i64, i64), &'a str, Option<&'a Record>)>,
) -> Result<(), Violation> {
    // The create revision and the version of each key.
    let mut newest: BTreeMap<&str, (i64, i64)> = BTreeMap::new();
    for ((main, sub), key, record) in records {
        let Some(record) = record else {
            newest.remove(key);
            continue;
        };
        let fields = record::fields(record);
        let count = (fields.create, fields.version);
        let before = newest.get(key);
        let due = before.map_or((main, 1), |(create, version)| (*create, version + 1));
        if count != due {
            let what = format!(
                "{key} at {main}.{sub} has create revision and version {count:?}, not {due:?}"
            );
            return Err(Violation::new("versions", what));
        }
        newest.insert(key, due);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::Event;
    use keel_core::command::{Delete, Keys, Put};
    use keel_core::store::mvcc::Store;

    /// A key is put twice, deleted, and put again.
    fn events() -> Vec<Event> {
        let mut store = Store::new();
        let put = Put { key: "k".into(), value: "v".into(), ..Put::default() };
        for _ in 0..2 {
            store.put(&put, &|_| true).expect("a put is taken");
        }
        store.delete(&Delete { keys: Keys::One("k".into()), prev_kv: false });
        store.put(&put, &|_| true).expect("a put is taken");
        store.take_events()
    }

    fn judged(events: &[Event]) -> Result<(), Violation> {
        check(events.iter().map(|event| {
            let at = (event.revision.main, event.revision.sub);
            (at, "k", (!event.tombstone).then_some(&event.record))
        }))
    }

    #[test]
    fn who_counts_right_passes_and_who_skips_a_version_is_seen() {
        judged(&events()).expect("it counts as etcd does");
        assert!(judged(&events()[1..]).is_err(), "a second version without a first");
        let mut without_deletion = events();
        without_deletion.remove(2);
        assert!(judged(&without_deletion).is_err(), "a key is made twice and was never gone");
    }
}
