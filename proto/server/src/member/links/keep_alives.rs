//! Renews leases at the leader: renewals that arrive during a request are sent together in the next
//! one.
//!
//! etcd's page takes a single lease. It is used for leaders that do not have this server's page,
//! and for leases that the leader cannot decide about at once.

use super::leader_requests::{LeaderRequester, PageRequest};
use crate::node::{LeaderResponse, ReplyTo};
use crate::peer::leases;
use bytes::Bytes;
use http::StatusCode;
use keel_core::{NodeId, Term};
use keel_host::{Host, Time};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// etcd's page.
const PAGE: &str = "/leases";
/// The timeout of a request for many leases, after which each is sent by itself.
const RENEW_BATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// A lease, and where the response is sent.
type KeepAliveRequest = (i64, ReplyTo);

/// The renewals that wait to be sent.
#[derive(Default)]
pub(super) struct KeepAliveBatch {
    wanted: RefCell<Vec<KeepAliveRequest>>,
    under_way: Cell<bool>,
    /// A leader that does not have the page for many leases, with its term.
    unbatched_leader: Cell<Option<(NodeId, Term)>>,
}

impl<H: Host> LeaderRequester<H> {
    /// Queues the renewal of a lease.
    pub(super) fn renew(self: &Rc<Self>, lease: i64, answer: ReplyTo) {
        self.renewals.wanted.borrow_mut().push((lease, answer));
        if !self.renewals.under_way.replace(true) {
            self.host.spawn(Rc::clone(self).renew_wanted());
        }
    }

    async fn renew_wanted(self: Rc<Self>) {
        loop {
            let wanted = {
                let mut wanted = self.renewals.wanted.borrow_mut();
                let many = wanted.len().min(leases::LEASES_MAX);
                wanted.drain(..many).collect::<Vec<KeepAliveRequest>>()
            };
            if wanted.is_empty() {
                self.renewals.under_way.set(false);
                return;
            }
            let renewed =
                self.host.time().within(RENEW_BATCH_TIMEOUT, self.renew_all(&wanted)).await;
            let renewed = renewed.ok().flatten().unwrap_or_else(|| vec![0; wanted.len()]);
            for ((lease, answer), ttl) in wanted.into_iter().zip(renewed) {
                if ttl > 0 {
                    // The client may have gone since.
                    let _ = answer.send(Ok(LeaderResponse::Renewed(ttl)));
                } else {
                    let body = pb::LeaseKeepAliveRequest { id: lease }.encode_to_vec();
                    Rc::clone(&self).ask_page(PageRequest::new(PAGE, body.into()), answer);
                }
            }
        }
    }

    /// Renews all of them with one request: the TTL in seconds of each, or zero.
    async fn renew_all(&self, wanted: &[KeepAliveRequest]) -> Option<Vec<i64>> {
        let leader = (self.upstream(), self.handle.status().term);
        let strange = self.renewals.unbatched_leader.get() == Some(leader);
        if leader.0 == NodeId::NONE || leader.0 == self.me.member || strange {
            return None;
        }
        let body = Bytes::from(leases::encode(wanted.iter().map(|(lease, _)| *lease)));
        let request = PageRequest::new(leases::PATH, body);
        for url in &self.urls(leader.0)? {
            let Ok((status, body)) =
                self.while_it_leads(leader.0, self.ask(leader.0, url, &request)).await
            else {
                continue;
            };
            if status == StatusCode::NOT_FOUND {
                self.renewals.unbatched_leader.set(Some(leader));
            }
            let whole = |renewed: &Vec<i64>| renewed.len() == wanted.len();
            return leases::decode(&body).filter(whole).filter(|_| status == StatusCode::OK);
        }
        None
    }
}
