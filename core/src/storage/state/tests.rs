//! Tests with state files whose checksums are valid but whose frames make no sense, and with more
//! files than a slot of the manifest can list.

use super::codec::{encode_alarms, encode_auth, encode_cluster, encode_config, encode_leases};
use super::files::StateFiles;
use super::frame::{Frame, FrameKind, Frames, VERSION, encode_numbers};
use super::image::CheckpointImage;
use super::manifest::{LISTED_MAX, ListedFile, Manifest, decode_list, encode_list};
use super::recovery::{ManifestSlots, read_manifest, resume};
use super::scan::{ScannedFile, ScannedFiles};
use super::usage::SpaceUsage;
use crate::basics::limits::{PAGE, STEP_WORK_MAX};
use crate::basics::{Index, Mark, NodeId, Term};
use crate::command::{HardState, Write};
use crate::raft::Configuration;
use crate::storage::disk::{DiskOp, File, Lane};
use crate::storage::planner::{FileOptions, Placed, Planner, Recovery};
use crate::store::mvcc::{Chunk, CompactionHash, UnfinishedCompaction};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use proptest::collection::vec as list;
use proptest::prelude::*;

fn options() -> FileOptions {
    FileOptions { state_bytes: PAGE as u64, cluster: 3, node: NodeId(7), ..FileOptions::default() }
}

fn image(index: u64, chunks: Vec<Chunk>) -> CheckpointImage {
    CheckpointImage {
        index: Index(index),
        term: Term(1),
        revision: 5,
        compacted: 2,
        lineage: 0,
        chunks,
        tail: Bytes::from_static(b"tail"),
        dead: Bytes::new(),
        leases: Bytes::from(encode_leases(&[])),
        alarms: Bytes::from(encode_alarms(&[])),
        cluster: Bytes::from(encode_cluster(&crate::store::Cluster::default())),
        auth: Bytes::from(encode_auth(&crate::store::auth::Auth::default(), None)),
        config: Bytes::from(encode_config(&Configuration::default())),
    }
}

fn store(files: &mut StateFiles, mark: u64, image: CheckpointImage) {
    files.store_image(Mark(mark), image);
}

/// Executes all plans on files in memory.
fn run(files: &mut StateFiles, disk: &mut BTreeMap<File, Vec<u8>>) {
    while let Some(ops) = files.poll() {
        ops.into_iter().for_each(|op| execute(op, disk));
        files.done();
    }
}

fn execute(op: DiskOp, disk: &mut BTreeMap<File, Vec<u8>>) {
    match op {
        DiskOp::Allocate { file, len } => drop(disk.insert(file, vec![0; len as usize])),
        DiskOp::Write { file, at, bytes } => {
            let bytes = bytes.concat();
            let of = disk.get_mut(&file).expect("it was allocated");
            of[at as usize..at as usize + bytes.len()].copy_from_slice(&bytes);
        }
        DiskOp::Sync { .. } | DiskOp::Publish { .. } => {}
        DiskOp::Remove { file } => drop(disk.remove(&file)),
    }
}

/// Executes all plans, none of which may take a long step. Returns the chunks that were reported.
fn run_in_short_steps(planner: &mut Planner, disk: &mut BTreeMap<File, Vec<u8>>) -> Vec<Placed> {
    let mut placed = Vec::new();
    loop {
        let before = planner.work();
        let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) else {
            return placed;
        };
        let polled = planner.work();
        plan.ops.into_iter().for_each(|op| execute(op, disk));
        let reported = planner.done(plan.id).stored.unwrap_or_default().1;
        assert!(reported.iter().all(|chunk| disk.contains_key(&chunk.file)));
        placed.extend(reported);
        assert!(polled - before <= STEP_WORK_MAX && planner.work() - polled <= STEP_WORK_MAX);
    }
}

fn recovered_chunks(disk: &BTreeMap<File, Vec<u8>>) -> Vec<Chunk> {
    let listed = disk.iter().map(|(file, bytes)| (*file, bytes.len() as u64));
    let mut recovery = Recovery::new(options(), listed.collect::<Vec<_>>());
    while let Some(file) = recovery.wants() {
        recovery.feed(file, disk[&file].clone().into()).expect("the file is sound");
    }
    let (_, recovered) = recovery.finish().expect("the files are sound");
    recovered.checkpoint.expect("one was written").chunks
}

