//! The timers of the primary lessor.
//!
//! They run on *lease time*, which stands still while the process is suspended: nobody can renew a lease then.

use super::promotion::Promotion;
use super::queue::{Front, TimerQueue};
use super::{Lease, Lessor, Renewal};
use crate::basics::limits::{
    LEASE_CHECKPOINT_BATCH_MAX, LEASE_CHECKPOINT_INTERVAL, LEASE_EXPIRY_INTERVAL,
    LEASE_REVOKE_RATE, LEASE_STEP_MAX, REQUEST_TIMEOUT_BASE,
};
use crate::basics::{Instant, LeaseId};
use alloc::vec::Vec;
use core::time::Duration;

/// The seconds of the largest Go duration, which etcd reports for a lease without an expiry.
const FOREVER_SECONDS: i64 = i64::MAX / 1_000_000_000;

/// `ttl` seconds as a duration; zero if negative.
pub(super) fn ttl_duration(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or(0))
}

/// What a primary knows of a lease beyond the replicated state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Countdown {
    /// The number of the promotion that the other fields belong to. So a demotion need not visit the leases.
    promotion: u32,
    /// In lease time.
    pub(super) expiry: Instant,
    /// Whether the expiry is from the promotion, with no renewal since.
    pub(super) is_inherited: bool,
    /// Whether the primary has proposed a checkpoint that may still be applied.
    is_checkpoint_pending: bool,
}

code!(struct Countdown { promotion, expiry, is_inherited, is_checkpoint_pending });

impl Countdown {
    /// The expiry, if the primary of this promotion has started the lease's timer.
    pub(super) fn expiry_in(&self, promotion: u32) -> Option<Instant> {
        (self.promotion == promotion).then_some(self.expiry)
    }
}

/// The timers of the leases.
#[derive(Clone, Debug)]
pub(super) struct LeaseTimers {
    pub(super) promotion: Promotion,
    /// When each lease expires, or when its revocation is proposed again.
    expiries: TimerQueue,
    /// When the remaining time of each lease is proposed.
    checkpoints: TimerQueue,
    /// The earliest time at which the next scan for expired leases begins.
    next_scan: Instant,
    /// How many more leases the scan in progress may report; zero between scans.
    scan_left: usize,
    /// The time after which a revocation is proposed again: etcd's request timeout.
    retry: Duration,
    /// How far lease time is behind the node's.
    suspended: Duration,
}

code!(struct LeaseTimers {
    promotion,
    expiries,
    checkpoints,
    next_scan,
    scan_left,
    retry,
    suspended,
});

impl LeaseTimers {
    pub(super) fn new(now: Instant, election: Duration, promotion: Promotion) -> LeaseTimers {
        LeaseTimers {
            promotion,
            expiries: TimerQueue::default(),
            checkpoints: TimerQueue::default(),
            next_scan: now,
            scan_left: 0,
            retry: REQUEST_TIMEOUT_BASE + election * 2,
            suspended: Duration::ZERO,
        }
    }

    pub(super) fn lease_time(&self, now: Instant) -> Instant {
        Instant(now.0.saturating_sub(Instant(0).after(self.suspended).0))
    }

    pub(super) fn runs_for(&self, lease: &Lease) -> bool {
        lease.countdown.expiry_in(self.promotion.number).is_some()
    }

    /// Starts the timer of a lease that has none.
    pub(super) fn start(&mut self, id: LeaseId, lease: &mut Lease, expiry: Instant) {
        let countdown = &mut lease.countdown;
        countdown.is_checkpoint_pending &= countdown.promotion >= self.promotion.primary_since;
        (countdown.promotion, countdown.is_inherited) = (self.promotion.number, false);
        self.set_expiry(id, lease, expiry);
    }

    pub(super) fn set_expiry(&mut self, id: LeaseId, lease: &mut Lease, expiry: Instant) {
        lease.countdown.expiry = expiry;
        self.expiries.set(id, expiry);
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

    fn deadline(&self) -> Option<Instant> {
        let earliest = if self.scan_left > 0 { Instant(0) } else { self.next_scan };
        let next_expiry = self.expiries.first().map(|at| at.max(earliest));
        let next = [next_expiry, self.checkpoints.first()].into_iter().flatten().min();
        next.map(|at| at.after(self.suspended))
    }
}

impl Lessor {
    /// Whether this lessor is the primary one.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.timers.is_some()
    }

    /// Ends the primary role: the leases do not expire until a lessor is promoted.
    pub fn demote(&mut self) {
        self.timers = None;
    }

    /// Whole seconds until a lease expires, truncated towards zero.
    pub(super) fn seconds_left(&self, now: Instant, id: LeaseId, lease: &Lease) -> i64 {
        let Some(timers) = &self.timers else { return FOREVER_SECONDS };
        let (now, promotion) = (timers.lease_time(now), &timers.promotion);
        let expiry = lease.countdown.expiry_in(promotion.number);
        // Without a timer, the lease can still be renewed.
        let expiry = expiry.unwrap_or_else(|| promotion.expiry_of(lease).max(now));
        // A promotion in progress may still shorten it, and a client must not count on more.
        let is_renewed = timers.runs_for(lease) && !lease.countdown.is_inherited;
        let handed = promotion.handed_expiry(id).filter(|_| !is_renewed);
        let expiry = handed.map_or(expiry, |handed| handed.min(expiry));
        let seconds = |span: Duration| i64::try_from(span.as_secs()).unwrap_or(i64::MAX);
        seconds(expiry.since(now)) - seconds(now.since(expiry))
    }

