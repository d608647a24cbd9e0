//! Renews leases at the leader: renewals that arrive during a request are sent together in the next
//! one. A batch that fails, or finds no leader, is sent again as a batch.
//!
//! etcd's page takes a single lease. It is used for leaders that do not have this server's page,
//! and for leases that the leader cannot decide about at once.

use super::leader_pool::LaneKind;
use super::leader_requests::{LeaderRequester, PAUSE, PageRequest, Waiter};
use crate::node::LeaderResponse;
use crate::peer::leases;
use bytes::Bytes;
use http::StatusCode;
use keel_core::{NodeId, Term};
use keel_host::{Host, Time};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// The timeout of a request for many leases.
const RENEW_BATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// A lease, and who waits for its renewal.
type Renewal = (i64, Waiter);

/// The renewals that wait to be sent.
#[derive(Default)]
pub(super) struct KeepAliveBatch {
    /// The oldest first.
    wanted: RefCell<VecDeque<Renewal>>,
    under_way: Cell<bool>,
    /// A leader that does not have the page for many leases, with its term.
    unbatched_leader: Cell<Option<(NodeId, Term)>>,
}

impl<H: Host> LeaderRequester<H> {
    /// Queues the renewal of a lease.
    pub(super) fn renew(self: &Rc<Self>, lease: i64, waiter: Waiter) {
        self.renewals.wanted.borrow_mut().push_back((lease, waiter));
        if !self.renewals.under_way.replace(true) {
            self.host.spawn(Rc::clone(self).renew_wanted());
        }
    }

    async fn renew_wanted(self: Rc<Self>) {
        while !self.renewals.wanted.borrow().is_empty() {
            let leader = (self.upstream(), self.handle.status().term);
            if leader.0 == NodeId::NONE {
                self.wait_for_retry().await;
            } else if leader.0 == self.me.member {
                self.hand_back().await;
            } else if self.renewals.unbatched_leader.get() == Some(leader) {
                self.renew_each(usize::MAX);
            } else if !self.renew_batch(leader).await && self.upstream() == leader.0 {
                // A leader takes no batch while it doubts that it leads, which lasts if its quorum is far away. It
                // confirms its leadership for a single renewal.
                self.renew_each(self.pool.free_lanes(LaneKind::Renewal));
                self.wait_for_retry().await;
            }
        }
        self.renewals.under_way.set(false);
    }

    /// Pauses, and then ends the renewals that have timed out or lost their clients.
    async fn wait_for_retry(&self) {
        if self.renewals.wanted.borrow().is_empty() {
            return;
        }
        self.host.time().sleep(PAUSE).await;
        let (now, mut wanted) = (self.host.time().now(), self.renewals.wanted.borrow_mut());
        while let Some((_, waiter)) = wanted.pop_front_if(|(_, waiter)| waiter.deadline <= now) {
            waiter.reply(Err(self.timeout()));
        }
        wanted.retain(|(_, waiter)| !waiter.is_gone());
    }

    /// Tells the services to ask their own node. It may not be certain yet that it leads: then they come back.
    async fn hand_back(&self) {
        self.host.time().sleep(PAUSE).await;
        for (_, waiter) in self.renewals.wanted.take() {
            waiter.reply(Ok(LeaderResponse::SelfIsLeader));
        }
    }

    /// Sends so many of the oldest renewals each by itself.
    fn renew_each(self: &Rc<Self>, most: usize) {
        self.take_oldest(most).into_iter().for_each(|renewal| self.renew_alone(renewal));
    }

    fn renew_alone(self: &Rc<Self>, (lease, waiter): Renewal) {
        let body = pb::LeaseKeepAliveRequest { id: lease }.encode_to_vec();
        self.ask_page(PageRequest::new(leases::RENEWAL_PATH, body.into()), waiter);
    }

    fn take_oldest(&self, most: usize) -> Vec<Renewal> {
        let mut wanted = self.renewals.wanted.borrow_mut();
        let count = wanted.len().min(most);
        wanted.drain(..count).collect()
    }

    /// Sends the oldest renewals in one request. Returns whether the leader has answered it; if not, they wait on.
    async fn renew_batch(self: &Rc<Self>, leader: (NodeId, Term)) -> bool {
        let ids: Vec<i64> = {
            let wanted = self.renewals.wanted.borrow();
            wanted.iter().take(leases::LEASES_MAX).map(|(lease, _)| *lease).collect()
        };
        let posted = self.host.time().within(RENEW_BATCH_TIMEOUT, self.post_batch(leader.0, &ids));
        let ttls = match posted.await {
            Ok(Some((StatusCode::OK, body))) => leases::decode(&body),
            Ok(Some((StatusCode::NOT_FOUND, _))) => {
                self.renewals.unbatched_leader.set(Some(leader));
                return true;
            }
            _ => None,
        };
        let Some(ttls) = ttls.filter(|ttls| ttls.len() == ids.len()) else { return false };
        for ((lease, waiter), ttl) in self.take_oldest(ids.len()).into_iter().zip(ttls) {
            match ttl {
                1.. => waiter.reply(Ok(LeaderResponse::Renewed(ttl))),
                _ => self.renew_alone((lease, waiter)),
            }
        }
        true
    }

    async fn post_batch(&self, leader: NodeId, ids: &[i64]) -> Option<(StatusCode, Bytes)> {
        let request = PageRequest::new(leases::PATH, leases::encode(ids.iter().copied()).into());
        self.ask_at_any_url(&mut self.pool.lane(LaneKind::Batch).await, leader, &request).await
    }
}
