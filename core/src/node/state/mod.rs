//! The replicated state: keys, leases, alarms, members and users.
//!
//! Only entries and snapshots change what it holds. It knows nothing of raft or of pending requests.

mod alarms;
mod commands;
mod large_write;
mod restore;

use crate::basics::steps::Steps;
use crate::basics::{Index, Term};
use crate::command::Event;
use crate::raft::Configuration;
use crate::report::Operations;
use crate::store::auth::Auth;
use crate::store::lease::{Lessor, copy_records};
use crate::store::mvcc::{Chunk, Compaction, ReadAhead, Store};
use crate::store::{Batch, Checkpoint, Cluster, Restored, View};
use alarms::Alarms;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{iter, mem};
use large_write::PreparedWrite;
use restore::LeaseRestore;

#[derive(Debug)]
pub(super) struct StateMachine {
    store: Store,
    lessor: Lessor,
    alarms: Alarms,
    cluster: Arc<Cluster>,
    auth: Arc<Auth>,
    /// The last applied entry.
    applied: (Index, Term),
    /// The next one, if it is a large write that has begun.
    prepared: Option<PreparedWrite>,
    /// A received snapshot that raft has not accepted yet.
    arrived: Option<Box<Restored>>,
    lease_restore: Option<LeaseRestore>,
    batch: UnpublishedChanges,
    /// Whether the leader must check the cluster version again.
    versions_moved: bool,
}

code!(struct StateMachine {
    store,
    lessor,
    alarms,
    cluster,
    auth,
    applied,
    batch,
    versions_moved,
} with nothing in prepared, arrived, lease_restore);

/// What has changed since the last published batch.
#[derive(Debug, Default)]
struct UnpublishedChanges {
    is_due: bool,
    /// The revision of the last one.
    before: i64,
    events: Vec<Event>,
    keeps: KeptEvents,
    /// Whether the last batch's view keeps files for lenders that the store has released since.
    has_old_lenders: bool,
}

code!(struct UnpublishedChanges { is_due, before, keeps } with nothing in events, has_old_lenders);

/// Which events of a large write stay in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum KeptEvents {
    /// For a running member, whose hubs read the others from the history.
    #[default]
    WithinBudget,
    /// For a replay of a stopped member's log that wants only the state.
    None,
    /// For a replay that reports every change.
    All,
}

code!(enum KeptEvents { 1 WithinBudget, 2 None, 3 All });

/// The start and the end.
impl StateMachine {
    /// The state before the first entry.
    pub(super) fn new(cluster_id: u64, lessor: Lessor) -> StateMachine {
        let store = Store::new();
        StateMachine {
            batch: UnpublishedChanges { before: store.revision(), ..UnpublishedChanges::default() },
            store,
            lessor,
            alarms: Alarms::default(),
            cluster: Arc::new(Cluster { id: cluster_id, ..Cluster::default() }),
            auth: Arc::default(),
            applied: Default::default(),
            prepared: None,
            arrived: None,
            lease_restore: None,
            versions_moved: false,
        }
    }

    /// The store, for another node to start from.
    pub(super) fn into_store(mut self) -> Store {
        self.store.release_lenders();
        self.store.set_leased(self.lessor.into_keys());
        self.store
    }
}

/// Reading.
impl StateMachine {
    /// The last applied entry.
    pub(super) fn index(&self) -> Index {
        self.applied.0
    }

    pub(super) fn term(&self) -> Term {
        self.applied.1
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    pub(super) fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    pub(super) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    pub(super) fn auth(&self) -> &Auth {
        &self.auth
    }

    pub(super) fn view(&self) -> View {
        View {
            kv: self.store.view(),
            index: self.applied.0,
            term: self.applied.1,
            alarms: Arc::clone(self.alarms.all()),
            cluster: Arc::clone(&self.cluster),
            auth: Arc::clone(&self.auth),
        }
    }

    pub(super) fn checkpoint(&self, lineage: u64, config: Configuration) -> Steps<Arc<Checkpoint>> {
        let (mut state, leases) = (self.without_leases(lineage, config), self.lessor.view());
        let snapshot = self.lease_restore.as_ref().map(|it| Arc::clone(&it.snapshot));
        Steps::of(async move |mut pace| {
            state.leases = match snapshot {
                _ if mutant!(CheckpointLosesLeases) => Vec::new(),
                Some(snapshot) => copy_records(&snapshot.leases, &mut pace).await,
                None => leases.records(&mut pace).await,
            };
            Arc::new(state)
        })
    }

    /// A checkpoint that still lacks its leases.
    pub(super) fn without_leases(&self, lineage: u64, config: Configuration) -> Checkpoint {
        let index = match self.applied.0 {
            index if mutant!(CheckpointBehind) => index.prev(),
            index if mutant!(CheckpointAhead) => index.next(),
            index => index,
        };
        Checkpoint {
            index,
            term: self.applied.1,
            lineage,
            kv: self.store.view(),
            leases: Vec::new(),
            alarms: Arc::clone(self.alarms.all()),
            cluster: Arc::clone(&self.cluster),
            auth: Arc::clone(&self.auth),
            config,
        }
    }

    /// Compares the leases' keys with the store, unless a large revocation has taken some out.
    pub(super) fn assert_invariants(&self) {
        let view = self.store.view();
        if self.prepared.is_some() || self.lessor.is_empty() {
            return;
        }
        let mut stored: Vec<_> = view.leased().filter(|(id, _)| self.lessor.knows(*id)).collect();
        stored.sort_unstable();
        let attached =
            self.lessor.ids().flat_map(|id| self.lessor.keys(id).map(move |key| (id, key.clone())));
        assert!(
            attached.eq(stored) || view.damage().is_some(),
            "a lease has the keys that name it"
        );
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.batch.events.is_empty()
            && self.arrived.is_none()
            && self.lease_restore.is_none()
            && self.prepared.is_none()
            && self.store.is_at_rest()
    }
}

/// Publishing.
impl StateMachine {
    /// Ends the entry that was executed last.
    pub(super) fn advance(&mut self, index: Index, term: Term) {
        self.applied = (index, term);
        self.batch.is_due = true;
    }

