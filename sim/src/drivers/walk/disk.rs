//! A member's disk operations: two lanes of plans, each with one operation at a time.

use super::archive::{date, log_held_for_archive};
use super::environment::Environment;
use super::member::{PlanInFlight, Process, ProcessEnd};
use super::members::Members;
use super::{WalkEvent, member_name};
use crate::judge::availability::effects::Cue;
use crate::language::CoveragePoint;
use crate::machine::device::{Device, Fault};
use crate::machine::member::{CLUSTER, file_options, memory_at, parse_entry};
use crate::machine::random::Random;
use crate::run::Violation;
use keel_core::limits::PAGE;
use keel_core::mutant::{Mutant, is_active};
use keel_core::storage::disk::{Damage, DiskOp, File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::storage::planner::{FileOptions, Placed, Recovered, Recovery, RollbackClaim};
use keel_core::storage::wal::held;
use keel_core::{Input, Instant, NodeId, Planner, SpillBatch};
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

/// How long after a commit an idle log has to be sealed.
const SEALED_WITHIN: Duration = Duration::from_millis(500);

const SPILL_FAILURES_PER_MILLE: u64 = 100;

/// The batch of a commit, and when it became durable.
#[derive(Clone, Copy)]
pub(super) struct LastCommit {
    file: File,
    offset: u64,
    durable_at: Instant,
}

/// The result of reading a member's files.
pub(super) enum DiskContents {
    /// All files are valid.
    Whole(Box<Planner>, Box<Recovered>),
    /// A file is damaged.
    Damaged(String),
    /// Recovery was interrupted: the disk is full, or the power failed.
    Nothing(&'static str),
}

/// Decides how long the members' disks take, and what their faults destroy.
pub(super) struct Disks {
    random: Random,
}

impl Disks {
    pub(super) fn new(seed: u64) -> Disks {
        Disks { random: Random::stream(seed, "disk") }
    }

    /// Gives idle lanes their next plans. Returns whether one was completed at once.
    pub(super) fn start_plans(
        &mut self,
        at: usize,
        life: &mut Process,
        clock: Instant,
        members: &mut Members,
        env: &mut Environment,
    ) -> bool {
        let mut completed = review_space(at, life, clock, members, env);
        life.planner.set_applied(life.node.last_applied());
        life.planner.tick(clock);
        life.planner.set_time(date(env));
        // Time alone gives only the log something to do.
        let has_input = std::mem::take(&mut life.planner_has_input);
        for lane in [Lane::Log].into_iter().chain(has_input.then_some(Lane::Bulk)) {
            while let Some(plan) = life.step_planner(|planner| planner.poll(lane)) {
                // A torn block shows this, too, but only if the power fails at that very write.
                let splits_page = |op: &DiskOp| matches!(op, DiskOp::Write { at, .. } if !at.is_multiple_of(PAGE as u64));
                assert!(!plan.ops.iter().any(splits_page), "a write begins within a page");
                let synced_write = match plan.ops[..] {
                    [.., DiskOp::Write { file, at, .. }, DiskOp::Sync { .. }] => Some((file, at)),
                    _ => None,
                };
                *life.flight(lane) =
                    Some(PlanInFlight { plan: plan.id, ops: plan.ops.into(), synced_write });
                if !self.execute_plan(at, life, lane, members, env) {
                    break;
                }
                ended(at, life, lane, clock, members);
                completed = true;
            }
        }
        completed
    }

    /// Carries out operations that take no time, and starts the next one that does. Returns whether
    /// the plan is completed.
    fn execute_plan(
        &mut self,
        at: usize,
        life: &mut Process,
        lane: Lane,
        members: &mut Members,
        env: &mut Environment,
    ) -> bool {
        let member = &mut members[at];
        let flight = life.flight(lane).as_mut().expect("a plan is in flight");
        while let Some(op) = flight.ops.front() {
            if !matches!(op, DiskOp::Write { .. }) {
                let mut takes = self.random.span(env.knobs().sync);
                if matches!(op, DiskOp::Sync { .. }) {
                    takes += env.faults().member(at).sync_delay;
                    if self.random.happens(env.knobs().write_back) {
                        member.device.write_back_early(&mut self.random);
                    }
                }
                let boot = member.boot;
                env.schedule_after(takes, WalkEvent::Disk { member: at, boot, lane });
                return false;
            }
            if let Err(fault) = member.device.execute_op(op)
                && !is_active(Mutant::ShortWriteForgotten)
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

    /// The first operation of a lane is finished. Returns whether the member has to take a step.
    pub(super) fn disk_done(
        &mut self,
        at: usize,
        boot: u64,
        lane: Lane,
        members: &mut Members,
        env: &mut Environment,
    ) -> bool {
        if env.faults().member(at).is_disk_hung {
            env.schedule_after(env.knobs().tick, WalkEvent::Disk { member: at, boot, lane });
            return false;
        }
        let member = &mut members[at];
        let Some(mut life) = member.running_process.take_if(|_| member.boot == boot) else {
            return false;
        };
        if member.count_disk_op() {
            life.end = Some(ProcessEnd::Power);
            member.running_process = Some(life);
            return true;
        }
        let flight = life.flight(lane).as_mut().expect("the disk is at a plan");
        let op = flight.ops.pop_front().expect("it was begun");
        match member.device.execute_op(&op) {
            Err(Fault::Broken) if is_active(Mutant::FailedSyncForgotten) => {}
            Err(Fault::Full) => {
                let plan = life.flight(lane).take().expect("the disk is at a plan").plan;
                life.planner.postpone(member.clock.reading_at(env.now()), plan);
                member.running_process = Some(life);
                return true;
            }
            Err(fault) => {
                disk_fails(at, fault, members, env);
                return false;
            }
            Ok(()) => {}
        }
        if self.execute_plan(at, &mut life, lane, members, env) {
            let clock = members[at].clock.reading_at(env.now());
            ended(at, &mut life, lane, clock, members);
        }
        members[at].running_process = Some(life);
        true
    }

    /// Ends a member's process. The data in its memory is lost.
    pub(super) fn stop(
        &mut self,
        at: usize,
        power: bool,
        members: &mut Members,
        env: &mut Environment,
    ) -> bool {
        let Some(life) = members[at].running_process.take() else { return false };
        if power {
            self.lose_power(at, life, members, env);
        } else {
            members[at].device.lose_process();
        }
        true
    }

    /// The power fails during the current disk operations.
    pub(super) fn lose_power(
        &mut self,
        at: usize,
        life: Box<Process>,
        members: &mut Members,
        env: &mut Environment,
    ) {
        let flights = [life.log, life.bulk].into_iter().flatten();
        let under_way: Vec<DiskOp> = flights.filter_map(|mut one| one.ops.pop_front()).collect();
        if !under_way.is_empty() {
            env.count_reached(CoveragePoint::PowerLostAtWork);
        }
        members[at].device.lose_power(&under_way, &mut self.random);
    }

    /// Recovers a member's files, and carries out the plans that must come first.
    pub(super) fn recover(
        &mut self,
        at: usize,
        members: &mut Members,
        env: &mut Environment,
    ) -> DiskContents {
        let (options, held) = (options(at, members, env), log_held_for_archive(at, members, env));
        let member = &mut members[at];
        let mut recovery = Recovery::new(options, member.device.list());
        let damaged = |damage: Damage| {
            DiskContents::Damaged(format!("{:?} at {}: {}", damage.file, damage.at, damage.why))
        };
        while let Some(wanted) = recovery.wants() {
            let bytes = member.device.read_whole(wanted);
            if let Err(damage) = recovery.feed(wanted, bytes) {
                return damaged(damage);
            }
        }
        let (mut planner, recovered) = match recovery.finish() {
            Ok(read) => read,
            Err(damage) => return damaged(damage),
        };
        planner.set_free_space(member.device.free_bytes());
        if let Some(bytes_max) = held {
            planner.hold_log(keel_core::Index(0), bytes_max);
        }
        while let Some(plan) = planner.poll(Lane::Log) {
            for op in &plan.ops {
                if member.count_disk_op() {
                    env.count_reached(CoveragePoint::PowerLostAtStart);
                    env.on_cue(Cue::PowerLoss, at);
                    member.device.lose_power(std::slice::from_ref(op), &mut self.random);
                    return DiskContents::Nothing("the power fails");
                }
                if member.device.execute_op(op).is_err() {
                    member.device.lose_process();
                    return DiskContents::Nothing("its disk is full");
                }
            }
            planner.done(plan.id);
        }
        DiskContents::Whole(Box::new(planner), Box::new(recovered))
    }

    /// A spill takes as long as a few syncs, and sometimes fails.
    pub(super) fn begin_spill(
        &mut self,
        at: usize,
        life: &Process,
        batch: SpillBatch,
        members: &Members,
        env: &mut Environment,
    ) {
        let fails = !life.planner.has_room_to_spill(&batch)
            || self.random.happens(SPILL_FAILURES_PER_MILLE);
        let file = batch.pieces().collect::<Vec<_>>().concat().into();
        let copy =
            Box::new(if fails { SpillBatch::default() } else { batch.moved_to(file, parse_entry) });
        let takes = self.random.span(env.knobs().sync * 4) + env.faults().member(at).sync_delay;
        env.schedule_after(takes, WalkEvent::Spilled { member: at, boot: members[at].boot, copy });
    }

    /// Flips a bit. Returns whether there was one.
    pub(super) fn rot(&mut self, device: &mut Device) -> bool {
        device.rot_somewhere(&mut self.random)
    }
}

/// Tells the planner the free space, and the node its memory budget, if that is due. Returns whether the node
/// has got an input.
fn review_space(
    at: usize,
    life: &mut Process,
    clock: Instant,
    members: &Members,
    env: &mut Environment,
) -> bool {
    if clock < life.planner.space_review_due() {
        return false;
    }
    // These checks read the whole state, so about one review in a second has them.
    if clock.since(Instant(0)).subsec_millis() < 100 {
        life.node.assert_invariants();
        life.hub.assert_invariants();
        life.planner.assert_invariants(&members[at].device.list());
    }
    let free = FreeSpace::shared(members[at].device.free_bytes());
    let events =
        life.planner.review_space(clock, free, &life.node.view(), RollbackClaim::default());
    let mut inputs = Vec::from_iter(events.into_iter().map(Input::from));
    life.planner_has_input = true;
    if inputs.iter().any(|input| matches!(input, Input::DiskFull)) {
        env.count_reached(CoveragePoint::DiskFull);
        env.log_event(&format!("{} finds its disk full", member_name(at)));
    }
    life.unwritten.set_disk_full(life.planner.is_disk_full());
    let bytes = memory_at(at, env.now(), env.knobs());
    inputs.extend(life.unwritten.set_budget(bytes).then_some(Input::MemoryBudget { bytes }));
    let has_inputs = !inputs.is_empty();
    inputs.into_iter().for_each(|input| life.node.step(clock, input));
    has_inputs
}

fn ended(at: usize, life: &mut Process, lane: Lane, clock: Instant, members: &mut Members) {
    let flight = life.flight(lane).take().expect("a plan is in flight");
    let done = life.step_planner(|planner| planner.done(flight.plan));
    life.planner_has_input = true;
    if let Some(mark) = done.persisted {
        if let Some((file, offset)) = flight.synced_write.filter(|(_, offset)| *offset > 0) {
            life.last_commit = Some(LastCommit { file, offset, durable_at: clock });
        }
        members[at].durable.complete_writes(mark);
        life.node.step(clock, Input::Persisted { mark });
    }
    if let Some((mark, placed)) = done.stored {
        members[at].durable.complete_checkpoints(mark);
        let device = &members[at].device;
        let read = |file, run: Range<u64>| {
            Ok::<_, Infallible>(device.read(file, run.start, run.end - run.start))
        };
        let Ok(chunks) = Placed::read_all(&placed, read);
        life.node.step(clock, Input::Stored { mark, chunks });
    }
}

/// Once the disk was idle for a moment, a flipped bit in the last commit has to be known as damage.
pub(super) fn check_seal(
    at: usize,
    life: &mut Process,
    clock: Instant,
    members: &Members,
) -> Result<(), Violation> {
    let is_idle = life.log.is_none() && life.bulk.is_none() && !life.planner.is_disk_short();
    let is_due =
        |commit: &mut LastCommit| is_idle && clock.since(commit.durable_at) >= SEALED_WITHIN;
    let Some(LastCommit { file, offset, .. }) = life.last_commit.take_if(is_due) else {
        return Ok(());
    };
    let mut device = members[at].device.clone();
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
    let what =
        format!("damage in the last commit of {} passes as an unfinished write", member_name(at));
    Err(Violation::new("sealed-log", what))
}

/// Stops a member because its disk failed. The data in its memory is lost.
pub(super) fn disk_fails(at: usize, fault: Fault, members: &mut Members, env: &mut Environment) {
    members[at].device.lose_process();
    let (place, why) = match fault {
        Fault::Full => (CoveragePoint::DiskFull, "its disk is full"),
        Fault::Broken => (CoveragePoint::DiskFailed, "its disk fails"),
    };
    env.count_reached(place);
    env.log_event(&format!("{} stops: {why}", member_name(at)));
}

/// The layout of a member's files. A new member also gets its identity here.
fn options(at: usize, members: &Members, env: &Environment) -> FileOptions {
    let files = members[at].device.list();
    let owned = files.iter().any(|(file, _)| matches!(file, File::Segment(_)));
    let (cluster, node) = if owned { (0, NodeId::NONE) } else { (CLUSTER, members[at].id) };
    FileOptions { cluster, node, ..file_options(env.knobs()) }
}
