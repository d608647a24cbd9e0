//! Compares the hash with its plain computation, and counts its work.

use crate::basics::code::{Code, Reader, Writer};
use crate::command::{Delete, Keys, Put};
use crate::store::mvcc::{Chunk, Compaction, RestoredStore, Store, Stored, record};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use alloc::{format, vec};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::select;

fn key(nth: usize) -> Bytes {
    format!("k{nth:06}").into()
}

fn put(store: &mut Store, keys: impl IntoIterator<Item = usize>, value_bytes: usize) {
    for nth in keys {
        let value = vec![store.revision().to_le_bytes()[0]; value_bytes].into();
        store.put(&Put { key: key(nth), value, ..Put::default() }, &|_| true).expect("it is taken");
    }
}

/// Returns the hash.
fn compact(store: &mut Store) -> u32 {
    store.compact(store.revision()).expect("it is newer");
    loop {
        if let Compaction::Finished { hash, .. } = store.compact_step(256) {
            return hash;
        }
    }
}

fn restarted(store: &Store) -> Store {
    let view = store.view();
    let stored = RestoredStore {
        chunks: view.chunks().map(|chunk| (chunk.number, chunk.bytes)).collect(),
        tail: view.tail(),
        dead: view.dead(),
        revision: view.revision(),
        compacted: view.compacted(),
    };
    Store::resume(stored, view.unfinished_compaction()).expect("it is intact")
}

/// The hash of the next compaction by its definition, from keys instead of links.
fn plain_hash(store: &Store, revision: i64) -> u32 {
    let all: Vec<_> = store.view().records().filter(|it| it.revision.main <= revision).collect();
    let newest: BTreeMap<_, _> =
        all.iter().map(|it| (record::key(&it.record), it.revision)).collect();
    let mut bytes = Vec::from(*b"key");
    for Stored { revision, tombstone, record } in all {
        let is_kept = !tombstone && newest[record::key_of(&record)] == revision;
        if is_kept || revision.main > store.compacted() {
            bytes.extend(revision.main.to_be_bytes());
            bytes.push(b'_');
            bytes.extend(revision.sub.to_be_bytes());
            bytes.extend(tombstone.then_some(b't'));
            bytes.extend_from_slice(&record);
        }
    }
    crc::Crc::<u32>::new(&crc::CRC_32_ISCSI).checksum(&bytes)
}

/// Changes the last byte of a chunk, as bit rot in its file would.
fn rot(store: &mut Store, number: u64) {
    let chunk = store.chunk(number).expect("it is sealed");
    let mut bytes = chunk.bytes.to_vec();
    *bytes.last_mut().expect("it has a value") ^= 1;
    assert!(store.adopt(&Chunk { bytes: bytes.into(), ..chunk }));
}

#[derive(Clone, Debug)]
enum StoreAction {
    Put { first: usize, stride: usize, count: usize, value_bytes: usize },
    Delete { first: usize, count: usize },
    Compact { back: i64 },
    Work { steps: usize, max: usize },
    Defragment,
    Adopt,
    Restart,
    Replay,
}

fn action() -> impl Strategy<Value = StoreAction> {
    use StoreAction::*;
    let sizes = select(&[0, 30, 300, 1500, 5000, 40_000][..]);
    prop_oneof![
        5 => (0..500_usize, 0..40_usize, 1..100_usize, sizes)
            .prop_map(|(first, stride, count, value_bytes)| Put { first, stride, count, value_bytes }),
        2 => (0..500_usize, select(&[1, 5, 90, 500][..])).prop_map(|(first, count)| Delete { first, count }),
        4 => select(&[0, 0, 1, 70][..]).prop_map(|back| Compact { back }),
        6 => (select(&[2, 9, 5000][..]), 1..200_usize).prop_map(|(steps, max)| Work { steps, max }),
        3 => select(vec![Defragment, Adopt, Restart, Replay]),
    ]
}

