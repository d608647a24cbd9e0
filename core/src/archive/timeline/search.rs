//! Finds the line of an archive that this member's log continues, and where that line ends.
//!
//! Another cluster may write to the same place with the same ids: the one from which this one was
//! restored, or one with the same flags. So a line is continued only if the log holds its newest command.
//! That is asked again of each new command, because a copy of this cluster may have continued the line.

use super::fork::TimelineFork;
use crate::archive::heartbeat::Heartbeat;
use crate::archive::names::{CheckpointFolder, RunMark, RunName, Timeline, cluster_folder};
use crate::archive::requests::{list, list_after};
use crate::archive::{ArchiveTask, TaskResult};
use crate::basics::{Index, NodeId, Term};
use crate::storage::wal::{CommittedEntries, LogCursor, LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;

/// How often the log is read again for an entry that is committed and not in it yet.
const READS_MAX: u32 = 20;

/// Where a line ends.
#[derive(Clone, Copy, Debug)]
pub(in crate::archive) struct TimelineEnd {
    pub(in crate::archive) line: Timeline,
    /// The newest heartbeat.
    pub(in crate::archive) heartbeat: Option<Heartbeat>,
    /// The newest entry, and a time that is not later than that of the next one, in milliseconds since 1970.
    pub(in crate::archive) last: Index,
    pub(in crate::archive) time: u64,
    /// The newest command.
    pub(in crate::archive) mark: Option<RunMark>,
}

/// What a member searches for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::archive) enum SearchGoal {
    /// Its line and the newest heartbeat, because another member writes.
    Watch,
    /// The last entry of its line, because no member writes.
    Rescue,
    /// The last entry of its line, to write after it.
    Write,
    /// Lines of its cluster beside the one that it writes: a newer one, which readers would take, or an older
    /// one that the store did not show before, as a file share does that is not mounted.
    Beside(Timeline),
}

/// The result of a step.
#[derive(Debug)]
pub(in crate::archive) enum SearchOutcome {
    /// There is another task.
    Going,
    /// The log continues this line. It was also found to have continued the other one, an older line.
    Found(Box<TimelineEnd>, Option<Box<TimelineEnd>>),
    /// It has continued this line, which is older than the one that this member writes.
    Earlier(Box<TimelineEnd>),
    /// It continues none, as far as can be told.
    NotFound,
    /// The same task is to be repeated a little later.
    Later,
}

#[derive(Debug)]
enum SearchStep {
    Lines,
    /// List the heartbeats of the last line.
    Heartbeats(TimelineEnd),
    /// List its checkpoints, since it has no heartbeat.
    Checkpoints(TimelineEnd),
    /// List its runs, those after a name first.
    Runs(TimelineEnd, String),
    Confirm(TimelineEnd, RunMark),
    Compare(TimelineEnd, RunMark, Box<LogCursor>),
}

#[derive(Debug)]
pub(in crate::archive) struct TimelineSearch {
    cluster: u64,
    goal: SearchGoal,
    /// The lines that remain to be examined, oldest first.
    lines: Vec<Timeline>,
    /// The newest line, whoever began it.
    newest: Option<Timeline>,
    step: SearchStep,
    reads: u32,
    /// The line that the log was found to continue.
    pub(in crate::archive) known: Option<TimelineEnd>,
    /// Whether that was found just now, and the line before it is looked for.
    looks_back: bool,
    /// The line that was known until then.
    former: Option<TimelineEnd>,
    /// If the log begins too late to tell whether it continues a newer line than the one that was found: the
    /// end of the newest such line, and the log's first entry.
    pub(in crate::archive) unreached: Option<(Index, Index)>,
    /// The lines that the log does not continue.
    foreign: BTreeSet<Timeline>,
    /// A line that the log has continued until a copy wrote to it, while that is not marked there.
    pub(in crate::archive) fork: Option<(Timeline, TimelineFork)>,
    /// The lines before the one that this member writes: those that are dealt with, and those that will be
    /// at the end of this search.
    settled: BTreeSet<Timeline>,
    settling: Vec<Timeline>,
}

