//! The timers of the primary lessor.

use super::{Lease, Lessor, Renewal};
use crate::code::{Code, Reader, Writer};
use crate::limits::{
    LEASE_CHECKPOINT_BATCH_MAX, LEASE_CHECKPOINT_INTERVAL, LEASE_EXPIRY_INTERVAL,
    LEASE_REVOKE_RATE, REQUEST_TIMEOUT_BASE,
};
use crate::types::{Instant, LeaseId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

const NANOS: i64 = 1_000_000_000;

/// The maximum number of leases that may expire per second after a promotion. It is below the
/// revocation rate, so that other expired leases can be revoked meanwhile.
const SPREAD_RATE: i64 = (LEASE_REVOKE_RATE * 3 / 4) as i64;

/// Whole seconds from `now` to `expiry`, truncated towards zero. Without an expiry, the result is
/// the largest Go duration, as in etcd.
pub(super) fn seconds_left(expiry: Option<Instant>, now: Instant) -> i64 {
    let Some(expiry) = expiry else {
        return i64::MAX / NANOS;
    };
    let seconds = |span: Duration| i64::try_from(span.as_secs()).unwrap_or(i64::MAX);
    seconds(expiry.since(now)) - seconds(now.since(expiry))
}

/// `ttl` seconds as a duration; zero if negative.
fn ttl_duration(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

/// An ordered set of timers, at most one for each lease.
///
/// A postponed timer keeps its position in the order until its old time comes. So a lease that is
/// kept alive often is reordered only once per time to live.
#[derive(Clone, Debug, Default)]
struct TimerQueue {
    order: BTreeSet<(Instant, LeaseId)>,
    times: BTreeMap<LeaseId, Timer>,
}

/// The timer of a lease.
#[derive(Clone, Copy, Debug)]
struct Timer {
    at: Instant,
    /// Its time in the order, which is not later than `at`.
    stands: Instant,
}

crate::code::code!(struct Timer { at, stands });

impl Code for TimerQueue {
    fn encode(&self, out: &mut Writer) {
        self.times.encode(out);
    }

    fn decode(from: &mut Reader) -> Option<TimerQueue> {
        let times = <BTreeMap<LeaseId, Timer>>::decode(from)?;
        Some(TimerQueue {
            order: times.iter().map(|(id, wake)| (wake.stands, *id)).collect(),
            times,
        })
    }
}

impl TimerQueue {
    /// Creates many timers at once, which is much cheaper than adding them one by one.
    fn of(wakes: Vec<(Instant, LeaseId)>) -> TimerQueue {
        let times = wakes.iter().map(|&(at, id)| (id, Timer { at, stands: at })).collect();
        TimerQueue { order: wakes.into_iter().collect(), times }
    }

    fn set(&mut self, id: LeaseId, at: Instant) {
        if let Some(wake) = self.times.get_mut(&id)
            && wake.stands <= at
        {
            wake.at = at;
            return;
        }
        self.remove(id);
        self.times.insert(id, Timer { at, stands: at });
        self.order.insert((at, id));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(wake) = self.times.remove(&id) {
            let was = self.order.remove(&(wake.stands, id));
            assert!(was, "a wake-up stands in both halves of its queue");
        }
    }

    /// Moves postponed timers whose old time has come to their new position.
    fn reorder_postponed(&mut self, now: Instant) {
        while let Some(&(stands, id)) = self.order.first()
            && stands <= now
        {
            let wake = self.times.get_mut(&id).expect("a wake-up stands in both halves");
            if wake.at == stands {
                return;
            }
            wake.stands = wake.at;
            self.order.pop_first();
            self.order.insert((wake.at, id));
        }
    }

    fn contains(&self, id: LeaseId) -> bool {
        self.times.contains_key(&id)
    }

    /// The earliest time at which a timer may be due.
    fn first(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Removes and returns the first timer, if it is due.
    fn pop(&mut self, now: Instant) -> Option<LeaseId> {
        self.reorder_postponed(now);
        let (at, id) = *self.order.first()?;
        if at > now {
            return None;
        }
        self.remove(id);
        Some(id)
    }
}

/// The timers of the leases.
#[derive(Clone, Debug)]
pub(super) struct LeaseTimers {
    /// When each lease expires, or when its revocation is proposed again.
    expiries: TimerQueue,
    /// When the remaining time of each lease is proposed.
    checkpoints: TimerQueue,
    /// The earliest time at which expired leases are reported again.
    next_scan: Instant,
    /// The time after which a revocation is proposed again: etcd's request timeout.
    retry: Duration,
}

crate::code::code!(struct LeaseTimers { expiries, checkpoints, next_scan, retry });

impl LeaseTimers {
    /// Starts the timer of a lease with `ttl` seconds and returns its expiry.
    pub(super) fn start(&mut self, now: Instant, id: LeaseId, ttl: i64) -> Instant {
        let expiry = now.after(ttl_duration(ttl));
        self.expiries.set(id, expiry);
        expiry
    }

    /// Schedules the next checkpoint of a lease, if it does not expire before.
    pub(super) fn plan_checkpoint(&mut self, now: Instant, id: LeaseId, left: i64) {
        if ttl_duration(left) > LEASE_CHECKPOINT_INTERVAL {
            self.checkpoints.set(id, now.after(LEASE_CHECKPOINT_INTERVAL));
        }
    }

    /// Removes the timers of a lease.
    pub(super) fn forget(&mut self, id: LeaseId) {
        self.expiries.remove(id);
        self.checkpoints.remove(id);
    }

    /// When expired leases can be reported next.
    fn next_expiry(&self) -> Option<Instant> {
        self.expiries.first().map(|at| at.max(self.next_scan))
    }

    fn deadline(&self) -> Option<Instant> {
        [self.next_expiry(), self.checkpoints.first()].into_iter().flatten().min()
    }
}

impl Lessor {
    /// Whether this lessor is the primary one.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.clock.is_some()
    }

    /// Makes this lessor the primary one. Every lease gets the remaining time of its last
    /// checkpoint, or else its full time to live, plus `extend` (the election timeout), during
    /// which clients could not renew it.
    ///
    /// If there are many leases, their expiries are spread, so that no more expire per second than
    /// can be revoked.
    pub fn promote(&mut self, now: Instant, extend: Duration) {
        for lease in self.leases.values_mut() {
            let own = if mutant!(PromotionGivesNoTime) { 0 } else { lease.effective_ttl() };
            lease.expiry = Some(now.after(extend).after(ttl_duration(own)));
            lease.is_inherited = true;
        }
        if self.leases.len() >= LEASE_REVOKE_RATE {
            self.spread(now);
        }
        let ends = self
            .leases
            .iter()
            .map(|(id, lease)| (lease.expiry.expect("every lease was just given an end"), *id));
        let long = |lease: &Lease| ttl_duration(lease.effective_ttl()) > LEASE_CHECKPOINT_INTERVAL;
        let planned = self.leases.iter().filter(|(_, lease)| self.checkpoints && long(lease));
        let planned = planned.map(|(id, _)| (now.after(LEASE_CHECKPOINT_INTERVAL), *id));
        self.clock = Some(LeaseTimers {
            expiries: TimerQueue::of(ends.collect()),
            checkpoints: TimerQueue::of(planned.collect()),
            next_scan: now,
            retry: REQUEST_TIMEOUT_BASE + extend * 2,
        });
    }

    /// Spreads the expiries as etcd does: within a window of one second, the first 750 leases keep
    /// their expiry, and each further one is delayed by its share of a second. The window is
    /// extended accordingly.
    fn spread(&mut self, now: Instant) {
        let left = |lease: &Lease| {
            let expiry = lease.expiry.expect("only a primary moves expiries");
            i64::try_from(expiry.since(now).as_nanos()).unwrap_or(i64::MAX)
        };
        let mut order: Vec<_> = self.leases.iter().map(|(id, l)| (left(l), *id)).collect();
        order.sort_unstable();
        let mut base = order.first().map_or(0, |(left, _)| *left);
        let mut window = base.saturating_add(NANOS);
        let mut count = 0;
        for (left, id) in order {
            if left > window {
                (base, window, count) = (left, left.saturating_add(NANOS), 1);
                continue;
            }
            count += 1;
            if count <= SPREAD_RATE {
                continue;
            }
            let delay = (NANOS * count / SPREAD_RATE - (left - base)).max(0);
            window = base.saturating_add(delay);
            let lease = self.leases.get_mut(&id).expect("the order was made from the leases");
            lease.expiry = lease.expiry.map(|at| at.after(Duration::from_nanos(delay as u64)));
        }
    }

    /// The time that each lease has left, if this lessor is the primary one.
    pub(crate) fn remaining(&self, now: Instant) -> impl Iterator<Item = (LeaseId, Duration)> {
        self.leases.iter().filter_map(move |(id, lease)| Some((*id, lease.expiry?.since(now))))
    }

    /// Shortens the leases that were not renewed since the promotion to these times, counted from `start`.
    pub(crate) fn inherit(&mut self, start: Instant, remaining: &[(LeaseId, Duration)]) {
        let Some(clock) = &mut self.clock else { return };
        for (id, left) in remaining {
            let expiry = if mutant!(HandoverEndsLeases) { start } else { start.after(*left) };
            if let Some(lease) = self.leases.get_mut(id)
                && lease.is_inherited
                && Some(expiry) < lease.expiry
            {
                lease.expiry = Some(expiry);
                clock.expiries.set(*id, expiry);
            }
        }
    }

    /// Extends the leases that were alive at `since`. The revocation of the others may be under way.
    pub(crate) fn postpone(&mut self, since: Instant, by: Duration) {
        let Some(clock) = &mut self.clock else { return };
        for (id, lease) in &mut self.leases {
            if let Some(expiry) = lease.expiry.as_mut().filter(|expiry| **expiry > since) {
                *expiry = expiry.after(by);
                clock.expiries.set(*id, *expiry);
            }
        }
    }

    /// Ends the primary role: the leases do not expire until a lessor is promoted.
    pub fn demote(&mut self) {
        self.clock = None;
        for lease in self.leases.values_mut() {
            lease.expiry = None;
            lease.is_checkpoint_pending = false;
        }
    }

    /// Renews a lease.
    pub fn renew(&mut self, now: Instant, id: LeaseId) -> Renewal {
        let Some(clock) = &mut self.clock else {
            if mutant!(FollowerRenews)
                && let Some(lease) = self.leases.get(&id)
            {
                return Renewal::Granted { ttl: lease.ttl };
            }
            return Renewal::NotPrimary;
        };
        let Some(lease) = self.leases.get_mut(&id) else {
            return Renewal::Unknown;
        };
        let expiry = lease.expiry.expect("a primary's leases all have an end");
        if expiry <= now {
            return Renewal::Expired;
        }
        if lease.remaining > 0 || lease.is_checkpoint_pending && !mutant!(CheckpointUndoesRenewal) {
            // No checkpoint may come between the one that clears and the renewal.
            if clock.checkpoints.contains(id) {
                clock.checkpoints.set(id, now.after(LEASE_CHECKPOINT_INTERVAL));
            }
            return Renewal::Clear;
        }
        lease.is_inherited = false;
        // The time that a promotion has added covers what a deposed leader may still promise.
        if now.after(ttl_duration(lease.ttl)) > expiry && !mutant!(RenewsInName) {
            lease.expiry = Some(clock.start(now, id, lease.ttl));
        }
        if self.checkpoints && !clock.checkpoints.contains(id) {
            clock.plan_checkpoint(now, id, lease.ttl);
        }
        Renewal::Granted { ttl: lease.ttl }
    }

    /// The expired leases to revoke: at most `max` and at most half of etcd's revocation rate,
    /// every half second at most. A lease that still exists after etcd's request timeout is
    /// returned again.
    pub fn due(&mut self, now: Instant, max: usize) -> Vec<LeaseId> {
        let mut due = Vec::new();
        let Some(clock) = &mut self.clock else {
            return due;
        };
        clock.expiries.reorder_postponed(now);
        if clock.next_expiry().is_none_or(|at| at > now) {
            return due;
        }
        clock.next_scan = now.after(LEASE_EXPIRY_INTERVAL);
        while due.len() < max.min(LEASE_REVOKE_RATE / 2) {
            let Some(id) = clock.expiries.pop(now) else { break };
            assert!(self.leases.contains_key(&id), "only leases that exist are waited for");
            clock.expiries.set(id, now.after(clock.retry));
            if !mutant!(NeverExpires) {
                due.push(id);
            }
        }
        due
    }

    /// The leases whose remaining seconds must be proposed, at most one batch. If more are due,
    /// [`deadline`](Lessor::deadline) is due, too.
    pub fn checkpoints_due(&mut self, now: Instant) -> Vec<(LeaseId, i64)> {
        let mut due = Vec::new();
        let Some(clock) = &mut self.clock else {
            return due;
        };
        for _ in 0..LEASE_CHECKPOINT_BATCH_MAX {
            let Some(id) = clock.checkpoints.pop(now) else { break };
            let lease = self.leases.get_mut(&id).expect("only leases that exist have timers");
            let left = lease.expiry.expect("a primary's leases all have an end").since(now);
            if left.is_zero() {
                continue; // It is about to be revoked.
            }
            let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
            clock.plan_checkpoint(now, id, seconds);
            if seconds < lease.ttl {
                lease.is_checkpoint_pending = true;
                due.push((id, seconds));
            }
        }
        due
    }

    /// Applies a lease checkpoint. The current timers do not change; the next primary starts with
    /// these values. Leases that no longer exist are ignored.
    pub fn apply_checkpoint(&mut self, checkpoint: &[(LeaseId, i64)]) {
        for (id, remaining) in checkpoint {
            if let Some(lease) = self.leases.get_mut(id) {
                lease.remaining = *remaining;
                lease.is_checkpoint_pending = false;
            }
        }
    }

    /// When to call [`due`](Lessor::due) or [`checkpoints_due`](Lessor::checkpoints_due) next. If
    /// leases were renewed, nothing may be due yet.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.clock.as_ref().and_then(LeaseTimers::deadline)
    }
}
