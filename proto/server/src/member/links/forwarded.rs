//! Bounds the forwarded proposals in the queues for a leader. Those of clients that have given up count nowhere
//! else, so a leader that reads nothing would fill the memory of its followers.

use keel_core::limits::{ENTRY_OVERHEAD_BYTES, PROPOSED_BYTES, PROPOSED_BYTES_LAGGING};
use keel_core::raft::{Body, Message};
use std::collections::VecDeque;

/// Well above what clients that still wait may have in flight.
const BYTES_MAX: usize = 3 * PROPOSED_BYTES;

/// Whether a message has a proposal that small writes may pass, as they do when the log lags.
pub(super) fn is_large(message: &Message) -> bool {
    let Body::Propose { payloads } = &message.body else { return false };
    payloads.iter().any(|payload| payload.bytes().len() > PROPOSED_BYTES_LAGGING)
}

/// The bytes of proposals in each queued message, oldest first.
#[derive(Debug, Default)]
pub(super) struct QueuedProposals {
    messages: VecDeque<usize>,
    bytes: usize,
}

impl QueuedProposals {
    /// Counts a message that is about to follow so many others. Returns `false` if there is no room for it.
    pub(super) fn admit(&mut self, message: &Message, queued: usize) -> bool {
        let sent = self.messages.len().saturating_sub(queued);
        self.bytes -= self.messages.drain(..sent).sum::<usize>();
        let Body::Propose { payloads } = &message.body else {
            self.messages.push_back(0);
            return true;
        };
        if self.bytes > BYTES_MAX {
            return false;
        }
        // One huge proposal leaves room for others.
        let bytes = payloads
            .iter()
            .map(|it| it.bytes().len().min(PROPOSED_BYTES) + ENTRY_OVERHEAD_BYTES)
            .sum();
        self.messages.push_back(bytes);
        self.bytes += bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::{Payload, Term};

    #[test]
    fn proposals_are_dropped_until_the_queue_has_room() {
        let message = |body| Message { term: Term(1), body };
        let payload =
            Payload::Change { bytes: vec![0; 1 << 20].into(), change: Default::default() };
        let proposal = message(Body::Propose { payloads: vec![payload] });
        let mut queue = QueuedProposals::default();
        assert!((0..100).all(|_| queue.admit(&proposal, 0)), "the leader reads each at once");
        assert_eq!((0..).find(|queued| !queue.admit(&proposal, *queued)), Some(12));
        assert!(queue.admit(&message(Body::TimeoutNow), 12));
        assert!(!queue.admit(&proposal, 13));
        assert!(queue.admit(&proposal, 12));
    }
}
