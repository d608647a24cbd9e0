//! Lists of all leases, or of all keys of one. They are made in steps, from a copy that shares the lessor's pages.

use super::{Lease, Lessor};
use crate::basics::steps::{Pace, at_once};
use crate::basics::{Instant, LeaseId, PagedMap};
use crate::command::LeaseLife;
use crate::store::lease::LeaseRecord;
use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::cmp::Reverse;

/// The leases or keys that a step copies, or sorts. They lie side by side, so each costs far less than a key's visit.
const RUN_MAX: usize = 4096;

/// The leases at one moment.
#[derive(Debug)]
pub(crate) struct LeaseView {
    leases: PagedMap<LeaseId, Lease>,
    /// The number of the promotion, if the lessor is the primary one.
    promotion: Option<u32>,
}

impl LeaseView {
    /// See [`Lessor::records`].
    pub(crate) async fn records(&self, pace: &mut Pace) -> Vec<LeaseRecord> {
        let mut records = Vec::with_capacity(self.leases.len());
        for &(lease, Lease { ttl, remaining, .. }) in self.leases.iter() {
            records.push(LeaseRecord { lease, ttl, remaining });
            end_run_if_full(records.len(), pace).await;
        }
        records
    }

    /// See [`Lessor::list`].
    pub(crate) async fn list(&self, pace: &mut Pace) -> Vec<LeaseId> {
        let mut runs = self.sorted_runs(pace).await;
        let heads = runs.iter_mut().zip(0..).filter_map(|(run, nth)| Some((run.pop()?, nth)));
        let mut heads: BinaryHeap<(_, usize)> = heads.collect();
        let mut ids = Vec::with_capacity(self.leases.len());
        while let Some((Reverse((_, id)), nth)) = heads.pop() {
            heads.extend(runs[nth].pop().map(|next| (next, nth)));
            ids.push(id);
            end_run_if_full(ids.len(), pace).await;
        }
        ids
    }

    /// The expiries and ids in runs, each of which ends with its first.
    async fn sorted_runs(&self, pace: &mut Pace) -> Vec<Vec<Reverse<(Instant, LeaseId)>>> {
        let (mut runs, mut leases) = (Vec::new(), self.leases.iter());
        let expiry = |lease: &Lease| lease.countdown.expiry_in(self.promotion?);
        loop {
            let mut run = Vec::new();
            for (id, lease) in leases.by_ref().take(RUN_MAX) {
                run.push(Reverse((expiry(lease).unwrap_or(Instant(u64::MAX)), *id)));
            }
            if run.is_empty() {
                return runs;
            }
            run.sort_unstable();
            end_run_if_full(run.len(), pace).await;
            runs.push(run);
        }
    }
}

impl Lessor {
    pub(crate) fn view(&self) -> LeaseView {
        let promotion = self.is_primary().then_some(self.promotions);
        LeaseView { leases: self.leases.clone(), promotion }
    }

    /// All leases, ordered by expiry and then by id. Without timers, the order is by id alone.
    #[must_use]
    pub fn list(&self) -> Vec<LeaseId> {
        at_once(async |pace| self.view().list(pace).await)
    }

    /// The leases as they are stored in a checkpoint, by id.
    #[must_use]
    pub fn records(&self) -> Vec<LeaseRecord> {
        at_once(async |pace| self.view().records(pace).await)
    }

    /// The state of a lease; `None` if it does not exist. The keys are included if `keys` is set.
    #[must_use]
    pub fn life(&self, now: Instant, id: LeaseId, keys: bool) -> Option<LeaseLife> {
        let lease = self.leases.get(&id)?;
        let keys = if keys { self.keys(id).cloned().collect() } else { Vec::new() };
        let remaining = self.seconds_left(now, id, lease);
        Some(LeaseLife { lease: id, granted: lease.ttl, remaining, keys })
    }

    /// The [`life`](Lessor::life) of a lease with its keys, in steps.
    pub(crate) fn life_with_keys(
        &self,
        now: Instant,
        id: LeaseId,
        mut pace: Pace,
    ) -> impl Future<Output = Option<LeaseLife>> + use<> {
        let (life, attached) = (self.life(now, id, false), self.attached.share(id));
        async move {
            let mut keys = Vec::with_capacity(attached.len());
            for (key, ()) in attached.iter() {
                keys.push(key.clone());
                end_run_if_full(keys.len(), &mut pace).await;
            }
            life.map(|life| LeaseLife { keys, ..life })
        }
    }
}

/// A copy of the leases of a checkpoint.
pub(crate) async fn copy_records(records: &[LeaseRecord], pace: &mut Pace) -> Vec<LeaseRecord> {
    let mut copy = Vec::with_capacity(records.len());
    for run in records.chunks(RUN_MAX) {
        copy.extend_from_slice(run);
        end_run_if_full(run.len(), pace).await;
    }
    copy
}

/// Ends the step if so many items fill a run.
pub(super) async fn end_run_if_full(items: usize, pace: &mut Pace) {
    if items.is_multiple_of(RUN_MAX) {
        pace.end_step().await;
    }
}
