//! The service `KV`: reads and writes keys.

use super::ServiceContext;
use super::identity::CallerIdentity;
use super::pieces::{LargeResponse, Outlined, WithRecords};
use super::range_stream::RangeStream;
use super::redirect::CallHead;
use super::size_limits::SizeLimit;
use crate::admission::Account;
use crate::rpcs::{self, RPCS};
use keel_core::command::{Command, Kind, Op, Range, SortOrder, SortTarget, Txn, put_cost};
use keel_core::store::mvcc::KvView;
use keel_core::{LeaseId, Order, Refusal, Reply, Ticket, View};
use keel_host::Time;
use keel_wire::messages::convert::{propose, propose_again, request, response};
use keel_wire::messages::refusal::{self, BadRequest};
use keel_wire::messages::wire::etcdserverpb as pb;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// For how long a serializable read waits for a revision that its member lacks.
const CATCH_UP_MAX: Duration = Duration::from_millis(500);

#[tonic::async_trait]
impl pb::KvService for ServiceContext {
    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        self.redirect_decoded("Range", &request, request.get_ref().serializable)?;
        self.serve_for_tonic(request, |by, request| self.serve_range(by, request)).await
    }

    type RangeStreamStream = tokio_stream::Empty<Result<pb::RangeStreamResponse, Status>>;

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        self.redirect_decoded("RangeStream", &request, request.get_ref().serializable)?;
        let large = LargeResponse::of(&request).expect("no other service calls it");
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
        let view = Arc::unwrap_or_clone(self.read_view(serializable, range.revision).await?);
        self.authorize_read(&by, &view, |auth, by| auth.permit_range(by, &range.keys)).await?;
        large.send(RangeStream::new(self.clone(), by.account.clone(), view, range).into_messages());
        Ok(Response::new(tokio_stream::empty()))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        self.serve_for_tonic(request, |by, request| self.serve_put(by, request)).await
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        self.serve_for_tonic(request, |by, request| self.serve_delete(by, request)).await
    }

    async fn txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        self.redirect_decoded("Txn", &request, request::is_serializable(request.get_ref()))?;
        self.serve_for_tonic(request, |by, request| self.serve_txn(by, request)).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        self.admit_root_proposal(&request).await?;
        let by = self.extract_caller(&request).compacting(request.get_ref());
        let request = request.into_inner();
        let command = Command::Compact { revision: request.revision, physical: request.physical };
        let operation = pb::InternalRaftRequest { compaction: Some(request), ..Default::default() };
        self.propose_and_wait(&by, command, operation).await?;
        Ok(Response::new(pb::CompactionResponse { header: self.header() }))
    }
}

impl ServiceContext {
    /// Redirects a call of which only the message tells whether it needs a quorum.
    fn redirect_decoded(
        &self,
        method: &str,
        request: &Request<impl prost::Message>,
        is_serializable: bool,
    ) -> Result<(), Status> {
        let (headers, extensions) = (request.metadata().as_ref(), request.extensions());
        // A request of another service is part of a call that may have had an effect already.
        if is_serializable || !self.is_redirecting() || extensions.get::<CallerIdentity>().is_some()
        {
            return Ok(());
        }
        let rpc = &RPCS[rpcs::find(rpcs::KV, method).expect("the table has every method")];
        self.redirect(CallHead { rpc, headers, extensions }, &request.get_ref().encode_to_vec())
    }

    async fn serve_for_tonic<Q, R: WithRecords, F: Future<Output = Result<Outlined<R>, Status>>>(
        &self,
        request: Request<Q>,
        serve: impl FnOnce(CallerIdentity, Q) -> F,
    ) -> Result<Response<R>, Status> {
        let (by, large) = (self.extract_caller(&request), LargeResponse::of(&request));
        let account = by.account.clone();
        serve(by, request.into_inner())
            .await?
            .for_tonic(large, &account, &self.handle)
            .map(Response::new)
    }

