//! Stores the runs of another writer a second time, from this member's log. Only its writer knows the size of a
//! compressed run, so nobody else can tell whether it is whole until a heartbeat has counted it.
//!
//! A **duplicate** holds the same entries as its original, and its name sorts after the original's. From then on,
//! checks rely on the duplicate alone. The original stays, because it has the leader's times and may be being read.

use super::ledger::RunLedger;
use crate::archive::ArchiveTask;
use crate::archive::format::{DECOMPRESSED_BYTES_MAX, TimelineFormat};
use crate::archive::log_object::encode_run;
use crate::archive::names::{RUN_ENTRIES_MAX, RunName};
use crate::basics::{Index, Term};
use crate::storage::wal::{CommittedEntries, LogCursor, LogSource, Unreadable};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::vec::Vec;
use bytes::Bytes;

fn is_duplicate(run: &RunName, of: &RunName) -> bool {
    (run.first, run.last, run.mark) == (of.first, of.last, of.mark) && run > of
}

/// Records which of the listed runs are new to this writer and have a duplicate. One that has lost its duplicate is
/// of unknown size again, and so gets another.
pub(super) fn supersede_originals(runs: &[(RunName, u64)], ledger: &mut RunLedger) {
    let mut sorted = Vec::from_iter(runs);
    sorted.sort_unstable();
    for (at, (run, bytes)) in sorted.iter().enumerate() {
        let has_duplicate = sorted.get(at + 1).is_some_and(|(next, _)| is_duplicate(next, run));
        if has_duplicate && ledger.size(run).is_none() {
            ledger.supersede(run, *bytes);
        } else if !has_duplicate && ledger.is_superseded(run) {
            ledger.forget(run);
        }
    }
}

#[derive(Debug)]
pub(super) struct RunDuplication {
    cluster: u64,
    /// The runs that have not been read from the log yet.
    originals: BTreeSet<RunName>,
    cursor: LogCursor,
    /// The duplicate that is being written.
    put: Option<(RunName, Bytes)>,
}

impl RunDuplication {
    pub(super) fn new(cluster: u64, originals: BTreeSet<RunName>) -> RunDuplication {
        RunDuplication { cluster, originals, cursor: LogCursor::new(Index(1)), put: None }
    }

    pub(super) fn task(&self, folder: &str) -> ArchiveTask {
        match self.put.clone() {
            Some((run, bytes)) => ArchiveTask::Put { name: format!("{folder}{run}"), bytes },
            None => ArchiveTask::ReadLog,
        }
    }

    /// Prepares the next duplicate. Returns whether the log holds all of its entries.
    pub(super) fn read_log(
        &mut self,
        source: &mut dyn LogSource,
        applied: (Index, Term),
        format: &TimelineFormat,
    ) -> Result<bool, Unreadable> {
        let Some(original) = self.originals.pop_first() else { return Ok(false) };
        if self.cursor.next_index() != original.first {
            self.cursor = LogCursor::new(original.first);
        }
        let count = usize::try_from(original.last.next().0 - original.first.0);
        let count = count.unwrap_or(usize::MAX).min(RUN_ENTRIES_MAX);
        let mut entries = match self.cursor.read(source, applied, count, DECOMPRESSED_BYTES_MAX)? {
            CommittedEntries::Read { entries, .. } if !entries.is_empty() => entries,
            _ => return Ok(false),
        };
        // This member may have received them much later, or have another clock.
        for logged in &mut entries {
            logged.time = logged.time.max(original.earliest).min(original.latest);
        }
        let (run, plain) = encode_run(self.cluster, &entries);
        drop(entries);
        // Readers need only an upper bound of the times, so one millisecond more makes the name a new one.
        let run = RunName { latest: original.latest.saturating_add(1), ..run };
        self.put = is_duplicate(&run, &original).then(|| (run, format.pack_run(plain)));
        Ok(self.put.is_some())
    }

    /// The duplicate was `created` with this size. Otherwise its name was taken, by an object of unknown size.
    pub(super) fn stored(&mut self, created: Option<u64>, ledger: &mut RunLedger) {
        if let Some(((run, _), bytes)) = self.put.take().zip(created) {
            ledger.wrote(&run, bytes, created);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.originals.is_empty() && self.put.is_none()
    }
}
