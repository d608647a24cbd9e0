//! The membership change that waits until a leader can take it.
//!
//! Raft drops a change without a word while the leader has not applied an entry that may be a change too. Operators meet
//! that in two ways. A follower with a faster disk can answer one change before the leader has applied it. And to a new
//! leader any entry of an earlier term may be a change, just when an operator removes the member that has failed.
//!
//! Like a write, a member's own change also waits while there is no leader.

use super::Node;
use crate::basics::{NodeId, Term, Ticket};
use crate::command::Payload;
use crate::raft::Change;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

/// Only one change waits, since raft takes only one at a time.
#[derive(Debug)]
pub(super) enum NextChange {
    Own { ticket: Ticket, bytes: Bytes, change: Arc<Change> },
    Forwarded { from: NodeId, term: Term, payload: Payload },
}

code!(enum NextChange {
    1 Own { ticket, bytes, change },
    2 Forwarded { from, term, payload },
});

impl Node {
    pub(super) fn must_change_wait(&self) -> bool {
        self.raft.has_pending_change() && self.can_hold_change()
    }

    /// A change whose client has given up makes room for the next one.
    pub(super) fn can_hold_change(&self) -> bool {
        match &self.next_change {
            None => true,
            Some(NextChange::Own { ticket, .. }) => !self.requests.is_open(*ticket),
            Some(NextChange::Forwarded { .. }) => false,
        }
    }

    /// Takes a change out of a forwarded message, if it has to wait.
    pub(super) fn hold_forwarded_change(
        &mut self,
        from: NodeId,
        term: Term,
        payloads: &mut Vec<Payload>,
    ) {
        let change = payloads.iter().position(|it| matches!(it, Payload::Change { .. }));
        if let Some(at) = change.filter(|_| self.must_change_wait()) {
            let payload = payloads.remove(at);
            self.next_change = Some(NextChange::Forwarded { from, term, payload });
        }
    }

    pub(super) fn can_release_change(&self) -> bool {
        match self.next_change {
            None => false,
            Some(NextChange::Own { .. }) if self.awaits_leader() => false,
            Some(_) => !self.raft.has_pending_change(),
        }
    }

    pub(super) fn release_change(&mut self) {
        let can_release = self.can_release_change();
        match self.next_change.take_if(|_| can_release) {
            Some(NextChange::Own { ticket, bytes, change }) if self.requests.is_open(ticket) => {
                self.propose_change(ticket, bytes, change);
            }
            Some(NextChange::Forwarded { from, term, payload }) => {
                self.admit_forwarded(from, term, vec![payload]);
            }
            Some(NextChange::Own { .. }) | None => {}
        }
    }
}
