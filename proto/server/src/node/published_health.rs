//! The node's health and its way to the leader, for readers on all threads.

use keel_core::{MemberHealth, NodeId};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

pub(crate) type HealthCondition = fn(MemberHealth) -> bool;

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
    /// Each is dropped when the member redirects and its condition holds.
    waiters: Vec<(HealthCondition, oneshot::Sender<()>)>,
}

impl PublishedHealth {
    pub(crate) fn publish(&self, health: MemberHealth, relay: Option<NodeId>) {
        let mut latest = self.lock();
        let has_changed = latest.health != health;
        (latest.health, latest.relay) = (health, relay);
        self.redirects.store(health.redirects, Ordering::Relaxed);
        if has_changed && health.redirects {
            latest.waiters.retain(|(condition, _)| !condition(health));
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

    /// A channel that is closed once the member redirects and the condition holds.
    pub(super) fn redirection(&self, condition: HealthCondition) -> oneshot::Receiver<()> {
        let ((waiter, closed), mut latest) = (oneshot::channel(), self.lock());
        if latest.waiters.len() == latest.waiters.capacity() {
            // Every connection waits here. The spare room keeps the cost of pruning constant for each.
            latest.waiters.retain(|(_, waiter)| !waiter.is_closed());
            let open = latest.waiters.len();
            latest.waiters.reserve(open);
        }
        if !(latest.health.redirects && condition(latest.health)) {
            latest.waiters.push((condition, waiter));
        }
        closed
    }

    fn lock(&self) -> MutexGuard<'_, LatestHealth> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::health::tests::health;
    use keel_core::HealthCause::{DiskFull, NoLeader, SlowNetwork};
    use oneshot::error::TryRecvError::{Closed, Empty};

    #[test]
    fn a_full_disk_wakes_connections_but_neither_slowness_nor_an_election() {
        let published = PublishedHealth::default();
        let mut waiter = published.redirection(|it| !it.is_serving());
        (0..1000).for_each(|_| drop(published.redirection(|it| !it.is_serving())));
        assert!(published.lock().waiters.len() < 10, "closed connections are forgotten");
        for (cause, redirects, state) in
            [(NoLeader, false, Empty), (SlowNetwork, true, Empty), (DiskFull, true, Closed)]
        {
            published.publish(health(Some(cause), redirects), None);
            assert_eq!(waiter.try_recv(), Err(state));
        }
    }
}
