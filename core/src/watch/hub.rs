//! The watch hub: its streams and watches, and how it processes inputs.

use super::config::HubConfig;
use super::copies::{EventCopies, EventOrigin, UncopiedDelivery};
use super::index::WatchIndex;
use super::large::LargeScan;
use super::permit::DENIED;
use super::polling::ProgressWindows;
use super::readable::{ReadableStates, Readers};
use super::slab::Slab;
use super::split::{ANSWER_COST, EventBatch, SplitOptions};
use super::stored::{EventFilter, EventSpan, Outgoing, StoredDelivery};
use super::stream::{OpenStream, WatchState, Watcher};
use super::{Delivery, HubInput, StreamId, Watch, WatchPermit, WatchResponse};
use crate::basics::Instant;
use crate::basics::limits::WATCH_FAN_OUT_MAX;
use crate::basics::steps::{Pace, VisitMeter, at_once};
use crate::command::{Event, Keys};
use crate::store::{Batch, View};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;

/// The id in responses that concern no single watch, or one that was not created.
pub(super) const NO_WATCH: i64 = -1;

/// The current number of streams, watches and deliveries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Open streams.
    pub streams: usize,
    /// All watches, including those that a compaction ended.
    pub watches: usize,
    /// Unsynced watches, which etcd's metrics call slow.
    pub behind: usize,
    /// Deliveries that wait for [`Hub::poll`].
    pub queued: usize,
}

/// Serves the watch streams of one shard.
///
/// Step as often as you like, then poll until `None`, and only then sleep until `deadline()`.
/// Inputs for a stream that is not open are ignored, since they may arrive after its end.
///
/// The driver must pass on every [`Batch`] in order; the events of a missed one are read from the
/// history. It must do so before it sends any reply that depends on the batch, so that a client
/// which has seen a revision creates its watches after that revision. It must not pass on more
/// requests of a stream while responses to earlier ones are waiting, because those are queued
/// regardless of the credit.
#[derive(Clone, Debug)]
pub struct Hub {
    pub(super) config: HubConfig,
    pub(super) now: Instant,
    pub(super) view: View,
    /// The revision of the view. Synced watches have received all events up to it.
    pub(super) revision: i64,
    pub(super) streams: Slab<OpenStream>,
    pub(super) slots: BTreeMap<StreamId, u32>,
    pub(super) watchers: Slab<Watcher>,
    /// The number of unsynced watches of all streams.
    pub(super) behind: usize,
    /// The synced watches.
    synced_watches: WatchIndex,
    /// Streams with unsynced watches that can receive events.
    pub(super) ready: BTreeSet<u32>,
    /// The stream that led the last step for unsynced watches.
    pub(super) last_stream: u32,
    /// The progress timers of streams that need one.
    pub(super) timers: BTreeSet<(Instant, u32)>,
    pub(super) windows: ProgressWindows,
    /// The suspended watches, by the time at which they end.
    pub(super) suspended: BTreeSet<(Instant, u32)>,
    /// The search for the watches that a large revision concerns, while there is one.
    pub(super) large_scan: Option<LargeScan>,
    pub(super) states: ReadableStates,
    pub(super) readers: Readers,
    pub(super) queue: VecDeque<QueuedResponse>,
    copies: EventCopies,
}

/// A response that waits to be polled.
#[derive(Clone, Debug)]
pub(super) enum QueuedResponse {
    Plain(Delivery),
    /// Events, and how to find them again in the history.
    Events(UncopiedDelivery, EventFilter),
    Stored(Box<StoredDelivery>),
}

impl QueuedResponse {
    fn stream(&self) -> StreamId {
        match self {
            QueuedResponse::Plain(delivery) => delivery.stream,
            QueuedResponse::Events(uncopied, _) => uncopied.peek().stream,
            QueuedResponse::Stored(stored) => stored.stream,
        }
    }

    fn is_end(&self) -> bool {
        matches!(
            self,
            QueuedResponse::Plain(Delivery { answer: WatchResponse::Canceled { .. }, .. })
        )
    }

    fn watch_and_cost(&self) -> (i64, usize) {
        match self {
            QueuedResponse::Plain(delivery) => (delivery.id, delivery.cost),
            QueuedResponse::Events(uncopied, _) => (uncopied.peek().id, uncopied.peek().cost),
            QueuedResponse::Stored(stored) => (stored.id, stored.cost),
        }
    }
}

