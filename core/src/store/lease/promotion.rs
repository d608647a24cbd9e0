//! How a new primary starts the timers of its leases, a step at a time.
//!
//! It sorts the leases by their time to live, starts their timers in that order, and then applies the times that its
//! predecessor has handed over. A lease cannot expire before it has a timer, and a renewal starts its timer at once.

use super::timers::{LeaseTimers, ttl_duration};
use super::{Lease, Lessor};
use crate::basics::limits::{LEASE_REVOKE_RATE, LEASE_STEP_MAX};
use crate::basics::{Instant, LeaseId, PagedMap};
use alloc::vec::Vec;
use core::time::Duration;

const NANOS: i64 = 1_000_000_000;

/// The maximum number of leases that may expire per second after a promotion. It is below the
/// revocation rate, so that other expired leases can be revoked meanwhile.
const SPREAD_RATE: i64 = (LEASE_REVOKE_RATE * 3 / 4) as i64;

/// A promotion, and the work that is left of it.
#[derive(Clone, Debug)]
pub(super) struct Promotion {
    /// How many promotions this lessor has had. A countdown of an earlier one means nothing.
    pub(super) number: u32,
    /// The number of the first promotion since the last demotion. The checkpoints proposed since may still be applied.
    pub(super) primary_since: u32,
    at: Instant,
    /// The time that each lease gets on top of its own.
    extend: Duration,
    /// The first lease that is not sorted yet.
    unsorted: Option<LeaseId>,
    /// The sorted leases that wait for a timer, with their times to live.
    sorted: PagedMap<(i64, LeaseId), ()>,
    /// `None` if all leases can be revoked within a second.
    spread: Option<Spread>,
    /// The expiries that the predecessor knew: counted from when, and how long, by id.
    handed: (Instant, Vec<(LeaseId, Duration)>),
}

code!(struct Promotion { number, primary_since, at, extend, unsorted, sorted, spread, handed });

impl Promotion {
    /// The expiry of a lease that has not been renewed, spread or handed over.
    pub(super) fn expiry_of(&self, lease: &Lease) -> Instant {
        let own = if mutant!(PromotionGivesNoTime) { 0 } else { lease.effective_ttl() };
        self.at.after(self.extend).after(ttl_duration(own))
    }

    /// The expiry that the predecessor knew, until it has been applied.
    pub(super) fn handed_expiry(&self, id: LeaseId) -> Option<Instant> {
        let (start, handed) = &self.handed;
        Some(start.after(handed[handed.binary_search_by_key(&id, |(id, _)| *id).ok()?].1))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.unsorted.is_none() && self.sorted.len() == 0 && self.handed.1.is_empty()
    }
}

/// Spreads the expiries as etcd does: within a window of one second, the first 750 leases keep their expiry, and each
/// further one is delayed by its share of a second. The window is extended accordingly.
#[derive(Clone, Debug)]
struct Spread {
    /// The start and the end of the window, in nanoseconds after the promotion, and its leases so far.
    start: i64,
    end: i64,
    count: i64,
}

code!(struct Spread { start, end, count });

impl Spread {
    const BEFORE_FIRST: Spread = Spread { start: 0, end: -1, count: 0 };

    /// The delay of the next lease, which has this much time left.
    fn delay(&mut self, left: Duration) -> Duration {
        let left = i64::try_from(left.as_nanos()).unwrap_or(i64::MAX);
        if left > self.end {
            *self = Spread { start: left, end: left.saturating_add(NANOS), count: 0 };
        }
        self.count += 1;
        if self.count <= SPREAD_RATE {
            return Duration::ZERO;
        }
        let delay = (NANOS * self.count / SPREAD_RATE - (left - self.start)).max(0);
        self.end = self.start.saturating_add(delay);
        Duration::from_nanos(delay.cast_unsigned())
    }
}

impl Lessor {
    /// Makes this lessor the primary one. Every lease gets the remaining time of its last
    /// checkpoint, or else its full time to live, plus `extend` (the election timeout), during
    /// which clients could not renew it.
    ///
    /// If there are many leases, their expiries are spread, so that no more expire per second than
    /// can be revoked.
    pub fn promote(&mut self, now: Instant, extend: Duration) {
        self.begin_promotion(now, extend);
        while self.is_promoting() {
            self.continue_promotion();
        }
    }

