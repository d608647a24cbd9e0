//! Requests about more keys than one step handles.

use crate::lone_member::{World, config};
use bytes::Bytes;
use keel_core::command::{
    Command, Compare, Delete, Keys, Op, Operand, Put, Range, Relation, SortOrder, SortTarget, Txn,
};
use keel_core::limits::STEP_KEYS;
use keel_core::node::Config;
use keel_core::store::mvcc::{Compaction, RecordList, Store};
use keel_core::{Input, LeaseId, Order, Refusal, Reply};
use proptest::prelude::*;
use proptest::sample::select;

const KEYS: usize = 600;

fn key(nth: usize) -> Bytes {
    format!("k{nth:04}").into()
}

fn put_all(keys: usize, lease: i64) -> Txn {
    let put =
        |nth| Put { key: key(nth), value: key(nth % 7), lease: LeaseId(lease), ..Put::default() };
    Txn { success: (0..keys).map(put).map(Op::Put).collect(), ..Txn::default() }
}

fn keys() -> impl Strategy<Value = Keys> {
    prop_oneof![
        (0..KEYS).prop_map(|nth| Keys::One(key(nth))),
        (0..KEYS, 0..400_usize)
            .prop_map(|(from, len)| Keys::Span { from: key(from), to: key(from + len) }),
        Just(Keys::All),
    ]
}

fn range() -> impl Strategy<Value = Range> {
    let orders = select(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend][..]);
    let targets =
        select(&[SortTarget::Key, SortTarget::Key, SortTarget::Mod, SortTarget::Value][..]);
    let numbers = [&[0, 0, 2, 3][..], &[0, 1, 300], &[0, 0, 3]].map(select);
    (keys(), orders, targets, numbers, 0..6).prop_map(
        |(keys, order, target, [revision, limit, min_mod], only)| {
            let (keys_only, count_only) = (only == 0, only == 1);
            Range {
                order,
                target,
                revision,
                limit,
                min_mod,
                keys_only,
                count_only,
                ..Range::of(keys)
            }
        },
    )
}

