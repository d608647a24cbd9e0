//! Processing of inputs: requests are accepted with a ticket, or refused with an error.

use super::Node;
use super::compaction::CompactionPace;
use super::proposals::InternalProposal;
use super::quota;
use super::reads::{Purpose, ReadWaiter};
use crate::auth::Request;
use crate::command::{Command, Refusal, Reply};
use crate::entry::{Payload, Proposal};
use crate::input::{Input, Order};
use crate::limits::{APPLY_LAG_MAX, ENTRY_BYTES_MAX, NAME_BYTES_MAX};
use crate::raft::{Body, Message};
use crate::types::{Index, LeaseId, Ticket};
use alloc::vec::Vec;

/// A lease request that must see everything that was committed before it.
#[derive(Clone, Copy, Debug)]
pub(super) enum LinearizableRequest {
    /// Renew a lease.
    Renew(LeaseId),
    /// Return the remaining time to live of a lease.
    TimeToLive { lease: LeaseId, keys: bool },
}

crate::code::code!(enum LinearizableRequest { 1 Renew(lease), 2 TimeToLive { lease, keys } });

/// Such a request while it waits.
#[derive(Debug)]
pub(super) struct BehindRequest {
    ticket: Ticket,
    request: LinearizableRequest,
    /// The entry that has to be applied first; `None` until the commit index is known.
    after: Option<Index>,
}

crate::code::code!(struct BehindRequest { ticket, request, after });

impl Node {
    pub(super) fn process_input(&mut self, input: Input) {
        if let Some(ticket) = self.refused_for_damage(&input) {
            return self.replies.push((ticket, Err(Refusal::Corrupt)));
        }
        match input {
            Input::Tick => self.raft.rest(),
            Input::Peer { from, message: Message { term, body: Body::Propose { payloads } } } => {
                self.admit_forwarded(from, term, payloads)
            }
            Input::Peer { from, message } if message.is_extension() => {
                self.on_extension(from, message)
            }
            Input::Peer { from, message } => self.raft.step(self.now, from, message),
            Input::LinkUp { peer, version } => self.link_up(peer, version),
            Input::PeerChecksTerm { peer, checks } => self.retry.peer_checks_term(peer, checks),
            Input::PeerTakesExtensions { peer, takes } => {
                self.raft.peer_takes_extensions(peer, takes)
            }
            Input::DiskFreed => self.raft.set_disk_full(false),
            Input::DiskFull => self.raft.set_disk_full(true),
            Input::ReclaimDisk { defragments: true } => self.defragment(None),
            Input::ReclaimDisk { defragments: false } => self.checkpoint_early(),
            Input::LinkDown { peer } => self.link_down(peer),
            Input::CompactionPace { versions, pause } => {
                self.compaction_pace = CompactionPace::new(versions, pause);
            }
            Input::MemoryBudget { bytes } => self.raft.set_budget(bytes),
            Input::Gone { peer } => self.raft.peer_gone(self.now, peer),
            Input::Lost { peer } => self.raft.link_down(peer),
            Input::Propose { proposal } => self.admit_proposal(proposal),
            Input::Read { ticket } => {
                self.tickets.open(self.now, ticket);
                self.reads.add_waiter(ReadWaiter { ticket, purpose: Purpose::Point });
            }
            Input::Renew { ticket, lease } => {
                if let Some(reply) = self.renew_at_once(lease) {
                    self.replies.push((ticket, Ok(reply)));
                    return;
                }
                self.tickets.open(self.now, ticket);
                self.admit_renewal(ticket, lease);
            }
            Input::RenewAll { ticket, leases } => {
                let reply = self.renew_all(&leases);
                self.replies.push((ticket, reply));
            }
            Input::Admin { ticket, order } => {
                self.tickets.open(self.now, ticket);
                self.admit_order(ticket, order);
            }
            Input::Reconfigure { ticket, bytes, change } => {
                self.tickets.open(self.now, ticket);
                self.admit_change(ticket, bytes, change);
            }
            Input::Defragment { ticket } => self.defragment(Some(ticket)),
            Input::StateSent { peer, arrived } => self.raft.snapshot_ended(peer, arrived),
            Input::State { from, term, state } => self.on_snapshot_received(from, term, state),
            Input::Forget { ticket } => {
                // The request may still take effect, but no reply is sent.
                self.tickets.close(ticket);
                self.retry.remove_in_flight(ticket);
            }
            Input::FileDamaged => self.on_file_damaged(),
            Input::StoreDamaged => self.on_store_damaged(),
            Input::Spilled(copy) => self.on_spilled(*copy),
            Input::Persisted { mark } => self.raft.persisted(self.now, mark),
            Input::Stored { mark, chunks } => self.on_checkpoint_stored(mark, &chunks),
        }
    }

    /// Checks a client's command in etcd's order and proposes it.
    fn admit_proposal(&mut self, proposal: Proposal) {
        let ticket = proposal.ticket;
        self.tickets.open(self.now, ticket);
        if !is_storable(&proposal.command) || self.is_too_large(&proposal) {
            self.send_reply(ticket, Err(Refusal::TooLarge));
            return;
        }
        if self.raft.quorum_lacks_disk_space() && quota::adds_data(&proposal.command) {
            self.send_reply(ticket, Err(Refusal::NoSpace));
            return;
        }
        if self.lacks_space(quota::cost(&proposal.command))
            && !self.uses_headroom(&proposal.command)
        {
            self.raise_no_space(Some(ticket));
            return;
        }
        if self.raft.commit().0 > self.applied.0.0 + APPLY_LAG_MAX {
            self.send_reply(ticket, Err(Refusal::TooManyRequests));
            return;
        }
        self.disarm_for(&proposal);
        self.propose(proposal);
    }