impl Hub {
    /// A hub without streams, at the state of `view`.
    #[must_use]
    pub fn new(config: HubConfig, view: View) -> Hub {
        assert!(config.scan_max > 0 && config.catch_up_max > 0, "a step must be able to do work");
        Hub {
            config,
            now: Instant::default(),
            revision: view.kv.revision(),
            states: ReadableStates::new(view.kv.clone()),
            readers: Readers::default(),
            view,
            streams: Slab::default(),
            slots: BTreeMap::new(),
            watchers: Slab::default(),
            behind: 0,
            synced_watches: WatchIndex::new(config.seed),
            ready: BTreeSet::new(),
            last_stream: 0,
            timers: BTreeSet::new(),
            windows: ProgressWindows::default(),
            suspended: BTreeSet::new(),
            large_scan: None,
            queue: VecDeque::new(),
            copies: EventCopies::default(),
        }
    }

    /// Runs due timers, processes one input, and runs one bounded step for unsynced watches.
    pub fn step(&mut self, now: Instant, input: HubInput) {
        at_once(async |pace| self.step_at(pace, now, input).await);
    }

    /// Like [`step`](Hub::step). Whatever goes through many watches keeps to the pace, each watch counted as a key.
    #[doc(hidden)]
    pub async fn step_at(&mut self, pace: &mut Pace, now: Instant, input: HubInput) {
        self.advance_time(now, pace).await;
        match input {
            HubInput::Tick => {}
            HubInput::Open { stream } => self.on_open(stream),
            HubInput::Applied(batch) => self.on_applied(&batch, pace).await,
            HubInput::Close { stream } => self.on_close(stream, pace).await,
            HubInput::Create { stream, watch, permit } => {
                self.with_stream(stream, |hub, slot| hub.on_create(slot, watch, permit));
            }
            HubInput::Refuse { stream, reason } => {
                self.with_stream(stream, |hub, slot| hub.refuse(slot, &reason));
            }
            HubInput::Cancel { stream, id } => {
                let answer = WatchResponse::Canceled { compacted: 0, reason: String::new() };
                self.with_stream(stream, |hub, slot| hub.cancel(slot, id, hub.revision, answer));
            }
            HubInput::Progress { stream } => self.on_progress(stream, pace).await,
            HubInput::Credit { stream, bytes } => self.with_stream(stream, |hub, slot| {
                hub.streams.get_mut(slot).add_credit(bytes);
                hub.update_ready(slot);
            }),
        }
        self.catch_up(pace).await;
        self.notify_polling_streams(pace).await;
        self.assert_counts();
    }

    /// Passes over batches that were not sent, because they have no event for any watch: see
    /// [`Router`](super::Router). The last of them ended at this revision. A batch must follow at once.
    #[doc(hidden)]
    pub fn skip_to(&mut self, revision: i64) {
        self.revision = self.revision.max(revision);
    }

    /// Takes credit from a stream, for a time in which its responses have no room. The driver returns it with
    /// [`HubInput::Credit`].
    #[doc(hidden)]
    pub fn withdraw_credit(&mut self, stream: StreamId, bytes: usize) {
        self.with_stream(stream, |hub, slot| {
            hub.streams.get_mut(slot).spend(bytes);
            hub.update_ready(slot);
        });
    }

    /// The next response. The driver must poll until `None` before it waits.
    ///
    /// All events of a revision are read into memory at once, however many they are. A driver that has to stay
    /// within a budget uses [`poll_within`](Hub::poll_within).
    pub fn poll(&mut self) -> Option<Delivery> {
        loop {
            let stored = match self.poll_within(|_| true)? {
                Outgoing::Whole(delivery) => return Some(delivery),
                Outgoing::Stored(stored) => stored,
            };
            let StoredDelivery { stream, id, cost, .. } = *stored;
            match stored.load(&self.states) {
                Ok(parts) => {
                    for part in parts.into_iter().rev() {
                        self.queue.push_front(QueuedResponse::Plain(part));
                    }
                }
                Err(_) => return Some(self.end_after_gap(stream, id, cost)),
            }
        }
    }

