//! Tests of when an archive is compressed, as writers with and without a compressor take turns.

use crate::archive::{CLUSTER, INTERVAL, MONTH, MemberLog, ObjectMap, write};
use keel_core::archive::ArchiveFormat::{self, Compressed, Plain};
use keel_core::archive::{
    ArchiveEvent, ArchiveOptions, ArchivePlanner, COMPRESSED_RUN_HEADER, Compress, RunName,
    decode_run, run_before,
};
use keel_core::{Index, Instant, NodeId};

/// Servers read no object, so only the sizes matter.
const SHRINKS: Compress = |plain, _| Some(vec![0; plain.len() / 10]);
const BARELY_SHRINKS: Compress =
    |plain, room| Some(vec![0; plain.len() * 9 / 10]).filter(|frame| frame.len() <= room);

fn options() -> ArchiveOptions {
    ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, MONTH)
}

fn writer(options: ArchiveOptions, compress: Option<Compress>) -> ArchivePlanner {
    ArchivePlanner::new(ArchiveOptions { compress, ..options }, Instant(0))
}

/// A cluster whose first writer has no compressor.
struct Rollout {
    log: MemberLog,
    store: ObjectMap,
    writer: ArchivePlanner,
    /// In seconds.
    now: u64,
}

impl Rollout {
    fn new() -> Rollout {
        let writer = writer(options(), None);
        Rollout { log: MemberLog::new(), store: ObjectMap::default(), writer, now: 0 }
    }

    /// One whose newest log objects come after the newest heartbeat.
    fn compressed() -> Rollout {
        let mut cluster = Rollout::new();
        cluster.hand_over(Some(SHRINKS));
        assert_eq!(cluster.write_for(100), []);
        cluster
    }

    fn hand_over(&mut self, compress: Option<Compress>) {
        self.writer = writer(options(), compress);
    }

    /// The runs that begin at an entry, and the names of their objects. An original comes before its duplicates.
    fn runs_at(&self, first: u64) -> Vec<(RunName, String)> {
        let parse =
            |name: &String| Some((RunName::parse(name.split_once("/log/")?.1)?, name.clone()));
        let runs = self.store.objects.keys().filter_map(parse);
        let mut runs = Vec::from_iter(runs.filter(|(run, _)| run.first == Index(first)));
        runs.sort_unstable();
        runs
    }

    /// Commits and archives an entry every five seconds. Returns the losses and repairs.
    fn write_for(&mut self, seconds: u64) -> Vec<ArchiveEvent> {
        for _ in 0..seconds / 5 {
            self.now += 5;
            write(&mut self.log, self.now, 1);
            self.store.archive(&self.log, self.now, &mut self.writer);
        }
        self.writer.take_events()
    }

    fn compressed_runs(&self) -> usize {
        self.store.objects.values().filter(|it| it.starts_with(COMPRESSED_RUN_HEADER)).count()
    }

    /// The version of each checkpoint's manifest, oldest first.
    fn checkpoints(&self) -> Vec<u8> {
        let manifests = self.store.objects.iter().filter(|(name, _)| name.ends_with("/manifest"));
        manifests.map(|(_, bytes)| bytes[8]).collect()
    }

    fn format(&self) -> ArchiveFormat {
        self.writer.heartbeat().expect("the timeline has a heartbeat").1.format()
    }

    #[track_caller]
    fn assert_mended_from_the_log(&mut self) {
        let events = self.write_for(130);
        assert!(
            matches!(events[..], [ArchiveEvent::EntriesLost { .. }, ArchiveEvent::Filled { .. }]),
            "{events:?}"
        );
        assert_eq!(self.checkpoints(), [2]);
    }

    #[track_caller]
    fn assert_restorable_without_decompression(&self) {
        assert_eq!((self.format(), self.checkpoints().pop()), (Plain, Some(1)));
        let (line, checkpoints) = self.store.lines().pop_last().expect("there is a timeline");
        let newest = checkpoints.last().expect("it has a checkpoint").index;
        assert_eq!(self.store.check_entries(line, newest, &self.log), self.log.applied().0);
    }
}

