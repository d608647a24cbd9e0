//! Guards the line that this member writes: decides when it is checked, and how a loss is mended.
//!
//! ```text
//!   confirm what is committed ─► wait for its runs ─► LineCheck ─┬─► heartbeat, delete old ones
//!                                                                ├─► runs are lost: write them again
//!                                                                └─► else: the writer takes a checkpoint
//! ```

use super::check::{CheckOutcome, LineCheck, Loss};
use super::fill::{FillOutcome, RunFill};
use super::heartbeat::{Heartbeat, StoredCheckpoint};
use super::planner::{ArchiveEvent, ArchiveOptions};
use super::requests::{Answer, Requests};
use super::search::LineEnd;
use super::{ArchiveTask, TaskResult};
use crate::types::{Index, Instant, Term};
use crate::wal::{LogSource, Unreadable};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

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
}

#[derive(Debug)]
enum WardenStep {
    /// Nothing until this time.
    Rest(Instant),
    /// Confirm what is committed at this moment.
    Confirm(Confirmation),
    /// Wait until that is in the line.
    Await(Confirmation),
    Check(Box<LineCheck>, Instant),
    /// Delete old heartbeats, then rest until this time.
    Delete(Vec<String>, Instant),
    Refill(Box<RunFill>),
}

#[derive(Debug)]
pub(super) struct LineWarden {
    options: ArchiveOptions,
    /// The newest whole checkpoint; `None` if there is none from which the runs lead to the line's end.
    relied: Option<StoredCheckpoint>,
    step: WardenStep,
    requests: Requests,
    /// The last entry that was seen in the store, and how many checks may still trust the runs up to it.
    checked: Index,
    trusting_checks: usize,
    /// Checks in a row that found a loss.
    losses: u32,
    checkpoint_at: Instant,
}

impl LineWarden {
    /// A confirmation that is at hand serves for the first check.
    pub(super) fn new(
        options: ArchiveOptions,
        relied: Option<StoredCheckpoint>,
        confirmed: Option<Confirmation>,
    ) -> LineWarden {
        LineWarden {
            options,
            relied,
            step: confirmed.map_or(WardenStep::Rest(Instant(0)), WardenStep::Await),
            requests: Requests::default(),
            checked: Index(0),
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
        matches!(self.step, WardenStep::Await(_) | WardenStep::Check(..))
    }

    pub(super) fn end_pause(&mut self, now: Instant) {
        self.requests.pause_until(now);
    }

    /// A checkpoint is whole. It is checked at once.
    pub(super) fn rely_on(&mut self, checkpoint: StoredCheckpoint) {
        (self.relied, self.trusting_checks) = (Some(checkpoint), 0);
        // Lost runs are still worth writing: they hold the moments before the checkpoint.
        if !matches!(self.step, WardenStep::Await(_) | WardenStep::Refill(_)) {
            self.step = WardenStep::Rest(Instant(0));
        }
    }

    /// When the next task is due, unless it waits for the writer.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.relied?;
        match self.step {
            WardenStep::Await(_) => None,
            WardenStep::Rest(until) => Some(until.max(self.requests.ready_at())),
            _ => Some(self.requests.ready_at()),
        }
    }

    pub(super) fn task(&mut self, now: Instant, date: u64, end: &LineEnd) -> Option<ArchiveTask> {
        let checkpoint = self.relied?;
        match self.step {
            WardenStep::Rest(until) if until > now => {}
            WardenStep::Rest(_) | WardenStep::Confirm(_) => {
                self.step =
                    WardenStep::Confirm(Confirmation { at: now, date, committed: Index(0) });
            }
            WardenStep::Await(Confirmation { at, date, committed })
                if end.last >= committed || mutant!(HeartbeatBeforeRuns) =>
            {
                let LineEnd { line, last, mark, .. } = *end;
                let claim = Heartbeat { number: 0, time: date, last, mark, checkpoint };
                let trusted = (self.trusting_checks > 0).then_some(self.checked);
                let check = LineCheck::new(self.options.cluster, line, claim, trusted);
                self.step = WardenStep::Check(Box::new(check), at);
            }
            _ => {}
        }
        let task = match &self.step {
            WardenStep::Rest(_) | WardenStep::Await(_) => return None,
            WardenStep::Confirm(_) => ArchiveTask::Confirm,
            WardenStep::Check(check, _) => check.task(),
            WardenStep::Delete(names, _) => ArchiveTask::Delete { names: names.clone() },
            WardenStep::Refill(fill) => fill.task(),
        };
        self.requests.send(task, now)
    }

