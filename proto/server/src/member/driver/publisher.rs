//! Publishes the driver's results: the newest state, and batches for the hubs.

use crate::{HubHandle, PublishedState};
use keel_core::store::auth::Token;
use keel_core::{Batch, Index, Instant, MemberHealth, NodeId, Status, Term, View};
use std::sync::Arc;

/// The driver's side of the published state.
#[derive(Debug)]
pub struct StatePublisher {
    shared: Arc<PublishedState>,
    status: Status,
    health: (MemberHealth, Option<NodeId>),
    hubs: Vec<HubHandle>,
    /// Whether the state is withdrawn.
    taken: bool,
}

impl StatePublisher {
    /// A publisher for the hubs of all shards.
    pub fn new(
        shared: Arc<PublishedState>,
        status: Status,
        hubs: Vec<HubHandle>,
    ) -> StatePublisher {
        StatePublisher { shared, status, health: Default::default(), hubs, taken: false }
    }

    /// Prepares for a change of the state. With a single shard no client can read it meanwhile, so
    /// it is withdrawn: a node of the index that a view shares is copied before it changes, which
    /// costs notable CPU time for each put. With more shards their readers would have to wait.
    pub fn prepare(&mut self) {
        if self.hubs.len() == 1 && !self.taken {
            self.shared.withdraw();
            self.taken = true;
        }
    }

    /// Publishes the withdrawn state again if it has not changed.
    pub fn restore(&mut self, view: impl FnOnce() -> View) {
        if std::mem::take(&mut self.taken) {
            self.shared.publish(view(), self.status);
        }
    }

    /// Publishes a new state.
    pub fn publish(&mut self, batch: &Arc<Batch>, status: Status) {
        self.status = status;
        self.taken = false;
        self.shared.publish(batch.view.clone(), status);
        HubHandle::apply_to_all(&self.hubs, batch);
    }

    /// Notes that the member list shows this member.
    pub(crate) fn set_listed(&self) {
        self.shared.set_listed();
    }

    pub(super) fn set_lacks_room(&self, lacks_room: bool) {
        self.shared.lacks_room.store(lacks_room, std::sync::atomic::Ordering::Relaxed);
    }

    pub(super) fn set_snapshot_refused(&self, is_refused: bool) {
        self.shared.is_snapshot_refused.store(is_refused, std::sync::atomic::Ordering::Relaxed);
    }

    pub(super) fn has_spare_copy(&self) -> bool {
        self.shared.has_spare_copy.load(std::sync::atomic::Ordering::Relaxed)
    }

    pub(super) fn demand_room(&self) {
        self.shared.room_demand.add_permits(1);
        self.hubs.iter().for_each(HubHandle::demand_room);
    }

    pub(super) fn is_learner(&self) -> bool {
        self.shared.is_learner()
    }

    /// Publishes where the log ends.
    pub(super) fn set_last_entry(&self, last: (Term, Index)) {
        self.shared.set_last_entry(last);
    }

    /// Publishes the storage version that etcd's database states, if there is one.
    pub(super) fn set_database_version(&self, version: Option<&'static str>) {
        self.shared.set_database_version(version);
    }

    /// Publishes the node's health and its relay, if they have changed.
    pub(super) fn publish_health(&mut self, health: MemberHealth, relay: Option<NodeId>) {
        if (health, relay) != self.health {
            self.health = (health, relay);
            self.shared.health.publish(health, relay);
        }
    }

    /// Updates the auth tokens.
    pub(crate) fn forward_token_change(&self, now: Instant, news: Token) {
        self.shared.apply_token_change(now, news);
    }

    /// Publishes the node's status if it has changed.
    pub fn publish_if_changed(&mut self, status: Status) {
        if status != self.status {
            self.status = status;
            self.shared.publish_status(status);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Handle;
    use crate::node::hub::tests::{status, view};
    use keel_core::Index;
    use keel_core::store::auth::Tokens;
    use keel_core::store::mvcc::Store;
    use std::time::Duration;
    use tokio::sync::mpsc;

    fn at(index: u64) -> View {
        View { index: Index(index), ..view(&Store::new()) }
    }

    /// Whether no reader holds the state while the next one is computed, with this number of
    /// shards. The next state is published in any case.
    fn is_taken_back(shards: usize) -> bool {
        let (status, first) = (status(), at(1));
        let held = Arc::downgrade(&first.alarms);
        let shared = PublishedState::new(first, status, 0, Tokens::new(Duration::ZERO));
        let (inbox, _) = mpsc::channel(1);
        let handle = Handle::new(inbox.clone(), inbox, Arc::clone(&shared));
        let hubs = (0..shards).map(|_| HubHandle::new().0).collect();
        let mut publisher = StatePublisher::new(shared, status, hubs);

        publisher.prepare();
        let taken = held.upgrade().is_none();
        let batch = Batch { view: at(2), before: 0, events: Vec::new() };
        publisher.publish(&Arc::new(batch), status);
        publisher.restore(|| unreachable!("the state moved on"));
        assert_eq!(handle.latest().index, Index(2));

        publisher.prepare();
        publisher.restore(|| at(2));
        assert_eq!(handle.latest().index, Index(2), "it did not move on");
        taken
    }

    #[test]
    fn the_state_is_changed_in_place_where_no_other_thread_may_ask_for_it() {
        assert!(is_taken_back(1));
        assert!(!is_taken_back(2), "the other shard would wait");
    }
}