impl TimelineSearch {
    pub(in crate::archive) fn new(cluster: u64) -> TimelineSearch {
        TimelineSearch {
            cluster,
            goal: SearchGoal::Watch,
            lines: Vec::new(),
            newest: None,
            step: SearchStep::Lines,
            reads: 0,
            known: None,
            looks_back: false,
            former: None,
            unreached: None,
            foreign: BTreeSet::new(),
            fork: None,
            settled: BTreeSet::new(),
            settling: Vec::new(),
        }
    }

    /// A line that `member` begins at `date`. Readers take the last line for the newest, so it comes
    /// after all others, even if a clock was set back.
    pub(in crate::archive) fn begin_line(&mut self, date: u64, member: NodeId) -> Timeline {
        let after = self.newest.map_or(0, |line| line.begun.saturating_add(1));
        let line = Timeline { begun: date.max(after), member };
        self.newest = Some(line);
        self.settled.extend(self.known.map(|known| known.line));
        line
    }

    /// Begins again if the goal is a new one. Returns whether it is.
    pub(in crate::archive) fn aim_at(&mut self, goal: SearchGoal) -> bool {
        let is_new = self.goal != goal;
        if is_new {
            (self.goal, self.step) = (goal, SearchStep::Lines);
        }
        is_new
    }

    /// Begins again.
    pub(in crate::archive) fn restart(&mut self) {
        self.step = SearchStep::Lines;
    }

    /// Leaves a line that has another history from an entry on.
    pub(in crate::archive) fn leave_forked(&mut self, line: Timeline, first: Index) {
        self.fork = Some((line, TimelineFork { first }));
        self.disown(line);
    }

    /// The log does not continue this line, whatever was known of it.
    fn disown(&mut self, line: Timeline) {
        self.foreign.insert(line);
        self.known.take_if(|known| known.line == line);
    }

    /// Has the next search examine all lines again.
    pub(in crate::archive) fn forget_rejections(&mut self) {
        self.foreign.clear();
    }

    /// Whether no search is under way.
    pub(in crate::archive) fn is_idle(&self) -> bool {
        matches!(self.step, SearchStep::Lines)
    }

    pub(in crate::archive) fn is_foreign(&self, line: Timeline) -> bool {
        self.foreign.contains(&line)
    }

    pub(in crate::archive) fn task(&self) -> ArchiveTask {
        let cluster = self.cluster;
        match &self.step {
            SearchStep::Lines => ArchiveTask::Folders { folder: cluster_folder(cluster) },
            SearchStep::Heartbeats(end) => list(end.line.heartbeat_folder(cluster)),
            SearchStep::Checkpoints(end) => {
                ArchiveTask::Folders { folder: end.line.folder(cluster) }
            }
            SearchStep::Runs(end, after) => list_after(end.line.log_folder(cluster), after.clone()),
            SearchStep::Confirm(..) => ArchiveTask::Confirm,
            SearchStep::Compare(..) => ArchiveTask::ReadLog,
        }
    }