#[test]
fn compression_begins_with_the_first_heartbeat_of_a_writer_that_compresses() {
    let mut cluster = Rollout::new();
    assert_eq!(cluster.write_for(100), []);
    cluster.assert_restorable_without_decompression();
    cluster.hand_over(Some(SHRINKS));
    for _ in 0..20 {
        assert_eq!(cluster.write_for(5), []);
        assert!(cluster.format() == Compressed || cluster.compressed_runs() == 0);
    }
    assert!(cluster.compressed_runs() > 0);
    assert_eq!((cluster.format(), cluster.checkpoints()), (Compressed, vec![1]));
}

#[test]
fn a_writer_that_does_not_compress_takes_a_checkpoint_of_its_own() {
    let mut cluster = Rollout::compressed();
    let compressed = cluster.compressed_runs();
    cluster.hand_over(None);
    assert_eq!(cluster.write_for(100), []);
    cluster.assert_restorable_without_decompression();
    assert_eq!((cluster.compressed_runs(), cluster.checkpoints()), (compressed, vec![2, 1]));
}

#[test]
fn a_writer_that_does_not_compress_misses_and_deletes_nothing_whenever_it_takes_over() {
    for seconds in (0..130).step_by(5) {
        let mut cluster = Rollout::new();
        cluster.write_for(20);
        cluster.hand_over(Some(SHRINKS));
        cluster.write_for(seconds);
        let compressed = cluster.compressed_runs();
        cluster.hand_over(None);
        assert_eq!(cluster.write_for(70), [], "after {seconds} s");
        assert_eq!((cluster.compressed_runs(), cluster.store.lines().len()), (compressed, 1));
        cluster.assert_restorable_without_decompression();
    }
}

#[test]
fn the_next_writer_covers_what_it_cannot_check() {
    // After 25 more seconds, a heartbeat has counted all log objects.
    for (seconds, copies) in [(0, 2), (25, 1)] {
        let mut cluster = Rollout::compressed();
        cluster.write_for(seconds);
        cluster.hand_over(Some(SHRINKS));
        assert_eq!(cluster.write_for(70), []);
        assert_eq!((cluster.format(), cluster.checkpoints()), (Compressed, vec![2]));
        assert_eq!([13, 14, 20].map(|first| cluster.runs_at(first).len()), [1, copies, copies]);
        assert_eq!(cluster.compressed_runs(), (1..50).map(|it| cluster.runs_at(it).len()).sum());
    }
}

#[test]
fn the_next_writer_makes_up_for_a_truncated_run_that_no_heartbeat_has_counted() {
    for overhead in [0, 50] {
        let mut cluster = Rollout::new();
        cluster.store.overhead = overhead;
        cluster.hand_over(Some(SHRINKS));
        cluster.write_for(100);
        let (original, name) = cluster.runs_at(20).remove(0);
        cluster.store.objects.entry(name).and_modify(|it| it.truncate(it.len() - 1));
        // What this writer stores can be decoded.
        cluster.hand_over(Some(BARELY_SHRINKS));
        assert_eq!((cluster.write_for(5), cluster.checkpoints()), (vec![], vec![2]));
        let (duplicate, name) = cluster.runs_at(20).remove(1);
        let object = &cluster.store.objects[&name];
        let entries = decode_run(CLUSTER, &duplicate, &object.slice(..object.len() - overhead));
        let entries = entries.expect("the duplicate is whole");
        assert_eq!((entries[0].time, duplicate.mark), (original.latest, original.mark));
        assert_eq!(run_before(&[original, duplicate], original.latest), Some(&original));
    }
}

#[test]
fn handovers_at_any_step_cost_no_checkpoint() {
    let mut cluster = Rollout::compressed();
    for steps in 0..60 {
        cluster.hand_over(Some(SHRINKS));
        cluster.now += 1;
        write(&mut cluster.log, cluster.now, (steps % 10 == 0).into());
        for _ in 0..steps {
            cluster.store.step(&cluster.log, (cluster.now, cluster.now), &mut cluster.writer);
        }
        assert_eq!(cluster.writer.take_events(), [], "after {steps} steps");
    }
    assert_eq!(cluster.writer.heartbeat().map(|it| it.1.last), Some(cluster.log.applied().0));
    assert_eq!(cluster.checkpoints(), [2]);
}

