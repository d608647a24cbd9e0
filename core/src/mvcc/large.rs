//! Requests that are too large for one step: which those are, and how the ones that write are executed.
//!
//! A large write changes a copy of the store, which takes the store's place at the end. Until then reads,
//! checkpoints and snapshots find the state before it.

use super::events::event;
use super::range::{is_filtered, is_in_key_order, limit};
use super::state::State;
use super::store::Store;
use super::txn::BranchPath;
use super::view::KvView;
use super::visit::Moment;
use crate::command::{Command, Delete, Event, Keys, Op, Range, Refusal, Txn};
use crate::limits::{SMALL_REQUEST_KEYS, STEP_BYTES_PER_KEY};
use crate::steps::{Pace, Recursive, Steps};
use crate::types::LeaseId;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// The result of a large write.
#[derive(Debug)]
pub(crate) struct LargeWrite {
    /// The store after it.
    pub(crate) store: Store,
    /// Its changes, or why it has made none.
    pub(crate) events: Result<Vec<Event>, Refusal>,
}

/// Counts down the keys that a small request may visit. Each method returns `None` if there are more.
struct SmallRequest<'a> {
    state: &'a State,
    left: u64,
    /// The puts so far: later ranges may include their keys.
    puts: u64,
}

impl SmallRequest<'_> {
    fn spend(&mut self, keys: u64) -> Option<()> {
        self.left = self.left.checked_sub(keys)?;
        Some(())
    }

    fn keys(&mut self, keys: &Keys) -> Option<()> {
        match keys {
            Keys::One(_) => self.spend(1),
            _ => self.spend(1 + self.puts + self.state.count_now(keys)),
        }
    }

    fn range(&mut self, range: &Range) -> Option<()> {
        match range.keys {
            Keys::One(_) => self.spend(1),
            // At an older revision any number of keys may have come and gone.
            _ if range.revision > 0 => None,
            _ if range.count_only => self.spend(1),
            _ if is_in_key_order(range)
                && !is_filtered(range)
                && (limit(range) as u64) < self.left =>
            {
                self.spend(1 + limit(range) as u64)
            }
            _ => self.keys(&range.keys),
        }
    }

    fn txn(&mut self, txn: &Txn) -> Option<()> {
        txn.compares.iter().try_for_each(|compare| self.keys(&compare.keys))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            Op::Range(range) => self.range(range),
            Op::Delete(delete) => self.keys(&delete.keys),
            Op::Txn(txn) => self.spend(1).and_then(|()| self.txn(txn)),
            Op::Put(put) => {
                self.puts += 1;
                let kept = put.ignore_value.then(|| self.state.version(&put.key, Moment::Now));
                let copied = kept.flatten().map_or(0, |found| found.record.len());
                self.spend(1 + (copied / STEP_BYTES_PER_KEY) as u64)
            }
        })
    }
}

impl State {
    /// The keys that a request visits at most, unless they are too many for one step.
    fn small_request(
        &self,
        count: impl FnOnce(&mut SmallRequest<'_>) -> Option<()>,
    ) -> Option<u64> {
        let mut request = SmallRequest { state: self, left: SMALL_REQUEST_KEYS, puts: 0 };
        count(&mut request).map(|()| SMALL_REQUEST_KEYS - request.left)
    }
}

impl KvView {
    /// Whether [`range`](KvView::range) takes no longer than a step.
    #[must_use]
    pub fn is_small_range(&self, range: &Range) -> bool {
        self.state().small_request(|request| request.range(range)).is_some()
    }

    /// Whether [`txn`](KvView::txn) takes no longer than a step.
    #[must_use]
    pub fn is_small_txn(&self, txn: &Txn) -> bool {
        self.state().small_request(|request| request.txn(txn)).is_some()
    }
}

impl Store {
    /// The keys that a command and its response visit at most, unless it has to be a [`LargeWrite`].
    pub(crate) fn small_write(&self, command: &Command) -> Option<u64> {
        self.state.small_request(|request| match command {
            Command::Delete(delete) => request.keys(&delete.keys),
            Command::Txn(txn) => request.txn(txn),
            _ => request.spend(1),
        })
    }

