//! Entries that take several steps to apply. Raft goes on meanwhile, and reads get the state before the
//! entry; only later entries wait.
//!
//! The entry stays the next one in raft's log while its result is prepared. It is then applied like any
//! other, in one step that takes this result.

use super::Node;
use crate::command::{Command, Op, Refusal, Reply, Txn};
use crate::entry::{Entry, Payload, Proposal};
use crate::lease::Lessor;
use crate::limits::{SMALL_REQUEST_KEYS, STEP_KEYS};
use crate::mvcc::{Chunk, LargeWrite};
use crate::steps::Steps;
use crate::types::LeaseId;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The next entry, while its result is prepared. The store must not change meanwhile.
#[derive(Debug)]
pub(super) struct PreparedWrite {
    stage: Stage,
    is_revocation: bool,
    /// Chunks that the store has adopted since it was copied.
    adopted: Vec<Chunk>,
}

#[derive(Debug)]
enum Stage {
    Writing(Steps<LargeWrite>),
    /// The leases know of this many of its events.
    Leasing(Box<LargeWrite>, usize),
}

impl PreparedWrite {
    /// Runs one step. Returns whether the result is complete.
    fn step(&mut self, lessor: &mut Lessor) -> bool {
        if let Stage::Writing(steps) = &mut self.stage {
            let Some(write) = steps.step() else { return false };
            self.stage = Stage::Leasing(Box::new(write), 0);
        }
        let Stage::Leasing(write, known) = &mut self.stage else { unreachable!("it is written") };
        let events = write.events.as_deref().unwrap_or_default();
        for event in events.iter().skip(*known).take(STEP_KEYS) {
            lessor.follow(event);
            *known += 1;
        }
        *known == events.len()
    }

    pub(super) fn adopt(&mut self, chunks: &[Chunk]) {
        self.adopted.extend_from_slice(chunks);
    }
}

impl Node {
    /// Makes the node answer a large deletion or transaction with [`Reply::Point`]: the state after it, from
    /// which [`KvView::outline_written`](crate::mvcc::KvView::outline_written) reads the response in steps.
    /// By default the node builds the response, however large that is. No decision depends on this.
    pub fn reply_with_views(&mut self) {
        self.replies_with_views = true;
    }

    /// The keys that applying the next entry visits at most. If it is a large write, one step of it runs
    /// here, and `None` says that it needs more.
    pub(super) fn prepare(&mut self, entry: &Entry) -> Option<u64> {
        let Payload::Command(proposal) = &entry.payload else { return Some(1) };
        if self.prepared.is_none() {
            let small = self.small_write(&proposal.command);
            if let Some(keys) = small.or(mutant!(WritesAtOnce).then_some(1)) {
                return Some(keys);
            }
            if self.permit(proposal).is_err() {
                return Some(1);
            }
            // What cannot run beside a large write gets its turn between two.
            if self.steps_owed > 0 || self.has_answerable_requests() {
                return None;
            }
            let stage = Stage::Writing(self.begin_large_write(proposal));
            let is_revocation = matches!(*proposal.command, Command::Revoke { .. });
            self.prepared = Some(PreparedWrite { stage, is_revocation, adopted: Vec::new() });
        }
        let is_complete = self.prepared.as_mut()?.step(&mut self.lessor);
        is_complete.then_some(STEP_KEYS as u64)
    }

    /// Whether a lease has lost its keys, which are still there, to a revocation in progress.
    pub(super) fn is_revoking(&self) -> bool {
        self.prepared.as_ref().is_some_and(|write| write.is_revocation)
    }

    fn small_write(&self, command: &Command) -> Option<u64> {
        match command {
            Command::Revoke { lease } => {
                Some(1 + self.lessor.count_keys(*lease)).filter(|keys| *keys <= SMALL_REQUEST_KEYS)
            }
            _ => self.store.small_write(command),
        }
    }

    fn begin_large_write(&mut self, proposal: &Proposal) -> Steps<LargeWrite> {
        let mut leases = BTreeSet::new();
        match &*proposal.command {
            Command::Revoke { lease } => {
                return self.store.begin_large_removal(self.lessor.take_keys(*lease));
            }
            Command::Txn(txn) => find_known_leases(txn, &self.lessor, &mut leases),
            _ => {}
        }
        self.store.begin_large_write(Arc::clone(&proposal.command), leases)
    }

    /// Takes the prepared result of a proposal.
    pub(super) fn finish_large_write(
        &mut self,
        proposal: &Proposal,
        PreparedWrite { stage, adopted, .. }: PreparedWrite,
    ) -> Result<Reply, Refusal> {
        let Stage::Leasing(write, _) = stage else { unreachable!("the result is complete") };
        self.store = write.store;
        for chunk in &adopted {
            self.store.adopt(chunk);
        }
        let mut events = write.events?;
        // After several steps the earlier events are published, and these need no copy.
        if self.events.is_empty() {
            self.events = events;
        } else {
            self.events.append(&mut events);
        }
        match &*proposal.command {
            Command::Revoke { lease } => self.revoke(*lease),
            _ if !self.tickets.is_open(proposal.ticket) => Ok(Reply::Done),
            _ if self.replies_with_views => Ok(Reply::Point(self.view())),
            _ => {
                let steps = self.store.view().outline_written(Arc::clone(&proposal.command));
                Ok(steps.finish().whole())
            }
        }
    }
}

/// Adds the existing leases that the puts of a transaction name.
fn find_known_leases(txn: &Txn, lessor: &Lessor, known: &mut BTreeSet<LeaseId>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Put(put) if lessor.knows(put.lease) => _ = known.insert(put.lease),
            Op::Txn(txn) => find_known_leases(txn, lessor, known),
            Op::Put(_) | Op::Range(_) | Op::Delete(_) => {}
        }
    }
}
