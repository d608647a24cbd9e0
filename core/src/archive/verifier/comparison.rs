//! Compares runs that another process wrote with this member's log. A server does not read objects, but the
//! name of a run tells its last command, and the log tells how large the run has to be.

use crate::archive::log_object::{HEADER_BYTES, command, entry_bytes};
use crate::archive::names::{RUN_ENTRIES_MAX, RunMark, RunName};
use crate::archive::timeline::survey::EntryGap;
use crate::basics::{Index, Term};
use crate::storage::wal::{CommittedEntries, LogCursor, LogSource, LoggedEntry, Unreadable};
use alloc::vec::Vec;

/// How often the log is read again for an entry that is committed and not in it yet.
const READS_MAX: u32 = 10;

/// The result of reading the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ComparisonOutcome {
    /// There is more to read.
    Going,
    /// There is more to read after a pause.
    Later,
    /// No run differs from what the log holds of it.
    Done,
    /// This run is not of this log.
    Differs(RunName),
}

/// A run, and the number and the size of those of its entries that were read.
#[derive(Debug)]
struct ComparedRun {
    name: RunName,
    entries: u64,
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct RunComparison {
    runs: Vec<ComparedRun>,
    cursor: LogCursor,
    reads: u32,
}

impl RunComparison {
    pub(super) fn new(runs: impl Iterator<Item = RunName>) -> RunComparison {
        let mut runs: Vec<_> =
            runs.map(|name| ComparedRun { name, entries: 0, bytes: 0 }).collect();
        runs.sort_unstable_by_key(|run| run.name);
        let first = runs.first().map_or(Index(1), |run| run.name.first);
        RunComparison { runs, cursor: LogCursor::new(first), reads: 0 }
    }

    /// The run that ends last.
    pub(super) fn furthest(&self) -> Option<RunName> {
        self.runs.iter().map(|run| run.name).max_by_key(|run| run.last)
    }

    /// The entries of all runs.
    pub(super) fn entries(&self) -> Option<EntryGap> {
        Some(EntryGap { first: self.runs.first()?.name.first, last: self.furthest()?.last })
    }

    /// The runs that the log holds whole, and their sizes without compression and encryption.
    pub(super) fn sizes(&self) -> impl Iterator<Item = (RunName, u64)> {
        let whole = self.runs.iter().filter(|it| it.entries > it.name.last.0 - it.name.first.0);
        whole.map(|run| (run.name, HEADER_BYTES as u64 + run.bytes))
    }

    /// Compares the next entries, of about `bytes` bytes.
    pub(super) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        bytes: usize,
    ) -> Result<ComparisonOutcome, Unreadable> {
        match self.cursor.read(source, applied, RUN_ENTRIES_MAX, bytes)? {
            CommittedEntries::Gone(first) => self.cursor = LogCursor::new(first),
            CommittedEntries::Read { entries, .. } if entries.is_empty() => {
                self.reads += 1;
                let waits = self.reads < READS_MAX;
                return Ok(if waits { ComparisonOutcome::Later } else { ComparisonOutcome::Done });
            }
            CommittedEntries::Read { entries, .. } => {
                for run in &mut self.runs {
                    if !run.add(&entries) {
                        return Ok(ComparisonOutcome::Differs(run.name));
                    }
                }
            }
        }
        let goes_on = self.furthest().is_some_and(|run| run.last >= self.cursor.next_index());
        Ok(if goes_on { ComparisonOutcome::Going } else { ComparisonOutcome::Done })
    }
}

impl ComparedRun {
    /// Counts its part of consecutive entries. Returns whether they fit its name.
    fn add(&mut self, entries: &[LoggedEntry]) -> bool {
        let RunName { first, last, mark, .. } = self.name;
        let before = |index| entries.partition_point(|it| it.entry.index < index);
        let own = &entries[before(first)..before(last.next())];
        self.entries += own.len() as u64;
        self.bytes += own.iter().map(|it| entry_bytes(&it.entry) as u64).sum::<u64>();
        own.iter().all(|LoggedEntry { entry, .. }| match mark {
            Some(mark) if entry.index < mark.index => true,
            Some(mark) if entry.index == mark.index => RunMark::of(entry) == mark,
            _ => command(entry).is_none(),
        })
    }
}
