//! Tests of what an archive reads from the log while it is written, and of the line that it continues.

use crate::disk::{Dice, Disk, Runner};
use crate::model::{entry, options, payload};
use bytes::Bytes;
use keel_core::archive::{
    ArchiveNote, ArchiveOptions, ArchivePlanner, ArchiveTask, CheckpointFolder, RunName,
    SnapshotInfo, TaskResult, Timeline, cluster_folder, decode_run, run_with,
};
use keel_core::storage::disk::{File, Lane};
use keel_core::storage::planner::Planner;
use keel_core::storage::wal::{CommittedEntries, LogCursor, LogSource, Unreadable};
use keel_core::{HardState, Index, Instant, Mark, NodeId, Term, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

struct DiskLog<'a>(&'a Disk);

impl LogSource for DiskLog<'_> {
    fn segments(&mut self) -> Result<Vec<u64>, Unreadable> {
        let number = |(file, _)| match file {
            File::Segment(number) => Some(number),
            File::State(_) | File::Manifest => None,
        };
        Ok(self.0.files().into_iter().filter_map(number).collect())
    }

    fn read(&mut self, segment: u64, at: u64, len: usize) -> Result<Option<Bytes>, Unreadable> {
        let file = File::Segment(segment);
        if !self.0.files().iter().any(|(found, _)| *found == file) {
            return Ok(None);
        }
        let bytes = self.0.read(file);
        let from = (at as usize).min(bytes.len());
        Ok(Some(bytes.slice(from..(from + len).min(bytes.len()))))
    }
}

/// A member's log: its entries' terms and data, and how many are committed.
pub(crate) struct MemberLog {
    runner: Runner,
    entries: Vec<(u64, Bytes)>,
    committed: usize,
    term: u64,
    marks: u64,
}

impl MemberLog {
    pub(crate) fn new() -> MemberLog {
        let runner = Runner::new(Planner::create(options()), Disk::default());
        MemberLog { runner, entries: Vec::new(), committed: 0, term: 1, marks: 0 }
    }

    /// Replaces what follows the first `kept` entries.
    fn append(&mut self, kept: usize, added: &[Bytes]) {
        let cut = (kept < self.entries.len()).then_some(Index(kept as u64 + 1));
        self.entries.truncate(kept);
        self.entries.extend(added.iter().map(|bytes| (self.term, bytes.clone())));
        let commit = Index(self.committed as u64);
        let hard = HardState { term: Term(self.term), vote: NodeId(1), commit };
        let number = |at: usize| (kept + at + 1) as u64;
        let entries = added.iter().enumerate();
        let entries = entries.map(|(at, bytes)| entry(self.term, number(at), bytes.clone()));
        self.marks += 1;
        let write = Write { hard: Some(hard), cut_from: cut, entries: entries.collect() };
        self.runner.planner.persist(Mark(self.marks), write);
    }

    fn settle(&mut self) {
        while self.runner.step(Lane::Log).is_some() | self.runner.step(Lane::Bulk).is_some() {}
    }

    /// Removes the segments but for the last ones, which have room for what comes next.
    pub(crate) fn drop_old_segments(&mut self) {
        let files = self.runner.disk.files().into_iter().map(|(file, _)| file);
        let mut segments: Vec<_> = files.filter(|file| matches!(file, File::Segment(_))).collect();
        let kept = segments.split_off(segments.len() - 3);
        assert!(kept.len() < segments.len());
        segments.into_iter().for_each(|old| self.runner.disk.remove(old));
    }

    pub(crate) fn applied(&self) -> (Index, Term) {
        let term = self.committed.checked_sub(1).map_or(0, |last| self.entries[last].0);
        (Index(self.committed as u64), Term(term))
    }
}

