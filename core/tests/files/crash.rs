//! A fixed sequence of operations, interrupted after each disk operation in turn: log writes, new
//! segments, checkpoints, rewrites and removals of files.

use crate::disk::{Dice, Keep, recover};
use crate::model::{World, entry, options, payload, roomy_options};
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::planner::FileOptions;
use keel_core::store::mvcc::Chunk;
use keel_core::{HardState, Index, Mark, NodeId, Term, Write};

/// An operation of the sequence.
#[derive(Clone, Copy)]
enum Deed {
    /// Append this many entries of this many bytes.
    Append(u64, usize),
    /// Commit all entries.
    Commit,
    /// Start a new term.
    Term,
    /// Add this many chunks of this many bytes.
    Grow(u64, usize),
    /// Remove every second chunk.
    Thin,
    /// Write a checkpoint of all committed entries.
    Checkpoint,
    /// Remove dead data from the files.
    Defragment,
}

use Deed::{Append, Checkpoint, Commit, Defragment, Grow, Term as NewTerm, Thin};

const LIFE: [Deed; 23] = [
    NewTerm,
    Append(3, 100),
    Commit,
    Grow(6, 400),
    Checkpoint,
    Append(4, 700),
    Commit,
    Grow(5, 500),
    Checkpoint,
    NewTerm,
    Append(2, 0),
    Commit,
    Thin,
    Checkpoint,
    Defragment,
    Append(1, 3000),
    Append(5, 200),
    Commit,
    Thin,
    Grow(1, 5000),
    Checkpoint,
    Append(1, 10),
    Commit,
];

fn live(world: &mut World, deed: Deed) {
    let log = world.log().clone();
    match deed {
        Append(count, len) => {
            let first = log.last() + 1;
            let entries = (first..first + count)
                .map(|index| entry(log.hard.term.0, index, payload(index, len)))
                .collect();
            world.persist(Write { entries, ..Write::default() });
        }
        Commit => {
            let hard = HardState { commit: Index(log.last()), ..log.hard };
            world.persist(Write { hard: Some(hard), ..Write::default() });
        }
        NewTerm => {
            let term = Term(log.hard.term.0 + 1);
            let hard = HardState { term, vote: NodeId(7), ..log.hard };
            world.persist(Write { hard: Some(hard), ..Write::default() });
        }
        Grow(count, len) => {
            for number in world.next_chunk..world.next_chunk + count {
                let bytes = payload(number, len);
                world.chunks.insert(number, Chunk { number, version: 9, bytes: bytes.into() });
            }
            world.next_chunk += count;
        }
        Thin => {
            let mut nth = 0;
            world.chunks.retain(|_, _| {
                nth += 1;
                nth % 2 == 0
            });
        }
        Defragment => world.defragment(),
        Checkpoint => {
            let index = log.hard.commit.0;
            let known = world.images.values().flatten().any(|image| image.index.0 >= index);
            if let Some((term, _)) = log.entries.get(&index).filter(|_| !known) {
                world.store(index, *term);
            }
        }
    }
}

/// Runs the sequence until `stop` disk operations are done. Returns whether it got that far.
fn until(world: &mut World, stop: usize) -> bool {
    for deed in LIFE {
        live(world, deed);
        loop {
            if world.runner.steps >= stop {
                return true;
            }
            let log = world.step(Lane::Log);
            if world.runner.steps >= stop {
                return true;
            }
            if !log && !world.step(Lane::Bulk) {
                break;
            }
        }
    }
    false
}

#[test]
fn every_operation_can_be_the_last() {
    for options in [roomy_options(), FileOptions { checkpoints_kept: 3, ..options() }] {
        let mut world = World::new(options.clone());
        assert!(!until(&mut world, usize::MAX));
        let total = world.runner.steps;
        assert!(total >= 70, "the life is long enough: {total}");
        stop_at_each(total, &options);
    }
}

