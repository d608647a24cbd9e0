//! Checks that what a writer relies on is still in the store: its newest checkpoint, and the runs after
//! it, and that these runs are of its log. Then a heartbeat says so. Only names and sizes are looked at,
//! because a server may be unable to read what it has written.

use super::comparison::{ComparisonOutcome, RunComparison};
use super::duplication::{RunDuplication, supersede_originals};
use super::ledger::RunLedger;
use crate::archive::format::TimelineFormat;
use crate::archive::heartbeat::{Heartbeat, RunTally};
use crate::archive::names::{CheckpointSize, RunName, Timeline};
use crate::archive::requests::{list, list_after};
use crate::archive::timeline::fork::TimelineFork;
use crate::archive::timeline::survey::{EntryGap, entry_gaps};
use crate::archive::{ArchiveFormat, ArchiveTask, COMPRESSED_RUN_HEADER, TaskResult};
use crate::basics::{Index, Term};
use crate::storage::wal::{LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;

/// The most old heartbeats that one check deletes.
const DELETED_MAX: usize = 8;

/// How often one check duplicates runs. Once is enough unless a request of the last writer arrives late, or the
/// answer to one of this writer is lost.
const DUPLICATIONS_MAX: u32 = 3;

/// What the store no longer has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// An object of the checkpoint, or a part of one.
    Checkpoint,
    /// These entries, or some of them; the objects with them that are cut short; and the other runs with them.
    Entries(EntryGap, Vec<String>, BTreeSet<RunName>),
    /// A part of some run that an earlier writer has stored with these entries.
    Bytes(EntryGap),
}

/// The result of a step.
#[derive(Debug)]
pub(super) enum CheckOutcome {
    /// There is another task.
    Going,
    /// There is another task after a pause.
    Later,
    /// Something is missing.
    Lost(Loss),
    /// The line has these entries of another history.
    Forked(EntryGap),
    /// Nothing seems wrong, but there are runs that this member cannot vouch for.
    Unsure,
    /// The heartbeat is stored. It makes these objects needless.
    Passed(Vec<String>),
}

/// What earlier checks have shown.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckBasis {
    /// The last entry of the last heartbeat.
    pub(super) checked: Index,
    /// Whether the runs up to it are listed again.
    pub(super) is_full: bool,
    /// That heartbeat, if it is of an earlier writer and of the same checkpoint.
    pub(super) inherited: Option<Heartbeat>,
    /// The newest format that the checkpoint and the runs after it may have.
    pub(super) format: ArchiveFormat,
}

#[derive(Debug)]
enum CheckStep {
    Checkpoint,
    Runs,
    /// Confirm what is committed, because another process has written runs after those of this one.
    Confirm(Box<RunComparison>),
    Compare(Box<RunComparison>),
    /// Duplicate the runs whose sizes are unknown, then list the runs again.
    Duplicate(Box<RunDuplication>),
    Heartbeats,
    /// Store the heartbeat, which follows these.
    Put(Vec<Heartbeat>),
}

#[derive(Debug)]
pub(super) struct TimelineCheck {
    cluster: u64,
    line: Timeline,
    /// What is to be shown.
    pub(super) claim: Heartbeat,
    pub(super) basis: CheckBasis,
    /// The number of runs that were listed.
    pub(super) listed: usize,
    /// Those that are new or not before the checkpoint, and their sizes.
    runs: Vec<(RunName, u64)>,
    duplications: u32,
    step: CheckStep,
}

impl TimelineCheck {
    pub(super) fn new(
        cluster: u64,
        line: Timeline,
        claim: Heartbeat,
        basis: CheckBasis,
    ) -> TimelineCheck {
        let step = CheckStep::Checkpoint;
        TimelineCheck {
            cluster,
            line,
            claim,
            basis,
            listed: 0,
            runs: Vec::new(),
            duplications: 0,
            step,
        }
    }

    pub(super) fn task(&self) -> ArchiveTask {
        let TimelineCheck { cluster, line, claim, .. } = self;
        let checkpoint = claim.checkpoint.folder;
        match self.step {
            CheckStep::Checkpoint => list(format!("{}{checkpoint}/", line.folder(*cluster))),
            CheckStep::Runs => {
                let after = match self.basis.is_full {
                    true => RunName::bound_with(checkpoint.index),
                    false => RunName::bound(self.basis.checked.next()),
                };
                list_after(line.log_folder(*cluster), after)
            }
            CheckStep::Confirm(_) => ArchiveTask::Confirm,
            CheckStep::Compare(_) => ArchiveTask::ReadLog,
            CheckStep::Duplicate(ref duplication) => duplication.task(&line.log_folder(*cluster)),
            CheckStep::Heartbeats => list(line.heartbeat_folder(*cluster)),
            CheckStep::Put(_) => {
                ArchiveTask::Put { name: self.name(&self.heartbeat()), bytes: Bytes::new() }
            }
        }
    }

    /// The claim as it is stored.
    pub(super) fn heartbeat(&self) -> Heartbeat {
        self.claim.stored_in(self.basis.format)
    }

