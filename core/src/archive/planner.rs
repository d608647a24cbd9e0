//! The plan of an archive: which member writes, which line it continues, and what the others do
//! meanwhile. They read the heartbeats, and add the entries that only they have.

use super::format::Compress;
use super::heartbeat::Heartbeat;
use super::names::{Timeline, cluster_folder};
use super::requests::{Answer, Requests};
use super::timeline::bridge::{BridgeOutcome, TimelineBridge};
use super::timeline::fill::{FillOutcome, RunFill};
use super::timeline::search::{SearchGoal, SearchOutcome, TimelineEnd, TimelineSearch};
use super::timeline::survey::EntryGap;
use super::timeline::writer::{TimelineWriter, WriterOutcome};
use super::verifier::Confirmation;
use super::{ArchiveTask, SnapshotInfo, TaskResult};
use crate::basics::{Index, Instant, NodeId, Term};
use crate::storage::wal::{LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// Intervals in a period.
const PERIOD: u32 = 6;

/// How an archive is written.
#[derive(Clone, Debug)]
pub struct ArchiveOptions {
    /// The cluster's id.
    pub cluster: u64,
    /// This member's id.
    pub member: NodeId,
    /// How far the archive may be behind.
    pub interval: Duration,
    /// How far back a moment can be restored.
    pub retention: Duration,
    /// The size of a run in bytes, unless a single entry is larger.
    pub run_bytes: usize,
    /// The size of a piece of a snapshot in bytes.
    pub piece_bytes: usize,
    /// The smallest size of the runs between two checkpoints, in bytes.
    pub checkpoint_log_bytes: u64,
    /// Compresses log objects and checkpoints. Without it the writer keeps to format 1.
    pub compress: Option<Compress>,
}

impl ArchiveOptions {
    /// The usual sizes, without compression.
    #[must_use]
    pub fn new(
        cluster: u64,
        member: NodeId,
        interval: Duration,
        retention: Duration,
    ) -> ArchiveOptions {
        const MIB: usize = 1024 * 1024;
        ArchiveOptions {
            cluster,
            member,
            interval,
            retention,
            run_bytes: 4 * MIB,
            piece_bytes: 8 * MIB,
            checkpoint_log_bytes: 64 * MIB as u64,
            compress: None,
        }
    }

    /// The time between two checks of the archive, and the longest pause after failures.
    #[must_use]
    pub fn period(&self) -> Duration {
        self.interval * PERIOD
    }

    pub(super) fn retention_millis(&self) -> u64 {
        u64::try_from(self.retention.as_millis()).unwrap_or(u64::MAX)
    }
}

/// An event to log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveNote {
    /// This member continues a line after an entry.
    Continued {
        /// The line.
        line: Timeline,
        /// The newest entry in the archive.
        after: Index,
    },
    /// This member begins a line.
    Begun {
        /// The line.
        line: Timeline,
    },
    /// The log no longer holds the entries after `archived`: a new line begins.
    LogGone {
        /// The newest entry in the archive.
        archived: Index,
        /// The first entry in the log.
        first: Index,
    },
    /// A checkpoint is complete.
    CheckpointArchived {
        /// The last entry that it covers.
        index: Index,
        /// Its size.
        bytes: u64,
    },
    /// What was too old was deleted.
    Removed {
        /// The number of objects.
        objects: usize,
    },
}

/// A loss or a repair, to be logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveEvent {
    /// The newest checkpoint is no longer whole. Another one follows.
    CheckpointLost {
        /// Its line.
        line: Timeline,
        /// The last entry that it covered.
        index: Index,
    },
    /// Runs after the newest checkpoint are missing. They are written again, or a checkpoint follows.
    EntriesLost {
        /// Their line.
        line: Timeline,
        /// From the first entry that is missing to the last one.
        entries: EntryGap,
    },
    /// This member has added entries that a line lacked.
    Filled {
        /// The line.
        line: Timeline,
        /// The entries.
        entries: EntryGap,
    },
    /// A line has a run that is not of this member's log: a copy of the cluster writes it. A new line begins.
    Forked {
        /// The line.
        line: Timeline,
        /// The entries of that run.
        entries: EntryGap,
    },
    /// This member, too, lacks the entries between a line and the next one.
    Unfilled {
        /// The earlier line.
        line: Timeline,
        /// The entries.
        entries: EntryGap,
    },
}

