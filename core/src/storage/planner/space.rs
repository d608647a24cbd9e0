//! Keeps the member's own files within the [disk budget](crate::disk_budget).
//!
//! Once a driver reports the free space, new files shrink with it, and work that does not fit waits. A planner
//! that gets no reports, as in a tool, plans everything, and a full disk fails its operation.

use super::layout::FileOptions;
use super::{BulkJob, Planner};
use crate::input::Input;
use crate::storage::disk::{DiskOp, File};
use crate::storage::disk_budget::SpacePriority::{Data, Essential, Optional};
use crate::storage::disk_budget::{Demand, DiskBudget, FreeSpace};
use crate::storage::spill::SpillBatch;
use crate::types::{Instant, Mark};
use alloc::vec::Vec;
use core::time::Duration;

/// How long a measurement counts, unless the member itself creates or removes a file.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after repeated failures to allocate, and between defragmentations.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A disk counts as full for at least so long, since each change moves clients and leadership.
const FULL_MIN: Duration = Duration::from_secs(1);

/// What rollback needs of the disk. The default is that of a member without it.
#[derive(Clone, Copy, Debug, Default)]
pub struct RollbackClaim {
    /// Optional files give way to this.
    pub(crate) wanted: Demand,
    /// Whether it has files that it deletes before writes must be refused.
    pub(crate) can_yield: bool,
}

/// What the planner knows of the disk.
#[derive(Debug, Default)]
pub(super) struct SpaceLedger {
    options: FileOptions,
    /// The last measurement, less what was allocated since.
    free: Option<FreeSpace>,
    measure_at: Instant,
    /// A quota fails allocations while the file system reports room. Until then the failure counts instead.
    distrusts_until: Instant,
    /// Whether the last allocation has failed.
    pub(super) has_failed: bool,
    full_until: Instant,
    /// Whether optional files have to go.
    is_short: bool,
    /// The bytes of entries since the last checkpoint began.
    pub(super) logged: u64,
    /// The bytes that begun checkpoints have yet to write.
    pub(super) storing: u64,
    /// The checkpoint of a received snapshot, until it is durable.
    pub(super) installing: Option<Mark>,
    store_bytes: u64,
    /// The least dead bytes since the last defragmentation: another would not free those.
    garbage_floor: u64,
    defragment_at: Instant,
    /// The plans in flight that allocate.
    allocating: Vec<(u64, Vec<DiskOp>)>,
    /// Plans whose allocation has failed.
    pub(super) postponed_log: Option<Vec<DiskOp>>,
    pub(super) postponed_state: Option<Vec<DiskOp>>,
}

impl SpaceLedger {
    pub(super) fn new(options: FileOptions) -> SpaceLedger {
        SpaceLedger { options, ..SpaceLedger::default() }
    }

    pub(super) fn is_measured(&self) -> bool {
        self.free.is_some()
    }

    pub(super) fn begin_plan(&mut self, id: u64, ops: &[DiskOp]) {
        let demand = demand_of(ops);
        if let Some(free) = self.free.as_mut().filter(|_| demand != Demand::NONE) {
            *free = free.without(demand);
            self.allocating.push((id, ops.to_vec()));
        }
    }

    /// Returns the plan's operations if it allocates.
    pub(super) fn end_plan(&mut self, id: u64) -> Option<Vec<DiskOp>> {
        let at = self.allocating.iter().position(|(plan, _)| *plan == id)?;
        Some(self.allocating.swap_remove(at).1)
    }

    fn unstored(&self) -> u64 {
        self.logged + self.storing
    }
}

#[doc(hidden)]
impl Planner {
    /// From when on the driver's next turn calls [`review_space`](Planner::review_space). While the disk
    /// [is short](Planner::is_disk_short), it wakes up for that.
    #[must_use]
    pub fn space_review_due(&self) -> Instant {
        self.space.measure_at
    }

    /// Makes a review due, since files were created or removed.
    pub fn expire_space(&mut self) {
        self.space.measure_at = Instant(0);
    }