fn txn() -> impl Strategy<Value = Txn> {
    let op = prop_oneof![
        range().prop_map(Op::Range),
        (0..KEYS + 9).prop_map(|nth| Op::Put(Put {
            key: key(nth),
            prev_kv: true,
            ..Put::default()
        })),
        (keys(), any::<bool>()).prop_map(|(keys, prev_kv)| Op::Delete(Delete { keys, prev_kv })),
    ];
    fn of(op: impl Strategy<Value = Op> + Clone) -> impl Strategy<Value = Txn> {
        let compare = (keys(), 3..5_i64).prop_map(|(keys, at)| Compare {
            keys,
            relation: Relation::Less,
            operand: Operand::Mod(at),
        });
        let ops = prop::collection::vec(op, 0..4);
        (prop::collection::vec(compare, 0..2), ops.clone(), ops)
            .prop_map(|(compares, success, failure)| Txn { compares, success, failure })
    }
    of(op.prop_recursive(2, 8, 3, |op| of(op).prop_map(Op::Txn)))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_transaction_in_steps_has_the_effect_and_the_response_of_one_at_once(
        txns in prop::collection::vec(txn(), 1..4),
    ) {
        let (mut world, mut store) = (World::start(config()), Store::new());
        for txn in [put_all(KEYS, 0), put_all(KEYS / 2, 0)].into_iter().chain(txns) {
            let expected = store.txn(&txn, &|_| false).map(Reply::Txn);
            let reply = world.ask(Command::Txn(txn)).map(Reply::into_whole);
            prop_assert!(reply == expected);
            prop_assert!(std::mem::take(&mut world.events) == store.take_events());
        }
    }

    #[test]
    fn a_range_in_pieces_is_as_long_as_announced_and_has_its_records(range in range(), enough in 1..3000_usize) {
        let mut store = Store::new();
        for keys in [KEYS, KEYS / 2] {
            store.txn(&put_all(keys, 0), &|_| false).expect("plain puts");
        }
        store.delete(&Delete { keys: Keys::Span { from: key(100), to: key(450) }, prev_kv: false });
        let mut list = store.view().outline_range(range.clone()).finish().expect("it is readable").lists.remove(0);
        let (announced, mut sent) = (list.encoded_len(), Vec::new());
        while !list.is_empty() {
            let enough = sent.len() + enough;
            prop_assert_eq!(list.encode(2, &mut sent, enough), None);
        }
        let records = store.view().range(&range).expect("it is readable").records;
        let fields = records.iter().flat_map(|record| [&[0x12, record.len() as u8], &record[..]].concat());
        prop_assert_eq!(announced, sent.len() as u64);
        prop_assert_eq!(sent, fields.collect::<Vec<u8>>());
    }

    #[test]
    fn records_are_located_unless_a_compaction_may_take_them(range in range(), compacted in 1..=4_i64) {
        let mut store = Store::new();
        for keys in [KEYS, KEYS / 2] {
            store.txn(&put_all(keys, 0), &|_| false).expect("plain puts");
        }
        let records = store.view().range(&range).expect("it is readable").records;
        store.delete(&Delete { keys: Keys::Span { from: key(100), to: key(150) }, prev_kv: false });
        store.compact(compacted).expect("the revision exists");
        let mut sent = Vec::new();
        match RecordList::of(records.clone()).located_in(&store.view()).detach() {
            Ok((mut list, _)) => {
                while !matches!(store.compact_step(1000), Compaction::Idle) {}
                while !list.is_empty() {
                    list.encode(&store.view(), 2, &mut sent, usize::MAX);
                }
                let fields = records.iter().flat_map(|record| [&[0x12, record.len() as u8], &record[..]].concat());
                prop_assert_eq!(sent, fields.collect::<Vec<u8>>());
            }
            Err(list) => prop_assert!((range.keys_only || compacted > 2) && list.into_records() == records),
        }
    }

    #[test]
    fn a_detached_list_has_the_same_records_in_later_views(range in range(), later in prop::collection::vec(txn(), 1..4)) {
        let mut store = Store::new();
        for keys in [KEYS, KEYS / 2] {
            store.txn(&put_all(keys, 0), &|_| false).expect("plain puts");
        }
        store.delete(&Delete { keys: Keys::Span { from: key(100), to: key(150) }, prev_kv: false });
        store.compact(2).expect("the revision exists");
        let records = store.view().range(&range).expect("it is readable").records;
        let list = store.view().outline_range(range).finish().expect("it is readable").lists.remove(0);
        let ((mut list, first), mut sent) = (list.detach().expect("it has a view"), Vec::new());
        let mut later = later.iter();
        while !list.is_empty() {
            prop_assert!(store.view().is_in_generation_of(&first));
            let enough = sent.len() + 300;
            list.encode(&store.view(), 2, &mut sent, enough);
            let _ = later.next().map(|txn| store.txn(txn, &|_| false));
            store.compact_step(100);
        }
        let fields = records.iter().flat_map(|record| [&[0x12, record.len() as u8], &record[..]].concat());
        prop_assert_eq!(sent, fields.collect::<Vec<u8>>());
    }
}

