//! Pending requests, from their admission to their one reply: who waits for them, and where their proposals are.

use super::retry::Retry;
use super::tickets::PendingTickets;
use crate::basics::{Instant, LeaseId, NodeId, Rng, Term, Ticket};
use crate::command::{AlarmKind, Payload, Proposal, Refusal};
use crate::raft::Raft;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

#[derive(Debug)]
pub(super) struct PendingRequests {
    tickets: PendingTickets,
    /// Proposals of the node itself that are pending, and their purpose.
    own: BTreeMap<Ticket, InternalProposal>,
    /// Proposals that wait for a leader that can take them.
    parked: VecDeque<Proposal>,
    retry: Retry,
}

code!(struct PendingRequests { tickets, own, parked, retry });

/// Who gets the reply to a request that has ended.
pub(super) enum Requester {
    Client(Ticket),
    Node(InternalProposal),
}

/// A request that has timed out.
pub(super) struct ExpiredRequest {
    pub(super) ticket: Ticket,
    pub(super) requester: Requester,
    pub(super) opened_at: Instant,
    /// Whether its proposal has waited for a leader.
    pub(super) was_parked: bool,
}

/// The purpose of a proposal that the node itself makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum InternalProposal {
    /// Revoke an expired lease.
    Revoke,
    /// Write a lease checkpoint. These keep-alives continue when it is applied.
    LeaseCheckpoint { renewals: Vec<(Ticket, LeaseId)> },
    /// Raise a NOSPACE alarm. These requests fail when it is raised.
    NoSpace { askers: Vec<Ticket> },
    /// Compact the history.
    AutoCompaction { revision: i64 },
    /// Compact the oldest history, to stay within the quota.
    QuotaCompaction,
    /// Publish this member's name and client URLs.
    Publish,
    /// Set the cluster version, or end a downgrade.
    Version,
    /// Disarm an alarm whose cause is gone.
    Disarm { member: NodeId, kind: AlarmKind },
}

code!(enum InternalProposal {
    1 Revoke,
    2 LeaseCheckpoint { renewals },
    3 NoSpace { askers },
    4 AutoCompaction { revision },
    5 Publish,
    6 Version,
    7 Disarm { member, kind },
    8 QuotaCompaction,
});

/// Tickets.
impl PendingRequests {
    pub(super) fn new(me: NodeId, timeout: Duration) -> PendingRequests {
        PendingRequests {
            tickets: PendingTickets::new(timeout),
            own: BTreeMap::new(),
            parked: VecDeque::new(),
            retry: Retry::new(me),
        }
    }

    pub(super) fn open(&mut self, now: Instant, ticket: Ticket) {
        self.tickets.open(now, ticket);
    }

    /// Ends a request, if it is still pending.
    pub(super) fn close(&mut self, ticket: Ticket) -> Option<Requester> {
        self.tickets.close(ticket).then(|| self.release(ticket))
    }

    /// The request may still take effect, but no reply is sent.
    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.tickets.close(ticket);
        self.retry.remove_in_flight(ticket);
    }

    /// Ends the next request that has timed out. One that `is_exempt` gets its whole time again.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        is_exempt: impl Fn(Ticket) -> bool,
    ) -> Option<ExpiredRequest> {
        while let Some((ticket, asked)) = self.tickets.expire(now) {
            if is_exempt(ticket) {
                self.tickets.open(now, ticket);
                continue;
            }
            let (requester, was_parked) = (self.release(ticket), asked.is_parked);
            return Some(ExpiredRequest { ticket, requester, opened_at: asked.at, was_parked });
        }
        // Clients may retry for hours without a leader, so proposals do not stay after their tickets.
        while self.parked.pop_front_if(|parked| !self.tickets.is_open(parked.ticket)).is_some() {}
        None
    }

    fn release(&mut self, ticket: Ticket) -> Requester {
        self.retry.remove_in_flight(ticket);
        self.own.remove(&ticket).map_or(Requester::Client(ticket), Requester::Node)
    }

    pub(super) fn is_open(&self, ticket: Ticket) -> bool {
        self.tickets.is_open(ticket)
    }

    pub(super) fn opened_at(&self, ticket: Ticket) -> Option<Instant> {
        self.tickets.opened_at(ticket)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.tickets.deadline()
    }

    pub(super) fn len(&self) -> usize {
        self.tickets.len()
    }
}

