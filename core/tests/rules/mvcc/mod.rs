//! Tests of the key space: the scripts in `tests/golden/mvcc`, and its properties.

mod commands;
mod property;

use crate::script;

#[test]
fn scripts() {
    script::play_all("mvcc", commands::State::new, commands::run);
}

/// The revision is read from a file, so it may have any value.
#[test]
fn a_compacted_revision_without_end_brings_nobody_down() {
    let record = keel_core::store::mvcc::record::encode;
    let mut bytes = Vec::new();
    let fields = keel_core::store::mvcc::record::Fields { key: b"k", ..Default::default() };
    record(&fields, &mut bytes);
    let at = keel_core::Revision { main: 2, sub: 0 };
    let records = [(at, false, bytes::Bytes::from(bytes))];
    let store = keel_core::store::mvcc::Store::from_records(records, 2, i64::MAX).expect("a store");
    assert_eq!(store.compacted(), i64::MAX);
}

/// Both revisions are read from a file, independently of each other.
#[test]
fn a_history_that_is_compacted_beyond_its_end_is_refused() {
    let restore = |compacted| {
        let tail = keel_core::store::mvcc::Store::new().view().tail();
        let at = keel_core::store::mvcc::RestoredStore {
            tail,
            revision: 5,
            compacted,
            ..Default::default()
        };
        keel_core::store::mvcc::Store::restore(at).map(|store| store.revision())
    };
    assert_eq!(restore(5), Ok(5));
    assert_eq!(restore(6), Err("the history is compacted beyond its end"));
}

/// Anything that took time or memory for each of these positions would never end.
#[test]
fn a_store_costs_what_it_holds_however_much_was_written_before() {
    use keel_core::command::{Keys, Put, Range};
    use keel_core::store::mvcc::{Compaction, RestoredStore, Store};
    const WRITES: i64 = 1 << 50;
    let put = |store: &mut Store, key: i64| {
        let put = Put { key: key.to_string().into(), ..Put::default() };
        store.put(&put, &|_| false).expect("a plain put");
    };
    let mut young = Store::new();
    (0..64).for_each(|key| put(&mut young, key));
    let mut tail = young.view().tail().to_vec();
    tail[..8].copy_from_slice(&(WRITES / 64).to_le_bytes());
    let chunks = young.view().chunks().map(|chunk| (chunk.number, chunk.bytes)).collect();
    let at = RestoredStore {
        chunks,
        tail: tail.into(),
        revision: WRITES,
        compacted: 2,
        ..Default::default()
    };
    let mut old = Store::restore(at).expect("a store");
    (32..160).for_each(|key| put(&mut old, key));
    old.compact(old.revision()).expect("it is there");
    while old.compact_step(256) != Compaction::Idle {}
    assert_eq!(old.defragment_step(0, 128), None);
    let view = old.view();
    assert_eq!(view.range(&Range::of(Keys::All)).map(|all| all.count), Ok(160));
    assert_eq!((view.records().count(), view.chunks().count()), (160, 3));
    assert!(view.hash(0).is_ok() && view.dead().is_empty());
}

#[test]
fn a_chunk_that_no_history_comes_to_is_refused() {
    let restore = |number: u64| {
        let mut tail = keel_core::store::mvcc::Store::new().view().tail().to_vec();
        tail[..8].copy_from_slice(&number.to_le_bytes());
        let (tail, revision) = (tail.into(), 5);
        let at = keel_core::store::mvcc::RestoredStore { tail, revision, ..Default::default() };
        keel_core::store::mvcc::Store::restore(at).map(|store| store.revision())
    };
    assert_eq!(restore(1_000), Ok(5));
    assert!(restore(u64::MAX / 2).is_err());
}

/// A chunk is rewritten only when half of it is dead. So a tombstone may be removed from its chunk
/// while the version that it deleted is still in another one.
#[test]
fn what_was_deleted_and_compacted_is_dead_after_a_restart() {
    let mut store = keel_core::store::mvcc::Store::new();
    let put = |store: &mut keel_core::store::mvcc::Store, key: String| {
        let put =
            keel_core::command::Put { key: key.into(), value: "v".into(), ..Default::default() };
        store.put(&put, &|_| true).expect("a put is taken");
    };
    let delete = |store: &mut keel_core::store::mvcc::Store, key: &'static str| {
        let keys = keel_core::Keys::One(key.into());
        store.delete(&keel_core::command::Delete { keys, prev_kv: false });
    };
    // The first chunk keeps all but two of its records.
    for nth in 0..64 {
        put(&mut store, format!("a{nth}"));
    }
    // The second chunk loses nearly all of its records, including the tombstones.
    delete(&mut store, "a1");
    delete(&mut store, "a2");
    for _ in 0..70 {
        put(&mut store, String::from("b"));
    }
    put(&mut store, String::from("a2"));
    store.compact(store.revision()).expect("it is the newest");
    while store.compact_step(7) != keel_core::store::mvcc::Compaction::Idle {}
    let again = commands::reopened(&store);
    assert_eq!(again.view().get(b"a1"), None, "it was deleted");
    assert_eq!(again.view().hash(0), store.view().hash(0));
    assert_eq!(again.usage(), store.usage());
}