#[test]
fn many_chunks_are_stored_removed_and_rewritten_in_short_steps() {
    const CHUNKS: u64 = 50_000;
    let chunks = |is_kept: fn(&u64) -> bool| -> Vec<Chunk> {
        let chunk = |number| Chunk { number, version: 1, bytes: Bytes::from_static(b"few").into() };
        (0..CHUNKS).filter(is_kept).map(chunk).collect()
    };
    let options = FileOptions { state_bytes: 1 << 20, segment_bytes: 1 << 16, ..options() };
    let (mut planner, mut disk) = (Planner::create(options), BTreeMap::new());
    let hard = Some(HardState { term: Term(1), ..HardState::default() });
    planner.persist(Mark(1), Write { hard, cut_from: None, entries: Vec::new() });
    planner.store_image(Mark(1), image(1, chunks(|_| true)));
    let placed = run_in_short_steps(&mut planner, &mut disk);
    assert!(placed.iter().map(|chunk| chunk.number).eq(0..CHUNKS));

    // Most files stay, so the removals must outlive the file that records them first.
    let (first, last) = (placed[0].file, placed[placed.len() - 1].file);
    let kept = chunks(|number| number % 5 < 3);
    for round in 2..12 {
        let tail = vec![round as u8; 100_000].into();
        planner.store_image(Mark(round), CheckpointImage { tail, ..image(round, kept.clone()) });
        run_in_short_steps(&mut planner, &mut disk);
    }
    assert!(disk.contains_key(&first) && !disk.contains_key(&last));
    assert!(recovered_chunks(&disk) == kept);
}

#[test]
fn a_slot_too_small_for_its_files_points_to_a_list() {
    let (mut files, mut disk) = (StateFiles::create(options()), BTreeMap::new());
    let chunk = |number: u64| {
        let bytes = Bytes::from(vec![number as u8; PAGE - 200]);
        Chunk { number, version: 1, bytes: bytes.into() }
    };
    for round in 1..=3 {
        let count = LISTED_MAX as u64 + round * 5;
        store(&mut files, round, image(round, (0..count).map(chunk).collect()));
        run(&mut files, &mut disk);
        let Ok(ManifestSlots::Valid(scans)) = read_manifest(&disk[&File::Manifest], 1) else {
            panic!("a manifest was written");
        };
        let (mut first, mut fed) = (None, ScannedFiles::new());
        let there = |number| disk.contains_key(&File::State(number));
        while let Some(number) = scans[0].wants(&fed, there) {
            first = first.or(Some(number));
            fed.insert(number, ScannedFile::of(&disk[&File::State(number)].clone().into()));
        }
        let read = scans[0].read(&fed).expect("nothing is wrong");
        let (restored, _, named) = resume(&scans, 0, read, &fed, options(), 1000);
        assert_eq!(restored.chunks, (0..count).map(chunk).collect::<Vec<_>>());
        assert!(named.len() > LISTED_MAX);
        assert_eq!(named.last(), first.map(File::State).as_ref(), "the list is read first");
    }
}

#[test]
fn a_checkpoint_costs_what_is_new() {
    let options = FileOptions::default();
    let (mut files, mut disk) = (StateFiles::create(options), BTreeMap::new());
    let chunk = |number: u64| {
        let bytes = Bytes::from(vec![number as u8; 10_000]);
        Chunk { number, version: 1, bytes: bytes.into() }
    };
    store(&mut files, 1, image(1, (0..500).map(chunk).collect()));
    run(&mut files, &mut disk);
    store(&mut files, 2, image(2, (0..503).map(chunk).collect()));
    let (mut written, mut largest) = (0, 0);
    while let Some(ops) = files.poll() {
        for op in &ops {
            if let DiskOp::Write { bytes, .. } = op {
                let len: usize = bytes.iter().map(Bytes::len).sum();
                written += len;
                largest = largest.max(len);
            }
        }
        files.done();
    }
    assert!((30_000..40_000).contains(&written), "{written} bytes for three chunks of 10,000");
    assert!(largest <= 128 * 1024, "paced pieces: {largest}");
}

