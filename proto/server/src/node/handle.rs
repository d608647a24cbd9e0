//! The handle with which services send requests to the node.

use super::client_write::ClientWrite;
use super::latest::{LatestState, ShardCopy};
use super::published_health::{HealthCondition, PublishedHealth};
use super::renewals::{BatchedRenewal, RenewalQueue};
use crate::admission::Account;
use bytes::Bytes;
use keel_core::raft::Change;
use keel_core::store::auth::{Token, Tokens};
use keel_core::{
    Index, Input, Instant, LeaseId, MemberHealth, NodeId, Order, Proposal, Refusal, Reply, Status,
    Term, Ticket, View,
};
use keel_wire::files::bbolt::storage_version;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};

/// A message to the driver.
#[derive(Debug)]
pub enum DriverCall {
    /// An input with a ticket, and the channel for its reply.
    Request {
        /// The ticket that the input carries.
        ticket: Ticket,
        /// The input.
        input: Input,
        /// Where the reply is sent.
        answer: oneshot::Sender<Result<Reply, Refusal>>,
    },
    /// A write that may have to wait for its turn.
    Write(ClientWrite),
    /// A batch of renewals, which grows until the driver takes it.
    Renewals {
        /// The ticket of its input.
        ticket: Ticket,
        /// Where the batch is.
        queue: RenewalQueue,
        /// Where the reply is sent.
        answer: oneshot::Sender<Result<Reply, Refusal>>,
    },
    /// The caller of this ticket has gone.
    CallerGone(Ticket),
    /// The member stops: all pending requests fail at once.
    FailPending,
}

/// Receives the state for a linearizable read.
pub(crate) type ReadWaiter = oneshot::Sender<Result<Arc<View>, Refusal>>;

/// What the driver publishes after every drain, for readers on all threads.
#[derive(Debug)]
pub struct PublishedState {
    latest: LatestState,
    /// Whether the member is a learner: read for every request.
    learner: AtomicBool,
    /// Whether auth is enabled: read for every request.
    auth_enabled: AtomicBool,
    /// Whether the member list shows this member's name and client URLs of this start.
    listed: AtomicBool,
    /// Where the log ended when the member last knew no leader.
    last_entry: Mutex<(Term, Index)>,
    /// In rollback mode: the storage version that etcd's database states.
    database_version: Mutex<Option<&'static str>>,
    pub(crate) health: PublishedHealth,
    /// Gets a permit when writes need the disk space that old views hold.
    pub(crate) room_demand: tokio::sync::Semaphore,
    /// Whether writes need all the disk space that can be freed.
    pub(crate) lacks_room: AtomicBool,
    pub(crate) is_snapshot_refused: AtomicBool,
    /// Whether a quarantined copy would then be deleted.
    pub(crate) has_spare_copy: AtomicBool,
    tokens: Mutex<Tokens>,
    ids: AtomicU64,
}

impl PublishedState {
    /// Begins with the recovered state. `first_id` is the start of the id generator, as in etcd:
    /// two bytes of the member's id, five of the Unix time in milliseconds, one for a counter.
    #[must_use]
    pub fn new(view: View, status: Status, first_id: u64, tokens: Tokens) -> Arc<PublishedState> {
        let learner = AtomicBool::new(learns(&view, &status));
        let judged = AtomicBool::new(view.auth.is_enabled());
        let tokens = Mutex::new(tokens);
        let latest = LatestState::new(view, status);
        Arc::new(PublishedState {
            latest,
            learner,
            auth_enabled: judged,
            listed: AtomicBool::new(false),
            last_entry: Mutex::default(),
            database_version: Mutex::default(),
            health: PublishedHealth::default(),
            room_demand: tokio::sync::Semaphore::new(0),
            lacks_room: AtomicBool::new(false),
            is_snapshot_refused: AtomicBool::new(false),
            has_spare_copy: AtomicBool::new(false),
            tokens,
            ids: AtomicU64::new(first_id),
        })
    }

    /// Publishes a new state. Called by the driver only.
    pub fn publish(&self, view: View, status: Status) {
        self.learner.store(learns(&view, &status), Ordering::Relaxed);
        self.auth_enabled.store(view.auth.is_enabled(), Ordering::Relaxed);
        self.latest.publish(view, status);
    }

