//! Which watchers share a watch at the cluster, and what a feed's responses mean for them.

use super::client::{ALL, Watcher, raise};
use super::events::Events;
use super::feed::{ClusterWatch, Feed, Phase};
use crate::grpc::metrics::Metrics;
use crate::grpc::namespace::Namespace;
use crate::grpc::upstream::Upstream;
use bytes::Bytes;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::watch_create_request::FilterType;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tonic::codegen::http::{HeaderName, HeaderValue};

/// How far a client may fall behind the fastest one of a feed, in bytes.
const BACKLOG_MAX: usize = 2 << 20;
/// The bytes of keys up to which a watch is shared.
const SHARED_KEYS_MAX: usize = 4096;

/// The headers that decide at the cluster whether a watch is allowed and when it ends.
pub(super) const HEADERS: [&str; 3] = ["token", "authorization", "hasleader"];

/// What the watchers of one watch have in common: the keys at the cluster, and all that affects the responses.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub(super) key: Bytes,
    pub(super) end: Bytes,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    pub(super) filters: BTreeSet<FilterType>,
    /// The values of [`HEADERS`].
    pub(super) headers: Rc<[Option<HeaderValue>; 3]>,
    /// Whether it is private only for an oversized response, until it has caught up.
    pub(super) is_isolated: bool,
}

impl Subject {
    /// A shared watch may have to move to another feed. That fails once a token has expired, and between two
    /// fragments. And a member ends a whole feed for a request that is too large.
    pub(super) fn is_shareable(&self) -> bool {
        let is_anonymous = matches!(*self.headers, [None, None, _]);
        is_anonymous && !self.fragment && !self.is_isolated && self.has_short_keys()
    }

    pub(super) fn has_short_keys(&self) -> bool {
        self.key.len() + self.end.len() <= SHARED_KEYS_MAX
    }

    pub(super) fn request(&self, watch_id: i64, start_revision: i64) -> pb::WatchCreateRequest {
        pb::WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.end.clone(),
            prev_kv: self.prev_kv,
            fragment: self.fragment,
            filters: self.filters.iter().copied().map(i32::from).collect(),
            progress_notify: true,
            start_revision,
            watch_id,
        }
    }
}

/// Watches by subject, the oldest first.
type WatchIndex = BTreeMap<(Rc<Subject>, i64), Rc<ClusterWatch>>;

/// All watches of a proxy.
pub(in crate::grpc) struct WatchHub {
    pub(super) upstream: Rc<Upstream>,
    pub(super) namespace: Namespace,
    pub(in crate::grpc) backlog_max: usize,
    metrics: Metrics,
    shareable: RefCell<WatchIndex>,
    last_number: Cell<i64>,
    header: Cell<pb::ResponseHeader>,
}

impl WatchHub {
    pub(in crate::grpc) fn new(
        upstream: Rc<Upstream>,
        namespace: Namespace,
        metrics: Metrics,
    ) -> WatchHub {
        let (shareable, last_number, header) = Default::default();
        let backlog_max = BACKLOG_MAX;
        WatchHub { upstream, namespace, backlog_max, metrics, shareable, last_number, header }
    }

    /// A positive number, higher than all before.
    pub(super) fn next_number(&self) -> i64 {
        self.last_number.update(|last| last + 1);
        self.last_number.get()
    }

    /// The newest response header from the cluster.
    pub(super) fn header(&self) -> pb::ResponseHeader {
        self.header.get()
    }

    pub(super) fn observe(&self, header: pb::ResponseHeader) {
        if header.revision >= self.header().revision {
            self.header.set(header);
        }
    }

