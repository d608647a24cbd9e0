//! The cap on leases. They are replicated state and outlive their connection, so they are not charged to it. But
//! once such state fills the process, a connection that has left very many behind gets no more.

use super::supervisor::{REVIEWS_PER_SECOND, Shortage};
use super::{Account, AccountState, Overloaded, lock};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// A connection may always have one lease for so many bytes of the budget.
const BUDGET_BYTES_PER_LEASE: usize = 2048;

/// The numbers of a connection's leases, by the review at which they expire unless they are renewed.
pub(super) type LeaseExpiries = BTreeMap<u64, usize>;

impl Account {
    /// Fails if the connection may have no further lease.
    pub fn admit_lease(&self) -> Result<(), Overloaded> {
        let Some(account) = &self.0 else { return Ok(()) };
        let member = &account.member;
        let has_many = account.count_leases() >= member.eighths(8) / BUDGET_BYTES_PER_LEASE;
        if has_many && member.cap.is_filled_by_store() {
            return Err(self.refuse_at_cap(Shortage::Leases, "too many leases"));
        }
        Ok(())
    }

    /// Counts a lease for so many seconds.
    pub fn on_lease_granted(&self, ttl: i64) {
        let Some(account) = &self.0 else { return };
        let life = u64::from(u32::try_from(ttl).unwrap_or(u32::MAX)) * REVIEWS_PER_SECOND;
        // Rounded up by less than half, so that any number of leases takes few entries.
        let step = life.next_power_of_two().div_ceil(4);
        let expiry = (account.member.reviews.load(Relaxed) + life).next_multiple_of(step);
        *lock(&account.leases).entry(expiry).or_default() += 1;
    }

    /// Stops counting a lease: in the client's favour, the one that would last longest.
    pub fn on_lease_revoked(&self) {
        let Some(account) = &self.0 else { return };
        let mut leases = lock(&account.leases);
        if let Some((expiry, count @ 2..)) = leases.pop_last() {
            leases.insert(expiry, count - 1);
        }
    }
}

impl AccountState {
    /// Forgets the leases that have expired, and counts the others.
    pub(super) fn count_leases(&self) -> usize {
        let (mut leases, now) = (lock(&self.leases), self.member.reviews.load(Relaxed));
        leases.retain(|expiry, _| *expiry > now);
        leases.values().sum()
    }
}
