//! A member's disk operations: two lanes of plans, each with one operation at a time.

use super::member::{PlanInFlight, Process, ProcessEnd};
use super::{Walk, WalkEvent};
use crate::coverage::CoveragePoint;
use crate::device::Fault;
use crate::invariants::Violation;
use crate::member::memory_at;
use crate::mutants::{Mutation, is_active};
use keel_core::disk::{DiskOp, File, Lane};
use keel_core::disk_budget::FreeSpace;
use keel_core::limits::PAGE;
use keel_core::mvcc::Chunk;
use keel_core::planner::Placed;
use keel_core::planner::RollbackClaim;
use keel_core::wal::held;
use keel_core::{Input, Instant};
use std::time::Duration;

/// How long after a commit an idle log has to be sealed.
const SEALED_WITHIN: Duration = Duration::from_millis(500);

/// The batch of a commit, and when it became durable.
#[derive(Clone, Copy)]
pub(super) struct LastCommit {
    file: File,
    offset: u64,
    durable_at: Instant,
}

impl Walk {
    /// Gives idle lanes their next plans. Returns whether one was completed at once.
    pub(super) fn start_plans(&mut self, at: usize, life: &mut Process, clock: Instant) -> bool {
        let mut completed = self.review_space(at, life, clock);
        life.planner.tick(clock);
        life.planner.set_time(self.date());
        // Time alone gives only the log something to do.
        let has_input = std::mem::take(&mut life.planner_has_input);
        for lane in [Lane::Log].into_iter().chain(has_input.then_some(Lane::Bulk)) {
            while let Some(plan) = life.planner.poll(lane) {
                // A torn block shows this, too, but only if the power fails at that very write.
                let splits_page = |op: &DiskOp| matches!(op, DiskOp::Write { at, .. } if !at.is_multiple_of(PAGE as u64));
                assert!(!plan.ops.iter().any(splits_page), "a write begins within a page");
                let synced_write = match plan.ops[..] {
                    [.., DiskOp::Write { file, at, .. }, DiskOp::Sync { .. }] => Some((file, at)),
                    _ => None,
                };
                *life.flight(lane) =
                    Some(PlanInFlight { plan: plan.id, ops: plan.ops.into(), synced_write });
                if !self.execute_plan(at, life, lane) {
                    break;
                }
                self.ended(at, life, lane, clock);
                completed = true;
            }
        }
        completed
    }

    /// Tells the planner the free space, and the node its memory budget, if that is due. Returns whether the node
    /// has got an input.
    fn review_space(&mut self, at: usize, life: &mut Process, clock: Instant) -> bool {
        if clock < life.planner.space_review_due() {
            return false;
        }
        let free = FreeSpace::shared(self.members[at].device.free_bytes());
        let store_bytes = life.node.view().kv.database_usage().in_use.cast_unsigned();
        let mut inputs =
            life.planner.review_space(clock, free, store_bytes, RollbackClaim::default());
        life.planner_has_input = true;
        if inputs.iter().any(|input| matches!(input, Input::DiskFull)) {
            self.reached_points.count_reached(CoveragePoint::DiskFull);
            self.log_event(&format!("{} finds its disk full", Walk::name(at)));
        }
        life.unwritten.set_disk_full(life.planner.is_disk_full());
        let bytes = memory_at(at, self.now, &self.scenario.knobs);
        inputs.extend(life.unwritten.set_budget(bytes).then_some(Input::MemoryBudget { bytes }));
        let has_inputs = !inputs.is_empty();
        inputs.into_iter().for_each(|input| life.node.step(clock, input));
        has_inputs
    }

    /// Carries out operations that take no time, and starts the next one that does. Returns whether
    /// the plan is completed.
    fn execute_plan(&mut self, at: usize, life: &mut Process, lane: Lane) -> bool {
        let member = &mut self.members[at];
        let flight = life.flight(lane).as_mut().expect("a plan is in flight");
        while let Some(op) = flight.ops.front() {
            if !matches!(op, DiskOp::Write { .. }) {
                let mut takes = self.disks.span(self.scenario.knobs.sync);
                if matches!(op, DiskOp::Sync { .. }) {
                    takes += self.monitor.faults().member(at).sync_delay;
                    if self.disks.happens(self.scenario.knobs.write_back) {
                        member.device.write_back_early(&mut self.disks);
                    }
                }
                let boot = member.boot;
                self.schedule_after(takes, WalkEvent::Disk { member: at, boot, lane });
                return false;
            }
            if let Err(fault) = member.device.execute_op(op)
                && !is_active(Mutation::ShortWriteForgotten)
            {
                life.end = Some(ProcessEnd::Disk(fault));
                return false;
            }
            if member.count_disk_op() {
                life.end = Some(ProcessEnd::Power);
                return false;
            }
            flight.ops.pop_front();
        }
        true
    }

