//! Leases.
//!
//! Every member has the same set of leases, because grants, revocations and checkpoints are
//! replicated. Only the leader's lessor, the primary one, has timers; on the other members leases
//! do not expire. The lessor never deletes a lease by itself: it reports expired leases, the node
//! proposes to revoke them, and the committed entry removes them on all members.

mod timers;

use crate::command::{Event, LeaseLife, Refusal};
use crate::limits::LEASE_TTL_MAX;
use crate::mvcc::{LeasedKeys, record};
use crate::storage::state::LeaseRecord;
use crate::types::{Instant, LeaseId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use timers::LeaseTimers;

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

#[derive(Clone, Debug)]
struct Lease {
    /// The granted time to live, in seconds.
    ttl: i64,
    /// The remaining seconds as of the last checkpoint; zero if there was none.
    remaining: i64,
    /// Whether this primary has proposed a checkpoint that may still be applied.
    is_checkpoint_pending: bool,
    /// When the lease expires; `None` if this lessor is not the primary one.
    expiry: Option<Instant>,
    /// Whether the expiry is from the promotion, with no renewal since.
    is_inherited: bool,
    /// The attached keys. They are copies, because a slice would keep a whole record in memory.
    keys: BTreeSet<Bytes>,
}

crate::code::code!(struct Lease { ttl, remaining, is_checkpoint_pending, expiry, is_inherited, keys });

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
    leases: BTreeMap<LeaseId, Lease>,
    /// The timers; `None` if this lessor is not the primary one.
    clock: Option<LeaseTimers>,
}

crate::code::code!(struct Lessor { min_ttl, checkpoints, leases, clock });

impl Lessor {
    /// An empty lessor. `min_ttl` is the minimum time to live in seconds, which depends on the
    /// election timeout; `checkpoints` is etcd's `LeaseCheckpoint` feature gate.
    #[must_use]
    pub fn new(min_ttl: i64, checkpoints: bool) -> Lessor {
        Lessor { min_ttl, checkpoints, leases: BTreeMap::new(), clock: None }
    }

    /// Replaces everything by these leases and attached keys. The lessor is not the primary one
    /// afterwards.
    ///
    /// As in etcd, a key whose lease is not in the list is attached to no lease: the lease was
    /// revoked, and the key's record still names it.
    pub fn restore(
        &mut self,
        leases: &[LeaseRecord],
        attached: impl Iterator<Item = (LeaseId, Bytes)>,
    ) {
        self.restore_with(leases, attached.collect());
    }

    /// The same without a second copy of the keys.
    pub(crate) fn restore_with(&mut self, leases: &[LeaseRecord], mut attached: LeasedKeys) {
        self.clock = None;
        self.leases.clear();
        for record in leases {
            let mut lease = self.restore_lease(record);
            if !mutant!(RestoreForgetsKeys) {
                lease.keys = attached.take(record.lease);
            }
            self.leases.insert(record.lease, lease);
        }
    }

    /// A restored lease, with at least the minimum time to live of this cluster.
    fn restore_lease(&self, record: &LeaseRecord) -> Lease {
        Lease {
            ttl: record.ttl.max(self.min_ttl),
            remaining: record.remaining,
            is_checkpoint_pending: false,
            expiry: None,
            is_inherited: false,
            keys: BTreeSet::new(),
        }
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
        if self.leases.contains_key(&id) {
            return Err(Refusal::LeaseExists);
        }
        let ttl = ttl.max(self.min_ttl);
        let mut lease = Lease {
            ttl,
            remaining: 0,
            is_checkpoint_pending: false,
            expiry: None,
            is_inherited: false,
            keys: BTreeSet::new(),
        };
        if let Some(clock) = &mut self.clock {
            lease.expiry = Some(clock.start(now, id, ttl));
            if self.checkpoints {
                clock.plan_checkpoint(now, id, ttl);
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
        let lease = self.leases.remove(&id).ok_or(Refusal::LeaseNotFound)?;
        if let Some(clock) = &mut self.clock {
            clock.forget(id);
        }
        Ok(lease.keys.into_iter().collect())
    }

    /// Whether the lease exists.
    #[must_use]
    pub fn knows(&self, id: LeaseId) -> bool {
        self.leases.contains_key(&id)
    }

    /// The number of leases.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are no leases.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The ids of all leases, ascending.
    pub fn ids(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.keys().copied()
    }

    /// The keys attached to a lease, ascending.
    pub fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.leases.get(&id).into_iter().flat_map(|lease| &lease.keys)
    }

    /// Attaches a key to a lease after a put. Does nothing for [`LeaseId::NONE`].
    pub fn attach(&mut self, id: LeaseId, key: &[u8]) {
        if id == LeaseId::NONE {
            return;
        }
        let lease = self.leases.get_mut(&id);
        let lease = lease.expect("a put with an unknown lease is refused before it is stored");
        if !lease.keys.contains(key) {
            lease.keys.insert(Bytes::copy_from_slice(key));
        }
    }

    /// Detaches a key from a lease after it was overwritten or deleted. The lease may not exist any
    /// more, since a revocation removes it before its keys.
    pub fn detach(&mut self, id: LeaseId, key: &[u8]) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.keys.remove(key);
        }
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
        self.leases.get(&id).map_or(0, |lease| lease.keys.len() as u64)
    }

    /// Detaches all keys of a lease that is about to be revoked, and returns them.
    pub(crate) fn take_keys(&mut self, id: LeaseId) -> BTreeSet<Bytes> {
        self.leases.get_mut(&id).map(|lease| core::mem::take(&mut lease.keys)).unwrap_or_default()
    }

    pub(crate) fn into_keys(self) -> LeasedKeys {
        LeasedKeys(self.leases.into_iter().map(|(id, lease)| (id, lease.keys)).collect())
    }

    /// The state of a lease; `None` if it does not exist. The keys are included if `keys` is set.
    #[must_use]
    pub fn life(&self, now: Instant, id: LeaseId, keys: bool) -> Option<LeaseLife> {
        let lease = self.leases.get(&id)?;
        let keys = if keys { lease.keys.iter().cloned().collect() } else { Vec::new() };
        let remaining = timers::seconds_left(lease.expiry, now);
        Some(LeaseLife { lease: id, granted: lease.ttl, remaining, keys })
    }

    /// All leases, ordered by expiry and then by id. Without timers, the order is by id alone.
    #[must_use]
    pub fn list(&self) -> Vec<LeaseId> {
        let mut order: Vec<_> = self.leases.iter().map(|(id, l)| (l.expiry, *id)).collect();
        order.sort_unstable_by_key(|(expiry, id)| (expiry.unwrap_or(Instant(u64::MAX)), *id));
        order.into_iter().map(|(_, id)| id).collect()
    }

    /// The leases as they are stored in a checkpoint, by id.
    #[must_use]
    pub fn records(&self) -> Vec<LeaseRecord> {
        let record = |(id, lease): (&LeaseId, &Lease)| LeaseRecord {
            lease: *id,
            ttl: lease.ttl,
            remaining: lease.remaining,
        };
        self.leases.iter().map(record).collect()
    }
}
