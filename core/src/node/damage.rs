//! A member whose store has a damaged chunk.
//!
//! It applies no more entries, since their results may depend on the damaged bytes, and it refuses requests.
//! Its log is intact, so it still votes, and takes entries while its memory lasts. It raises no alarm: CORRUPT
//! would stop the writes of all members. A repair ends this, and so does a snapshot from the leader.

use super::Node;
use crate::basics::{Index, NodeId, Ticket};
use crate::command::Refusal;
use crate::node::Input;
use crate::store::mvcc::DamagedChunk;

#[doc(hidden)]
impl Node {
    /// Whether a copy or a hash of the store has met damage. The driver then passes [`Input::StoreDamaged`].
    #[must_use]
    pub fn damage(&self) -> Option<DamagedChunk> {
        self.state.store().damage()
    }

    /// Whether this member is damaged and may stop to be repaired, because a quorum serves without it.
    #[must_use]
    pub fn is_ready_for_repair(&self) -> bool {
        let serves = |id| {
            id != self.config.id
                && self.links.connected(self.now, id)
                && self.raft.is_peer_serving(id)
        };
        self.raft.is_damaged()
            && ![NodeId::NONE, self.config.id].contains(&self.raft.leader())
            && self.raft.config().is_majority(serves)
    }

    pub(super) fn on_file_damaged(&mut self) {
        if !self.raft.is_damaged() && self.state.index() > Index(0) {
            self.checkpoint_now(false);
        }
    }

    pub(super) fn on_store_damaged(&mut self) {
        self.raft.set_damaged(true);
        self.state.abandon_work();
        for ticket in self.maintenance.abandon(&mut self.outbox) {
            self.send_reply(ticket, Err(Refusal::Corrupt));
        }
    }

    /// The ticket of a request that is refused because the store is damaged.
    pub(super) fn refused_for_damage(&self, input: &Input) -> Option<Ticket> {
        match input {
            _ if !self.raft.is_damaged() => None,
            Input::Propose { proposal } => Some(proposal.ticket),
            Input::Read { ticket }
            | Input::Admin { ticket, .. }
            | Input::Reconfigure { ticket, .. }
            | Input::Defragment { ticket } => Some(*ticket),
            _ => None,
        }
    }
}
