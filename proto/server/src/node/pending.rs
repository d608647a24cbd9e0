//! The requests that wait for a reply of the node, by ticket.

use crate::node::handle::DriverCall;
use keel_core::{Input, Refusal, Reply, Ticket};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The pending requests. The driver owns them.
#[derive(Debug, Default)]
pub struct PendingRequests {
    waiting: BTreeMap<Ticket, oneshot::Sender<Result<Reply, Refusal>>>,
    /// Whether the member stops, so that no request gets a reply any more.
    closed: bool,
}

impl PendingRequests {
    /// No request is pending.
    #[must_use]
    pub fn new() -> PendingRequests {
        PendingRequests::default()
    }

    /// Registers the ticket of a call and returns the input for the node.
    pub fn admit(&mut self, call: DriverCall) -> Input {
        match call {
            // The caller's channel is dropped, which tells it that the member stops.
            DriverCall::Request { .. } if self.closed => Input::Tick,
            DriverCall::FailPending => {
                self.closed = true;
                self.waiting.clear();
                Input::Tick
            }
            DriverCall::Request { ticket, input, answer } => {
                let before = self.waiting.insert(ticket, answer);
                assert!(before.is_none(), "ticket {ticket:?} asks twice");
                input
            }
            DriverCall::Renewals { ticket, queue, answer } => {
                let input = Input::RenewAll { ticket, leases: queue.close() };
                self.admit(DriverCall::Request { ticket, input, answer })
            }
            DriverCall::CallerGone(ticket) => {
                self.waiting.remove(&ticket);
                Input::Forget { ticket }
            }
        }
    }

    /// Sends a reply to its caller. Proposals of other members have none here.
    pub fn deliver_reply(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        if let Some(answer) = self.waiting.remove(&ticket) {
            // The caller may have gone since.
            let _ = answer.send(reply);
        }
    }

    /// The number of pending requests.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}
