//! What a client's stream and each of its watchers are told, and in which order.

use super::events::Events;
use super::feed::{ClusterWatch, Feed};
use super::outbox::{Outbox, OutboxBody};
use super::recent::LastTime;
use crate::grpc::message::framed_before;
use bytes::Bytes;
use keel_transport::budget::{ClientShare, HeldBytes};
use keel_wire::messages::pb::etcdserverpb as pb;
use keel_wire::messages::watch_created::CreatedRevision;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use tokio::sync::oneshot;
use tonic::Status;

/// The watch id in a response about all watchers of a stream, or about one that was refused.
pub(super) const ALL: i64 = -1;

/// A client is ready for more below this part of the backlog at which it lags.
const LOW_WATER_DIVISOR: usize = 32;

/// One stream of a client.
pub(super) struct WatchClient {
    pub(super) outbox: Outbox,
    pub(super) share: ClientShare,
    backlog_max: usize,
    pub(super) watchers: RefCell<BTreeMap<i64, Rc<Watcher>>>,
    /// The feeds for its new watches: those that stay private, and those that others may join.
    pub(super) feeds: [RefCell<Weak<Feed>>; 2],
    /// The watcher that has part of a revision, and the responses that wait for the rest. Go's client
    /// joins fragments per stream, and silently drops events if another response comes between them.
    pub(super) fragmenting: Cell<Option<i64>>,
    deferred: RefCell<Vec<Bytes>>,
    /// The newest revision that any watcher was told to have reached.
    newest: Cell<i64>,
    /// The watchers that the answer to a progress request waits for.
    awaited: RefCell<BTreeSet<i64>>,
}

/// A watch as its client sees it.
pub(super) struct Watcher {
    pub(super) client: Rc<WatchClient>,
    pub(super) id: i64,
    /// Unique in the proxy.
    pub(super) number: i64,
    /// The revision that the client has asked for.
    pub(super) start: i64,
    /// The first revision that it may lack; zero for the latest, until it is created. It never goes back.
    pub(super) next: Cell<i64>,
    pub(super) wants_notifications: bool,
    /// When its client last requested progress, and when it was last notified without a request.
    pub(super) last_request: LastTime,
    pub(super) last_notification: LastTime,
    pub(super) created_revision: CreatedRevision,
    /// Dropped when the client knows whether the watcher exists.
    pub(super) creation: Cell<Option<oneshot::Sender<()>>>,
    /// Where its events come from, until the cluster cancels that.
    pub(super) source: RefCell<Weak<ClusterWatch>>,
    pub(super) _memory: HeldBytes,
}

impl WatchClient {
    pub(super) fn new(
        share: ClientShare,
        backlog_max: usize,
        is_open: oneshot::Receiver<()>,
    ) -> (Rc<WatchClient>, OutboxBody) {
        let (outbox, body) = Outbox::new(backlog_max / LOW_WATER_DIVISOR, share.hold(0), is_open);
        let (watchers, feeds, fragmenting, deferred, newest, awaited) = Default::default();
        let client = WatchClient {
            outbox,
            share,
            backlog_max,
            watchers,
            feeds,
            fragmenting,
            deferred,
            newest,
            awaited,
        };
        (Rc::new(client), body)
    }

    /// Whether more should be fetched for it.
    pub(super) fn is_ready(&self) -> bool {
        self.has_read_most() && self.deferred.borrow().is_empty()
    }

    pub(super) fn has_read_most(&self) -> bool {
        let backlog = self.outbox.backlog();
        let is_low = backlog <= self.backlog_max / LOW_WATER_DIVISOR && !self.share.is_near_limit();
        backlog == 0 || is_low
    }

    /// Whether nothing more may wait for it.
    pub(super) fn lags(&self) -> bool {
        let divisor = if self.share.is_near_limit() { LOW_WATER_DIVISOR } else { 1 };
        let deferred: usize = self.deferred.borrow().iter().map(Bytes::len).sum();
        self.outbox.backlog() + deferred > self.backlog_max / divisor
    }

    /// Sends a response with these encoded events.
    pub(super) fn send(&self, head: &pb::WatchResponse, events: Option<Bytes>) {
        let framed = framed_before(head, events.as_ref().map_or(0, Bytes::len));
        let chunks = [framed].into_iter().chain(events);
        if self.fragmenting.get().is_some_and(|id| id != head.watch_id) {
            return self.deferred.borrow_mut().extend(chunks);
        }
        self.end_response(head, chunks);
    }

    /// Sends a response of which so many more bytes follow. All others wait for its end.
    pub(super) fn begin_response(&self, head: &pb::WatchResponse, more: usize) {
        self.fragmenting.set(Some(head.watch_id));
        self.outbox.push([framed_before(head, more)]);
    }

    /// Sends the last bytes of a response.
    pub(super) fn end_response(
        &self,
        head: &pb::WatchResponse,
        chunks: impl IntoIterator<Item = Bytes>,
    ) {
        self.fragmenting.set(head.fragment.then_some(head.watch_id));
        let deferred = if head.fragment { Vec::new() } else { self.deferred.take() };
        self.outbox.push(chunks.into_iter().chain(deferred));
    }

    pub(super) fn awaits_progress(&self) -> bool {
        !self.awaited.borrow().is_empty()
    }

