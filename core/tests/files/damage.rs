//! Tests with truncated logs and changed bits: recovery finds all durable writes, or reports the
//! damaged file and offset.

use crate::disk::{Dice, Disk, Keep, SECTOR, recover, salvaged};
use crate::model::{World, entry, options, payload};
use keel_core::command::{Command, Put, Refusal};
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::wal::held;
use keel_core::store::mvcc::Chunk;
use keel_core::{HardState, Index, Instant, Term, Write};
use std::collections::BTreeSet;

pub(crate) fn append(world: &mut World, term: u64, count: u64, len: usize) {
    let log = world.log();
    let first = log.last() + 1;
    let hard = HardState { term: Term(term), commit: Index(log.last()), ..log.hard };
    let entries =
        (first..first + count).map(|index| entry(term, index, payload(index, len))).collect();
    world.persist(Write { hard: Some(hard), entries, ..Write::default() });
}

/// Commits the last entry. This write is not synced, but its batch proves that the one before was.
pub(crate) fn commit(world: &mut World) {
    let log = world.log();
    let hard = HardState { commit: Index(log.last()), ..log.hard };
    world.persist(Write { hard: Some(hard), ..Write::default() });
}

fn grow(world: &mut World, count: u64, len: usize) {
    for number in world.next_chunk..world.next_chunk + count {
        let bytes = payload(number, len);
        world.chunks.insert(number, Chunk { number, version: 1, bytes: bytes.into() });
    }
    world.next_chunk += count;
}

/// Three segments, three state files, both slots of the manifest, and a restart in the middle. All
/// writes are durable.
fn recorded() -> World {
    let mut world = World::new(options());
    for round in 1..=9 {
        append(&mut world, round, 2, 100 * round as usize);
        world.settle();
        commit(&mut world);
        world.settle();
        if matches!(round, 2 | 4 | 5) {
            grow(&mut world, 3, 600);
            let log = world.log();
            let index = log.last();
            world.store(index, round);
            world.settle();
        }
        if round == 6 {
            world.restart().expect("nothing is wrong");
        }
    }
    world
}

#[test]
fn a_write_may_be_cut_at_every_byte() {
    let mut world = World::new(options());
    let mut cuts = 0;
    for round in 1..=12 {
        append(&mut world, round, 1 + round % 3, 37 * round as usize);
        while let Some(plan) = world.runner.planner.poll(Lane::Log) {
            for op in &plan.ops {
                if let DiskOp::Write { file, at, bytes } = op {
                    cuts += bytes.concat().len();
                    cut_everywhere(&world, *file, *at, &bytes.concat());
                }
                world.runner.disk.carry_out(op);
            }
            let done = world.runner.planner.done(plan.id);
            world.on_done(&done);
        }
        while world.step(Lane::Bulk) {}
    }
    assert!(cuts > 5000, "the run was long enough");
}

fn cut_everywhere(world: &World, file: File, at: u64, bytes: &[u8]) {
    if !world.runner.disk.files().iter().any(|(named, _)| *named == file) {
        return; // Files that still have their temporary name are not read.
    }
    let before = world.runner.disk.read(file);
    // Among the zeros that fill a sector, any cut is like the next one.
    let data = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    for cut in (0..bytes.len()).filter(|cut| *cut <= data || cut % 512 == 0) {
        let mut partial = before.to_vec();
        partial[at as usize..at as usize + cut].copy_from_slice(&bytes[..cut]);
        let mut disk = world.runner.disk.clone();
        disk.replace(file, partial);
        let (_, recovered) = recover(&disk, &world.options).expect("a cut is no damage");
        world.check(&recovered).expect("what was promised");
    }
}

#[test]
fn a_changed_bit_is_never_served() {
    let world = recorded();
    let clean = &world.runner.disk;
    let files = clean.files();
    let segments = files.iter().filter(|(file, _)| matches!(file, File::Segment(_))).count();
    let states = files.iter().filter(|(file, _)| matches!(file, File::State(_))).count();
    assert!(segments >= 4 && states >= 2, "{files:?}");
    let (mut refused, mut exact) = (0, 0);
    for (file, len) in files {
        let bytes = clean.read(file);
        // In a sector that was never written, one changed byte is enough.
        let written = |at: &usize| bytes[at / 512 * 512..][..512].iter().any(|&byte| byte != 0);
        for at in (0..len as usize).filter(|at| at % 512 == 0 || written(at)) {
            let mut disk = clean.clone();
            disk.flip(file, at, (at % 8) as u8);
            match recover(&disk, &world.options) {
                Ok((_, recovered)) => {
                    exact += 1;
                    // An invalid newest slot leads to the older checkpoint and more of the log.
                    let older = file == File::Manifest;
                    world.check_since(&recovered, older).unwrap_or_else(|why| {
                        panic!("{file:?} at {at}: {why}");
                    });
                }
                Err(damage) => {
                    refused += 1;
                    if file != File::Manifest {
                        assert_eq!(damage.file, file, "at {at}: {damage:?}");
                    }
                }
            }
        }
    }
    assert!(refused > 5000 && exact > 1000, "both happen: {refused} refused, {exact} exact");
}

