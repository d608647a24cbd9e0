//! Copies entries of the log into a line, apart from the runs that its writer adds at the end. They are not
//! compressed, because only the writer knows whether the line allows that.

use super::survey::EntryGap;
use crate::archive::ArchiveTask;
use crate::archive::log_object::encode_run;
use crate::archive::names::{RUN_ENTRIES_MAX, RunName, Timeline};
use crate::archive::planner::ArchiveOptions;
use crate::basics::{Index, Term};
use crate::storage::wal::{CommittedEntries, LogCursor, LogSource, Unreadable};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use bytes::Bytes;

/// The result of reading the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::archive) enum FillOutcome {
    /// There is another task.
    Going,
    /// All entries are stored.
    Done,
    /// The log has no further entry that is known to be committed.
    Exhausted,
    /// The log no longer holds the next entry. It begins with this one.
    Gone(Index),
}

#[derive(Debug)]
pub(in crate::archive) struct RunFill {
    pub(in crate::archive) line: Timeline,
    wanted: EntryGap,
    existing: BTreeSet<RunName>,
    cursor: LogCursor,
    /// The run that is being written, and the name of its object.
    put: Option<(RunName, String, Bytes)>,
}

impl RunFill {
    /// `time` is for entries that have none in the log, and not later than theirs.
    pub(in crate::archive) fn new(line: Timeline, wanted: EntryGap, time: u64) -> RunFill {
        let cursor = LogCursor::new(wanted.first).with_time(time);
        RunFill { line, wanted, existing: BTreeSet::new(), cursor, put: None }
    }

    /// Leaves out runs that the line has. They may be compressed, and so smaller than what would be sent.
    pub(in crate::archive) fn without(self, existing: BTreeSet<RunName>) -> RunFill {
        RunFill { existing, ..self }
    }

    /// The last entry that was read from the log.
    pub(super) fn position(&self) -> Index {
        self.cursor.next_index().prev()
    }

    /// The entries that were read from the log, if any.
    pub(in crate::archive) fn filled(&self) -> Option<EntryGap> {
        let (first, last) = (self.wanted.first, self.position());
        (first <= last).then_some(EntryGap { first, last })
    }

    pub(in crate::archive) fn task(&self) -> ArchiveTask {
        match self.put.clone() {
            Some((_, name, bytes)) => ArchiveTask::Put { name, bytes },
            None => ArchiveTask::ReadLog,
        }
    }

    /// The run is stored. Returns it and its size.
    pub(in crate::archive) fn stored(&mut self) -> Option<(RunName, u64)> {
        self.put.take().map(|(run, _, bytes)| (run, bytes.len() as u64))
    }

    pub(in crate::archive) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        options: &ArchiveOptions,
    ) -> Result<FillOutcome, Unreadable> {
        let left = self.wanted.last.0.saturating_sub(self.position().0);
        let count = usize::try_from(left).unwrap_or(usize::MAX).min(RUN_ENTRIES_MAX);
        if count == 0 {
            return Ok(FillOutcome::Done);
        }
        Ok(match self.cursor.read(source, applied, count, options.run_bytes)? {
            CommittedEntries::Read { entries, .. } if entries.is_empty() => FillOutcome::Exhausted,
            CommittedEntries::Read { entries, .. } => {
                let (run, bytes) = encode_run(options.cluster, &entries);
                let EntryGap { first, last } = self.wanted;
                assert!(first <= run.first && run.last <= last, "only wanted entries are added");
                let name = format!("{}{run}", self.line.log_folder(options.cluster));
                self.put = (!self.existing.contains(&run)).then_some((run, name, bytes));
                FillOutcome::Going
            }
            CommittedEntries::Gone(first) => FillOutcome::Gone(first),
        })
    }
}