    pub(super) async fn serve_range(
        &self,
        by: CallerIdentity,
        request: pb::RangeRequest,
    ) -> Result<Outlined<pb::RangeResponse>, Status> {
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
    ) -> Result<Outlined<pb::PutResponse>, Status> {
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
                Ok(Outlined::whole(response::put(header, reply)))
            }
            other => unreachable!("a put is not answered with {other:?}"),
        }
    }

    pub(super) async fn serve_delete(
        &self,
        by: CallerIdentity,
        request: pb::DeleteRangeRequest,
    ) -> Result<Outlined<pb::DeleteRangeResponse>, Status> {
        let by = by.deleting(&request);
        let command = Command::Delete(request::delete(request.clone())?);
        let operation =
            pb::InternalRaftRequest { delete_range: Some(request), ..Default::default() };
        Ok(self.propose_and_answer(&by, command, operation).await?.map(|reply| match reply {
            Reply::Delete(reply) => response::delete(self.header_now(reply.revision), reply),
            other => unreachable!("a delete is not answered with {other:?}"),
        }))
    }

    pub(super) async fn serve_txn(
        &self,
        by: CallerIdentity,
        mut request: pb::TxnRequest,
    ) -> Result<Outlined<pb::TxnResponse>, Status> {
        clear_negative_revisions(&mut request);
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
            let answer = self.read_txn(&by, serializable, txn).await;
            self.record_read_txn(&request, begun, &answer);
            return answer;
        }
        let operation = pb::InternalRaftRequest { txn: Some(request), ..Default::default() };
        let answer = self.propose_and_answer(&by, Command::Txn(txn), operation).await?;
        Ok(answer.map(|reply| match reply {
            Reply::Txn(reply) => response::txn(self.header_now(reply.revision), reply),
            other => unreachable!("a transaction is not answered with {other:?}"),
        }))
    }

    /// The state for a read: confirmed by a quorum round, or the newest local one if it is
    /// serializable. A revision that this member lacks may have been committed a moment ago, so it asks the leader
    /// before it calls that a future one.
    async fn read_view(&self, serializable: bool, revision: i64) -> Result<Arc<View>, Status> {
        if !serializable && self.handle.is_learner() {
            return Err(refusal::BadRequest::NotForLearners.into());
        }
        if serializable {
            let local = self.handle.latest_on_shard();
            if revision <= local.kv.revision()
                || self.handle.is_unavailable()
                || !self.reaches_leader()
            {
                return Ok(local);
            }
            return Ok(self.catch_up_briefly().await.unwrap_or(local));
        }
        self.handle.read_on_shard().await.map_err(|why| {
            self.metrics.read_index_failed(!is_timeout(why));
            refusal::status(why)
        })
    }

    /// The leader's state, unless that takes long. An outage may have begun that this member has not noticed yet.
    async fn catch_up_briefly(&self) -> Option<Arc<View>> {
        let read = self.handle.read_on_shard();
        match &self.clock {
            // Boxed, since every call would have room for it otherwise.
            Some(clock) => Box::pin(clock.within(CATCH_UP_MAX, read)).await.ok()?.ok(),
            None => read.await.ok(),
        }
    }

    async fn read_range(
        &self,
        by: &CallerIdentity,
        serializable: bool,
        range: &Range,
    ) -> Result<Outlined<pb::RangeResponse>, Status> {
        let view = self.read_view(serializable, range.revision).await?;
        self.authorize_read(by, &view, |auth, by| auth.permit_range(by, &range.keys)).await?;
        let begun = self.info.timing.now();
        let revision = view.kv.revision();
        let header = self.header_at(&view, revision);
        let answer = read_range_at(&by.account, view, header, range).await;
        self.metrics.range(answer.is_ok(), self.info.timing.since(begun));
        let answer = answer?;
        let volume = || {
            answer.listed_bytes() + answer.message.kvs.iter().map(|kv| kv.0.len()).sum::<usize>()
        };
        by.record.add_range(revision, volume);
        Ok(answer)
    }

    async fn read_txn(
        &self,
        by: &CallerIdentity,
        serializable: bool,
        txn: Txn,
    ) -> Result<Outlined<pb::TxnResponse>, Status> {
        let view = self.read_view(serializable, newest_revision_read(&txn)).await?;
        self.authorize_read(by, &view, |auth, by| auth.permit_reads(by, &txn)).await?;
        let (txn, term) = (Arc::new(txn), view.term);
        let (answer, operations) = if view.kv.is_small_txn(&txn) {
            let (reply, operations) = view.kv.count_txn(&txn);
            (reply.map(Outlined::whole), operations)
        } else {
            let begin = |kv: &KvView, mark| kv.outline_txn_as_of(mark, Arc::clone(&txn));
            let ((outline, operations), memory) =
                Box::pin(by.account.read(into_kv(view), begin)).await?;
            (outline.map(|outline| Outlined::of((outline, memory), |reply| reply)), operations)
        };
        self.metrics.operations(operations);
        let answer = answer.map_err(refusal::status)?;
        by.record.add_read_txn(&txn, &answer.message);
        Ok(answer.map(|reply| response::txn(self.header_in(term, reply.revision), reply)))
    }

    /// The error for an invalid request: if it does not fit the quota either, that error takes
    /// precedence.
    async fn reject_bad_request(&self, cost: i64, bad: BadRequest) -> Status {
        match self.handle.admin(Order::Room { bytes: cost }).await {
            Err(Refusal::NoSpace) => refusal::status(Refusal::NoSpace),
            _ => self.bad_request(bad),
        }
    }

    fn bad_request(&self, bad: BadRequest) -> Status {
        match bad {
            BadRequest::RequestTooLarge => self.log_exceeded(SizeLimit::RequestBytes),
            BadRequest::TooManyOps => self.log_exceeded(SizeLimit::TxnOps),
            _ => {}
        }
        bad.into()
    }

    /// Proposes a command on behalf of a user, and waits for the result.
    pub(crate) async fn propose_and_wait(
        &self,
        by: &CallerIdentity,
        command: Command,
        operation: pb::InternalRaftRequest,
    ) -> Result<Reply, Status> {
        Ok(self.propose_and_answer(by, command, operation).await?.message)
    }

    /// The same for a command whose response may be large.
    async fn propose_and_answer(
        &self,
        by: &CallerIdentity,
        command: Command,
        operation: pb::InternalRaftRequest,
    ) -> Result<Outlined<Reply>, Status> {
        let CallerIdentity { span, record, account, .. } = by;
        // A request for a token is not authenticated yet.
        let identity = match operation.authenticate.is_some() {
            false => self.identify(by).await.inspect_err(|_| record.refused(&command))?,
            true => None,
        };
        let ticket = Ticket(self.handle.next_id());
        let begun = self.info.timing.now();
        let kind = command.kind();
        let most = self.info.request_bytes;
        let mut proposal = propose(ticket, command, operation, identity, most)
            .map_err(|bad| self.bad_request(bad))?;
        record.proposed(&proposal.command);
        let _pending = self.metrics.proposal();
        span.event("Send raft proposal");
        let reply = loop {
            let reply = match kind {
                Kind::Put | Kind::Delete | Kind::Txn => {
                    self.handle.write(proposal.clone(), account.clone()).await
                }
                _ => self.handle.propose(proposal.clone()).await,
            };
            let Err(why) = reply else { break reply };
            // Boxed, since every call would have room for it otherwise.
            let again = Box::pin(self.identify_again(by, proposal.by.as_deref(), why)).await;
            let Some(identity) = again else { break Err(why) };
            proposal = propose_again(&proposal, Ticket(self.handle.next_id()), identity)
                .map_err(|_| refusal::status(why))?;
        };
        // As in etcd, an error of the state machine is a result like any other.
        let answered = !reply.as_ref().is_err_and(|refusal| is_lost(*refusal));
        self.record_change(kind, &proposal.bytes, self.info.timing.since(begun), answered);
        match &reply {
            Err(refusal) if is_lost(*refusal) => self.metrics.proposal_failed(),
            _ => span.event("Receive raft result"),
        }
        let answer = match reply {
            Ok(Reply::Large { view, command }) => {
                Ok(Box::pin(read_written(account, view.kv, command)).await?)
            }
            reply => reply.map(Outlined::whole),
        };
        record.answered(answer.as_ref().ok().map(|answer| &answer.message));
        answer.map_err(refusal::status)
    }
}

