//! Keeps the member's own files within the [disk budget](crate::storage::disk_budget).
//!
//! Once a driver reports the free space, new files shrink with it, and work that does not fit waits. A planner
//! that gets no reports, as in a tool, plans everything, and a full disk fails its operation.
//!
//! When the room runs out, writes wait while space is being [freed](super::reclaim). The disk is full only if
//! none is.

use super::layout::FileOptions;
use super::{BulkJob, Planner, SpaceEvent};
use crate::basics::{Instant, Mark};
use crate::raft::SpillBatch;
use crate::storage::disk::{DiskOp, File};
use crate::storage::disk_budget::SpacePriority::{Data, Essential, Optional, Rollback};
use crate::storage::disk_budget::{Demand, DiskBudget, FreeSpace};
use crate::store::View;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// How long a measurement counts, unless the member itself creates or removes a file.
const MEASURE_INTERVAL: Duration = Duration::from_millis(100);
/// The same while writes wait for room.
const MEASURE_INTERVAL_WAITING: Duration = Duration::from_millis(10);
/// How long writes wait for room. They get their refusal, and the cluster another leader, before they time out.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// How long they wait before a backup must give up its view. Most waits end sooner, and a backup that began anew at
/// each of them would never finish on a small disk.
const VIEW_PATIENCE: Duration = Duration::from_millis(500);
/// The pause after repeated failures to allocate.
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

impl RollbackClaim {
    /// Includes other files that are deleted when room lacks, if there are any. Writes wait for those too.
    #[doc(hidden)]
    #[must_use]
    pub fn or_yielding(self, can_yield: bool) -> RollbackClaim {
        RollbackClaim { can_yield: self.can_yield || can_yield, ..self }
    }
}

/// What the planner knows of the disk.
#[derive(Debug, Default)]
pub(super) struct SpaceLedger {
    options: FileOptions,
    /// The last measurement, less what was allocated since.
    free: Option<FreeSpace>,
    /// What the file systems have last reported, and the lengths of the files that are new since that changed.
    reported: Option<FreeSpace>,
    unreported: BTreeMap<File, u64>,
    measure_at: Instant,
    /// The bytes of entries after which it is repeated earlier, so that fast writers do not outrun it.
    measure_after_bytes: u64,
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
    /// The size of the store when the last checkpoint began.
    pub(super) checkpointed: u64,
    /// The most that a rewrite has to copy before it frees a file.
    rewrite_bytes: u64,
    /// Whether writes wait for room.
    holds_writes: bool,
    /// Since when they wait, also once they have waited too long and pass again.
    waits_since: Option<Instant>,
    /// The plans in flight that allocate.
    allocating: Vec<(u64, Vec<DiskOp>)>,
    /// Plans whose allocation has failed.
    pub(super) postponed_log: Option<Vec<DiskOp>>,
    pub(super) postponed_state: Option<Vec<DiskOp>>,
}

impl SpaceLedger {
    pub(super) fn new(options: FileOptions, checkpointed: u64) -> SpaceLedger {
        SpaceLedger { options, checkpointed, ..SpaceLedger::default() }
    }

    pub(super) fn count_logged(&mut self, bytes: u64) {
        self.logged += bytes;
        self.measure_after_bytes = self.measure_after_bytes.saturating_sub(bytes);
        if self.measure_after_bytes == 0 {
            self.measure_at = Instant(0);
        }
    }

    pub(super) fn is_measured(&self) -> bool {
        self.free.is_some()
    }

    pub(super) fn begin_plan(&mut self, id: u64, ops: &[DiskOp]) {
        let demand = demand_of(allocations(ops));
        if let Some(free) = self.free.as_mut().filter(|_| demand != Demand::NONE) {
            *free = free.without(demand);
            self.allocating.push((id, ops.to_vec()));
            self.unreported.extend(allocations(ops));
        }
        if let [DiskOp::Remove { file }] = ops {
            self.unreported.remove(file);
        }
    }

    /// Returns the plan's operations if it allocates.
    pub(super) fn end_plan(&mut self, id: u64) -> Option<Vec<DiskOp>> {
        let at = self.allocating.iter().position(|(plan, _)| *plan == id)?;
        Some(self.allocating.swap_remove(at).1)
    }

    fn unlinked(&self) -> u64 {
        self.free.map_or(0, |free| free.unlinked)
    }