    fn name(&self, heartbeat: &Heartbeat) -> String {
        format!("{}{heartbeat}", self.line.heartbeat_folder(self.cluster))
    }

    fn checkpoint(&self) -> Index {
        self.claim.checkpoint.folder.index
    }

    /// The bytes of the listed runs after the checkpoint.
    pub(super) fn log_bytes(&self, ledger: &RunLedger) -> u64 {
        let later = self.runs.iter().filter(|(run, _)| run.first > self.checkpoint());
        RunTally::of(later.filter(|(run, _)| !ledger.is_superseded(run)).map(|it| it.1)).bytes
    }

    pub(super) fn done(
        &mut self,
        result: TaskResult,
        created: Option<u64>,
        ledger: &mut RunLedger,
    ) -> CheckOutcome {
        match (core::mem::replace(&mut self.step, CheckStep::Checkpoint), result) {
            (CheckStep::Checkpoint, TaskResult::Objects(objects)) => {
                let (found, expected) = (CheckpointSize::of(&objects), &mut self.claim.checkpoint);
                if expected.size == CheckpointSize::UNKNOWN {
                    expected.size = CheckpointSize::named(&objects).unwrap_or(expected.size);
                }
                if !found.reaches(expected.size) && !mutant!(CheckTrustsCheckpoint) {
                    return CheckOutcome::Lost(Loss::Checkpoint);
                }
                expected.size.bytes = found.bytes;
                self.step = CheckStep::Runs;
            }
            (CheckStep::Runs, TaskResult::Objects(objects)) => {
                let comparison = Box::new(self.sort_runs(&objects, ledger));
                self.step = match comparison.furthest() {
                    None => return self.judge(ledger),
                    Some(run) if run.last > self.claim.last => CheckStep::Confirm(comparison),
                    Some(_) => CheckStep::Compare(comparison),
                };
            }
            (CheckStep::Confirm(comparison), TaskResult::Confirmed(committed)) => {
                if let Some(entries) = comparison.entries().filter(|it| it.last > committed) {
                    return CheckOutcome::Forked(entries);
                }
                self.step = CheckStep::Compare(comparison);
            }
            (CheckStep::Duplicate(mut duplication), TaskResult::Done) => {
                duplication.stored(created, ledger);
                self.step = match duplication.is_done() {
                    true => CheckStep::Runs,
                    false => CheckStep::Duplicate(duplication),
                };
            }
            (CheckStep::Heartbeats, TaskResult::Objects(objects)) => {
                if let Some(TimelineFork { first }) = TimelineFork::all(&objects).min() {
                    let last = self.claim.last.max(first);
                    return CheckOutcome::Forked(EntryGap { first, last });
                }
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
            (step, _) => self.step = step,
        }
        CheckOutcome::Going
    }

    /// Takes the listing of the runs. Returns the comparison of those that may not be of this log.
    fn sort_runs(&mut self, objects: &[(String, u64)], ledger: &mut RunLedger) -> RunComparison {
        let from = self.checkpoint().min(self.basis.checked.next());
        let runs = objects.iter().filter_map(|(name, bytes)| Some((RunName::parse(name)?, *bytes)));
        self.runs = runs.filter(|(run, _)| run.last >= from).collect();
        self.listed = objects.len();
        if self.basis.format == ArchiveFormat::Compressed {
            supersede_originals(&self.runs, ledger);
        }
        let inherited = self.basis.inherited.filter(|it| self.tally(it) == it.runs);
        for (run, bytes) in &self.runs {
            let is_inherited = inherited.is_some_and(|it| run.first <= it.last);
            if is_inherited || mutant!(CheckTrustsOthersRuns) && ledger.size(run).is_none() {
                ledger.vouch(run, *bytes);
            }
        }
        // The search has compared a command. A copy may have had an election in place of the next one.
        let compared = self.basis.inherited.map(|it| it.mark.map_or(Index(0), |mark| mark.index));
        let is_open = |run: &RunName| {
            ledger.size(run).is_none() || compared.is_some_and(|index| run.last > index)
        };
        RunComparison::new(self.runs.iter().map(|(run, _)| *run).filter(is_open))
    }

    /// The listed runs that a heartbeat has counted, if nothing has changed since.
    fn tally(&self, heartbeat: &Heartbeat) -> RunTally {
        let is_counted =
            |run: &RunName| run.last >= self.checkpoint() && run.first <= heartbeat.last;
        RunTally::of(self.runs.iter().filter(|(run, _)| is_counted(run)).map(|it| it.1))
    }

    /// Carries out [`ArchiveTask::ReadLog`], with about `bytes` bytes.
    pub(super) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        bytes: usize,
        format: &TimelineFormat,
        ledger: &mut RunLedger,
    ) -> Result<CheckOutcome, Unreadable> {
        if let CheckStep::Duplicate(duplication) = &mut self.step {
            let is_held = duplication.read_log(source, applied, format)?;
            return Ok(if is_held { CheckOutcome::Going } else { CheckOutcome::Unsure });
        }
        let CheckStep::Compare(comparison) = &mut self.step else { return Ok(CheckOutcome::Going) };
        Ok(match comparison.read_log(source, applied, bytes)? {
            ComparisonOutcome::Going => CheckOutcome::Going,
            ComparisonOutcome::Later => CheckOutcome::Later,
            ComparisonOutcome::Differs(RunName { first, last, .. }) => {
                CheckOutcome::Forked(EntryGap { first, last })
            }
            ComparisonOutcome::Done => {
                let sizes = comparison.sizes().collect();
                self.vouch_for_compared(&sizes, ledger);
                self.judge(ledger)
            }
        })
    }