#[test]
fn nobody_sees_a_large_write_before_its_last_step() {
    const MANY: usize = 20 * STEP_KEYS;
    let compare =
        Compare { keys: Keys::All, relation: Relation::Greater, operand: Operand::Version(0) };
    let delete = |keys| Delete { keys, prev_kv: true };
    let txn = Txn {
        compares: vec![compare],
        success: vec![Op::Delete(delete(Keys::One(key(0))))],
        failure: vec![],
    };
    let table = [
        (Command::Revoke { lease: LeaseId(7) }, 0),
        (Command::Delete(delete(Keys::All)), 0),
        (Command::Txn(txn), MANY - 1),
    ];
    for (command, left) in table {
        let mut world = World::start(config());
        world.grant(7, 600).expect("a new lease");
        world.ask(Command::Txn(put_all(MANY, 7))).expect("plain puts");
        let (kind, ticket) = (command.kind(), world.propose(command));
        world.sync();
        let mut steps = 0;
        while !world.replies.contains_key(&ticket) {
            let export = world.ticket();
            assert_eq!(world.keys(), MANY as i64, "{kind:?}");
            world.step(Input::Admin { ticket: export, order: Order::Export });
            let Some(Ok(Reply::Export(state))) = world.replies.remove(&export) else {
                panic!("no state")
            };
            assert_eq!((state.kv.usage().keys, state.leases.len()), (MANY as u64, 1), "{kind:?}");
            steps += 1;
        }
        assert!(steps >= MANY / STEP_KEYS - 1, "{kind:?} took {steps} steps");
        assert!(world.replies[&ticket].is_ok() && world.keys() == left as i64, "{kind:?}");
        let life = world.order(Order::TimeToLive { lease: LeaseId(7), keys: true });
        let Ok(Reply::TimeToLive(life)) = life else { panic!("{life:?}") };
        assert_eq!(life.map_or(0, |life| life.keys.len()), left, "{kind:?}");
    }
}

#[test]
fn a_queue_of_large_writes_starves_neither_questions_about_leases_nor_a_compaction() {
    const MANY: usize = 8 * STEP_KEYS;
    let mut world = World::start(config());
    for _ in 0..4 {
        world.ask(Command::Txn(put_all(MANY, 0))).expect("plain puts");
    }
    let compare =
        Compare { keys: Keys::All, relation: Relation::Greater, operand: Operand::Version(0) };
    let large = || Command::Txn(Txn { compares: vec![compare.clone()], ..put_all(1, 0) });
    let compaction = world.propose(Command::Compact { revision: 5, physical: true });
    let mut writes = vec![world.propose(large()), world.propose(large())];
    world.sync();
    let (life, renewal) = (world.ticket(), world.ticket());
    let order = Order::TimeToLive { lease: LeaseId(7), keys: false };
    world.step(Input::Admin { ticket: life, order });
    world.step(Input::Renew { ticket: renewal, lease: LeaseId(7) });
    while [compaction, life, renewal].iter().any(|it| !world.replies.contains_key(it)) {
        // Two clients, each of which waits for its response.
        if world.replies.contains_key(&writes[writes.len() - 2]) {
            writes.push(world.propose(large()));
            world.sync();
        }
        world.step(Input::Tick);
        assert!(writes.len() < 16, "they wait for the end of all writes");
    }
    assert_eq!(world.replies[&life], Ok(Reply::TimeToLive(None)));
    assert!(matches!(world.replies[&renewal], Ok(Reply::Renew { ttl: 0, .. })));
}

#[test]
fn a_replay_builds_no_response() {
    let mut world = World::start(config());
    world.ask(Command::Txn(put_all(20_000, 0))).expect("plain puts");
    // Its response would have 2 billion records.
    let mut txn = put_all(1, 0);
    txn.success.extend(vec![Op::Range(Range::of(Keys::All)); 100_000]);
    assert!(matches!(world.ask(Command::Txn(txn)), Ok(Reply::Large { .. })));
    world.crash();
    assert_eq!(world.node.view().kv.revision(), 3);
}

#[test]
fn leases_count_towards_the_quota() {
    let mut world = World::start(Config { quota_bytes: 8192 + 64 * 100, ..config() });
    let granted = (1..1000).take_while(|lease| world.grant(*lease, 600).is_ok()).count();
    assert_eq!((granted, world.put("k", 0)), (99, Err(Refusal::NoSpace)));
    assert_eq!(world.node.view().kv.database_usage().in_use, 8192 + 64 * 99);
}