    /// The time that each lease has left, as far as its timer runs, among the first `max` leases.
    pub(crate) fn remaining(&self, now: Instant, max: usize) -> Vec<(LeaseId, Duration)> {
        let Some(timers) = &self.timers else { return Vec::new() };
        let (now, promotion) = (timers.lease_time(now), timers.promotion.number);
        let left = |(id, lease): &(LeaseId, Lease)| {
            Some((*id, lease.countdown.expiry_in(promotion)?.since(now)))
        };
        self.leases.iter().take(max).filter_map(left).collect()
    }

    /// Takes a time in which the process did not run out of lease time.
    pub(crate) fn postpone(&mut self, by: Duration) {
        if let Some(timers) = &mut self.timers {
            timers.suspended += by;
        }
    }

    /// Renews a lease.
    pub fn renew(&mut self, now: Instant, id: LeaseId) -> Renewal {
        let Some(timers) = &mut self.timers else {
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
        let now = timers.lease_time(now);
        let renewed = now.after(ttl_duration(lease.ttl));
        if !timers.runs_for(lease) {
            timers.start(id, lease, timers.promotion.expiry_of(lease).max(renewed));
        }
        let Countdown { expiry, is_checkpoint_pending, .. } = lease.countdown;
        if expiry <= now {
            return Renewal::Expired;
        }
        if lease.remaining > 0 || is_checkpoint_pending && !mutant!(CheckpointUndoesRenewal) {
            // No checkpoint may come between the one that clears and the renewal.
            if timers.checkpoints.contains(id) {
                timers.checkpoints.set(id, now.after(LEASE_CHECKPOINT_INTERVAL));
            }
            return Renewal::Clear;
        }
        lease.countdown.is_inherited = false;
        // The time that a promotion has added covers what a deposed leader may still promise.
        if renewed > expiry && !mutant!(RenewsInName) {
            timers.set_expiry(id, lease, renewed);
        }
        if self.checkpoints && !timers.checkpoints.contains(id) {
            timers.plan_checkpoint(now, id, lease.ttl);
        }
        Renewal::Granted { ttl: lease.ttl }
    }

    /// The expired leases to revoke: at most `max` and at most half of etcd's revocation rate,
    /// every half second at most. A lease that still exists after etcd's request timeout is
    /// returned again. If the search for them takes several calls, [`deadline`](Lessor::deadline) is due.
    pub fn due(&mut self, now: Instant, max: usize) -> Vec<LeaseId> {
        let (mut due, mut moves_left) = (Vec::new(), LEASE_STEP_MAX);
        let Some(timers) = &mut self.timers else { return due };
        let now = timers.lease_time(now);
        let mut front = timers.expiries.front(now, &mut moves_left);
        if timers.scan_left == 0 && timers.next_scan <= now && matches!(front, Front::Due(_)) {
            timers.next_scan = now.after(LEASE_EXPIRY_INTERVAL);
            timers.scan_left = max.min(LEASE_REVOKE_RATE / 2);
        }
        while let (Front::Due(id), 1..) = (&front, timers.scan_left) {
            assert!(self.leases.get(id).is_some(), "only leases that exist are waited for");
            timers.scan_left -= 1;
            timers.expiries.remove(*id);
            timers.expiries.set(*id, now.after(timers.retry));
            if !mutant!(NeverExpires) {
                due.push(*id);
            }
            front = timers.expiries.front(now, &mut moves_left);
        }
        if matches!(front, Front::Later) {
            timers.scan_left = 0;
        }
        self.visits += (due.len() + LEASE_STEP_MAX - moves_left) as u64;
        due
    }

    /// The leases whose remaining seconds must be proposed, at most one batch. If more are due,
    /// [`deadline`](Lessor::deadline) is due, too.
    pub fn checkpoints_due(&mut self, now: Instant) -> Vec<(LeaseId, i64)> {
        let (mut due, mut moves_left) = (Vec::new(), LEASE_STEP_MAX);
        let Some(timers) = &mut self.timers else { return due };
        let now = timers.lease_time(now);
        for _ in 0..LEASE_CHECKPOINT_BATCH_MAX {
            let Front::Due(id) = timers.checkpoints.front(now, &mut moves_left) else { break };
            timers.checkpoints.remove(id);
            self.visits += 1;
            let lease = self.leases.get_mut(&id).expect("only leases that exist have timers");
            let left = lease.countdown.expiry.since(now);
            if left.is_zero() {
                continue; // It is about to be revoked.
            }
            let seconds = left.as_secs() + u64::from(left.subsec_nanos() > 0);
            let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
            timers.plan_checkpoint(now, id, seconds);
            if seconds < lease.ttl {
                lease.countdown.is_checkpoint_pending = true;
                due.push((id, seconds));
            }
        }
        self.visits += (LEASE_STEP_MAX - moves_left) as u64;
        due
    }

    /// Applies a lease checkpoint. The current timers do not change; the next primary starts with
    /// these values. Leases that no longer exist are ignored.
    pub fn apply_checkpoint(&mut self, checkpoint: &[(LeaseId, i64)]) {
        for (id, remaining) in checkpoint {
            if let Some(lease) = self.leases.get_mut(id) {
                lease.remaining = *remaining;
                lease.countdown.is_checkpoint_pending = false;
            }
        }
    }

    /// When to call [`due`](Lessor::due) or [`checkpoints_due`](Lessor::checkpoints_due) next. If
    /// leases were renewed, nothing may be due yet.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.timers.as_ref().and_then(LeaseTimers::deadline)
    }
}
