//! Runs a shard's watch hub: opens streams, passes it batches, delivers its responses.
//!
//! The runtime passes every call to [`HubRunner::turn`] and sleeps until the time that
//! [`HubRunner::settle`] returns; nothing here waits or reads a clock.
//!
//! A hub exists only while there are streams. Without streams no batch is sent to it: that would
//! wake a thread for nothing, and keep an unused state in memory. A new hub begins with the newest
//! state, which includes every batch that was not sent: the driver publishes a state before it
//! checks for streams, and a stream is counted before its hub reads the state. The lock around the
//! newest state orders the two, so the counter itself need not.

use crate::admission::Account;
use crate::node::handle::Handle;
use crate::telemetry::metrics::{HubCounts, Metrics, events};
use keel_core::basics::steps::{Pace, at_once};
use keel_core::watch::{
    Counts, Coverage, Delivery, Hub, HubConfig, HubInput, Outgoing, StreamId, Watch, WatchPermit,
    WatchResponse,
};
use keel_core::{Batch, Instant};
use keel_host::yield_to_sockets;
use keel_wire::messages::health::CANNOT_SERVE;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::mpsc;

mod mailbox;
mod routes;
mod states;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use mailbox::memory_of;
use mailbox::{MailboxReceiver, MailboxSender, mailbox};
use routes::{HubRoute, RoutedBatch};
pub(crate) use states::SharedStates;

/// Bytes of responses that may be in flight to a stream.
const WINDOW: usize = 1024 * 1024;

/// Consumed bytes that are reported to the hub at once: a report per response would cost as much as
/// the response itself. A stream that has consumed everything still has most of its window.
const CREDIT_BATCH_BYTES: usize = WINDOW / 16;

/// What is taken from the credit of a stream while its connection has no memory for more responses.
const WITHDRAWN: usize = 2 * WINDOW;

/// A message to a hub.
#[derive(Debug)]
pub enum HubCall {
    /// Only time has passed.
    Tick,
    /// A batch was applied.
    Applied(Arc<Batch>),
    /// The same, and the batches that were left out before it concern no watch.
    Routed(RoutedBatch),
    /// Batches that the hub has to know of were left out: it asks for the newest state.
    Missed(HubRoute),
    /// A client has opened a stream; its responses go into the mailbox.
    Open(StreamId, MailboxSender),
    /// Another request of a client.
    Input(HubInput),
}

/// The handle to a shard's hub.
#[derive(Clone, Debug)]
pub struct HubHandle {
    calls: mpsc::UnboundedSender<HubCall>,
    streams: Arc<AtomicU64>,
    /// The number of open streams.
    open: Arc<AtomicUsize>,
    /// Whether the hub has to drop its older states at the next tick.
    must_give_way: Arc<AtomicBool>,
    /// Its place among the hubs, if there are several.
    route: Option<HubRoute>,
}

impl HubHandle {
    /// A handle, and the receiver of its calls.
    #[must_use]
    pub fn new() -> (HubHandle, mpsc::UnboundedReceiver<HubCall>) {
        let (calls, out) = mpsc::unbounded_channel();
        let (streams, open, must_give_way) = Default::default();
        (HubHandle { calls, streams, open, must_give_way, route: None }, out)
    }

    /// The same for each shard of a member.
    pub(crate) fn for_shards(
        shards: NonZeroUsize,
        seed: u64,
    ) -> Vec<(HubHandle, mpsc::UnboundedReceiver<HubCall>)> {
        let mut hubs: Vec<_> = (0..shards.get()).map(|_| HubHandle::new()).collect();
        // A single hub is on the driver's thread.
        if hubs.len() > 1 {
            let calls: Vec<_> = hubs.iter().map(|(hub, _)| hub.calls.clone()).collect();
            for ((hub, _), route) in hubs.iter_mut().zip(HubRoute::of(&calls, seed)) {
                hub.route = Some(route);
            }
        }
        hubs
    }

    /// Opens a stream. Dropping it ends it.
    #[must_use]
    pub fn open(&self) -> HubStream {
        self.open_for(None)
    }

    /// Opens a stream whose waiting responses count for a connection. It is polled with
    /// [`HubStream::poll_outgoing`].
    pub(crate) fn open_for(&self, account: Option<&Account>) -> HubStream {
        let id = StreamId(self.streams.fetch_add(1, Ordering::Relaxed));
        // The hub's own window limits what can be queued here.
        let (answers, deliveries) = mailbox(account);
        self.open.fetch_add(1, Ordering::Relaxed);
        let stream =
            HubStream { id, hub: self.clone(), deliveries, taken: 0, coverage: Mutex::default() };
        self.call(HubCall::Open(id, answers));
        stream
    }