    fn unstored(&self) -> u64 {
        self.logged + self.storing
    }
}

#[doc(hidden)]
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

    /// Takes the free space and the applied state. Returns what the node has to know, as inputs for it.
    pub fn review_space(
        &mut self,
        now: Instant,
        free: FreeSpace,
        view: &View,
        rollback: RollbackClaim,
    ) -> Vec<SpaceEvent> {
        let (was_full, held_writes) = (self.is_disk_full, self.space.holds_writes);
        // A start has only estimated what it needs.
        self.is_disk_full &= self.space.is_measured();
        self.measure(now, free, view);
        let garbage = self.garbage(&view.kv);
        let wanted = rollback.wanted.and(Demand::state(garbage.total()));
        self.space.is_short = !self.budget().fits(Optional, wanted);
        if self.space.is_short {
            self.shed();
        }
        // Segments that were made while there was room are mostly empty, or covered.
        if self.budget().log_room(Rollback) == 0 {
            self.log.defragment();
        }
        self.share_room();
        let request = self.reclaim(view, garbage);
        let is_node_freeing = request.is_some() || view.kv.unfinished_compaction().is_some();
        self.review_writes(now, is_node_freeing, rollback);
        self.schedule_review(now);

        let mut events = Vec::new();
        if self.is_disk_full != was_full {
            events.push(if was_full { SpaceEvent::Freed } else { SpaceEvent::Full });
        }
        if self.space.holds_writes != held_writes {
            events.push(SpaceEvent::HoldsWrites(self.space.holds_writes));
        }
        let has_filled = self.is_disk_full && !was_full;
        events.extend(self.reclaim_rest(&view.kv).filter(|_| has_filled).or(request));
        events
    }

    fn measure(&mut self, now: Instant, free: FreeSpace, view: &View) {
        let (space, store_bytes) = (&mut self.space, view.kv.database_usage().in_use);
        // btrfs shows new files only after its next transaction. A figure that has not moved lacks them.
        let before = space.reported.replace(free).unwrap_or(free);
        space.unreported.retain(|file, _| before.beside(*file) == free.beside(*file));
        let free =
            free.without(demand_of(space.unreported.iter().map(|(file, len)| (*file, *len))));
        space.free = Some(if now < space.distrusts_until { FreeSpace::shared(0) } else { free });
        self.files.review_held(&view.kv, free.newest_unlinked);
        space.rewrite_bytes = self.files.rewrite_bytes_max(store_bytes.cast_unsigned());
        // A deletion's tombstones are far larger than its entry.
        space.storing = space.storing.max(self.files.unwritten_bytes());
    }

    /// Decides whether writes pass, wait or are refused.
    fn review_writes(&mut self, now: Instant, is_node_freeing: bool, rollback: RollbackClaim) {
        let budget = self.budget();
        let [is_tight, is_exhausted] = [Rollback, Data].map(|it| !budget.fits(it, Demand::NONE));
        let is_freeing = is_node_freeing || self.is_freeing() || is_exhausted && rollback.can_yield;
        let may_wait = is_tight && is_freeing && !self.is_disk_full;
        let space = &mut self.space;
        space.waits_since = may_wait.then(|| space.waits_since.unwrap_or(now));
        space.holds_writes = space.waits_since.is_some_and(|since| now.since(since) < WAIT_MAX);
        let is_last_resort = is_exhausted && !space.holds_writes && !rollback.can_yield;
        if is_last_resort || self.is_disk_full {
            self.removals.extend(self.log.shed_unarchived());
        }
        if self.is_disk_full {
            self.is_disk_full = now < self.space.full_until || is_tight;
        } else {
            self.is_disk_full = is_last_resort && !self.is_removing();
            self.space.full_until = now.after(FULL_MIN);
        }
    }

    /// Whether work on the files is under way after which there may be more room.
    fn is_freeing(&self) -> bool {
        let is_stuck = self.files.is_starved() || self.space.postponed_state.is_some();
        self.is_removing()
            || self.log.is_changing_segment()
            || self.space.unlinked() > 0
            || !(self.files.is_idle() || is_stuck)
    }

    fn schedule_review(&mut self, now: Instant) {
        let (room, space) = (self.budget().state_room(Rollback), &mut self.space);
        let interval = if space.holds_writes { MEASURE_INTERVAL_WAITING } else { MEASURE_INTERVAL };
        space.measure_at = now.after(interval);
        // An entry takes room twice: in the log and in its checkpoint.
        space.measure_after_bytes = room.max(self.files.file_bytes_min()) / 2;
    }

    /// Whether writes wait for space that is being freed.
    #[must_use]
    pub fn holds_writes(&self) -> bool {
        self.space.holds_writes
    }

    /// Whether writes need the room of removed files that old views keep on the disk.
    #[must_use]
    pub fn needs_views_released(&self, now: Instant) -> bool {
        let has_waited = self.space.waits_since.is_some_and(|it| now.since(it) >= VIEW_PATIENCE);
        self.space.unlinked() > 0 && (has_waited || self.is_disk_full)
    }

    /// Whether so little room is left that writes wait for whatever can be freed.
    #[must_use]
    pub fn lacks_room(&self) -> bool {
        self.space.is_short && !self.budget().fits(Rollback, Demand::NONE)
    }

    /// The size of the removed files that views keep.
    #[must_use]
    pub fn unlinked_bytes(&self) -> u64 {
        self.space.unlinked()
    }

    /// Gives up what the next start does not need, since etcd may take over the disk. The driver repeats this
    /// until no plan follows.
    pub fn vacate(&mut self) {
        self.removals.extend(self.files.shed());
        if self.space.options.segments_kept > 0 {
            self.log.defragment();
            self.removals.extend(self.log.shed());
        }
    }

    /// Whether a spill leaves room for the checkpoint that releases it, which is part of the reserve.
    #[must_use]
    pub fn has_room_to_spill(&self, batch: &SpillBatch) -> bool {
        self.budget().fits(Data, Demand::state(batch.bytes() as u64))
    }

    /// Checks the accounted bytes against the published files and their lengths. It is for simulations.
    pub fn assert_invariants(&self, published: &[(File, u64)]) {
        self.log.assert_invariants(published);
        self.files.assert_invariants(published);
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
        self.space.unreported.retain(|file, _| allocations(&ops).all(|(new, _)| new != *file));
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
            BulkJob::Remove | BulkJob::RemoveSpare | BulkJob::Report => {
                unreachable!("it allocates nothing")
            }
        }
        false
    }

    pub(crate) fn budget(&self) -> DiskBudget {
        let free = self.space.free.unwrap_or(FreeSpace::shared(u64::MAX));
        // Freeing a state file may take a copy of its live part first. That reserve is not needed again before the
        // file's space is back.
        let taken = self.files.copied_by_rewrite() + free.unlinked;
        let appended = self.space.rewrite_bytes.saturating_sub(taken) + self.space.unstored();
        let allocated =
            if self.space.postponed_state.is_some() { 0 } else { self.files.room_in_open_file() };
        let reserve = appended.saturating_sub(allocated) + self.receptions.room_for(&[]);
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

    /// Removes older checkpoints and the log that the newest covers.
    pub(super) fn shed(&mut self) {
        self.removals.extend(self.files.shed());
        self.removals.extend(self.log.shed());
    }

    /// Tells the log and the state files how much they may allocate.
    pub(super) fn share_room(&mut self) {
        let budget = self.budget();
        self.log.set_room(budget.log_room(Essential));
        // A rewritten file stays on the disk while a view maps it: that of the checkpoint which it was copied
        // from, or that of a slow backup. Rewrites of that view's other files would then only take room.
        let is_reserve_taken = self.space.unlinked() > self.space.rewrite_bytes / 2;
        self.files.set_room(budget.state_room(Essential), self.space.is_short && is_reserve_taken);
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
        self.log.give_up_spare(self.space.unstored().min(self.space.checkpointed))
    }

    fn has_room_for_ops(&self, ops: &[DiskOp]) -> bool {
        self.budget().fits(Essential, demand_of(allocations(ops)))
    }
}

fn allocations(ops: &[DiskOp]) -> impl Iterator<Item = (File, u64)> {
    ops.iter().filter_map(|op| match *op {
        DiskOp::Allocate { file, len } => Some((file, len)),
        _ => None,
    })
}

fn demand_of(files: impl Iterator<Item = (File, u64)>) -> Demand {
    files.fold(Demand::NONE, |sum, (file, len)| match file {
        File::Segment(_) => sum.and(Demand::log(len)),
        File::State(_) | File::Manifest => sum.and(Demand::state(len)),
    })
}
