//! Fills a lessor with the leases of a checkpoint or a snapshot, and empties the one that a snapshot replaces.

use super::lists::end_run_if_full;
use super::timers::Countdown;
use super::{Lease, Lessor};
use crate::basics::steps::{Pace, at_once};
use crate::basics::{LeaseId, PagedMap};
use crate::store::lease::LeaseRecord;
use crate::store::mvcc::LeasedKeys;
use bytes::Bytes;

impl Lessor {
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
        at_once(async |pace| self.restore_at(pace, leases, attached.collect()).await);
    }

    /// Like [`restore`](Lessor::restore), in steps and without a second copy of the keys.
    pub(crate) async fn restore_at(
        &mut self,
        pace: &mut Pace,
        leases: &[LeaseRecord],
        attached: LeasedKeys,
    ) {
        (self.leases, self.attached, self.timers) = (PagedMap::default(), attached.clone(), None);
        for (&LeaseRecord { lease, ttl, remaining }, nth) in leases.iter().zip(1..) {
            let (ttl, countdown) = (ttl.max(self.min_ttl), Countdown::default());
            self.leases.insert(lease, Lease { ttl, remaining, countdown });
            end_run_if_full(nth, pace).await;
        }
        for (lease, nth) in attached.leases().zip(1..) {
            if !self.knows(lease) || mutant!(RestoreForgetsKeys) {
                self.attached.take(lease);
            }
            end_run_if_full(nth, pace).await;
        }
    }

    /// Drops the lessor in steps, since each of its keys is an allocation.
    pub(crate) async fn discard(self, pace: &mut Pace) {
        for (_, nth) in self.attached.into_keys().zip(1..) {
            end_run_if_full(nth, pace).await;
        }
    }
}
