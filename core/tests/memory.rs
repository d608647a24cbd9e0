//! The peak of the heap, measured at two sizes. It may grow with the index, and not with the data.

use allocation_counter::{measure, opt_out};
use bytes::Bytes;
use keel_core::basics::Rng;
use keel_core::command::{Delete, Put};
use keel_core::node::{idle_config, still, still_for_check};
use keel_core::raft::{Body, Configuration, Message};
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::storage::state::StateEncoder;
use keel_core::store::lease::{LeaseRecord, Lessor};
use keel_core::store::mvcc::{Chunk, ChunkRun, Compaction, Import, RestoredStore, Store};
use keel_core::{
    Boot, Checkpoint, Command, Entry, HardState, Index, Input, Instant, Keys, LeaseId, Mark, Node,
    NodeId, Output, Payload, Planner, Proposal, RawEntry, Resources, Restored, SpillBatch, Term,
    Ticket, Write,
};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const BUDGET: usize = 512 * 1024;
const KEY_BYTES: usize = 128;
const SIZES: [u64; 2] = [3_000, 9_000];

/// What a key takes in the index, with its share of the table of chunks.
const INDEX_BYTES: u64 = 28;
/// The latter alone.
const CHUNK_TABLE_BYTES: u64 = 4;
/// A tombstone that borrows its key.
const TOMBSTONE_BYTES: u64 = 24;

const ME: NodeId = NodeId(1);
const LEADER: NodeId = NodeId(2);
const LEASE: LeaseId = LeaseId(7);

/// Fails if each further item adds more than so many bytes to a measurement.
#[track_caller]
fn assert_growth(bytes_max: u64, measured: impl Fn(u64) -> u64) {
    let [small, large] = SIZES.map(measured);
    let growth = large.saturating_sub(small) / (SIZES[1] - SIZES[0]);
    println!("{small} and {large} bytes: {growth} for each item");
    assert!(growth <= bytes_max, "{growth} bytes for each item");
}

fn peak(work: impl FnOnce()) -> u64 {
    measure(work).bytes_max
}

/// Stands for a mapped file: its memory is not counted.
fn mapped<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Bytes {
    let (pieces, mut file): (Vec<_>, _) = (pieces.into_iter().collect(), Bytes::new());
    opt_out(|| file = Bytes::from_static(pieces.concat().leak()));
    file
}

/// Copies of chunks in one such file.
fn in_file(chunks: impl Iterator<Item = Chunk>) -> Vec<Chunk> {
    let (mut file, mut places) = (Vec::new(), Vec::new());
    opt_out(|| {
        for Chunk { number, version, bytes } in chunks {
            places.push((number, version, file.len()..file.len() + bytes.len()));
            file.extend_from_slice(&bytes);
        }
    });
    let run = ChunkRun::new(Bytes::from_static(file.leak()));
    let copy = |(number, version, place): &(_, _, Range<usize>)| Chunk {
        number: *number,
        version: *version,
        bytes: run.chunk(place.clone()),
    };
    places.leak().iter().map(copy).collect()
}

/// A store of random keys, the worst case for a start. So many eighths of them have a second version.
fn files(keys: u64, lease: LeaseId, eighths: u64) -> RestoredStore {
    let mut store = Store::new();
    for nth in (0..keys).chain((0..keys).filter(|nth| nth % 8 < eighths)) {
        let key = Rng::new(nth).next_u64().to_be_bytes().repeat(KEY_BYTES / 8).into();
        store.put(&Put { key, lease, ..Put::default() }, &|_| true).expect("a plain put");
    }
    let view = store.view();
    RestoredStore {
        chunks: in_file(view.chunks()).into_iter().map(|it| (it.number, it.bytes)).collect(),
        tail: view.tail(),
        dead: view.dead(),
        revision: view.revision(),
        compacted: view.compacted(),
    }
}

