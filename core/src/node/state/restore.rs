//! Takes the state of a checkpoint or a snapshot.
//!
//! A snapshot replaces the state in one step, except for the lessor, which may need many to take in its leases. The
//! lessor is empty meanwhile, so later entries and questions about leases wait.

use super::StateMachine;
use super::alarms::Alarms;
use crate::basics::Index;
use crate::basics::steps::{Steps, at_once};
use crate::node::Output;
use crate::node::outbox::OutputQueue;
use crate::raft::Configuration;
use crate::store::auth::Token;
use crate::store::lease::{LeaseRecord, Lessor};
use crate::store::mvcc::LeasedKeys;
use crate::store::{Checkpoint, Restored};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

/// An installed snapshot whose leases are not in the lessor yet.
#[derive(Debug)]
pub(super) struct LeaseRestore {
    pub(super) snapshot: Arc<Checkpoint>,
    lessor: Steps<Lessor>,
}

impl StateMachine {
    /// Fills a new state from a checkpoint, and returns raft's part of that.
    pub(crate) fn start_from(&mut self, checkpoint: Restored) -> Configuration {
        self.batch.before = checkpoint.store.revision();
        let (config, leases) = self.replace_by(checkpoint);
        let attached = self.take_keys_of(&leases);
        at_once(async |pace| self.lessor.restore_at(pace, &leases, attached).await);
        self.store.set_leases(self.lessor.len());
        config
    }

    pub(crate) fn offer_snapshot(&mut self, snapshot: Box<Restored>) {
        self.arrived = Some(snapshot);
    }

    pub(crate) fn discard_snapshot(&mut self) {
        self.arrived = None;
    }

    /// Replaces the state by the offered snapshot if that ends at `index`. Returns raft's part of it, and the leases
    /// for [`begin_lease_restore`](StateMachine::begin_lease_restore).
    pub(crate) fn install_snapshot(
        &mut self,
        index: Index,
        outbox: &mut OutputQueue,
    ) -> Option<(Configuration, Vec<LeaseRecord>)> {
        let snapshot = self.arrived.take_if(|arrived| arrived.index == index)?;
        assert!(index > self.index(), "an installed snapshot is ahead of the applied index");
        if snapshot.auth != *self.auth {
            // It is unknown which tokens are still valid.
            outbox.push(Output::Token(Token::AllEnded));
        }
        self.prepared = None;
        self.batch.is_due = true;
        let read_ahead = self.store.read_ahead();
        let rest = self.replace_by(*snapshot);
        self.store.set_read_ahead(read_ahead);
        Some(rest)
    }

    /// Runs the first step of replacing the lessor by one with the leases of the installed snapshot.
    pub(crate) fn begin_lease_restore(&mut self, snapshot: &Arc<Checkpoint>, mut empty: Lessor) {
        let attached = self.take_keys_of(&snapshot.leases);
        let (old, source) = (mem::replace(&mut self.lessor, empty.clone()), Arc::clone(snapshot));
        let lessor = Steps::of(async move |mut pace| {
            old.discard(&mut pace).await;
            empty.restore_at(&mut pace, &source.leases, attached).await;
            empty
        });
        self.lease_restore = Some(LeaseRestore { snapshot: Arc::clone(snapshot), lessor });
        self.continue_lease_restore();
    }

    pub(crate) fn is_restoring_leases(&self) -> bool {
        self.lease_restore.is_some()
    }

    pub(crate) fn continue_lease_restore(&mut self) {
        if let Some(lessor) = self.lease_restore.as_mut().and_then(|it| it.lessor.step()) {
            self.store.set_leases(lessor.len());
            (self.lessor, self.lease_restore) = (lessor, None);
        }
    }

    /// Replaces all but the lessor. Returns raft's part, and the leases.
    fn replace_by(&mut self, restored: Restored) -> (Configuration, Vec<LeaseRecord>) {
        let Restored { index, term, mut store, leases, alarms, cluster, auth, config } = restored;
        store.set_omitted(None);
        store.set_leases(leases.len());
        self.store = store;
        self.alarms = Alarms::restore(alarms);
        self.cluster = Arc::new(cluster);
        self.auth = Arc::new(auth);
        self.applied = (index, term);
        (config, leases)
    }

    /// The keys of a lease are not stored with it: the records of the keys name their lease.
    fn take_keys_of(&mut self, leases: &[LeaseRecord]) -> LeasedKeys {
        if leases.is_empty() { LeasedKeys::default() } else { self.store.take_leased() }
    }
}
