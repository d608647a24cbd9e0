//! The space that a member's files take, in the sizes of a server.

use keel_core::command::{Delete, Put};
use keel_core::disk::{DiskOp, File, Lane};
use keel_core::disk_budget::FreeSpace;
use keel_core::entry::{HardState, Write};
use keel_core::mvcc::{Compaction, Store};
use keel_core::node::still;
use keel_core::planner::{FileOptions, Planner};
use keel_core::state::Checkpoint;
use keel_core::state::image::ImageChunk;
use keel_core::types::{Index, Mark, NodeId, Term};
use keel_core::wal::GroupCommit;
use keel_core::{Boot, Input, Instant, Keys};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::model::{World, entry, options, payload};
use bytes::Bytes;

const MIB: u64 = 1 << 20;

/// A member whose disk only knows the length of each file.
struct Member {
    planner: Planner,
    files: BTreeMap<File, u64>,
    /// The contents of its checkpoints.
    state: World,
    last: u64,
    marks: u64,
    now: Instant,
}

impl Member {
    fn new() -> Member {
        let options = FileOptions {
            cluster: 0xc1,
            node: NodeId(0xa1),
            checkpoints_kept: 5,
            ..FileOptions::default()
        };
        let (planner, state) = (Planner::create(options.clone()), World::new(options));
        Member { planner, files: BTreeMap::new(), state, last: 0, marks: 0, now: Instant(0) }
    }

    /// Carries out everything that the planner asks for.
    fn settle(&mut self) {
        while self.step() {}
    }

    /// Carries out one plan. Returns whether there was any.
    fn step(&mut self) -> bool {
        let plan = self.planner.poll(Lane::Log).or_else(|| self.planner.poll(Lane::Bulk));
        let Some(plan) = plan else { return false };
        for op in plan.ops {
            match op {
                DiskOp::Allocate { file, len } => drop(self.files.insert(file, len)),
                DiskOp::Remove { file } => drop(self.files.remove(&file)),
                DiskOp::Write { .. } | DiskOp::Sync { .. } | DiskOp::Publish { .. } => {}
            }
        }
        self.planner.done(plan.id);
        true
    }

    /// Lets 10 ms pass, in which it measures its disk, begins the checkpoint that this calls for, and takes a step.
    fn work(&mut self, store: &Store, free: FreeSpace) {
        self.now = self.now.after(Duration::from_millis(10));
        let in_use = store.view().database_usage().in_use.cast_unsigned();
        for input in self.planner.review_space(self.now, free, in_use, <_>::default()) {
            let Input::ReclaimDisk { defragments } = input else { continue };
            if defragments {
                self.planner.defragment();
            }
            self.store(store);
        }
        self.step();
    }

    /// Writes log entries of 1 MiB.
    fn write(&mut self, entries: u64) {
        for _ in 0..entries {
            self.last += 1;
            self.marks += 1;
            let value = Bytes::from_static(&[0; MIB as usize]);
            let hard = HardState { term: Term(1), commit: Index(self.last), ..<_>::default() };
            let entries = vec![entry(1, self.last, value)];
            let write = Write { hard: Some(hard), entries, ..Write::default() };
            self.planner.persist(Mark(self.marks), write);
            self.settle();
        }
    }

    /// Writes a checkpoint of a state with this many chunks of 1 MiB.
    fn checkpoint(&mut self, chunks: u64) {
        let bytes = Bytes::from_static(&[0; MIB as usize]);
        let chunk = |number| ImageChunk { number, version: 1, bytes: bytes.clone() };
        self.state.chunks = (0..chunks).map(|number| (number, chunk(number))).collect();
        self.marks += 1;
        self.planner.store_image(Mark(self.marks), self.state.image(self.last, 1));
        self.settle();
    }

    /// Queues a checkpoint of a store.
    fn store(&mut self, store: &Store) {
        let empty = Arc::unwrap_or_clone(still(NodeId(0xa1), 0xc1, Boot::default()));
        let state = Checkpoint { index: Index(1), term: Term(1), kv: store.view(), ..empty };
        self.marks += 1;
        self.planner.store(Mark(self.marks), Arc::new(state));
    }

    fn size(&self) -> u64 {
        self.files.values().sum()
    }

    /// The size of the log segments in MiB.
    fn log_size(&self) -> u64 {
        let segments = self.files.iter().filter(|(file, _)| matches!(file, File::Segment(_)));
        segments.map(|(_, len)| len).sum::<u64>() / MIB
    }
}

