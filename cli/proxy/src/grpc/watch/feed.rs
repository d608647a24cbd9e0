//! A feed: one stream to the cluster with any number of watches. It is read as fast as its fastest client reads,
//! and resumes its watches after a broken connection.

use super::client::{WatchClient, Watcher};
use super::events::Events;
use super::hub::{Subject, WatchHub};
use super::oversized::{OversizedResponse, PASSING_BYTES};
use super::recent::LastTime;
use crate::grpc::connection::Pool;
use crate::grpc::message::{framed, streaming_body};
use crate::grpc::window::EventMemory;
use bytes::Bytes;
use keel_tools::redirects::WatchRetries;
use keel_transport::budget::ClientShare;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::sleep;
use tonic::Status;
use tonic::codegen::http::HeaderMap;

const PATH: &str = "/etcdserverpb.Watch/Watch";
/// The delay before a broken feed is resumed, or a progress request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// One watch at the cluster, and the watchers that share it. It has at least one.
pub(super) struct ClusterWatch {
    /// Its id at the cluster. Younger watches have higher ones.
    pub(super) id: i64,
    pub(super) subject: Rc<Subject>,
    pub(super) feed: Rc<Feed>,
    /// By their numbers.
    pub(super) watchers: RefCell<BTreeMap<i64, Rc<Watcher>>>,
    /// The revision to resume at, which is beyond that of no watcher; zero for the latest.
    pub(super) next: Cell<i64>,
    pub(super) phase: Cell<Phase>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Requested from revision `start`, after so many progress requests of its stream.
    Requested { start: i64, after: u64 },
    /// Created at a revision, and perhaps still reading the history.
    Created { at: i64, after: u64 },
    /// It has caught up with its member. Only then may others join it.
    Synced,
}

#[derive(Default)]
pub(super) struct Feed {
    pub(super) watches: RefCell<BTreeMap<i64, Rc<ClusterWatch>>>,
    pub(super) stream: RefCell<FeedStream>,
    /// That of the client that has started it.
    share: ClientShare,
    /// Replaces that once there are other clients, which must not wait for what the first one holds.
    pub(super) neutral_share: OnceCell<ClientShare>,
    /// Whether a response waits for a client to read.
    pub(super) is_blocked: Cell<bool>,
    /// Rings when it has another client to wait for.
    watch_added: Notify,
    pub(super) wants_progress: Cell<bool>,
    progress_requested: Notify,
    /// When it last sent a progress request.
    pub(super) last_request: LastTime,
    task: Cell<Option<AbortHandle>>,
}

/// What ends with a broken connection.
#[derive(Default)]
pub(super) struct FeedStream {
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    /// The watches that are not created yet, in order: a refusal names none.
    pub(super) requested: VecDeque<i64>,
    progress_requests: u64,
    pub(super) progress_responses: u64,
    /// Whether a client has part of a revision: some fragments, or the beginning of an oversized response.
    pub(super) is_within_revision: bool,
}

impl Feed {
    /// Starts a feed. It ends when its last watch is removed.
    pub(super) fn spawn(hub: &Rc<WatchHub>, headers: HeaderMap, share: ClientShare) -> Rc<Feed> {
        let feed = Rc::new(Feed { share, ..Feed::default() });
        let task = spawn_local(Rc::clone(&feed).run(Rc::clone(hub), headers));
        feed.task.set(Some(task.abort_handle()));
        feed
    }

    pub(super) fn add(&self, hub: &WatchHub, watch: Rc<ClusterWatch>) {
        self.request_watch(hub, &watch);
        self.watches.borrow_mut().insert(watch.id, watch);
        self.watch_added.notify_waiters();
    }

    pub(super) fn remove(&self, watch_id: i64) {
        self.watches.borrow_mut().remove(&watch_id);
        if !self.watches.borrow().is_empty() {
            self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        } else if let Some(task) = self.task.take() {
            self.stream.take();
            task.abort();
        }
    }

    pub(super) fn request_progress(&self) {
        self.wants_progress.set(true);
        self.progress_requested.notify_one();
    }

    pub(super) fn any_client(&self, holds: impl Fn(&WatchClient) -> bool) -> bool {
        let watches = self.watches.borrow();
        watches.values().any(|watch| watch.watchers.borrow().values().any(|it| holds(&it.client)))
    }

    async fn run(self: Rc<Self>, hub: Rc<WatchHub>, headers: HeaderMap) {
        let mut retries = WatchRetries::default();
        let status = loop {
            let Err(status) = tokio::select! {
                biased;
                end = self.follow(&hub, headers.clone()) => end,
                never = self.send_progress_requests() => Ok(never),
            };
            // Another stream would repeat the part that a client has.
            if self.stream.take().is_within_revision || !retries.resumes_after(&status) {
                break status;
            }
            for watch in self.watches.borrow().values() {
                watch.phase.set(Phase::Requested { start: 0, after: 0 });
            }
            sleep(RETRY_DELAY).await;
        };
        for watcher in self.watches.take().values().flat_map(|watch| hub.close(watch)) {
            watcher.client.outbox.fail(status.clone());
        }
    }

