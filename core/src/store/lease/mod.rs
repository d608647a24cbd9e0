//! Leases.
//!
//! Every member has the same set of leases, because grants, revocations and checkpoints are
//! replicated. Only the leader's lessor, the primary one, has timers; on the other members leases
//! do not expire. The lessor never deletes a lease by itself: it reports expired leases, the node
//! proposes to revoke them, and the committed entry removes them on all members.

mod lists;
mod promotion;
mod queue;
mod restore;
mod timers;

use crate::basics::limits::LEASE_TTL_MAX;
use crate::basics::{Instant, LeaseId, PagedMap};
use crate::command::{Event, Refusal};
use crate::store::mvcc::{KeySet, LeasedKeys, record};
use alloc::vec::Vec;
use bytes::Bytes;
pub(crate) use lists::copy_records;
use timers::{Countdown, LeaseTimers, ttl_duration};

/// A stored lease: etcd's `leasepb.Lease`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The lease's id.
    pub lease: LeaseId,
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The remaining seconds as of the last lease checkpoint; zero if there was none.
    pub remaining: i64,
}

code!(struct LeaseRecord { lease, ttl, remaining });

/// The result of a lease renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease was renewed.
    Granted {
        /// The granted time to live, in seconds.
        ttl: i64,
    },
    /// The lease has a checkpoint, from which the next primary would start. Nothing is renewed yet:
    /// propose a checkpoint with zero seconds for this lease, and renew it again when that is
    /// applied.
    Clear,
    /// The lease does not exist on this member.
    Unknown,
    /// This lessor is not the primary one.
    NotPrimary,
    /// The lease has expired and will be revoked. The reply waits until it is revoked (and then
    /// unknown), or until this lessor is demoted.
    Expired,
}

#[derive(Clone, Copy, Debug)]
struct Lease {
    /// The granted time to live, in seconds.
    ttl: i64,
    /// The remaining seconds as of the last checkpoint; zero if there was none.
    remaining: i64,
    countdown: Countdown,
}

code!(struct Lease { ttl, remaining, countdown });

impl Lease {
    /// The time to live in seconds when a new primary starts its timers.
    fn effective_ttl(&self) -> i64 {
        if self.remaining > 0 { self.remaining } else { self.ttl }
    }
}

/// All leases and the keys attached to them. The primary lessor also has their timers.
#[derive(Clone, Debug)]
pub struct Lessor {
    /// The minimum time to live, in seconds.
    min_ttl: i64,
    /// Whether the primary proposes lease checkpoints.
    checkpoints: bool,
    leases: PagedMap<LeaseId, Lease>,
    attached: LeasedKeys,
    /// How often this lessor has become the primary one.
    promotions: u32,
    /// The timers; `None` if this lessor is not the primary one.
    timers: Option<LeaseTimers>,
    /// The leases that work on the timers has visited, by which the simulator checks that steps are short.
    pub(crate) visits: u64,
}

code!(struct Lessor {
    min_ttl,
    checkpoints,
    leases,
    attached,
    promotions,
    timers,
} with nothing in visits);

impl Lessor {
    /// An empty lessor. `min_ttl` is the minimum time to live in seconds, which depends on the
    /// election timeout; `checkpoints` is etcd's `LeaseCheckpoint` feature gate.
    #[must_use]
    pub fn new(min_ttl: i64, checkpoints: bool) -> Lessor {
        let (leases, attached) = Default::default();
        Lessor { min_ttl, checkpoints, leases, attached, promotions: 0, timers: None, visits: 0 }
    }

    /// Creates a lease and returns the granted time to live in seconds.
    ///
    /// # Errors
    ///
    /// In etcd's order: `LeaseNotFound` for the id zero, `LeaseTtlTooLarge`, `LeaseExists`.
    pub fn grant(&mut self, now: Instant, id: LeaseId, ttl: i64) -> Result<i64, Refusal> {
        if id == LeaseId::NONE {
            return Err(Refusal::LeaseNotFound);
        }
        if ttl > LEASE_TTL_MAX {
            return Err(Refusal::LeaseTtlTooLarge);
        }
        if self.knows(id) {
            return Err(Refusal::LeaseExists);
        }
        let ttl = ttl.max(self.min_ttl);
        let mut lease = Lease { ttl, remaining: 0, countdown: Countdown::default() };
        if let Some(timers) = &mut self.timers {
            let now = timers.lease_time(now);
            timers.start(id, &mut lease, now.after(ttl_duration(ttl)));
            if self.checkpoints {
                timers.plan_checkpoint(now, id, ttl);
            }
        }
        self.leases.insert(id, lease);
        Ok(ttl)
    }

    /// Removes a lease. Returns its keys in ascending order, which the caller must delete in one
    /// transaction.
    ///
    /// # Errors
    ///
    /// `LeaseNotFound` if the lease does not exist.
    pub fn revoke(&mut self, id: LeaseId) -> Result<Vec<Bytes>, Refusal> {
        self.leases.remove(&id).ok_or(Refusal::LeaseNotFound)?;
        if let Some(timers) = &mut self.timers {
            timers.forget(id);
        }
        let keys = self.keys(id).cloned().collect();
        self.attached.take(id);
        Ok(keys)
    }

    /// Whether the lease exists.
    #[must_use]
    pub fn knows(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some()
    }

    /// The number of leases.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are no leases.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The ids of all leases, ascending.
    pub fn ids(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.iter().map(|(id, _)| *id)
    }

    /// The keys attached to a lease, ascending.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.attached.of(id)
    }

    /// The first of a lease's keys from this one on.
    pub(crate) fn first_key_from(&self, id: LeaseId, from: &Bytes) -> Option<&Bytes> {
        self.attached.first_from(id, from)
    }

    /// Attaches a key to a lease after a put. Does nothing for [`LeaseId::NONE`].
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) {
        if id == LeaseId::NONE {
            return;
        }
        assert!(self.knows(id), "a put with an unknown lease is refused before it is stored");
        self.attached.attach(id, key);
    }

    /// Detaches a key from a lease after it was overwritten or deleted. The lease may not exist any
    /// more, since a revocation removes it before its keys.
    pub fn detach(&mut self, id: LeaseId, key: &[u8]) {
        self.attached.detach(id, key);
    }

    /// Attaches and detaches the key of a change.
    pub(crate) fn follow(&mut self, event: &Event) {
        let before = event.lease_before;
        let after = if event.tombstone { LeaseId::NONE } else { record::lease(&event.record) };
        if before == after {
            return;
        }
        if before != LeaseId::NONE && !mutant!(DetachForgotten) {
            self.detach(before, &event.key);
        }
        if !mutant!(AttachForgotten) {
            self.attach(after, &event.key);
        }
    }

    /// The number of keys attached to a lease.
    pub(crate) fn count_keys(&self, id: LeaseId) -> u64 {
        self.attached.count(id) as u64
    }

    /// Detaches all keys of a lease that is about to be revoked, and returns them.
    pub(crate) fn take_keys(&mut self, id: LeaseId) -> KeySet {
        self.attached.take(id)
    }

    /// The keys that the leases have now, for later steps.
    pub(crate) fn share_keys(&self) -> LeasedKeys {
        self.attached.clone()
    }

    pub(crate) fn into_keys(self) -> LeasedKeys {
        self.attached
    }
}
