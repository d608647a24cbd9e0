//! Requests about leases that wait for an entry to be applied.

use crate::basics::{Index, LeaseId, Ticket};
use crate::node::Order;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;

#[derive(Debug, Default)]
pub(super) struct LeaseWaiters {
    /// Requests that wait until all entries committed before them are applied.
    behind: Vec<BehindRequest>,
    /// Checks of permissions that wait for the end of a large revocation.
    held_orders: Vec<(Ticket, Order)>,
    /// Keep-alives of expired leases. They are answered when the lease is revoked.
    renewals: BTreeMap<LeaseId, Vec<Ticket>>,
}

code!(struct LeaseWaiters { behind, renewals } with nothing in held_orders);

/// A lease request that must see everything that was committed before it.
#[derive(Clone, Copy, Debug)]
pub(super) enum LinearizableRequest {
    /// Renew a lease.
    Renew(LeaseId),
    /// Return the remaining time to live of a lease.
    TimeToLive { lease: LeaseId, keys: bool },
}

code!(enum LinearizableRequest { 1 Renew(lease), 2 TimeToLive { lease, keys } });

/// Such a request while it waits.
#[derive(Debug)]
struct BehindRequest {
    ticket: Ticket,
    request: LinearizableRequest,
    /// The entry that has to be applied first; `None` until the commit index is known.
    after: Option<Index>,
}

code!(struct BehindRequest { ticket, request, after });

impl BehindRequest {
    fn is_reached(&self, applied: Index) -> bool {
        self.after.is_some_and(|at| at <= applied)
    }
}

impl LeaseWaiters {
    pub(super) fn wait_for_committed(&mut self, ticket: Ticket, request: LinearizableRequest) {
        self.behind.push(BehindRequest { ticket, request, after: None });
    }

    /// Tells the requests that do not know it yet which entry they wait for.
    pub(super) fn on_commit_known(&mut self, commit: Index) {
        let new = self.behind.iter_mut().rev().take_while(|it| it.after.is_none());
        new.for_each(|it| it.after = Some(commit));
    }

    /// Whether a request waits only for the end of this step.
    pub(super) fn has_answerable(&self, applied: Index) -> bool {
        !self.held_orders.is_empty() || self.behind.first().is_some_and(|it| it.is_reached(applied))
    }

    pub(super) fn take_reached(&mut self, applied: Index) -> Vec<(Ticket, LinearizableRequest)> {
        let reached = self.behind.partition_point(|it| it.is_reached(applied));
        self.behind.drain(..reached).map(|it| (it.ticket, it.request)).collect()
    }

    pub(super) fn hold_order(&mut self, ticket: Ticket, order: Order) {
        self.held_orders.push((ticket, order));
    }

    pub(super) fn take_orders(&mut self) -> Vec<(Ticket, Order)> {
        mem::take(&mut self.held_orders)
    }

    pub(super) fn hold_renewal(&mut self, ticket: Ticket, lease: LeaseId) {
        self.renewals.entry(lease).or_default().push(ticket);
    }

    pub(super) fn take_renewals(&mut self, lease: LeaseId) -> Vec<Ticket> {
        self.renewals.remove(&lease).unwrap_or_default()
    }

    pub(super) fn take_all_renewals(&mut self) -> Vec<Ticket> {
        mem::take(&mut self.renewals).into_values().flatten().collect()
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.held_orders.is_empty()
    }
}
