//! The space that a member's files take, in the sizes of a server.

use keel_core::basics::Rng;
use keel_core::command::{Delete, Put};
use keel_core::node::still;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::storage::planner::{FileOptions, Planner};
use keel_core::storage::wal::GroupCommit;
use keel_core::store::mvcc::{Chunk, Compaction, Store};
use keel_core::{
    Boot, Checkpoint, HardState, Index, Input, Instant, Keys, Mark, NodeId, Term, View, Write,
};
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
    /// The bytes written to state files.
    stored_bytes: u64,
    /// Whether chunks were stored that the store has not heard of.
    has_placed: bool,
}

impl Member {
    fn new() -> Member {
        Member::with(FileOptions { checkpoints_kept: 5, ..FileOptions::default() })
    }

    fn with(options: FileOptions) -> Member {
        let options = FileOptions { cluster: 0xc1, node: NodeId(0xa1), ..options };
        let (planner, state) = (Planner::create(options.clone()), World::new(options));
        Member {
            planner,
            files: BTreeMap::new(),
            state,
            last: 0,
            marks: 0,
            now: Instant(0),
            stored_bytes: 0,
            has_placed: false,
        }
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
                DiskOp::Write { file: File::State(_), .. } => {
                    self.stored_bytes += op.written() as u64
                }
                DiskOp::Write { .. } | DiskOp::Sync { .. } | DiskOp::Publish { .. } => {}
            }
        }
        self.has_placed |= self.planner.done(plan.id).stored.is_some();
        true
    }

    /// Lets 10 ms pass, in which it measures its disk, begins the checkpoint that this calls for, and takes a step.
    fn work(&mut self, store: &mut Store, free: FreeSpace) {
        self.now = self.now.after(Duration::from_millis(10));
        if std::mem::take(&mut self.has_placed) {
            // This disk has no bytes, so the chunk is one that the store lacks.
            store.adopt(&Chunk { number: u64::MAX, version: 1, bytes: Default::default() });
        }
        for event in self.planner.review_space(self.now, free, &self.view(store), <_>::default()) {
            let Input::ReclaimDisk { defragments } = event.into() else { continue };
            let mut next = defragments.then_some(0);
            while let Some(chunk) = next {
                next = store.defragment_step(chunk, 128);
            }
            self.store(store);
        }
        self.step();
    }

    /// Writes log entries of 1 MiB.
    fn write(&mut self, entries: u64) {
        for _ in 0..entries {
            self.queue_entry(Bytes::from_static(&[0; MIB as usize]));
            self.settle();
        }
    }

    fn queue_entry(&mut self, value: Bytes) {
        self.last += 1;
        self.marks += 1;
        let hard = HardState { term: Term(1), commit: Index(self.last), ..<_>::default() };
        let entries = vec![entry(1, self.last, value)];
        let write = Write { hard: Some(hard), entries, ..Write::default() };
        self.planner.persist(Mark(self.marks), write);
    }

    /// Works until the planner takes a write, then logs and applies a put.
    fn put(&mut self, store: &mut Store, put: &Put, free: impl Fn(&Member) -> FreeSpace) {
        self.work(store, free(self));
        while self.planner.holds_writes() {
            self.work(store, free(self));
        }
        self.queue_entry(put.value.clone());
        self.step();
        store.put(put, &|_| true).expect("a plain put");
        store.take_events();
    }

    fn view(&self, store: &Store) -> View {
        let (alarms, cluster, auth) = Default::default();
        View { kv: store.view(), index: Index(self.last), term: Term(1), alarms, cluster, auth }
    }

    /// Writes a checkpoint of a state with this many chunks of 1 MiB.
    fn checkpoint(&mut self, chunks: u64) {
        let bytes = Bytes::from_static(&[0; MIB as usize]);
        let chunk = |number| Chunk { number, version: 1, bytes: bytes.clone().into() };
        self.state.chunks = (0..chunks).map(|number| (number, chunk(number))).collect();
        self.marks += 1;
        self.planner.store_image(Mark(self.marks), self.state.image(self.last, 1));
        self.settle();
    }

    /// Queues a checkpoint of a store.
    fn store(&mut self, store: &Store) {
        let empty = Arc::unwrap_or_clone(still(NodeId(0xa1), 0xc1, Boot::default()));
        let state =
            Checkpoint { index: Index(self.last), term: Term(1), kv: store.view(), ..empty };
        self.marks += 1;
        self.planner.store(Mark(self.marks), Arc::new(state));
    }

    fn size(&self) -> u64 {
        self.files.values().sum()
    }

    /// The free space of a disk on which a view keeps the state files among these.
    fn free_beside_view(&self, capacity: u64, viewed: &BTreeMap<File, u64>) -> FreeSpace {
        let is_kept =
            |file: &File| matches!(file, File::State(_)) && !self.files.contains_key(file);
        let kept = || viewed.iter().map(|(file, len)| (*file, *len)).filter(|it| is_kept(&it.0));
        let used = self.size() + kept().map(|(_, len)| len).sum::<u64>();
        FreeSpace::shared(capacity - used).with_unlinked(kept())
    }

    fn state_size(&self) -> u64 {
        let states = self.files.iter().filter(|(file, _)| !matches!(file, File::Segment(_)));
        states.map(|(_, len)| len).sum()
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
        let view = member.view(&store);
        member.planner.review_space(
            Instant(0),
            FreeSpace::shared(free * MIB),
            &view,
            <_>::default(),
        );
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
    let (mut member, mut store) = thinned();
    let capacity = member.size() + 30 * MIB;
    for _ in 0..5_000 {
        member.work(&mut store, FreeSpace::shared(capacity - member.size()));
    }
    let size = member.size() / MIB;
    assert!(!member.planner.is_disk_full() && size < 90, "{size} MiB: {:?}", member.files);
}

