//! Sends each batch only to the hubs that it concerns, where there are several: each is on a thread of its
//! own, and waking one costs more than a put.
//!
//! A stream enters its keys here before its hub creates a watch, and under the same lock the hub is sent the
//! newest state. From then on it gets every batch with an event for these keys. So whatever it was not sent,
//! it may skip. A hub that is too slow gets no batches for a while, and reads the history instead.
//!
//! While a client that polls for progress waits for the next revision, any other batch wakes its hub too. The
//! hub then asks for the newest state, so such batches neither fill its queue nor count as missed.

use super::HubCall;
use keel_core::watch::{Coverage, Router};
use keel_core::{Batch, View};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;

/// The batches that may wait for a hub. Each keeps a state and its events in memory.
const QUEUED_MAX: usize = 64;

/// A hub's place among those of a member.
#[derive(Clone, Debug)]
pub struct HubRoute {
    routes: Arc<Mutex<Routes>>,
    hub: usize,
}

/// A batch after which nothing is missing for a hub, although it may not have got the ones before.
#[derive(Debug)]
pub struct RoutedBatch {
    pub(super) batch: Arc<Batch>,
    /// Counts the batches that wait.
    _queued: Arc<()>,
}

#[derive(Debug)]
struct Routes {
    router: Router,
    hubs: Vec<RoutedHub>,
    /// The hubs that every batch wakes.
    unfiltered: BTreeSet<usize>,
    /// The state after the last batch.
    view: Option<View>,
    batches: u64,
}

#[derive(Debug)]
struct RoutedHub {
    /// It must not keep the channel open, in which this may wait.
    calls: mpsc::WeakUnboundedSender<HubCall>,
    queued: Arc<()>,
    /// The number of the last batch that it was sent, or whose state.
    sent: u64,
    /// Whether it has missed a batch that concerned it.
    has_missed: bool,
    /// Whether it has been woken to ask for the newest state, and has not done so yet.
    is_woken: bool,
}

impl HubRoute {
    /// The places of hubs with these queues.
    pub(super) fn of(calls: &[mpsc::UnboundedSender<HubCall>], seed: u64) -> Vec<HubRoute> {
        let hub = |calls: &mpsc::UnboundedSender<HubCall>| RoutedHub {
            calls: calls.downgrade(),
            queued: Arc::default(),
            sent: 0,
            has_missed: false,
            is_woken: false,
        };
        let hubs = calls.iter().map(hub).collect();
        let routes = Arc::new(Mutex::new(Routes {
            router: Router::new(seed),
            hubs,
            unfiltered: BTreeSet::new(),
            view: None,
            batches: 0,
        }));
        (0..calls.len()).map(|hub| HubRoute { routes: Arc::clone(&routes), hub }).collect()
    }

    /// Sends a batch to all hubs that it concerns.
    pub(super) fn applied(&self, batch: &Arc<Batch>) {
        let mut guard = self.lock();
        let Routes { router, hubs, unfiltered, view, batches } = &mut *guard;
        *batches += 1;
        let before = view.replace(batch.view.clone());
        let route = |hub| HubRoute { routes: Arc::clone(&self.routes), hub };
        let mut send = |hub: usize| hubs[hub].send(*batches, batch, || route(hub));
        let revision = batch.events.last().map_or(batch.before, |event| event.revision.main);
        // A snapshot has no events. A change of users may end any watch, and a compaction may notify any.
        let only_writes = before.as_ref().is_some_and(|it| {
            Arc::ptr_eq(&it.auth, &batch.view.auth)
                && it.kv.compacted() == batch.view.kv.compacted()
        });
        match only_writes && revision == batch.view.kv.revision() && !batch.omits_events() {
            true => router.route(&batch.events, send),
            false => router.hubs().for_each(&mut send),
        }
        for &hub in unfiltered.iter() {
            hubs[hub].wake(*batches, || route(hub));
        }
        // Outside of the lock: this frees what only the old state held.
        drop(guard);
        drop(before);
    }

    /// Replaces the keys of one of this hub's streams, and sends it the newest state.
    pub(super) fn cover(&self, before: Option<Coverage>, after: Option<&Coverage>) {
        let mut routes = self.lock();
        if let Some(before) = before {
            routes.router.remove(before, self.hub);
        }
        if let Some(after) = after {
            routes.router.add(after, self.hub);
            routes.advance(self.hub);
        }
    }

    /// Sets whether every batch wakes this hub. If so, it is first sent the newest state.
    pub(super) fn set_unfiltered(&self, is_unfiltered: bool) {
        let mut routes = self.lock();
        if is_unfiltered {
            routes.unfiltered.insert(self.hub);
            routes.advance(self.hub);
        } else {
            routes.unfiltered.remove(&self.hub);
        }
    }

    /// Sends this hub the newest state, unless it has that. Returns whether it was sent.
    pub(super) fn advance(&self) -> bool {
        let mut routes = self.lock();
        let is_behind = routes.hubs[self.hub].sent < routes.batches;
        routes.advance(self.hub);
        is_behind
    }

    fn lock(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Routes {
    fn advance(&mut self, hub: usize) {
        let hub = &mut self.hubs[hub];
        hub.is_woken = false;
        let Some(view) = self.view.as_ref().filter(|_| hub.sent < self.batches) else { return };
        hub.sent = self.batches;
        let batch =
            Arc::new(Batch { before: view.kv.revision(), view: view.clone(), events: Vec::new() });
        match std::mem::take(&mut hub.has_missed) {
            // The hub finds the gap.
            true => hub.call(HubCall::Applied(batch)),
            false => {
                hub.call(HubCall::Routed(RoutedBatch { batch, _queued: Arc::clone(&hub.queued) }))
            }
        }
    }
}

impl RoutedHub {
    fn send(&mut self, number: u64, batch: &Arc<Batch>, route: impl FnOnce() -> HubRoute) {
        if self.sent == number || self.has_missed {
            return;
        }
        if Arc::strong_count(&self.queued) > QUEUED_MAX {
            self.has_missed = true;
            return self.call(HubCall::Missed(route()));
        }
        self.sent = number;
        let routed = RoutedBatch { batch: Arc::clone(batch), _queued: Arc::clone(&self.queued) };
        self.call(HubCall::Routed(routed));
    }

    fn wake(&mut self, number: u64, route: impl FnOnce() -> HubRoute) {
        if self.sent < number && !std::mem::replace(&mut self.is_woken, true) {
            self.call(HubCall::Missed(route()));
        }
    }

    fn call(&self, call: HubCall) {
        // If the hub is gone, its streams end by themselves.
        if let Some(calls) = self.calls.upgrade() {
            let _ = calls.send(call);
        }
    }
}