    /// Runs one stream until it breaks.
    async fn follow(&self, hub: &Rc<WatchHub>, headers: HeaderMap) -> Result<Infallible, Status> {
        let (requests, body) = streaming_body();
        self.stream.replace(FeedStream { requests: Some(requests), ..Default::default() });
        self.watches.borrow().values().for_each(|watch| self.request_watch(hub, watch));
        let (pool, _permit) = hub.upstream.windows.for_feed();
        let mut responses = hub.upstream.begin(pool, PATH, headers, body).await?;
        // The reservation of a first fragment lasts until the last one, which must not wait for memory: the
        // responses that are deferred behind it may have all.
        let mut first_fragment = None;
        let ended = || Status::unavailable("the watch stream has ended");
        loop {
            let len = responses.next_len().await?.ok_or_else(ended)?;
            if hub.upstream.windows.is_oversized(len) {
                let _memory = self.wait_for_room(hub, PASSING_BYTES).await?;
                OversizedResponse::new(hub, responses.fields(len)).dispatch(self).await?;
                first_fragment.take_if(|_| !self.stream.borrow().is_within_revision);
                continue;
            }
            let memory = self.wait_for_room(hub, len).await?;
            responses.allocate(len);
            let response = responses.next().await?.ok_or_else(ended)?;
            let (head, events) = Events::split(response, &hub.namespace, memory)
                .map_err(|error| Status::internal(error.to_string()))?;
            self.stream.borrow_mut().is_within_revision = head.fragment;
            hub.dispatch(self, &head, &events);
            first_fragment = first_fragment.or(Some(events)).filter(|_| head.fragment);
        }
    }

    /// Waits until a client is ready for a response and there is memory. Until then flow control stops the member.
    async fn wait_for_room(&self, hub: &WatchHub, len: usize) -> Result<EventMemory, Status> {
        let continues = self.stream.borrow().is_within_revision;
        self.is_blocked.set(true);
        // The member fills the window meanwhile.
        let _window = self.share.hold_for_watches(Pool::Watches.window());
        self.wait_for_a_client(continues).await;
        let share = self.neutral_share.get().unwrap_or(&self.share);
        let memory = match continues {
            true => Ok(share.hold(len).into()),
            false => hub.upstream.windows.for_events(len, share).await,
        };
        self.is_blocked.set(false);
        memory
    }

    /// Waits until a client is ready, or was so for a moment: otherwise another of its feeds could always be first.
    async fn wait_for_a_client(&self, continues: bool) {
        let is_ready = |it: &WatchClient| it.is_ready() || continues && it.outbox.backlog() == 0;
        while !self.any_client(is_ready) {
            let drained = Arc::default();
            for watch in self.watches.borrow().values() {
                let watchers = watch.watchers.borrow();
                watchers.values().for_each(|it| it.client.outbox.notify_when_drained(&drained));
            }
            tokio::select! {
                biased;
                () = drained.notified() => break,
                () = self.watch_added.notified() => {}
            }
        }
    }

    /// A member ignores a request while any watch of the stream is behind. That may be another client's, so the
    /// request is repeated.
    async fn send_progress_requests(&self) -> Infallible {
        loop {
            tokio::select! {
                biased;
                () = self.progress_requested.notified() => {}
                () = sleep(RETRY_DELAY), if self.wants_progress.get() => {
                    let is_busy = self.is_blocked.get() || self.stream.borrow().is_within_revision;
                    if !self.wants_progress.get() || is_busy {
                        continue;
                    }
                }
            }
            self.stream.borrow_mut().progress_requests += 1;
            self.last_request.record();
            self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        }
    }

    /// A watch from a future revision would keep the member from telling the progress of the whole stream. So what
    /// may be one starts at the latest revision, and is requested again if that turns out to be too late.
    fn request_watch(&self, hub: &WatchHub, watch: &ClusterWatch) {
        let start =
            Some(watch.next.get()).filter(|next| *next <= hub.header().revision).unwrap_or(0);
        watch.phase.set(Phase::Requested { start, after: self.stream.borrow().progress_requests });
        self.stream.borrow_mut().requested.push_back(watch.id);
        self.send(RequestUnion::CreateRequest(watch.subject.request(watch.id, start)));
    }

    fn send(&self, request: RequestUnion) {
        if let Some(requests) = &self.stream.borrow().requests {
            // If the stream is broken, the next one repeats what matters.
            let _ = requests.send(framed(&pb::WatchRequest { request_union: Some(request) }));
        }
    }
}
