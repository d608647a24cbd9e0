//! Tests of what an archive's writer checks and mends, and of what the other members know and add.

use crate::archive::{CLUSTER, INTERVAL, MONTH, MemberLog, ObjectMap, commit, write};
use crate::disk::Dice;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveEvent, ArchiveNote, ArchiveOptions, ArchivePlanner, ArchiveSweep, ArchiveTask, EntryGap,
    Heartbeat, TaskResult,
};
use keel_core::{Index, Instant, NodeId};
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

    /// The same with objects that are larger than what is sent.
    fn encrypted(retention: Duration) -> Archived {
        let mut cluster = Archived::new(retention);
        cluster.store.overhead = 200;
        cluster
    }

    /// Deletes the objects with a part of a name, or cuts their last byte off.
    fn damage(&mut self, part: &str, is_cut: bool) {
        for name in self.names(part) {
            let mut bytes = self.store.objects.remove(&name).expect("it was listed");
            bytes.truncate(bytes.len().saturating_sub(1));
            self.store.objects.extend(is_cut.then_some((name, bytes)));
        }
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
        (run, true, 0),
        // No check has seen this one yet.
        ("/log/0000000000000012", true, 0),
        ("/state-", false, 1),
        ("/state-", true, 1),
        ("/manifest", false, 1),
        ("/manifest", true, 1),
        ("/", false, 1),
    ];
    for (part, is_cut, checkpoints) in cases {
        let mut cluster = Archived::encrypted(MONTH);
        cluster.write(5..100);
        cluster.damage(part, is_cut);
        let notes = cluster.write(100..130);
        assert_eq!(notes.len(), checkpoints, "{part}: {notes:?}");
        assert!(!cluster.planner.take_events().is_empty(), "{part}: it is said");
        assert_eq!(age(&cluster.planner, 130), Some(5), "{part}");
        cluster.check_restorable();
    }
}

#[test]
fn a_run_that_is_cut_short_and_cannot_be_deleted_is_bridged_by_a_checkpoint() {
    let mut cluster = Archived::encrypted(MONTH);
    cluster.write(5..100);
    cluster.store.refuses_deletes = true;
    cluster.damage("/log/0000000000000004", true);
    let notes = cluster.write(100..130);
    assert!(matches!(notes[..], [ArchiveNote::CheckpointArchived { .. }]), "{notes:?}");
    cluster.check_restorable();
}

#[test]
fn the_next_writer_sees_what_was_cut_short_before_its_turn() {
    // The run that is cut, and the bytes of encryption; whether a checkpoint follows. The heartbeat has
    // counted the first run, and the log tells the size of the second.
    for (run, overhead, checkpoints) in
        [("none", 200, 0), ("0000000000000004", 200, 1), ("0000000000000012", 0, 0)]
    {
        let mut cluster = Archived::new(MONTH);
        cluster.store.overhead = overhead;
        cluster.write(5..100);
        cluster.damage(&format!("/log/{run}"), true);
        cluster.planner = planner(2, MONTH);
        let notes = cluster.write(100..105);
        assert_eq!(notes.len(), 1 + checkpoints, "{run}: {notes:?}");
        assert_eq!(cluster.planner.take_events().is_empty(), run == "none", "{run}");
        assert_eq!(age(&cluster.planner, 100), Some(0), "{run}");
        cluster.check_restorable();
    }
}

/// A cluster with three entries, and a copy of its log.
fn copied() -> (Archived, MemberLog) {
    let (mut cluster, mut copy) = (Archived::new(MONTH), MemberLog::new());
    cluster.write(5..20);
    (5..20).step_by(5).for_each(|now| write(&mut copy, now, 1));
    (cluster, copy)
}

#[test]
fn a_writer_leaves_the_line_that_a_copy_of_its_cluster_has_continued() {
    let (election, command) = (Bytes::new, || Bytes::from("of the copy"));
    // What the copy commits, how many entries the cluster does, and whether its member then starts again.
    let cases = [
        (vec![election(), command()], 5, false),
        (vec![election(), command()], 5, true),
        (vec![election()], 1, false),
        (vec![election()], 1, true),
        (vec![election()], 0, false),
        (vec![election()], 0, true),
        (vec![election(), command(), command()], 0, false),
    ];
    for (case, (entries, own, restarts)) in cases.into_iter().enumerate() {
        let (mut cluster, mut copy) = copied();
        commit(&mut copy, &entries);
        let notes = cluster.store.archive(&copy, 20, &mut planner(1, MONTH));
        assert!(matches!(notes[..], [ArchiveNote::Continued { .. }]), "it cannot know: {notes:?}");
        write(&mut cluster.log, 1000, own);
        if restarts {
            cluster.planner = planner(1, MONTH);
        }
        for now in (25..70).step_by(5) {
            cluster.store.archive(&cluster.log, now, &mut cluster.planner);
        }
        let lines: Vec<_> = cluster.store.lines().into_keys().collect();
        assert_eq!(lines.len(), 2, "case {case}");
        assert_eq!(cluster.planner.heartbeat().map(|it| it.0), Some(lines[1]), "case {case}");
        assert_eq!(cluster.names("/follows/"), [""; 0], "case {case}: the line is the copy's now");
        cluster.check_restorable();
    }
}