#[test]
fn a_long_history_is_looked_at_by_steps() {
    let (mut files, mut disk) = (StateFiles::create(FileOptions::default()), BTreeMap::new());
    let chunk =
        |number: u64| Chunk { number, version: 1, bytes: Bytes::from_static(b"few").into() };
    store(&mut files, 1, image(1, (0..5000).map(chunk).collect()));
    run(&mut files, &mut disk);
    store(&mut files, 2, image(2, (0..5001).map(chunk).collect()));
    let (mut steps, mut placed) = (0, Vec::new());
    while let Some(ops) = files.poll() {
        steps += usize::from(ops.is_empty());
        placed.extend(files.done().into_iter().flat_map(|stored| stored.placed));
    }
    assert!(steps >= 9, "5,000 known chunks in {steps} steps");
    assert_eq!(placed.iter().map(|placed| placed.number).collect::<Vec<_>>(), [5000]);
}

/// Files of the previous format, and those that end within a page, are read but not appended to. Files of
/// a later format are refused with a message that says so, not as damaged.
#[test]
fn a_file_says_its_format() {
    let (mut files, mut disk) = (StateFiles::create(options()), BTreeMap::new());
    store(&mut files, 1, image(1, Vec::new()));
    run(&mut files, &mut disk);
    let Ok(ManifestSlots::Valid(mut scans)) = read_manifest(&disk[&File::Manifest], 1) else {
        panic!("a manifest was written");
    };
    let written = Bytes::from(disk[&File::State(1)].clone());
    for (format, len) in [(VERSION - 1, PAGE), (VERSION, 512), (VERSION, PAGE), (VERSION + 1, PAGE)]
    {
        let (mut bytes, mut chain) = (Vec::new(), 0);
        let mut frames = Frames::new(&written, PAGE as u64).expect("it is that long");
        while let Some(mut found) = frames.next().expect("good") {
            if found.frame.kind == FrameKind::Head {
                found.frame.version = format;
            }
            let (pieces, next) = found.frame.encode(chain);
            bytes.extend(pieces.flatten());
            chain = next;
        }
        bytes.resize(2 * PAGE, 0);
        scans[0].manifest.files = vec![ListedFile { number: 1, len: len as u64, chain }];
        let fed = ScannedFiles::from([(1, ScannedFile::of(&Bytes::from(bytes)))]);
        match scans[0].read(&fed) {
            Ok(read) => {
                assert!(format <= VERSION);
                let (restored, mut files, _) = resume(&scans, 0, read, &fed, options(), 2);
                assert_eq!(restored.tail, "tail");
                store(
                    &mut files,
                    2,
                    CheckpointImage { tail: Bytes::from_static(b"more"), ..image(2, vec![]) },
                );
                let first = files.poll().expect("there is news").remove(0);
                let appends = matches!(first, DiskOp::Write { file: File::State(1), .. });
                assert_eq!(appends, (format, len) == (VERSION, PAGE), "{first:?}");
            }
            Err(damage) => {
                assert!(format > VERSION, "{damage:?}");
                assert_eq!(damage.why, "the state file has a format of another version");
            }
        }
    }
}

fn frame() -> impl Strategy<Value = Frame> {
    let body = list(any::<u8>(), 0..60).prop_map(Bytes::from);
    prop_oneof![
        3 => (0u64..6, 0u64..3, body.clone()).prop_map(|(number, version, body)| {
            Frame::new(FrameKind::Chunk, number, version, body)
        }),
        2 => list(0u64..8, 0..4).prop_map(|gone| Frame::single(FrameKind::RemovedChunks, encode_numbers(&gone))),
        1 => body.clone().prop_map(|body| Frame::single(FrameKind::RemovedChunks, body)),
        1 => body.clone().prop_map(|body| Frame::single(FrameKind::Tail, body)),
        1 => body.clone().prop_map(|body| Frame::single(FrameKind::Leases, body)),
        1 => body.prop_map(|body| Frame::single(FrameKind::Listing, body)),
    ]
}