    /// Takes the free space and the bytes that the store has in use. Returns the inputs for the node.
    pub fn review_space(
        &mut self,
        now: Instant,
        free: FreeSpace,
        store_bytes: u64,
        rollback: RollbackClaim,
    ) -> Vec<Input> {
        let free = if now < self.space.distrusts_until { FreeSpace::shared(0) } else { free };
        (self.space.free, self.space.store_bytes) = (Some(free), store_bytes);
        self.space.measure_at = now.after(MEASURE_INTERVAL);
        // A deletion's tombstones are far larger than its entry.
        self.space.storing = self.space.storing.max(self.files.unwritten_bytes());
        let (budget, was_full) = (self.budget(), self.is_disk_full);
        self.space.is_short = !budget.fits(Optional, rollback.wanted);
        self.shed();
        self.is_disk_full = match was_full {
            true => now < self.space.full_until || !budget.fits(Data, budget.margin()),
            false => !budget.fits(Data, Demand::NONE) && !rollback.can_yield && !self.is_removing(),
        };
        if !was_full {
            self.space.full_until = now.after(FULL_MIN);
        }
        let state = if self.is_disk_full { Input::DiskFull } else { Input::DiskFreed };
        let changed = (self.is_disk_full != was_full).then_some(state);
        changed.into_iter().chain(self.reclaim(now)).collect()
    }

    /// Whether a spill leaves room for the checkpoint that releases it.
    #[must_use]
    pub fn has_room_to_spill(&self, batch: &SpillBatch) -> bool {
        self.budget().fits(Data, Demand::state(batch.bytes() as u64 + batch.reserve_bytes))
    }

    /// Whether optional files are given up.
    #[must_use]
    pub fn is_disk_short(&self) -> bool {
        self.space.is_short
    }

    /// Reports that a plan has ended at a [`DiskOp::Allocate`] that found no space. Its work is planned again
    /// when there is some. Returns whether the open reception has ended instead.
    pub fn postpone(&mut self, now: Instant, id: u64) -> bool {
        let ops = self.space.end_plan(id).expect("the plan allocates within the budget");
        self.expire_space();
        if core::mem::replace(&mut self.space.has_failed, true) {
            self.space.distrusts_until = now.after(RETRY_INTERVAL);
        }
        if self.log_flights.pop_front_if(|flight| *flight == id).is_some() {
            self.space.postponed_log = Some(ops);
            return false;
        }
        match self.bulk_flight.take().expect("only a plan in flight fails").1 {
            BulkJob::Spare => self.log.spare_gone(),
            BulkJob::State => self.space.postponed_state = Some(ops),
            BulkJob::Reception => {
                let ended = self.receptions.fail();
                self.removals.extend(ended.iter().flatten());
                // These may not exist. The next start removes those that do.
                self.removals.retain(|file| allocations(&ops).all(|(new, _)| new != *file));
                return ended.is_some();
            }
            BulkJob::Remove | BulkJob::RemoveSpare => unreachable!("a removal allocates nothing"),
        }
        false
    }

    pub(crate) fn budget(&self) -> DiskBudget {
        let free = self.space.free.unwrap_or(FreeSpace::shared(u64::MAX));
        // Freeing a state file may take a copy of its live part first. That reserve is not needed again before the
        // file's space is back.
        let rewrite = self.space.store_bytes.min(self.space.options.state_bytes);
        let rewrite = rewrite.saturating_sub(self.files.allocated_by_rewrite() + free.unlinked);
        let reserve = rewrite + self.space.unstored() + self.receptions.room_for(&[]);
        self.budget_of(free).reserving(Demand::state(reserve))
    }

    pub(super) fn budget_of(&self, free: FreeSpace) -> DiskBudget {
        DiskBudget::new(&self.space.options, free)
    }

    /// Whether space is about to be freed.
    pub(crate) fn is_removing(&self) -> bool {
        !self.removals.is_empty() || matches!(self.bulk_flight, Some((_, BulkJob::Remove)))
    }

