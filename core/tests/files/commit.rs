//! When the commit index reaches the disk, although no entry follows.

use crate::damage::{append, commit};
use crate::disk::{Dice, Keep, recover};
use crate::model::{World, options, payload};
use keel_core::storage::disk::Lane;
use keel_core::{Entry, Index, Instant, Payload, Term, Write};
use std::sync::Arc;

/// The seal falls on each place of a segment, and into the header of the next one.
#[test]
fn the_seal_commits_the_applied_entry_only_if_the_log_holds_it() {
    for last in 2..=9 {
        for (term, applied, commit, case) in [
            (1, last, last, "the last entry"),
            (1, last - 2, last - 1, "an entry before the stored commit index"),
            (2, last, last - 1, "a snapshot of another history"),
            (1, last + 1, last - 1, "a snapshot beyond the log"),
        ] {
            let mut world = with_entries(last);
            world.runner.planner.set_applied((Term(term), Index(applied)));
            world.runner.planner.seal();
            world.settle();
            assert_eq!(synced_commit(world), commit, "{case}, of {last} entries");
        }
    }
}

#[test]
fn a_commit_after_the_seal_gets_another_seal() {
    for last in 2..=9 {
        let mut world = with_entries(last);
        world.runner.planner.seal();
        world.settle();
        apply(&mut world, last);
        let due = world.runner.planner.tick(Instant(0)).expect("a seal is missing");
        assert!(!world.step(Lane::Log), "the next write may still carry the commit index");
        world.runner.planner.tick(due);
        world.settle();
        apply(&mut world, last);
        assert_eq!(world.runner.planner.tick(due), None, "the log is at rest");
        assert_eq!(synced_commit(world), last);
    }
}

#[test]
fn the_commit_of_a_membership_change_is_synced_without_delay() {
    type Learn = fn(&mut World, u64);
    let cases: [(&str, Learn); 4] = [
        ("it is applied", apply),
        ("raft writes its commit", |world, _| commit(world)),
        ("it is applied after a restart", |world, change| {
            let (planner, _) = recover(&world.runner.disk, &world.options).expect("it is intact");
            world.runner.planner = planner;
            world.settle();
            apply(world, change);
        }),
        ("it is applied after the seal", |world, change| {
            world.runner.planner.seal();
            world.settle();
            apply(world, change);
        }),
    ];
    for (change, (case, learn)) in (2..=9).flat_map(|change| cases.map(|case| (change, case))) {
        let mut world = with_entries(change - 1);
        let payload = Payload::Change { bytes: payload(change, 100), change: Arc::default() };
        let entries = vec![Entry { term: Term(1), index: Index(change), payload }];
        world.persist(Write { entries, ..Write::default() });
        world.settle();
        learn(&mut world, change);
        world.settle();
        assert_eq!(synced_commit(world), change, "{case}");
    }
}

/// A log whose commit index covers all entries but the last.
fn with_entries(count: u64) -> World {
    let mut world = World::new(options());
    for _ in 0..count {
        append(&mut world, 1, 1, 100);
        world.settle();
    }
    world
}

fn apply(world: &mut World, index: u64) {
    world.runner.planner.set_applied((Term(1), Index(index)));
}

/// The commit index after a loss of power.
fn synced_commit(mut world: World) -> u64 {
    world.crash(Keep::Old, &mut Dice::new(0));
    let (_, found) = recover(&world.runner.disk, &world.options).expect("it is intact");
    found.hard.commit.0
}
