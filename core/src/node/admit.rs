//! Processing of inputs: requests are accepted with a ticket, or refused with an error.

use super::Node;
use super::lease_waiters::LinearizableRequest;
use super::long_work::LongRequest;
use super::reads::{Purpose, ReadWaiter};
use crate::basics::limits::{APPLY_LAG_MAX, ENTRY_BYTES_MAX, NAME_BYTES_MAX, SMALL_REQUEST_KEYS};
use crate::basics::{LeaseId, NodeId, Term, Ticket};
use crate::command::{self, Command, Payload, Proposal, Refusal};
use crate::node::{Input, Order};
use crate::raft::{Body, ChangeStep, Message};
use crate::store::Reply;
use crate::store::auth::{Request, Use};
use alloc::vec::Vec;

impl Node {
    pub(super) fn process_input(&mut self, input: Input) {
        if let Some(ticket) = self.refused_for_damage(&input) {
            return self.outbox.reply(ticket, Err(Refusal::Corrupt));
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
            Input::LinkUp { peer, version } => {
                self.links.up(self.now, peer, version);
                self.update_cluster_version();
            }
            Input::PeerChecksTerm { peer, checks } => self.requests.peer_checks_term(peer, checks),
            Input::PeerTakesExtensions { peer, takes } => {
                self.raft.peer_takes_extensions(peer, takes)
            }
            Input::DiskFreed => self.raft.set_disk_full(false),
            Input::DiskFull => self.raft.set_disk_full(true),
            Input::ReclaimDisk { defragments: true } => self.thin_chunks(),
            Input::ReclaimDisk { defragments: false } => self.checkpoint_early(),
            Input::LinkDown { peer } => {
                self.links.down(peer);
                self.raft.link_down(peer);
            }
            Input::CompactionPace { versions, pause } => self.maintenance.set_pace(versions, pause),
            Input::MemoryBudget { bytes } => {
                self.raft.set_budget(bytes);
                // The changes may exceed it. Then no entry is applied, which would start one.
                self.checkpoint_if_due();
            }
            Input::Gone { peer } => self.raft.peer_gone(self.now, peer),
            Input::Lost { peer } => self.raft.link_down(peer),
            Input::Propose { proposal } => self.admit_proposal(proposal),
            Input::Read { ticket } => {
                self.requests.open(self.now, ticket);
                self.reads.add_waiter(ReadWaiter { ticket, purpose: Purpose::Point });
            }
            Input::Renew { ticket, lease } => {
                if let Some(reply) = self.renew_at_once(lease) {
                    self.outbox.reply(ticket, Ok(reply));
                    return;
                }
                self.requests.open(self.now, ticket);
                self.admit_renewal(ticket, lease);
            }
            Input::RenewAll { ticket, leases } => {
                let reply = self.renew_all(&leases);
                self.outbox.reply(ticket, reply);
            }
            Input::Admin { ticket, order } => {
                self.requests.open(self.now, ticket);
                self.admit_order(ticket, order);
            }
            Input::Reconfigure { ticket, bytes, change } => {
                self.requests.open(self.now, ticket);
                self.admit_change(ticket, bytes, change);
            }
            Input::Defragment { ticket } => self.defragment(Some(ticket)),
            Input::StateSent { peer, arrived } => self.raft.snapshot_ended(peer, arrived),
            Input::State { from, term, state } => self.on_snapshot_received(from, term, state),
            Input::Forget { ticket } => self.requests.forget(ticket),
            Input::FileDamaged => self.on_file_damaged(),
            Input::StoreDamaged => self.on_store_damaged(),
            Input::Spilled(copy) => self.raft.spilled(copy.entries),
            Input::Persisted { mark } => self.raft.persisted(self.now, mark),
            Input::Stored { mark, chunks } => self.adopt_chunks(mark, chunks),
        }
    }

    /// Checks a client's command in etcd's order and proposes it.
    fn admit_proposal(&mut self, proposal: Proposal) {
        let ticket = proposal.ticket;
        self.requests.open(self.now, ticket);
        if !is_storable(&proposal.command) || self.is_too_large(&proposal) {
            self.send_reply(ticket, Err(Refusal::TooLarge));
            return;
        }
        if self.quorum_lacks_disk_space() && command::adds_data(&proposal.command) {
            self.send_reply(ticket, Err(Refusal::NoSpace));
            return;
        }
        if self.lacks_space(command::cost(&proposal.command))
            && !self.quota.uses_headroom(&proposal.command, &self.raft, &self.state)
        {
            self.raise_no_space(Some(ticket));
            return;
        }
        if self.raft.commit().0 > self.state.index().0 + APPLY_LAG_MAX {
            self.send_reply(ticket, Err(Refusal::TooManyRequests));
            return;
        }
        self.disarm_for(&proposal);
        self.propose(proposal);
    }

