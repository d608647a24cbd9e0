//! Tests of what an archive's writer checks and mends, and of what the other members know and add.

use crate::archive::{CLUSTER, INTERVAL, MONTH, MemberLog, ObjectMap, write};
use bytes::Bytes;
use keel_core::archive::{
    ArchiveEvent, ArchiveNote, ArchiveOptions, ArchivePlanner, EntryGap, Heartbeat,
};
use keel_core::types::{Index, Instant, NodeId};
use std::ops::Range;
use std::time::Duration;

fn planner(member: u64, retention: Duration) -> ArchivePlanner {
    let options = ArchiveOptions::new(CLUSTER, NodeId(member), INTERVAL, retention);
    ArchivePlanner::new(options, Instant(0))
}

fn age(planner: &ArchivePlanner, now: u64) -> Option<u64> {
    planner.restorable_age(Instant(now * 1_000_000_000)).map(|age| age.as_secs())
}

/// A cluster of one member and its archive. Times are in seconds.
struct Archived {
    log: MemberLog,
    store: ObjectMap,
    planner: ArchivePlanner,
}

impl Archived {
    fn new(retention: Duration) -> Archived {
        let (log, store) = (MemberLog::new(), ObjectMap::default());
        Archived { log, store, planner: planner(1, retention) }
    }

    /// Commits an entry every five seconds, and archives it.
    fn write(&mut self, during: Range<u64>) -> Vec<ArchiveNote> {
        let mut notes = Vec::new();
        for now in during.step_by(5) {
            write(&mut self.log, now, 1);
            notes.extend(self.store.archive(&self.log, now, &mut self.planner));
        }
        notes
    }

    fn names(&self, part: &str) -> Vec<String> {
        self.store.objects.keys().filter(|name| name.contains(part)).cloned().collect()
    }

    /// Checks that the newest checkpoint and the runs lead to the end of the log.
    fn check_restorable(&self) {
        let (line, checkpoints) = self.store.lines().pop_last().expect("there is a line");
        let newest = checkpoints.last().expect("it has a checkpoint").index;
        assert_eq!(self.store.check_entries(line, newest, &self.log), self.log.applied().0);
    }
}

#[test]
fn what_the_store_loses_is_mended_at_the_next_check() {
    // A part of a name, and whether the object is only cut short; the checkpoints that then follow.
    let run = "/log/0000000000000004";
    let cases = [
        (run, false, 0),
        (run, true, 1),
        ("/state-", false, 1),
        ("/state-", true, 1),
        ("/manifest", false, 1),
        ("/", false, 1),
    ];
    for (part, is_cut, checkpoints) in cases {
        let mut cluster = Archived::new(MONTH);
        cluster.write(5..100);
        for name in cluster.names(part) {
            match is_cut {
                true => cluster.store.objects.insert(name, Bytes::new()),
                false => cluster.store.objects.remove(&name),
            };
        }
        let notes = cluster.write(100..130);
        assert_eq!(notes.len(), checkpoints, "{part}: {notes:?}");
        assert!(!cluster.planner.take_events().is_empty(), "{part}: it is said");
        assert_eq!(age(&cluster.planner, 130), Some(5), "{part}");
        cluster.check_restorable();
    }
}

#[test]
fn many_runs_are_listed_in_pages_and_not_at_each_check() {
    let mut cluster = Archived::new(MONTH);
    cluster.write(5..10_500);
    let lost = cluster.names("/log/").swap_remove(7);
    cluster.store.objects.remove(&lost);
    cluster.store.listed = 0;
    // More than 2,000 runs: one of three checks lists all.
    cluster.write(10_500..10_680);
    let entries = EntryGap { first: Index(8), last: Index(8) };
    let events = cluster.planner.take_events();
    assert!(
        matches!(events[..], [_, ArchiveEvent::Filled { entries: it, .. }] if it == entries),
        "{events:?}"
    );
    assert!(cluster.store.listed < 4500, "once to find it, once to see it mended");

    // The next writer goes on before it has listed them.
    (cluster.planner, cluster.store.listed) = (planner(2, MONTH), 0);
    write(&mut cluster.log, 0, 1);
    while cluster.planner.archived() != Some(cluster.log.applied().0) {
        assert!(cluster.store.step(&cluster.log, (10_700, 10_700), &mut cluster.planner));
    }
    assert!(cluster.store.listed < 20, "{} names", cluster.store.listed);
}

#[test]
fn each_member_knows_the_age_although_nobody_writes() {
    let mut cluster = Archived::new(MONTH);
    let mut follower = planner(2, MONTH);
    assert_eq!(age(&follower, 0), None);
    cluster.write(5..20);
    let mut follow = |cluster: &mut Archived, now| {
        while cluster.store.step_as(&cluster.log, (now, now), &mut follower, false) {}
        age(&follower, now)
    };
    for now in 20..1000 {
        cluster.store.archive(&cluster.log, now, &mut cluster.planner);
        assert!(age(&cluster.planner, now).is_some_and(|age| age < 60), "at {now}");
        assert!(follow(&mut cluster, now).is_some_and(|age| age < 65), "at {now}");
    }
    let heartbeats = cluster.names("/heartbeat/");
    assert_eq!(heartbeats.len(), 2, "old ones go");
    let newest = heartbeats[0].rsplit('/').next().and_then(Heartbeat::parse);
    assert_eq!(newest.map(|it| it.time), Some(965_000), "the newest is listed first");
    // The writer hangs.
    assert_eq!((age(&cluster.planner, 2000), follow(&mut cluster, 2000)), (Some(1035), Some(1035)));
    cluster.store.objects.clear();
    assert_eq!(follow(&mut cluster, 2100), None);
}

#[test]
fn requests_that_are_refused_hold_up_no_run() {
    for (lists, deletes) in [(true, false), (false, true)] {
        let mut cluster = Archived::new(Duration::from_secs(100));
        cluster.write(5..20);
        (cluster.store.refuses_lists, cluster.store.refuses_deletes) = (lists, deletes);
        for now in (20..600).step_by(5) {
            cluster.write(now..now + 1);
            assert_eq!(cluster.planner.archived(), Some(cluster.log.applied().0), "at {now}");
        }
        assert_eq!(
            age(&cluster.planner, 600) > Some(500),
            lists,
            "what is not checked is not known"
        );
    }
}

#[test]
fn a_writer_deletes_its_own_earlier_line_and_not_that_of_a_twin() {
    let mut twin = Archived::new(MONTH);
    twin.write(1..20);
    let strange = twin.names("/");
    let mut cluster = Archived { store: twin.store, ..Archived::new(Duration::from_secs(200)) };
    cluster.write(25..50);
    for now in 0..300 {
        write(&mut cluster.log, now, 1);
    }
    cluster.log.drop_old_segments();
    cluster.write(50..100);
    assert_eq!(cluster.store.lines().len(), 3, "the log has not reached back");
    cluster.write(100..1000);
    assert_eq!(cluster.store.lines().len(), 2);
    assert!(strange.iter().all(|name| cluster.store.objects.contains_key(name)));
    cluster.check_restorable();
}
