//! The store, which is the single writer of the key space.

use super::borrowed::KeyLending;
use super::chunk::Chunk;
use super::compact::CompactionQueue;
use super::events;
use super::history::History;
use super::leased::LeasedKeys;
use super::operations::OperationCounter;
use super::placement::Placement;
use super::state::{State, Usage};
use super::tree::Tree;
use super::view::KvView;
use crate::command::Event;
use crate::report::Operations;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The key space.
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) state: State,
    pub(super) compactions: CompactionQueue,
    /// The position of the first change that [`take_events`](Store::take_events) has not returned
    /// yet.
    pub(super) next_event: u64,
    /// The number of changes in the current write transaction.
    pub(super) txn_changes: i64,
    /// The operations since [`take_operations`](Store::take_operations).
    pub(super) operations: OperationCounter,
    /// The keys with leases in a restored store, until its first change.
    pub(super) restored_leased: Option<Arc<LeasedKeys>>,
    pub(super) lending: KeyLending,
}

impl Default for Store {
    fn default() -> Store {
        Store::new()
    }
}

impl Store {
    /// An empty store: at revision 1 and never compacted.
    #[must_use]
    pub fn new() -> Store {
        Store::from_history(History::default(), 1, -1)
    }

    pub(super) fn from_history(history: History, revision: i64, compacted: i64) -> Store {
        let next_event = history.end();
        let (hashes, unfinished) = (Vec::new(), None);
        let state = State {
            tree: Tree::new(),
            history,
            revision,
            compacted,
            hashes,
            unfinished,
            large_write_from: revision,
            omitted: None,
            leases: 0,
            read_ahead: None,
            placement: Placement::default(),
        };
        let operations = OperationCounter::default();
        let compactions = CompactionQueue::default();
        Store {
            state,
            compactions,
            next_event,
            txn_changes: 0,
            operations,
            restored_leased: None,
            lending: KeyLending::default(),
        }
    }

    /// Whether there is no transaction in progress, no pending event and no hash in progress.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.txn_changes == 0
            && self.next_event == self.state.history.end()
            && !self.compactions.is_hashing()
    }

    /// The current revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.state.revision
    }

    /// The compacted revision: the oldest one that is readable; -1 before the first compaction.
    #[must_use]
    pub fn compacted(&self) -> i64 {
        self.state.compacted
    }

    /// Announces the versions that this store, and its later views, are about to read.
    pub fn set_read_ahead(&mut self, read_ahead: Option<super::ReadAhead>) {
        self.state.read_ahead = read_ahead;
    }

    pub(crate) fn read_ahead(&self) -> Option<super::ReadAhead> {
        self.state.read_ahead
    }

    /// A view of the current state, in O(1).
    #[must_use]
    pub fn view(&self) -> KvView {
        KvView::of(self.state.clone())
    }

    /// The store's size.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.state.usage()
    }

    /// The versions that were read and written so far.
    pub(crate) fn visits(&self) -> u64 {
        self.state.history.meter.read()
    }

    /// Notes the number of leases, which count towards the size of the database.
    pub(crate) fn set_leases(&mut self, leases: usize) {
        self.state.leases = leases as u64;
    }

    /// The size of the database: that of the store and of the leases.
    pub(crate) fn database_usage(&self) -> Usage {
        self.state.database_usage()
    }

    /// A cheap digest that differs between most stores with different contents.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let usage = self.usage();
        let mut digest = usage.in_use.cast_unsigned();
        for part in [usage.keys, usage.records, self.state.history.end()] {
            digest = digest.wrapping_mul(0x0100_0000_01b3) ^ part;
        }
        digest
    }

    /// The events since the last call, in revision order.
    pub fn take_events(&mut self) -> Vec<Event> {
        let end = self.state.history.end().saturating_sub(u64::from(mutant!(EventsTwice)));
        let from = core::mem::replace(&mut self.next_event, end);
        events::events_from(&self.state.history, from)
    }

    /// Notes in the views from now on which events their batch lacks.
    pub(crate) fn set_omitted(&mut self, omitted: Option<events::OmittedEvents>) {
        self.state.omitted = omitted.map(Arc::new);
    }

    /// The number of operations since the last call.
    pub fn take_operations(&mut self) -> Operations {
        self.operations.take()
    }

    /// A sealed chunk, unless it was removed.
    #[must_use]
    pub fn chunk(&self, number: u64) -> Option<Chunk> {
        self.first_chunk_from(number).filter(|chunk| chunk.number == number)
    }

    pub(crate) fn first_chunk_from(&self, number: u64) -> Option<Chunk> {
        self.state.history.chunks_from(number).next()
    }

    /// Serves a chunk from its copy in a mapped file. Returns `false` if the chunk has changed since.
    pub fn adopt(&mut self, chunk: &Chunk) -> bool {
        self.lending.withdraw_offer();
        self.state.placement = Placement::default();
        self.state.history.adopt(chunk)
    }
}