    /// The bytes that the puts of a transaction copy from current versions, at most.
    pub(crate) fn copied_bytes(&self, txn: &Txn) -> usize {
        let of_op = |op: &Op| match op {
            Op::Put(put) if put.ignore_value => {
                self.state.version(&put.key, Moment::Now).map_or(0, |found| found.record.len())
            }
            Op::Txn(inner) => self.copied_bytes(inner),
            Op::Put(_) | Op::Range(_) | Op::Delete(_) => 0,
        };
        let of_branch = |ops: &[Op]| ops.iter().map(of_op).sum::<usize>();
        of_branch(&txn.success).max(of_branch(&txn.failure))
    }

    /// Begins a deletion or a transaction. `leases` has those of its leases that exist.
    pub(crate) fn begin_large_write(
        &mut self,
        command: Arc<Command>,
        leases: BTreeSet<LeaseId>,
    ) -> Steps<LargeWrite> {
        let mut store = self.copy_to_write();
        Steps::of(|mut pace| async move {
            let result = match &*command {
                Command::Delete(delete) => {
                    store.delete_in_steps(delete, &mut pace).await;
                    Ok(())
                }
                Command::Txn(txn) => store.txn_in_steps(txn, &leases, &mut pace).await,
                other => unreachable!("{:?} is no large write", other.kind()),
            };
            match result {
                Ok(()) => store.finish_large_write(&mut pace).await,
                Err(refusal) => LargeWrite { store, events: Err(refusal) },
            }
        })
    }

    /// Begins to delete the keys of a lease.
    pub(crate) fn begin_large_removal(&mut self, keys: BTreeSet<Bytes>) -> Steps<LargeWrite> {
        let mut store = self.copy_to_write();
        Steps::of(|mut pace| async move {
            for key in keys {
                pace.visit(key.len()).await;
                store.write_delete(&Delete { keys: Keys::One(key), prev_kv: false });
            }
            store.finish_large_write(&mut pace).await
        })
    }

    fn copy_to_write(&mut self) -> Store {
        let mut copy = self.clone();
        copy.state.large_write_from = self.state.revision;
        // They are reported once, from the copy.
        self.operations.take();
        copy
    }

    async fn txn_in_steps(
        &mut self,
        txn: &Txn,
        leases: &BTreeSet<LeaseId>,
        pace: &mut Pace,
    ) -> Result<(), Refusal> {
        let path = self.state.choose_branches(txn, Moment::Now, pace).await;
        self.begin_txn(txn, &path, &|lease| leases.contains(&lease))?;
        self.write_in_steps(txn, &path, pace).await;
        Ok(())
    }

    /// Makes the changes of a transaction, and none of its reads.
    fn write_in_steps<'a>(
        &'a mut self,
        txn: &'a Txn,
        path: &'a BranchPath,
        pace: &'a mut Pace,
    ) -> Recursive<'a, ()> {
        Box::pin(async move {
            let mut inner = path.inner.iter();
            for op in path.branch(txn) {
                let before = self.state.history.live_bytes;
                match op {
                    Op::Range(_) => self.operations.add_ranges(1),
                    Op::Put(put) => _ = self.write_put(put),
                    Op::Delete(delete) => self.delete_in_steps(delete, pace).await,
                    Op::Txn(txn) => {
                        let path = inner.next().expect("a path a transaction");
                        self.write_in_steps(txn, path, pace).await;
                    }
                }
                let written = self.state.history.live_bytes - before;
                pace.visit(usize::try_from(written).unwrap_or(usize::MAX)).await;
            }
        })
    }

    async fn delete_in_steps(&mut self, delete: &Delete, pace: &mut Pace) {
        self.operations.add_delete(delete.prev_kv);
        let before = self.state.clone();
        for key in before.visit(&delete.keys, &[], Moment::Now) {
            let found = key.version.expect("keys that are deleted already are not visited");
            self.write_tombstone(key.key, found.position);
            pace.visit(key.key.len()).await;
        }
    }

    async fn finish_large_write(mut self, pace: &mut Pace) -> LargeWrite {
        self.finish();
        let history = &self.state.history;
        let changes = usize::try_from(history.end() - self.next_event).expect("they fit memory");
        let mut events = Vec::with_capacity(changes);
        for found in history.scan(self.next_event) {
            events.push(event(history, &found));
            pace.visit(0).await;
        }
        self.next_event = history.end();
        LargeWrite { store: self, events: Ok(events) }
    }
}