    /// Passes an applied batch to those of a member's hubs that need it.
    pub(crate) fn apply_to_all(hubs: &[HubHandle], batch: &Arc<Batch>) {
        match hubs.first().and_then(|hub| hub.route.as_ref()) {
            Some(route) => route.applied(batch),
            None => hubs.iter().for_each(|hub| hub.applied(batch)),
        }
    }

    /// Brings a hub with streams to the newest state, if it gets only some batches.
    pub(crate) fn advance(&self) {
        if let Some(route) = self.route.as_ref().filter(|_| self.open.load(Ordering::Relaxed) > 0) {
            route.advance();
        }
    }

    /// Makes the hub keep only the newest state, since writes need the disk space of the others.
    pub(crate) fn demand_room(&self) {
        self.must_give_way.store(true, Ordering::Relaxed);
        self.call(HubCall::Tick);
    }

    /// Passes on an applied batch if there are streams. The new state must be published before.
    pub fn applied(&self, batch: &Arc<Batch>) {
        if self.open.load(Ordering::Relaxed) > 0 {
            self.call(HubCall::Applied(Arc::clone(batch)));
        }
    }

    fn call(&self, call: HubCall) {
        // If the hub is gone, its streams end by themselves.
        let _ = self.calls.send(call);
    }
}

/// One client's watch stream.
#[derive(Debug)]
pub struct HubStream {
    id: StreamId,
    hub: HubHandle,
    deliveries: MailboxReceiver,
    /// Consumed bytes that are not yet reported to the hub.
    taken: usize,
    /// The keys that its hub gets the batches of, if it gets only some.
    coverage: Mutex<Option<Coverage>>,
}

impl HubStream {
    /// Creates a watch that ends with its user's permission.
    pub fn create(&self, watch: Watch, permit: WatchPermit) {
        self.cover(&watch);
        self.send_input(HubInput::Create { stream: self.id, watch, permit });
    }

    /// Makes sure that the hub is at the newest state, and gets the later events of a watch.
    fn cover(&self, watch: &Watch) {
        let (Some(route), Some(keys)) = (&self.hub.route, &watch.keys) else {
            return self.hub.advance();
        };
        let mut coverage = self.coverage.lock().unwrap_or_else(PoisonError::into_inner);
        let wider = Coverage::of(keys, coverage.as_ref());
        route.cover(coverage.take(), Some(&wider));
        *coverage = Some(wider);
    }

    /// Refuses a watch, after the responses to all earlier requests.
    pub fn refuse(&self, reason: String) {
        self.hub.advance();
        self.send_input(HubInput::Refuse { stream: self.id, reason });
    }

    /// Cancels a watch.
    pub fn cancel(&self, id: i64) {
        self.hub.advance();
        self.send_input(HubInput::Cancel { stream: self.id, id });
    }

    /// Has the hub tell each watch where to resume. A response [marks the end](ends_resume_points) of that.
    pub(crate) fn report_resume_points(&self) {
        self.refuse(CANNOT_SERVE.to_owned());
    }

    /// Whether the hub has ended it, or is about to. Responses may still follow.
    pub(crate) fn is_over(&self) -> bool {
        self.deliveries.is_over()
    }

    /// Requests a progress notification.
    pub fn progress(&self) {
        self.hub.advance();
        self.send_input(HubInput::Progress { stream: self.id });
    }

    /// The next response, if there is one. Its bytes are soon returned to the window.
    #[cfg(test)]
    fn poll_delivery(&mut self, cx: &mut Context<'_>) -> Poll<Option<Delivery>> {
        self.poll_outgoing(cx).map(|outgoing| match outgoing? {
            Outgoing::Whole(delivery) => Some(delivery),
            Outgoing::Stored(_) => unreachable!("only a connection's stream gets stored events"),
        })
    }

    /// The same for the stream of a connection, which may have to read the events from the history.
    pub(crate) fn poll_outgoing(&mut self, cx: &mut Context<'_>) -> Poll<Option<Outgoing>> {
        let polled = self.deliveries.poll(cx, || {
            self.send_input(HubInput::Credit { stream: self.id, bytes: WITHDRAWN });
        });
        if let Poll::Ready(Some(outgoing)) = &polled {
            self.taken += match outgoing {
                Outgoing::Whole(delivery) => delivery.cost,
                Outgoing::Stored(stored) => stored.cost,
            };
            if self.taken >= CREDIT_BATCH_BYTES {
                let bytes = std::mem::take(&mut self.taken);
                self.send_input(HubInput::Credit { stream: self.id, bytes });
            }
        }
        polled
    }

