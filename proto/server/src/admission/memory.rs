//! One budget for the memory that clients make a member hold: requests, responses, watches and their events.
//!
//! A connection's share is measured against what is still free, as in the buffers of network switches. So
//! no shares are handed out, one connection can use much of an idle member, and many that are greedy
//! together still leave room for one that is not.
//!
//! | a connection | then |
//! |---|---|
//! | holds less than [`BLOCK_BYTES`] | it is never held back, nor counted |
//! | holds half as much as is free, not counting a reserve of a quarter | it gets no more responses and events until it has read some; large requests wait |
//! | holds as much as is free | its new calls are refused |

use super::waiters::Waiters;
use super::{Account, AccountState, Outcome, Resource};
use keel_core::limits::REQUEST_TIMEOUT_BASE;
use keel_core::{Instant, Refusal, Resources};
use keel_wire::messages::refusal;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed, Ordering::SeqCst};
use std::time::Duration;
use tonic::Status;

/// The unit in which the budget counts, so that shards seldom write to what they share.
const BLOCK_BYTES: usize = 64 * 1024;

/// How long a request may keep reserved memory that others wait for, while little or nothing of it arrives.
pub(crate) const IDLE_RESERVATION: Duration = Duration::from_secs(1);

/// The budget has no room, and will not have any soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overloaded;

impl From<Overloaded> for Status {
    fn from(Overloaded: Overloaded) -> Status {
        refusal::status(Refusal::TooManyRequests)
    }
}

#[derive(Debug)]
pub(super) struct MemoryBudget {
    limit: usize,
    used: AtomicUsize,
    waiters: Waiters<Wanted, Charge>,
    /// The time of the last tick.
    now: AtomicU64,
}

#[derive(Debug)]
struct Wanted {
    account: Account,
    bytes: usize,
    /// What the same call has reserved already.
    held: usize,
    since: Instant,
}

/// What one connection holds.
#[derive(Debug, Default)]
pub(super) struct ConnectionMemory {
    held: AtomicUsize,
    /// The part that was reserved for work which ends by itself. The rest may be waiting for that.
    reserved: AtomicUsize,
}

/// Bytes that count for a connection until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    account: Account,
    bytes: usize,
    is_reserved: bool,
}

impl MemoryBudget {
    pub(super) fn new(limit: usize) -> MemoryBudget {
        let (used, waiters, now) = Default::default();
        MemoryBudget { limit, used, waiters, now }
    }

    /// The bytes in use, and the limit.
    pub(super) fn usage(&self) -> (usize, usize) {
        (self.used.load(Relaxed), self.limit)
    }

    pub(super) fn tick(&self, now: Instant) {
        let now = Instant(self.now.fetch_max(now.0, Relaxed).max(now.0));
        if self.waiters.has_any() {
            self.serve_waiters();
            self.waiters.refuse(|wanted| now.since(wanted.since) > REQUEST_TIMEOUT_BASE);
        }
    }

    fn free(&self) -> usize {
        self.limit.saturating_sub(self.used.load(SeqCst))
    }

    /// What is free without the reserve, which is for what arrives unasked.
    fn spare(&self) -> usize {
        self.free().saturating_sub(self.limit / 4)
    }

    fn serve_waiters(&self) {
        self.waiters
            .grant(usize::MAX, |wanted| wanted.account.try_reserve(wanted.bytes, wanted.held));
    }
}

