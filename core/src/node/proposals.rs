//! Proposing: for clients, again after a change of the leader, and for the node itself.

use super::Node;
use super::requests::InternalProposal;
use crate::basics::{NodeId, Term};
use crate::command::{Command, Payload, Proposal, Refusal};
use crate::report::Note;
use crate::store::Reply;
use crate::store::auth::{Identity, ROOT};
use alloc::borrow::ToOwned;

impl Node {
    pub(super) fn propose(&mut self, proposal: Proposal) {
        if self.awaits_way_to_leader() {
            return self.requests.park(proposal);
        }
        let ticket = proposal.ticket;
        if let Err(refusal) = self.requests.propose(self.now, proposal, &mut self.raft) {
            self.send_reply(ticket, Err(refusal));
        }
    }

    /// After a partition, the leader may be heard before it hears this member. A proposal is forwarded only once, so
    /// it waits for proof of that direction. Only reports bring the proof, and raft works without them, so the wait
    /// ends after an election timeout.
    fn awaits_way_to_leader(&self) -> bool {
        self.raft.is_upstream_unanswered()
            && self.leadership.is_leader_new(self.now, self.config.election)
    }

    /// Whether a proposal has to wait for a leader that can take it.
    pub(super) fn awaits_leader(&self) -> bool {
        self.raft.leader() == NodeId::NONE || self.raft.hands_over() || self.awaits_way_to_leader()
    }

    /// Proposes the queued proposals again, if there is a leader that can take them.
    pub(super) fn propose_parked(&mut self) {
        if self.awaits_leader() {
            return;
        }
        for proposal in self.requests.take_parked() {
            if self.requests.is_open(proposal.ticket) {
                self.propose(proposal);
            }
        }
    }

    /// Retries the proposals in flight from before this term. An entry of the term is applied, so
    /// they can never be committed.
    pub(super) fn retry_before(&mut self, term: Term) {
        for (ticket, payload) in self.requests.take_lost(term, &self.raft) {
            if self.requests.is_internal(ticket) {
                self.send_reply(ticket, Err(Refusal::NotPrimary));
                continue;
            }
            self.outbox.note(Note::ProposalRetried);
            match payload {
                Payload::Command(proposal) => self.propose(proposal),
                Payload::Change { bytes, change } => self.propose_change(ticket, bytes, change),
                Payload::Empty => unreachable!("only raft appends empty entries"),
            }
        }
    }

    /// Proposes a command of the node itself and records its purpose.
    pub(super) fn propose_internal(&mut self, command: Command, why: InternalProposal) {
        let ticket = self.requests.open_internal(self.now, why, &mut self.rng);
        let by = self.internal_identity(&command);
        self.propose(super::internal::proposal(ticket, command, by));
    }

    /// The identity for a command that the node itself proposes. Revoking a lease may delete any
    /// user's keys, so it needs root.
    fn internal_identity(&self, command: &Command) -> Option<Identity> {
        let asked = matches!(command, Command::Revoke { .. }) && self.state.auth().is_enabled();
        asked.then(|| Identity { user: ROOT.to_owned(), revision: self.state.auth().revision() })
    }

    /// Handles the reply to a proposal of the node itself.
    pub(super) fn on_internal_reply(
        &mut self,
        own: InternalProposal,
        reply: &Result<Reply, Refusal>,
    ) {
        match own {
            // A lease that was not revoked expires again after a while, and the version is checked
            // again at the next change.
            InternalProposal::Revoke | InternalProposal::Version => {}
            InternalProposal::LeaseCheckpoint { renewals } => {
                for (ticket, lease) in renewals {
                    match reply {
                        Ok(_) => self.renew(ticket, lease),
                        Err(refusal) => self.send_reply(ticket, Err(*refusal)),
                    }
                }
            }
            InternalProposal::NoSpace { askers } => {
                for asker in askers {
                    self.send_reply(asker, Err(Refusal::NoSpace));
                }
            }
            InternalProposal::AutoCompaction { revision } => {
                if matches!(reply, Ok(_) | Err(Refusal::Compacted)) {
                    self.maintenance.on_auto_compacted(self.now, revision);
                }
            }
            InternalProposal::QuotaCompaction => {
                if !matches!(reply, Ok(_) | Err(Refusal::Compacted)) {
                    self.quota.postpone_compaction(self.now.after(self.config.heartbeat));
                }
            }
            // A leader that cannot propose at all fails at once, and leaves it to the next one.
            InternalProposal::Disarm { .. } if *reply == Err(Refusal::ProposalDropped) => {}
            InternalProposal::Disarm { .. } => self.disarm_orphans(),
            InternalProposal::Publish => match reply {
                Ok(_) => {
                    self.incarnation.on_published();
                    self.outbox.note(Note::Published);
                }
                Err(_) => self.publish_self(),
            },
        }
    }

    /// Proposes this member's name and client URLs.
    pub(super) fn publish_self(&mut self) {
        let command = Command::Publish {
            member: self.config.id,
            name: self.config.name.clone(),
            client_urls: self.config.client_urls.clone(),
        };
        self.propose_internal(command, InternalProposal::Publish);
    }

    /// Repeats that proposal after a snapshot, which may cover it. Otherwise a new member would serve
    /// only after its timeout. It does no harm if both are applied.
    pub(super) fn publish_self_again(&mut self) {
        if let Some(ticket) = self.requests.find_internal(&InternalProposal::Publish) {
            self.send_reply(ticket, Err(Refusal::Timeout));
        }
    }
}
