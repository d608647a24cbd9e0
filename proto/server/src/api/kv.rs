//! The service `KV`: reads and writes keys.

use super::ServiceContext;
use super::identity::CallerIdentity;
use crate::telemetry::metrics::InProgress;
use bytes::Bytes;
use keel_core::command::{
    Command, DeleteReply, OpReply, PutReply, Range, RangeReply, SortOrder, SortTarget, Txn,
    TxnReply,
};
use keel_host::yield_to_sockets;
use keel_wire::messages::convert::{Operation, propose, request};
use keel_wire::messages::refusal::{self, BadRequest};
use keel_wire::messages::wire::{Stored, etcdserverpb as pb};

use keel_core::node::put_cost;
use keel_core::{LeaseId, Order, Proposal, Refusal, Reply, Ticket, View};
use pb::response_op::Response as Inner;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::{Request, Response, Status};

/// The keys in the first response of a stream.
const FIRST_KEYS: usize = 10;
/// Keys that are read between two yields: see `runtime/yielding.rs`.
const KEYS_AT_ONCE: usize = 64;

#[tonic::async_trait]
impl pb::KvService for ServiceContext {
    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let by = self.extract_caller(&request);
        self.serve_range(by, request.into_inner()).await.map(Response::new)
    }

    type RangeStreamStream = RangeStream;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<RangeStream>, Status> {
        let by = self.extract_caller(&request).streaming(request.get_ref());
        let request = request.into_inner();
        let serializable = request.serializable;
        let range = request::range(request)?;
        // As in etcd, a sort target without an order is accepted.
        if range.order != SortOrder::None && !is_plain(&range) {
            return Err(BadRequest::NoSortOrders.into());
        }
        if is_filtered(&range) {
            return Err(BadRequest::NoRevisionFilters.into());
        }
        let view = self.read_view(serializable).await?;
        self.authorize_read(&by, &view, |auth, by| auth.permit_range(by, &range.keys)).await?;
        Ok(Response::new(RangeStream::new(self.clone(), view, range)))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        let by = self.extract_caller(&request);
        self.serve_put(by, request.into_inner()).await.map(Response::new)
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let by = self.extract_caller(&request);
        self.serve_delete(by, request.into_inner()).await.map(Response::new)
    }

    async fn txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let by = self.extract_caller(&request);
        self.serve_txn(by, request.into_inner()).await.map(Response::new)
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        self.admit_root(&request).await?;
        let by = self.extract_caller(&request).compacting(request.get_ref());
        let request = request.into_inner();
        let command = Command::Compact { revision: request.revision, physical: request.physical };
        let operation = pb::InternalRaftRequest { compaction: Some(request), ..Default::default() };
        self.propose_and_wait(&by, command, operation).await?;
        Ok(Response::new(pb::CompactionResponse { header: self.header() }))
    }
}

impl ServiceContext {
    pub(super) async fn serve_range(
        &self,
        by: CallerIdentity,
        request: pb::RangeRequest,
    ) -> Result<pb::RangeResponse, Status> {
        let by = by.ranging(&request);
        let range = request::range(request.clone())?;
        let begun = self.info.timing.now();
        let answer = self.read_range(&by, request.serializable, &range).await;
        self.record_range(&request, begun, &answer);
        answer
    }

    pub(super) async fn serve_put(
        &self,
        by: CallerIdentity,
        request: pb::PutRequest,
    ) -> Result<pb::PutResponse, Status> {
        let by = by.putting(&request);
        by.record.add_put(&request.key, LeaseId(request.lease), request.value.len());
        let command = match request::put(request.clone()) {
            Ok(put) => Command::Put(put),
            Err(bad) => {
                let cost = put_cost(request.key.len(), request.value.len());
                return Err(self.reject_bad_request(cost, bad).await);
            }
        };
        let operation = pb::InternalRaftRequest { put: Some(request), ..Default::default() };
        match self.propose_and_wait(&by, command, operation).await? {
            Reply::Put(reply) => {
                let header = self.header_now(reply.revision);
                Ok(put_response(header, reply))
            }
            other => unreachable!("a put is not answered with {other:?}"),
        }
    }