/// The highest revision that a transaction's own ranges name. One with a nested transaction is not serializable.
fn newest_revision_read(txn: &Txn) -> i64 {
    let revisions = txn.success.iter().chain(&txn.failure).filter_map(|op| match op {
        Op::Range(range) => Some(range.revision),
        _ => None,
    });
    revisions.max().unwrap_or(0)
}

/// Reads a small range at once, and a large one in turns.
pub(super) async fn read_range_at(
    account: &Account,
    view: Arc<View>,
    header: Option<pb::ResponseHeader>,
    range: &Range,
) -> Result<Outlined<pb::RangeResponse>, Status> {
    let response = |reply| response::range(header, reply);
    if view.kv.is_small_range(range) {
        return Ok(Outlined::whole(response(view.kv.range(range).map_err(refusal::status)?)));
    }
    let begin = |kv: &KvView, mark| kv.outline_range_as_of(mark, range.clone());
    // Boxed, since every call would have room for it otherwise.
    let (outline, memory) = Box::pin(account.read(into_kv(view), begin)).await?;
    Ok(Outlined::of((outline.map_err(refusal::status)?, memory), response))
}

/// Consumes the view, so that a read which waits can let go of it.
fn into_kv(view: Arc<View>) -> KvView {
    view.kv.clone()
}

/// Reads the response to a large write from the state after it.
async fn read_written(
    account: &Account,
    view: KvView,
    command: Arc<Command>,
) -> Result<Outlined<Reply>, Status> {
    // A refusal would tell the client that nothing was written.
    let why = "the transaction was executed, but its response is too large for the memory limit";
    let read = account.read(view, |kv, mark| kv.outline_written(mark, Arc::clone(&command))).await;
    Ok(Outlined::of(read.map_err(|_| Status::resource_exhausted(why))?, |reply| reply))
}

/// A negative revision means the newest, like zero. But when a transaction is applied, it counts as compacted.
fn clear_negative_revisions(txn: &mut pb::TxnRequest) {
    use pb::request_op::Request as Inside;
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Inside::RequestRange(range)) => range.revision = range.revision.max(0),
            Some(Inside::RequestTxn(inner)) => clear_negative_revisions(inner),
            _ => {}
        }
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

fn is_plain(range: &Range) -> bool {
    range.target == SortTarget::Key && range.order != SortOrder::Descend
}

fn is_filtered(range: &Range) -> bool {
    [range.min_mod, range.max_mod, range.min_create, range.max_create].iter().any(|f| *f != 0)
}
