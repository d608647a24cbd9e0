//! The services' requests, from their arrival at the driver to their replies.

use super::BATCH_MAX;
use super::recorder::RecordedNode;
use super::write_gate::{Pipeline, WriteGate};
use crate::{DriverCall, PendingRequests};
use keel_core::{Instant, Refusal, Reply, Ticket};
use keel_host::Time;
use std::time::Duration;
use tokio::sync::mpsc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inbox {
    /// For requests that need no log entry, and so do not wait behind writes.
    Priority,
    Ordinary,
}

pub(in crate::member) struct ServiceRequests {
    ordinary: mpsc::Receiver<DriverCall>,
    priority: mpsc::Receiver<DriverCall>,
    /// The writes that wait for room in the log.
    writes: WriteGate,
    /// The requests that wait for a reply.
    pending: PendingRequests,
}

impl ServiceRequests {
    pub(in crate::member) fn new(
        ordinary: mpsc::Receiver<DriverCall>,
        priority: mpsc::Receiver<DriverCall>,
        election: Duration,
    ) -> ServiceRequests {
        ServiceRequests {
            ordinary,
            priority,
            writes: WriteGate::new(election),
            pending: PendingRequests::new(),
        }
    }

    /// Waits for a call; dropping the future loses none.
    pub(super) async fn next(&mut self) -> Option<(Inbox, DriverCall)> {
        tokio::select! {
            biased;
            Some(call) = self.priority.recv() => Some((Inbox::Priority, call)),
            Some(call) = self.ordinary.recv() => Some((Inbox::Ordinary, call)),
            else => None,
        }
    }

    pub(super) fn has_ordinary_calls(&self) -> bool {
        !self.ordinary.is_empty()
    }

    /// Passes a call to the node, and those queued behind it.
    pub(super) fn feed(
        &mut self,
        now: Instant,
        inbox: Inbox,
        mut first: Option<DriverCall>,
        node: &mut RecordedNode,
    ) {
        for _ in 0..BATCH_MAX {
            let queue = match inbox {
                Inbox::Priority => &mut self.priority,
                Inbox::Ordinary => &mut self.ordinary,
            };
            let Some(call) = first.take().or_else(|| queue.try_recv().ok()) else { return };
            if let Some(admitted) = self.writes.admit(now, call, self.pipeline(node)) {
                node.step(now, self.pending.admit(admitted));
            }
        }
    }

    /// Passes the waiting writes to the node as far as there is room. Returns whether there were any.
    pub(super) fn feed_waiting_writes(
        &mut self,
        time: &impl Time,
        node: &mut RecordedNode,
    ) -> bool {
        let mut admitted_at = None;
        while let Some(write) = self.writes.next(self.pipeline(node)) {
            node.step(*admitted_at.get_or_insert_with(|| time.now()), self.pending.admit(write));
        }
        admitted_at.is_some()
    }

    fn pipeline(&self, node: &RecordedNode) -> Pipeline {
        Pipeline { in_flight: self.pending.written(), allowance: node.proposal_allowance() }
    }

    /// Refuses the writes that have waited too long. Returns when the next one has.
    pub(super) fn expire(&mut self, now: Instant) -> Option<Instant> {
        self.writes.expire(now)
    }

    pub(super) fn reply(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        self.pending.deliver_reply(ticket, reply);
    }
}
