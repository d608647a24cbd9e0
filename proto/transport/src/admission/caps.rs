//! Caps on lasting state: watches, open calls and connections. Waiting would not free it, so the newcomer is refused.
//!
//! Watches reach their cap first and connections last, so a member that is full of watches still takes calls.

use super::memory::{BLOCK_BYTES, Pool};
use super::{Account, AccountState, Charge, Outcome, Resource};
use tonic::Status;

/// The memory of a connection without calls, and of each further layer.
const CONNECTION_BYTES: usize = 16 * 1024;
const LAYER_BYTES: usize = 8 * 1024;

/// What one connection may take of the allowance: the first window of a request, and some small calls.
const ALLOWANCE_BYTES: usize = 192 * 1024;

/// The unread requests for which no stream is ever ended.
const BACKLOG_BYTES: usize = 16 * 1024;

/// Something does not fit the memory limit, and waiting would not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "etcdserver: {what} for the memory limit of {limit_mib} MiB; ask for less, or raise the limit"
)]
pub struct Overloaded {
    what: &'static str,
    limit_mib: usize,
}

impl From<Overloaded> for Status {
    fn from(overloaded: Overloaded) -> Status {
        Status::resource_exhausted(overloaded.to_string())
    }
}

impl Account {
    /// Admits a watch, or a caller that waits for a lock.
    pub fn admit_watch(&self, bytes: usize) -> Result<Charge, Overloaded> {
        self.admit(Pool::Watches, bytes).ok_or_else(|| self.refuse("too many watches"))
    }

    /// Admits a call that may stay open for ever.
    pub(crate) fn admit_stream(&self, bytes: usize) -> Result<Charge, Overloaded> {
        self.admit(Pool::Calls, bytes).ok_or_else(|| self.refuse("too many streams"))
    }

    /// Admits a short call, or a stream of renewals. These have an allowance beyond the cap.
    pub fn admit_call(&self, bytes: usize) -> Result<Charge, Overloaded> {
        let admitted =
            self.admit(Pool::Calls, bytes).or_else(|| self.admit(Pool::Allowance, bytes));
        admitted.ok_or_else(|| self.refuse("too many requests"))
    }

    /// Counts the connection itself. Beyond the cap it is [refused](Account::check_admitted), but may stay for a
    /// health check, or to learn why. `None` if there is no room even for that.
    pub fn admit_connection(&self) -> Option<Charge> {
        self.admit(Pool::Connections, CONNECTION_BYTES).or_else(|| {
            self.0.as_ref()?.refusal.get_or_init(|| self.refuse("too many connections"));
            self.admit(Pool::Allowance, CONNECTION_BYTES)
        })
    }

    /// Counts the buffers of a further layer of the connection, TLS or HTTP/1.
    pub fn charge_layer(&self) -> Charge {
        self.charge_to(Pool::Connections, LAYER_BYTES)
    }

    /// Fails if the connection came beyond the cap.
    pub fn check_admitted(&self) -> Result<(), Overloaded> {
        self.0.as_ref().and_then(|account| account.refusal.get().copied()).map_or(Ok(()), Err)
    }

    /// Fails if one response needs more than the whole budget.
    pub fn check_size(&self, bytes: usize) -> Result<(), Overloaded> {
        match self.budget() {
            Some(budget) if bytes > budget => Err(self.refuse("the response is too large")),
            _ => Ok(()),
        }
    }

    /// Fails if one decoded request would take half of the limit, which no overdraft can cover. Only its
    /// operations can: each takes a hundred times its shortest encoding.
    pub fn check_execution(&self, bytes: usize) -> Result<(), Overloaded> {
        match self.budget() {
            Some(budget) if bytes > 2 * budget => Err(self.refuse("too many operations")),
            _ => Ok(()),
        }
    }

    fn admit(&self, pool: Pool, bytes: usize) -> Option<Charge> {
        self.is_within_cap(pool, bytes, 0).then(|| self.charge_to(pool, bytes))
    }

    /// Whether more bytes fit. The caps and `margin` are in eighths of the budget.
    fn is_within_cap(&self, pool: Pool, bytes: usize, margin: usize) -> bool {
        let Some(AccountState { member, memory, .. }) = self.0.as_deref() else { return true };
        let cap = |eighths| member.memory.bytes() / 8 * (eighths + margin);
        let used = &member.memory.used;
        let [own, all, lasting] =
            [memory.held.of(pool), used.of(pool), used.lasting()].map(|held| held + bytes);
        match pool {
            Pool::Watches => lasting <= cap(18),
            Pool::Calls => lasting <= cap(19) && all <= cap(12) && own <= cap(8),
            Pool::Connections => lasting <= cap(20),
            Pool::Allowance => own < BLOCK_BYTES || all <= cap(1) && own <= ALLOWANCE_BYTES,
            Pool::Transit => unreachable!("bytes in transit wait, and are not refused"),
        }
    }

    fn refuse(&self, what: &'static str) -> Overloaded {
        self.count_held_back(Resource::Memory, Outcome::Refused);
        // The budget is a quarter of the limit.
        Overloaded { what, limit_mib: (4 * self.budget().unwrap_or(0)) >> 20 }
    }
}

impl Charge {
    /// Changes the bytes of a call that has not begun, and is still a newcomer.
    pub(crate) fn readmit_call(&mut self, bytes: usize) -> Result<(), Overloaded> {
        let more = bytes.saturating_sub(self.bytes());
        if more == 0 || self.account().is_within_cap(self.pool, more, 0) {
            self.set(bytes);
        } else {
            self.set(0);
            *self = self.account().admit_call(bytes)?;
        }
        Ok(())
    }

    /// Changes the bytes of an established stream. Newcomers cannot make this fail: only requests that pile up
    /// in streams, well beyond the cap.
    pub fn resize_stream(&mut self, bytes: usize) -> Result<(), Overloaded> {
        let more = bytes.saturating_sub(self.bytes());
        if more > 0 && bytes > BACKLOG_BYTES && !self.account().is_within_cap(self.pool, more, 2) {
            return Err(self.account().refuse("too many unread requests"));
        }
        self.set(bytes);
        Ok(())
    }
}