#[test]
fn a_fork_is_marked_where_no_runs_overlap_and_the_copy_leaves_the_line_too() {
    let ((mut cluster, mut copy), mut other) = (copied(), planner(1, MONTH));
    write(&mut copy, 2000, 2);
    for now in (20..200).step_by(5) {
        for (log, planner, seed) in
            [(&mut copy, &mut other, 3000), (&mut cluster.log, &mut cluster.planner, 4000)]
        {
            while cluster.store.step(log, (now, now), planner) {
                write(log, seed + now, planner.confirms_through_log().into());
            }
        }
    }
    let lines: Vec<_> = cluster.store.lines().into_keys().collect();
    assert_eq!(cluster.names("fork"), [format!("{}0-fork-4", lines[0].heartbeat_folder(CLUSTER))]);
    let own = [&cluster.planner, &other].map(|it| it.heartbeat().expect("it has gone on").0);
    assert_eq!(own, lines[1..]);
}

/// Lets a member without a leader do what it can.
fn survive(cluster: &mut Archived, survivor: &mut ArchivePlanner, during: Range<u64>) {
    for now in during {
        survivor.set_leaderless(Instant(now * 1_000_000_000), true);
        while cluster.store.step_as(&cluster.log, (now, now), survivor, false) {}
    }
}

#[test]
fn a_survivor_never_continues_the_runs_of_a_copy() {
    // What the copy commits, and what then shows the fork: a mark, or a run that overlaps the copy's.
    let (election, command) = (Bytes::new(), Bytes::from("of the copy"));
    for (entries, sign) in [
        (vec![election.clone(), command], "/0-fork-4"),
        (vec![election], "/log/0000000000000004-8-"),
    ] {
        let ((mut cluster, mut copy), mut survivor) = (copied(), planner(2, MONTH));
        while cluster.store.step_as(&cluster.log, (19, 19), &mut survivor, false) {}
        commit(&mut copy, &entries);
        cluster.store.archive(&copy, 20, &mut planner(1, MONTH));
        write(&mut cluster.log, 1000, 5);
        survive(&mut cluster, &mut survivor, 21..60);
        assert_eq!(cluster.names(sign).len(), 1, "{:?}", cluster.names("/"));
        assert_eq!(cluster.names("/log/0000000000000006"), [""; 0]);
    }
}

#[test]
fn a_survivor_fills_the_earlier_line_if_the_newest_has_no_checkpoint() {
    let (mut cluster, mut survivor) = (Archived::new(MONTH), planner(2, MONTH));
    cluster.write(5..20);
    while cluster.store.step_as(&cluster.log, (19, 19), &mut survivor, false) {}
    // A leader begins a line while the store seems empty, and dies before its checkpoint is whole.
    let before = std::mem::take(&mut cluster.store.objects);
    cluster.planner = planner(1, MONTH);
    cluster.write(20..30);
    ["/manifest", "/size-", "/heartbeat/"].into_iter().for_each(|it| cluster.damage(it, false));
    cluster.store.objects.extend(before);
    write(&mut cluster.log, 1000, 5);
    survive(&mut cluster, &mut survivor, 30..70);
    let (earlier, checkpoints) = cluster.store.lines().pop_first().expect("there is a line");
    let applied = cluster.log.applied().0;
    assert_eq!(cluster.store.check_entries(earlier, checkpoints[0].index, &cluster.log), applied);
    assert!(survivor.lag(Instant(70_000_000_000), applied).is_zero());
}

#[test]
fn a_cut_run_that_spans_the_checkpoint_is_written_again_as_a_whole() {
    let mut cluster = Archived::new(MONTH);
    cluster.write(5..20);
    // The checkpoint is lost, and the next one is taken between two reads of the log.
    cluster.damage("/manifest", false);
    while cluster.planner.take_events().is_empty() {
        assert!(cluster.store.step(&cluster.log, (70, 70), &mut cluster.planner));
    }
    write(&mut cluster.log, 1000, 2);
    cluster.store.archive(&cluster.log, 70, &mut cluster.planner);
    write(&mut cluster.log, 2000, 2);
    cluster.store.archive(&cluster.log, 80, &mut cluster.planner);
    let run = "/log/0000000000000004-7-";
    assert_eq!(cluster.names(run).len(), 1, "{:?}", cluster.names("/"));
    cluster.damage(run, true);
    cluster.write(140..150);
    let line = cluster.store.lines().into_keys().next().expect("there is a line");
    assert_eq!(cluster.store.check_entries(line, Index(3), &cluster.log), cluster.log.applied().0);
}

#[test]
fn no_member_takes_the_heartbeats_of_a_copy_for_its_own() {
    // The entries of the cluster, whose writer hangs, and the age that another member then reports.
    for (own, expected) in [(5, None), (0, Some(495))] {
        let ((mut cluster, mut copy), mut follower) = (copied(), planner(2, MONTH));
        let mut writer = planner(1, MONTH);
        while cluster.store.step_as(&cluster.log, (19, 19), &mut follower, false) {}
        write(&mut copy, 2000, 2);
        write(&mut cluster.log, 1000, own);
        for now in (20..=500).step_by(20) {
            cluster.store.archive(&copy, now, &mut writer);
            while cluster.store.step_as(&cluster.log, (now, now), &mut follower, false) {}
        }
        assert_eq!(age(&follower, 500), expected);
    }
}