#[test]
fn only_committed_entries_are_read_and_each_once() {
    for seed in 0..60 {
        let mut dice = Dice::new(seed);
        let mut log = MemberLog::new();
        let mut cursor = LogCursor::new(Index(1));
        let mut read = Vec::new();
        for step in 0..250 {
            let after = dice.below((log.entries.len() - log.committed) as u64 + 1) as usize;
            match dice.below(8) {
                0 => {
                    log.term += 1;
                    log.append(log.committed + after, &[payload(step, 30)]);
                }
                1..4 => {
                    let added: Vec<_> = (0..dice.below(4)).map(|_| payload(step, 200)).collect();
                    log.append(log.entries.len(), &added);
                }
                4 => log.committed += after,
                _ => {
                    for _ in 0..dice.below(6) {
                        log.runner.step(if dice.below(2) == 0 { Lane::Log } else { Lane::Bulk });
                    }
                }
            }
            if dice.below(3) > 0 && step < 249 {
                continue;
            }
            if step == 249 {
                log.settle();
            }
            let applied = log.applied();
            while let Ok(CommittedEntries::Read { entries, end }) =
                cursor.read(&mut DiskLog(&log.runner.disk), applied, 7, 500)
            {
                let stops = end || entries.is_empty();
                read.extend(entries.into_iter().map(|it| (it.entry.term.0, it.entry.bytes)));
                if stops {
                    break;
                }
            }
            assert_eq!(read, log.entries[..read.len()], "seed {seed}, step {step}");
            assert!(read.len() <= log.committed, "seed {seed}, step {step}");
        }
        let rest =
            cursor.read(&mut DiskLog(&log.runner.disk), log.applied(), usize::MAX, usize::MAX);
        let Ok(CommittedEntries::Read { entries, end: true }) = rest else { panic!("{rest:?}") };
        assert_eq!(read.len() + entries.len(), log.committed, "seed {seed}");
    }
}

/// The most objects that the store lists at once.
const PAGE: usize = 1000;

/// A store in memory.
#[derive(Default)]
pub(crate) struct ObjectMap {
    pub(crate) objects: BTreeMap<String, Bytes>,
    /// Whether every request fails.
    is_away: bool,
    /// Whether it seems empty and takes nothing, like a file share that is not mounted.
    pub(crate) is_unmounted: bool,
    /// The size of the largest object that was sent.
    largest: usize,
    /// How often an object was written that existed.
    repeated: usize,
    pub(crate) refuses_lists: bool,
    pub(crate) refuses_deletes: bool,
    /// The number of objects that were listed.
    pub(crate) listed: usize,
    /// The bytes that encryption adds to each object.
    pub(crate) overhead: usize,
    /// Decides which sizes and names it reports wrongly.
    pub(crate) garbles: Option<Dice>,
    /// Whether it lists each folder twice, as pages that overlap do.
    pub(crate) repeats_folders: bool,
    /// How many further snapshots the member gives up after their first piece.
    lost_snapshots: usize,
}

impl ObjectMap {
    fn garbled_number(&mut self, number: u64) -> u64 {
        let Some(dice) = &mut self.garbles else { return number };
        let wrong = [0, 1, number ^ 1, u64::MAX / 2, u64::MAX];
        wrong.get(dice.below(60) as usize).copied().unwrap_or(number)
    }

    /// A name of the same form, in which one number may be another.
    fn garbled_name(&mut self, name: &str) -> String {
        let Some(dice) = &mut self.garbles else { return name.into() };
        let mut parts: Vec<_> = name.split('-').map(String::from).collect();
        let at = dice.below(parts.len() as u64) as usize;
        if let Ok(number) = u64::from_str_radix(&parts[at], 16) {
            let width = if at == 0 || parts[at].starts_with('0') { parts[at].len() } else { 0 };
            parts[at] = format!("{:0width$x}", self.garbled_number(number));
        }
        parts.join("-")
    }

    pub(crate) fn below(&self, folder: &str) -> Vec<(String, u64)> {
        let named = |(name, bytes): (&String, &Bytes)| {
            Some((name.strip_prefix(folder)?.to_owned(), bytes.len() as u64))
        };
        self.objects.range(folder.to_owned()..).map_while(named).collect()
    }

    pub(crate) fn folders(&self, folder: &str) -> Vec<String> {
        let names = self.below(folder).into_iter();
        let folders = names.filter_map(|(name, _)| Some(name.split_once('/')?.0.into()));
        folders.collect::<BTreeSet<String>>().into_iter().collect()
    }