fn stop_at_each(total: usize, options: &FileOptions) {
    for stop in 0..=total {
        for seed in 0..10 {
            let mut dice = Dice::new(seed);
            let mut world = World::new(options.clone());
            until(&mut world, stop);
            match seed {
                0 => world.runner.disk.kill(),
                1 => world.crash(Keep::Old, &mut dice),
                2 => world.crash(Keep::New, &mut dice),
                _ => world.crash(Keep::Any, &mut dice),
            }
            world.restart().expect("a crash is no damage");
            // The member continues, and a second crash must not cause damage either.
            until(&mut world, usize::MAX);
            world.settle();
            assert_eq!(world.acked + 1, world.logs.len(), "everything is promised in the end");
            world.crash(Keep::Any, &mut dice);
            world.restart().expect("a crash is no damage");
        }
    }
}

/// The first failure damages the end of the log, the second one what the restart has written.
#[test]
fn the_power_may_fail_again_at_the_start() {
    for (seed, steps) in (0..50).flat_map(|seed| (0..8).map(move |steps| (seed, steps))) {
        let mut dice = Dice::new(seed);
        let mut world = World::new(options());
        live(&mut world, Append(2, 40));
        world.settle();
        live(&mut world, Append(3, 400));
        world.step(Lane::Log);
        world.crash(Keep::Any, &mut dice);
        world.restart_in_vain(steps).expect("a crash is no damage");
        world.crash(Keep::Any, &mut dice);
        world.restart().expect("nor are two");
    }
}

#[test]
fn what_is_dead_leaves_the_directory() {
    let mut world = World::new(options());
    for _ in 0..30 {
        until(&mut world, usize::MAX);
        world.settle();
        // Files are rewritten when half of them is dead, so they take twice the live data, plus one
        // open file, the manifest and the newest log segment.
        let (live, bytes) = (world.live_bytes(), world.state_bytes());
        assert!(bytes <= 2 * live + 5 * 8192, "{bytes} bytes hold {live}");
        let files = world.runner.disk.files();
        let segments = files.iter().filter(|(file, _)| matches!(file, File::Segment(_))).count();
        assert!(segments <= 6, "{segments} segments are left");
    }
}

/// A store grows, shrinks and is defragmented, and its files change accordingly.
#[test]
fn state_files_are_as_large_as_what_they_hold() {
    let mut world = World::new(FileOptions { state_bytes: 1 << 22, ..options() });
    live(&mut world, NewTerm);
    let checkpoint = |world: &mut World, deed, defragments| {
        for deed in [deed, Append(1, 10), Commit, Checkpoint] {
            live(world, deed);
        }
        world.settle();
        if defragments {
            world.defragment();
            world.settle();
        }
        (world.state_bytes(), world.live_bytes())
    };
    let (young, _) = checkpoint(&mut world, Grow(1, 100), false);
    assert!(young <= 1 << 17, "{young} bytes for a young store");
    for chunks in [50, 400, 2000] {
        let (bytes, live) = checkpoint(&mut world, Grow(chunks, 1000), false);
        assert!(bytes <= 3 * live + (1 << 17), "{bytes} bytes hold {live}");
    }
    for _ in 0..10 {
        let (bytes, live) = checkpoint(&mut world, Thin, true);
        assert!(bytes <= live * 5 / 4 + (1 << 17), "{bytes} bytes hold {live}");
    }
}

/// A member is started and killed repeatedly before it writes a checkpoint.
#[test]
fn many_short_lives_leave_few_segments() {
    for seed in 0..50 {
        let mut dice = Dice::new(seed);
        let mut world = World::new(options());
        for life in 0..60 {
            live(&mut world, if life % 3 == 0 { NewTerm } else { Append(1, 40) });
            for _ in 0..dice.below(8) {
                world.step(Lane::Log);
            }
            for _ in 0..2 {
                world.step(Lane::Bulk);
            }
            match dice.below(4) {
                0 => world.runner.disk.kill(),
                1 => world.crash(Keep::Old, &mut dice),
                2 => world.crash(Keep::New, &mut dice),
                _ => world.crash(Keep::Any, &mut dice),
            }
            world.restart().expect("a crash is no damage");
            let files = world.runner.disk.files();
            let segments =
                files.iter().filter(|(file, _)| matches!(file, File::Segment(_))).count();
            assert!(segments <= 6, "life {life} of {seed} has {segments} segments");
        }
    }
}

