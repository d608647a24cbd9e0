//! Several commits in flight.

use crate::disk::recover;
use crate::model::{World, entry, options, payload};
use keel_core::storage::disk::DiskOp;
use keel_core::storage::planner::{FileOptions, Plan};
use keel_core::{HardState, Index, Write};

/// Queues an entry. Equal indexes get equal bytes, so a stale batch would continue the chain of checksums.
fn append(world: &mut World) {
    let index = world.log().last() + 1;
    world
        .persist(Write { entries: vec![entry(1, index, payload(index, 100))], ..Write::default() });
}

/// A log with one durable entry, and four commits in flight.
fn overlapping() -> (World, [Plan; 4]) {
    let mut world = World::new(FileOptions { segment_bytes: 16 * 4096, ..options() });
    append(&mut world);
    world.settle();
    let plans = std::array::from_fn(|_| {
        append(&mut world);
        world.runner.planner.poll_overlapping().expect("it only appends")
    });
    (world, plans)
}

#[test]
fn the_log_ends_before_the_first_lost_commit_and_later_ones_never_return() {
    for (kept, free) in (0..16_u32).flat_map(|kept| [(kept, 0), (kept, u64::MAX)]) {
        let (mut world, plans) = overlapping();
        for (_, plan) in plans.iter().enumerate().filter(|(nth, _)| kept >> nth & 1 == 1) {
            plan.ops.iter().for_each(|op| world.runner.disk.carry_out(op));
        }
        world.restart_with_space(free).expect("a hole is no damage");
        let last = 1 + u64::from(kept.trailing_ones());
        assert_eq!(world.log().last(), last, "{kept:04b}");
        append(&mut world);
        world.settle();
        world.restart().expect("the log continues");
        assert_eq!(world.log().last(), last + 1, "{kept:04b}");
    }
}

#[test]
fn the_seal_proves_every_commit() {
    let (mut world, plans) = overlapping();
    let hard = HardState { commit: Index(1), ..world.log().hard };
    world.persist(Write { hard: Some(hard), ..Write::default() });
    for plan in &plans {
        assert_eq!(world.runner.planner.poll_overlapping(), None, "it would prove too little");
        plan.ops.iter().for_each(|op| world.runner.disk.carry_out(op));
        world.runner.planner.done(plan.id);
    }
    world.runner.planner.seal();
    world.settle();
    for plan in &plans {
        let DiskOp::Write { file, at, .. } = plan.ops[0] else { panic!("an append") };
        let mut disk = world.runner.disk.clone();
        disk.flip(file, at as usize + 100, 0);
        assert_eq!(recover(&disk, &world.options).err().map(|damage| damage.at), Some(at));
    }
}

#[test]
fn nothing_overlaps_the_start_of_a_segment() {
    let mut world = World::new(options());
    let begins = |world: &mut World| {
        append(world);
        world.runner.overlap()
    };
    assert_eq!([(); 2].map(|()| begins(&mut world)), [true, false], "the header is not durable");
    world.settle();
    assert_eq!([(); 3].map(|()| begins(&mut world)), [true, true, false], "the segment is full");
}
