//! Watches at the cluster. Clients that watch the same keys share one:
//!
//! ```text
//!   watcher ─► a feed of its own ─► it has caught up with another feed ─► they become one
//! ```
//!
//! So each watcher starts at its own revision and gets no event twice. A watcher that is slower
//! than the others gets a feed of its own again, which waits for it, and ends its watch at the cluster
//! while the client reads nothing. After a broken connection a
//! feed resumes at the next revision, and watchers do not notice.

use super::client_stream::{ROOM_BYTES, StreamSender};
use super::connection::{Pool, WATCH_WINDOW};
use super::message::{FramedMessages, framed, read, streaming_body};
use super::metrics::Metrics;
use super::namespace::Namespace;
use super::upstream::Upstream;
use super::watcher::{ProxyWatcher, WatcherKey};
use bytes::Bytes;
use keel_server::HeldBytes;
use keel_tools::redirects::WatchRetries;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_local};
use tonic::Status;
use tonic::codegen::http::HeaderMap;

const PATH: &str = "/etcdserverpb.Watch/Watch";
/// Delay before a broken feed is resumed.
const PAUSE: Duration = Duration::from_millis(100);
/// How long a feed keeps its stream while its client reads nothing. The stream holds a window of responses.
const STALL: Duration = Duration::from_secs(1);
/// The bytes of keys from which a watch is large.
const LARGE_KEYS: usize = 4096;

/// What watches that share a feed have in common: the keys, and all that affects the responses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) key: Bytes,
    pub(super) end: Bytes,
    pub(super) prev_kv: bool,
    /// Whether a revision may come in fragments. Such a watch is not shared: another feed could not
    /// send the rest of a revision.
    pub(super) fragment: bool,
    /// The filters of a watch with fragments, which the cluster applies: here they could empty the last
    /// fragment, for which the client waits.
    pub(super) filters: BTreeSet<FilterType>,
    /// The headers that decide at the cluster whether a watch is allowed and when it ends: names
    /// and values.
    pub(super) headers: Vec<(&'static str, Vec<u8>)>,
}

/// All watches at the cluster.
pub(super) struct Feeds {
    upstream: Rc<Upstream>,
    namespace: Namespace,
    metrics: Metrics,
    feeds: RefCell<BTreeMap<Subject, Vec<Rc<Feed>>>>,
    /// Number of client streams so far.
    clients: Cell<u64>,
    /// The newest response header from the cluster.
    header: RefCell<pb::ResponseHeader>,
    /// The bytes of responses that may wait for one stream of a client.
    pub(super) room_bytes: usize,
}

/// One watch at the cluster, and the watchers that share it.
struct Feed {
    subject: Subject,
    watchers: RefCell<BTreeMap<WatcherKey, ProxyWatcher>>,
    /// The revision to resume at. Zero means the latest, until the watch is created.
    next: Cell<i64>,
    /// Whether it has all events that the cluster had at its last response, and waits for no watcher. Only
    /// then may others join it.
    is_current: Cell<bool>,
    /// The revision at which its stream starts. Until the cluster has that, it tells no progress.
    start: Cell<i64>,
    /// Sends requests to the cluster, while there is a stream.
    requests: RefCell<Option<mpsc::UnboundedSender<Bytes>>>,
    task: RefCell<Option<AbortHandle>>,
}

impl Feeds {
    pub(super) fn new(upstream: Rc<Upstream>, namespace: Namespace, metrics: Metrics) -> Feeds {
        let (feeds, clients, header) = (RefCell::default(), Cell::default(), RefCell::default());
        Feeds { upstream, namespace, metrics, feeds, clients, header, room_bytes: ROOM_BYTES }
    }

    /// A unique number for a client's stream.
    pub(super) fn number(&self) -> u64 {
        self.clients.replace(self.clients.get() + 1)
    }

    /// The header for a response that does not come from the cluster.
    pub(super) fn header(&self) -> Option<pb::ResponseHeader> {
        Some(*self.header.borrow())
    }

    /// Adds a watcher, with a feed of its own.
    pub(super) fn add(self: &Rc<Self>, subject: Subject, place: WatcherKey, watcher: ProxyWatcher) {
        let feed = Rc::new(Feed {
            subject: subject.clone(),
            next: Cell::new(watcher.next),
            watchers: RefCell::new([(place, watcher)].into()),
            is_current: Cell::default(),
            start: Cell::default(),
            requests: RefCell::default(),
            task: RefCell::default(),
        });
        self.feeds.borrow_mut().entry(subject).or_default().push(Rc::clone(&feed));
        let task = spawn_local(Rc::clone(self).follow(Rc::clone(&feed)));
        feed.task.replace(Some(task.abort_handle()));
        self.count();
    }

    /// The feed of a watcher, while it has one.
    fn find(&self, subject: &Subject, place: WatcherKey) -> Option<Rc<Feed>> {
        let feeds = self.feeds.borrow();
        let mut feeds = feeds.get(subject)?.iter();
        feeds.find(|feed| feed.watchers.borrow().contains_key(&place)).cloned()
    }

