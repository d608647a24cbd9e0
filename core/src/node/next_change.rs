//! The membership change that waits for its predecessor to be applied on the leader.
//!
//! A member applies a change once it has the entry on its own disk. A follower with a faster disk can therefore answer
//! its client before the leader has applied the change. The leader would check that client's next change against the
//! old members, and raft would drop it.

use super::Node;
use crate::entry::Payload;
use crate::raft::Change;
use crate::types::{NodeId, Term, Ticket};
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

crate::code::code!(enum NextChange {
    1 Own { ticket, bytes, change },
    2 Forwarded { from, term, payload },
});

impl Node {
    pub(super) fn must_change_wait(&self) -> bool {
        self.next_change.is_none() && self.raft.leads_with_unapplied_change()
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
        self.next_change.is_some() && !self.raft.leads_with_unapplied_change()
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