#[test]
fn rewrites_never_fill_the_disk_and_wait_for_a_view_that_keeps_their_old_files() {
    let (mut member, mut store) = thinned();
    let (capacity, viewed) = (member.size() + 48 * MIB, member.files.clone());
    let none = BTreeMap::new();
    for has_view in [true, false] {
        for _ in 0..5_000 {
            let free = member.free_beside_view(capacity, if has_view { &viewed } else { &none });
            member.work(&mut store, free);
            assert!(!member.planner.is_disk_full(), "{free:?}");
        }
        assert_eq!(member.size() > 90 * MIB, has_view, "{:?}", member.files);
    }
}

/// Files of a sixteenth of a server's, for tests that write a store many times.
fn small_files() -> FileOptions {
    let (segment_bytes, state_bytes) = (MIB / 4, 2 * MIB);
    FileOptions { segment_bytes, state_bytes, checkpoints_kept: 5, ..FileOptions::default() }
}

fn sized_put(key: u64, bytes: u64) -> Put {
    let key = Bytes::copy_from_slice(&key.to_be_bytes());
    Put { key, value: vec![0; bytes as usize].into(), ..Put::default() }
}

fn compact(store: &mut Store) {
    store.compact(store.revision()).expect("it is the newest");
    while store.compact_step(1024) != Compaction::Idle {}
}

#[test]
fn a_constant_store_is_overwritten_without_end_on_one_and_a_half_times_its_size() {
    const STORE: u64 = 16 * MIB;
    let disks: [fn(&Member) -> FreeSpace; 2] = [
        |it| FreeSpace::separate(u64::MAX, STORE * 3 / 2 - it.state_size()),
        |it| FreeSpace::shared(STORE * 3 / 2 + 2 * MIB - it.size()),
    ];
    for (value, is_random, disk) in [(4096, true, 0), (8192, true, 1), (8192, false, 0)] {
        let (mut member, mut store) = (Member::with(small_files()), Store::new());
        let (keys, mut rng) = (STORE / value, Rng::new(1));
        for nth in 0..5 * keys {
            let key = if is_random && nth >= keys { rng.next_u64() } else { nth } % keys;
            member.put(&mut store, &sized_put(key, value), disks[disk]);
            assert!(!member.planner.is_disk_full(), "put {nth} of {value}: {:?}", member.files);
            if nth % (keys / 25) == 0 {
                compact(&mut store);
            }
        }
        let copies = member.stored_bytes / (5 * STORE);
        assert!(copies < 8, "each value of {value} bytes is stored {copies} times");
    }
}

#[test]
fn files_that_no_view_holds_are_rewritten_beside_those_that_one_does() {
    const KEYS: u64 = 1024;
    let (mut member, mut store) = (Member::with(small_files()), Store::new());
    let (mut viewed, mut _view, mut rng) = (BTreeMap::new(), None, Rng::new(1));
    for nth in 0..12 * KEYS {
        if nth == KEYS {
            (viewed, _view) = (member.files.clone(), Some(store.view()));
        }
        let key = if nth < KEYS { nth } else { rng.next_u64() % KEYS };
        member.put(&mut store, &sized_put(key, 8192), |it| it.free_beside_view(26 * MIB, &viewed));
        assert!(!member.planner.is_disk_full(), "put {nth}: {:?}", member.files);
        assert!(!member.planner.needs_views_released(member.now), "put {nth}");
        if nth % 40 == 0 {
            compact(&mut store);
        }
        if nth % 200 == 0 {
            member.store(&store);
        }
    }
}