/// No compaction, or one with each state of its hash.
fn unfinished_compaction(hash: u32) -> Option<UnfinishedCompaction> {
    let hash = match hash {
        0 => return None,
        1 => CompactionHash::Pending,
        2 => CompactionHash::Omitted,
        hash => CompactionHash::Computed(hash),
    };
    Some(UnfinishedCompaction { previous: -1, revision: 0, hash })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: prop::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn frames_come_back_as_they_were(frames in list(frame(), 0..12)) {
        let (mut bytes, mut chain) = (Vec::new(), 0);
        for frame in &frames {
            let (pieces, next) = frame.encode(chain);
            bytes.extend(pieces.flatten());
            prop_assert_eq!(bytes.len() % 8, 0);
            chain = next;
        }
        let end = bytes.len() as u64;
        let bytes = Bytes::from(bytes);
        let mut reader = Frames::new(&bytes, end).expect("it is that long");
        for frame in &frames {
            let found = reader.next().expect("good").expect("there is one more");
            let from = found.body_at as usize;
            prop_assert_eq!(&bytes[from..from + frame.body.len()], &frame.body[..]);
            prop_assert_eq!(&found.frame, frame);
        }
        prop_assert!(reader.next().expect("good").is_none());
        prop_assert_eq!(reader.chain(), chain);
    }

    /// Checks that no frames cause an overflow, and that after files are dropped, a reader of the
    /// remaining ones finds the same live contents.
    #[test]
    fn a_ledger_forgets_nothing_that_counts(frames in list((1u64..5, frame()), 0..60)) {
        let mut ledger = SpaceUsage::default();
        let mut kept: Vec<(u64, Frame)> = Vec::new();
        let mut newest = 1;
        for (file, frame) in frames {
            newest = newest.max(file);
            if ledger.add_frame(newest, &frame).is_some() {
                kept.push((newest, frame));
            }
        }
        let live: Vec<u64> = ledger.live_from(0).collect();
        let mut dropped = Vec::new();
        prop_assert!(ledger.drop_dead(Some(newest), &mut dropped));
        kept.retain(|(file, _)| !dropped.iter().any(|(dropped, _)| dropped == file));
        let mut again = SpaceUsage::default();
        for (file, frame) in &kept {
            again.add_frame(*file, frame);
        }
        prop_assert_eq!(live, again.live_from(0).collect::<Vec<_>>());
        prop_assert_eq!(ledger.single(FrameKind::Tail), again.single(FrameKind::Tail));
        dropped.clear();
        again.drop_dead(Some(newest), &mut dropped);
        prop_assert!(dropped.is_empty(), "all that is dead was dropped");
    }

    #[test]
    fn a_manifest_comes_back_as_it_was(
        sequence in 1u64..9,
        listing: bool,
        count in 0..=LISTED_MAX,
        hash in 0u32..5,
    ) {
        let files = (0..count as u64).map(|number| ListedFile { number, len: number * 512, chain: 9 });
        let manifest = Manifest {
            sequence,
            cluster: 3,
            node: NodeId(7),
            index: Index(40),
            term: Term(2),
            revision: -1,
            compacted: 0,
            listing,
            files: files.collect(),
            compaction: unfinished_compaction(hash),
        };
        let slot = manifest.encode();
        prop_assert_eq!(slot.len(), PAGE);
        prop_assert_eq!(Manifest::decode(&slot), Some(manifest.clone()));
        prop_assert_eq!(decode_list(&encode_list(&manifest.files)), Some(manifest.files));
    }

    #[test]
    fn no_bytes_break_a_reader(bytes in list(any::<u8>(), 0..200), end in 0u64..300) {
        let bytes = Bytes::from(bytes);
        let _ = Manifest::decode(&bytes);
        let _ = decode_list(&bytes);
        let _ = read_manifest(&bytes, 0);
        if let Some(mut frames) = Frames::new(&bytes, end) {
            while let Ok(Some(_)) = frames.next() {}
        }
    }
}