    /// Takes the sizes that compared runs have without compression. A smaller run that may be compressed is
    /// neither known to be whole nor known to be cut, so it is left out, and gets a duplicate.
    fn vouch_for_compared(&self, sizes: &BTreeMap<RunName, u64>, ledger: &mut RunLedger) {
        for (run, listed) in &self.runs {
            let is_plain =
                self.basis.format == ArchiveFormat::Plain && run.last > self.checkpoint();
            // A crash on a file share can leave this, and no compression explains it.
            let is_empty =
                *listed <= COMPRESSED_RUN_HEADER.len() as u64 && run.last > self.checkpoint();
            if let Some(size) =
                sizes.get(run).filter(|size| is_plain || is_empty || listed >= *size)
            {
                ledger.vouch(run, *size);
            }
        }
    }

    /// Decides whether the runs lead from the checkpoint to the end.
    fn judge(&mut self, ledger: &mut RunLedger) -> CheckOutcome {
        if let Some(loss) = self.missing_entries(ledger).filter(|_| !mutant!(CheckTrustsRuns)) {
            return CheckOutcome::Lost(loss);
        }
        let checkpoint = self.checkpoint();
        if let Some(before) = self.basis.inherited.filter(|it| self.tally(it) != it.runs) {
            let entries = EntryGap { first: checkpoint.next(), last: before.last };
            return match self.tally(&before).bytes < before.runs.bytes && checkpoint < before.last {
                true => CheckOutcome::Lost(Loss::Bytes(entries)),
                // A run that came late may hide that another one has shrunk.
                false => CheckOutcome::Unsure,
            };
        }
        let is_unknown = |run: &RunName| run.last > checkpoint && ledger.size(run).is_none();
        let unknown: BTreeSet<_> = self.runs.iter().map(|it| it.0).filter(is_unknown).collect();
        if !unknown.is_empty() {
            return self.duplicate(unknown);
        }
        self.runs.retain(|(run, _)| run.last >= checkpoint);
        self.runs.iter().for_each(|(run, bytes)| ledger.vouch(run, *bytes));
        let listed_from = if self.basis.is_full { Index(0) } else { self.basis.checked.next() };
        ledger.keep(listed_from..=self.claim.last, self.runs.iter().map(|(run, _)| run));
        self.claim.runs = ledger.tally(self.claim.last);
        self.step = CheckStep::Heartbeats;
        CheckOutcome::Going
    }

    /// Goes on with runs of unknown size. Without compression, those are runs that the log does not hold.
    fn duplicate(&mut self, runs: BTreeSet<RunName>) -> CheckOutcome {
        if self.basis.format == ArchiveFormat::Plain || self.duplications == DUPLICATIONS_MAX {
            return CheckOutcome::Unsure;
        }
        self.duplications += 1;
        self.step = CheckStep::Duplicate(Box::new(RunDuplication::new(self.cluster, runs)));
        CheckOutcome::Going
    }

    /// From the first entry that is missing to the last one. A run that is cut short or superseded is none.
    fn missing_entries(&self, ledger: &RunLedger) -> Option<Loss> {
        let is_cut = |(run, bytes): &(RunName, u64)| {
            ledger.size(run).is_some_and(|size| *bytes < size) && !mutant!(CheckTrustsSizes)
                || ledger.is_superseded(run)
        };
        let whole: Vec<_> = self.runs.iter().filter(|it| !is_cut(it)).map(|it| it.0).collect();
        let trusted = if self.basis.is_full { Index(0) } else { self.basis.checked };
        let gaps = entry_gaps(&whole, self.checkpoint().max(trusted), self.claim.last);
        let gap = EntryGap { first: gaps.first()?.first, last: gaps.last()?.last };
        let cut = self.runs.iter().filter(|it| is_cut(it)).map(|it| it.0);
        let cut: Vec<_> =
            cut.filter(|run| run.last >= gap.first && run.first <= gap.last).collect();
        // A run that goes may also hold entries before the checkpoint.
        let first = cut.iter().map(|run| run.first).fold(gap.first, Index::min);
        let folder = self.line.log_folder(self.cluster);
        // An original is not known to be whole, but neither to be cut, and only it has the leader's times.
        let (originals, cut): (Vec<_>, Vec<_>) =
            cut.into_iter().partition(|run| ledger.is_superseded(run));
        let names = cut.iter().map(|run| format!("{folder}{run}")).collect();
        let others = whole.into_iter().filter(|run| run.last >= first && run.first <= gap.last);
        Some(Loss::Entries(EntryGap { first, ..gap }, names, others.chain(originals).collect()))
    }
}