    pub(super) async fn serve_delete(
        &self,
        by: CallerIdentity,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, Status> {
        let by = by.deleting(&request);
        let command = Command::Delete(request::delete(request.clone())?);
        let operation =
            pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        match self.propose_and_wait(&by, command, operation).await? {
            Reply::Delete(reply) => {
                let header = self.header_now(reply.revision);
                Ok(delete_response(header, reply))
            }
            other => unreachable!("a delete is not answered with {other:?}"),
        }
    }

    pub(super) async fn serve_txn(
        &self,
        by: CallerIdentity,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        let by = by.transacting(&request);
        let read_only = request::is_read_only(&request);
        if read_only {
            by.record.only_reads();
        }
        let serializable = request::is_serializable(&request);
        let txn = match request::txn(request.clone(), self.info.txn_ops) {
            Ok(txn) => txn,
            Err(bad) => return Err(self.reject_bad_request(txn_cost(&request), bad).await),
        };
        if read_only {
            let begun = self.info.timing.now();
            let answer = self.read_txn(&by, serializable, &txn).await;
            self.record_read_txn(&request, begun, &answer);
            return answer;
        }
        let operation = pb::InternalRaftRequest { txn: Some(request), ..Default::default() };
        match self.propose_and_wait(&by, Command::Txn(txn), operation).await? {
            Reply::Txn(reply) => {
                let header = self.header_now(reply.revision);
                Ok(txn_response(header, reply))
            }
            other => unreachable!("a transaction is not answered with {other:?}"),
        }
    }

    /// The state for a read: confirmed by a quorum round, or the newest local one if it is
    /// serializable.
    async fn read_view(&self, serializable: bool) -> Result<View, Status> {
        if !serializable && self.handle.is_learner() {
            return Err(refusal::BadRequest::NotForLearners.into());
        }
        if serializable {
            return Ok(self.handle.latest());
        }
        self.handle.read().await.map_err(|why| {
            self.metrics.read_index_failed(!is_timeout(why));
            refusal::status(why)
        })
    }

    async fn read_range(
        &self,
        by: &CallerIdentity,
        serializable: bool,
        range: &Range,
    ) -> Result<pb::RangeResponse, Status> {
        let view = self.read_view(serializable).await?;
        self.authorize_read(by, &view, |auth, by| auth.permit_range(by, &range.keys)).await?;
        let begun = self.info.timing.now();
        let reply = whole_range(&view, range).await;
        self.metrics.range(reply.is_ok(), self.info.timing.since(begun));
        let reply = reply.map_err(refusal::status)?;
        by.record.add_range(&reply);
        let header = self.header_at(&view, reply.revision);
        Ok(range_response(header, reply))
    }

    async fn read_txn(
        &self,
        by: &CallerIdentity,
        serializable: bool,
        txn: &Txn,
    ) -> Result<pb::TxnResponse, Status> {
        let view = self.read_view(serializable).await?;
        self.authorize_read(by, &view, |auth, by| auth.permit_reads(by, txn)).await?;
        let (reply, operations) = view.kv.count_txn(txn);
        self.metrics.operations(operations);
        let reply = reply.map_err(refusal::status)?;
        by.record.add_read_txn(txn, &reply);
        let header = self.header_at(&view, reply.revision);
        Ok(txn_response(header, reply))
    }

    /// The error for an invalid request: if it does not fit the quota either, that error takes
    /// precedence.
    async fn reject_bad_request(&self, cost: i64, bad: BadRequest) -> Status {
        match self.handle.admin(Order::Room { bytes: cost }).await {
            Err(Refusal::NoSpace) => refusal::status(Refusal::NoSpace),
            _ => bad.into(),
        }
    }

    /// Proposes a command on behalf of a user, and waits for the result.
    pub(crate) async fn propose_and_wait(
        &self,
        by: &CallerIdentity,
        command: Command,
        operation: impl Into<Operation>,
    ) -> Result<Reply, Status> {
        let operation = operation.into();
        let CallerIdentity { span, record, .. } = by;
        // A request for a token is not authenticated yet.
        let by = match operation.authenticates() {
            false => self.identify(by).await.inspect_err(|_| record.refused(&command))?,
            true => None,
        };
        let ticket = Ticket(self.handle.next_id());
        let begun = self.info.timing.now();
        let kind = command.kind();
        let most = self.info.request_bytes;
        let proposal: Proposal = propose(ticket, command, operation, by, most)?;
        record.proposed(&proposal.command);
        let entry = proposal.bytes.clone();
        let _pending = self.metrics.proposal();
        span.event("Send raft proposal");
        let reply = self.handle.propose(proposal).await;
        record.answered(&reply);
        // As in etcd, an error of the state machine is a result like any other.
        let answered = !reply.as_ref().is_err_and(|refusal| is_lost(*refusal));
        self.record_change(kind, &entry, self.info.timing.since(begun), answered);
        match &reply {
            Err(refusal) if is_lost(*refusal) => self.metrics.proposal_failed(),
            _ => span.event("Receive raft result"),
        }
        reply.map_err(refusal::status)
    }
}

/// The bytes that a transaction may add to the database, even if it is invalid: those of its more
/// expensive branch.
fn txn_cost(txn: &pb::TxnRequest) -> i64 {
    use pb::request_op::Request as Inside;
    let list = |ops: &[pb::RequestOp]| {
        ops.iter().fold(0_i64, |sum, op| {
            sum.saturating_add(match &op.request {
                Some(Inside::RequestPut(put)) => put_cost(put.key.len(), put.value.len()),
                Some(Inside::RequestTxn(inner)) => txn_cost(inner),
                _ => 0,
            })
        })
    };
    list(&txn.success).max(list(&txn.failure))
}

/// Whether a request has timed out.
fn is_timeout(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::Timeout
            | Refusal::TimeoutLeaderFailure
            | Refusal::TimeoutConnectionLost
            | Refusal::TimeoutWaitApplied
            | Refusal::DeadlineExceeded
    )
}