    /// Whether an entry, or the values that it copies, would not fit into memory.
    fn is_too_large(&self, proposal: &Proposal) -> bool {
        let copied = match &*proposal.command {
            Command::Txn(txn) => self.state.store().copied_bytes(txn),
            _ => 0,
        };
        proposal.bytes.len() > ENTRY_BYTES_MAX || copied > self.raft.budget().copies()
    }

    /// A member that has lost its files asks for the removal of its old id, and only such a removal has no ticket. It
    /// must not take the place of a machine that still runs under that id.
    fn removes_connected_member(&self, payload: &Payload) -> bool {
        let Payload::Change { change, .. } = payload else { return false };
        let is_connected = |id| id == self.config.id || self.links.is_up(id);
        change.ticket == Ticket::default()
            && change
                .steps
                .iter()
                .any(|step| matches!(step, ChangeStep::Remove(id) if is_connected(*id)))
    }

    pub(super) fn admit_forwarded(&mut self, from: NodeId, term: Term, mut payloads: Vec<Payload>) {
        payloads.retain(|payload| !self.removes_connected_member(payload));
        payloads.iter_mut().for_each(|payload| self.limit_rejoining_learner(payload));
        self.hold_forwarded_change(from, term, &mut payloads);
        self.held.hold_back(from, term, &mut payloads, &self.raft);
        if payloads.is_empty() {
            return;
        }
        for payload in &payloads {
            if let Payload::Command(proposal) = payload {
                self.disarm_for(proposal);
            }
        }
        self.raft.step(self.now, from, Message { term, body: Body::Propose { payloads } });
    }

    fn admit_order(&mut self, ticket: Ticket, order: Order) {
        match order {
            Order::TimeToLive { lease, keys } => {
                self.lease_waiters
                    .wait_for_committed(ticket, LinearizableRequest::TimeToLive { lease, keys });
            }
            Order::Leases => self.answer_in_steps(ticket, LongRequest::Leases),
            Order::Export => self.answer_in_steps(ticket, LongRequest::Export),
            Order::MoveLeader { .. } | Order::HandOver => self.admit_transfer(ticket, &order),
            Order::Checkpoint => {
                self.checkpoints.force(ticket, self.state.index());
                self.checkpoint_if_due();
            }
            Order::Room { bytes } if self.lacks_space(bytes) => self.raise_no_space(Some(ticket)),
            Order::Permit { by, what: Use::List } => {
                self.answer_in_steps(ticket, LongRequest::PermitList(by))
            }
            Order::Permit { .. }
                if self.state.is_revoking() || self.state.is_restoring_leases() =>
            {
                self.lease_waiters.hold_order(ticket, order)
            }
            Order::Permit { by, what } => {
                let permitted =
                    self.state.auth().permit_use(by.as_ref(), what, self.state.lessor());
                self.send_reply(ticket, permitted.map(|()| Reply::Done).map_err(Refusal::from));
            }
            Order::Room { .. } => self.send_reply(ticket, Ok(Reply::Done)),
        }
    }

    /// Answers the requests that waited for committed entries to be applied.
    pub(super) fn answer_linearizable_requests(&mut self) {
        if !self.raft.begins_term() {
            self.lease_waiters.on_commit_known(self.raft.commit());
        }
        // A large write changes the leases before its last step.
        if self.state.is_preparing() || !self.lease_waiters.has_answerable(self.state.index()) {
            return;
        }
        for (ticket, order) in self.lease_waiters.take_orders() {
            self.admit_order(ticket, order);
        }
        for (ticket, request) in self.lease_waiters.take_reached(self.state.index()) {
            match request {
                LinearizableRequest::Renew(lease) => self.renew_after_wait(ticket, lease),
                LinearizableRequest::TimeToLive { lease, keys } => {
                    self.tell_life(ticket, lease, keys)
                }
            }
        }
    }

    fn tell_life(&mut self, ticket: Ticket, lease: LeaseId, keys: bool) {
        let lessor = self.state.lessor();
        if !self.knows_lease_times() {
            self.send_reply(ticket, Err(Refusal::NotLeader));
        } else if keys && lessor.count_keys(lease) > SMALL_REQUEST_KEYS {
            self.answer_in_steps(ticket, LongRequest::KeysOf(lease));
        } else {
            self.send_reply(ticket, Ok(Reply::TimeToLive(lessor.life(self.now, lease, keys))));
        }
    }

    pub(super) fn knows_lease_times(&self) -> bool {
        self.leadership.leads() && !self.raft.begins_term()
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
