//! The node's health and its way to the leader, for readers on all threads.

use keel_core::{MemberHealth, NodeId};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

#[derive(Debug, Default)]
pub(crate) struct PublishedHealth {
    /// Read for every request.
    redirects: AtomicBool,
    latest: Mutex<LatestHealth>,
}

#[derive(Debug, Default)]
struct LatestHealth {
    health: MemberHealth,
    relay: Option<NodeId>,
    /// Dropped when streams have to end.
    waiters: Vec<oneshot::Sender<()>>,
}

impl PublishedHealth {
    pub(crate) fn publish(&self, health: MemberHealth, relay: Option<NodeId>) {
        let mut latest = self.lock();
        (latest.health, latest.relay) = (health, relay);
        self.redirects.store(health.redirects, Ordering::Relaxed);
        if health.ends_streams() {
            latest.waiters.clear();
        }
    }

    pub(super) fn get(&self) -> MemberHealth {
        self.lock().health
    }

    pub(super) fn relay(&self) -> Option<NodeId> {
        self.lock().relay
    }

    pub(super) fn redirects(&self) -> bool {
        self.redirects.load(Ordering::Relaxed)
    }

    /// A channel that is closed once streams have to end.
    pub(super) fn end_of_streams(&self) -> oneshot::Receiver<()> {
        let ((waiter, closed), mut latest) = (oneshot::channel(), self.lock());
        if !latest.health.ends_streams() {
            latest.waiters.push(waiter);
        }
        closed
    }

    fn lock(&self) -> MutexGuard<'_, LatestHealth> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
