//! A member that compacts at its quota stops writes only for live data.

use crate::lone_member::{SECOND, World, config};
use keel_core::command::{Command, Delete, Keys, Put};
use keel_core::node::Config;
use keel_core::{Refusal, Resources};

const QUOTA: i64 = 200_000;

fn start(compacts: bool) -> World {
    let resources = Resources::default().compacting_at_quota(compacts);
    World::with_resources(Config { quota_bytes: QUOTA, ..config() }, resources)
}

pub(crate) fn put(key: impl ToString, bytes: usize) -> Command {
    Command::Put(Put {
        key: key.to_string().into(),
        value: vec![0; bytes].into(),
        ..Put::default()
    })
}

fn used_percent(world: &World) -> i64 {
    world.node.view().kv.database_usage().in_use * 100 / QUOTA
}

#[test]
fn it_keeps_as_much_history_as_fits() {
    let mut world = start(true);
    for nth in 0..600 {
        world.ask(put(nth % 7, 1000)).expect("history stops no write");
        let is_compacted = world.node.view().kv.compacted() > 0;
        assert!((if is_compacted { 79 } else { 0 }..=90).contains(&used_percent(&world)), "{nth}");
    }
}

#[test]
fn bursts_and_large_values_are_taken_beside_much_live_data() {
    for (live, value, burst) in [(0, 5000, 100), (0, 60_000, 1), (180_000, 1000, 30)] {
        let mut world = start(true);
        world.ask(put("live", live)).expect("it fits");
        for _ in 0..8 {
            (0..burst).for_each(|_| _ = world.propose(put("key", value)));
            world.sync();
        }
        world.pass(SECOND);
        assert_eq!(world.replies.values().filter(|reply| reply.is_ok()).count(), 8 * burst);
        assert!(used_percent(&world) < 100 && world.node.view().alarms.is_empty());
    }
}

#[test]
fn live_data_raises_the_alarm_and_a_deletion_is_enough_to_clear_it() {
    let mut world = start(true);
    let refusal = (0..200).find_map(|nth| world.ask(put(nth, 1000)).err());
    assert_eq!((refusal, used_percent(&world)), (Some(Refusal::NoSpace), 99));
    assert_eq!(world.node.view().kv.compacted(), -1, "no compaction would have helped");
    let delete = Delete { keys: Keys::From("7".into()), prev_kv: false };
    world.ask(Command::Delete(delete)).expect("deletions go on");
    world.pass(SECOND * 10);
    world.ask(put("again", 1000)).expect("the alarm is disarmed");
}

#[test]
fn the_tombstones_of_an_emptied_store_keep_no_write_out() {
    let mut world = start(true);
    let refusal = (0..1000).find_map(|nth| world.ask(put(format!("{nth:500}"), 1)).err());
    assert_eq!(refusal, Some(Refusal::NoSpace));
    world
        .ask(Command::Delete(Delete { keys: Keys::All, prev_kv: false }))
        .expect("deletions go on");
    world.pass(SECOND * 10);
    assert!(used_percent(&world) > 90, "only a later revision lets them go");
    world.ask(put("again", 50_000)).expect("the alarm is disarmed");
    world.pass(SECOND);
    assert!(used_percent(&world) < 50 && world.node.view().alarms.is_empty());
}

/// etcd applies the writes that find the store full, and tells their clients that they have failed.
#[test]
fn a_write_that_is_refused_for_space_has_no_effect() {
    let mut world = start(false);
    (0..30).for_each(|nth| _ = world.propose(put(nth, 10_000)));
    world.settle();
    assert_eq!(world.ask(put("late", 1)), Err(Refusal::NoSpace));
    let succeeded = world.replies.values().filter(|reply| reply.is_ok()).count();
    assert_eq!(i64::try_from(succeeded), Ok(world.keys()));
}