    /// Whether a received snapshot is installed and not durable yet.
    pub(crate) fn is_installing(&self) -> bool {
        self.space.installing.is_some()
    }

    pub(crate) fn has_open_reception(&self) -> bool {
        self.receptions.has_open()
    }

    /// Whether every queued write is durable.
    pub(crate) fn is_log_durable(&self) -> bool {
        self.staged().is_none() && self.log_flights.is_empty() && self.space.postponed_log.is_none()
    }

    /// Removes older checkpoints and the log that the newest covers, if the disk is short.
    pub(super) fn shed(&mut self) {
        if self.space.is_short {
            self.removals.extend(self.files.shed());
            self.removals.extend(self.log.shed(self.is_disk_full));
        }
    }

    /// Asks for a checkpoint, if that frees enough: of dead versions, or of the log.
    fn reclaim(&mut self, now: Instant) -> Option<Input> {
        self.share_room();
        let (budget, space) = (self.budget(), &mut self.space);
        let stored = self.files.written_bytes() + space.unstored();
        let garbage = stored.saturating_sub(space.store_bytes);
        space.garbage_floor = space.garbage_floor.min(garbage);
        if !space.is_short {
            return None;
        }
        let little = space.options.state_bytes / 32;
        let much = if self.is_disk_full { little } else { (space.store_bytes / 2).max(8 * little) };
        if garbage - space.garbage_floor >= much && now >= space.defragment_at {
            (space.garbage_floor, space.defragment_at) = (garbage, now.after(RETRY_INTERVAL));
            return Some(Input::ReclaimDisk { defragments: true });
        }
        let room = budget.log_room(Data).min(budget.state_room(Data));
        let is_due = space.logged >= (room / 4).max(little) || self.files.can_resume_rewrites();
        (is_due && self.files.is_idle()).then_some(Input::ReclaimDisk { defragments: false })
    }

    /// Tells the log and the state files how much they may allocate.
    pub(super) fn share_room(&mut self) {
        let budget = self.budget();
        self.log.set_room(budget.log_room(Essential));
        let unlinked = self.space.free.map_or(0, |free| free.unlinked);
        self.files.set_room(budget.state_room(Essential), self.space.is_short, unlinked);
    }

    pub(super) fn poll_log(&mut self) -> Option<Vec<DiskOp>> {
        match &self.space.postponed_log {
            None => self.log.poll(),
            Some(ops) if self.has_room_for_ops(ops) => self.space.postponed_log.take(),
            Some(_) => None,
        }
    }

    pub(super) fn poll_state(&mut self) -> Option<Vec<DiskOp>> {
        let ops = match &self.space.postponed_state {
            None => self.files.poll(),
            Some(ops) if self.has_room_for_ops(ops) => self.space.postponed_state.take(),
            Some(_) => None,
        }?;
        let written = ops.iter().map(DiskOp::written).sum::<usize>() as u64;
        self.space.storing = self.space.storing.saturating_sub(written);
        Some(ops)
    }

    /// If other files have taken the reserve, the spare segment is the last room for a checkpoint that frees more.
    pub(super) fn poll_spare_removal(&mut self) -> Option<File> {
        if !self.is_disk_full || !self.files.is_defragmentation_starved() {
            return None;
        }
        self.log.give_up_spare(self.space.unstored().min(self.space.store_bytes))
    }

    fn has_room_for_ops(&self, ops: &[DiskOp]) -> bool {
        self.budget().fits(Essential, demand_of(ops))
    }
}

fn allocations(ops: &[DiskOp]) -> impl Iterator<Item = (File, u64)> {
    ops.iter().filter_map(|op| match *op {
        DiskOp::Allocate { file, len } => Some((file, len)),
        _ => None,
    })
}

fn demand_of(ops: &[DiskOp]) -> Demand {
    allocations(ops).fold(Demand::NONE, |sum, (file, len)| match file {
        File::Segment(_) => sum.and(Demand::log(len)),
        File::State(_) | File::Manifest => sum.and(Demand::state(len)),
    })
}