    pub(super) fn done(&mut self, answer: Answer, now: Instant, end: &LineEnd) -> Option<Finding> {
        // What a store refuses to delete does no harm.
        if let WardenStep::Delete(_, until) = self.step {
            self.step = WardenStep::Rest(until);
            return None;
        }
        match (&mut self.step, self.requests.receive(answer, now, &self.options)?) {
            (&mut WardenStep::Confirm(asked), TaskResult::Confirmed(committed)) => {
                self.step = WardenStep::Await(Confirmation { committed, ..asked });
            }
            (WardenStep::Check(check, at), result) => match check.done(result) {
                CheckOutcome::Going => {}
                CheckOutcome::Lost(loss) => return Some(Finding::Lost(self.mend(loss, now, end))),
                CheckOutcome::Passed(old) => {
                    let (heartbeat, at, is_full) = (check.claim, *at, check.trusted.is_none());
                    let log_bytes = is_full.then_some(check.log_bytes);
                    self.trusting_checks = match is_full {
                        true => check.listed / LISTED_PER_CHECK,
                        false => self.trusting_checks.saturating_sub(1),
                    };
                    self.passed(&heartbeat, old, at);
                    return Some(Finding::Restorable(heartbeat, at, log_bytes));
                }
            },
            (WardenStep::Refill(fill), _) => fill.stored(),
            // Only an answer to another task ends here.
            _ => {}
        }
        None
    }

    fn passed(&mut self, heartbeat: &Heartbeat, old: Vec<String>, at: Instant) {
        (self.relied, self.checked, self.losses) = (Some(heartbeat.checkpoint), heartbeat.last, 0);
        let until = at.after(self.options.period());
        self.step =
            if old.is_empty() { WardenStep::Rest(until) } else { WardenStep::Delete(old, until) };
    }

    /// Lost runs are written again, once. After that, only a checkpoint helps.
    fn mend(&mut self, loss: Loss, now: Instant, end: &LineEnd) -> ArchiveEvent {
        let (line, relied) = (end.line, self.relied.map(|it| it.folder));
        (self.losses, self.trusting_checks) = (self.losses.saturating_add(1), 0);
        match loss {
            Loss::Entries(entries) if self.losses == 1 => {
                let time = relied.map_or(line.begun, |folder| folder.time);
                self.step = WardenStep::Refill(Box::new(RunFill::new(line, entries, time)));
            }
            _ => self.give_up_checkpoint(now),
        }
        match loss {
            Loss::Entries(entries) => ArchiveEvent::EntriesLost { line, entries },
            Loss::Checkpoint => {
                ArchiveEvent::CheckpointLost { line, index: relied.map_or(Index(0), |it| it.index) }
            }
        }
    }

    fn give_up_checkpoint(&mut self, now: Instant) {
        let periods = self.losses.saturating_sub(2).min(MENDING_PERIODS_MAX);
        self.checkpoint_at = now.after(self.options.period() * periods);
        (self.relied, self.step) = (None, WardenStep::Rest(now));
    }

    /// Reads lost entries from the log. If it does not yield them, a checkpoint has to do.
    pub(super) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        now: Instant,
    ) -> Option<ArchiveEvent> {
        let WardenStep::Refill(fill) = &mut self.step else { return None };
        match fill.read_log(source, applied, &self.options) {
            Ok(FillOutcome::Going) => {}
            Ok(FillOutcome::Done) => {
                let (line, filled) = (fill.line, fill.filled());
                self.step = WardenStep::Rest(now);
                return filled.map(|entries| ArchiveEvent::Filled { line, entries });
            }
            Ok(FillOutcome::Exhausted | FillOutcome::Gone(_)) | Err(Unreadable) => {
                self.give_up_checkpoint(now);
            }
        }
        None
    }
}