    /// Opens one watch for these watchers, if there are any, on the feed of the first one's client.
    pub(super) fn open(self: &Rc<Self>, subject: &Rc<Subject>, watchers: Vec<Rc<Watcher>>) {
        let Some(next) = watchers.iter().map(|it| it.next.get()).min() else { return };
        let own = &watchers[0].client.feeds[usize::from(subject.is_shareable())];
        let running = own.borrow().upgrade().filter(|feed| !feed.watches.borrow().is_empty());
        let feed = running.unwrap_or_else(|| {
            let headers = HEADERS.map(HeaderName::from_static).into_iter().zip(&*subject.headers);
            let headers = headers.filter_map(|(name, value)| Some((name, value.clone()?)));
            Feed::spawn(self, headers.collect(), watchers[0].client.share.clone())
        });
        own.replace(Rc::downgrade(&feed));
        let watch = Rc::new(ClusterWatch {
            id: self.next_number(),
            subject: Rc::clone(subject),
            feed: Rc::clone(&feed),
            watchers: RefCell::default(),
            next: Cell::new(next),
            phase: Cell::new(Phase::Requested { start: 0, after: 0 }),
        });
        if subject.is_shareable() {
            self.shareable.borrow_mut().insert((Rc::clone(subject), watch.id), Rc::clone(&watch));
        }
        self.attach(&watch, watchers);
        feed.add(self, watch);
    }

    fn attach(&self, watch: &Rc<ClusterWatch>, watchers: Vec<Rc<Watcher>>) {
        for watcher in watchers {
            watcher.source.replace(Rc::downgrade(watch));
            if watcher.is_awaited() {
                watch.feed.request_progress();
            }
            if let Some(other) = watch.watchers.borrow().values().next() {
                self.metrics.add_sharing(1);
                if !Rc::ptr_eq(&other.client, &watcher.client) {
                    watch.feed.neutral_share.get_or_init(|| self.upstream.windows.neutral_share());
                }
            }
            watch.watchers.borrow_mut().insert(watcher.number, watcher);
        }
    }

    /// Takes a watcher from its watch, which ends with its last one.
    pub(super) fn detach(&self, watcher: &Watcher) {
        let Some(watch) = watcher.source.take().upgrade() else { return };
        watch.watchers.borrow_mut().remove(&watcher.number);
        if watch.watchers.borrow().is_empty() {
            self.shareable.borrow_mut().remove(&(Rc::clone(&watch.subject), watch.id));
            watch.feed.remove(watch.id);
        } else {
            self.metrics.add_sharing(-1);
        }
    }

    fn detach_if(
        &self,
        watch: &ClusterWatch,
        leaves: impl Fn(&Watcher) -> bool,
    ) -> Vec<Rc<Watcher>> {
        let leaving: Vec<_> =
            watch.watchers.borrow().values().filter(|it| leaves(it)).cloned().collect();
        leaving.iter().for_each(|watcher| self.detach(watcher));
        leaving
    }

    /// Ends a watch, and returns its watchers.
    pub(super) fn close(&self, watch: &ClusterWatch) -> Vec<Rc<Watcher>> {
        self.detach_if(watch, |_| true)
    }

    /// Handles a response of a feed.
    pub(super) fn dispatch(
        self: &Rc<Self>,
        feed: &Feed,
        head: &pb::WatchResponse,
        events: &Events,
    ) {
        let header = head.header.unwrap_or_default();
        self.observe(header);
        let id = match head.watch_id {
            _ if head.created => feed.stream.borrow_mut().requested.pop_front(),
            ALL if !head.canceled => return on_feed_progress(feed, head),
            id => Some(id),
        };
        let Some(watch) = id.and_then(|id| feed.watches.borrow().get(&id).cloned()) else { return };
        if head.canceled {
            // Those that are ahead of their watch may need none of the compacted revisions.
            let is_spared = |it: &Watcher| (1..=it.next.get()).contains(&head.compact_revision);
            self.open(&watch.subject, self.detach_if(&watch, is_spared));
            return self.close(&watch).iter().for_each(|watcher| watcher.on_canceled(head));
        }
        match (watch.phase.get(), events.span()) {
            (Phase::Requested { start: 0, .. }, _)
                if (1..=header.revision).contains(&watch.next.get()) =>
            {
                return self.open(&watch.subject, self.close(&watch));
            }
            (Phase::Requested { start, after }, _) => {
                if start == 0 {
                    raise(&watch.next, header.revision + 1);
                }
                watch.phase.set(Phase::Created { at: header.revision, after });
                watch.watchers.borrow().values().for_each(|watcher| watcher.on_created(head));
            }
            (_, Some((first, last))) => {
                self.split_off_laggards(&watch, first);
                // After a fragment, the rest of the revision is still to come.
                let next = last + i64::from(!head.fragment);
                raise(&watch.next, next);
                watch.watchers.borrow().values().for_each(|it| it.on_events(head, events, next));
                self.metrics.count_coalesced(watch.watchers.borrow().len());
            }
            (_, None) => on_progress(&watch, head),
        }
        // During a catch-up, keel's headers tell how far the watch is, not how far the member is.
        let member_revision = match watch.phase.get() {
            Phase::Created { at, .. } => at.max(header.revision),
            Phase::Requested { .. } | Phase::Synced => header.revision,
        };
        if watch.next.get() > member_revision {
            watch.phase.set(Phase::Synced);
            if watch.subject.is_isolated && !head.created {
                let shareable = Subject { is_isolated: false, ..Subject::clone(&watch.subject) };
                return self.open(&Rc::new(shareable), self.close(&watch));
            }
        }
        self.coalesce(&watch);
    }

