//! Joins two lines of one cluster. A leader that got its state as a snapshot may lack the entries after
//! the end of the archive, and begins a new line. Each member that knows both lines as its own records
//! that one follows the other, and adds the entries between them to the older one, if it has them.

use super::fill::{FillOutcome, RunFill};
use super::names::{ArchiveLine, CheckpointFolder, CheckpointObject, RunName};
use super::planner::{ArchiveEvent, ArchiveOptions};
use super::requests::{list, list_after};
use super::search::LineEnd;
use super::survey::EntryGap;
use super::{ArchiveTask, TaskResult};
use crate::types::{Index, Term};
use crate::wal::{LogSource, Unreadable};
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
pub(super) enum BridgeOutcome {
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
pub(super) struct LineBridge {
    cluster: u64,
    pub(super) earlier: LineEnd,
    later: ArchiveLine,
    /// Whether this member may have the entries between the two.
    pub(super) fills: bool,
    step: BridgeStep,
    reads: u32,
}

impl LineBridge {
    pub(super) fn new(
        cluster: u64,
        earlier: LineEnd,
        later: ArchiveLine,
        fills: bool,
    ) -> LineBridge {
        let fills = fills && !mutant!(HoleBetweenLines);
        LineBridge { cluster, earlier, later, fills, step: BridgeStep::Link, reads: 0 }
    }

    /// Leads to the line that is written now: one that was given up may never get a checkpoint.
    pub(super) fn lead_to(&mut self, later: ArchiveLine) {
        assert!(self.earlier.line < later, "a line follows only older ones");
        if self.later != later {
            (self.later, self.step) = (later, BridgeStep::Link);
        }
    }

    pub(super) fn task(&self) -> ArchiveTask {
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
    pub(super) fn done(&mut self, result: TaskResult, is_leaderless: bool) -> BridgeOutcome {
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
                let LineEnd { line, last: end, time, .. } = self.earlier;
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

    pub(super) fn read_log(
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
