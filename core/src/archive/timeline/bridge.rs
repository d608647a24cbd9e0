//! Joins two lines of one cluster. A leader that got its state as a snapshot may lack the entries after
//! the end of the archive, and begins a new line. Each member that knows both lines as its own records
//! that one follows the other, and adds the entries between them to the older one, if it has them.

use super::fill::{FillOutcome, RunFill};
use super::search::TimelineEnd;
use super::survey::EntryGap;
use crate::archive::names::{CheckpointFolder, CheckpointObject, RunName, Timeline};
use crate::archive::planner::{ArchiveEvent, ArchiveOptions};
use crate::archive::requests::{list, list_after};
use crate::archive::{ArchiveTask, TaskResult};
use crate::basics::{Index, Term};
use crate::storage::wal::{LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;
use bytes::Bytes;

/// How often the log is read again for an entry that is applied and not in it yet.
const READS_MAX: u32 = 3;
/// How far the earlier line is filled while nobody completes the later one.
const ALL: Index = Index(u64::MAX);

/// The result of a step.
#[derive(Debug)]
pub(in crate::archive) enum BridgeOutcome {
    /// There is another task.
    Going,
    /// There is another task after a pause.
    Later,
    /// This member has done what it can.
    Done(Option<ArchiveEvent>),
}

#[derive(Debug)]
enum BridgeStep {
    /// Record that the later line follows the earlier one.
    Link,
    /// List the checkpoints of the later line.
    Checkpoints,
    /// List the objects of the last of these, which is the oldest: is it whole?
    Whole(Vec<CheckpointFolder>),
    /// List the newest runs of the earlier line, which is to reach this entry.
    Runs(Index),
    /// Add the entries up to this one.
    Fill(Box<RunFill>, Index),
}

#[derive(Debug)]
pub(in crate::archive) struct TimelineBridge {
    cluster: u64,
    pub(in crate::archive) earlier: TimelineEnd,
    later: Timeline,
    /// Whether this member may have the entries between the two.
    pub(in crate::archive) fills: bool,
    step: BridgeStep,
    reads: u32,
}

impl TimelineBridge {
    pub(in crate::archive) fn new(
        cluster: u64,
        earlier: TimelineEnd,
        later: Timeline,
        fills: bool,
    ) -> TimelineBridge {
        let fills = fills && !mutant!(HoleBetweenLines);
        TimelineBridge { cluster, earlier, later, fills, step: BridgeStep::Link, reads: 0 }
    }

    /// Leads to the line that is written now: one that was given up may never get a checkpoint.
    pub(in crate::archive) fn lead_to(&mut self, later: Timeline) {
        assert!(self.earlier.line < later, "a line follows only older ones");
        if self.later != later {
            (self.later, self.step) = (later, BridgeStep::Link);
        }
    }

    pub(in crate::archive) fn task(&self) -> ArchiveTask {
        let (cluster, earlier) = (self.cluster, self.earlier.line);
        let folder = self.later.folder(cluster);
        match &self.step {
            BridgeStep::Link => {
                let name = format!("{}{earlier}", self.later.follows_folder(cluster));
                ArchiveTask::Put { name, bytes: Bytes::new() }
            }
            BridgeStep::Whole(folders) if let Some(oldest) = folders.last() => {
                list(format!("{folder}{oldest}/"))
            }
            BridgeStep::Checkpoints | BridgeStep::Whole(_) => ArchiveTask::Folders { folder },
            BridgeStep::Runs(_) => {
                list_after(earlier.log_folder(cluster), RunName::bound(self.earlier.last))
            }
            BridgeStep::Fill(fill, _) => fill.task(),
        }
    }

    /// Without a leader the later line may never get a checkpoint. Then the earlier one takes all entries.
    pub(in crate::archive) fn done(
        &mut self,
        result: TaskResult,
        is_leaderless: bool,
    ) -> BridgeOutcome {
        match (&mut self.step, result) {
            (BridgeStep::Link, _) if !self.fills => return BridgeOutcome::Done(None),
            (BridgeStep::Link, _) => self.step = BridgeStep::Checkpoints,
            (BridgeStep::Checkpoints, TaskResult::Names(names)) => {
                let mut folders = CheckpointFolder::all(&names);
                folders.reverse();
                self.step = BridgeStep::Whole(folders);
            }
            (BridgeStep::Whole(folders), TaskResult::Objects(objects)) => {
                if let Some(first) =
                    folders.pop().filter(|_| CheckpointObject::look_whole(&objects))
                {
                    self.step = BridgeStep::Runs(first.index);
                }
            }
            (&mut BridgeStep::Runs(last), TaskResult::Objects(objects)) => {
                self.earlier.add_runs(&objects);
                let TimelineEnd { line, last: end, time, .. } = self.earlier;
                let fill = RunFill::new(line, EntryGap { first: end.next(), last }, time);
                self.step = BridgeStep::Fill(Box::new(fill), last);
            }
            (BridgeStep::Fill(fill, _), _) => {
                if let Some((run, _)) = fill.stored() {
                    self.earlier.extend(run.last, run.latest, run.mark);
                }
            }
            // Only an answer to another task ends here.
            _ => {}
        }
        if matches!(&self.step, BridgeStep::Whole(folders) if folders.is_empty()) {
            if !is_leaderless {
                self.step = BridgeStep::Checkpoints;
                return BridgeOutcome::Later;
            }
            self.step = BridgeStep::Runs(ALL);
        }
        BridgeOutcome::Going
    }

    pub(in crate::archive) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        options: &ArchiveOptions,
    ) -> Result<BridgeOutcome, Unreadable> {
        let BridgeStep::Fill(fill, last) = &mut self.step else { return Ok(BridgeOutcome::Going) };
        let line = fill.line;
        let event = match fill.read_log(source, applied, options)? {
            FillOutcome::Going => return Ok(BridgeOutcome::Going),
            FillOutcome::Done => {
                fill.filled().map(|entries| ArchiveEvent::Filled { line, entries })
            }
            FillOutcome::Exhausted | FillOutcome::Gone(_) if *last == ALL => {
                self.step = BridgeStep::Checkpoints;
                return Ok(BridgeOutcome::Later);
            }
            FillOutcome::Exhausted if self.reads < READS_MAX => {
                self.reads += u32::from(applied.0 > fill.position());
                return Ok(BridgeOutcome::Later);
            }
            FillOutcome::Exhausted | FillOutcome::Gone(_) => {
                let entries = EntryGap { first: fill.position().next(), last: *last };
                Some(ArchiveEvent::Unfilled { line, entries })
            }
        };
        Ok(BridgeOutcome::Done(event))
    }
}