/// A restore with a raised revision leaves a mark in the database. As in etcd, it is included in
/// hashes but is not visible as a key.
#[test]
fn the_mark_of_a_raised_revision_is_no_key() {
    use keel_core::command::Range;
    use keel_core::store::mvcc::{Compaction, Import};
    use keel_core::{Keys, Revision};
    let mut import = Import::new();
    let at = |main| Revision { main, sub: 0 };
    let record = bytes::Bytes::from_static(&[0x0a, 1, b'k', 0x10, 2, 0x18, 2, 0x20, 1]);
    import.push(at(2), false, &record).expect("a record");
    import.push(at(9), false, &bytes::Bytes::new()).expect("a mark");
    let mut store = import.finish(1, 9);
    let expected = store.view().hash(0).expect("it is readable").hash;
    for _ in 0..2 {
        let view = store.view();
        assert_eq!((view.revision(), view.compacted(), view.usage().keys), (9, 9, 1));
        assert_eq!(view.range(&Range::of(Keys::All)).expect("readable").count, 1);
        assert_eq!(view.history(9).expect("readable").count(), 0, "no watcher hears of it");
        assert_eq!(view.records().count(), 2, "etcd's database goes on holding it");
        assert_eq!(view.hash(0).expect("readable").hash, expected);
        store = commands::reopened(&store);
    }
    let put = keel_core::command::Put { key: "k".into(), ..Default::default() };
    store.put(&put, &|_| true).expect("a put");
    store.compact(10).expect("a compaction");
    while store.compact_step(1) != Compaction::Idle {}
    assert_eq!(store.view().records().count(), 2, "a compaction leaves it, as etcd's does");
}

/// Large ranges are counted at a recent revision by what has changed since.
#[test]
fn a_count_at_an_older_revision_is_the_number_of_keys_found() {
    use keel_core::command::{Delete, Keys, Put, Range};
    let mut store = keel_core::store::mvcc::Store::new();
    let key = |n: usize| bytes::Bytes::from(format!("/{}/{n:03}", n % 2));
    let put = |store: &mut keel_core::store::mvcc::Store, n: usize| {
        let put = Put { key: key(n), value: "v".into(), ..Default::default() };
        store.put(&put, &|_| true).expect("it is allowed");
    };
    let delete = |store: &mut keel_core::store::mvcc::Store, n: usize| {
        store.delete(&Delete { keys: Keys::One(key(n)), prev_kv: false });
    };
    (0..400).for_each(|n| put(&mut store, n));
    for n in 0..60 {
        match n % 4 {
            0 => put(&mut store, 400 + n),
            1 => put(&mut store, n),
            // One that exists, then one that is new.
            2 => delete(&mut store, n + 1),
            _ => delete(&mut store, 397 + n),
        }
    }
    let view = store.view();
    let ranges = [
        Keys::All,
        Keys::From("/0/2".into()),
        Keys::Span { from: "/0/".into(), to: "/00".into() },
        Keys::Span { from: "/1/1".into(), to: "/1/3".into() },
    ];
    for keys in ranges {
        for revision in 300..=view.revision() {
            let all = Range { revision, ..Range::of(keys.clone()) };
            let all = view.range(&all).expect("a readable revision");
            let first = Range { revision, limit: 1, ..Range::of(keys.clone()) };
            let first = view.range(&first).expect("a readable revision");
            let found = i64::try_from(all.records.len()).expect("they are few");
            assert_eq!((first.count, all.count), (found, found), "{keys:?} at {revision}");
            assert_eq!(view.count(&keys, revision), Ok(found));
        }
    }
}

/// A member serves nobody during a step, so a step over large values takes fewer of them.
#[test]
fn a_compaction_hashes_little_in_one_step_however_large_the_values_are() {
    use keel_core::store::mvcc::Compaction;
    for (value_bytes, expected) in [(10, 2..4), (128 * 1024, 7..12)] {
        let mut store = keel_core::store::mvcc::Store::new();
        for _ in 0..100 {
            let value = vec![b'v'; value_bytes].into();
            let put = keel_core::command::Put { key: "k".into(), value, ..Default::default() };
            store.put(&put, &|_| true).expect("a put");
        }
        store.compact(50).expect("a compaction");
        let mut steps = 0;
        while store.compact_step(keel_core::limits::COMPACT_MAX) == Compaction::Working {
            steps += 1;
        }
        assert!(expected.contains(&steps), "{steps} steps with values of {value_bytes} bytes");
    }
}

