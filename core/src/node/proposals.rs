//! Proposals that the node itself makes, and what follows when they are applied.

use super::Node;
use crate::command::{AlarmKind, Command, Refusal, Reply};
use crate::note::Note;
use crate::types::{LeaseId, NodeId, Ticket};
use alloc::vec::Vec;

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
    /// Publish this member's name and client URLs.
    Publish,
    /// Set the cluster version, or end a downgrade.
    Version,
    /// Disarm an alarm whose cause is gone.
    Disarm { member: NodeId, kind: AlarmKind },
}

crate::code::code!(enum InternalProposal {
    1 Revoke,
    2 LeaseCheckpoint { renewals },
    3 NoSpace { askers },
    4 AutoCompaction { revision },
    5 Publish,
    6 Version,
    7 Disarm { member, kind },
});

impl InternalProposal {
    /// Whether the proposal is about the cluster version.
    pub(super) fn is_version(&self) -> bool {
        *self == InternalProposal::Version
    }
}

impl Node {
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
                    self.compactor.succeeded(self.now, revision);
                }
            }
            // A leader that cannot propose at all fails at once, and leaves it to the next one.
            InternalProposal::Disarm { .. } if *reply == Err(Refusal::ProposalDropped) => {}
            InternalProposal::Disarm { .. } => self.disarm_orphans(),
            InternalProposal::Publish => match reply {
                Ok(_) => {
                    self.published = true;
                    self.note(Note::Published);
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
        let pending = self.own.iter().find(|(_, own)| **own == InternalProposal::Publish);
        if let Some((&ticket, _)) = pending {
            self.send_reply(ticket, Err(Refusal::Timeout));
        }
    }
}
