//! Entries that take several steps to apply. Raft goes on meanwhile, and reads get the state before the
//! entry; only later entries wait.
//!
//! The entry stays the next one in raft's log while its result is prepared. It is then applied like any
//! other, in one step that takes this result.

use super::{KeptEvents, StateMachine};
use crate::basics::limits::SMALL_REQUEST_KEYS;
use crate::command::{Command, Event, Refusal};
use crate::node::checkpoints::ChangedBytes;
use crate::raft::Budget;
use crate::store::Reply;
use crate::store::lease::Lessor;
use crate::store::mvcc::{LargeWrite, OmittedEvents};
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
    omitted_bytes: ChangedBytes,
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

    fn omit_events(&mut self) {
        self.omitted_bytes = self.omitted_bytes.and(ChangedBytes::of(&self.events));
        for event in core::mem::take(&mut self.events) {
            self.omitted.get_or_insert_with(|| OmittedEvents::of(&event)).include(&event.key);
        }
    }
}

impl StateMachine {
    /// Whether a large write has begun.
    pub(crate) fn is_preparing(&self) -> bool {
        self.prepared.is_some()
    }

    /// Whether a lease has lost its keys, which are still there, to a revocation in progress.
    pub(crate) fn is_revoking(&self) -> bool {
        self.prepared.as_ref().is_some_and(|write| write.is_revocation)
    }

    /// The keys, users or roles that a command visits at most, unless it is a large write.
    pub(crate) fn small_write(&self, command: &Command) -> Option<u64> {
        match command {
            Command::Revoke { lease } => {
                Some(1 + self.lessor.count_keys(*lease)).filter(|keys| *keys <= SMALL_REQUEST_KEYS)
            }
            Command::Auth(request) => Some(self.auth.visited_by(request).max(1)),
            _ => self.store.small_write(command),
        }
    }

    pub(crate) fn begin_large_write(&mut self, command: &Arc<Command>) {
        assert!(self.prepared.is_none(), "one large write runs at a time");
        let (write, is_revocation) = match **command {
            Command::Revoke { lease } => {
                (self.store.begin_large_removal(self.lessor.take_keys(lease)), true)
            }
            _ => (self.store.begin_large_write(command), false),
        };
        self.prepared = Some(PreparedWrite {
            write,
            is_revocation,
            events: Vec::new(),
            omitted: None,
            omitted_bytes: ChangedBytes::default(),
        });
    }

    /// Runs one step. Beyond the budget, the events are omitted and tombstones borrow their keys. Returns whether
    /// the result is complete.
    pub(crate) fn step_large_write(&mut self, budget: Budget) -> bool {
        let prepared = self.prepared.as_mut().expect("a large write has begun");
        let is_beyond_budget = prepared.write.written_bytes() > budget.checkpoint() as u64;
        if is_beyond_budget && self.batch.keeps != KeptEvents::All {
            // The events would keep the keys in the heap.
            prepared.omit_events();
            prepared.write.lend_keys();
        }
        let events_max = match self.batch.keeps {
            KeptEvents::None => 0,
            KeptEvents::WithinBudget => budget.events(),
            KeptEvents::All => usize::MAX,
        };
        prepared.step(&mut self.lessor, events_max)
    }

    /// Takes the prepared result. Returns the reply, which is built only if it `is_awaited`, and the size of
    /// the changes that have no events.
    pub(crate) fn finish_large_write(
        &mut self,
        command: &Arc<Command>,
        is_awaited: bool,
    ) -> (Result<Reply, Refusal>, ChangedBytes) {
        let PreparedWrite { write, events, omitted, omitted_bytes, .. } =
            self.prepared.take().expect("a large write has begun");
        let (store, refusal) = write.finish();
        self.store = store;
        let outcome = match refusal {
            Some(refusal) => (Err(refusal), ChangedBytes::default()),
            None => {
                self.add_to_batch(events, omitted);
                (self.conclude(command, is_awaited), omitted_bytes)
            }
        };
        self.collect_events();
        outcome
    }

    fn add_to_batch(&mut self, mut events: Vec<Event>, omitted: Option<OmittedEvents>) {
        if let Some(mut omitted) = omitted {
            if let Some(earlier) = self.store.view().omitted_after(self.batch.before) {
                omitted.include(&earlier.lowest);
                omitted.include(&earlier.highest);
            }
            self.store.set_omitted(Some(omitted));
        }
        // After several steps the earlier events are published, and these need no copy.
        if self.batch.events.is_empty() {
            self.batch.events = events;
        } else {
            self.batch.events.append(&mut events);
        }
    }

    fn conclude(&mut self, command: &Arc<Command>, is_awaited: bool) -> Result<Reply, Refusal> {
        match **command {
            Command::Revoke { lease } => self.revoke(lease),
            _ if !is_awaited => Ok(Reply::Done),
            _ => Ok(Reply::Large { view: self.view(), command: Arc::clone(command) }),
        }
    }

    /// What the large write in progress has added to the history.
    pub(crate) fn prepared_bytes(&self) -> u64 {
        self.prepared.as_ref().map_or(0, |prepared| prepared.write.written_bytes())
    }
}