#[test]
fn the_log_of_a_small_store_is_small() {
    let mut member = Member::new();
    member.write(1);
    assert!(member.log_size() <= 12, "{} MiB for a young store", member.log_size());

    // A few keys are overwritten for a long time.
    for _ in 0..6 {
        member.write(60);
        member.checkpoint(3);
        let log = member.log_size();
        assert!(log <= 60 + 3 * 16, "{log} MiB, and the checkpoint before needs 60 of them");
    }
}

#[test]
fn a_defragmentation_shortens_the_log_of_a_store_that_shrank() {
    for checkpoints in [0, 1, 3] {
        let mut member = Member::new();
        for nth in 1..=checkpoints {
            member.write(60);
            member.checkpoint(nth * 60);
        }
        member.write(60);
        let before = member.log_size();
        assert!(before >= 60, "{before} MiB");
        member.planner.defragment();
        member.checkpoint(2);
        let log = member.log_size();
        assert!(log <= 12, "{log} MiB of log for 2 MiB after {checkpoints} checkpoints");
    }
}

#[test]
fn a_commit_is_large_by_the_bytes_of_all_its_writes() {
    let mut planner = Planner::create(FileOptions { group_bytes: 1 << 20, ..options() });
    for (index, is_large) in [(1, false), (2, false), (3, true)] {
        let entries = vec![entry(1, index, payload(index, 50_000))];
        planner.persist(Mark(index), Write { entries, ..Write::default() });
        assert_eq!(GroupCommit::is_large(planner.staged_bytes()), is_large, "{index} writes");
    }
}

#[test]
fn a_checkpoint_that_cannot_fit_takes_no_room_and_makes_the_disk_full() {
    let (mut member, mut store) = (Member::new(), Store::new());
    member.write(1);
    let put = Put { key: "k".into(), value: vec![0; MIB as usize].into(), ..Put::default() };
    (0..32).for_each(|_| drop(store.put(&put, &|_| true)));
    member.store(&store);
    for (free, is_full, is_written) in [(30, false, false), (30, true, false), (40, true, true)] {
        member.planner.review_space(Instant(0), FreeSpace::shared(free * MIB), 0, <_>::default());
        member.settle();
        assert_eq!(member.planner.is_disk_full(), is_full);
        assert_eq!(member.files.contains_key(&File::State(1)), is_written);
    }
}

/// A member with 128 MiB of state files, and its store after a compaction that has left 48 in as many chunks.
fn thinned() -> (Member, Store) {
    let key = |nth: u32| Bytes::copy_from_slice(&nth.to_be_bytes());
    let (mut member, mut store) = (Member::new(), Store::new());
    member.write(1);
    for nth in 0..16_384 {
        let put = Put { key: key(nth), value: vec![0; 8192].into(), ..Put::default() };
        store.put(&put, &|_| true).expect("a plain put");
    }
    member.store(&store);
    member.settle();
    for nth in (0..16_384).step_by(8) {
        let keys = Keys::Span { from: key(nth), to: key(nth + 5) };
        store.delete(&Delete { keys, prev_kv: false });
    }
    store.compact(store.revision()).expect("it is the newest");
    while store.compact_step(1024) != Compaction::Idle {}
    (member, store)
}

#[test]
fn a_compaction_frees_a_disk_that_has_no_room_for_a_copy_of_what_it_keeps() {
    let (mut member, store) = thinned();
    let capacity = member.size() + 30 * MIB;
    for _ in 0..5_000 {
        member.work(&store, FreeSpace::shared(capacity - member.size()));
    }
    let size = member.size() / MIB;
    assert!(!member.planner.is_disk_full() && size < 90, "{size} MiB: {:?}", member.files);
}

#[test]
fn rewrites_never_fill_the_disk_and_wait_for_a_view_that_keeps_their_old_files() {
    let (mut member, store) = thinned();
    let (capacity, viewed) = (member.size() + 48 * MIB, member.files.clone());
    for has_view in [true, false] {
        for _ in 0..5_000 {
            let removed = viewed.iter().filter(|(file, _)| !member.files.contains_key(file));
            let kept = removed.filter(|(file, _)| has_view && matches!(file, File::State(_)));
            let kept = kept.map(|(_, len)| len).sum();
            let free = FreeSpace::shared(capacity - member.size() - kept);
            member.work(&store, free.with_unlinked(kept));
            assert!(!member.planner.is_disk_full(), "{free:?}, and {kept} bytes are kept");
        }
        assert_eq!(member.size() > 90 * MIB, has_view, "{:?}", member.files);
    }
}