    /// Lets a member write its archive until there is nothing to do. Times are in seconds. Returns the
    /// notes.
    pub(crate) fn archive(
        &mut self,
        log: &MemberLog,
        now: u64,
        planner: &mut ArchivePlanner,
    ) -> Vec<ArchiveNote> {
        while self.step(log, (now, now), planner) {}
        planner.take_notes()
    }

    /// Carries out one task of a member, whose clock says `date`. Returns whether there was one.
    pub(crate) fn step(
        &mut self,
        log: &MemberLog,
        times: (u64, u64),
        planner: &mut ArchivePlanner,
    ) -> bool {
        self.step_as(log, times, planner, true)
    }

    /// The same for a member whose turn it is to write, or not.
    pub(crate) fn step_as(
        &mut self,
        log: &MemberLog,
        (now, date): (u64, u64),
        planner: &mut ArchivePlanner,
        writes: bool,
    ) -> bool {
        let applied = log.applied();
        let now = Instant(now * 1_000_000_000);
        let Some(task) = planner.poll(now, date * 1000, writes) else { return false };
        if let ArchiveTask::Put { bytes, .. } = &task {
            self.largest = self.largest.max(bytes.len());
        }
        let result = match task {
            ArchiveTask::ReadLog => {
                planner.read_log(now, &mut DiskLog(&log.runner.disk), applied);
                return true;
            }
            ArchiveTask::Folders { .. }
            | ArchiveTask::Objects { .. }
            | ArchiveTask::Put { .. }
            | ArchiveTask::Delete { .. }
                if self.is_away =>
            {
                TaskResult::Failed
            }
            ArchiveTask::Folders { .. } if self.is_unmounted => TaskResult::Names(Vec::new()),
            ArchiveTask::Objects { .. } if self.is_unmounted => TaskResult::Objects(Vec::new()),
            ArchiveTask::Put { .. } if self.is_unmounted => TaskResult::Failed,
            ArchiveTask::Objects { .. } if self.refuses_lists => TaskResult::Failed,
            ArchiveTask::Delete { .. } if self.refuses_deletes => TaskResult::Failed,
            ArchiveTask::Folders { folder } => {
                let names = self.folders(&folder);
                let repeated = if self.repeats_folders { &names[..] } else { &[] };
                TaskResult::Names(
                    names.iter().chain(repeated).map(|it| self.garbled_name(it)).collect(),
                )
            }
            ArchiveTask::Objects { folder, after, .. } => {
                let later = self.below(&folder).into_iter().filter(|(name, _)| *name > after);
                let garble = |(name, size): (String, u64)| {
                    (self.garbled_name(&name), self.garbled_number(size))
                };
                let page: Vec<_> = later.take(PAGE).map(garble).collect();
                self.listed += page.len();
                if page.len() == PAGE {
                    planner.listed_page(now, page);
                    return true;
                }
                TaskResult::Objects(page)
            }
            ArchiveTask::Confirm => TaskResult::Confirmed(applied.0),
            ArchiveTask::TakeSnapshot => TaskResult::Snapshot(SnapshotInfo {
                index: applied.0,
                term: applied.1,
                bytes: 100,
                ..SnapshotInfo::default()
            }),
            ArchiveTask::ReadPiece { .. } if self.lost_snapshots > 0 => {
                let is_begun = self.objects.values().any(|it| it == "first piece");
                self.lost_snapshots -= usize::from(is_begun);
                TaskResult::Piece(if is_begun { Bytes::new() } else { "first piece".into() })
            }
            ArchiveTask::ReadPiece { bytes } => {
                TaskResult::Piece(Bytes::from(vec![7; bytes.min(100)]))
            }
            ArchiveTask::Put { name, .. } if self.objects.contains_key(&name) => {
                self.repeated += 1;
                TaskResult::Done
            }
            ArchiveTask::Put { name, bytes } => {
                let overhead = if bytes.is_empty() { 0 } else { self.overhead };
                let stored = [&bytes[..], &vec![0; overhead]].concat();
                planner.created(now, self.garbled_number(stored.len() as u64));
                self.objects.insert(name, stored.into());
                return true;
            }
            ArchiveTask::Delete { names } => {
                self.objects.retain(|name, _| !names.contains(name));
                TaskResult::Done
            }
        };
        planner.done(now, result);
        true
    }

