//! Verifies that the timeline which this member writes can still be restored, and replaces what the store has lost.
//!
//! ```text
//!   confirm the commit ─► wait until archived ─► TimelineCheck ─┬─► intact: a heartbeat replaces the old ones
//!                                                               ├─► log objects are lost: write them again
//!                                                               ├─► one is not of this log: a new timeline
//!                                                               └─► otherwise: the writer takes a checkpoint
//! ```

mod check;
mod comparison;
mod duplication;
mod ledger;

use super::format::TimelineFormat;
use super::heartbeat::{Heartbeat, RunTally, StoredCheckpoint};
use super::planner::{ArchiveEvent, ArchiveOptions};
use super::requests::{Answer, Requests};
use super::timeline::fill::{FillOutcome, RunFill};
use super::timeline::search::TimelineEnd;
use super::timeline::survey::EntryGap;
use super::{ArchiveFormat, ArchiveTask, TaskResult};
use crate::basics::{Index, Instant, Term};
use crate::storage::wal::{LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use check::{CheckBasis, CheckOutcome, Loss, TimelineCheck};
use ledger::RunLedger;

/// The names that a store lists in one request. All runs since the checkpoint are listed so rarely that
/// this costs one request a check.
const LISTED_PER_CHECK: usize = 1000;

/// The most periods between two checkpoints that a store loses again and again.
const MENDING_PERIODS_MAX: u32 = 4;

/// Every write that was acknowledged at a moment is in the entries up to an index.
#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmation {
    pub(super) at: Instant,
    /// The same moment in milliseconds since 1970.
    pub(super) date: u64,
    pub(super) committed: Index,
}

/// What the writer has to know of a step.
#[derive(Debug)]
pub(super) enum Finding {
    /// A heartbeat for this moment is stored. If all runs since the checkpoint were listed: their bytes.
    Restorable(Heartbeat, Instant, Option<u64>),
    /// Something is lost.
    Lost(ArchiveEvent),
    /// It is stored again.
    Mended(ArchiveEvent),
    /// The line has these entries of another history.
    Forked(EntryGap),
}

#[derive(Debug)]
enum VerifierStep {
    /// Nothing until this time.
    Rest(Instant),
    /// Confirm what is committed at this moment.
    Confirm(Confirmation),
    /// Wait until that is in the line.
    Await(Confirmation),
    Check(Box<TimelineCheck>, Instant),
    /// Delete old heartbeats, then rest until this time.
    Delete(Vec<String>, Instant),
    /// Write lost entries again. These runs with them are cut short, and go once the log has yielded some.
    Refill(Box<RunFill>, Vec<String>),
    /// Delete those runs, whose names may be needed.
    Discard(Box<RunFill>, Vec<String>),
}

#[derive(Debug)]
pub(super) struct TimelineVerifier {
    options: ArchiveOptions,
    /// The newest whole checkpoint; `None` if there is none from which the runs lead to the line's end.
    relied: Option<StoredCheckpoint>,
    pub(super) ledger: RunLedger,
    /// The heartbeat of the writer before this one, until a check has passed or the checkpoint is another.
    inherited: Option<Heartbeat>,
    step: VerifierStep,
    requests: Requests,
    /// The last entry that was seen in the store, and how many checks may still trust the runs up to it.
    checked: Index,
    trusting_checks: usize,
    /// Checks in a row that found a loss.
    losses: u32,
    checkpoint_at: Instant,
}

impl TimelineVerifier {
    /// A confirmation that is at hand serves for the first check.
    pub(super) fn new(
        options: ArchiveOptions,
        inherited: Option<Heartbeat>,
        confirmed: Option<Confirmation>,
    ) -> TimelineVerifier {
        TimelineVerifier {
            options,
            relied: inherited.map(|heartbeat| heartbeat.checkpoint),
            ledger: RunLedger::default(),
            inherited,
            step: confirmed.map_or(VerifierStep::Rest(Instant(0)), VerifierStep::Await),
            requests: Requests::default(),
            checked: inherited.map_or(Index(0), |heartbeat| heartbeat.last),
            trusting_checks: 0,
            losses: 0,
            checkpoint_at: Instant(0),
        }
    }

    pub(super) fn relied(&self) -> Option<&StoredCheckpoint> {
        self.relied.as_ref()
    }

    /// Whether only a checkpoint makes the line restorable, and it is time for one.
    pub(super) fn needs_checkpoint(&self, now: Instant) -> bool {
        self.relied.is_none() && now >= self.checkpoint_at
    }

