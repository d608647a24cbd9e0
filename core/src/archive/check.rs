//! Checks that what a writer relies on is still in the store: its newest checkpoint, and the runs after
//! it. Then a heartbeat says so. Only names and sizes are looked at, because a server may be unable to
//! read what it has written.

use super::heartbeat::Heartbeat;
use super::names::{ArchiveLine, CheckpointObject, RunName};
use super::requests::{list, list_after};
use super::run::least_bytes;
use super::survey::{EntryGap, entry_gaps};
use super::{ArchiveTask, TaskResult};
use crate::types::Index;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The most old heartbeats that one check deletes.
const DELETED_MAX: usize = 8;

/// What the store no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// An object of the checkpoint, or a part of one.
    Checkpoint,
    /// These entries, or some of them.
    Entries(EntryGap),
}

/// The result of a step.
#[derive(Debug)]
pub(super) enum CheckOutcome {
    /// There is another task.
    Going,
    /// Something is missing.
    Lost(Loss),
    /// The heartbeat is stored. It makes these objects needless.
    Passed(Vec<String>),
}

#[derive(Debug)]
enum CheckStep {
    Checkpoint,
    Runs,
    Heartbeats,
    /// Store the heartbeat, which follows these.
    Put(Vec<Heartbeat>),
}

#[derive(Debug)]
pub(super) struct LineCheck {
    cluster: u64,
    line: ArchiveLine,
    /// What is to be shown.
    pub(super) claim: Heartbeat,
    /// The runs up to this entry are not listed again; `None` if all are.
    pub(super) trusted: Option<Index>,
    /// The number of runs that were listed, and the bytes of those after the checkpoint.
    pub(super) listed: usize,
    pub(super) log_bytes: u64,
    step: CheckStep,
}

impl LineCheck {
    pub(super) fn new(
        cluster: u64,
        line: ArchiveLine,
        claim: Heartbeat,
        trusted: Option<Index>,
    ) -> LineCheck {
        let step = CheckStep::Checkpoint;
        LineCheck { cluster, line, claim, trusted, listed: 0, log_bytes: 0, step }
    }

    pub(super) fn task(&self) -> ArchiveTask {
        let LineCheck { cluster, line, claim, .. } = self;
        let checkpoint = claim.checkpoint.folder;
        match self.step {
            CheckStep::Checkpoint => list(format!("{}{checkpoint}/", line.folder(*cluster))),
            CheckStep::Runs => {
                let after = match self.trusted {
                    Some(trusted) => RunName::bound(trusted.next()),
                    None => RunName::bound_with(checkpoint.index),
                };
                list_after(line.log_folder(*cluster), after)
            }
            CheckStep::Heartbeats => list(line.heartbeat_folder(*cluster)),
            CheckStep::Put(_) => ArchiveTask::Put { name: self.name(claim), bytes: Bytes::new() },
        }
    }

    fn name(&self, heartbeat: &Heartbeat) -> String {
        format!("{}{heartbeat}", self.line.heartbeat_folder(self.cluster))
    }

    pub(super) fn done(&mut self, result: TaskResult) -> CheckOutcome {
        match (&self.step, result) {
            (CheckStep::Checkpoint, TaskResult::Objects(objects)) => {
                if !self.has_checkpoint(&objects) && !mutant!(CheckTrustsCheckpoint) {
                    return CheckOutcome::Lost(Loss::Checkpoint);
                }
                self.step = CheckStep::Runs;
            }
            (CheckStep::Runs, TaskResult::Objects(objects)) => {
                if let Some(gap) =
                    self.missing_entries(&objects).filter(|_| !mutant!(CheckTrustsRuns))
                {
                    return CheckOutcome::Lost(Loss::Entries(gap));
                }
                self.step = CheckStep::Heartbeats;
            }
            (CheckStep::Heartbeats, TaskResult::Objects(objects)) => {
                let earlier = Heartbeat::all(&objects);
                self.claim.number = earlier.last().map_or(0, |it| it.number.saturating_add(1));
                self.step = CheckStep::Put(earlier);
            }
            (CheckStep::Put(earlier), TaskResult::Done) => {
                // One stays: a listing at this moment might miss both the old and the new one.
                let old = earlier.iter().rev().skip(1).take(DELETED_MAX);
                return CheckOutcome::Passed(old.map(|it| self.name(it)).collect());
            }
            // Only an answer to another task ends here.
            _ => {}
        }
        CheckOutcome::Going
    }

    fn has_checkpoint(&mut self, objects: &[(String, u64)]) -> bool {
        let own = || objects.iter().filter(|(name, _)| CheckpointObject::parse(name).is_some());
        let bytes = own().map(|(_, bytes)| bytes).sum();
        let expected = &mut self.claim.checkpoint;
        let is_whole = own().count() as u64 == expected.objects && bytes >= expected.bytes;
        expected.bytes = bytes;
        is_whole
    }

    /// From the first entry that is missing to the last one. A run that is too short for its name is none.
    fn missing_entries(&mut self, objects: &[(String, u64)]) -> Option<EntryGap> {
        let checkpoint = self.claim.checkpoint.folder.index;
        let mut runs = Vec::new();
        for (name, bytes) in objects {
            if let Some(run) = RunName::parse(name).filter(|run| *bytes >= least_bytes(run)) {
                self.log_bytes += if run.first > checkpoint { *bytes } else { 0 };
                runs.push(run);
            }
        }
        self.listed = objects.len();
        let gaps =
            entry_gaps(&runs, checkpoint.max(self.trusted.unwrap_or_default()), self.claim.last);
        Some(EntryGap { first: gaps.first()?.first, last: gaps.last()?.last })
    }
}