    /// The state and its changes since the last batch, if there are any.
    pub(super) fn take_batch(&mut self) -> Option<Batch> {
        mem::take(&mut self.batch.is_due).then(|| {
            let before = mem::replace(&mut self.batch.before, self.store.revision());
            Batch { view: self.view(), before, events: self.take_events() }
        })
    }

    /// A batch without changes, if the last one's view keeps more files than the state needs.
    pub(super) fn take_released_batch(&mut self) -> Option<Batch> {
        let is_due = !self.batch.is_due && mem::take(&mut self.batch.has_old_lenders);
        is_due.then(|| Batch { view: self.view(), before: self.batch.before, events: Vec::new() })
    }

    /// The events of the next batch.
    pub(super) fn events(&self) -> &[Event] {
        &self.batch.events
    }

    pub(super) fn take_events(&mut self) -> Vec<Event> {
        mem::take(&mut self.batch.events)
    }

    pub(super) fn set_kept_events(&mut self, keeps: KeptEvents) {
        self.batch.keeps = keeps;
    }

    pub(super) fn take_operations(&mut self) -> Operations {
        self.store.take_operations()
    }

    /// Whether an entry has set the cluster version or a downgrade since the last call.
    pub(super) fn take_version_change(&mut self) -> bool {
        mem::take(&mut self.versions_moved)
    }
}

/// What each member does for itself, without an entry.
impl StateMachine {
    /// For the leases' deadlines, which are not replicated.
    pub(super) fn lease_timers(&mut self) -> &mut Lessor {
        &mut self.lessor
    }

    pub(super) fn set_read_ahead(&mut self, read_ahead: Option<ReadAhead>) {
        self.store.set_read_ahead(read_ahead);
    }

    pub(super) fn compact_step(&mut self, max: usize) -> Compaction {
        let step = self.store.compact_step(max);
        self.batch.is_due |= matches!(step, Compaction::Finished { .. });
        step
    }

    /// Returns the chunk for the next step, unless this was the last one.
    pub(super) fn defragment_step(&mut self, chunk: u64, max: u64) -> Option<u64> {
        let next = self.store.defragment_step(chunk, max);
        self.batch.is_due |= next.is_none();
        next
    }

    /// Serves these chunks from their copies, which are not on the heap.
    pub(super) fn adopt(&mut self, chunks: &[Chunk]) {
        for store in self.stores() {
            for chunk in chunks {
                store.adopt(chunk);
            }
        }
        self.batch.is_due |= !chunks.is_empty();
    }

    /// See [`Store::lend_keys`].
    pub(super) fn lend_keys(&mut self) {
        match &mut self.prepared {
            Some(prepared) => prepared.write.lend_keys(),
            None => self.store.lend_keys(),
        }
    }

    /// See [`Store::begin_release`]. The published view has the lenders too, so a full disk gets a new one at once.
    pub(super) fn begin_release(&mut self, is_disk_full: bool) {
        self.stores().for_each(Store::begin_release);
        self.batch.is_due |= is_disk_full;
    }

    pub(super) fn is_releasing(&self) -> bool {
        self.store.is_releasing()
            || self.prepared.as_ref().is_some_and(|it| it.write.is_releasing())
    }

    /// Runs a step of a release that has not ended.
    pub(super) fn continue_release(&mut self) {
        self.stores().for_each(Store::continue_release);
        self.batch.has_old_lenders = !self.is_releasing();
    }

    /// The store, and the copy of it that a large write changes.
    fn stores(&mut self) -> impl Iterator<Item = &mut Store> {
        iter::once(&mut self.store).chain(self.prepared.as_mut().map(|it| it.write.store_mut()))
    }

    /// Gives up all work in progress, whose results may depend on damaged bytes.
    pub(super) fn abandon_work(&mut self) {
        self.prepared = None;
        self.store.abandon_compactions();
    }
}