    /// Ends a watch whose next events were compacted before they were polled. Its later responses would hide
    /// that gap, so they go too, and the last one returns their credit.
    fn end_after_gap(&mut self, stream: StreamId, id: i64, mut cost: usize) -> Delivery {
        let mut has_ended = false;
        self.queue.retain(|queued| {
            // After its end, the client may have given the id to another watch.
            let (of_watch, taken) = queued.watch_and_cost();
            if has_ended || (queued.stream(), of_watch) != (stream, id) {
                return true;
            }
            has_ended = queued.is_end();
            cost += taken;
            false
        });
        if !has_ended {
            self.with_stream(stream, |hub, slot| {
                if let Some(watcher) = hub.streams.get_mut(slot).watches.remove(&id) {
                    hub.remove_watcher(watcher);
                }
            });
        }
        let compacted = self.view.kv.compacted();
        let answer = WatchResponse::Canceled { compacted, reason: String::new() };
        Delivery { stream, id, revision: 0, cost, answer }
    }

    /// Like [`poll`](Hub::poll), but the events of a very large revision stay in the history, and so do those for
    /// which the driver has no room, unless they have been compacted already.
    pub fn poll_within(&mut self, has_room: impl FnOnce(&Delivery) -> bool) -> Option<Outgoing> {
        let Some(next) = self.queue.pop_front() else {
            self.copies = EventCopies::default();
            return None;
        };
        Some(match next {
            QueuedResponse::Events(uncopied, filter) if !has_room(uncopied.peek()) => {
                let span = |revisions| EventSpan {
                    filter,
                    revisions,
                    compacted: self.view.kv.compacted(),
                    scan_max: self.config.scan_max,
                    _reader: self.readers.clone(),
                };
                match StoredDelivery::in_place_of(uncopied.peek(), span) {
                    Some(stored) => Outgoing::Stored(Box::new(stored)),
                    None => Outgoing::Whole(self.copies.copy(uncopied)),
                }
            }
            QueuedResponse::Events(uncopied, _) => Outgoing::Whole(self.copies.copy(uncopied)),
            QueuedResponse::Plain(delivery) => Outgoing::Whole(delivery),
            QueuedResponse::Stored(stored) => Outgoing::Stored(stored),
        })
    }

    /// The states from which stored events are read. Streams need those of the last step.
    #[must_use]
    pub fn readable_states(&self) -> &ReadableStates {
        &self.states
    }

    /// Drops the states from before compactions, since writes need the disk space of their files. Stored events
    /// that only those have can no longer be read.
    #[doc(hidden)]
    pub fn release_older_states(&mut self) {
        self.states.release_older();
    }

    /// Whether any stored events are still to be read.
    #[doc(hidden)]
    #[must_use]
    pub fn has_stored_events(&self) -> bool {
        self.readers.has_any()
    }