    /// Removes a watcher, unless it has ended by itself.
    pub(super) fn remove(&self, subject: &Subject, place: WatcherKey) {
        let Some(feed) = self.find(subject, place) else { return };
        feed.watchers.borrow_mut().remove(&place);
        if feed.watchers.borrow().is_empty() {
            self.forget(&feed);
            feed.end();
        }
        self.count();
    }

    /// Requests the progress of a watcher's feed, which the watcher will get. The cluster may not have
    /// responded to an earlier request, so it always gets another.
    pub(super) fn ask_progress(&self, subject: &Subject, place: WatcherKey) {
        let Some(feed) = self.find(subject, place) else { return };
        feed.ask_progress();
        feed.watchers
            .borrow_mut()
            .get_mut(&place)
            .expect("the watcher is in the map")
            .ask_progress();
    }

    /// Runs a feed until it has no watchers.
    async fn follow(self: Rc<Self>, feed: Rc<Feed>) {
        let mut retries = WatchRetries::default();
        loop {
            let end = self.listen(&feed).await;
            feed.is_current.set(false);
            feed.requests.replace(None);
            match end {
                Ok(None) => break,
                Ok(Some(stalled)) => stalled.ready().await,
                // Another stream would repeat the fragments that a client has.
                Err(status) if retries.resumes_after(&status) && !feed.is_within_revision() => {
                    tokio::time::sleep(PAUSE).await
                }
                Err(status) => {
                    let watchers = std::mem::take(&mut *feed.watchers.borrow_mut());
                    watchers.into_values().for_each(|watcher| watcher.client.fail(status.clone()));
                    break;
                }
            }
        }
        self.forget(&feed);
        self.count();
    }

    /// Runs one stream of a feed, until the watchers have moved to another feed or have ended. Returns the
    /// client of the only watcher if that has stalled.
    async fn listen(self: &Rc<Self>, feed: &Rc<Feed>) -> Result<Option<Rc<StreamSender>>, Status> {
        let mut answers = self.open(feed).await?;
        while let Some(len) = answers.next_len().await? {
            let _held = match feed.make_room(len).await {
                Ok(held) => held,
                Err(stalled) => return Ok(Some(stalled)),
            };
            let Some(answer) = answers.next().await? else { break };
            let mut answer: pb::WatchResponse = read(answer)?;
            self.namespace.watched(&mut answer);
            if let Some(header) = &answer.header
                && header.revision >= self.header.borrow().revision
            {
                self.header.replace(*header);
            }
            let leaving = feed.broadcast(&answer).await;
            let Ok(leaving) = leaving else { return Ok(leaving.err()) };
            self.metrics.count_coalesced(feed.watchers.borrow().len());
            for (place, watcher) in leaving {
                self.add(feed.subject.clone(), place, watcher);
            }
            let nobody = feed.watchers.borrow().is_empty();
            if nobody || answer.canceled || self.joins(feed) {
                return Ok(None);
            }
        }
        Err(Status::unavailable("the watch stream has ended"))
    }

    async fn open(&self, feed: &Feed) -> Result<FramedMessages, Status> {
        let Subject { key, end, prev_kv, fragment, filters, headers } = &feed.subject;
        feed.start.set(feed.next.get());
        let mut create = pb::WatchCreateRequest {
            key: key.clone(),
            range_end: end.clone(),
            start_revision: feed.next.get(),
            prev_kv: *prev_kv,
            fragment: *fragment,
            filters: filters.iter().copied().map(i32::from).collect(),
            progress_notify: true,
            ..Default::default()
        };
        if !self.namespace.is_all() {
            if create.key.is_empty() {
                create.key = Bytes::from_static(&[0]);
            }
            self.namespace.enter(&mut create.key, &mut create.range_end)?;
        }
        let (requests, body) = streaming_body();
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(framed(&request)).expect("the stream was just opened");
        feed.requests.replace(Some(requests));
        if feed.watchers.borrow().values().any(ProxyWatcher::asks_progress) {
            feed.ask_progress();
        }
        let mut asked = HeaderMap::new();
        for (name, value) in headers {
            let value = value.as_slice().try_into();
            asked.insert(*name, value.map_err(|_| Status::internal("malformed header"))?);
        }
        let is_large = key.len() + end.len() >= LARGE_KEYS;
        let pool = if is_large { Pool::LargeWatches } else { Pool::Watches };
        self.upstream.begin(pool, PATH, asked, body).await
    }

    /// Moves a feed's watchers to another feed that has sent nothing they do not know; returns
    /// whether there is one.
    fn joins(&self, feed: &Rc<Feed>) -> bool {
        let feeds = self.feeds.borrow();
        let others = feeds.get(&feed.subject).into_iter().flatten();
        let behind = |other: &&Rc<Feed>| {
            !feed.subject.fragment
                && !Rc::ptr_eq(other, feed)
                && other.is_current.get()
                && other.next.get() <= feed.next.get()
        };
        let Some(other) = others.filter(behind).max_by_key(|other| other.next.get()) else {
            return false;
        };
        let mut watchers = std::mem::take(&mut *feed.watchers.borrow_mut());
        if watchers.values().any(ProxyWatcher::asks_progress) {
            other.ask_progress();
        }
        other.watchers.borrow_mut().append(&mut watchers);
        true
    }

