//! Tests of when an archive is compressed, through upgrades and downgrades.

use crate::archive::{CLUSTER, INTERVAL, MONTH, MemberLog, ObjectMap, write};
use keel_core::archive::ArchiveFormat::{self, Compressed, Plain};
use keel_core::archive::{
    ArchiveEvent, ArchiveOptions, ArchivePlanner, COMPRESSED_RUN_HEADER, Compress,
};
use keel_core::types::{Instant, NodeId};

/// Servers read no object, so only the sizes matter.
const SHRINKS: Compress = |plain, _| Some(vec![0; plain.len() / 10]);
const BARELY_SHRINKS: Compress =
    |plain, room| Some(vec![0; plain.len() * 9 / 10]).filter(|frame| frame.len() <= room);

fn options() -> ArchiveOptions {
    ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, MONTH)
}

/// A cluster whose writer behaves like an older version until it is given a compressor.
struct Rollout {
    log: MemberLog,
    store: ObjectMap,
    writer: ArchivePlanner,
    /// In seconds.
    now: u64,
}

impl Rollout {
    fn new() -> Rollout {
        let writer = ArchivePlanner::new(options(), Instant(0));
        Rollout { log: MemberLog::new(), store: ObjectMap::default(), writer, now: 0 }
    }

    /// One whose newest log objects come after the newest heartbeat.
    fn upgraded(compress: Compress) -> Rollout {
        let mut cluster = Rollout::new();
        cluster.writer.set_compression(compress, &[Some(Compressed)]);
        assert_eq!(cluster.write_for(100), []);
        cluster
    }

    fn replace_writer(&mut self) {
        self.writer = ArchivePlanner::new(options(), Instant(0));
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
    fn assert_restorable_by_older_versions(&self) {
        assert_eq!((self.format(), self.checkpoints().pop()), (Plain, Some(1)));
        let (line, checkpoints) = self.store.lines().pop_last().expect("there is a timeline");
        let newest = checkpoints.last().expect("it has a checkpoint").index;
        assert_eq!(self.store.check_entries(line, newest, &self.log), self.log.applied().0);
    }
}

#[test]
fn compression_begins_when_the_last_member_is_upgraded() {
    let mut cluster = Rollout::new();
    for last in [None, Some(Plain)] {
        cluster.writer.set_compression(SHRINKS, &[Some(Compressed), last]);
        assert_eq!(cluster.write_for(100), []);
        cluster.assert_restorable_by_older_versions();
    }
    cluster.writer.set_compression(SHRINKS, &[Some(Compressed); 2]);
    assert_eq!(cluster.write_for(20), []);
    assert_eq!((cluster.format(), cluster.compressed_runs()), (Plain, 0), "a heartbeat is first");
    assert_eq!(cluster.write_for(100), []);
    assert!(cluster.compressed_runs() > 0);
    assert_eq!((cluster.format(), cluster.checkpoints()), (Compressed, vec![1]));
}

#[test]
fn an_older_follower_gets_a_checkpoint_that_it_reads() {
    let mut cluster = Rollout::upgraded(SHRINKS);
    let compressed = cluster.compressed_runs();
    cluster.writer.set_compression(SHRINKS, &[None, Some(Plain)]);
    assert_eq!(cluster.write_for(20), []);
    cluster.assert_restorable_by_older_versions();
    cluster.replace_writer();
    assert_eq!(cluster.write_for(100), []);
    assert_eq!((cluster.compressed_runs(), cluster.checkpoints()), (compressed, vec![2, 1]));
}

#[test]
fn an_older_writer_misses_and_deletes_nothing_at_any_time_after_an_upgrade() {
    for seconds in (0..130).step_by(5) {
        let mut cluster = Rollout::new();
        cluster.write_for(20);
        cluster.writer.set_compression(SHRINKS, &[]);
        cluster.write_for(seconds);
        let compressed = cluster.compressed_runs();
        cluster.replace_writer();
        assert_eq!(cluster.write_for(70), [], "after {seconds} s");
        assert_eq!((cluster.compressed_runs(), cluster.store.lines().len()), (compressed, 1));
        cluster.assert_restorable_by_older_versions();
    }
}

#[test]
fn the_next_writer_keeps_the_format_and_covers_what_it_cannot_check() {
    // After 25 more seconds, a heartbeat has counted all log objects.
    for (seconds, checkpoints) in [(0, vec![2, 2]), (25, vec![2])] {
        let mut cluster = Rollout::upgraded(SHRINKS);
        cluster.write_for(seconds);
        cluster.replace_writer();
        cluster.writer.set_compression(SHRINKS, &[None]);
        assert_eq!(cluster.write_for(70), []);
        assert_eq!((cluster.format(), cluster.checkpoints()), (Compressed, checkpoints));
    }
}

#[test]
fn a_truncated_compressed_object_is_noticed_by_its_writer_and_by_the_next() {
    for part in ["/state-", "/log/0000000000000004"] {
        for is_replaced in [false, true] {
            let mut cluster = Rollout::upgraded(SHRINKS);
            let found = cluster.store.objects.iter_mut().find(|(name, _)| name.contains(part));
            let (_, object) = found.expect("the object was written");
            object.truncate(object.len() - 1);
            if is_replaced {
                cluster.replace_writer();
                cluster.writer.set_compression(SHRINKS, &[]);
            }
            assert_ne!(cluster.write_for(70), [], "{part}");
            assert_eq!(cluster.write_for(70), [], "{part} is mended");
        }
    }
}

#[test]
fn the_next_writer_replaces_an_emptied_run_that_no_heartbeat_has_counted() {
    let mut cluster = Rollout::upgraded(SHRINKS);
    let newest = cluster.store.objects.iter_mut().rfind(|(name, _)| name.contains("/log/"));
    newest.expect("a run was written").1.clear();
    cluster.replace_writer();
    cluster.writer.set_compression(SHRINKS, &[]);
    let events = cluster.write_for(70);
    assert!(
        matches!(events[..], [ArchiveEvent::EntriesLost { .. }, ArchiveEvent::Filled { .. }]),
        "{events:?}"
    );
}

#[test]
fn data_that_barely_shrinks_costs_no_byte_and_no_checkpoint_more() {
    let sizes = [None, Some(BARELY_SHRINKS)].map(|compress| {
        let mut cluster = Rollout::new();
        for _ in 0..3 {
            cluster.replace_writer();
            if let Some(compress) = compress {
                cluster.writer.set_compression(compress, &[]);
            }
            assert_eq!(cluster.write_for(100), []);
        }
        Vec::from_iter(cluster.store.objects.values().map(|object| object.len()))
    });
    assert_eq!(sizes[0], sizes[1]);
}

#[test]
fn compression_does_not_lengthen_the_log_between_checkpoints() {
    let counts = [Plain, Compressed].map(|peer| {
        let options = ArchiveOptions { checkpoint_log_bytes: 1000, ..options() };
        let writer = ArchivePlanner::new(options, Instant(0));
        let mut cluster = Rollout { writer, ..Rollout::new() };
        cluster.writer.set_compression(SHRINKS, &[Some(peer)]);
        cluster.write_for(200);
        cluster.checkpoints().len()
    });
    assert_eq!(counts, [4, 4]);
}
