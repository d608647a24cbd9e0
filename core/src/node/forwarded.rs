//! Proposals that peers forward to the leader. It holds them while it cannot append them: their senders would
//! not retry, and to them this is a slow network.
//!
//! - During a leadership transfer raft accepts none, and continues in the same term if the transfer fails.
//! - While the leader holds back the writes of its own clients, it holds back those of the others.

use crate::basics::limits::{
    FORWARDED_MAX, HELD_PROPOSALS_MAX, PROPOSED_BYTES, PROPOSED_BYTES_LAGGING,
};
use crate::basics::{Instant, NodeId, Term};
use crate::command::Payload;
use crate::raft::{Body, Message, Raft};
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

code!(struct HeldProposals { small, large, bytes });

#[derive(Debug)]
struct Forwarded {
    from: NodeId,
    /// The term of its message.
    term: Term,
    payload: Payload,
}

code!(struct Forwarded { from, term, payload });

impl HeldProposals {
    /// Takes those of a message's proposals that have to wait.
    pub(super) fn hold_back(
        &mut self,
        from: NodeId,
        term: Term,
        payloads: &mut Vec<Payload>,
        raft: &Raft,
    ) {
        let (holds_small, holds_large) = (holds(raft, false), holds(raft, true));
        let must_wait = |payload: &mut Payload| holds_small || holds_large && is_large(payload);
        for payload in payloads.extract_if(.., must_wait) {
            self.hold(Forwarded { from, term, payload }, raft.member_count());
        }
    }

    /// Queues a proposal. There is room for all that members of ours may have in flight; more come only if
    /// their clients give up, or from etcd, and are lost like any message.
    fn hold(&mut self, proposal: Forwarded, members: usize) {
        let bytes_max = PROPOSED_BYTES * members;
        if self.bytes > bytes_max || self.len() >= HELD_PROPOSALS_MAX * FORWARDED_MAX {
            return;
        }
        self.bytes += proposal.payload.bytes().len();
        self.queue(is_large(&proposal.payload)).push_back(proposal);
    }

    pub(super) fn can_release(&self, raft: &Raft) -> bool {
        !self.small.is_empty() && !holds(raft, false)
            || !self.large.is_empty() && !holds(raft, true)
    }

    /// Passes on the proposals that need not wait any longer. If another member leads by now, raft drops those
    /// that were for the previous term.
    pub(super) fn release(&mut self, now: Instant, raft: &mut Raft) {
        for is_large in [false, true] {
            while !self.queue(is_large).is_empty() && !holds(raft, is_large) {
                let first = self.queue(is_large).pop_front();
                let Forwarded { from, term, payload } = first.expect("the queue is not empty");
                self.bytes -= payload.bytes().len();
                let body = Body::Propose { payloads: vec![payload] };
                raft.step(now, from, Message { term, body });
            }
        }
    }

    fn len(&self) -> usize {
        self.small.len() + self.large.len()
    }

    fn queue(&mut self, is_large: bool) -> &mut VecDeque<Forwarded> {
        if is_large { &mut self.large } else { &mut self.small }
    }
}

/// Whether large or small proposals have to wait.
fn holds(raft: &Raft, is_large: bool) -> bool {
    let least = if is_large { PROPOSED_BYTES_LAGGING } else { 0 };
    raft.leads() && (raft.hands_over() || raft.proposal_allowance() <= least)
}

fn is_large(payload: &Payload) -> bool {
    payload.bytes().len() > PROPOSED_BYTES_LAGGING
}