/// Whether a proposal failed without a result of the state machine, as far as this member knows.
fn is_lost(refusal: Refusal) -> bool {
    is_timeout(refusal)
        || matches!(refusal, Refusal::ProposalDropped | Refusal::NoLeader | Refusal::Stopped)
}

fn txn_response(header: Option<pb::ResponseHeader>, reply: TxnReply) -> pb::TxnResponse {
    let inside = |revision| Some(pb::ResponseHeader { revision, ..Default::default() });
    let responses = reply.replies.into_iter().map(|reply| {
        let response = match reply {
            OpReply::Range(reply) => {
                Inner::ResponseRange(range_response(inside(reply.revision), reply))
            }
            OpReply::Put(reply) => Inner::ResponsePut(put_response(inside(reply.revision), reply)),
            OpReply::Delete(reply) => {
                Inner::ResponseDeleteRange(delete_response(inside(reply.revision), reply))
            }
            // As in etcd, the header of an inner transaction is empty but present.
            OpReply::Txn(reply) => Inner::ResponseTxn(txn_response(inside(0), reply)),
        };
        pb::ResponseOp { response: Some(response) }
    });
    pb::TxnResponse { header, succeeded: reply.succeeded, responses: responses.collect() }
}

fn range_response(header: Option<pb::ResponseHeader>, reply: RangeReply) -> pb::RangeResponse {
    let kvs = reply.records.into_iter().map(Stored).collect();
    pb::RangeResponse { header, kvs, more: reply.more, count: reply.count }
}

fn put_response(header: Option<pb::ResponseHeader>, reply: PutReply) -> pb::PutResponse {
    pb::PutResponse { header, prev_kv: reply.prev.map(Stored) }
}

fn delete_response(
    header: Option<pb::ResponseHeader>,
    reply: DeleteReply,
) -> pb::DeleteRangeResponse {
    let prev_kvs = reply.prevs.into_iter().map(Stored).collect();
    pb::DeleteRangeResponse { header, deleted: reply.deleted, prev_kvs }
}

fn is_plain(range: &Range) -> bool {
    range.target == SortTarget::Key && range.order != SortOrder::Descend
}

fn is_filtered(range: &Range) -> bool {
    [range.min_mod, range.max_mod, range.min_create, range.max_create].iter().any(|f| *f != 0)
}