/// The newest moment that is known to be restorable.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restorable {
    line: Timeline,
    heartbeat: Heartbeat,
    /// Its age at an instant. From then on it ages whatever happens to the date.
    age: Duration,
    at: Instant,
}

impl Restorable {
    /// The moment `at`, for which this member has written a heartbeat.
    pub(super) fn confirmed(line: Timeline, heartbeat: Heartbeat, at: Instant) -> Restorable {
        Restorable { line, heartbeat, age: Duration::ZERO, at }
    }
}

/// What the planner has to tell.
#[derive(Debug, Default)]
pub(super) struct PlannerReport {
    pub(super) notes: Vec<ArchiveNote>,
    pub(super) events: Vec<ArchiveEvent>,
    pub(super) restorable: Option<Restorable>,
}

#[derive(Debug)]
enum ArchiveDuty {
    /// Only look at the archive.
    Watch,
    /// Commit a command, by which the log and a line can be recognized as one cluster's.
    Mark,
    /// Begin a line.
    Begin(Confirmation),
    /// Write a line.
    Write(Box<TimelineWriter>),
    /// Add what is committed to a line, because there is no leader to do it.
    Rescue(Box<RunFill>),
}

/// Whose task is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlannerJob {
    Duty,
    Fork,
    Search,
    Bridge,
}

/// Decides what is written to an archive, and when. Its driver polls it, carries out the task and
/// reports the result, then polls again; without a task it waits until the [deadline], or until it
/// is this member's turn to write.
///
/// [deadline]: ArchivePlanner::deadline
#[derive(Debug)]
pub struct ArchivePlanner {
    options: ArchiveOptions,
    duty: ArchiveDuty,
    duty_requests: Requests,
    /// It is repeated each period.
    search: TimelineSearch,
    search_requests: Requests,
    fork_requests: Requests,
    bridges: VecDeque<TimelineBridge>,
    bridge_requests: Requests,
    job: Option<PlannerJob>,
    writes: bool,
    is_leaderless: bool,
    is_stopping: bool,
    /// When the task in progress began, also in milliseconds since 1970.
    polled_at: Instant,
    date: u64,
    /// When this member's turn to write began, or the leader went away.
    since: Instant,
    /// The log's entries after this one are still needed for the newest line.
    needed_after: Index,
    /// Whether no search has ended since the store showed the line. An earlier line may need the whole log.
    awaits_search: bool,
    /// When the lines that were taken for others' may be examined again.
    reconsider_at: Instant,
    /// The entry after the newest gap that was found in the log. A line that began before it would end there.
    log_start: Index,
    /// The last entry that this member has stored while there was no leader.
    rescued: Index,
    report: PlannerReport,
}

impl ArchivePlanner {
    /// Begins with a look at the archive.
    #[must_use]
    pub fn new(options: ArchiveOptions, now: Instant) -> ArchivePlanner {
        ArchivePlanner {
            search: TimelineSearch::new(options.cluster),
            options,
            duty: ArchiveDuty::Watch,
            duty_requests: Requests::default(),
            search_requests: Requests::default(),
            fork_requests: Requests::default(),
            bridges: VecDeque::new(),
            bridge_requests: Requests::default(),
            job: None,
            writes: false,
            is_leaderless: false,
            is_stopping: false,
            polled_at: now,
            date: 0,
            since: now,
            needed_after: Index(0),
            awaits_search: true,
            reconsider_at: now,
            log_start: Index(0),
            rescued: Index(0),
            report: PlannerReport::default(),
        }
    }

