//! Transactions.
//!
//! The branches of all nested transactions are chosen and checked against the state before the
//! first change, so a transaction is executed completely or not at all.

use super::operations::reads_previous;
use super::record::{self, Fields};
use super::state::State;
use super::store::Store;
use super::visit::{Moment, Present};
use crate::basics::LeaseId;
use crate::basics::steps::{Pace, Recursive, at_once};
use crate::command::{
    Compare, Keys, Op, OpReply, Operand, Range, RangeReply, Refusal, Relation, Txn, TxnReply,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;

/// The branch that a transaction takes, and those of its nested transactions in order.
pub(super) struct BranchPath {
    pub(super) succeeded: bool,
    pub(super) inner: Vec<BranchPath>,
    /// The reads that the choice and the checks take: evaluated compares and previous versions.
    pub(super) reads: u64,
}

impl BranchPath {
    pub(super) fn branch<'a>(&self, txn: &'a Txn) -> &'a [Op] {
        if self.succeeded { &txn.success } else { &txn.failure }
    }
}

impl Store {
    /// Executes a transaction in one revision, or fails without any change.
    pub fn txn(
        &mut self,
        txn: &Txn,
        lease_known: &dyn Fn(LeaseId) -> bool,
    ) -> Result<TxnReply, Refusal> {
        let path = at_once(async |pace| self.state.choose_branches(txn, Moment::Now, pace).await);
        self.begin_txn(txn, &path, lease_known)?;
        let mut reply = self.run(txn, &path);
        self.finish();
        reply.revision = self.revision();
        Ok(reply)
    }

    /// Counts the reads that have chosen the branches, and checks their operations.
    pub(super) fn begin_txn(
        &mut self,
        txn: &Txn,
        path: &BranchPath,
        lease_known: &dyn Fn(LeaseId) -> bool,
    ) -> Result<(), Refusal> {
        self.operations.add_ranges(path.reads);
        self.operations.end_txn();
        self.state.check(txn, path, lease_known)
    }

    fn run(&mut self, txn: &Txn, path: &BranchPath) -> TxnReply {
        let mut inner = path.inner.iter();
        let mut replies = Vec::with_capacity(path.branch(txn).len());
        for op in path.branch(txn) {
            replies.push(match op {
                Op::Range(range) => OpReply::Range(self.range_in_txn(range)),
                Op::Put(put) => OpReply::Put(self.write_put(put)),
                Op::Delete(delete) => OpReply::Delete(self.write_delete(delete)),
                Op::Txn(txn) => {
                    let path = inner.next().expect("a path a transaction");
                    OpReply::Txn(self.run(txn, path))
                }
            });
        }
        TxnReply { revision: 0, succeeded: path.succeeded, replies }
    }

    /// Reads a range within a transaction, including its earlier changes.
    fn range_in_txn(&mut self, range: &Range) -> RangeReply {
        self.operations.add_ranges(1);
        let present = Present { revision: self.revision_in_txn(), moment: Moment::Now };
        let reply = self.state.range(range, present);
        reply.expect("reads were checked before the transaction began")
    }
}

impl State {
    /// Evaluates the compares of a transaction and of the nested ones that it executes.
    pub(super) async fn choose_branches(
        &self,
        txn: &Txn,
        moment: Moment,
        pace: &mut Pace,
    ) -> BranchPath {
        let mut path = BranchPath { succeeded: true, inner: Vec::new(), reads: 0 };
        for compare in &txn.compares {
            path.reads += 1;
            if !self.is_satisfied(compare, moment, pace).await {
                path.succeeded = mutant!(TxnAlwaysSucceeds);
                break;
            }
        }
        for op in path.branch(txn) {
            match op {
                Op::Txn(inner) => {
                    let inner = self.choose_inner_branches(inner, moment, pace).await;
                    path.reads += inner.reads;
                    path.inner.push(inner);
                }
                Op::Put(put) => path.reads += u64::from(reads_previous(put)),
                Op::Range(_) | Op::Delete(_) => {}
            }
        }
        path
    }

    fn choose_inner_branches<'a>(
        &'a self,
        txn: &'a Txn,
        moment: Moment,
        pace: &'a mut Pace,
    ) -> Recursive<'a, BranchPath> {
        Box::pin(self.choose_branches(txn, moment, pace))
    }

    /// Checks the operations of the chosen branches, in order.
    pub(super) fn check(
        &self,
        txn: &Txn,
        path: &BranchPath,
        lease_known: &dyn Fn(LeaseId) -> bool,
    ) -> Result<(), Refusal> {
        let mut inner = path.inner.iter();
        for op in path.branch(txn) {
            match op {
                Op::Range(_) if mutant!(ReadsUnchecked) => {}
                Op::Range(range) => self.check_range(range)?,
                Op::Put(put) => self.check_put(put, lease_known)?,
                Op::Delete(_) => {}
                Op::Txn(txn) => {
                    let path = inner.next().expect("a path a transaction");
                    self.check(txn, path, lease_known)?;
                }
            }
        }
        Ok(())
    }

    /// Unlike a plain range read, etcd refuses negative revisions here after a compaction.
    fn check_range(&self, range: &Range) -> Result<(), Refusal> {
        match range.revision {
            0 => Ok(()),
            revision if revision > self.revision => Err(Refusal::FutureRevision),
            revision if revision < self.compacted => Err(Refusal::Compacted),
            _ => Ok(()),
        }
    }

    /// Whether all keys of a compare satisfy it. If no key exists, the operand is compared with
    /// zero, and a compare of values fails.
    async fn is_satisfied(&self, compare: &Compare, moment: Moment, pace: &mut Pace) -> bool {
        let compared = match &compare.operand {
            Operand::Value(value) => Some(value.len()),
            _ => None,
        };
        let if_absent = || compared.is_none() && is_match(compare, &Fields::default());
        if let Keys::One(key) = &compare.keys {
            pace.visit(compared.unwrap_or(0)).await;
            let found = self.version(key, moment);
            return found
                .map_or_else(if_absent, |it| is_match(compare, &record::fields(it.record)));
        }
        let mut has_keys = false;
        for key in self.visit(&compare.keys, &[], moment) {
            pace.visit(compared.unwrap_or(0)).await;
            let Some(found) = key.version else { continue };
            if !is_match(compare, &record::fields(found.record)) {
                return false;
            }
            has_keys = true;
        }
        pace.visit(0).await;
        has_keys || if_absent()
    }
}

fn is_match(compare: &Compare, fields: &Fields<'_>) -> bool {
    let ordering = match &compare.operand {
        Operand::Version(version) => fields.version.cmp(version),
        Operand::Create(revision) => fields.create.cmp(revision),
        Operand::Mod(revision) => fields.modified.cmp(revision),
        Operand::Value(value) => fields.value.cmp(value),
        Operand::Lease(lease) => fields.lease.0.cmp(lease),
        Operand::Unknown => Ordering::Equal,
    };
    match compare.relation {
        Relation::Equal => ordering == Ordering::Equal,
        Relation::Greater => ordering == Ordering::Greater,
        Relation::Less => ordering == Ordering::Less,
        Relation::NotEqual => ordering != Ordering::Equal,
        Relation::Unknown => true,
    }
}
