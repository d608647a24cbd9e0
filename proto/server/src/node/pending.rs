//! The requests that wait for a reply of the node, by ticket.

use crate::node::handle::DriverCall;
use keel_core::{Input, Refusal, Reply, Ticket};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The pending requests. The driver owns them.
#[derive(Debug, Default)]
pub struct PendingRequests {
    waiting: BTreeMap<Ticket, PendingRequest>,
    /// The cost of the clients' writes among them.
    written: usize,
    /// Whether the member stops, so that no request gets a reply any more.
    closed: bool,
}

#[derive(Debug)]
struct PendingRequest {
    answer: oneshot::Sender<Result<Reply, Refusal>>,
    cost: usize,
}

impl PendingRequests {
    /// No request is pending.
    #[must_use]
    pub fn new() -> PendingRequests {
        PendingRequests::default()
    }

    /// Registers the ticket of a call and returns the input for the node.
    pub fn admit(&mut self, call: DriverCall) -> Input {
        self.admit_at_cost(call, 0)
    }

    fn admit_at_cost(&mut self, call: DriverCall, cost: usize) -> Input {
        match call {
            DriverCall::Write(write) => {
                let cost = write.cost();
                self.admit_at_cost(write.into_request(), cost)
            }
            // The caller's channel is dropped, which tells it that the member stops.
            DriverCall::Request { .. } if self.closed => Input::Tick,
            DriverCall::FailPending => {
                self.closed = true;
                self.waiting.clear();
                self.written = 0;
                Input::Tick
            }
            DriverCall::Request { ticket, input, answer } => {
                self.written += cost;
                let before = self.waiting.insert(ticket, PendingRequest { answer, cost });
                assert!(before.is_none(), "ticket {ticket:?} asks twice");
                input
            }
            DriverCall::Renewals { ticket, queue, answer } => {
                let input = Input::RenewAll { ticket, leases: queue.close() };
                self.admit(DriverCall::Request { ticket, input, answer })
            }
            DriverCall::CallerGone(ticket) => {
                self.remove(ticket);
                Input::Forget { ticket }
            }
        }
    }

    /// Sends a reply to its caller. Proposals of other members have none here.
    pub fn deliver_reply(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        if let Some(PendingRequest { answer, .. }) = self.remove(ticket) {
            // The caller may have gone since.
            let _ = answer.send(reply);
        }
    }

    fn remove(&mut self, ticket: Ticket) -> Option<PendingRequest> {
        self.waiting.remove(&ticket).inspect(|request| self.written -= request.cost)
    }

    /// The cost of the clients' writes that are pending.
    pub(crate) fn written(&self) -> usize {
        self.written
    }

    /// The number of pending requests.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}
