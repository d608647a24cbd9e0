//! Reads responses in steps, and without their records.
//!
//! The response to a large write is read like that of any transaction, from the view after it: the
//! history has the key space as it was at each of its operations. So only the member where a client waits
//! spends time on it, and its later writes do not wait for that.

use super::list::{Outline, RecordList};
use super::operations::OperationCounter;
use super::range::Selected;
use super::txn::BranchPath;
use super::view::KvView;
use super::visit::{Moment, Present};
use crate::basics::Revision;
use crate::basics::steps::{Pace, Recursive, Steps};
use crate::command::{
    Command, Delete, DeleteReply, Op, OpReply, Put, PutReply, Range, RangeReply, Refusal, Txn,
    TxnReply,
};
use crate::report::Operations;
use crate::store::Reply;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;

/// The result of a read-only transaction, and the operations that it has made.
pub type TxnOutline = (Result<Outline<TxnReply>, Refusal>, Operations);

/// Stands for a view without keeping its memory. A read that has begun in that view, and was not refused, has the
/// same result as of this mark in any later view of [its generation](KvView::is_in_generation_of).
#[derive(Clone, Copy, Debug)]
pub struct ViewMark {
    revision: i64,
    large_write_from: i64,
}

#[doc(hidden)]
impl KvView {
    #[must_use]
    pub fn mark(&self) -> ViewMark {
        ViewMark { revision: self.revision(), large_write_from: self.state().large_write_from }
    }

    fn present_at(&self, ViewMark { revision, .. }: ViewMark) -> Present {
        assert!(revision <= self.revision(), "an earlier view lacks versions");
        let moment =
            if revision == self.revision() { Moment::Now } else { Moment::after(revision) };
        Present { revision, moment }
    }

    /// Reads a range of any size.
    #[must_use]
    pub fn outline_range(&self, range: Range) -> Steps<Result<Outline<RangeReply>, Refusal>> {
        self.outline_range_as_of(self.mark(), range)
    }

    #[must_use]
    pub fn outline_range_as_of(
        &self,
        mark: ViewMark,
        range: Range,
    ) -> Steps<Result<Outline<RangeReply>, Refusal>> {
        let view = self.clone();
        Steps::of(|mut pace| async move {
            let state = view.state();
            let (reply, selection) =
                state.outline_range(&range, view.present_at(mark), &mut pace).await?;
            Ok(Outline { reply, lists: vec![RecordList::selected(&view, selection)] })
        })
    }

    /// The records of a range, and whether its limit has left out some. Those are not counted.
    #[must_use]
    pub fn outline_page(&self, range: Range) -> Steps<Result<(RecordList, bool), Refusal>> {
        let view = self.clone();
        Steps::of(|mut pace| async move {
            let state = view.state();
            let moment = state.moment_of(range.revision, state.present())?;
            let Selected { selection, more, .. } = state.select(&range, moment, &mut pace).await;
            Ok((RecordList::selected(&view, selection), more))
        })
    }

    /// Executes a read-only transaction of any size.
    #[must_use]
    pub fn outline_txn(&self, txn: Arc<Txn>) -> Steps<TxnOutline> {
        self.outline_txn_as_of(self.mark(), txn)
    }

    #[must_use]
    pub fn outline_txn_as_of(&self, mark: ViewMark, txn: Arc<Txn>) -> Steps<TxnOutline> {
        let view = self.clone();
        Steps::of(|mut pace| async move { view.read_txn(mark, &txn, &mut pace).await })
    }

    pub(super) async fn read_txn(&self, mark: ViewMark, txn: &Txn, pace: &mut Pace) -> TxnOutline {
        let path = self.state().choose_branches(txn, self.present_at(mark).moment, pace).await;
        let mut operations = OperationCounter::default();
        operations.add_ranges(path.reads);
        let checked = self.state().check(txn, &path, &|_| false);
        let mut reader = ResponseReader::new(self, mark.revision, pace);
        let outline = match checked {
            Ok(()) => Ok(reader.outermost(txn, &path).await),
            Err(refusal) => Err(refusal),
        };
        assert!(reader.changes == 0, "a transaction that writes goes through the log");
        operations.add_ranges(reader.lists.len() as u64);
        operations.end_txn();
        (outline.map(|reply| Outline { reply, lists: reader.lists }), operations.take())
    }