    /// The deadline of the next timer; now, if unsynced watches can receive events.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        if !self.ready.is_empty() || self.large_scan.is_some() {
            return Some(self.now);
        }
        let [tick, denial] =
            [&self.timers, &self.suspended].map(|it| it.first().map(|(at, _)| *at));
        [tick, denial, self.windows.deadline(), self.states.deadline()].into_iter().flatten().min()
    }

    /// The state that the hub has reached.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    /// The current number of streams, watches and deliveries, in O(1).
    #[must_use]
    pub fn counts(&self) -> Counts {
        Counts {
            streams: self.streams.len(),
            watches: self.watchers.len(),
            behind: self.behind,
            queued: self.queue.len(),
        }
    }

    /// The number of open streams and of watches, in O(1).
    #[doc(hidden)]
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        (self.streams.len(), self.watchers.len())
    }

    /// Counts each look at a watch. It can be read while a step pauses.
    #[doc(hidden)]
    #[must_use]
    pub fn meter(&self) -> VisitMeter {
        self.watchers.meter.clone()
    }

    /// Drops the hub at a [pace](Hub::step_at), since each watch has several allocations.
    #[doc(hidden)]
    pub async fn discard(mut self, pace: &mut Pace) {
        self.queue.clear();
        while let Some((&stream, _)) = self.slots.first_key_value() {
            self.on_close(stream, pace).await;
        }
    }

    async fn advance_time(&mut self, now: Instant, pace: &mut Pace) {
        assert!(now >= self.now, "time never goes back");
        self.now = now;
        self.states.expire(now, &self.readers);
        self.run_timers(pace).await;
        self.cancel_suspended(pace).await;
    }

    pub(super) fn with_stream(&mut self, stream: StreamId, then: impl FnOnce(&mut Hub, u32)) {
        if let Some(slot) = self.slots.get(&stream).copied() {
            then(self, slot);
        }
    }

    fn on_open(&mut self, id: StreamId) {
        let HubConfig { progress_interval, seed, .. } = self.config;
        let slot = self.streams.insert(OpenStream::new(id, self.now, progress_interval, seed));
        let before = self.slots.insert(id, slot);
        assert!(before.is_none(), "stream {id:?} is opened once");
    }

    async fn on_close(&mut self, id: StreamId, pace: &mut Pace) {
        let Some(slot) = self.slots.remove(&id) else { return };
        let watches = mem::take(&mut self.streams.get_mut(slot).watches);
        for watcher in watches.into_values() {
            self.remove_watcher(watcher);
            pace.visit(0).await;
        }
        self.ready.remove(&slot);
        self.close_window(slot);
        let stream = self.streams.remove(slot);
        if let Some(tick) = stream.next_tick {
            self.timers.remove(&(tick, slot));
        }
        self.queue.retain(|queued| queued.stream() != id);
    }

    /// Creates a watch, with etcd's order of checks and error messages.
    fn on_create(&mut self, slot: u32, watch: Watch, permit: WatchPermit) {
        if watch.start < 0 {
            return self.refuse(slot, "etcdserver: mvcc: required revision has been compacted");
        }
        let Some(keys) = watch.keys.clone().filter(|keys| !is_empty(keys)) else {
            return self.refuse(slot, "mvcc: watcher range is empty");
        };
        if permit.check(&keys, &self.view).is_err() {
            return self.refuse(slot, DENIED);
        }
        let Some(id) = self.streams.get_mut(slot).choose_id(watch.id) else {
            return self.refuse(slot, "mvcc: duplicate watch ID provided on the WatchStream");
        };
        let past = (1..=self.revision).contains(&watch.start);
        let start = if watch.start == 0 { self.revision + 1 } else { watch.start };
        let start = start + i64::from(mutant!(WatchSkipsFirst));
        let wants_progress = watch.progress;
        let standing = WatchState::Unsynced(start);
        let watcher = Watcher {
            stream: slot,
            id,
            watch,
            permit,
            start,
            reported: start - 1,
            sync_state: standing,
            eventful: false,
        };
        let watcher = self.watchers.insert(watcher);
        self.streams.get_mut(slot).watches.insert(id, watcher);
        if past && !mutant!(WatchForgetsPast) {
            self.streams.get_mut(slot).unsynced.insert((start, watcher));
            self.behind += 1;
            self.update_ready(slot);
        } else {
            let spot = self.synced_watches.insert(&keys, watcher);
            self.watchers.get_mut(watcher).sync_state = WatchState::Synced(spot);
        }
        if wants_progress {
            self.streams.get_mut(slot).progress_watches += 1;
            self.set_timer(slot);
        }
        self.respond(slot, id, self.revision, WatchResponse::Created);
    }

    fn refuse(&mut self, slot: u32, reason: &str) {
        let answer = WatchResponse::Refused { reason: reason.to_string() };
        self.respond(slot, NO_WATCH, self.revision, answer);
    }

    /// Ends a watch with this response.
    pub(super) fn cancel(&mut self, slot: u32, id: i64, revision: i64, answer: WatchResponse) {
        let Some(watcher) = self.streams.get_mut(slot).watches.remove(&id) else {
            return; // etcd does not respond if the id is unknown.
        };
        self.remove_watcher(watcher);
        self.respond(slot, id, revision, answer);
    }

    /// Removes a watch that was already removed from its stream.
    fn remove_watcher(&mut self, slot: u32) {
        self.set_aside(slot);
        let watcher = self.watchers.remove(slot);
        if watcher.watch.progress {
            self.streams.get_mut(watcher.stream).progress_watches -= 1;
        }
    }

    /// Takes a watch out of whatever tracks its state. The caller gives it a new one.
    pub(super) fn set_aside(&mut self, slot: u32) {
        let Watcher { stream, sync_state, .. } = *self.watchers.get(slot);
        if let Some(scan) = &mut self.large_scan {
            scan.remove(slot);
        }
        match sync_state {
            WatchState::Synced(spot) => self.remove_synced(spot),
            WatchState::Unsynced(from) => {
                self.streams.get_mut(stream).unsynced.remove(&(from, slot));
                self.behind -= 1;
                self.update_ready(stream);
            }
            WatchState::Suspended { until, .. } => _ = self.suspended.remove(&(until, slot)),
            WatchState::EndedByCompaction => {}
        }
    }

    fn remove_synced(&mut self, spot: super::index::IndexSlot) {
        if let Some(moved) = self.synced_watches.remove(spot) {
            self.watchers.get_mut(moved).sync_state = WatchState::Synced(spot);
        }
    }

    async fn on_applied(&mut self, batch: &Batch, pace: &mut Pace) {
        if batch.view.index < self.view.index {
            return; // The hub was created with a newer state.
        }
        let before = self.revision;
        let View { auth, kv, .. } = mem::replace(&mut self.view, batch.view.clone());
        self.states.advance(self.now, batch.view.kv.clone(), &self.readers);
        self.revision = self.view.kv.revision();
        assert!(self.revision >= before, "revisions never go back");
        self.review_permits(&auth, before, pace).await;
        if self.revision > before {
            self.send_batch(batch, before, pace).await;
        }
        if self.view.kv.compacted() > kv.compacted() {
            self.notify_overtaken(pace).await;
        }
    }

    /// Sends the events after revision `before` to the synced watches. After a gap (an installed snapshot or a
    /// missed batch), all watches read the history instead. So do those for which the batch is too large.
    async fn send_batch(&mut self, batch: &Batch, before: i64, pace: &mut Pace) {
        // Every revision has an event, so if there is no gap, the last event has the revision of
        // the view.
        let last = batch.events.last().map(|event| event.revision.main);
        let last = last.max(batch.omitted().map(|omitted| omitted.revision));
        let gap = batch.before != before || last != Some(self.revision);
        if let Some(omitted) = batch.omitted().filter(|_| !mutant!(OmittedEventsLost)) {
            self.make_unsynced_between(before + 1, &omitted.lowest, &omitted.highest, pace).await;
        }
        if !gap || mutant!(GapUnnoticed) {
            if self.send_to_synced(&batch.events, pace).await {
                return;
            }
            if let Some(small) = self.set_large_aside(&batch.events, before + 1, pace).await
                && self.send_to_synced(&small, pace).await
            {
                return;
            }
        }
        self.make_unsynced_where(before + 1, |_| true, pace).await;
    }

    /// Sends events to the synced watches. Returns `false`, with nothing sent, if that is too much for a step.
    async fn send_to_synced(&mut self, events: &[Event], pace: &mut Pace) -> bool {
        if !self.synced_watches.match_events(events, self.config.step_max) {
            return false;
        }
        let mut live = mem::take(&mut self.synced_watches);
        let withheld = self
            .send_events(&mut live, events, EventOrigin::Batch, HeaderRevision::OfEvents, pace)
            .await;
        self.synced_watches = live;
        for (watcher, from) in withheld {
            self.make_unsynced(watcher, from);
            pace.visit(0).await;
        }
        true
    }

    /// Sends events to the watches of an index that has matched them. Returns the watches that could not
    /// receive all of them, for lack of credit or of time, each with the first missed revision.
    pub(super) async fn send_events(
        &mut self,
        index: &mut WatchIndex,
        events: &[Event],
        origin: EventOrigin,
        header: HeaderRevision,
        pace: &mut Pace,
    ) -> Vec<(u32, i64)> {
        let mut withheld = Vec::new();
        let mut shared: BTreeMap<(i64, SplitOptions), Vec<EventBatch>> = BTreeMap::new();
        let bounds = self.config;
        // Each start revision within the events needs a copy of its own.
        let mut copies_left = WATCH_FAN_OUT_MAX;
        for touched in index.matches() {
            shared.clear();
            let revision_of = |hit: usize| events[touched.hits[hit] as usize].revision.main;
            let (first, last) = (revision_of(0), revision_of(touched.hits.len() - 1));
            for slot in touched.watches {
                pace.visit(0).await;
                let watcher = self.watchers.get(*slot);
                let (from, cut) =
                    (watcher.next_revision().max(first), SplitOptions::of(&watcher.watch));
                if from > last {
                    continue;
                }
                if from > first && !shared.contains_key(&(from, cut)) {
                    let Some(left) = copies_left.checked_sub(touched.hits.len()) else {
                        withheld.push((*slot, from));
                        continue;
                    };
                    copies_left = left;
                }
                let cut_anew = || cut.pieces(events, touched.hits, from, &bounds);
                let pieces = shared.entry((from, cut)).or_insert_with(cut_anew);
                if let Some(from) = self.send(*slot, pieces, touched.keys, origin, header) {
                    withheld.push((*slot, from));
                }
            }
        }
        index.clear_matches();
        withheld
    }

    /// Sends responses to a watch while its stream has credit; a revision that was started is
    /// completed. Returns the first revision that was not sent.
    fn send(
        &mut self,
        slot: u32,
        pieces: &[EventBatch],
        keys: &Arc<Keys>,
        origin: EventOrigin,
        header: HeaderRevision,
    ) -> Option<i64> {
        let watcher = self.watchers.get_mut(slot);
        let stream = self.streams.get_mut(watcher.stream);
        let newest = pieces.last().map(|piece| piece.last);
        for piece in pieces {
            if !piece.continues && !stream.has_credit() {
                stream.pause();
                return (!mutant!(WatchStarves)).then_some(piece.first);
            }
            stream.spend(piece.cost);
            watcher.eventful = true;
            watcher.reported = piece.last;
            let delivery = Delivery {
                stream: stream.id,
                id: watcher.id,
                revision: match header {
                    HeaderRevision::OfStore if Some(piece.last) == newest => self.revision,
                    HeaderRevision::OfStore | HeaderRevision::OfEvents => piece.last,
                },
                cost: piece.cost,
                answer: WatchResponse::Events {
                    events: piece.events.clone(),
                    prev_kv: watcher.watch.prev_kv,
                    fragment: piece.fragment,
                },
            };
            let filter = EventFilter::new(Arc::clone(keys), &watcher.watch);
            let uncopied = UncopiedDelivery::new(delivery, origin);
            self.queue.push_back(QueuedResponse::Events(uncopied, filter));
        }
        None
    }

    /// Makes some of the synced watches unsynced from revision `from` on.
    pub(super) async fn make_unsynced_where(
        &mut self,
        from: i64,
        is_chosen: impl Fn(&Watcher) -> bool,
        pace: &mut Pace,
    ) {
        let mut next = 0;
        while let Some(slot) = self.watchers.next_from(next) {
            let watcher = self.watchers.get(slot);
            // A watch that starts at a later revision has missed nothing.
            let from = watcher.start.max(from);
            if watcher.is_synced() && is_chosen(watcher) && from <= self.revision {
                self.make_unsynced(slot, from);
            }
            next = slot + 1;
            pace.visit(0).await;
        }
    }

    pub(super) fn make_unsynced(&mut self, slot: u32, from: i64) {
        let watcher = self.watchers.get_mut(slot);
        let stream = watcher.stream;
        if let WatchState::Synced(spot) =
            mem::replace(&mut watcher.sync_state, WatchState::Unsynced(from))
        {
            self.remove_synced(spot);
        }
        let new = self.streams.get_mut(stream).unsynced.insert((from, slot));
        self.behind += usize::from(new);
        self.update_ready(stream);
    }

    /// Makes a watch synced.
    pub(super) fn make_synced(&mut self, slot: u32) {
        let watcher = self.watchers.get_mut(slot);
        let keys = watcher.watch.keys.as_ref().expect("a watch without keys is refused");
        watcher.sync_state = WatchState::Synced(self.synced_watches.insert(keys, slot));
    }

    /// Updates whether a stream is in the set of those that can receive events.
    pub(super) fn update_ready(&mut self, slot: u32) {
        if self.streams.get(slot).is_ready() {
            self.ready.insert(slot);
        } else {
            self.ready.remove(&slot);
        }
    }

    /// Queues a response without events. It uses credit and may overdraw it.
    pub(super) fn respond(&mut self, slot: u32, id: i64, revision: i64, answer: WatchResponse) {
        let stream = self.streams.get_mut(slot);
        stream.spend(ANSWER_COST);
        let stream = stream.id;
        let delivery = Delivery { stream, id, revision, cost: ANSWER_COST, answer };
        self.queue.push_back(QueuedResponse::Plain(delivery));
        self.update_ready(slot);
    }
}

/// The revision in the header of responses with events. Some clients resume after it, so it never reaches a
/// later revision that the watch has yet to get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeaderRevision {
    /// The revision of the last event.
    OfEvents,
    /// For events that complete a catch-up: the last of them come with the store's revision, as in etcd.
    OfStore,
}

/// Whether the range contains no key.
fn is_empty(keys: &Keys) -> bool {
    matches!(keys, Keys::Span { from, to } if to <= from)
}
