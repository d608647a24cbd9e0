//! A state that is written while it is made.

use crate::disk::recover;
use crate::model::{World, options, payload};
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::store::mvcc::Chunk;
use keel_core::{HardState, Index, Mark, NodeId, Term, Write};

/// The bytes of a write, without the zeros that fill its last page.
fn data_bytes(op: &DiskOp) -> usize {
    let DiskOp::Write { bytes, .. } = op else { return 0 };
    bytes.concat().iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1)
}

#[test]
fn chunks_written_ahead_are_not_written_again() {
    let mut world = World::new(options());
    let chunks: Vec<Chunk> = (0..40)
        .map(|number| Chunk { number, version: 9, bytes: payload(number, 300).into() })
        .collect();
    for batch in chunks[..30].chunks(7) {
        let (ops, placed) = world.runner.planner.store_ahead(batch.to_vec());
        ops.iter().for_each(|op| world.runner.disk.carry_out(op));
        for (chunk, placed) in batch.iter().zip(placed) {
            let (from, to) = (placed.at as usize, (placed.at + placed.len) as usize);
            assert_eq!(world.runner.disk.read(placed.file).slice(from..to), *chunk.bytes);
        }
    }
    let interrupted = recover(&world.runner.disk, &options()).expect_err("no member starts on it");
    assert!(interrupted.why.contains("a restore was interrupted"), "{interrupted}");

    // Meanwhile, one of them has changed and one is gone.
    for chunk in chunks {
        world.chunks.insert(chunk.number, chunk);
    }
    let changed = Chunk { number: 5, version: 1, bytes: payload(99, 100).into() };
    world.chunks.insert(5, changed);
    world.chunks.remove(&6);
    let image = world.image(3, 1);
    let hard = HardState { term: Term(1), vote: NodeId(0xa1), commit: Index(3) };
    let planner = &mut world.runner.planner;
    planner.store_image(Mark(1), image.clone());
    planner.persist(Mark(1), Write { hard: Some(hard), cut_from: None, entries: Vec::new() });
    let mut written = 0;
    while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
        for op in &plan.ops {
            world.runner.disk.carry_out(op);
            let is_state = matches!(op, DiskOp::Write { file: File::State(_), .. });
            written += if is_state { data_bytes(op) } else { 0 };
        }
        planner.done(plan.id);
    }
    assert!((3100..6000).contains(&written), "ten chunks and the changed one: {written}");
    let (_, recovered) = recover(&world.runner.disk, &options()).expect("it is whole");
    let checkpoint = recovered.checkpoint.expect("there is one");
    assert_eq!((checkpoint.index, checkpoint.chunks), (Index(3), image.chunks));
}