/// The last write is a commit at each place of a segment, also the last one, where the seal has no room.
#[test]
fn once_the_log_was_idle_damage_in_its_last_write_is_damage() {
    for (commits, hint) in (1..=8).flat_map(|commits| [(commits, false), (commits, true)]) {
        let mut world = World::new(options());
        for term in 1..=commits {
            append(&mut world, term, 1, 100);
            world.settle();
        }
        let (number, end) = log_end(&world.runner.disk);
        if hint {
            commit(&mut world);
            world.settle();
        }
        if let Some(due) = world.runner.planner.tick(Instant(0)) {
            assert_eq!(world.runner.planner.tick(Instant(due.0 - 1)), Some(due));
            assert!(!world.step(Lane::Log), "a busy log is not sealed");
            assert_eq!(world.runner.planner.tick(due), None);
        }
        world.settle();
        world.runner.planner.tick(Instant(u64::MAX));
        assert!(!world.step(Lane::Log), "one seal is enough");
        world.crash(Keep::Old, &mut Dice::new(0));
        // The header of the batch, and its entry.
        for at in [end - SECTOR, end - SECTOR + 150] {
            let mut disk = world.runner.disk.clone();
            disk.flip(File::Segment(number), at, 0);
            let damage = recover(&disk, &world.options).expect_err("it was acknowledged");
            assert_eq!((damage.file, damage.at), (File::Segment(number), (end - SECTOR) as u64));
        }
    }
}

#[test]
fn a_salvage_finds_the_past_and_loses_only_what_follows_the_damage() {
    let world = recorded();
    let clean = &world.runner.disk;
    let whole = salvaged(clean);
    let stored = whole.recovered.checkpoint.as_ref().expect("one was written").index;
    assert_eq!((whole.recovered.hard.commit, whole.last_known), (Index(18), Index(18)));
    assert_eq!(whole.damage, []);
    let mut ends = BTreeSet::new();
    for (file, len) in clean.files() {
        let bytes = clean.read(file);
        for at in (0..len as usize).step_by(23).filter(|at| bytes[*at] != 0) {
            let mut disk = clean.clone();
            disk.flip(file, at, 0);
            let found = salvaged(&disk).recovered;
            let base = found.checkpoint.as_ref().map_or(Index(0), |image| image.index);
            for (entry, index) in found.entries.iter().zip(base.0 + 1..) {
                let written = (Index(index), &world.log().entries[&index]);
                assert_eq!((entry.index, &(entry.term.0, entry.bytes.clone())), written);
            }
            if let File::Segment(_) = file {
                assert_eq!(base, stored, "{file:?} at {at}");
                ends.insert(base.0 + found.entries.len() as u64);
            }
        }
    }
    // The checkpoint alone, each later commit, and everything if the damage precedes the checkpoint.
    assert_eq!(ends, [10, 12, 14, 16, 18].into());
}

#[test]
fn a_salvage_does_not_take_entries_that_a_lost_batch_has_replaced() {
    let mut world = World::new(options());
    append(&mut world, 1, 1, 100);
    world.settle();
    append(&mut world, 1, 1, 100);
    world.settle();
    world.persist(Write { entries: vec![entry(2, 2, payload(9, 100))], ..Write::default() });
    world.settle();
    append(&mut world, 2, 1, 100);
    world.settle();
    world.runner.disk.flip(File::Segment(1), 3 * SECTOR + 100, 0);
    let found = salvaged(&world.runner.disk);
    assert_eq!((found.recovered.hard.commit, found.last_known), (Index(1), Index(3)));
    assert_eq!(found.damage[0].at, 3 * SECTOR as u64);
}

#[test]
fn a_start_on_a_full_disk_creates_no_file_until_there_is_space() {
    let mut world = recorded();
    let files = world.runner.disk.files();
    let put = Command::Put(Put::default());
    for term in 10..12 {
        world.restart_with_space(0).expect("nothing is damaged");
        append(&mut world, term, 1, 100);
        world.store(18, 9);
        world.settle();
        assert_eq!((world.acked, world.stored), (1, 0), "the log goes on, the checkpoint waits");
        assert!(world.runner.disk.files().iter().all(|file| files.contains(file)));
        assert_eq!(world.runner.planner.refusal(&put), Some(Refusal::NoSpace));
    }
    world.runner.planner.set_free_space(u64::MAX);
    world.settle();
    assert!(world.stored > 0 && world.runner.planner.refusal(&put).is_none());
    world.restart().expect("nothing is damaged");
}

/// The number of the newest segment that has begun, and the offset where its records end.
fn log_end(disk: &Disk) -> (u64, usize) {
    let segments = disk.files().into_iter().filter_map(|(file, _)| match file {
        File::Segment(number) => Some((number, disk.read(file))),
        File::State(_) | File::Manifest => None,
    });
    let log = held(&segments.collect()).expect("it is whole");
    let (number, end) = *log.segments.last().expect("there is a log");
    (number, end as usize)
}