#[test]
fn a_line_that_the_store_did_not_show_at_the_start_is_completed() {
    let mut cluster = Archived::new(MONTH);
    cluster.write(5..20);
    (cluster.planner, cluster.store.is_unmounted) = (planner(1, MONTH), true);
    write(&mut cluster.log, 1000, 200);
    cluster.write(20..200);
    cluster.store.is_unmounted = false;
    let is_filled = |event| matches!(event, ArchiveEvent::Filled { .. });
    for now in 200..300 {
        while cluster.store.step(&cluster.log, (now, now), &mut cluster.planner) {
            let needed = cluster.planner.needed_after();
            assert!(needed <= Index(3) || cluster.names("/log/0000000000000004-").len() == 1);
        }
    }
    assert!(cluster.planner.take_events().into_iter().any(is_filled));
    let lines: Vec<_> = cluster.store.lines().into_iter().collect();
    let [(earlier, first), (_, later)] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!(cluster.store.check_entries(*earlier, first[0].index, &cluster.log), later[0].index);
}

#[test]
fn no_sweep_relies_on_a_checkpoint_that_is_not_whole() {
    // What happens to the second checkpoint, and whether the first one then stays when that has grown old:
    // under a server, and under an operator who cannot read it.
    for (object, is_cut, stays) in [
        ("none", false, [false, false]),
        ("state-00000001", false, [true, true]),
        ("state-00000001", true, [true, true]),
        ("state-00000000", true, [true, true]),
        ("manifest", true, [true, true]),
        ("size-", false, [true, false]),
    ] {
        let retention = Duration::from_secs(400);
        let options = ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, retention);
        let planner =
            ArchivePlanner::new(ArchiveOptions { piece_bytes: 60, ..options }, Instant(0));
        let mut cluster = Archived { planner, ..Archived::encrypted(retention) };
        cluster.write(5..300);
        let (line, checkpoints) = cluster.store.lines().pop_first().expect("there is a line");
        cluster.damage(&format!("{}/{object}", checkpoints[1]), is_cut);
        let first = format!("{}/manifest", checkpoints[0]);
        let mut sweep = ArchiveSweep::new(CLUSTER, line, checkpoints[1].time + 1);
        let mut is_pruned = false;
        while let Some(task) = sweep.task() {
            sweep.done(match task {
                ArchiveTask::Folders { folder } => {
                    TaskResult::Names(cluster.store.folders(&folder))
                }
                ArchiveTask::Objects { folder, .. } => {
                    TaskResult::Objects(cluster.store.below(&folder))
                }
                ArchiveTask::Delete { names } => {
                    is_pruned |= names.iter().any(|name| name.ends_with(&first));
                    TaskResult::Done
                }
                other => panic!("{other:?}"),
            });
        }
        cluster.write(300..700);
        assert_eq!([!cluster.names(&first).is_empty(), !is_pruned], stays, "{object}");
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

#[test]
fn a_checkpoint_that_is_listed_twice_is_not_older_than_itself() {
    let [once, twice] = [false, true].map(|repeats_folders| {
        let mut cluster = Archived::new(Duration::from_secs(400));
        cluster.store.repeats_folders = repeats_folders;
        cluster.write(5..900);
        cluster.names("/manifest")
    });
    assert_eq!(once, twice);
}

#[test]
fn wrong_names_and_sizes_cause_no_panic_and_no_lasting_harm() {
    for seed in 0..40 {
        let retention = Duration::from_secs(200);
        let (mut cluster, mut dice) = (Archived::new(retention), Dice::new(seed));
        cluster.store.garbles = Some(Dice::new(!seed));
        let mut members = [planner(1, retention), planner(2, retention)];
        // The third one is nobody.
        let mut leader = 0;
        for now in (5..600).step_by(10) {
            write(&mut cluster.log, now, 1);
            leader = if dice.below(8) == 0 { dice.below(3) } else { leader };
            for (at, member) in (0..).zip(&mut members) {
                member.set_leaderless(Instant(now * 1_000_000_000), leader == 2);
                for _ in 0..40 {
                    cluster.store.step_as(&cluster.log, (now, now), member, at == leader);
                }
            }
        }
        (cluster.store.garbles, cluster.planner) = (None, planner(3, retention));
        cluster.write(600..800);
        assert!(age(&cluster.planner, 800).is_some_and(|age| age < 120), "seed {seed}");
        // It need not be the newest line: a wrong name may have passed for a fork there.
        let (line, heartbeat) = cluster.planner.heartbeat().expect("it has an age");
        let end =
            cluster.store.check_entries(line, heartbeat.checkpoint.folder.index, &cluster.log);
        assert_eq!(end, cluster.log.applied().0, "seed {seed}");
    }
}