fn play(actions: Vec<StoreAction>) {
    let (mut store, mut expected) = (Store::new(), BTreeMap::new());
    for action in actions {
        match action {
            StoreAction::Put { first, stride, count, value_bytes } => {
                put(&mut store, (0..count).map(|nth| (first + nth * stride) % 500), value_bytes);
            }
            StoreAction::Delete { first, count } => {
                let keys = Keys::Span { from: key(first), to: key(first + count) };
                store.delete(&Delete { keys, prev_kv: false });
            }
            StoreAction::Compact { back } => {
                let revision = store.revision() - back;
                let hash = if store.compacting() { 0 } else { plain_hash(&store, revision) };
                if store.compact(revision).is_ok() {
                    expected.insert(revision, hash);
                }
            }
            StoreAction::Work { steps, max } => (0..steps).for_each(|_| {
                if let Compaction::Finished { revision, hash, .. } = store.compact_step(max) {
                    assert_eq!(hash, expected[&revision], "at {revision}");
                }
            }),
            StoreAction::Defragment => drop(store.defragment_step(0, u64::MAX)),
            StoreAction::Adopt => store.view().chunks().for_each(|it| assert!(store.adopt(&it))),
            StoreAction::Restart => store = restarted(&store),
            StoreAction::Replay => compare_with_replay(store.clone()),
        }
    }
    assert_eq!(store.damage(), None);
}

/// A store that is decoded from a recording takes the same steps.
fn compare_with_replay(mut store: Store) {
    store.take_events();
    while !store.is_at_rest() {
        store.compact_step(64);
    }
    let mut out = Writer::new();
    store.encode(&mut out);
    let mut replayed = Store::decode(&mut Reader::with_context(out.to_bytes(), ())).expect("valid");
    assert_eq!(replayed.compact(store.revision()), store.compact(store.revision()));
    while store.compacting() {
        assert_eq!(replayed.compact_step(9), store.compact_step(9));
        assert_eq!(replayed.usage(), store.usage());
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 96,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn it_equals_the_plain_computation(actions in prop::collection::vec(action(), 20..90)) {
        play(actions);
    }
}

#[test]
#[cfg(debug_assertions)]
fn the_work_follows_what_is_dropped_and_not_the_size_of_the_store() {
    const DROPPED: usize = 64;
    for (keys, restarts) in [(6400, false), (6400, true), (32_000, false), (32_000, true)] {
        let mut store = Store::new();
        put(&mut store, 0..keys, 1000);
        compact(&mut store);
        for round in 0..5 {
            put(&mut store, (round * 7..keys).step_by(keys / DROPPED), 1000);
            if restarts {
                store = restarted(&store);
            }
            let (expected, before) = (plain_hash(&store, store.revision()), store.visits());
            assert_eq!(compact(&mut store), expected);
            let visits = store.visits() - before;
            assert!(visits < 16 * DROPPED as u64, "{visits} visits for {keys} keys, {restarts}");
        }
    }
}

#[test]
fn a_chunk_that_loses_all_versions_is_not_rewritten_first() {
    let mut store = Store::new();
    put(&mut store, (0..640).chain(0..640), 1000);
    compact(&mut store);
    assert_eq!(store.state.history.rewritten_bytes, 0);
    assert_eq!(store.usage().total, store.usage().in_use);
}

#[test]
fn damage_is_found_where_a_compaction_reads_and_never_changes_its_hash() {
    // The chunk whose last version rots, the key that is overwritten, and whether the two meet.
    let table = [(0, 63, true), (0, 62, true), (0, 0, false), (1, 63, false), (4, 0, true)];
    for (chunk, overwritten, is_found) in table {
        let mut store = Store::new();
        put(&mut store, 0..200, 900);
        compact(&mut store);
        put(&mut store, (200..400).chain([overwritten]), 900);
        let expected = if is_found { 0 } else { plain_hash(&store, store.revision()) };
        rot(&mut store, chunk);
        let found = (compact(&mut store), store.damage().is_some());
        assert_eq!(found, (expected, is_found), "chunk {chunk}, key {overwritten}");
        assert!(store.view().hash(0).is_err(), "HashKV reads everything");
    }
}
