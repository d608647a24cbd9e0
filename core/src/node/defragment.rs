//! Defragmentation: releases the space of removed versions, first in memory, then on disk.
//!
//! A compaction releases the memory of a chunk only when half of it is dead, so that little data is
//! rewritten. The rest is released on request, or when the quota needs the space.

use super::Node;
use crate::command::{Refusal, Reply};
use crate::limits::DEFRAGMENT_MAX;
use crate::output::Output;
use crate::types::{Index, Ticket};
use alloc::vec::Vec;

/// A defragmentation in progress.
#[derive(Debug, Default)]
pub(super) struct Defragmentation {
    /// The next chunk to process.
    chunk: u64,
    /// The requests that wait for its end.
    waiting_tickets: Vec<Ticket>,
}

impl Node {
    /// Starts a defragmentation. If one is in progress, a request restarts it, since more versions
    /// may have been removed meanwhile.
    pub(super) fn defragment(&mut self, asker: Option<Ticket>) {
        if self.raft.is_damaged() {
            return;
        }
        let under_way = self.defragmentation.get_or_insert_default();
        if let Some(asker) = asker {
            under_way.chunk = 0;
            under_way.waiting_tickets.push(asker);
        }
    }

    /// Runs one bounded step, once compactions have ended or pause. After the last step, a checkpoint
    /// rewrites the files.
    pub(super) fn run_defragment_step(&mut self) {
        let compacting = self.is_compacting();
        let Some(under_way) = self.defragmentation.as_mut().filter(|_| !compacting) else {
            return;
        };
        if let Some(next) = self.store.defragment_step(under_way.chunk, DEFRAGMENT_MAX) {
            under_way.chunk = next;
            return;
        }
        self.changed = true;
        // A member that has applied no entry has no state to store.
        if self.applied.0 > Index(0) {
            self.outputs.push_back(Output::Defragment);
            self.checkpoint_now();
        }
        self.end_defragmentation(None);
    }

    /// Answers the requests that wait for it.
    pub(super) fn end_defragmentation(&mut self, refusal: Option<Refusal>) {
        let askers = self.defragmentation.take().map(|ended| ended.waiting_tickets);
        let done = |asker| (asker, refusal.map_or(Ok(Reply::Done), Err));
        self.replies.extend(askers.into_iter().flatten().map(done));
    }
}