    /// Withdraws the state: other threads that read it wait until the next one is published. Called
    /// by the driver only, which publishes before any other task of its thread runs.
    pub fn withdraw(&self) {
        self.latest.withdraw();
    }

    /// Updates the auth tokens. Called by the driver only, before it publishes the state that
    /// includes the change.
    pub(crate) fn apply_token_change(&self, now: Instant, news: Token) {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner).hear(now, news);
    }

    /// Notes that the member list shows this member. Called by the driver only.
    pub(crate) fn set_listed(&self) {
        self.listed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_learner(&self) -> bool {
        self.learner.load(Ordering::Relaxed)
    }

    pub(crate) fn set_last_entry(&self, last: (Term, Index)) {
        *self.last_entry.lock().unwrap_or_else(PoisonError::into_inner) = last;
    }

    pub(crate) fn set_database_version(&self, version: Option<&'static str>) {
        *self.database_version.lock().unwrap_or_else(PoisonError::into_inner) = version;
    }

    /// Publishes the node's status where the state itself has not changed.
    pub(crate) fn publish_status(&self, status: Status) {
        self.latest.publish_status(status);
    }
}

fn learns(view: &View, status: &Status) -> bool {
    view.cluster.members.get(&status.id).is_some_and(|member| member.learner)
}

/// The handle to the node, one clone per connection or task.
#[derive(Clone, Debug)]
pub struct Handle {
    inbox: mpsc::Sender<DriverCall>,
    /// The queue for requests that need no log entry, so that they do not wait behind writes.
    priority_inbox: mpsc::Sender<DriverCall>,
    shared: Arc<PublishedState>,
    copy: Arc<ShardCopy>,
    /// Batches linearizable reads, if there are several shards.
    read_batcher: Option<mpsc::UnboundedSender<ReadWaiter>>,
    renewals: RenewalQueue,
}

impl Handle {
    /// A handle to the driver that receives from `inbox` and, with priority, from `ahead`.
    #[must_use]
    pub fn new(
        inbox: mpsc::Sender<DriverCall>,
        ahead: mpsc::Sender<DriverCall>,
        shared: Arc<PublishedState>,
    ) -> Handle {
        let renewals = RenewalQueue::default();
        Handle {
            inbox,
            priority_inbox: ahead,
            shared,
            copy: Arc::default(),
            read_batcher: None,
            renewals,
        }
    }

    /// The handle of one shard: its linearizable reads are sent to a batcher, and its reads and renewals share no
    /// lock with those of other shards.
    pub(crate) fn with_read_batcher(&self, readers: mpsc::UnboundedSender<ReadWaiter>) -> Handle {
        Handle {
            copy: Arc::default(),
            read_batcher: Some(readers),
            renewals: RenewalQueue::default(),
            ..self.clone()
        }
    }

    /// The newest applied state.
    #[must_use]
    pub fn latest(&self) -> View {
        View::clone(&self.latest_on_shard())
    }

    /// The same for frequent calls: a clone of the view itself changes counts that all shards share.
    pub(crate) fn latest_on_shard(&self) -> Arc<View> {
        self.shared.latest.get(&self.copy).0
    }

    /// The status of the node.
    #[must_use]
    pub fn status(&self) -> Status {
        self.shared.latest.status(&self.copy)
    }

    /// The health of the node.
    #[must_use]
    pub fn health(&self) -> MemberHealth {
        self.shared.health.get()
    }

    /// [`MemberHealth::redirects`], without a lock.
    pub(crate) fn redirects(&self) -> bool {
        self.shared.health.redirects()
    }

    /// [`MemberHealth::is_damaged`], without a lock while the member is healthy.
    pub(crate) fn is_damaged(&self) -> bool {
        self.redirects_with(MemberHealth::is_damaged)
    }