    /// Takes the result of a task.
    pub(in crate::archive) fn done(&mut self, result: TaskResult) -> SearchOutcome {
        match (core::mem::replace(&mut self.step, SearchStep::Lines), result) {
            (SearchStep::Lines, TaskResult::Names(names)) => return self.examine(&names),
            (SearchStep::Heartbeats(mut end), TaskResult::Objects(objects)) => {
                if TimelineFork::all(&objects).next().is_some() {
                    self.disown(end.line);
                    return self.examine_next();
                }
                end.add_heartbeat(Heartbeat::all(&objects).pop());
                let is_enough = self.goal == SearchGoal::Watch && end.heartbeat.is_some();
                self.step = match end.mark {
                    Some(mark) if is_enough && self.known_end(end.line).is_some() => {
                        return self.compare(end, mark);
                    }
                    // This member may have begun it, and lost its turn before the first checkpoint.
                    Some(_) if self.goal == SearchGoal::Watch && end.heartbeat.is_none() => {
                        SearchStep::Checkpoints(end)
                    }
                    Some(_) => SearchStep::Runs(end, RunName::bound(end.last)),
                    None => SearchStep::Checkpoints(end),
                };
            }
            (SearchStep::Checkpoints(mut end), TaskResult::Names(names)) => {
                let Some(newest) = CheckpointFolder::all(&names).pop() else {
                    return self.examine_next();
                };
                end.time = newest.time;
                self.step = SearchStep::Runs(end, RunName::bound_with(newest.index));
            }
            (SearchStep::Runs(mut end, after), TaskResult::Objects(objects)) => {
                end.add_runs(&objects);
                match (end.mark, self.goal) {
                    // Readers would take this line for the newest, and miss what is added to an older one.
                    (None, SearchGoal::Write) if after.is_empty() && !self.looks_back => {
                        return SearchOutcome::NotFound;
                    }
                    // Its first command may still be on its way.
                    (None, _) if after.is_empty() => return self.examine_next(),
                    // Perhaps nothing but elections followed the checkpoint.
                    (None, _) => self.step = SearchStep::Runs(end, String::new()),
                    (Some(mark), SearchGoal::Write) => self.step = SearchStep::Confirm(end, mark),
                    (Some(mark), _) => return self.compare(end, mark),
                }
            }
            (SearchStep::Confirm(end, mark), TaskResult::Confirmed(committed)) => {
                if end.last > committed {
                    return self.reject(end.line);
                }
                self.compare_next(end, mark);
            }
            // Only an answer to another task ends here.
            _ => {}
        }
        SearchOutcome::Going
    }

    /// Where a line ended when the log was last found to continue it.
    fn known_end(&self, line: Timeline) -> Option<TimelineEnd> {
        self.known.into_iter().chain(self.former).find(|known| known.line == line)
    }

    /// Goes on with the line's newest command, unless that is known.
    fn compare(&mut self, end: TimelineEnd, mark: RunMark) -> SearchOutcome {
        if self.known_end(end.line).is_some_and(|known| known.mark == Some(mark)) {
            return self.found(end);
        }
        self.compare_next(end, mark);
        SearchOutcome::Going
    }

    fn compare_next(&mut self, end: TimelineEnd, mark: RunMark) {
        self.reads = 0;
        self.step = SearchStep::Compare(end, mark, Box::new(LogCursor::new(mark.index)));
    }