/// A follower's state, with a committed command in its log.
fn boot(files: RestoredStore, logged: Option<Command>) -> Boot {
    let checkpoint = Restored {
        index: Index(1),
        term: Term(1),
        store: Store::restore(files).expect("they are intact"),
        leases: vec![LeaseRecord { lease: LEASE, ttl: 60, remaining: 0 }],
        alarms: Vec::new(),
        cluster: Default::default(),
        auth: Default::default(),
        config: Configuration { voters: [ME, LEADER].into(), ..Configuration::default() },
    };
    let entries = Vec::from_iter(logged.map(|it| entry(Index(2), Term(1), Bytes::new(), it)));
    let hard = HardState { term: Term(2), vote: LEADER, commit: Index(1 + entries.len() as u64) };
    Boot { hard, checkpoint: Some(checkpoint), entries, unwritten: None }
}

fn entry(index: Index, term: Term, bytes: Bytes, command: Command) -> Entry {
    let proposal =
        Proposal { bytes, ticket: Ticket(index.0), command: Arc::new(command), by: None };
    Entry { term, index, payload: Payload::Command(proposal) }
}

/// An entry whose bytes are the key that it puts.
fn put_entry(index: Index, key: Bytes) -> Entry {
    entry(index, Term(1), key.clone(), Command::Put(Put { key, ..Put::default() }))
}

fn delete_all() -> Command {
    Command::Delete(Delete { keys: Keys::All, prev_kv: true })
}

/// A follower whose spills end only when it has nothing else to do.
struct Follower {
    node: Node,
    spill: Option<Box<SpillBatch>>,
    has_disk_space: bool,
    stored_chunks: u64,
}

impl Follower {
    fn start(boot: Boot) -> Follower {
        let resources = Resources::new(BUDGET, false);
        let node = Node::with_resources(idle_config(ME, 0), boot, 1, Instant(0), resources);
        let stored_chunks = node.view().kv.chunks_end();
        Follower { node, spill: None, has_disk_space: true, stored_chunks }
    }

    fn step(&mut self, input: Input) {
        self.node.step(Instant(0), input);
        while let Some(output) = self.node.poll() {
            match output {
                Output::Persist { mark, .. } => {
                    self.node.step(Instant(0), Input::Persisted { mark })
                }
                Output::Spill(batch) => assert!(self.spill.replace(batch).is_none()),
                Output::Store { mark, checkpoint } if self.has_disk_space => {
                    let new = checkpoint.kv.chunks_from(self.stored_chunks);
                    let chunks = in_file(new);
                    self.stored_chunks = checkpoint.kv.chunks_end();
                    self.node.step(Instant(0), Input::Stored { mark, chunks });
                }
                _ => {}
            }
        }
    }

    fn settle(&mut self) {
        loop {
            while self.node.deadline() == Some(Instant(0)) {
                self.step(Input::Tick);
            }
            let Some(batch) = self.spill.take() else { return };
            let file = mapped(batch.pieces());
            let copy = batch.moved_to(file, |raw: RawEntry| Some(put_entry(raw.index, raw.bytes)));
            let copy = if self.has_disk_space { copy } else { SpillBatch::default() };
            self.step(Input::Spilled(Box::new(copy)));
        }
    }

    /// Sends an entry, and once more if it was ignored.
    fn append(&mut self, entry: Entry, commit: Index) {
        let (prev_term, prev) = self.node.last_entry();
        for _ in 0..2 {
            let body = Body::Append { prev, prev_term, entries: vec![entry.clone()], commit };
            self.step(Input::Peer { from: LEADER, message: Message { term: Term(2), body } });
            if self.node.last_entry().1 == entry.index {
                return;
            }
            self.settle();
        }
        panic!("{:?} is never taken", entry.index);
    }

    fn apply(&mut self, command: Command) {
        let index = self.node.last_entry().1.next();
        self.append(entry(index, Term(2), Bytes::new(), command), index);
        self.settle();
        assert_eq!(self.node.status().applied, index);
    }