#[test]
fn the_original_of_a_lost_or_cut_duplicate_stays_and_gets_another() {
    for (handovers, is_cut) in [(1, false), (2, false), (1, true)] {
        let mut cluster = Rollout::compressed();
        for _ in 0..handovers {
            cluster.hand_over(Some(SHRINKS));
            assert_eq!(cluster.write_for(10), []);
        }
        let [original, duplicate] = [0, 1].map(|nth| cluster.runs_at(20).remove(nth).1);
        let before = cluster.store.objects.clone();
        cluster.store.objects.remove(&duplicate);
        cluster
            .store
            .objects
            .extend(is_cut.then(|| (duplicate.clone(), before[&duplicate].slice(..1))));
        cluster.write_for(200);
        for name in [original, duplicate] {
            assert_eq!(
                cluster.store.objects.get(&name),
                before.get(&name),
                "{name}, cut: {is_cut}"
            );
        }
        assert_eq!(cluster.checkpoints(), [2]);
    }
}

#[test]
fn a_compressed_run_between_two_lost_ones_stays_intact() {
    // Each run is full, so the entries are divided in the same way again.
    let writer = writer(ArchiveOptions { run_bytes: 1, ..options() }, Some(SHRINKS));
    let mut cluster = Rollout { writer, ..Rollout::new() };
    cluster.write_for(100);
    for first in [4, 6] {
        let (_, name) = cluster.runs_at(first).remove(0);
        cluster.store.objects.remove(&name);
    }
    cluster.assert_mended_from_the_log();
    assert_eq!(cluster.runs_at(5).len(), 1);
}

#[test]
fn a_truncated_compressed_object_is_noticed_by_its_writer_and_by_the_next() {
    for part in ["/state-", "/log/0000000000000004"] {
        for is_replaced in [false, true] {
            let mut cluster = Rollout::compressed();
            let found = cluster.store.objects.iter_mut().find(|(name, _)| name.contains(part));
            let (_, object) = found.expect("the object was written");
            object.truncate(object.len() - 1);
            if is_replaced {
                cluster.hand_over(Some(SHRINKS));
            }
            assert_ne!(cluster.write_for(70), [], "{part}");
            assert_eq!(cluster.write_for(70), [], "{part} is mended");
        }
    }
}

#[test]
fn the_next_writer_replaces_an_emptied_run_that_no_heartbeat_has_counted() {
    let mut cluster = Rollout::compressed();
    let newest = cluster.store.objects.iter_mut().rfind(|(name, _)| name.contains("/log/"));
    newest.expect("a run was written").1.clear();
    cluster.hand_over(Some(SHRINKS));
    cluster.assert_mended_from_the_log();
}

#[test]
fn data_that_barely_shrinks_costs_no_byte_and_no_checkpoint_more() {
    let sizes = [None, Some(BARELY_SHRINKS)].map(|compress| {
        let mut cluster = Rollout::new();
        for _ in 0..3 {
            cluster.hand_over(compress);
            assert_eq!(cluster.write_for(100), []);
        }
        Vec::from_iter(cluster.store.objects.values().map(|object| object.len()))
    });
    assert_eq!(sizes[0], sizes[1]);
}

#[test]
fn compression_does_not_lengthen_the_log_between_checkpoints() {
    let counts = [None, Some(SHRINKS)].map(|compress| {
        let options = ArchiveOptions { checkpoint_log_bytes: 1000, ..options() };
        let mut cluster = Rollout { writer: writer(options, compress), ..Rollout::new() };
        cluster.write_for(200);
        cluster.checkpoints().len()
    });
    assert_eq!(counts, [4, 4]);
}

#[test]
fn a_handover_does_not_move_the_next_checkpoint() {
    let times = [false, true].map(|is_replaced| {
        let options = ArchiveOptions { checkpoint_log_bytes: 4000, ..options() };
        let mut cluster = Rollout::new();
        while cluster.checkpoints().len() < 2 {
            if cluster.now == 0 || is_replaced && cluster.now == 100 {
                cluster.writer = writer(options.clone(), Some(SHRINKS));
            }
            cluster.write_for(5);
        }
        cluster.now
    });
    assert!(times[0] > 100 && times[0].abs_diff(times[1]) <= 5, "{times:?}");
}
