//! Entries that take several steps to apply. Raft goes on meanwhile, and reads get the state before the
//! entry; only later entries wait.
//!
//! The entry stays the next one in raft's log while its result is prepared. It is then applied like any
//! other, in one step that takes this result.

use super::Node;
use crate::command::{Command, Event, Refusal, Reply};
use crate::entry::{Entry, Payload, Proposal};
use crate::lease::Lessor;
use crate::limits::{SMALL_REQUEST_KEYS, STEP_KEYS};
use crate::mvcc::{LargeWrite, OmittedEvents};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The next entry, while its result is prepared. The store must not change meanwhile.
#[derive(Debug)]
pub(super) struct PreparedWrite {
    pub(super) write: LargeWrite,
    is_revocation: bool,
    /// All its events, or none once they are omitted.
    events: Vec<Event>,
    omitted: Option<OmittedEvents>,
    /// The size of the omitted records.
    omitted_bytes: usize,
}

impl PreparedWrite {
    /// Runs one step. Returns whether the result is complete.
    fn step(&mut self, lessor: &mut Lessor, events_max: usize) -> bool {
        for event in self.write.step(&|lease| lessor.knows(lease)) {
            lessor.follow(&event);
            self.events.push(event);
        }
        if self.omitted.is_some() || self.events.len() > events_max {
            self.omit_events();
        }
        self.write.is_complete()
    }

    pub(super) fn omit_events(&mut self) {
        for event in core::mem::take(&mut self.events) {
            self.omitted.get_or_insert_with(|| OmittedEvents::of(&event)).include(&event.key);
            self.omitted_bytes += event.record.len();
        }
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
            self.prepared = Some(self.begin_large_write(proposal));
        }
        let events_max = match (self.discards_events, self.raft.can_spill()) {
            (true, _) => 0,
            (false, true) => self.raft.budget().events(),
            (false, false) => usize::MAX,
        };
        let is_complete = self.prepared.as_mut()?.step(&mut self.lessor, events_max);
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

    fn begin_large_write(&mut self, proposal: &Proposal) -> PreparedWrite {
        let (write, is_revocation) = match *proposal.command {
            Command::Revoke { lease } => {
                (self.store.begin_large_removal(self.lessor.take_keys(lease)), true)
            }
            _ => (self.store.begin_large_write(&proposal.command), false),
        };
        PreparedWrite { write, is_revocation, events: Vec::new(), omitted: None, omitted_bytes: 0 }
    }

    /// Takes the prepared result of a proposal.
    pub(super) fn finish_large_write(
        &mut self,
        proposal: &Proposal,
        PreparedWrite { write, mut events, omitted, omitted_bytes, .. }: PreparedWrite,
    ) -> Result<Reply, Refusal> {
        let (store, refusal) = write.finish();
        self.store = store;
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        if let Some(omitted) = omitted {
            self.add_omitted(omitted);
            self.checkpoints.count_applied(omitted_bytes);
        }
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

    /// Adds to what the next batch lacks.
    fn add_omitted(&mut self, mut omitted: OmittedEvents) {
        if let Some(earlier) = self.store.view().omitted_after(self.before) {
            omitted.include(&earlier.lowest);
            omitted.include(&earlier.highest);
        }
        self.store.set_omitted(Some(omitted));
    }
}