/// Proposals.
impl PendingRequests {
    /// Passes a proposal to raft, or queues it until a leader is known.
    pub(super) fn propose(
        &mut self,
        now: Instant,
        proposal: Proposal,
        raft: &mut Raft,
    ) -> Result<(), Refusal> {
        let ticket = proposal.ticket;
        match self.retry.submit(now, Payload::Command(proposal.clone()), raft) {
            Ok(term) => self.retry.track_in_flight(ticket, term, Payload::Command(proposal)),
            // etcd waits here until a leader is known or the request times out.
            Err(Refusal::NoLeader) => self.park(proposal),
            // The next leader gets the proposal, or this member if the transfer fails.
            Err(_) if raft.hands_over() => self.park(proposal),
            // A removed leader accepts no proposals. Publishing is retried until it succeeds: an
            // immediate retry would loop forever, so it waits for the next leader.
            Err(_) if self.own.get(&ticket) == Some(&InternalProposal::Publish) => {
                self.park(proposal)
            }
            Err(refusal) => return Err(refusal),
        }
        Ok(())
    }

    /// Queues a proposal for [`take_parked`](PendingRequests::take_parked).
    pub(super) fn park(&mut self, proposal: Proposal) {
        self.tickets.set_parked(proposal.ticket, true);
        self.parked.push_back(proposal);
    }

    /// Passes a proposal to raft, and never queues it.
    pub(super) fn submit(
        &mut self,
        now: Instant,
        ticket: Ticket,
        payload: Payload,
        raft: &mut Raft,
    ) -> Result<(), Refusal> {
        let term = self.retry.submit(now, payload.clone(), raft)?;
        self.retry.track_in_flight(ticket, term, payload);
        Ok(())
    }

    pub(super) fn take_parked(&mut self) -> VecDeque<Proposal> {
        self.parked.iter().for_each(|it| self.tickets.set_parked(it.ticket, false));
        core::mem::take(&mut self.parked)
    }

    /// See [`Retry::take_lost`].
    pub(super) fn take_lost(&mut self, term: Term, raft: &Raft) -> Vec<(Ticket, Payload)> {
        self.retry.take_lost(term, raft)
    }

    /// A proposal is applied, and its reply comes later.
    pub(super) fn on_applied(&mut self, ticket: Ticket) {
        self.retry.remove_in_flight(ticket);
    }

    pub(super) fn on_snapshot_installed(&mut self) {
        self.retry.clear_in_flight();
    }

    pub(super) fn peer_checks_term(&mut self, peer: NodeId, checks: bool) {
        self.retry.peer_checks_term(peer, checks);
    }
}

/// Requests of the node itself.
impl PendingRequests {
    pub(super) fn open_internal(
        &mut self,
        now: Instant,
        why: InternalProposal,
        rng: &mut Rng,
    ) -> Ticket {
        let ticket = loop {
            let ticket = Ticket(rng.next_u64());
            if !self.tickets.is_open(ticket) {
                break ticket;
            }
        };
        self.tickets.open(now, ticket);
        self.own.insert(ticket, why);
        ticket
    }

    pub(super) fn is_internal(&self, ticket: Ticket) -> bool {
        self.own.contains_key(&ticket)
    }

    /// The pending proposal with this purpose.
    pub(super) fn find_internal(&self, why: &InternalProposal) -> Option<Ticket> {
        self.own.iter().find(|(_, own)| *own == why).map(|(ticket, _)| *ticket)
    }

    pub(super) fn has_auto_compaction(&self) -> bool {
        self.own.values().any(|own| matches!(own, InternalProposal::AutoCompaction { .. }))
    }

    pub(super) fn parked_internal(&self) -> Vec<Ticket> {
        self.parked.iter().map(|it| it.ticket).filter(|it| self.is_internal(*it)).collect()
    }

    /// Lets a request wait for the NOSPACE alarm that is proposed already. Returns whether there is one.
    pub(super) fn join_no_space(&mut self, asker: Option<Ticket>) -> bool {
        for own in self.own.values_mut() {
            if let InternalProposal::NoSpace { askers } = own {
                askers.extend(asker);
                return true;
            }
        }
        false
    }
}
