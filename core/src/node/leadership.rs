//! What a change of the leader means for leases and pending requests.

use super::Node;
use super::proposals::InternalProposal;
use crate::command::Refusal;
use crate::types::{NodeId, Ticket};
use alloc::vec::Vec;

impl Node {
    /// Reacts to a change of the leader.
    pub(super) fn update_leadership(&mut self) {
        let (leader, leads) = (self.raft.leader(), self.raft.leads());
        if self.leads && !leads {
            self.hand_over_leases();
            if !mutant!(OldLeaderExpires) {
                self.lessor.demote();
            }
            for (_, tickets) in core::mem::take(&mut self.renewals) {
                for ticket in tickets {
                    self.send_reply(ticket, Err(Refusal::NotPrimary));
                }
            }
            self.fail_parked_internal_proposals();
        }
        self.leads = leads;
        if leader == self.leader {
            return;
        }
        self.leader = leader;
        self.raft.update_health();
        if leader == NodeId::NONE {
            return;
        }
        self.led_since = self.now;
        self.answer_transfers();
        for asker in self.reads.leader_changed() {
            self.send_reply(asker.ticket, Err(Refusal::LeaderChanged));
        }
        self.retry_read_round();
        self.propose_parked();
        if mutant!(RetriesTooEarly) {
            self.retry_before(self.raft.term());
        }
        if !self.published && !self.own.values().any(|own| *own == InternalProposal::Publish) {
            self.publish_self();
        }
    }

    /// Asks for the read index again, since the last request may never be answered.
    pub(super) fn retry_read_round(&mut self) {
        if let Some(context) = self.reads.retry_round(self.now, self.rng.next_u64()) {
            self.raft.read_index(self.now, context);
        }
    }

    /// Ends the queued proposals of the node itself after it has lost the leadership: the next
    /// leader may renew the leases that they revoke.
    fn fail_parked_internal_proposals(&mut self) {
        let parked = self.parked.iter().map(|parked| parked.ticket);
        let internal: Vec<Ticket> = parked.filter(|it| self.own.contains_key(it)).collect();
        for ticket in internal {
            self.send_reply(ticket, Err(Refusal::NotPrimary));
        }
    }
}