    /// The lines, and the whole checkpoints of each.
    pub(crate) fn lines(&self) -> BTreeMap<Timeline, Vec<CheckpointFolder>> {
        let mut lines: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, _) in self.below(&cluster_folder(CLUSTER)) {
            let mut parts = name.split('/');
            let line = parts.next().and_then(Timeline::parse).expect("the name of a line");
            let folder = parts.next().and_then(CheckpointFolder::parse);
            let checkpoints = lines.entry(line).or_default();
            checkpoints.extend(folder.filter(|_| parts.next() == Some("manifest")));
        }
        lines
    }

    /// Checks that a line has all entries of a log from a checkpoint on. Returns the last one.
    pub(crate) fn check_entries(&self, line: Timeline, from: Index, log: &MemberLog) -> Index {
        let folder = line.log_folder(CLUSTER);
        let runs: Vec<_> =
            self.below(&folder).iter().filter_map(|it| RunName::parse(&it.0)).collect();
        // These logs have no times, and an entry without one would belong to every moment.
        assert!(runs.iter().all(|run| run.earliest > 0), "a run of {line} has no time");
        let end = runs.iter().map(|run| run.last).max().unwrap_or(from);
        let mut next = from.next();
        while next <= end {
            let run =
                run_with(&runs, next).unwrap_or_else(|| panic!("{next:?} of {line} is missing"));
            let stored = &self.objects[&format!("{folder}{run}")];
            let entries = decode_run(CLUSTER, run, &stored.slice(..stored.len() - self.overhead));
            for logged in entries.expect("it is as it was written") {
                let (_, bytes) = &log.entries[logged.entry.index.0 as usize - 1];
                assert_eq!(logged.entry.bytes, bytes);
            }
            next = run.last.next();
        }
        end
    }
}

pub(crate) const CLUSTER: u64 = 5;
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

/// Commits some entries.
pub(crate) fn write(log: &mut MemberLog, seed: u64, count: u64) {
    let added: Vec<_> = (0..count).map(|at| payload(seed + at, 20)).collect();
    commit(log, &added);
}

/// Commits entries with this data. One without any is that of an election.
pub(crate) fn commit(log: &mut MemberLog, added: &[Bytes]) {
    log.append(log.entries.len(), added);
    log.committed = log.entries.len();
    log.settle();
}

#[test]
fn a_restored_cluster_begins_a_line_of_its_own() {
    let planner = || {
        let options = ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, MONTH);
        ArchivePlanner::new(options, Instant(0))
    };
    let mut store = ObjectMap::default();
    // Both logs begin alike: a restored cluster has the same members.
    let mut old = MemberLog::new();
    write(&mut old, 0, 3);
    write(&mut old, 100, 20);
    let mut first = planner();
    let notes = store.archive(&old, 10, &mut first);
    assert!(matches!(
        notes[..],
        [ArchiveNote::Begun { .. }, ArchiveNote::CheckpointArchived { .. }]
    ));
    let mut restored = MemberLog::new();
    write(&mut restored, 0, 3);
    for (at, count) in [(20, 2), (30, 40)] {
        write(&mut restored, 200 + at, count);
        let notes = store.archive(&restored, at, &mut planner());
        // It goes on where it ended, however long its log is.
        match at {
            20 => assert!(matches!(notes[0], ArchiveNote::Begun { .. }), "{notes:?}"),
            _ => assert!(
                matches!(notes[..], [ArchiveNote::Continued { after: Index(5), .. }]),
                "{notes:?}"
            ),
        }
    }
    // The old cluster, if it still runs, finds its own line.
    write(&mut old, 300, 1);
    let notes = store.archive(&old, 40, &mut planner());
    assert!(matches!(notes[..], [ArchiveNote::Continued { after: Index(23), .. }]), "{notes:?}");
    assert_eq!(store.repeated, 0, "nothing is written twice");

    // A line comes after those that exist, even if its member's clock is behind.
    let newest = store.lines().into_keys().max();
    let mut late = MemberLog::new();
    write(&mut late, 400, 9);
    let notes = store.archive(&late, 5, &mut planner());
    assert!(matches!(notes[0], ArchiveNote::Begun { line } if Some(line) > newest), "{notes:?}");
}