    fn forget(&self, feed: &Rc<Feed>) {
        let mut feeds = self.feeds.borrow_mut();
        if let Some(same) = feeds.get_mut(&feed.subject) {
            same.retain(|one| !Rc::ptr_eq(one, feed));
            if same.is_empty() {
                feeds.remove(&feed.subject);
            }
        }
    }

    fn count(&self) {
        let feeds = self.feeds.borrow();
        let sharing = |feed: &Rc<Feed>| feed.watchers.borrow().len().saturating_sub(1);
        self.metrics.sharing(feeds.values().flatten().map(sharing).sum());
    }
}

impl Feed {
    /// Ends the watch at the cluster.
    fn end(&self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    fn is_within_revision(&self) -> bool {
        self.watchers.borrow().values().any(ProxyWatcher::is_within_revision)
    }

    /// Waits until the client of the only watcher takes a response; returns `false` if it has stalled. Within a
    /// revision there is no giving up: another stream would repeat fragments.
    async fn wait_for(&self, client: &StreamSender) -> bool {
        if self.is_within_revision() {
            client.has_room().await;
            return true;
        }
        tokio::time::timeout(STALL, client.ready()).await.is_ok()
    }

    fn ask_progress(&self) {
        let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let request = pb::WatchRequest { request_union: Some(progress) };
        if let Some(requests) = &*self.requests.borrow() {
            // If the stream is broken, the request is repeated on the next one.
            let _ = requests.send(framed(&request));
        }
    }

    /// Counts a large response before it is read, if it is for one client: that one may have many feeds. The
    /// error is the client if it has stalled.
    async fn make_room(&self, len: usize) -> Result<HeldBytes, Rc<StreamSender>> {
        let client = match (len > WATCH_WINDOW as usize, self.only_client()) {
            (true, Some(client)) => client,
            _ => return Ok(HeldBytes::default()),
        };
        self.is_current.set(false);
        loop {
            if !self.wait_for(&client).await {
                return Err(client);
            }
            // It is received and decoded.
            match client.share.reserve(2 * len).await {
                Ok(held) => return Ok(held),
                Err(_) if client.share.is_near_limit() => tokio::time::sleep(PAUSE).await,
                // One that never fits has to pass, too.
                Err(_) => return Ok(client.share.hold(2 * len)),
            }
        }
    }

    fn only_client(&self) -> Option<Rc<StreamSender>> {
        let watchers = self.watchers.borrow();
        let only = watchers.values().next().filter(|_| watchers.len() == 1)?;
        Some(Rc::clone(&only.client))
    }

    /// Passes a response to all watchers. Returns those that need a feed of their own: they have no room
    /// for it, or need none of the revisions for which this feed is canceled. It waits for the only watcher;
    /// the error is that one's client if it has stalled.
    async fn broadcast(
        &self,
        answer: &pb::WatchResponse,
    ) -> Result<Vec<(WatcherKey, ProxyWatcher)>, Rc<StreamSender>> {
        let header = answer.header.unwrap_or_default();
        let from = self.next.get();
        match answer.events.last().and_then(|event| event.kv.as_ref()) {
            // After a fragment, the rest of the revision is still to come.
            Some(version) => self.next.set(version.mod_revision + i64::from(!answer.fragment)),
            None if answer.created && from > 0 => {}
            None => self.next.set(from.max(header.revision + 1)),
        }
        let is_spared = |watcher: &ProxyWatcher| {
            answer.compact_revision > 0 && watcher.next >= answer.compact_revision
        };
        let is_shared = self.watchers.borrow().len() > 1;
        let leaves = |_: &WatcherKey, watcher: &mut ProxyWatcher| {
            is_spared(watcher) || is_shared && !watcher.deliver(answer)
        };
        let leaving = self.watchers.borrow_mut().extract_if(.., leaves).collect();
        self.is_current.set(false);
        while !is_shared && let Some((client, next)) = self.deliver_to_only(answer) {
            if !self.wait_for(&client).await {
                self.next.set(next);
                return Err(client);
            }
        }
        let has_all = (self.start.get()..self.next.get()).contains(&header.revision);
        self.is_current.set(has_all && !answer.canceled);
        Ok(leaving)
    }

    /// Passes a response to the only watcher. If it has no room, returns its client, and the revision at
    /// which another stream could continue.
    fn deliver_to_only(&self, answer: &pb::WatchResponse) -> Option<(Rc<StreamSender>, i64)> {
        let mut watchers = self.watchers.borrow_mut();
        let watcher = watchers.values_mut().next()?;
        let is_sent = watcher.deliver(answer);
        (!is_sent).then(|| (Rc::clone(&watcher.client), watcher.next))
    }
}