    /// Looks for the line's newest command in the log.
    pub(in crate::archive) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
    ) -> Result<SearchOutcome, Unreadable> {
        let SearchStep::Compare(end, mark, cursor) = &mut self.step else {
            return Ok(SearchOutcome::Going);
        };
        let (end, mark) = (*end, *mark);
        // This member is behind, and may hold it later.
        if applied.0 < mark.index {
            return Ok(match self.known.filter(|known| known.line == end.line) {
                // It has nothing to add.
                Some(_) if self.goal == SearchGoal::Rescue => self.found(end),
                Some(known) => self.found(known),
                None => self.examine_next(),
            });
        }
        let read = cursor.read(source, applied, 1, 1)?;
        let is_known = self.known_end(end.line).is_some();
        let first = match read {
            CommittedEntries::Read { entries, .. } => match entries.first() {
                Some(found) if RunMark::of(&found.entry) == mark => return Ok(self.found(end)),
                Some(_) => return Ok(self.reject(end.line)),
                None if is_known => return Ok(self.found(end)),
                None if self.reads < READS_MAX => {
                    self.reads += 1;
                    return Ok(SearchOutcome::Later);
                }
                None => applied.0.next(),
            },
            CommittedEntries::Gone(_) if is_known => return Ok(self.found(end)),
            CommittedEntries::Gone(first) => first,
        };
        // After a snapshot from the leader, the log begins later. It may hold a later command.
        self.unreached = self.unreached.or((!self.looks_back).then_some((end.last, first)));
        Ok(self.examine_next())
    }

    fn found(&mut self, end: TimelineEnd) -> SearchOutcome {
        self.step = SearchStep::Lines;
        let (newer, older) = match (self.known, self.goal) {
            (_, SearchGoal::Beside(own)) if end.line < own => {
                self.settled.extend(self.settling.drain(..));
                return SearchOutcome::Earlier(Box::new(end));
            }
            (Some(known), _) if self.looks_back => (known, Some(end)),
            // A member that has just started may have the entries that the line before this one lacks.
            (None, SearchGoal::Watch | SearchGoal::Rescue) => {
                (self.known, self.looks_back) = (Some(end), true);
                return self.examine_next();
            }
            (known, SearchGoal::Beside(_)) => (end, known.filter(|known| known.line < end.line)),
            // The known line may have been left because a copy of the cluster writes it.
            (Some(known), _) if known.line < end.line => {
                (self.known, self.former, self.looks_back) = (Some(end), Some(known), true);
                self.lines = vec![known.line];
                return self.examine_next();
            }
            _ => (end, None),
        };
        self.known = Some(newer);
        SearchOutcome::Found(Box::new(newer), older.map(Box::new))
    }

    fn reject(&mut self, line: Timeline) -> SearchOutcome {
        // Otherwise another member writes, and its checks tell.
        let would_write = matches!(self.goal, SearchGoal::Write | SearchGoal::Rescue);
        match self.known.filter(|known| known.line == line && would_write).and_then(|it| it.mark) {
            Some(common) => self.leave_forked(line, common.index.next()),
            None => self.disown(line),
        }
        self.examine_next()
    }

    fn examine(&mut self, names: &[String]) -> SearchOutcome {
        self.lines = Timeline::all(names);
        self.newest = self.newest.max(self.lines.last().copied());
        self.lines.retain(|line| !self.foreign.contains(line));
        self.settling.clear();
        if let SearchGoal::Beside(own) = self.goal {
            let is_open = |line| !self.settled.contains(line) && !mutant!(LateLineIgnored);
            self.settling.extend(self.lines.iter().filter(|line| **line < own && is_open(*line)));
            self.lines.retain(|line| *line > own || self.settling.contains(line));
        }
        (self.looks_back, self.former, self.unreached) = (false, None, None);
        self.examine_next()
    }

    /// Goes on with the newest line that remains.
    fn examine_next(&mut self) -> SearchOutcome {
        let Some(line) = self.lines.pop() else {
            self.step = SearchStep::Lines;
            self.settled.extend(self.settling.drain(..));
            return match self.known.filter(|_| self.looks_back) {
                Some(end) => SearchOutcome::Found(Box::new(end), None),
                None => SearchOutcome::NotFound,
            };
        };
        let unknown =
            TimelineEnd { line, heartbeat: None, last: Index(0), time: line.begun, mark: None };
        self.step = SearchStep::Heartbeats(self.known_end(line).unwrap_or(unknown));
        SearchOutcome::Going
    }
}

impl TimelineEnd {
    fn add_heartbeat(&mut self, heartbeat: Option<Heartbeat>) {
        self.heartbeat = heartbeat;
        if let Some(Heartbeat { last, time, mark, .. }) = heartbeat {
            self.extend(last, time, mark);
        }
    }

    pub(super) fn add_runs(&mut self, objects: &[(String, u64)]) {
        for run in objects.iter().filter_map(|(name, _)| RunName::parse(name)) {
            self.extend(run.last, run.latest, run.mark);
        }
    }

    pub(in crate::archive) fn extend(&mut self, last: Index, time: u64, mark: Option<RunMark>) {
        if last > self.last {
            (self.last, self.time) = (last, time);
        }
        self.mark = self.mark.max(mark);
        assert!(self.mark.is_none_or(|mark| mark.index <= self.last), "a line holds its mark");
    }
}