    /// Answers a progress request. There is no answer while a watcher starts after the next revision.
    fn report_progress(&self, header: pb::ResponseHeader) {
        let watchers = self.watchers.borrow();
        if let Some(unfinished) = self.fragmenting.get().and_then(|id| watchers.get(&id)) {
            return unfinished.request_progress();
        }
        let live = watchers.values().filter(|it| it.source.borrow().strong_count() > 0);
        let position = |it: &Watcher| {
            it.reached().or((it.start == header.revision + 1).then_some(header.revision))
        };
        let known = live.clone().map(|it| it.start - 1).fold(self.newest.get(), i64::max);
        let reached: Option<Vec<_>> = live.map(|it| Some((position(it)?, it.id))).collect();
        let reached = reached.unwrap_or_default();
        match reached.iter().min() {
            // One answer for all must not take any watcher back, nor to before its start.
            Some(&(lowest, _)) if lowest >= known => self.notify(ALL, lowest, header),
            _ => reached.iter().for_each(|&(revision, id)| self.notify(id, revision, header)),
        }
    }

    fn notify(&self, watch_id: i64, revision: i64, header: pb::ResponseHeader) {
        raise(&self.newest, revision);
        let header = Some(pb::ResponseHeader { revision, ..header });
        self.send(&pb::WatchResponse { header, watch_id, ..Default::default() }, None);
    }
}

impl Watcher {
    /// The revision up to which it has all events; `None` if it has not begun.
    fn reached(&self) -> Option<i64> {
        (self.next.get() > self.start).then(|| self.next.get() - 1)
    }

    /// Makes the client's progress request wait for this watcher.
    pub(super) fn request_progress(&self) {
        if let Some(source) = self.source.borrow().upgrade() {
            self.client.awaited.borrow_mut().insert(self.id);
            self.last_request.record();
            source.feed.request_progress();
        }
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.client.awaited.borrow().contains(&self.id)
    }

    /// Ends that wait, because its progress is known or it has ended.
    pub(super) fn settle_progress(&self, header: pb::ResponseHeader) {
        let was_awaited = self.client.awaited.borrow_mut().remove(&self.id);
        if was_awaited && !self.client.awaits_progress() {
            self.client.report_progress(header);
        }
    }

    /// Tells the client of the first of its sources.
    pub(super) fn on_created(&self, head: &pb::WatchResponse) {
        let Some(_creation) = self.creation.take() else { return };
        if self.start == 0 {
            let revision = head.header.unwrap_or_default().revision;
            self.next.set(revision + 1);
            raise(&self.client.newest, revision);
        }
        let header = head.header.map(|header| pb::ResponseHeader {
            revision: self.created_revision.of_watch(self.start, header.revision),
            ..header
        });
        self.client.send(&pb::WatchResponse { header, watch_id: self.id, ..head.clone() }, None);
    }

    pub(super) fn on_canceled(&self, head: &pb::WatchResponse) {
        let created = self.creation.take().is_some();
        if head.created && !created {
            // The cluster refuses to resume it, as when a restart has ended its token. Without the proxy the stream
            // would have broken, after which a client logs in again. A cancellation would be final.
            let text = format!("the proxy cannot resume a watch: {}", head.cancel_reason);
            return self.client.outbox.fail(Status::unavailable(text));
        }
        // A refusal has no id, and leaves it free.
        let watch_id = if created { ALL } else { self.id };
        if created {
            self.client.watchers.borrow_mut().remove(&self.id);
        }
        self.client.send(&pb::WatchResponse { watch_id, created, ..head.clone() }, None);
        self.settle_progress(head.header.unwrap_or_default());
    }

    /// Sends the events that are new to it. They bring its source to `next`.
    pub(super) fn on_events(&self, head: &pb::WatchResponse, events: &Events, next: i64) {
        let Some(new) = events.since(self.next.get()) else { return };
        self.client.send(&pb::WatchResponse { watch_id: self.id, ..head.clone() }, Some(new));
        self.advance(next);
    }

    /// Notes that it was sent all events before a revision.
    pub(super) fn advance(&self, next: i64) {
        raise(&self.next, next);
        raise(&self.client.newest, next - 1);
    }

    /// Takes a notification: one that the member sends by itself, or the answer to a request.
    pub(super) fn on_progress(&self, head: &pb::WatchResponse) {
        let header = head.header.unwrap_or_default();
        raise(&self.next, header.revision + 1);
        if head.watch_id == ALL {
            self.settle_progress(header);
        } else if let Some(revision) = self.reached()
            && self.wants_notifications
            && !self.client.lags()
            && !(self.last_notification.is_recent() && self.shares_polled_feed())
        {
            self.last_notification.record();
            self.client.notify(self.id, revision, header);
        }
    }

    /// Whether only other clients request progress on its feed. A member then sends up to 250 notifications a
    /// second, for which this watcher does not wait. It gets one a second.
    fn shares_polled_feed(&self) -> bool {
        let source = self.source.borrow().upgrade();
        !self.last_request.is_recent() && source.is_some_and(|it| it.feed.last_request.is_recent())
    }
}

pub(super) fn raise(revision: &Cell<i64>, to: i64) {
    revision.set(revision.get().max(to));
}