/// A member may stop at any step of a compaction. It goes on where it was, and comes to the same state and
/// the same hash as its neighbours.
#[test]
fn a_compaction_goes_on_after_a_restart() {
    use keel_core::command::{Delete, Keys, Put};
    use keel_core::store::mvcc::{Compaction, Store};
    let mut store = Store::new();
    for nth in 0..300 {
        let key = bytes::Bytes::from(format!("{}", nth % 17));
        if nth % 5 == 0 {
            store.delete(&Delete { keys: Keys::One(key), prev_kv: false });
        } else {
            let put = Put { key, value: format!("{nth}").into(), ..Put::default() };
            store.put(&put, &|_| true).expect("a put");
        }
    }
    store.compact(40).expect("a compaction");
    while store.compact_step(1000) != Compaction::Idle {}
    store.compact(200).expect("a compaction");
    let compact = |restart_after: usize| {
        let (mut store, mut ended) = (store.clone(), Vec::new());
        for step in 0.. {
            if step == restart_after {
                store = commands::reopened(&store);
            }
            // Another one is requested meanwhile.
            if step == 2 {
                store.compact(250).expect("a compaction");
            }
            match store.compact_step(50) {
                Compaction::Working => {}
                Compaction::Idle => break,
                finished => ended.push(finished),
            }
        }
        let view = store.view();
        (ended, view.usage(), view.hash(200), view.hash(0), view.unfinished_compaction())
    };
    let expected = compact(usize::MAX);
    assert_eq!((expected.0.len(), expected.4), (2, None));
    assert_eq!(expected.2.expect("it is kept").compacted, 40);
    // Both end within 12 steps. The hash of one that has ended is in memory only, as in etcd.
    for restart_after in 0..12 {
        assert_eq!(compact(restart_after), expected, "after {restart_after} steps");
    }
}

#[test]
fn a_range_announces_what_it_reads_and_little_more() {
    use keel_core::command::{Keys, Put, Range, SortOrder};
    use std::cell::RefCell;
    thread_local!(static ANNOUNCED: RefCell<Vec<Vec<u8>>> = RefCell::default());
    let mut store = keel_core::store::mvcc::Store::new();
    store.set_read_ahead(Some(|versions| {
        // The long ones are the fronts of chunks.
        ANNOUNCED.with_borrow_mut(|all| {
            all.extend(versions.filter(|it| it.len() < 64).map(<[u8]>::to_vec))
        });
    }));
    for nth in 0..2000 {
        let key = bytes::Bytes::from(format!("{:04}", nth * 7 % 2000));
        store.put(&Put { value: key.clone(), key, ..Put::default() }, &|_| true).expect("a put");
    }
    // The limit, the order, and the least and most versions. Each is visited to be measured and to be read.
    for (limit, order, least, most) in [
        (1, SortOrder::None, 0, 0),
        (100, SortOrder::None, 2 * 96, 4 * 100),
        (0, SortOrder::None, 2 * 1998, 2 * 2010),
        (0, SortOrder::Descend, 2 * 1998, 2 * 2010),
    ] {
        let range = Range { limit, order, ..Range::of(Keys::All) };
        let records = store.view().range(&range).expect("a range").records;
        let announced = ANNOUNCED.take();
        assert!((least..=most).contains(&announced.len()), "{range:?}: {}", announced.len());
        for record in records.iter().skip(2) {
            assert!(announced.iter().any(|version| version.ends_with(record)), "{range:?}");
        }
    }
}

#[test]
fn a_chunk_that_loses_nothing_costs_a_compaction_as_much_as_one_version() {
    use keel_core::command::Put;
    use keel_core::store::mvcc::Compaction;
    let mut store = keel_core::store::mvcc::Store::new();
    let mut compact_after = |puts: usize| {
        for nth in 0..puts {
            let key = bytes::Bytes::from(nth.to_string());
            store.put(&Put { key, ..Put::default() }, &|_| true).expect("a put");
        }
        store.compact(store.view().revision()).expect("it is new");
        (0..).find(|_| store.compact_step(64) == Compaction::Idle).expect("it ends")
    };
    compact_after(1000 * 64);
    let steps = compact_after(10);
    assert!((1000 / 64..1000 / 64 + 10).contains(&steps), "{steps}");
}

#[test]
fn large_values_do_not_stay_in_the_tail() {
    use keel_core::command::Put;
    use keel_core::store::mvcc::Store;
    let mut store = Store::new();
    let put = Put { key: "k".into(), value: vec![b'v'; 400_000].into(), ..Put::default() };
    for _ in 0..10 {
        store.put(&put, &|_| true).expect("it is stored");
        assert!(store.view().tail().len() < 1 << 20);
    }
    assert_eq!(store.view().chunks().count(), 3);
}