    /// Like [`promote`](Lessor::promote), but it does only the first step.
    pub(crate) fn begin_promotion(&mut self, now: Instant, extend: Duration) {
        self.promotions += 1;
        let promotion = Promotion {
            number: self.promotions,
            primary_since: self
                .timers
                .as_ref()
                .map_or(self.promotions, |it| it.promotion.primary_since),
            at: now,
            extend,
            unsorted: Some(LeaseId(i64::MIN)),
            sorted: PagedMap::default(),
            spread: (self.len() >= LEASE_REVOKE_RATE).then_some(Spread::BEFORE_FIRST),
            handed: (now, Vec::new()),
        };
        self.timers = Some(LeaseTimers::new(now, extend, promotion));
        self.continue_promotion();
    }

    /// Shortens the leases that were not renewed since the promotion to these times, counted from `start`.
    pub(crate) fn inherit(&mut self, start: Instant, remaining: Vec<(LeaseId, Duration)>) {
        let Some(timers) = &mut self.timers else { return };
        timers.promotion.handed = (timers.lease_time(start), remaining);
        self.continue_promotion();
    }

    /// Whether [`continue_promotion`](Lessor::continue_promotion) has work to do.
    pub(crate) fn is_promoting(&self) -> bool {
        self.timers.as_ref().is_some_and(|timers| !timers.promotion.is_finished())
    }

    /// Does a step of the promotion.
    pub(crate) fn continue_promotion(&mut self) {
        for _ in 0..LEASE_STEP_MAX {
            let next = self.sort_next().or_else(|| self.start_next());
            if next.or_else(|| self.shorten_next()).is_none() {
                return;
            }
            self.visits += 1;
        }
    }

    fn sort_next(&mut self) -> Option<()> {
        let promotion = &mut self.timers.as_mut()?.promotion;
        let (id, lease) = self.leases.iter_from(&promotion.unsorted.take()?).next()?;
        promotion.sorted.insert((lease.effective_ttl(), *id), ());
        promotion.unsorted = id.0.checked_add(1).map(LeaseId);
        Some(())
    }

    fn start_next(&mut self) -> Option<()> {
        let timers = self.timers.as_mut()?;
        let ((_, id), ()) = timers.promotion.sorted.pop_first()?;
        // It may have been revoked or renewed since it was sorted.
        if let Some(lease) = self.leases.get_mut(&id).filter(|lease| !timers.runs_for(lease)) {
            let Promotion { at, .. } = timers.promotion;
            let expiry = timers.promotion.expiry_of(lease);
            let delay = timers.promotion.spread.as_mut().map(|it| it.delay(expiry.since(at)));
            timers.start(id, lease, expiry.after(delay.unwrap_or_default()));
            lease.countdown.is_inherited = true;
            if self.checkpoints {
                timers.plan_checkpoint(at, id, lease.effective_ttl());
            }
        }
        Some(())
    }

    fn shorten_next(&mut self) -> Option<()> {
        let timers = self.timers.as_mut()?;
        let (start, handed) = &mut timers.promotion.handed;
        let (id, left) = handed.pop()?;
        if handed.is_empty() {
            handed.shrink_to_fit();
        }
        let expiry = if mutant!(HandoverEndsLeases) { *start } else { start.after(left) };
        if let Some(lease) = self.leases.get_mut(&id)
            && lease.countdown.is_inherited
            && expiry < lease.countdown.expiry
        {
            timers.set_expiry(id, lease, expiry);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_never_said_to_outlive_what_was_handed_over() {
        let (mut lessor, now) = (Lessor::new(1, false), Instant(0));
        let ids = (1..=3000).map(LeaseId);
        for id in ids.clone() {
            lessor.grant(now, id, 60).expect("it is new");
        }
        lessor.begin_promotion(now, Duration::from_secs(1));
        lessor.inherit(now, ids.map(|id| (id, Duration::from_secs(2))).collect());
        lessor.renew(now, LeaseId(2));
        assert!(lessor.is_promoting());
        for _ in 0..30 {
            let left = [1, 2, 3000].map(|id| lessor.life(now, LeaseId(id), false));
            assert_eq!(left.map(|life| life.map(|it| it.remaining)), [Some(2), Some(61), Some(2)]);
            lessor.continue_promotion();
        }
        assert!(!lessor.is_promoting());
    }
}