#[test]
fn checkpoints_that_are_given_up_leave_no_pieces_and_a_whole_one_follows() {
    let options = ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, MONTH);
    let mut planner = ArchivePlanner::new(options, Instant(0));
    let (mut store, mut log) =
        (ObjectMap { lost_snapshots: 3, ..ObjectMap::default() }, MemberLog::new());
    write(&mut log, 0, 20);
    let notes = store.archive(&log, 10, &mut planner);
    assert!(
        matches!(notes[..], [ArchiveNote::Begun { .. }, ArchiveNote::CheckpointArchived { .. }]),
        "{notes:?}"
    );
    assert_eq!(store.lost_snapshots, 0);
    assert!(store.objects.values().all(|it| it != "first piece"), "{:?}", store.objects.keys());
}

#[test]
fn members_that_both_write_do_no_harm() {
    for seed in 0..20 {
        let mut dice = Dice::new(seed);
        let (mut log, mut store) = (MemberLog::new(), ObjectMap::default());
        write(&mut log, 0, 3);
        let mut planners = [1, 2].map(|member| {
            let mut options = ArchiveOptions::new(CLUSTER, NodeId(member), INTERVAL, MONTH);
            options.run_bytes = 200;
            options.checkpoint_log_bytes = 2000;
            ArchivePlanner::new(options, Instant(0))
        });
        // The second may begin when the first has written for long.
        let second = dice.below(200);
        for now in 1..400 {
            if dice.below(4) == 0 && now < 350 {
                write(&mut log, now * 10, dice.below(9));
            }
            let able = if now < second { 1 } else { 2 };
            for _ in 0..dice.below(6) {
                let planner = &mut planners[dice.below(able) as usize];
                store.step(&log, (now, now), planner);
            }
        }
        let lines = store.lines();
        let ends = lines.iter().map(|(line, checkpoints)| {
            let first = checkpoints.first().expect("a line begins with a checkpoint");
            store.check_entries(*line, first.index, &log)
        });
        assert_eq!(ends.max(), Some(log.applied().0), "seed {seed}");
        assert!(lines.len() <= 2, "seed {seed}");
    }
}

/// The only line's bytes of runs, and the number of its checkpoints.
fn weight(store: &ObjectMap) -> (u64, usize) {
    let (line, checkpoints) = store.lines().pop_first().expect("there is one");
    (store.below(&line.log_folder(CLUSTER)).iter().map(|run| run.1).sum(), checkpoints.len())
}

/// A planner for which a write of one entry between two reads is calm, and one of five is busy.
fn planner_with_least_log(checkpoint_log_bytes: u64) -> ArchivePlanner {
    let options = ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, MONTH);
    ArchivePlanner::new(
        ArchiveOptions { checkpoint_log_bytes, run_bytes: 600, ..options },
        Instant(0),
    )
}

#[test]
fn a_checkpoint_follows_when_the_log_outweighs_the_last_one_and_the_least_size() {
    // Each checkpoint of this store has 180 bytes. Of the last case, a full run and a short one are read.
    let cases = [(1, 1, 180), (1000, 1, 1000), (1, 5, 720), (1000, 5, 4000), (1000, 31, 4000)];
    for (least, entries, expected) in cases {
        let mut planner = planner_with_least_log(least);
        let (mut log, mut store) = (MemberLog::new(), ObjectMap::default());
        // The bytes of all runs, after each read.
        let mut logged = Vec::new();
        for now in (0..).step_by(10) {
            write(&mut log, now, entries);
            store.archive(&log, now, &mut planner);
            let (bytes, checkpoints) = weight(&store);
            logged.push(bytes);
            if checkpoints > 1 {
                break;
            }
        }
        let [before, at]: [u64; 2] = *logged.last_chunk().expect("one run is not enough");
        assert!(before < expected && expected <= at, "{least}, {entries}: {logged:?}");
    }
}

