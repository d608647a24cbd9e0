//! Proposals that peers forward to the leader. It holds them while it cannot append them: their senders would
//! not retry, and to them this is a slow network.
//!
//! - During a leadership transfer raft accepts none, and continues in the same term if the transfer fails.
//! - While the leader holds back the writes of its own clients, it holds back those of the others.

use super::Node;
use crate::entry::Payload;
use crate::limits::{FORWARDED_MAX, HELD_PROPOSALS_MAX, PROPOSED_BYTES, PROPOSED_BYTES_LAGGING};
use crate::raft::{Body, Message};
use crate::types::{NodeId, Term};
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

/// The proposals that wait, oldest first.
#[derive(Debug, Default)]
pub(super) struct HeldProposals {
    /// Those that pass while the leader only lags.
    small: VecDeque<Forwarded>,
    large: VecDeque<Forwarded>,
    bytes: usize,
}

crate::code::code!(struct HeldProposals { small, large, bytes });

#[derive(Debug)]
struct Forwarded {
    from: NodeId,
    /// The term of its message.
    term: Term,
    payload: Payload,
}

crate::code::code!(struct Forwarded { from, term, payload });

impl HeldProposals {
    fn len(&self) -> usize {
        self.small.len() + self.large.len()
    }

    fn queue(&mut self, is_large: bool) -> &mut VecDeque<Forwarded> {
        if is_large { &mut self.large } else { &mut self.small }
    }
}

impl Node {
    pub(super) fn admit_forwarded(&mut self, from: NodeId, term: Term, mut payloads: Vec<Payload>) {
        let (holds_small, holds_large) = (self.holds(false), self.holds(true));
        let must_wait = |payload: &mut Payload| holds_small || holds_large && is_large(payload);
        for payload in payloads.extract_if(.., must_wait) {
            self.hold(Forwarded { from, term, payload });
        }
        if !payloads.is_empty() {
            for payload in &payloads {
                if let Payload::Command(proposal) = payload {
                    self.disarm_for(proposal);
                }
            }
            self.raft.step(self.now, from, Message { term, body: Body::Propose { payloads } });
        }
    }

    /// Whether large or small proposals have to wait.
    fn holds(&self, is_large: bool) -> bool {
        let least = if is_large { PROPOSED_BYTES_LAGGING } else { 0 };
        self.raft.leads() && (self.raft.hands_over() || self.proposal_allowance() <= least)
    }

    /// Queues a proposal. There is room for all that members of ours may have in flight; more come only if
    /// their clients give up, or from etcd, and are lost like any message.
    fn hold(&mut self, proposal: Forwarded) {
        let bytes_max = PROPOSED_BYTES * self.raft.member_count();
        if self.held.bytes > bytes_max || self.held.len() >= HELD_PROPOSALS_MAX * FORWARDED_MAX {
            return;
        }
        self.held.bytes += proposal.payload.bytes().len();
        self.held.queue(is_large(&proposal.payload)).push_back(proposal);
    }

    pub(super) fn can_release_held(&self) -> bool {
        !self.held.small.is_empty() && !self.holds(false)
            || !self.held.large.is_empty() && !self.holds(true)
    }

    /// Passes on the proposals that need not wait any longer. If another member leads by now, raft drops those
    /// that were for the previous term.
    pub(super) fn resume_proposals(&mut self) {
        for is_large in [false, true] {
            while !self.held.queue(is_large).is_empty() && !self.holds(is_large) {
                let first = self.held.queue(is_large).pop_front();
                let Forwarded { from, term, payload } = first.expect("the queue is not empty");
                self.held.bytes -= payload.bytes().len();
                let body = Body::Propose { payloads: vec![payload] };
                self.raft.step(self.now, from, Message { term, body });
            }
        }
        if self.raft.leads() && !self.raft.hands_over() && !self.parked.is_empty() {
            self.propose_parked();
        }
    }
}

fn is_large(payload: &Payload) -> bool {
    payload.bytes().len() > PROPOSED_BYTES_LAGGING
}
