//! What a command may add to the database, as the quota and a full disk count it.

use super::{Command, Op, Txn};
use crate::basics::limits::LEASE_BYTES;

/// The bytes that a put costs besides its key and value, as in etcd.
const PUT_OVERHEAD: i64 = 256;

/// The key of Kubernetes' compactor, and the longest revision in decimal.
const COMPACTOR_KEY: &[u8] = b"compact_rev_key";
const COMPACTOR_VALUE_MAX: usize = 20;

/// The bytes that a command may add to the database. Commands that cost nothing are never refused
/// for lack of space.
#[must_use]
pub fn cost(command: &Command) -> i64 {
    match command {
        Command::Put(put) => put_cost(put.key.len(), put.value.len()),
        Command::Txn(txn) => txn_cost(txn),
        Command::Grant { .. } => LEASE_BYTES,
        _ => 0,
    }
}

/// Whether a full disk refuses a command. It takes the write with which Kubernetes begins a compaction.
pub(crate) fn adds_data(command: &Command) -> bool {
    cost(command) > 0 && !begins_compaction(command)
}

/// The bytes that a put may add to the database, given the lengths of its key and value.
#[must_use]
pub fn put_cost(key: usize, value: usize) -> i64 {
    i64::try_from(key + value).unwrap_or(i64::MAX).saturating_add(PUT_OVERHEAD)
}

/// Only one list of a transaction is executed, so the more expensive one counts.
fn txn_cost(txn: &Txn) -> i64 {
    list_cost(&txn.success).max(list_cost(&txn.failure))
}

fn list_cost(ops: &[Op]) -> i64 {
    ops.iter().fold(0, |sum: i64, op| {
        sum.saturating_add(match op {
            Op::Put(put) => put_cost(put.key.len(), put.value.len()),
            Op::Txn(txn) => txn_cost(txn),
            Op::Range(_) | Op::Delete(_) => 0,
        })
    })
}

pub(crate) fn begins_compaction(command: &Command) -> bool {
    let Command::Txn(txn) = command else { return false };
    let ([Op::Put(put)], [] | [Op::Range(_)]) = (&txn.success[..], &txn.failure[..]) else {
        return false;
    };
    put.key == COMPACTOR_KEY && put.value.len() <= COMPACTOR_VALUE_MAX && !put.ignore_value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Put;
    use alloc::vec;
    use bytes::Bytes;

    #[test]
    fn a_transaction_costs_its_dearer_branch() {
        let put = |n: usize| {
            Op::Put(Put {
                key: Bytes::from_static(b"k"),
                value: vec![0; n].into(),
                ..Put::default()
            })
        };
        let inner = Txn { success: vec![put(10)], failure: vec![put(1)], compares: vec![] };
        let txn =
            Txn { success: vec![put(1), Op::Txn(inner)], failure: vec![put(2)], compares: vec![] };
        assert_eq!(cost(&Command::Txn(txn)), (256 + 2) + (256 + 11));
    }
}