    /// Whether a heartbeat can be written without a further confirmation.
    pub(super) fn is_checking(&self) -> bool {
        matches!(self.step, VerifierStep::Await(_) | VerifierStep::Check(..))
    }

    pub(super) fn end_pause(&mut self, now: Instant) {
        self.requests.pause_until(now);
    }

    /// A checkpoint is whole. It is checked at once.
    pub(super) fn rely_on(&mut self, checkpoint: StoredCheckpoint) {
        (self.relied, self.inherited, self.trusting_checks) = (Some(checkpoint), None, 0);
        self.ledger.forget_before(checkpoint.folder.index);
        // Lost runs are still worth writing: they hold the moments before the checkpoint.
        if !matches!(
            self.step,
            VerifierStep::Await(_) | VerifierStep::Refill(..) | VerifierStep::Discard(..)
        ) {
            self.step = VerifierStep::Rest(Instant(0));
        }
    }

    /// When the next task is due, unless it waits for the writer.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.relied?;
        match self.step {
            VerifierStep::Await(_) => None,
            VerifierStep::Rest(until) => Some(until.max(self.requests.ready_at())),
            _ => Some(self.requests.ready_at()),
        }
    }

    pub(super) fn task(
        &mut self,
        now: Instant,
        date: u64,
        end: &TimelineEnd,
        format: ArchiveFormat,
    ) -> Option<ArchiveTask> {
        let checkpoint = self.relied?;
        match self.step {
            VerifierStep::Rest(until) if until > now => {}
            VerifierStep::Rest(_) | VerifierStep::Confirm(_) => {
                self.step =
                    VerifierStep::Confirm(Confirmation { at: now, date, committed: Index(0) });
            }
            VerifierStep::Await(Confirmation { at, date, committed })
                if end.last >= committed || mutant!(HeartbeatBeforeRuns) =>
            {
                let TimelineEnd { line, last, mark, .. } = *end;
                let runs = RunTally::default();
                let claim = Heartbeat { number: 0, time: date, last, mark, runs, checkpoint };
                let TimelineVerifier { checked, inherited, trusting_checks, .. } = *self;
                let basis =
                    CheckBasis { checked, is_full: trusting_checks == 0, inherited, format };
                let check = TimelineCheck::new(self.options.cluster, line, claim, basis);
                self.step = VerifierStep::Check(Box::new(check), at);
            }
            _ => {}
        }
        let task = match &self.step {
            VerifierStep::Rest(_) | VerifierStep::Await(_) => return None,
            VerifierStep::Confirm(_) => ArchiveTask::Confirm,
            VerifierStep::Check(check, _) => check.task(),
            VerifierStep::Delete(names, _) | VerifierStep::Discard(_, names) => {
                ArchiveTask::Delete { names: names.clone() }
            }
            VerifierStep::Refill(fill, _) => fill.task(),
        };
        self.requests.send(task, now)
    }

    pub(super) fn done(
        &mut self,
        answer: Answer,
        now: Instant,
        end: &TimelineEnd,
    ) -> Option<Finding> {
        // What a store refuses to delete does no harm, or is seen by the next check.
        match core::mem::replace(&mut self.step, VerifierStep::Rest(now)) {
            VerifierStep::Delete(_, until) => self.step = VerifierStep::Rest(until),
            VerifierStep::Discard(fill, _) => self.step = VerifierStep::Refill(fill, Vec::new()),
            step => {
                self.step = step;
                return self.receive(answer, now, end);
            }
        }
        None
    }

    fn receive(&mut self, answer: Answer, now: Instant, end: &TimelineEnd) -> Option<Finding> {
        let created = answer.created();
        match (&mut self.step, self.requests.receive(answer, now, &self.options)?) {
            (&mut VerifierStep::Confirm(asked), TaskResult::Confirmed(committed)) => {
                self.step = VerifierStep::Await(Confirmation { committed, ..asked });
            }
            (VerifierStep::Check(check, _), result) => {
                let outcome = check.done(result, created, &mut self.ledger);
                return self.conclude(outcome, now, end);
            }
            (VerifierStep::Refill(fill, _), _) => {
                let (run, bytes) = fill.stored()?;
                self.ledger.wrote(&run, bytes, created);
            }
            // Only an answer to another task ends here.
            _ => {}
        }
        None
    }

    /// Acts on a step of the check.
    fn conclude(
        &mut self,
        outcome: CheckOutcome,
        now: Instant,
        end: &TimelineEnd,
    ) -> Option<Finding> {
        match outcome {
            CheckOutcome::Going => {}
            CheckOutcome::Later => self.requests.pause_until(now.after(self.options.interval / 10)),
            CheckOutcome::Unsure => self.give_up_checkpoint(now),
            CheckOutcome::Lost(loss) => return Some(Finding::Lost(self.mend(loss, now, end))),
            CheckOutcome::Forked(entries) => return Some(Finding::Forked(entries)),
            CheckOutcome::Passed(old) => return Some(self.passed(old)),
        }
        None
    }

    fn passed(&mut self, old: Vec<String>) -> Finding {
        let VerifierStep::Check(check, at) = &self.step else {
            unreachable!("only a check passes")
        };
        let (heartbeat, at, is_full) = (check.claim, *at, check.basis.is_full);
        let relied = self.relied.map(|it| it.folder);
        assert!(relied == Some(heartbeat.checkpoint.folder), "a new checkpoint ends a check");
        assert!(heartbeat.last >= self.checked, "heartbeats never go back");
        let (stored, log_bytes) =
            (check.heartbeat(), is_full.then(|| check.log_bytes(&self.ledger)));
        self.trusting_checks = match is_full {
            true => check.listed / LISTED_PER_CHECK,
            false => self.trusting_checks.saturating_sub(1),
        };
        (self.relied, self.inherited) = (Some(heartbeat.checkpoint), None);
        (self.checked, self.losses) = (heartbeat.last, 0);
        let until = at.after(self.options.period());
        self.step = if old.is_empty() {
            VerifierStep::Rest(until)
        } else {
            VerifierStep::Delete(old, until)
        };
        Finding::Restorable(stored, at, log_bytes)
    }

    /// Lost runs are written again, once. After that, only a checkpoint helps.
    fn mend(&mut self, loss: Loss, now: Instant, end: &TimelineEnd) -> ArchiveEvent {
        let (line, relied) = (end.line, self.relied.expect("a check has a checkpoint").folder);
        (self.losses, self.trusting_checks) = (self.losses.saturating_add(1), 0);
        let event = match loss {
            Loss::Entries(entries, ..) | Loss::Bytes(entries) => {
                ArchiveEvent::EntriesLost { line, entries }
            }
            Loss::Checkpoint => ArchiveEvent::CheckpointLost { line, index: relied.index },
        };
        match loss {
            Loss::Entries(entries, cut, others) if self.losses == 1 => {
                let fill = RunFill::new(line, entries, relied.time).without(others);
                self.step = VerifierStep::Refill(Box::new(fill), cut);
            }
            _ => self.give_up_checkpoint(now),
        }
        event
    }

    fn give_up_checkpoint(&mut self, now: Instant) {
        let periods = self.losses.saturating_sub(2).min(MENDING_PERIODS_MAX);
        self.checkpoint_at = now.after(self.options.period() * periods);
        (self.relied, self.step) = (None, VerifierStep::Rest(now));
    }

    /// Carries out [`ArchiveTask::ReadLog`].
    pub(super) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        now: Instant,
        end: &TimelineEnd,
        format: &TimelineFormat,
    ) -> Option<Finding> {
        let VerifierStep::Check(check, _) = &mut self.step else {
            return self.read_lost(source, applied, now).map(Finding::Mended);
        };
        // What cannot be read cannot be vouched for.
        let outcome =
            check.read_log(source, applied, self.options.run_bytes, format, &mut self.ledger);
        self.conclude(outcome.unwrap_or(CheckOutcome::Unsure), now, end)
    }

    /// Reads lost entries from the log. If it does not yield them, a checkpoint has to do.
    fn read_lost(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        now: Instant,
    ) -> Option<ArchiveEvent> {
        let step = core::mem::replace(&mut self.step, VerifierStep::Rest(now));
        let VerifierStep::Refill(mut fill, cut) = step else { return None };
        match fill.read_log(source, applied, &self.options) {
            Ok(FillOutcome::Going) if cut.is_empty() => self.step = VerifierStep::Refill(fill, cut),
            Ok(FillOutcome::Going) => self.step = VerifierStep::Discard(fill, cut),
            Ok(FillOutcome::Done) => {
                let line = fill.line;
                return fill.filled().map(|entries| ArchiveEvent::Filled { line, entries });
            }
            Ok(FillOutcome::Exhausted | FillOutcome::Gone(_)) | Err(Unreadable) => {
                self.give_up_checkpoint(now);
            }
        }
        None
    }
}