    /// Tells whether this member knows no leader. Then it is nobody's turn, and each member archives what it
    /// knows to be committed: it may be the only one that is left.
    pub fn set_leaderless(&mut self, now: Instant, is_leaderless: bool) {
        if is_leaderless && !self.is_leaderless {
            self.since = now;
        }
        self.is_leaderless = is_leaderless && !mutant!(SurvivorArchivesNothing);
    }

    /// The next task, if one is due and none is in progress. `date` is the time in milliseconds since
    /// 1970, and `writes` whether it is this member's turn to write.
    pub fn poll(&mut self, now: Instant, date: u64, writes: bool) -> Option<ArchiveTask> {
        if self.job.is_some() {
            return None;
        }
        (self.polled_at, self.date) = (now, date);
        if writes != self.writes {
            (self.writes, self.since, self.duty) = (writes, now, ArchiveDuty::Watch);
        }
        self.aim_search(now);
        let jobs = [PlannerJob::Fork, PlannerJob::Duty, PlannerJob::Search, PlannerJob::Bridge];
        jobs.into_iter().find_map(|job| {
            let task = match job {
                PlannerJob::Fork => {
                    let (line, fork) = self.search.fork?;
                    self.fork_requests.send(fork.put(self.options.cluster, line), now)
                }
                PlannerJob::Duty => self.duty_task(now),
                PlannerJob::Search if !self.searches() => None,
                PlannerJob::Search => self.search_requests.send(self.search.task(), now),
                PlannerJob::Bridge => self.bridge_requests.send(self.bridges.front()?.task(), now),
            }?;
            self.assert_allowed(&task);
            self.job = Some(job);
            Some(task)
        })
    }

    /// Checks that its parts agree. It is for simulations.
    pub fn assert_invariants(&self) {
        let lines = BTreeSet::from_iter(self.bridges.iter().map(|bridge| bridge.earlier.line));
        assert_eq!(lines.len(), self.bridges.len(), "a line has one bridge");
        if let ArchiveDuty::Write(writer) = &self.duty {
            assert!(self.writes, "a member writes a line only in its turn");
            assert!(lines.last() < Some(&writer.end.line), "bridges begin at earlier lines");
            writer.assert_invariants();
        }
    }

    fn assert_allowed(&self, task: &ArchiveTask) {
        let is_own = |name: &String| name.starts_with(&cluster_folder(self.options.cluster));
        let is_allowed = match task {
            ArchiveTask::Put { name, .. } => is_own(name),
            ArchiveTask::Delete { names } => self.writes && names.iter().all(is_own),
            ArchiveTask::TakeSnapshot | ArchiveTask::ReadPiece { .. } => self.writes,
            _ => true,
        };
        assert!(is_allowed, "a member keeps to its turn and to its cluster's folder");
    }

    fn aim_search(&mut self, now: Instant) {
        let (goal, pause) = match &self.duty {
            ArchiveDuty::Write(writer) if self.awaits_search => {
                (SearchGoal::Beside(writer.end.line), Duration::ZERO)
            }
            ArchiveDuty::Write(writer) => {
                (SearchGoal::Beside(writer.end.line), self.options.period())
            }
            _ if self.writes => (SearchGoal::Write, Duration::ZERO),
            _ if self.is_leaderless && self.is_stopping => (SearchGoal::Rescue, Duration::ZERO),
            // An election is over sooner.
            _ if self.is_leaderless => (SearchGoal::Rescue, self.options.interval / 4),
            _ => (SearchGoal::Watch, Duration::ZERO),
        };
        if self.search.aim_at(goal) {
            self.search_requests.pause_until(now.after(pause));
        }
    }

    fn searches(&self) -> bool {
        matches!(self.duty, ArchiveDuty::Watch | ArchiveDuty::Write(_))
    }