#[test]
fn what_a_removed_segment_has_left_is_no_part_of_the_log() {
    let mut world = recorded();
    let mut with_leftovers = 0;
    for round in 10..30 {
        append(&mut world, round, 1, 100);
        world.settle();
        let mut disk = world.runner.disk.clone();
        let (number, end) = log_end(&disk);
        with_leftovers +=
            u32::from(disk.read(File::Segment(number))[end..].iter().any(|&b| b != 0));
        // A torn header of the next segment proves that all before it was synced.
        disk.flip(File::Segment(number + 1), 0, 0);
        let (_, recovered) = recover(&disk, &world.options).expect("it is no damage");
        assert_eq!(recovered.unfinished, None, "round {round}");
        world.check(&recovered).expect("what was promised");
    }
    assert!(with_leftovers > 10, "only {with_leftovers} logs end before old bytes");
}

#[test]
fn lost_sectors_are_no_end() {
    let world = recorded();
    let (number, end) = log_end(&world.runner.disk);
    let newest = File::Segment(number);
    // All sectors except the last batch's, which only advanced the commit index.
    for sector in 1..end / SECTOR - 1 {
        let mut disk = world.runner.disk.clone();
        let mut bytes = disk.read(newest).to_vec();
        bytes[sector * SECTOR..(sector + 1) * SECTOR].fill(0);
        disk.replace(newest, bytes);
        let damage = recover(&disk, &world.options).expect_err("a gap is no end");
        assert_eq!(damage.file, newest);
    }
}

#[test]
fn an_erased_segment_is_not_taken_for_one_that_was_created_in_advance() {
    let mut young = World::new(options());
    append(&mut young, 1, 1, 100);
    young.settle();
    // The world, how many bytes stay, and whether the segment after it exists.
    for (world, len, has_spare) in [
        (&recorded(), 0, true),
        (&recorded(), 0, false),
        (&recorded(), usize::MAX, true),
        (&young, usize::MAX, true),
        (&young, usize::MAX, false),
    ] {
        let mut disk = world.runner.disk.clone();
        let (number, _) = log_end(&disk);
        let file = File::Segment(number);
        let mut bytes = disk.read(file).to_vec();
        bytes[..2 * SECTOR].fill(0);
        bytes.truncate(len);
        disk.replace(file, bytes);
        if !has_spare {
            disk.remove(File::Segment(number + 1));
        }
        let damage = recover(&disk, &world.options).expect_err("it held acknowledged entries");
        assert_eq!(damage.file, file, "{damage}");
        assert_eq!(salvaged(&disk).damage, [damage]);
    }
}

#[test]
fn a_batch_from_elsewhere_is_no_batch() {
    let mut world = World::new(options());
    for round in 1..=3 {
        append(&mut world, round, 1, 100);
        world.settle();
    }
    let file = File::Segment(1);
    let bytes = world.runner.disk.read(file).to_vec();
    // The second batch is copied over the third: nothing proves that there was a third one.
    let mut stale = bytes.clone();
    stale.copy_within(2 * SECTOR..3 * SECTOR, 3 * SECTOR);
    let mut disk = world.runner.disk.clone();
    disk.replace(file, stale);
    let (_, recovered) = recover(&disk, &world.options).expect("it looks like a torn tail");
    assert_eq!(recovered.entries.len(), 2, "the stale batch is not taken for an entry");
    // The first and the second batch are swapped.
    let mut swapped = bytes.clone();
    swapped[SECTOR..2 * SECTOR].copy_from_slice(&bytes[2 * SECTOR..3 * SECTOR]);
    swapped[2 * SECTOR..3 * SECTOR].copy_from_slice(&bytes[SECTOR..2 * SECTOR]);
    disk.replace(file, swapped);
    recover(&disk, &world.options).expect_err("batches out of their places");
}

#[test]
fn another_members_files_are_refused() {
    let world = recorded();
    let mut options = world.options.clone();
    options.node.0 += 1;
    let damage = recover(&world.runner.disk, &options).expect_err("not this member's");
    assert_eq!(damage.why, "the file belongs to another member");
    options.node.0 = 0;
    let (_, recovered) = recover(&world.runner.disk, &options).expect("whoever it was");
    assert_eq!(recovered.owner, Some((0xc1, world.options.node)));
}

#[test]
fn a_missing_file_is_named() {
    let world = recorded();
    for (file, _) in world.runner.disk.files() {
        let mut disk = world.runner.disk.clone();
        disk.remove(file);
        match recover(&disk, &world.options) {
            Ok((_, recovered)) => {
                // Without the manifest, the log alone is sufficient as far as it goes back.
                let older = file == File::Manifest;
                assert!(older || matches!(file, File::Segment(_)), "{file:?} is needed");
                world.check_since(&recovered, older).expect("only what is void may go");
            }
            Err(damage) => assert_eq!(damage.file, file, "{damage:?}"),
        }
    }
    assert!(recover(&Disk::default(), &world.options).is_ok(), "an empty directory is a start");
}