    fn compact(&mut self) {
        self.apply(Command::Compact { revision: self.node.view().kv.revision(), physical: false });
    }

    fn take_uncommitted(&mut self, entries: u64, bytes: usize) {
        for index in 2..2 + entries {
            let key = index.to_be_bytes().repeat(bytes / 8).into();
            self.append(put_entry(Index(index), key), Index(1));
        }
    }

    fn keys(&self) -> u64 {
        self.node.view().kv.usage().keys
    }
}

#[test]
fn a_start_takes_at_most_a_second_index() {
    for lease in [LeaseId::NONE, LEASE] {
        assert_growth(INDEX_BYTES, |keys| {
            let (files, mut started) = (files(keys, lease, 1), None);
            let heap = measure(|| started = Some(Follower::start(boot(files, None))));
            assert_eq!(started.map(|it| it.keys()), Some(keys));
            heap.bytes_max - heap.bytes_current.cast_unsigned()
        });
    }
}

/// What a member keeps for a store in which one version of each chunk has stayed. `fill` writes the next chunk.
fn aged(chunks: u64, fill: impl Fn(&mut Store, u64)) -> u64 {
    let mut kept = None;
    let heap = measure(|| {
        let (mut store, mut planner) = (Store::new(), Planner::create(Default::default()));
        for nth in 0..chunks {
            fill(&mut store, nth);
            store.take_events();
            if nth % 16 == 15 {
                store.compact(store.revision()).expect("it is a new revision");
                while store.compact_step(usize::MAX) != Compaction::Idle {}
            }
        }
        let empty = still(ME, 0, boot(files(0, LeaseId::NONE, 0), None));
        let hard = Some(HardState { term: Term(1), ..HardState::default() });
        planner.persist(Mark(1), Write { hard, ..Write::default() });
        planner.store(Mark(1), Arc::new(Checkpoint { kv: store.view(), ..(*empty).clone() }));
        let mut is_stored = false;
        while let Some(plan) = planner.poll(Lane::Log).or_else(|| planner.poll(Lane::Bulk)) {
            is_stored |= planner.done(plan.id).stored.is_some();
        }
        assert!(is_stored);
        for chunk in in_file(store.view().chunks()) {
            store.adopt(&chunk);
        }
        assert!(store.usage().keys >= chunks);
        kept = Some((store, planner));
    });
    heap.bytes_current.cast_unsigned()
}

#[test]
fn a_key_that_stays_among_others_that_change_or_go_takes_little() {
    /// Its place in the index, and its chunk's in the tables of the store and the planner.
    const LONE_KEY_BYTES: u64 = 150;
    fn put(store: &mut Store, key: String) {
        store.put(&Put { key: key.into(), ..Put::default() }, &|_| true).expect("a plain put");
    }
    let among_overwritten = |store: &mut Store, nth| {
        put(store, format!("/cold/{nth:06}"));
        (0..63).for_each(|_| put(store, "/hot".into()));
    };
    let in_a_queue = |store: &mut Store, nth| {
        (0..64).for_each(|job| put(store, format!("/jobs/{nth:06}/{job:02}")));
        let [from, to] = ["01", "99"].map(|job| format!("/jobs/{nth:06}/{job}").into());
        store.delete(&Delete { keys: Keys::Span { from, to }, prev_kv: false });
    };
    assert_growth(LONE_KEY_BYTES, |keys| aged(keys, among_overwritten));
    assert_growth(LONE_KEY_BYTES, |keys| aged(keys, in_a_queue));
}

#[test]
fn a_lease_with_a_key_takes_little_also_on_the_leader() {
    const LEASE_BYTES: u64 = 130;
    assert_growth(LEASE_BYTES + KEY_BYTES as u64, |leases| {
        let mut lessor = Lessor::new(1, false);
        lessor.promote(Instant(0), Duration::ZERO);
        let heap = measure(|| {
            for id in (1..=leases.cast_signed()).map(LeaseId) {
                lessor.grant(Instant(0), id, 60).expect("it is new");
                lessor.attach(id, &[0; KEY_BYTES]);
            }
        });
        heap.bytes_current.cast_unsigned()
    });
}

