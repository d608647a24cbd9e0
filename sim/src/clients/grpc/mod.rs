//! A scenario's clients over gRPC, for simulated servers and real ones. They run on tokio's time, in
//! a `LocalSet`, and reach everything else through a [`Testbed`].

mod call;
mod channel;
mod connection;
mod load;
mod schedule;
mod session;
pub(crate) mod watch;

pub(crate) use call::{bounded, disarm, origin, refusal, send_call};
pub(crate) use connection::Connection;
pub(crate) use load::{LoadClient, Workload};
pub(crate) use schedule::call_on_schedule;
pub(crate) use session::run_session;

use crate::judge::availability::Monitor;
use crate::language::Knobs;
use crate::run::history::{History, Outcome};
use keel_core::Instant;
use std::cell::RefCell;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// With it, a client leaves a dead connection within a second.
pub(crate) const HASTY_KEEPALIVE: Duration = Duration::from_millis(500);

/// The cluster under test, and the records of its run.
pub(crate) trait Testbed: Clone + 'static {
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;

    /// The interval and the timeout of HTTP/2 pings during calls. Like Go's client, ours sends none by default.
    fn keepalive(&self) -> Option<Duration> {
        let hasty = self.knobs().is_miniature().then_some(HASTY_KEEPALIVE);
        Some(self.knobs().keepalive).filter(|interval| !interval.is_zero()).or(hasty)
    }

    /// Connects to the client port of a member, counted from zero.
    async fn dial(&self, member: usize) -> io::Result<Self::Stream>;

    /// The members to which clients send requests: at least one, in ascending order.
    fn endpoints(&self) -> Vec<usize>;

    /// Those that the client or session with this number knows.
    fn endpoints_of(&self, client: usize) -> Vec<usize> {
        let all = self.endpoints();
        match (self.knobs().one_endpoint, self.is_quiescent()) {
            (0, _) => all,
            (_, false) => {
                vec![client % usize::try_from(self.knobs().members).expect("clusters are small")]
            }
            // Nobody owes service at a member that is gone for good.
            (_, true) => vec![all[client % all.len()]],
        }
    }

    fn endpoint_after(&self, client: usize, member: usize) -> usize {
        let endpoints = self.endpoints_of(client);
        endpoints.iter().copied().find(|next| *next > member).unwrap_or(endpoints[0])
    }

    /// Whether a balancer behind [`Testbed::dial`] chooses the member.
    fn is_balanced(&self) -> bool {
        false
    }

    /// The time since the scenario's `0s`.
    fn now(&self) -> Instant;

    /// Whether the faults have ended, and the cluster is to recover.
    fn is_quiescent(&self) -> bool;

    fn knobs(&self) -> &Knobs;

    fn monitor(&self) -> &RefCell<Monitor>;

    fn history(&self) -> &RefCell<History>;

    fn workload(&self) -> &Workload;

    /// An operation of the history is sent to a member.
    fn on_send(&self, _operation: usize, _member: usize) {}

    /// Records the outcome of an operation.
    fn on_outcome(&self, operation: usize, outcome: Outcome) {
        self.history().borrow_mut().end(operation, self.now(), outcome);
    }
}