/// The archive never learns what it has, so it holds every segment.
#[test]
fn starts_add_no_segments_to_those_that_an_archive_holds() {
    let mut world = World::new(FileOptions { segment_bytes: 1 << 20, ..options() });
    world.held_after = Some(Index(0));
    let counts = [(); 2].map(|()| {
        for _ in 0..10 {
            live(&mut world, Append(1, 40));
            world.settle();
            world.runner.disk.kill();
            world.restart().expect("a crash is no damage");
        }
        world.runner.disk.files().len()
    });
    assert_eq!(counts[0], counts[1]);
}

/// A random bit of the state files is changed. If the newest checkpoint is damaged and an older
/// retained one is not, the member continues from that and the log.
#[test]
fn a_damaged_checkpoint_is_passed_over_where_an_older_one_stays() {
    for (checkpoints_kept, rescued) in [(1, false), (3, true)] {
        let mut world = World::new(FileOptions { checkpoints_kept, segments_kept: 0, ..options() });
        until(&mut world, usize::MAX);
        world.settle();
        let (mut passed_over, mut refused) = (0, 0);
        for (file, len) in world.runner.disk.files() {
            let offsets = (0..len as usize).step_by(61);
            for at in offsets.filter(|_| file.name().ends_with(".state")) {
                world.runner.disk.flip(file, at, 3);
                match recover(&world.runner.disk, &world.options) {
                    Ok((_, recovered)) => {
                        let older = recovered.passed_over.is_some();
                        world.check_since(&recovered, older).expect("nothing is lost");
                        passed_over += usize::from(older);
                    }
                    Err(_) => refused += 1,
                }
                world.runner.disk.flip(file, at, 3);
            }
        }
        assert!(rescued || refused > 0, "there is no other to go on from");
        assert_eq!(passed_over > 0, rescued, "{checkpoints_kept} stay, {passed_over} passed over");
    }
}

/// If the log between the two checkpoints is missing, the older one cannot be used.
#[test]
fn an_older_checkpoint_serves_only_with_the_log_behind_it() {
    let options = FileOptions { checkpoints_kept: 3, segments_kept: 1, ..options() };
    let mut world = World::new(options);
    until(&mut world, usize::MAX);
    for _ in 0..4 {
        live(&mut world, Append(4, 1200));
        live(&mut world, Commit);
        world.settle();
    }
    live(&mut world, Grow(1, 300));
    live(&mut world, Checkpoint);
    world.settle();
    let newest = world.runner.disk.files().into_iter().rev();
    let (file, _) = newest.clone().find(|(file, _)| file.name().ends_with(".state")).expect("one");
    let bytes = world.runner.disk.read(file);
    let last = bytes.iter().rposition(|&byte| byte != 0).expect("it holds something");
    world.runner.disk.flip(file, last, 0);
    recover(&world.runner.disk, &world.options).expect_err("the log begins behind the older one");
}

#[test]
fn entries_that_a_snapshot_replaces_are_never_committed() {
    let mut world = World::new(options());
    let hard =
        |term, commit| HardState { term: Term(term), vote: NodeId(1), commit: Index(commit) };
    let entries = (1..=9).map(|index| entry(1, index, payload(index, 9))).collect();
    world.persist(Write { hard: Some(hard(1, 3)), entries, ..Write::default() });
    world.settle();
    // The leader's snapshot ends inside the log, with another history. Before it is durable, this
    // member votes in a new term.
    world.runner.planner.store_image(Mark(1), world.image(6, 2));
    let vote = Write { hard: Some(hard(3, 6)), ..Write::default() };
    world.runner.planner.persist(Mark(2), vote);
    while world.runner.step(Lane::Log).is_some() {}
    let (_, recovered) = recover(&world.runner.disk, &options()).expect("nothing is damaged");
    assert_eq!(recovered.hard, hard(3, 3));
}
