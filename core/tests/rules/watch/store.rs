//! A store for the hub's tests, which applies changes and creates batches from them.

use bytes::Bytes;
use keel_core::command::{Delete, Keys, Op, Put, Txn};
use keel_core::store::mvcc;
use keel_core::{Batch, Index, View};
use std::sync::Arc;

/// A change of a key; `None` as the value means a deletion.
pub(crate) type Change = (String, Option<String>);

/// The key space and its applied index.
pub(crate) struct Store {
    kv: mvcc::Store,
    index: Index,
}

impl Store {
    pub(crate) fn new() -> Store {
        Store { kv: mvcc::Store::new(), index: Index(0) }
    }

    /// A view of the current state.
    pub(crate) fn view(&self) -> View {
        View {
            kv: self.kv.view(),
            index: self.index,
            term: keel_core::Term(1),
            alarms: Arc::default(),
            cluster: Arc::default(),
            auth: Arc::default(),
        }
    }

    /// Applies transactions, one revision each.
    pub(crate) fn apply(&mut self, transactions: &[Vec<Change>]) -> Arc<Batch> {
        let before = self.kv.revision();
        for changes in transactions {
            let success = changes.iter().map(operation).collect();
            let txn = Txn { success, ..Txn::default() };
            self.kv.txn(&txn, &|_| true).expect("plain changes are never refused");
        }
        self.index = self.index.next();
        Arc::new(Batch { view: self.view(), before, events: self.kv.take_events() })
    }

    /// Compacts the history up to a revision.
    pub(crate) fn compact(&mut self, revision: i64) -> Arc<Batch> {
        // A refused compaction changes nothing.
        let _ = self.kv.compact(revision);
        while self.kv.compacting() {
            self.kv.compact_step(usize::MAX);
        }
        self.apply(&[])
    }
}

fn operation((key, value): &Change) -> Op {
    let key = Bytes::from(key.clone());
    match value {
        Some(value) => Op::Put(Put { key, value: Bytes::from(value.clone()), ..Put::default() }),
        None => Op::Delete(Delete { keys: Keys::One(key), prev_kv: false }),
    }
}