    /// What the stored events that it has received are read from.
    pub(crate) fn states(&self) -> SharedStates {
        self.deliveries.states()
    }

    fn send_input(&self, input: HubInput) {
        self.hub.call(HubCall::Input(input));
    }
}

pub(crate) fn ends_resume_points(delivery: &Delivery) -> bool {
    matches!(&delivery.answer, WatchResponse::Refused { reason } if reason == CANNOT_SERVE)
}

impl Drop for HubStream {
    fn drop(&mut self) {
        self.send_input(HubInput::Close { stream: self.id });
        self.hub.open.fetch_sub(1, Ordering::Relaxed);
        if let Some(route) = &self.hub.route {
            route.cover(
                self.coverage.get_mut().unwrap_or_else(PoisonError::into_inner).take(),
                None,
            );
        }
    }
}

/// A hub, and the mailboxes of its streams.
#[derive(Debug)]
pub struct HubRunner {
    config: HubConfig,
    handle: Handle,
    /// It is dropped with its last stream.
    hub: Option<Hub>,
    streams: BTreeMap<StreamId, MailboxSender>,
    /// What the streams read stored events from.
    states: SharedStates,
    counts: Option<HubCounts>,
    /// Its place among the hubs, if there are several.
    route: Option<HubRoute>,
    /// What the route was last told.
    needs_all_batches: bool,
    must_give_way: Arc<AtomicBool>,
}

impl HubRunner {
    /// A runner whose hubs begin with the newest state of the handle.
    #[must_use]
    pub fn new(config: HubConfig, handle: Handle) -> HubRunner {
        HubRunner {
            config,
            handle,
            hub: None,
            streams: BTreeMap::new(),
            states: SharedStates::default(),
            counts: None,
            route: None,
            needs_all_batches: false,
            must_give_way: Arc::default(),
        }
    }

    /// The same runner, with metrics of its streams and watches.
    #[must_use]
    pub(crate) fn with_metrics(self, metrics: &Metrics) -> HubRunner {
        HubRunner { counts: Some(metrics.hub()), ..self }
    }

    /// The same runner, which can ask for the batches that this handle would leave out, and hears its demands.
    pub(crate) fn with_route_of(self, hub: &HubHandle) -> HubRunner {
        let must_give_way = Arc::clone(&hub.must_give_way);
        HubRunner { route: hub.route.clone(), must_give_way, ..self }
    }

    /// Processes one call; [`settle`](HubRunner::settle) then delivers the responses.
    pub fn turn(&mut self, now: Instant, call: HubCall) {
        at_once(async |pace| self.turn_at(pace, now, call).await);
    }

    /// Like [`turn`](HubRunner::turn) and then [`settle`](HubRunner::settle). The thread's other tasks and its sockets
    /// get their turn whenever a step of the pace ends.
    pub(crate) async fn serve(
        &mut self,
        pace: &mut Pace,
        now: Instant,
        call: HubCall,
    ) -> Option<Instant> {
        let work = async {
            self.turn_at(pace, now, call).await;
            self.settle_at(pace).await
        };
        yield_between_steps(work).await
    }

    async fn turn_at(&mut self, pace: &mut Pace, now: Instant, call: HubCall) {
        let input = match call {
            HubCall::Tick => {
                self.give_way_if_demanded();
                // A notification that is due should tell the newest revision. The step for that state runs the timers.
                if self.route.as_ref().is_some_and(HubRoute::advance) {
                    return;
                }
                HubInput::Tick
            }
            HubCall::Applied(batch) => HubInput::Applied(batch),
            HubCall::Routed(RoutedBatch { batch, .. }) => {
                if let Some(hub) = &mut self.hub {
                    hub.skip_to(batch.before);
                }
                HubInput::Applied(batch)
            }
            HubCall::Missed(route) => {
                route.advance();
                return;
            }
            HubCall::Open(stream, answers) => {
                if let Some(counts) = &self.counts {
                    answers.count_events(counts.queue());
                }
                self.streams.insert(stream, answers);
                let begin = || Hub::new(self.config, self.handle.latest());
                self.hub
                    .get_or_insert_with(begin)
                    .step_at(pace, now, HubInput::Open { stream })
                    .await;
                HubInput::Credit { stream, bytes: WINDOW }
            }
            HubCall::Input(input) => {
                match (&input, &mut self.hub) {
                    (HubInput::Close { stream }, _) => drop(self.streams.remove(stream)),
                    (HubInput::Refuse { stream, reason }, Some(hub)) if reason == CANNOT_SERVE => {
                        hub.report_resume_points(pace, *stream).await;
                    }
                    _ => {}
                }
                input
            }
        };
        if let Some(hub) = &mut self.hub {
            hub.step_at(pace, now, input).await;
        }
    }

