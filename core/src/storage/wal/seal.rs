//! Seals the end of an idle log, so that damage in its last batch is known as damage.
//!
//! Recovery takes a bad batch for an unfinished write, unless something behind it proves that it was
//! synced. Under load the next batch does that. If none comes, the proof is written for its own sake:
//! a batch without entries, or the header of the next segment if there is no room for one. Where a
//! write that only advanced the commit index is the proof already, that is synced.
//!
//! Raft stores a commit index only with its next entries, so the seal also carries the newest one. Without it, tools
//! that read a killed member's files would not know that its last writes were committed. A commit that comes after
//! the seal gets another one.

use super::record::{LogRecord, batch_bytes};
use super::{BatchInFlight, LogPlanner, OpenSegment};
use crate::basics::{Index, Instant, Term};
use crate::storage::disk::{DiskOp, File};
use alloc::vec::Vec;
use core::time::Duration;

/// How long the log is idle before it is sealed. A seal costs a sync, for which a write may have to
/// wait, so a client that writes one value after the other should never meet one.
const SEAL_DELAY: Duration = Duration::from_millis(200);

/// Whether the disk holds a proof that the last synced batch was synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seal {
    Present,
    Missing {
        /// The first time after that batch at which the planner was told the time.
        idle_since: Option<Instant>,
    },
    /// The next plan writes it, unless a write comes first.
    Due,
}

impl LogPlanner {
    /// Takes the time. Returns when the seal will be due, if one is missing.
    pub(crate) fn tick(&mut self, now: Instant) -> Option<Instant> {
        let Seal::Missing { idle_since } = &mut self.seal else { return None };
        if !self.flights.is_empty() || mutant!(NeverSealed) {
            return None;
        }
        let due = idle_since.get_or_insert(now).after(SEAL_DELAY);
        if due <= now {
            self.seal = Seal::Due;
        }
        (due > now).then_some(due)
    }

    /// Takes the last applied entry, which needs a seal unless the log has it as committed.
    pub(crate) fn set_applied(&mut self, entry: (Term, Index)) {
        self.applied = entry;
        match self.unrecorded_commit() {
            Some(index) if self.commits_change(index) => self.seal = Seal::Due,
            Some(_) if self.seal == Seal::Present => self.seal = Seal::Missing { idle_since: None },
            _ => {}
        }
    }

    /// Makes a missing seal due at once.
    pub(crate) fn seal(&mut self) {
        if self.seal != Seal::Present {
            self.seal = Seal::Due;
        }
    }

    /// The operations that seal the log, if that is due.
    pub(super) fn poll_seal(&mut self) -> Option<Vec<DiskOp>> {
        let tail = self.tail.filter(|_| self.seal == Seal::Due)?;
        let mut ops = Vec::new();
        let mut synced = tail.offset;
        let commit = self.advance_commit();
        if self.ends_with_commit || commit.is_some() {
            synced += batch_bytes(commit.as_ref().map_or(0, LogRecord::bytes));
            if synced > tail.len {
                self.needs_segment = true;
                return self.poll();
            }
            if mutant!(SealProvesNothing) {
                self.tail = Some(OpenSegment { synced: 0, ..tail });
            }
            ops.push(self.append_batch(commit.as_slice(), self.time));
        }
        ops.push(DiskOp::Sync { file: File::Segment(tail.number) });
        (self.seal, self.ends_with_commit) = (Seal::Present, false);
        self.flights.push_back(BatchInFlight { mark: None, synced, restated: false });
        Some(ops)
    }

    fn advance_commit(&mut self) -> Option<LogRecord> {
        self.hard.commit = self.unrecorded_commit()?;
        self.hard_written = self.hard;
        Some(LogRecord::Hard(self.hard))
    }

    /// The applied entry, if the written log holds it as uncommitted. One that came with a snapshot may be of another
    /// history.
    fn unrecorded_commit(&self) -> Option<Index> {
        let (term, index) = self.applied;
        let is_written = || self.staged.is_empty() && self.term_at(index) == Some(term);
        (index > self.hard.commit && is_written()).then_some(index)
    }

    /// Whether this commit index is the first to cover the newest membership change. Such a one is synced at once: a
    /// member that forgets it counts votes by the old membership, of which it may never reach a quorum again.
    pub(super) fn commits_change(&self, commit: Index) -> bool {
        self.hard.commit < self.last_change && self.last_change <= commit
    }
}