#[test]
fn a_checkpoint_that_was_put_off_follows_when_the_writes_end() {
    let mut planner = planner_with_least_log(1000);
    let (mut log, mut store) = (MemberLog::new(), ObjectMap::default());
    for now in (0..100).step_by(10) {
        write(&mut log, now, 5);
        store.archive(&log, now, &mut planner);
    }
    let (bytes, checkpoints) = weight(&store);
    assert!(bytes > 1000 && checkpoints == 1, "{checkpoints} after {bytes} bytes");
    store.archive(&log, 100, &mut planner);
    assert_eq!(weight(&store), (bytes, 2));
}

#[test]
fn a_clock_that_jumps_takes_no_moment_away() {
    const RETENTION: u64 = 1000;
    const YEARS: u64 = 300_000_000;
    let mut options =
        ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, Duration::from_secs(RETENTION));
    options.checkpoint_log_bytes = 1 << 30;
    let mut planner = ArchivePlanner::new(options, Instant(0));
    let (mut log, mut store) = (MemberLog::new(), ObjectMap::default());
    // When each entry was written.
    let mut written = Vec::new();
    for now in (0..12_000).step_by(10) {
        let date = match now {
            5000..5200 => 3 * YEARS + now,
            9000..9200 => YEARS + now,
            _ => 2 * YEARS + now,
        };
        write(&mut log, now, 1);
        written.push(now);
        while store.step(&log, (now, date), &mut planner) {}
        let lines = store.lines();
        assert_eq!(lines.len(), 1);
        let (line, checkpoints) = lines.first_key_value().expect("there is one");
        let oldest = checkpoints.first().expect("it has a checkpoint").index;
        let reaches = written[oldest.0 as usize - 1];
        assert!(reaches <= now.saturating_sub(RETENTION), "at {now} it begins at {reaches}");
        if now % 1000 == 0 {
            assert_eq!(store.check_entries(*line, oldest, &log), log.applied().0, "at {now}");
        }
    }
    let (_, checkpoints) = store.lines().pop_first().expect("there is one");
    assert!(checkpoints.len() < 10, "what is too old goes: {checkpoints:?}");
}

#[test]
fn after_hours_without_the_store_the_archive_catches_up_or_begins_anew() {
    const RUN_BYTES: usize = 1000;
    const BACK: u64 = 20_000;
    for log_is_kept in [true, false] {
        let mut options = ArchiveOptions::new(CLUSTER, NodeId(1), INTERVAL, MONTH);
        options.run_bytes = RUN_BYTES;
        let mut planner = ArchivePlanner::new(options, Instant(0));
        let (mut log, mut store) = (MemberLog::new(), ObjectMap::default());
        write(&mut log, 0, 3);
        store.archive(&log, 10, &mut planner);
        store.is_away = true;
        for now in (20..BACK).step_by(20) {
            write(&mut log, now, 1);
            store.archive(&log, now, &mut planner);
        }
        assert_eq!(planner.archived(), Some(Index(3)));
        if !log_is_kept {
            log.drop_old_segments();
        }
        store.is_away = false;
        // It tries again after a minute at most.
        let now = BACK + 60;
        let notes = store.archive(&log, now, &mut planner);
        let is_gone = notes.iter().any(|note| matches!(note, ArchiveNote::LogGone { .. }));
        assert_eq!(is_gone, !log_is_kept, "{notes:?}");
        let lines = store.lines();
        assert_eq!(lines.len(), if log_is_kept { 1 } else { 2 });
        let (line, checkpoints) = lines.last_key_value().expect("there is one");
        let (first, last) = (checkpoints[0].index, log.applied().0);
        assert_eq!(store.check_entries(*line, first, &log), last);
        assert_eq!(planner.lag(Instant(now * 1_000_000_000), last), Duration::ZERO);
        assert!(store.largest < 4 * RUN_BYTES, "a run of {} bytes was held", store.largest);
    }
}
