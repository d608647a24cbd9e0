//! A write on its way to the driver, which may hold it back.

use super::DriverCall;
use crate::admission::Account;
use keel_core::{Input, Proposal, Refusal, Reply};
use tokio::sync::oneshot;

/// What any write costs besides its bytes, in bytes that take as long.
const WRITE_COST: usize = 1024;

/// A client's put, deletion or transaction.
#[derive(Debug)]
pub struct ClientWrite {
    pub(crate) proposal: Proposal,
    pub(crate) account: Account,
    pub(crate) answer: oneshot::Sender<Result<Reply, Refusal>>,
}

impl ClientWrite {
    /// What it takes of the allowance while it is in flight.
    pub(crate) fn cost(&self) -> usize {
        WRITE_COST + self.proposal.bytes.len()
    }

    pub(crate) fn into_request(self) -> DriverCall {
        let ClientWrite { proposal, answer, .. } = self;
        DriverCall::Request { ticket: proposal.ticket, input: Input::Propose { proposal }, answer }
    }
}