    /// Delivers all responses. Returns when the next [`HubCall::Tick`] is due at the latest.
    pub fn settle(&mut self) -> Option<Instant> {
        at_once(async |pace| self.settle_at(pace).await)
    }

    async fn settle_at(&mut self, pace: &mut Pace) -> Option<Instant> {
        let events_sent = match &mut self.hub {
            Some(hub) => deliver(hub, &self.streams, &self.states, pace).await,
            None => 0,
        };
        if let Some(counts) = &mut self.counts {
            counts.update_counts(
                self.hub.as_ref().map_or(Counts::default(), Hub::counts),
                events_sent,
            );
        }
        if self.streams.is_empty() {
            self.hub = None;
        }
        match self.hub.as_ref().filter(|hub| hub.has_stored_events()) {
            Some(hub) => self.states.publish(hub),
            None => self.states.clear(),
        }
        self.update_route();
        self.hub.as_ref().and_then(Hub::deadline)
    }

    /// Tells all watches where to resume, and ends their streams. It yields as [`serve`](HubRunner::serve) does, since
    /// the driver may be handing over its leadership on the same thread.
    pub(crate) async fn finish(mut self, pace: &mut Pace) {
        self.streams.values().for_each(MailboxSender::announce_end);
        let work = async {
            if let Some(hub) = &mut self.hub {
                for stream in self.streams.keys() {
                    hub.report_resume_points(pace, *stream).await;
                }
            }
            self.settle_at(pace).await;
            self.streams.clear();
            if let Some(hub) = self.hub.take() {
                hub.discard(pace).await;
            }
        };
        yield_between_steps(work).await;
    }

    fn give_way_if_demanded(&mut self) {
        if self.must_give_way.swap(false, Ordering::Relaxed)
            && let Some(hub) = &mut self.hub
        {
            hub.release_older_states();
        }
    }

    fn update_route(&mut self) {
        let Some(route) = &self.route else { return };
        let needs_all = self.hub.as_ref().is_some_and(Hub::needs_all_batches);
        if std::mem::replace(&mut self.needs_all_batches, needs_all) != needs_all {
            route.set_unfiltered(needs_all);
        }
    }
}

/// Runs work that keeps to a pace. The thread's other tasks and its sockets get their turn after each step.
async fn yield_between_steps<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    loop {
        let step = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        match step {
            Poll::Ready(result) => return result,
            Poll::Pending => yield_to_sockets().await,
        }
    }
}

/// Moves all responses of a hub into the mailboxes. Returns the number of their events.
async fn deliver(
    hub: &mut Hub,
    streams: &BTreeMap<StreamId, MailboxSender>,
    states: &SharedStates,
    pace: &mut Pace,
) -> usize {
    let mut events_sent = 0;
    loop {
        pace.visit(0).await;
        let mut found = None;
        let has_room = |delivery: &Delivery| {
            found = streams.get(&delivery.stream);
            found.is_none_or(|mailbox| mailbox.has_room_for(delivery))
        };
        let Some(outgoing) = hub.poll_within(has_room) else { return events_sent };
        let stream = outgoing.stream();
        let Some(mailbox) = found.or_else(|| streams.get(&stream)) else { continue };
        let mut send = |hub: &mut Hub, outgoing| {
            events_sent += events(&outgoing);
            mailbox.send(outgoing, || hub.withdraw_credit(stream, WITHDRAWN));
        };
        match outgoing {
            Outgoing::Stored(stored) if mailbox.needs_whole() => {
                match stored.load(hub.readable_states()) {
                    Ok(loaded) => loaded.into_iter().for_each(|it| send(hub, Outgoing::Whole(it))),
                    Err(_) => mailbox.end(),
                }
            }
            Outgoing::Stored(stored) => {
                states.publish(hub);
                mailbox.read_from(states);
                send(hub, Outgoing::Stored(stored));
            }
            whole => send(hub, whole),
        }
    }
}
