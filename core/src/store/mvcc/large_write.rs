//! Writes that are too large for one step.
//!
//! A large write changes a copy of the store, which takes the store's place at the end. Until then reads,
//! checkpoints and snapshots find the state before it.

use super::leased::KeySet;
use super::read_ahead::ReadWindow;
use super::record;
use super::store::Store;
use super::txn::BranchPath;
use super::visit::Moment;
use crate::basics::LeaseId;
use crate::basics::limits::{STEP_BYTES_PER_KEY, STEP_KEYS};
use crate::basics::steps::Steps;
use crate::command::{Command, Delete, Event, Keys, Op, Put, Refusal, Txn};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// A large write in progress.
#[derive(Debug)]
pub(crate) struct LargeWrite {
    store: Store,
    tasks: VecDeque<WriteTask>,
    refusal: Option<Refusal>,
    /// The live bytes of the store before it.
    bytes_before: u64,
}

#[derive(Debug)]
enum WriteTask {
    /// Evaluates the compares of a transaction.
    Choose(Arc<Command>, Steps<BranchPath>),
    Put(Put),
    /// Deletes those of the keys that still exist.
    Delete(Keys, ReadWindow),
    /// Deletes the keys of a lease.
    Remove(KeySet),
}

impl Store {
    /// Begins a deletion or a transaction.
    pub(crate) fn begin_large_write(&mut self, command: &Arc<Command>) -> LargeWrite {
        let mut write = self.copy_to_write();
        if let Command::Delete(delete) = &**command {
            write.queue_delete(delete);
            return write;
        }
        let (state, txn) = (self.state.clone(), Arc::clone(command));
        let choice = Steps::of(|mut pace| async move {
            state.choose_branches(txn_of(&txn), Moment::Now, &mut pace).await
        });
        write.tasks.push_back(WriteTask::Choose(Arc::clone(command), choice));
        write
    }

    /// Begins to delete the keys of a lease.
    pub(crate) fn begin_large_removal(&mut self, keys: KeySet) -> LargeWrite {
        LargeWrite { tasks: [WriteTask::Remove(keys)].into(), ..self.copy_to_write() }
    }

    fn copy_to_write(&mut self) -> LargeWrite {
        let mut store = self.clone();
        store.state.large_write_from = self.state.revision;
        // They are reported once, from the copy.
        self.operations.take();
        LargeWrite {
            store,
            tasks: VecDeque::new(),
            refusal: None,
            bytes_before: self.state.history.live_bytes,
        }
    }
}

impl LargeWrite {
    /// Runs one step, and returns its changes.
    pub(crate) fn step(&mut self, lease_known: &dyn Fn(LeaseId) -> bool) -> Vec<Event> {
        let mut left = STEP_KEYS;
        while left > 0
            && let Some(task) = self.tasks.pop_front()
        {
            let cost = match task {
                WriteTask::Choose(command, choice) => self.choose(command, choice, lease_known),
                WriteTask::Put(put) => self.put(&put),
                WriteTask::Delete(keys, window) => self.delete(keys, window, left),
                WriteTask::Remove(keys) => self.remove_first(keys),
            };
            left = left.saturating_sub(cost);
        }
        let events = self.store.take_events();
        self.store.lending.shrink_sealed(&mut self.store.state.history);
        events
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.tasks.is_empty()
    }

    /// The store after the write, and why it has changed nothing, if it was refused.
    pub(crate) fn finish(mut self) -> (Store, Option<Refusal>) {
        assert!(self.is_complete(), "a write takes effect as a whole");
        self.store.finish();
        (self.store, self.refusal)
    }

    /// Like the other tasks, it queues what is left of it, and returns its cost in keys.
    fn choose(
        &mut self,
        command: Arc<Command>,
        mut choice: Steps<BranchPath>,
        lease_known: &dyn Fn(LeaseId) -> bool,
    ) -> usize {
        let Some(path) = choice.step() else {
            self.tasks.push_front(WriteTask::Choose(command, choice));
            return STEP_KEYS;
        };
        match self.store.begin_txn(txn_of(&command), &path, lease_known) {
            Ok(()) => self.queue_branch(txn_of(&command), &path),
            Err(refusal) => self.refusal = Some(refusal),
        }
        STEP_KEYS
    }

    /// Queues the changes of a transaction, and none of its reads.
    fn queue_branch(&mut self, txn: &Txn, path: &BranchPath) {
        let mut inner = path.inner.iter();
        for op in path.branch(txn) {
            match op {
                Op::Range(_) => self.store.operations.add_ranges(1),
                Op::Put(put) => self.tasks.push_back(WriteTask::Put(put.clone())),
                Op::Delete(delete) => self.queue_delete(delete),
                Op::Txn(txn) => self.queue_branch(txn, inner.next().expect("a path a transaction")),
            }
        }
    }

    fn queue_delete(&mut self, delete: &Delete) {
        self.store.operations.add_delete(delete.prev_kv);
        self.tasks.push_back(WriteTask::Delete(delete.keys.clone(), ReadWindow::default()));
    }

    fn put(&mut self, put: &Put) -> usize {
        let before = self.written_bytes();
        self.store.write_put(put);
        cost_of((self.written_bytes() - before) as usize)
    }

    /// Each step may begin at the start of the range, because the index skips deleted keys by subtrees.
    fn delete(&mut self, keys: Keys, window: ReadWindow, cost_max: usize) -> usize {
        let state = &self.store.state;
        let mut visit = state.visit(&keys, &[], Moment::Now);
        visit.window = window;
        let (mut found, mut cost) = (Vec::new(), 0);
        while cost < cost_max
            && let Some(key) = visit.next()
        {
            let version = key.version.expect("keys that are deleted already are not visited");
            found.push((version.position, state.history.share(&version)));
            cost += cost_of(key.key.len());
        }
        let window = visit.window;
        for (position, record) in found {
            self.store.write_tombstone(record::key_of(&record), position);
        }
        if cost >= cost_max {
            self.tasks.push_front(WriteTask::Delete(keys, window));
        }
        cost.max(1)
    }

    fn remove_first(&mut self, mut keys: KeySet) -> usize {
        let Some((key, ())) = keys.pop_first() else { return 0 };
        let cost = cost_of(key.len());
        self.store.write_delete(&Delete { keys: Keys::One(key), prev_kv: false });
        self.tasks.push_front(WriteTask::Remove(keys));
        cost
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.store.state.history.live_bytes - self.bytes_before
    }

    /// See [`Store::lend_keys`].
    pub(crate) fn lend_keys(&mut self) {
        self.store.lend_keys();
    }

    /// See [`Store::is_releasing`].
    pub(crate) fn is_releasing(&self) -> bool {
        self.store.is_releasing()
    }

    /// The copy that it changes, for what must happen to each store.
    pub(crate) fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }
}

fn cost_of(bytes: usize) -> usize {
    1 + bytes / STEP_BYTES_PER_KEY
}

fn txn_of(command: &Command) -> &Txn {
    let Command::Txn(txn) = command else { unreachable!("{:?} is no large write", command.kind()) };
    txn
}