#[test]
fn a_deletion_or_a_revocation_and_its_compaction_copy_no_keys() {
    for (lease, command) in
        [(LeaseId::NONE, delete_all()), (LEASE, Command::Revoke { lease: LEASE })]
    {
        // A revocation frees more of the lease's keys than that.
        let bytes_max =
            if lease == LEASE { CHUNK_TABLE_BYTES } else { INDEX_BYTES + TOMBSTONE_BYTES };
        assert_growth(bytes_max, |keys| {
            let mut follower = Follower::start(boot(files(keys, lease, 0), None));
            peak(|| {
                follower.apply(command.clone());
                follower.apply(Command::Put(Put { key: "k".into(), ..Put::default() }));
                follower.compact();
                assert_eq!(follower.node.view().kv.usage().records, 1);
            })
        });
    }
}

#[test]
fn a_deletion_takes_no_more_when_a_start_replays_it() {
    assert_growth(INDEX_BYTES + TOMBSTONE_BYTES, |keys| {
        let boot = boot(files(keys, LeaseId::NONE, 0), Some(delete_all()));
        peak(|| {
            let mut follower = Follower::start(boot);
            follower.settle();
            assert_eq!(follower.keys(), 0);
        })
    });
}

#[test]
fn a_deletion_without_disk_space_copies_no_keys_and_holds_up_no_compaction() {
    assert_growth(INDEX_BYTES + TOMBSTONE_BYTES, |keys| {
        let boot = boot(files(keys, LeaseId::NONE, 0), Some(delete_all()));
        peak(|| {
            let mut follower = Follower { has_disk_space: false, ..Follower::start(boot) };
            follower.settle();
            follower.step(Input::DiskFull);
            follower.compact();
            assert_eq!((follower.keys(), follower.node.view().kv.usage().records), (0, keys));
        })
    });
}

#[test]
fn small_deletions_on_a_full_disk_copy_no_keys() {
    assert_growth(INDEX_BYTES + TOMBSTONE_BYTES, |keys| {
        let boot = boot(files(keys, LeaseId::NONE, 0), None);
        let mut follower = Follower { has_disk_space: false, ..Follower::start(boot) };
        follower.step(Input::DiskFull);
        peak(|| {
            for first in (0..=u8::MAX).rev() {
                let keys = Keys::From(vec![first].into());
                follower.apply(Command::Delete(Delete { keys, prev_kv: false }));
            }
            assert_eq!(follower.keys(), 0);
        })
    });
}

#[test]
fn entries_are_applied_after_the_budget_has_shrunk_below_the_changes() {
    let mut follower = Follower::start(boot(files(300, LeaseId::NONE, 0), None));
    follower.apply(delete_all());
    follower.step(Input::MemoryBudget { bytes: BUDGET / 32 });
    follower.apply(Command::Put(Put { key: "k".into(), ..Put::default() }));
    assert_eq!(follower.keys(), 1);
}

#[test]
fn a_follower_takes_no_entries_while_its_disk_space_is_freed() {
    let mut follower = Follower::start(boot(files(0, LeaseId::NONE, 0), None));
    let mut planner = Planner::create(Default::default());
    for (free, takes) in [(0, false), (u64::MAX, true)] {
        let free = FreeSpace::shared(free).with_unlinked([(File::State(1), 1 << 30)]);
        let view = follower.node.view();
        for event in planner.review_space(Instant(0), free, &view, Default::default()) {
            follower.step(event.into());
        }
        assert_eq!(follower.node.proposal_allowance() > 0, takes);
        let entries = vec![put_entry(Index(2), "k".into())];
        let body = Body::Append { prev: Index(1), prev_term: Term(1), entries, commit: Index(1) };
        follower.step(Input::Peer { from: LEADER, message: Message { term: Term(2), body } });
        assert_eq!(follower.node.last_entry().1 == Index(2), takes);
    }
}