    /// Whether an entry, or the values that it copies, would not fit into memory.
    fn is_too_large(&self, proposal: &Proposal) -> bool {
        let copied = match &*proposal.command {
            Command::Txn(txn) => self.store.copied_bytes(txn),
            _ => 0,
        };
        proposal.bytes.len() > ENTRY_BYTES_MAX || copied > self.raft.budget().copies()
    }

    /// Passes a proposal to raft, or queues it until a leader is known.
    pub(super) fn propose(&mut self, proposal: Proposal) {
        let ticket = proposal.ticket;
        match self.submit(Payload::Command(proposal.clone())) {
            Ok(term) => self.track_in_flight(ticket, term, Payload::Command(proposal)),
            // etcd waits here until a leader is known or the request times out.
            Err(Refusal::NoLeader) => self.parked.push_back(proposal),
            // The next leader gets the proposal, or this member if the transfer fails.
            Err(_) if self.raft.hands_over() => self.parked.push_back(proposal),
            // A removed leader accepts no proposals. Publishing is retried until it succeeds: an
            // immediate retry would loop forever, so it waits for the next leader.
            Err(_) if self.own.get(&ticket) == Some(&InternalProposal::Publish) => {
                self.parked.push_back(proposal);
            }
            Err(refusal) => self.send_reply(ticket, Err(refusal)),
        }
    }

    /// Proposes the queued proposals again.
    pub(super) fn propose_parked(&mut self) {
        for proposal in core::mem::take(&mut self.parked) {
            if self.tickets.is_open(proposal.ticket) {
                self.propose(proposal);
            }
        }
    }

    /// Proposes a command of the node itself and records its purpose.
    pub(super) fn propose_internal(&mut self, command: Command, why: InternalProposal) -> Ticket {
        let ticket = loop {
            let ticket = Ticket(self.rng.next_u64());
            if !self.tickets.is_open(ticket) {
                break ticket;
            }
        };
        self.tickets.open(self.now, ticket);
        self.own.insert(ticket, why);
        let by = self.internal_identity(&command);
        self.propose(super::internal::proposal(ticket, command, by));
        ticket
    }

    fn admit_order(&mut self, ticket: Ticket, order: Order) {
        match order {
            Order::TimeToLive { lease, keys } => {
                self.wait_for_committed(ticket, LinearizableRequest::TimeToLive { lease, keys });
            }
            Order::Leases => {
                let leases = self.lessor.list();
                self.send_reply(ticket, Ok(Reply::Leases(leases)));
            }
            Order::Export => {
                let state = self.checkpoint();
                self.send_reply(ticket, Ok(Reply::Export(state)));
            }
            Order::MoveLeader { .. } | Order::HandOver => self.admit_transfer(ticket, &order),
            Order::Checkpoint => self.force_checkpoint(ticket),
            Order::Room { bytes } if self.lacks_space(bytes) => self.raise_no_space(Some(ticket)),
            Order::Permit { .. } if self.is_revoking() => self.held_orders.push((ticket, order)),
            Order::Permit { by, what } => {
                let permitted = self.auth.permit_use(by.as_ref(), what, &self.lessor);
                self.send_reply(ticket, permitted.map(|()| Reply::Done).map_err(Refusal::from));
            }
            Order::Room { .. } => self.send_reply(ticket, Ok(Reply::Done)),
        }
    }

    pub(super) fn wait_for_committed(&mut self, ticket: Ticket, request: LinearizableRequest) {
        self.behind.push(BehindRequest { ticket, request, after: None });
    }

    /// Whether a request waits only for the end of this step.
    pub(super) fn has_answerable_requests(&self) -> bool {
        let is_reached = |it: &BehindRequest| it.after.is_some_and(|at| at <= self.applied.0);
        !self.held_orders.is_empty() || self.behind.first().is_some_and(is_reached)
    }

    /// Answers the requests that waited for committed entries to be applied.
    pub(super) fn answer_linearizable_requests(&mut self) {
        if !self.raft.begins_term() {
            let new = self.behind.iter_mut().rev().take_while(|it| it.after.is_none());
            new.for_each(|it| it.after = Some(self.raft.commit()));
        }
        // A large write changes the leases before its last step.
        if self.prepared.is_some() || !self.has_answerable_requests() {
            return;
        }
        for (ticket, order) in core::mem::take(&mut self.held_orders) {
            self.admit_order(ticket, order);
        }
        let reached =
            self.behind.partition_point(|it| it.after.is_some_and(|at| at <= self.applied.0));
        for BehindRequest { ticket, request, .. } in
            self.behind.drain(..reached).collect::<Vec<_>>()
        {
            match request {
                LinearizableRequest::Renew(lease) => self.renew_after_wait(ticket, lease),
                LinearizableRequest::TimeToLive { lease, keys } => {
                    let reply = if self.leads && !self.raft.begins_term() {
                        Ok(Reply::TimeToLive(self.lessor.life(self.now, lease, keys)))
                    } else {
                        Err(Refusal::NotLeader)
                    };
                    self.send_reply(ticket, reply);
                }
            }
        }
    }
}

/// Whether a snapshot can hold what the command stores. Names of users and roles are keys in etcd's
/// database; an etcd that applies a longer one ends, at every start.
fn is_storable(command: &Command) -> bool {
    let Command::Auth(request) = command else { return true };
    match &**request {
        Request::AddUser { user: name, .. } | Request::AddRole { role: name } => {
            name.len() <= NAME_BYTES_MAX || mutant!(AdmitsLongNames)
        }
        _ => true,
    }
}
