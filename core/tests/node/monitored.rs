//! A lone member that monitors its health: its disk, pauses of its process, and its quota.

use crate::lone_member::{ME, SECOND, World, config};
use keel_core::command::{AlarmAction, AlarmKind, Command, Op, Put, Txn};
use keel_core::node::Config;
use keel_core::{HealthCause, Input, Refusal, Resources};

const QUOTA: i64 = 100_000;

fn monitored(version: &str) -> World {
    let config = Config { quota_bytes: QUOTA, version: version.into(), ..config() };
    World::with_resources(config, Resources::default())
}

fn put(key: &'static str, bytes: usize) -> Put {
    Put { key: key.into(), value: vec![b'1'; bytes].into(), ..Put::default() }
}

fn txn(key: &'static str, bytes: usize) -> Command {
    Command::Txn(Txn { compares: vec![], success: vec![Op::Put(put(key, bytes))], failure: vec![] })
}

impl World {
    fn fill_with_history(&mut self) {
        while self.put("k", 0).is_ok() {}
        assert_eq!(self.cause(), Some(HealthCause::NoSpace));
    }

    fn compact_all(&mut self) {
        let revision = self.node.view().kv.revision();
        self.ask(Command::Compact { revision, physical: true }).expect("it needs no room");
    }

    fn cause(&self) -> Option<HealthCause> {
        self.node.health().cause
    }
}

#[test]
fn a_write_that_does_not_end_shows_until_it_does() {
    let mut world = monitored("3.7.0");
    world.propose(Command::Put(put("k", 1)));
    let mut causes = Vec::new();
    for _ in 0..60 {
        world.now = world.now.after(SECOND / 10);
        world.step(Input::Tick);
        causes.push(world.cause());
        assert!(world.node.health().is_serving(), "nobody else could take its clients");
    }
    causes.dedup();
    assert_eq!(causes, [None, Some(HealthCause::SlowDisk), Some(HealthCause::DiskStalled)]);
    world.pass(SECOND * 3);
    assert_eq!(world.cause(), None);
}

#[test]
fn a_pause_costs_leases_no_time_and_gives_them_none() {
    let mut world = monitored("3.7.0");
    world.grant(1, 5).expect("it is new");
    world.put("k", 1).expect("there is room");
    world.pass(SECOND * 2);
    world.now = world.now.after(SECOND * 8);
    world.pass(SECOND * 5 / 2);
    assert_eq!((world.keys(), world.cause()), (1, None));
    world.pass(SECOND);
    assert_eq!(world.keys(), 0);
}

#[test]
fn no_space_ends_with_its_cause_unless_it_was_raised_by_hand() {
    for (version, is_manual, ends) in
        [("3.7.0", false, true), ("3.7.0", true, false), ("3.5.0", false, false)]
    {
        let mut world = monitored(version);
        world.fill_with_history();
        if is_manual {
            let (action, kind) = (AlarmAction::Activate, Some(AlarmKind::NoSpace));
            world.ask(Command::Alarm { action, member: ME, kind }).expect("anybody may");
        }
        world.pass(SECOND * 10);
        assert_eq!(world.cause(), Some(HealthCause::NoSpace), "it is still full");
        assert_eq!(world.ask(txn("compact_rev_key", 10)).is_ok(), ends, "{version} {is_manual}");
        assert_eq!(world.put("k", 0), Err(Refusal::NoSpace), "the headroom is for no other write");
        world.compact_all();
        world.pass(SECOND * 4);
        assert_eq!(world.put("k", 0), Err(Refusal::NoSpace));
        world.pass(SECOND * 2);
        assert_eq!(world.put("k", 0).is_ok(), ends, "{version} {is_manual}");
    }
}

#[test]
fn only_the_write_that_begins_a_compaction_uses_the_headroom() {
    let mut world = monitored("3.7.0");
    world.fill_with_history();
    for other in [txn("compact_rev_key", 21), txn("k", 1)] {
        assert_eq!(world.ask(other), Err(Refusal::NoSpace));
    }
}

#[test]
fn no_space_stays_while_the_refused_write_would_not_fit() {
    let mut world = monitored("3.7.0");
    assert_eq!(world.ask(Command::Put(put("k", 95_000))), Err(Refusal::NoSpace));
    world.pass(SECOND * 10);
    assert_eq!(world.cause(), Some(HealthCause::NoSpace));
}