/// Reads a range without blocking the shard: a large one in pieces, with a yield after each.
async fn whole_range(view: &View, range: &Range) -> Result<RangeReply, Refusal> {
    let simple = is_plain(range) && !is_filtered(range) && !range.count_only;
    let small = range.limit > 0 && range.limit <= KEYS_AT_ONCE as i64;
    let one = matches!(range.keys, keel_core::Keys::One(_));
    if !simple || small || one {
        return view.kv.range(range);
    }
    let limit = if range.limit > 0 { usize::try_from(range.limit).ok() } else { None };
    let mut reply = RangeReply { revision: view.kv.revision(), ..RangeReply::default() };
    let mut after: Option<Bytes> = None;
    loop {
        let left =
            limit.map_or(KEYS_AT_ONCE, |limit| (limit - reply.records.len()).min(KEYS_AT_ONCE));
        let page = view.kv.page(range, after.as_deref(), left)?;
        reply.records.extend(page.records);
        let full = limit.is_some_and(|limit| reply.records.len() >= limit);
        reply.more = page.last.is_some() && full;
        after = page.last;
        if full || after.is_none() {
            break;
        }
        yield_to_sockets().await;
    }
    reply.count = if reply.more {
        view.kv.count(&range.keys, range.revision)?
    } else {
        i64::try_from(reply.records.len()).unwrap_or(i64::MAX)
    };
    Ok(reply)
}

/// The stream of `RangeStream`: a range in pieces, all at the same revision.
pub(crate) struct RangeStream {
    context: ServiceContext,
    view: View,
    range: Range,
    after: Option<Bytes>,
    /// The number of keys in the next piece.
    keys: usize,
    sent: i64,
    done: bool,
    /// Whether the stream has yielded since the last piece.
    rested: bool,
    /// Counts the stream as a reader of its state.
    _reading: InProgress,
}

impl RangeStream {
    fn new(context: ServiceContext, view: View, range: Range) -> RangeStream {
        RangeStream {
            _reading: context.metrics.long_read(),
            context,
            view,
            range,
            after: None,
            keys: FIRST_KEYS,
            sent: 0,
            done: false,
            rested: true,
        }
    }

    /// Reads the next piece. As in etcd, each one counts as a range.
    fn measured_piece(&mut self) -> Result<pb::RangeStreamResponse, Refusal> {
        let begun = self.context.info.timing.now();
        let piece = self.piece();
        self.context.metrics.range(piece.is_ok(), self.context.info.timing.since(begun));
        piece
    }

    fn piece(&mut self) -> Result<pb::RangeStreamResponse, Refusal> {
        if self.range.count_only {
            self.done = true;
            let count = self.view.kv.count(&self.range.keys, self.range.revision)?;
            let response = pb::RangeResponse { header: self.header(), count, ..Default::default() };
            return Ok(pb::RangeStreamResponse { range_response: Some(response) });
        }
        if self.range.target != SortTarget::Key {
            // It sorts in ascending order, for which all keys are needed at once.
            self.done = true;
            let reply = self.view.kv.range(&self.range)?;
            let response = range_response(self.header(), reply);
            return Ok(pb::RangeStreamResponse { range_response: Some(response) });
        }
        let left = match self.range.limit {
            limit if limit > 0 => usize::try_from(limit - self.sent).unwrap_or(usize::MAX),
            _ => usize::MAX,
        };
        let wanted = self.keys.min(left);
        let page = self.view.kv.page(&self.range, self.after.as_deref(), wanted)?;
        let bytes: usize = page.records.iter().map(Bytes::len).sum();
        self.adapt(bytes);
        self.sent += i64::try_from(page.records.len()).unwrap_or(0);
        let limited = wanted == left && page.last.is_some();
        self.done = page.last.is_none() || limited;
        let mut response = pb::RangeResponse {
            kvs: page.records.into_iter().map(Stored).collect(),
            ..Default::default()
        };
        if self.done {
            response.header = self.header();
            response.more = limited;
            response.count = if limited {
                self.view.kv.count(&self.range.keys, self.range.revision)?
            } else {
                self.sent
            };
        }
        self.after = page.last;
        Ok(pb::RangeStreamResponse { range_response: Some(response) })
    }

    /// Doubles the number of keys after a small piece, and halves it after a large one.
    fn adapt(&mut self, bytes: usize) {
        let aim = self.context.info.request_bytes;
        if bytes < aim / 2 {
            self.keys = self.keys.saturating_mul(2);
        } else if bytes > aim.saturating_mul(2) {
            self.keys = (self.keys / 2).max(1);
        }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        self.context.header_at(&self.view, self.view.kv.revision())
    }
}

impl tokio_stream::Stream for RangeStream {
    type Item = Result<pb::RangeStreamResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.done {
            return Poll::Ready(None);
        }
        self.rested = !self.rested;
        if self.rested {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let piece = self.measured_piece().map_err(refusal::status);
        self.done |= piece.is_err();
        Poll::Ready(Some(piece))
    }
}