#[test]
fn a_disk_is_full_only_of_live_data_and_then_comes_to_rest() {
    let (mut member, mut store) = (Member::with(small_files()), Store::new());
    let free = |it: &Member| FreeSpace::shared(24 * MIB - it.size());
    let mut rng = Rng::new(1);
    while !member.planner.is_disk_full() {
        member.put(&mut store, &sized_put(rng.next_u64() % 5000, 8192), free);
        if member.last.is_multiple_of(50) {
            compact(&mut store);
        }
    }
    let live = store.view().usage().in_use.cast_unsigned();
    assert!(live > 16 * MIB, "{live} bytes: {:?}", member.files);
    let [before, after] = [(); 2].map(|()| {
        (0..1000).for_each(|_| member.work(&mut store, free(&member)));
        member.marks
    });
    assert_eq!(before, after, "checkpoints go on");
}

#[test]
fn tiny_commits_get_a_checkpoint_when_their_pages_fill_the_disk() {
    let (mut member, mut store) = (Member::with(small_files()), Store::new());
    for nth in 0..3000 {
        member.put(&mut store, &sized_put(nth, 1), |it| FreeSpace::shared(3 * MIB - it.size()));
        assert!(!member.planner.is_disk_full(), "put {nth}: {:?}", member.files);
    }
}

#[test]
fn writes_wait_for_removed_files_and_are_refused_if_a_view_keeps_those() {
    let (mut member, mut store) = (Member::new(), Store::new());
    for (steps, holds, is_full) in [(1, true, false), (200, true, false), (300, false, true)] {
        let free = FreeSpace::shared(MIB).with_unlinked([(File::State(1), 32 * MIB)]);
        (0..steps).for_each(|_| member.work(&mut store, free));
        assert_eq!(
            (member.planner.holds_writes(), member.planner.is_disk_full()),
            (holds, is_full)
        );
    }
}

#[test]
fn views_give_way_only_if_writes_have_waited_for_their_files() {
    // A step takes 10 ms.
    for (free, kept, steps, expected) in [
        (MIB, 32 * MIB, 10, false),
        (MIB, 32 * MIB, 100, true),
        (MIB, 32 * MIB, 600, true),
        (MIB, 0, 600, false),
        (4096 * MIB, 32 * MIB, 600, false),
    ] {
        let (mut member, mut store) = (Member::new(), Store::new());
        let free = FreeSpace::shared(free).with_unlinked([(File::State(1), kept)]);
        (0..steps).for_each(|_| member.work(&mut store, free));
        assert_eq!(
            member.planner.needs_views_released(member.now),
            expected,
            "{steps} of {free:?}"
        );
    }
}

#[test]
fn older_checkpoints_without_a_limit_on_their_number_do_not_outgrow_the_newest() {
    let mut member = Member::with(FileOptions { checkpoints_kept: 0, ..small_files() });
    let mut store = Store::new();
    for _ in 0..40 {
        for key in 0..128 {
            member.put(&mut store, &sized_put(key, 8192), |_| FreeSpace::shared(u64::MAX));
        }
        compact(&mut store);
        member.store(&store);
        member.settle();
        assert!(member.state_size() < 10 * MIB, "{:?}", member.files);
    }
}

#[test]
fn a_member_that_vacates_the_disk_keeps_only_two_short_segments() {
    let mut member = Member::new();
    for nth in 1..=2 {
        member.write(60);
        member.checkpoint(nth * 60);
    }
    assert!(member.log_size() > 120, "{:?}", member.files);
    member.planner.vacate();
    while member.step() {
        member.planner.vacate();
    }
    assert_eq!(member.log_size(), 12);
}

#[test]
fn long_segments_give_way_when_other_files_take_the_room() {
    let (mut member, mut store) = (Member::new(), Store::new());
    for nth in 1..=2 {
        member.write(60);
        member.checkpoint(nth * 60);
    }
    member.store(&store);
    member.settle();
    let capacity = member.size() + 9 * MIB;
    assert!(member.log_size() >= 128, "{:?}", member.files);
    for _ in 0..200 {
        member.work(&mut store, FreeSpace::shared(capacity - member.size()));
        assert!(!member.planner.is_disk_full(), "{:?}", member.files);
    }
    assert!(member.log_size() <= 12, "{:?}", member.files);
}

#[test]
fn a_file_system_that_reports_new_files_late_keeps_its_reserve() {
    const CAPACITY: u64 = 24 * MIB;
    let (mut member, mut store) = (Member::with(small_files()), Store::new());
    while !member.planner.is_disk_full() {
        member.put(&mut store, &sized_put(member.last, 8192), |_| FreeSpace::shared(CAPACITY));
        assert!(member.size() + MIB / 2 <= CAPACITY, "{:?}", member.files);
    }
}