    /// Moves the watchers whose clients would hold up another client to another feed. Their next event has this
    /// revision.
    fn split_off_laggards(self: &Rc<Self>, watch: &ClusterWatch, revision: i64) {
        let has_laggard = watch.watchers.borrow().values().any(|it| it.client.lags());
        if !has_laggard || !watch.feed.any_client(|client| !client.lags()) {
            return;
        }
        let laggards = self.detach_if(watch, |watcher| watcher.client.lags());
        for watcher in &laggards {
            // Earlier revisions may be compacted by now.
            raise(&watcher.next, revision);
            let [_, own] = &watcher.client.feeds;
            if own.borrow().as_ptr() == Rc::as_ptr(&watch.feed) {
                own.take();
            }
        }
        self.open(&watch.subject, laggards);
    }

    /// Gives each watcher a private watch instead. Their next event has this revision.
    pub(super) fn isolate(self: &Rc<Self>, watch: &ClusterWatch, revision: i64) {
        let subject = Rc::new(Subject { is_isolated: true, ..Subject::clone(&watch.subject) });
        for watcher in self.close(watch) {
            raise(&watcher.next, revision);
            self.open(&subject, vec![watcher]);
        }
    }

    /// Moves a watch's watchers to an older watch that has passed nothing that they lack. Watches of laggards are
    /// younger than the one that they have left, so they do not attract its watchers.
    fn coalesce(&self, watch: &ClusterWatch) {
        let older = (Rc::clone(&watch.subject), 0)..(Rc::clone(&watch.subject), watch.id);
        let fits = |other: &&Rc<ClusterWatch>| {
            other.phase.get() == Phase::Synced
                && !other.feed.is_blocked.get()
                && other.next.get() <= watch.next.get()
        };
        let other = self.shareable.borrow().range(older).map(|(_, it)| it).find(fits).cloned();
        if let Some(other) = other {
            self.attach(&other, self.detach_if(watch, |watcher| !watcher.client.lags()));
        }
    }
}

/// Handles the answer to a progress request.
fn on_feed_progress(feed: &Feed, head: &pb::WatchResponse) {
    feed.wants_progress.set(false);
    feed.stream.borrow_mut().progress_responses += 1;
    let responses = feed.stream.borrow().progress_responses;
    let revision = head.header.unwrap_or_default().revision;
    for watch in feed.watches.borrow().values() {
        let is_covered = match watch.phase.get() {
            Phase::Requested { .. } => false,
            // In etcd a creation can overtake the answer to an earlier request, which says nothing about it.
            Phase::Created { at, after } => revision > at || responses > after,
            Phase::Synced => true,
        };
        if is_covered {
            on_progress(watch, head);
        } else if watch.watchers.borrow().values().any(|watcher| watcher.is_awaited()) {
            feed.request_progress();
        }
    }
}

fn on_progress(watch: &ClusterWatch, head: &pb::WatchResponse) {
    raise(&watch.next, head.header.unwrap_or_default().revision + 1);
    watch.phase.set(Phase::Synced);
    watch.watchers.borrow().values().for_each(|watcher| watcher.on_progress(head));
}