    /// Whether the member redirects because it cannot serve, rather than because it is slow.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.redirects_with(|health| !health.is_serving())
    }

    pub(crate) async fn until_unavailable(&self) {
        self.until_redirects_with(|health| !health.is_serving()).await;
    }

    pub(crate) fn redirects_with(&self, condition: HealthCondition) -> bool {
        self.redirects() && condition(self.health())
    }

    pub(crate) async fn until_redirects_with(&self, condition: HealthCondition) {
        let _closed = self.shared.health.redirection(condition).await;
    }

    pub(crate) fn lacks_room(&self) -> bool {
        self.shared.lacks_room.load(Ordering::Relaxed)
    }

    /// Whether the last snapshot from the leader has not fitted on the disk.
    pub(crate) fn is_snapshot_refused(&self) -> bool {
        self.shared.is_snapshot_refused.load(Ordering::Relaxed)
    }

    pub(crate) fn set_has_spare_copy(&self, has_one: bool) {
        self.shared.has_spare_copy.store(has_one, Ordering::Relaxed);
    }

    pub(crate) async fn until_room_is_demanded(&self) {
        self.shared.room_demand.acquire().await.expect("it is never closed").forget();
    }

    /// The peer that takes requests for the leader, while they cannot go directly.
    pub(crate) fn relay(&self) -> Option<NodeId> {
        self.shared.health.relay()
    }

    /// The newest applied revision, and the status of the node.
    pub(crate) fn revision_and_status(&self) -> (i64, Status) {
        let (view, status) = self.shared.latest.get(&self.copy);
        (view.kv.revision(), status)
    }

    /// Whether the member list shows this member's name and client URLs of this start.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.shared.listed.load(Ordering::Relaxed)
    }

    /// The term and index of the log's last entry, while the member knows no leader or is a learner.
    pub(crate) fn last_entry(&self) -> (Term, Index) {
        *self.shared.last_entry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The storage version. A downgrade lowers it only once the older etcd can open the database.
    pub(crate) fn storage_version(&self, view: &View) -> &'static str {
        let stored = *self.shared.database_version.lock().unwrap_or_else(PoisonError::into_inner);
        storage_version(&view.cluster).max(stored.unwrap_or_default())
    }

    /// Whether this member is a learner.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.shared.is_learner()
    }

    /// Whether auth is enabled.
    #[must_use]
    pub(crate) fn is_auth_enabled(&self) -> bool {
        self.shared.auth_enabled.load(Ordering::Relaxed)
    }

    /// The simple tokens that are valid at this member.
    pub(crate) fn tokens(&self) -> MutexGuard<'_, Tokens> {
        self.shared.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new id for a request, a lease or a ticket.
    #[must_use]
    pub fn next_id(&self) -> u64 {
        self.shared.ids.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
    }

    /// Proposes a command and waits for the result of applying it.
    pub async fn propose(&self, proposal: Proposal) -> Result<Reply, Refusal> {
        self.submit_and_wait(proposal.ticket, Input::Propose { proposal }).await
    }

    /// The same for a client's write, which shares the log with those of other clients.
    pub(crate) async fn write(
        &self,
        proposal: Proposal,
        account: Account,
    ) -> Result<Reply, Refusal> {
        let ticket = proposal.ticket;
        let call = |answer| DriverCall::Write(ClientWrite { proposal, account, answer });
        self.submit(&self.inbox, ticket, call)?.await
    }

    /// Fails all pending requests because the member stops.
    pub(crate) fn fail_pending_requests(&self) {
        // If the queue is full it takes no other request either, and connections end soon.
        let _ = self.priority_inbox.try_send(DriverCall::FailPending);
    }

    /// Waits until everything that was acknowledged before the call is applied here (ReadIndex).
    pub async fn read(&self) -> Result<View, Refusal> {
        self.read_on_shard().await.map(Arc::unwrap_or_clone)
    }

    /// The same for frequent calls, like [`latest_on_shard`](Handle::latest_on_shard).
    pub(crate) async fn read_on_shard(&self) -> Result<Arc<View>, Refusal> {
        if let Some(view) = self.view_if_current() {
            return Ok(view);
        }
        if let Some(readers) = &self.read_batcher {
            let (answer, point) = oneshot::channel();
            // If the receiver has ended, the channel below is closed.
            let _ = readers.send(answer);
            return point.await.unwrap_or(Err(Refusal::Stopped));
        }
        let ticket = Ticket(self.next_id());
        self.submit_and_wait(ticket, Input::Read { ticket }).await.map(into_read_view)
    }

    /// The newest applied state, if it needs no quorum round: this member leads and is the only
    /// voter.
    fn view_if_current(&self) -> Option<Arc<View>> {
        let (view, status) = self.shared.latest.get(&self.copy);
        (status.alone && view.term == status.term).then_some(view)
    }

    /// Renews many leases, if this member is certain to lead.
    pub async fn renew_all(&self, leases: Vec<LeaseId>) -> Result<Vec<i64>, Refusal> {
        let ticket = Ticket(self.next_id());
        match self.submit_and_wait(ticket, Input::RenewAll { ticket, leases }).await? {
            Reply::RenewAll(granted) => Ok(granted),
            other => unreachable!("renewals are answered with {other:?}"),
        }
    }

    /// Renews a lease together with others. `None` if the driver takes no more calls.
    pub(crate) fn renew_in_batch(&self, lease: LeaseId) -> Option<BatchedRenewal> {
        self.renewals.join(lease, |answer| {
            let (ticket, queue) = (Ticket(self.next_id()), self.renewals.clone());
            self.priority_inbox.try_send(DriverCall::Renewals { ticket, queue, answer }).is_ok()
        })
    }

    /// Renews a lease.
    pub async fn renew(&self, lease: LeaseId) -> Result<Reply, Refusal> {
        let ticket = Ticket(self.next_id());
        self.submit_and_wait(ticket, Input::Renew { ticket, lease }).await
    }

    /// Sends an administrative order to the node.
    pub async fn admin(&self, order: Order) -> Result<Reply, Refusal> {
        let ticket = Ticket(self.next_id());
        self.submit_and_wait(ticket, Input::Admin { ticket, order }).await
    }

    /// Frees the memory that deleted versions still occupy.
    pub(crate) async fn defragment(&self) -> Result<Reply, Refusal> {
        let ticket = Ticket(self.next_id());
        self.submit_and_wait(ticket, Input::Defragment { ticket }).await
    }

    /// Proposes a membership change, which `make` builds for a ticket.
    pub async fn reconfigure(
        &self,
        make: impl FnOnce(Ticket) -> (Bytes, Arc<Change>),
    ) -> Result<Reply, Refusal> {
        let ticket = Ticket(self.next_id());
        let (bytes, change) = make(ticket);
        self.submit_and_wait(ticket, Input::Reconfigure { ticket, bytes, change }).await
    }

    async fn submit_and_wait(&self, ticket: Ticket, input: Input) -> Result<Reply, Refusal> {
        self.submit_input(ticket, input)?.await
    }

    /// Sends an input to the driver. Its reply can be waited for.
    pub(crate) fn submit_input(
        &self,
        ticket: Ticket,
        input: Input,
    ) -> Result<PendingReply, Refusal> {
        let way = match input {
            Input::Read { .. } | Input::Renew { .. } | Input::RenewAll { .. } => {
                &self.priority_inbox
            }
            _ => &self.inbox,
        };
        self.submit(way, ticket, |answer| DriverCall::Request { ticket, input, answer })
    }

    fn submit(
        &self,
        way: &mpsc::Sender<DriverCall>,
        ticket: Ticket,
        call: impl FnOnce(oneshot::Sender<Result<Reply, Refusal>>) -> DriverCall,
    ) -> Result<PendingReply, Refusal> {
        let (answer, reply) = oneshot::channel();
        match way.try_send(call(answer)) {
            Ok(()) => Ok(PendingReply { inbox: self.inbox.clone(), ticket, reply, done: false }),
            Err(mpsc::error::TrySendError::Full(_)) => Err(Refusal::TooManyRequests),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Refusal::Stopped),
        }
    }
}

/// The state in the reply to a read.
pub(crate) fn into_read_view(reply: Reply) -> Arc<View> {
    match reply {
        Reply::Point(view) => Arc::new(view),
        other => unreachable!("a read is answered with a point, not {other:?}"),
    }
}

/// A pending reply. The driver is told if it is dropped before the reply has come.
#[derive(Debug)]
pub(crate) struct PendingReply {
    inbox: mpsc::Sender<DriverCall>,
    ticket: Ticket,
    reply: oneshot::Receiver<Result<Reply, Refusal>>,
    done: bool,
}

impl Future for PendingReply {
    type Output = Result<Reply, Refusal>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(Pin::new(&mut self.reply).poll(cx));
        self.done = true;
        Poll::Ready(reply.unwrap_or(Err(Refusal::Stopped)))
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        if !self.done {
            // If the inbox is full the hint is lost, and the node's own deadline ends the ticket.
            let _ = self.inbox.try_send(DriverCall::CallerGone(self.ticket));
        }
    }
}