#[test]
fn a_tool_that_replays_a_deletion_copies_no_keys() {
    assert_growth(INDEX_BYTES + TOMBSTONE_BYTES, |keys| {
        let boot = boot(files(keys, LeaseId::NONE, 0), Some(delete_all()));
        peak(|| assert_eq!(still(ME, 0, boot).kv.usage().keys, 0))
    });
}

#[test]
fn an_import_takes_no_more_than_a_start() {
    assert_growth(2 * INDEX_BYTES, |keys| {
        let view = Store::restore(files(keys, LeaseId::NONE, 8)).expect("they are intact").view();
        peak(|| {
            let mut import = Import::indexed_at_end();
            for stored in view.records() {
                import.push(stored.revision, false, &stored.record).expect("they are in order");
                for chunk in import.take_sealed() {
                    import.adopt(&Chunk { bytes: mapped([&*chunk.bytes]).into(), ..chunk });
                }
            }
            assert_eq!(import.finish(1, -1).usage(), view.usage());
        })
    });
}

#[test]
fn a_check_at_the_start_stops_before_a_huge_deletion() {
    for (keys, left) in [(1_000, 0), (64_000, 64_000)] {
        let boot = boot(files(keys, LeaseId::NONE, 0), Some(delete_all()));
        assert_eq!(still_for_check(ME, 0, boot).kv.usage().keys, left);
    }
}

#[test]
fn a_check_at_the_start_does_not_copy_many_leased_keys() {
    let put = Command::Put(Put { key: "k".into(), ..Put::default() });
    let boot = boot(files(85_000, LEASE, 0), Some(put));
    let bytes = peak(|| drop(still_for_check(ME, 0, boot.clone())));
    assert!(bytes < BUDGET as u64, "{bytes} bytes");
}

#[test]
fn a_compaction_and_a_defragmentation_copy_no_records() {
    // The first leaves chunks that are less than half dead to the second.
    for eighths in [1, 5] {
        assert_growth(CHUNK_TABLE_BYTES, |keys| {
            let mut follower = Follower::start(boot(files(keys, LeaseId::NONE, eighths), None));
            peak(|| {
                follower.compact();
                follower.step(Input::Defragment { ticket: Ticket(0) });
                follower.settle();
                let usage = follower.node.view().kv.usage();
                assert!(usage.records == keys && usage.total < usage.in_use + 1024, "{usage:?}");
            })
        });
    }
}

#[test]
fn a_hash_and_a_snapshot_copy_no_records() {
    assert_growth(CHUNK_TABLE_BYTES, |keys| {
        let mut follower = Follower::start(boot(files(keys, LeaseId::NONE, 1), None));
        follower.compact();
        peak(|| {
            let state = follower.node.checkpoint();
            state.kv.hash(0).expect("it is intact");
            assert!(StateEncoder::new(&state).count() > 0);
        })
    });
}

#[test]
fn of_an_older_terms_uncommitted_entries_only_the_headers_stay_in_the_heap() {
    const ENTRY_BYTES: usize = 4096;
    assert_growth(ENTRY_BYTES as u64 / 8, |entries| {
        let mut follower = Follower::start(boot(files(0, LeaseId::NONE, 0), None));
        peak(|| follower.take_uncommitted(entries, ENTRY_BYTES))
    });
}

#[test]
fn the_state_is_the_same_whether_spills_succeed_or_not() {
    let [spilled, held] = [true, false].map(|has_disk_space| {
        let boot = boot(files(0, LeaseId::NONE, 0), None);
        let mut follower = Follower { has_disk_space, ..Follower::start(boot) };
        follower.take_uncommitted(2_000, KEY_BYTES);
        follower.apply(delete_all());
        follower.node.view().kv.records().collect::<Vec<_>>()
    });
    assert!(spilled.len() == 4_000 && spilled == held);
}
