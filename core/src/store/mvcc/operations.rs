//! Counts the operations on the key space as etcd's metrics do: a transaction's one by one.

use crate::command::Put;
use crate::report::Operations;

/// Counts operations until they are taken.
#[derive(Clone, Debug, Default)]
pub(super) struct OperationCounter {
    operations: Operations,
    in_txn: u64,
}

impl OperationCounter {
    pub(super) fn add_ranges(&mut self, count: u64) {
        self.operations.ranges += count;
        self.in_txn += count;
    }

    pub(super) fn add_put(&mut self, put: &Put, value: &[u8]) {
        self.add_ranges(u64::from(reads_previous(put)));
        self.operations.puts += 1;
        self.operations.put_bytes += (put.key.len() + value.len()) as u64;
        self.in_txn += 1;
    }

    pub(super) fn add_delete(&mut self, reads_previous: bool) {
        self.add_ranges(u64::from(reads_previous));
        self.operations.deletes += 1;
        self.in_txn += 1;
    }

    /// Ends a transaction. The checks before a transaction that writes are one of their own.
    pub(super) fn end_txn(&mut self) {
        self.operations.txns += u64::from(core::mem::take(&mut self.in_txn) > 1);
    }

    pub(super) fn take(&mut self) -> Operations {
        core::mem::take(&mut self.operations)
    }
}

/// Whether a put depends on the key's previous version.
pub(super) fn reads_previous(put: &Put) -> bool {
    put.prev_kv || put.ignore_value || put.ignore_lease
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Compare, Delete, Keys, Op, Operand, Range, Relation, Txn};
    use crate::store::mvcc::Store;
    use alloc::vec;
    use alloc::vec::Vec;

    fn put(key: &'static str, prev_kv: bool) -> Put {
        Put { key: key.into(), value: "123".into(), prev_kv, ..Put::default() }
    }

    fn one(key: &'static str) -> Keys {
        Keys::One(key.into())
    }

    /// ranges, puts, deletes, txns, put_bytes
    fn taken(store: &mut Store) -> [u64; 5] {
        let Operations { ranges, puts, deletes, txns, put_bytes } = store.take_operations();
        [ranges, puts, deletes, txns, put_bytes]
    }

    #[test]
    fn operations_count_as_in_etcd() {
        let mut store = Store::new();
        store.put(&put("a", false), &|_| true).expect("a plain put");
        assert_eq!(taken(&mut store), [0, 1, 0, 0, 4]);
        store.put(&put("a", true), &|_| true).expect("a plain put");
        assert_eq!(taken(&mut store), [1, 1, 0, 1, 4], "its previous version is read");
        store.delete(&Delete { keys: Keys::All, prev_kv: false });
        assert_eq!(taken(&mut store), [0, 0, 1, 0, 0], "however many keys");
        store.remove(&["a".into(), "b".into()]);
        assert_eq!(taken(&mut store), [0, 0, 2, 1, 0], "the keys of a lease");

        let absent = |key| Compare {
            keys: one(key),
            relation: Relation::Equal,
            operand: Operand::Version(0),
        };
        let txn = |success: Vec<Op>| Txn {
            compares: vec![absent("x")],
            success,
            failure: vec![Op::Range(Range::of(one("x")))],
        };
        store.txn(&txn(vec![Op::Put(put("x", false))]), &|_| true).expect("a valid transaction");
        assert_eq!(taken(&mut store), [1, 1, 0, 0, 4], "the compare is before the transaction");
        store.txn(&txn(vec![Op::Put(put("x", false))]), &|_| true).expect("a valid transaction");
        assert_eq!(taken(&mut store), [2, 0, 0, 0, 0], "the other branch");
        let inner = txn(vec![]);
        let both = vec![Op::Put(put("y", false)), Op::Txn(inner.clone())];
        let outer = Txn { compares: vec![], success: both, failure: vec![] };
        store.txn(&outer, &|_| true).expect("a valid transaction");
        assert_eq!(taken(&mut store), [2, 1, 0, 1, 4], "a transaction in a transaction");
        let (_, read) = store.view().count_txn(&inner);
        assert_eq!((read.ranges, read.txns), (2, 1), "it only reads");
        assert_eq!(taken(&mut store), [0; 5], "the view counts for itself");
    }
}