    fn ended(&mut self, at: usize, life: &mut Process, lane: Lane, clock: Instant) {
        let flight = life.flight(lane).take().expect("a plan is in flight");
        let done = life.planner.done(flight.plan);
        life.planner_has_input = true;
        if let Some(mark) = done.persisted {
            if let Some((file, offset)) = flight.synced_write.filter(|(_, offset)| *offset > 0) {
                life.last_commit = Some(LastCommit { file, offset, durable_at: clock });
            }
            self.members[at].durable.complete_writes(mark);
            life.node.step(clock, Input::Persisted { mark });
        }
        if let Some((mark, placed)) = done.stored {
            self.members[at].durable.complete_checkpoints(mark);
            let device = &self.members[at].device;
            let chunk = |placed: Placed| {
                let Placed { number, version, .. } = placed;
                let bytes = device.read(placed.file, placed.at, placed.len);
                Chunk { number, version, bytes }
            };
            let chunks = placed.into_iter().map(chunk).collect();
            life.node.step(clock, Input::Stored { mark, chunks });
        }
    }

    /// Once the disk was idle for a moment, a flipped bit in the last commit has to be known as damage.
    pub(super) fn check_seal(
        &self,
        at: usize,
        life: &mut Process,
        clock: Instant,
    ) -> Result<(), Violation> {
        let is_idle = life.log.is_none() && life.bulk.is_none() && !life.planner.is_disk_short();
        let is_due =
            |commit: &mut LastCommit| is_idle && clock.since(commit.durable_at) >= SEALED_WITHIN;
        let Some(LastCommit { file, offset, .. }) = life.last_commit.take_if(is_due) else {
            return Ok(());
        };
        let mut device = self.members[at].device.clone();
        if !device.rot(file, usize::try_from(offset).expect("it is within the file"), 0) {
            return Ok(()); // A checkpoint has released the segment.
        }
        let segments = device.list().into_iter().filter_map(|(file, _)| match file {
            File::Segment(number) => Some((number, device.read_whole(file))),
            File::State(_) | File::Manifest => None,
        });
        if held(&segments.collect()).is_err() {
            return Ok(());
        }
        let what = format!(
            "damage in the last commit of {} passes as an unfinished write",
            Walk::name(at)
        );
        Err(Violation::new("sealed-log", what))
    }

    /// The first operation of a lane is finished.
    pub(super) fn disk_done(&mut self, at: usize, boot: u64, lane: Lane) -> Result<(), Violation> {
        if self.monitor.faults().member(at).is_disk_hung {
            self.schedule_after(
                self.scenario.knobs.tick,
                WalkEvent::Disk { member: at, boot, lane },
            );
            return Ok(());
        }
        let member = &mut self.members[at];
        let Some(mut life) = member.running_process.take_if(|_| member.boot == boot) else {
            return Ok(());
        };
        if member.count_disk_op() {
            life.end = Some(ProcessEnd::Power);
            member.running_process = Some(life);
            return self.step_member(at, None);
        }
        let flight = life.flight(lane).as_mut().expect("the disk is at a plan");
        let op = flight.ops.pop_front().expect("it was begun");
        match member.device.execute_op(&op) {
            Err(Fault::Broken) if is_active(Mutation::FailedSyncForgotten) => {}
            Err(Fault::Full) => {
                let plan = life.flight(lane).take().expect("the disk is at a plan").plan;
                life.planner.postpone(member.clock.reading_at(self.now), plan);
                member.running_process = Some(life);
                return self.step_member(at, None);
            }
            Err(fault) => {
                self.disk_fails(at, fault);
                return Ok(());
            }
            Ok(()) => {}
        }
        if self.execute_plan(at, &mut life, lane) {
            let clock = self.members[at].clock.reading_at(self.now);
            self.ended(at, &mut life, lane, clock);
        }
        self.members[at].running_process = Some(life);
        self.step_member(at, None)
    }

    /// Stops a member because its disk failed. The data in its memory is lost.
    pub(super) fn disk_fails(&mut self, at: usize, fault: Fault) {
        self.members[at].device.lose_process();
        let (place, why) = match fault {
            Fault::Full => (CoveragePoint::DiskFull, "its disk is full"),
            Fault::Broken => (CoveragePoint::DiskFailed, "its disk fails"),
        };
        self.reached_points.count_reached(place);
        self.log_event(&format!("{} stops: {why}", Walk::name(at)));
    }

    /// Ends a member's process. The data in its memory is lost.
    pub(super) fn stop(&mut self, at: usize, power: bool) -> bool {
        let Some(life) = self.members[at].running_process.take() else { return false };
        if power {
            self.lose_power(at, life);
        } else {
            self.members[at].device.lose_process();
        }
        true
    }

    /// The power fails during the current disk operations.
    pub(super) fn lose_power(&mut self, at: usize, life: Box<Process>) {
        let flights = [life.log, life.bulk].into_iter().flatten();
        let under_way: Vec<DiskOp> = flights.filter_map(|mut one| one.ops.pop_front()).collect();
        if !under_way.is_empty() {
            self.reached_points.count_reached(CoveragePoint::PowerLostAtWork);
        }
        self.members[at].device.lose_power(&under_way, &mut self.disks);
    }
}