impl Account {
    /// Counts bytes that are there already.
    pub(crate) fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), bytes: 0, is_reserved: false };
        charge.set(bytes);
        charge
    }

    /// Waits until there is room for bytes that are not there yet.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<Charge, Overloaded> {
        self.reserve_beside(bytes, 0).await
    }

    /// Waits until there is room for a view that cannot be [shared](Account::keep). On average it keeps half of a
    /// checkpoint's changes in the heap. All such views together get the share of one connection.
    pub(crate) async fn reserve_view(&self, store_bytes: usize) -> Result<Charge, Overloaded> {
        let limit = self.0.as_ref().map_or(0, |account| account.member.memory.limit);
        let bytes = store_bytes.min(Resources::new(limit, false).checkpoint_bytes() / 2);
        self.for_snapshots().reserve(bytes).await
    }

    async fn reserve_beside(&self, bytes: usize, held: usize) -> Result<Charge, Overloaded> {
        if let Some(charge) = self.try_reserve(bytes, held) {
            return Ok(charge);
        }
        let budget = &self.0.as_ref().expect("without a budget all fits").member.memory;
        let mut granted = None;
        if bytes + held <= budget.limit - budget.limit / 4 {
            self.count_held_back(Resource::Memory, Outcome::Waited);
            let since = Instant(budget.now.load(Relaxed));
            let wanted = Wanted { account: self.clone(), bytes, held, since };
            let entered = |_| budget.serve_waiters();
            granted = budget.waiters.wait((self.flow(), bytes), wanted, entered).await;
        }
        granted.ok_or_else(|| self.refuse())
    }

    fn try_reserve(&self, bytes: usize, held: usize) -> Option<Charge> {
        let fits = |AccountState { member, memory, .. }: &AccountState| {
            let others = memory.reserved.load(Relaxed).saturating_sub(held);
            bytes == 0
                || others + held + bytes <= BLOCK_BYTES
                || 2 * others + bytes <= member.memory.spare()
        };
        self.0.as_deref().is_none_or(fits).then(|| {
            let mut charge = Charge { account: self.clone(), bytes: 0, is_reserved: true };
            charge.set(bytes);
            charge
        })
    }

    /// The bytes that the connection holds.
    pub(crate) fn held(&self) -> usize {
        self.0.as_ref().map_or(0, |account| account.memory.held.load(Relaxed))
    }

    /// Whether the connection holds next to nothing, and so many bytes are free, counting the reserve.
    pub(crate) fn is_light_with_room_for(&self, bytes: usize) -> bool {
        let has_room = self.0.as_ref().is_none_or(|it| it.member.memory.free() >= bytes);
        has_room && self.held() <= BLOCK_BYTES
    }

    /// Whether the connection should be given nothing more to read until it has read some.
    pub(crate) fn is_near_limit(&self) -> bool {
        self.holds_more_than(|budget| budget.spare() / 2)
    }

    /// Whether there is room for bytes that could also be read again later. They never take the second half
    /// of the budget.
    pub(crate) fn has_room_to_keep(&self, bytes: usize) -> bool {
        self.0.as_ref().is_none_or(|account| {
            let (held, budget) =
                (account.memory.held.load(Relaxed) + bytes, &account.member.memory);
            held <= BLOCK_BYTES
                || held <= budget.spare() / 2 && budget.free() >= budget.limit / 2 + bytes
        })
    }

    /// Refuses a connection that holds its whole share.
    pub(crate) fn check_limit(&self) -> Result<(), Overloaded> {
        if self.holds_more_than(MemoryBudget::free) { Err(self.refuse()) } else { Ok(()) }
    }

    /// Refuses a call that does not use its reservation, if others wait for memory.
    pub(crate) fn check_idle(&self) -> Result<(), Overloaded> {
        let is_wanted = self.0.as_ref().is_some_and(|it| it.member.memory.waiters.has_any());
        if is_wanted { Err(self.refuse()) } else { Ok(()) }
    }

    fn holds_more_than(&self, share: impl FnOnce(&MemoryBudget) -> usize) -> bool {
        self.0.as_ref().is_some_and(|account| {
            let held = account.memory.held.load(Relaxed);
            held > BLOCK_BYTES && held > share(&account.member.memory)
        })
    }

    fn refuse(&self) -> Overloaded {
        self.count_held_back(Resource::Memory, Outcome::Refused);
        Overloaded
    }
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn account(&self) -> &Account {
        &self.account
    }

    /// Changes the number of bytes, whether there is room or not.
    pub(crate) fn set(&mut self, bytes: usize) {
        let more = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        let Some(account) = self.account.0.as_ref().filter(|_| more != 0) else { return };
        if self.is_reserved {
            account.memory.reserved.fetch_add(more, Relaxed);
        }
        let before = account.memory.held.fetch_add(more, Relaxed);
        let (before, after) = (before / BLOCK_BYTES, before.wrapping_add(more) / BLOCK_BYTES);
        if before != after {
            let budget = &account.member.memory;
            budget.used.fetch_add(after.wrapping_sub(before).wrapping_mul(BLOCK_BYTES), SeqCst);
            if after < before && budget.waiters.has_any() {
                budget.serve_waiters();
            }
        }
    }

    /// Changes the number of reserved bytes, and waits until there is room for more.
    pub(crate) async fn resize(&mut self, bytes: usize) -> Result<(), Overloaded> {
        assert!(self.is_reserved, "only a reservation waits");
        if bytes <= self.bytes {
            self.set(bytes);
        } else {
            let mut more = self.account.reserve_beside(bytes - self.bytes, self.bytes).await?;
            self.bytes += std::mem::take(&mut more.bytes);
        }
        Ok(())
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Admission;
    use super::*;
    use crate::Metrics;
    use keel_host::fixed::now;
    use std::pin::pin;
    use std::time::Duration;

    const MB: usize = 1 << 20;

    fn budget() -> Admission {
        Admission::new(64 * MB, &Metrics::new())
    }

    #[test]
    fn greedy_connections_stay_within_the_budget_and_leave_room_for_a_modest_one() {
        for greedy in [1, 2, 10, 100] {
            let admission = budget();
            let mut charges: Vec<Charge> =
                (0..greedy).map(|_| admission.open("a:1").charge(0)).collect();
            for nth in 0..10_000 {
                let charge = &mut charges[nth % greedy];
                if charge.account().check_limit().is_ok() {
                    charge.set(charge.bytes() + BLOCK_BYTES);
                }
            }
            let (used, limit) = admission.memory();
            assert!((limit / 2..limit).contains(&used), "{greedy} hold {used}");
            let modest = admission.open("b:1").charge(MB / 4);
            assert_eq!(modest.account().check_limit(), Ok(()), "beside {greedy}");
            drop((charges, modest));
            assert_eq!(admission.memory().0, 0);
        }
    }

    #[test]
    fn the_second_account_of_a_connection_waits_neither_for_the_first_nor_for_that_of_another() {
        let admission = budget();
        let (one, other) = (admission.open("a:1"), admission.open("b:1"));
        let reserve =
            |account: Account| now(account.reserve(13 * MB)).map(|it| it.expect("it fits"));
        let held = [reserve(one.clone()), reserve(one.second())];
        assert!(held.iter().all(Option::is_some));
        assert!(reserve(one.second()).is_none(), "it is the same each time");
        assert!(reserve(other.second()).is_some());
    }

    #[test]
    fn a_reservation_waits_for_room_and_is_refused_if_none_comes() {
        let admission = budget();
        let (one, other) = (admission.open("a:1"), admission.open("b:1"));
        let first = now(one.reserve(40 * MB)).expect("it fits").expect("it fits");
        assert!(matches!(now(other.reserve(49 * MB)), Some(Err(Overloaded))), "it never fits");
        assert!(matches!(now(other.reserve(1000)), Some(Ok(_))), "small ones never wait");
        let (mut second, mut third) = (pin!(other.reserve(30 * MB)), pin!(other.reserve(30 * MB)));
        assert!(now(second.as_mut()).is_none() && now(third.as_mut()).is_none());
        drop(first);
        let second = now(second).expect("there is room").expect("it is granted");
        admission.tick(Instant(0).after(Duration::from_secs(4)));
        assert!(now(third.as_mut()).is_none());
        admission.tick(Instant(0).after(Duration::from_secs(6)));
        assert!(matches!(now(third), Some(Err(Overloaded))));
        assert_eq!(admission.memory().0, second.bytes());
        let held_back = admission.held_back();
        let counts: Vec<_> =
            held_back.iter().map(|it| (&*it.host, it.waited, it.refused)).collect();
        assert_eq!(counts, [("b", 2, 2)]);
    }
}