    /// Reads a [`Reply::Large`] in steps. `mark` is that of its view.
    #[must_use]
    pub fn outline_written(&self, mark: ViewMark, command: Arc<Command>) -> Steps<Outline<Reply>> {
        let view = self.clone();
        Steps::of(|mut pace| async move {
            let mut reader = ResponseReader::new(&view, mark.large_write_from, &mut pace);
            let reply = match &*command {
                Command::Delete(delete) => Reply::Delete(reader.delete(delete).await),
                Command::Txn(txn) => {
                    let before = reader.present().moment;
                    let path = view.state().choose_branches(txn, before, reader.pace).await;
                    Reply::Txn(reader.outermost(txn, &path).await)
                }
                other => unreachable!("{:?} is not answered with a view", other.kind()),
            };
            assert!(reader.present().revision == mark.revision, "the view is of this command");
            Outline { reply, lists: reader.lists }
        })
    }
}

/// Goes through the operations of a transaction whose changes the view has.
struct ResponseReader<'a> {
    view: &'a KvView,
    /// The revision before the transaction.
    before: i64,
    /// The changes of the operations so far.
    changes: i64,
    lists: Vec<RecordList>,
    pace: &'a mut Pace,
}

impl<'a> ResponseReader<'a> {
    fn new(view: &'a KvView, before: i64, pace: &'a mut Pace) -> ResponseReader<'a> {
        ResponseReader { view, before, changes: 0, lists: Vec::new(), pace }
    }

    /// The key space as the next operation found it.
    fn present(&self) -> Present {
        let moment = match self.before == self.view.revision() {
            true => Moment::Now,
            false => Moment::Before(Revision { main: self.before + 1, sub: self.changes }),
        };
        Present { revision: self.before + i64::from(self.changes > 0), moment }
    }

    async fn outermost(&mut self, txn: &Txn, path: &BranchPath) -> TxnReply {
        let reply = self.txn(txn, path).await;
        TxnReply { revision: self.present().revision, ..reply }
    }

    fn txn<'b>(&'b mut self, txn: &'b Txn, path: &'b BranchPath) -> Recursive<'b, TxnReply> {
        Box::pin(async move {
            let mut inner = path.inner.iter();
            let mut replies = Vec::with_capacity(path.branch(txn).len());
            for op in path.branch(txn) {
                self.pace.visit(0).await;
                replies.push(match op {
                    Op::Range(range) => OpReply::Range(self.range(range).await),
                    Op::Put(put) => OpReply::Put(self.put(put)),
                    Op::Delete(delete) => OpReply::Delete(self.delete(delete).await),
                    Op::Txn(txn) => {
                        let path = inner.next().expect("a path a transaction");
                        OpReply::Txn(self.txn(txn, path).await)
                    }
                });
            }
            TxnReply { revision: 0, succeeded: path.succeeded, replies }
        })
    }

    async fn range(&mut self, range: &Range) -> RangeReply {
        let read = self.view.state().outline_range(range, self.present(), self.pace).await;
        let (reply, selection) = read.expect("reads were checked before the transaction began");
        self.lists.push(RecordList::selected(self.view, selection));
        reply
    }

    fn put(&mut self, put: &Put) -> PutReply {
        let state = self.view.state();
        let prev = put.prev_kv.then(|| state.version(&put.key, self.present().moment)).flatten();
        self.changes += 1;
        PutReply { revision: self.before + 1, prev: prev.map(|found| state.history.share(&found)) }
    }

    async fn delete(&mut self, delete: &Delete) -> DeleteReply {
        let range = Range { count_only: !delete.prev_kv, ..Range::of(delete.keys.clone()) };
        let deleted = self.range(&range).await.count;
        self.changes += deleted;
        DeleteReply { revision: self.present().revision, deleted, prevs: Vec::new() }
    }
}