    fn duty_task(&mut self, now: Instant) -> Option<ArchiveTask> {
        let task = match &mut self.duty {
            ArchiveDuty::Watch => return None,
            ArchiveDuty::Write(writer) => return writer.task(now, self.date),
            ArchiveDuty::Mark => ArchiveTask::Confirm,
            ArchiveDuty::Begin(_) => ArchiveTask::TakeSnapshot,
            ArchiveDuty::Rescue(fill) => fill.task(),
        };
        self.duty_requests.send(task, now)
    }

    /// Whether the [`ArchiveTask::Confirm`] in progress should commit a command that changes nothing, in
    /// place of a read. Without a command in common, a member cannot tell its line from a stranger's.
    #[must_use]
    pub fn confirms_through_log(&self) -> bool {
        matches!(self.duty, ArchiveDuty::Mark)
    }

    /// When the next task is due at the latest.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let duty = match &self.duty {
            ArchiveDuty::Watch => None,
            ArchiveDuty::Write(writer) => Some(writer.deadline()),
            _ => Some(self.duty_requests.ready_at()),
        };
        let search = self.searches().then(|| self.search_requests.ready_at());
        let bridge = self.bridges.front().map(|_| self.bridge_requests.ready_at());
        let fork = self.search.fork.map(|_| self.fork_requests.ready_at());
        [duty, search, bridge, fork].into_iter().flatten().min().unwrap_or_default()
    }

    /// Takes the result of a task.
    pub fn done(&mut self, now: Instant, result: TaskResult) {
        self.answered(now, Answer::Result(result));
    }

    /// Takes the first objects of a listing, in place of its result. They are sorted, and all others come
    /// after them. So a long listing does not hold up the runs.
    pub fn listed_page(&mut self, now: Instant, objects: Vec<(String, u64)>) {
        self.answered(now, Answer::Page(objects));
    }

    /// Takes the size of the object that an [`ArchiveTask::Put`] has created, in place of its result.
    /// Encryption adds to what was sent, and a check has to know by how much.
    pub fn created(&mut self, now: Instant, bytes: u64) {
        self.answered(now, Answer::Created(bytes));
    }

    fn answered(&mut self, now: Instant, answer: Answer) {
        match (self.job.take(), &mut self.duty) {
            (None, _) => {}
            (Some(PlannerJob::Duty), ArchiveDuty::Write(writer)) => {
                let was_empty = writer.end.last == Index(0);
                let outcome = writer.done(answer, now, self.date, &mut self.report);
                let end = writer.end;
                // Until now the store may have been away, and only seemed to be empty.
                if was_empty && end.last > Index(0) {
                    self.awaits_search = true;
                    self.search.restart();
                    self.search_requests.pause_until(now);
                }
                self.advance(end);
                self.written(end, outcome);
            }
            (Some(PlannerJob::Duty), _) => {
                if let Some(result) = self.duty_requests.receive(answer, now, &self.options) {
                    self.duty_done(result);
                }
            }
            (Some(PlannerJob::Fork), _) => {
                if self.fork_requests.receive(answer, now, &self.options).is_some() {
                    self.search.fork = None;
                }
            }
            (Some(PlannerJob::Search), _) => {
                if let Some(result) = self.search_requests.receive(answer, now, &self.options) {
                    let outcome = self.search.done(result);
                    self.searched(now, outcome);
                }
            }
            (Some(PlannerJob::Bridge), _) => {
                let result = self.bridge_requests.receive(answer, now, &self.options);
                if let Some((result, bridge)) = result.zip(self.bridges.front_mut()) {
                    let outcome = bridge.done(result, self.is_leaderless);
                    self.bridged(now, outcome);
                }
            }
        }
    }

    /// Begins a new line if this one cannot go on.
    fn written(&mut self, end: TimelineEnd, outcome: WriterOutcome) {
        match outcome {
            WriterOutcome::Going => return,
            WriterOutcome::Gone(first) => {
                self.report.notes.push(ArchiveNote::LogGone { archived: end.last, first });
                self.log_start = if mutant!(LineBeginsBeforeGap) { Index(0) } else { first };
            }
            WriterOutcome::Forked(first) => self.search.leave_forked(end.line, first),
        }
        self.duty = ArchiveDuty::Mark;
    }

    fn duty_done(&mut self, result: TaskResult) {
        match (&mut self.duty, result) {
            (ArchiveDuty::Mark, TaskResult::Confirmed(committed)) if self.writes => {
                let (at, date) = (self.polled_at, self.date);
                self.duty = ArchiveDuty::Begin(Confirmation { at, date, committed });
            }
            (ArchiveDuty::Mark, _) => self.duty = ArchiveDuty::Watch,
            (&mut ArchiveDuty::Begin(confirmed), TaskResult::Snapshot(snapshot)) => {
                self.begin_line(snapshot, confirmed);
            }
            (ArchiveDuty::Rescue(fill), _) => drop(fill.stored()),
            // Only an answer to another task ends here.
            _ => {}
        }
    }

    fn begin_line(&mut self, snapshot: SnapshotInfo, confirmed: Confirmation) {
        let (options, taken) = (self.options.clone(), (snapshot, self.date));
        let line = self.search.begin_line(self.date, options.member);
        let writer = TimelineWriter::begin(options, line, taken, confirmed, self.log_start);
        self.report.notes.push(ArchiveNote::Begun { line });
        self.duty = ArchiveDuty::Write(Box::new(writer));
        self.join(self.search.known, line, false);
    }

    /// Carries out [`ArchiveTask::ReadLog`]. `applied` are the index and term of the last entry that
    /// this member has applied.
    pub fn read_log(&mut self, now: Instant, source: &mut dyn LogSource, applied: (Index, Term)) {
        match self.job.take() {
            None | Some(PlannerJob::Fork) => {}
            Some(PlannerJob::Duty) => self.read_for_duty(now, source, applied),
            Some(PlannerJob::Search) => match self.search.read_log(source, applied) {
                Ok(outcome) => self.searched(now, outcome),
                Err(Unreadable) => self.search_requests.back_off(now, &self.options),
            },
            Some(PlannerJob::Bridge) => {
                let Some(bridge) = self.bridges.front_mut() else { return };
                match bridge.read_log(source, applied, &self.options) {
                    Ok(outcome) => self.bridged(now, outcome),
                    Err(Unreadable) => self.bridge_requests.back_off(now, &self.options),
                }
            }
        }
    }

    fn read_for_duty(&mut self, now: Instant, source: &mut dyn LogSource, applied: (Index, Term)) {
        match &mut self.duty {
            ArchiveDuty::Write(writer) => {
                let outcome = writer.read_log(source, applied, now, &mut self.report);
                let end = writer.end;
                self.written(end, outcome);
            }
            ArchiveDuty::Rescue(fill) => match fill.read_log(source, applied, &self.options) {
                Ok(FillOutcome::Going) => {}
                Ok(FillOutcome::Done | FillOutcome::Exhausted | FillOutcome::Gone(_)) => {
                    if let Some((entries, known)) = fill.filled().zip(self.search.known.as_mut()) {
                        known.extend(entries.last, known.time, None);
                        self.rescued = entries.last;
                        self.report.events.push(ArchiveEvent::Filled { line: fill.line, entries });
                    }
                    self.duty = ArchiveDuty::Watch;
                }
                Err(Unreadable) => self.duty_requests.back_off(now, &self.options),
            },
            ArchiveDuty::Watch | ArchiveDuty::Mark | ArchiveDuty::Begin(_) => {}
        }
    }

    /// Whether the snapshot that was taken is still needed.
    #[must_use]
    pub fn reads_snapshot(&self) -> bool {
        matches!(&self.duty, ArchiveDuty::Write(writer) if writer.reads_snapshot())
    }

    /// The log's entries after this one are still needed.
    #[must_use]
    pub fn needed_after(&self) -> Index {
        let filling = self.bridges.iter().filter(|bridge| bridge.fills);
        filling.map(|bridge| bridge.earlier.last).fold(self.needed_after, Index::min)
    }

    /// The newest entry in the archive, if this member writes it.
    #[must_use]
    pub fn archived(&self) -> Option<Index> {
        match &self.duty {
            ArchiveDuty::Write(writer) => Some(writer.end.last),
            _ => None,
        }
    }

    /// How far the archive is behind, if this member writes it or there is no leader; `applied` is the last
    /// applied entry.
    #[must_use]
    pub fn lag(&self, now: Instant, applied: Index) -> Duration {
        let filled = self.bridges.iter().filter(|bridge| bridge.fills).map(|bridge| bridge.earlier);
        let is_behind = filled.chain(self.search.known).any(|end| end.last < applied);
        match &self.duty {
            ArchiveDuty::Write(writer) => {
                writer.incomplete_since(applied).map_or(Duration::ZERO, |since| now.since(since))
            }
            _ if self.writes || self.is_leaderless && is_behind => now.since(self.since),
            _ => Duration::ZERO,
        }
    }

    /// The age of the newest moment that is known to be restorable; `None` if none is known.
    #[must_use]
    pub fn restorable_age(&self, now: Instant) -> Option<Duration> {
        self.report.restorable.map(|known| known.age.saturating_add(now.since(known.at)))
    }

    /// The heartbeat by which that is known, and its line.
    #[must_use]
    pub fn heartbeat(&self) -> Option<(Timeline, Heartbeat)> {
        self.report.restorable.map(|known| (known.line, known.heartbeat))
    }

    /// Makes everything due at once, because the member stops.
    pub fn finish(&mut self, now: Instant) {
        self.is_stopping = true;
        self.duty_requests.pause_until(now);
        match &mut self.duty {
            ArchiveDuty::Write(writer) => writer.read_now(now),
            _ => self.search_requests.pause_until(now),
        }
    }

    /// Whether a member that stops has nothing left to write.
    #[must_use]
    pub fn is_finished(&self, now: Instant, applied: Index) -> bool {
        let owes = matches!(&self.duty, ArchiveDuty::Write(writer) if writer.owes_heartbeat());
        !owes && self.search.fork.is_none() && self.lag(now, applied).is_zero()
    }

    /// The notes since the last call.
    pub fn take_notes(&mut self) -> Vec<ArchiveNote> {
        core::mem::take(&mut self.report.notes)
    }

    /// The events since the last call.
    pub fn take_events(&mut self) -> Vec<ArchiveEvent> {
        core::mem::take(&mut self.report.events)
    }

    fn searched(&mut self, now: Instant, outcome: SearchOutcome) {
        let (interval, period) = (self.options.interval, self.options.period());
        self.report.restorable.take_if(|known| self.search.is_foreign(known.line));
        let pause = match outcome {
            SearchOutcome::Going => return,
            SearchOutcome::Later => interval / 10,
            SearchOutcome::Earlier(end) => {
                if let ArchiveDuty::Write(writer) = &self.duty {
                    self.join(Some(*end), writer.end.line, true);
                }
                self.awaits_search = false;
                period
            }
            SearchOutcome::Found(end, earlier) => {
                // A member that is about to write has not looked back.
                self.awaits_search &= self.writes;
                self.join(earlier.map(|it| *it), end.line, true);
                self.found(now, *end);
                // The next heartbeat comes a period after the last one, unless nobody writes them.
                match self.restorable_age(now) {
                    Some(age) if age < period => period - age + interval / 2,
                    Some(age) if age > period * 2 => period,
                    _ => interval,
                }
            }
            SearchOutcome::NotFound if self.archived().is_some() => {
                self.awaits_search = false;
                period
            }
            SearchOutcome::NotFound => {
                self.not_found();
                interval
            }
        };
        self.search_requests.pause_until(now.after(pause));
        self.reconsider(now);
    }

    /// A run of a copy may have made this member reject the line that its leader goes on writing, and checks.
    fn reconsider(&mut self, now: Instant) {
        let period = self.options.period();
        let is_stale = self.restorable_age(now).is_none_or(|age| age > period * 2);
        let only_watches = !self.writes && !self.is_leaderless;
        if only_watches && is_stale && now >= self.reconsider_at && self.search.is_idle() {
            self.search.forget_rejections();
            self.reconsider_at = now.after(period);
        }
    }

    fn found(&mut self, now: Instant, end: TimelineEnd) {
        let TimelineEnd { line, heartbeat, last, time, mark } = end;
        // An earlier line stays restorable until this one is.
        let is_current = self.heartbeat().is_some_and(|(known, _)| known == line);
        if self.heartbeat() != heartbeat.map(|it| (line, it)) && (is_current || heartbeat.is_some())
        {
            self.report.restorable = heartbeat.map(|heartbeat| {
                let age = Duration::from_millis(self.date.saturating_sub(heartbeat.time));
                Restorable { line, heartbeat, age, at: self.polled_at }
            });
        }
        self.advance(end);
        if self.writes {
            self.report.notes.push(ArchiveNote::Continued { line, after: last });
            let writer = TimelineWriter::resume(self.options.clone(), end, now);
            self.duty = ArchiveDuty::Write(Box::new(writer));
        } else if self.is_leaderless {
            // What follows the command that was compared may be a copy's. Runs that overlap show that.
            let common = mark.map_or(last, |mark| mark.index.max(self.rescued).min(last));
            let rest = EntryGap { first: common.next(), last: Index(u64::MAX) };
            self.duty = ArchiveDuty::Rescue(Box::new(RunFill::new(line, rest, time)));
        } else {
            self.mark_after_gap();
        }
    }

    fn not_found(&mut self) {
        self.report.restorable = None;
        if self.writes {
            let gone = |(archived, first)| ArchiveNote::LogGone { archived, first };
            self.report.notes.extend(self.search.unreached.map(gone));
            self.duty = ArchiveDuty::Mark;
        } else if !self.is_leaderless {
            self.mark_after_gap();
        }
    }

    /// Where no client writes, a line would never get a command that this log holds.
    fn mark_after_gap(&mut self) {
        if let Some((_, first)) = self.search.unreached.filter(|(_, first)| *first > self.log_start)
        {
            (self.log_start, self.duty) = (first, ArchiveDuty::Mark);
        }
    }

    /// The line reaches this far. The log may lose what is archived, except the command by which it
    /// recognizes the line after a restart.
    fn advance(&mut self, end: TimelineEnd) {
        if let Some(mark) = end.mark {
            self.search.known = Some(end);
            if !self.awaits_search {
                self.needed_after = self.needed_after.max(mark.index.prev());
            }
        }
    }

    /// Joins the earlier lines of this cluster with the one that is written now.
    fn join(&mut self, earlier: Option<TimelineEnd>, line: Timeline, fills: bool) {
        let is_new = |end: &TimelineEnd| self.bridges.iter().all(|it| it.earlier.line != end.line);
        let earlier = earlier.filter(is_new);
        self.bridges
            .extend(earlier.map(|end| TimelineBridge::new(self.options.cluster, end, line, fills)));
        self.bridges.retain(|bridge| bridge.earlier.line < line);
        self.bridges.iter_mut().for_each(|bridge| bridge.lead_to(line));
    }

    fn bridged(&mut self, now: Instant, outcome: BridgeOutcome) {
        match outcome {
            BridgeOutcome::Going => {}
            BridgeOutcome::Later => {
                self.bridge_requests.pause_until(now.after(self.options.interval))
            }
            BridgeOutcome::Done(event) => {
                self.report.events.extend(event);
                self.bridges.pop_front();
            }
        }
    }
}
