//! A member's disk for the production runtime: the simulated device, with one operation at a time
//! in each lane. Some members overlap commits: their syncs take their time in parallel, and a crash may keep the
//! write of one that was not the oldest.

use super::context::RunContext;
use super::machine::Machine;
use crate::language::CoveragePoint;
use crate::machine::device::Fault;
use crate::machine::etcd_device::HUNG_DISK_POLL;
use crate::run::Violation;
use bytes::Bytes;
use keel_core::Plan;
use keel_core::membership::startup::Transition;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::storage::disk_budget::FreeSpace;
use keel_core::store::mvcc::ReadAhead;
use keel_host::disk::{Completion, DiskFailure};
use keel_host::etcd_files::EtcdFiles;
use keel_host::quarantine::Quarantine;
use keel_host::storage::{NextCompletion, SpillJob, Storage, UncachedRead};
use keel_host::{BoxedTask, Failure};
use keel_wire::files::{MemorySpill, Spill};
use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The error number of a failed device.
const EIO: i32 = 5;
/// The most calls of [`Storage::done`] at one simulated time. More of them mean that the member's loop
/// never waits, which would stop the simulation's time.
const CALLS_MAX: u64 = 5000;

/// The disk of one server process.
pub(super) struct WorldDisk {
    context: Rc<RunContext>,
    machine: Rc<Machine>,
    log: LaneWork,
    bulk: LaneWork,
    began: Instant,
    /// The time of the last call of [`Storage::done`], and the number of earlier calls at that time.
    looked: Cell<(Instant, u64)>,
}

struct QueuedPlan {
    id: u64,
    ops: VecDeque<DiskOp>,
    /// Its offset, if it is a commit that only appends.
    appends_at: Option<u64>,
    /// When it began beside earlier plans, if it did.
    overlaps_since: Option<Instant>,
}

#[derive(Default)]
struct LaneWork {
    plans: VecDeque<QueuedPlan>,
    /// When the first operation will be finished.
    due: Option<Instant>,
    /// Whether an operation failed. Then all later ones fail as well.
    failed: bool,
}

impl WorldDisk {
    pub(super) fn new(context: Rc<RunContext>, machine: Rc<Machine>) -> WorldDisk {
        // Those of a server that has ended by itself must not land in its successor's log.
        machine.overlapping_writes.take();
        let (log, bulk) = (LaneWork::default(), LaneWork::default());
        let began = Instant::now();
        WorldDisk { context, machine, log, bulk, began, looked: Cell::new((began, 0)) }
    }

    fn work(&mut self, lane: Lane) -> &mut LaneWork {
        match lane {
            Lane::Log => &mut self.log,
            Lane::Bulk => &mut self.bulk,
        }
    }

    fn read_device(&self, file: File, part: Range<u64>) -> io::Result<Bytes> {
        let device = self.machine.device.borrow();
        match device.list().iter().any(|(listed, len)| *listed == file && *len >= part.end) {
            true => Ok(device.read(file, part.start, part.end - part.start)),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// The duration of a lane's first operation.
    fn takes(&self, op: Option<&DiskOp>) -> Duration {
        match op {
            Some(DiskOp::Sync { .. }) => {
                let knobs = &self.context.knobs;
                self.context.faults_of(self.machine.at).sync_delay
                    + self.machine.with_random(|random| random.span(knobs.sync))
            }
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Schedules the end of a lane's next operation, if it has one.
    fn begin(&mut self, lane: Lane) {
        let work = self.work(lane);
        if work.due.is_some() {
            return;
        }
        let Some(plan) = work.plans.front() else { return };
        let op = plan.ops.front().cloned();
        let due = plan.overlaps_since.unwrap_or_else(Instant::now) + self.takes(op.as_ref());
        self.work(lane).due = Some(due);
        self.machine.begins(lane, op);
    }

    /// Carries out the operation that is due in a lane. Returns the plan that it completes.
    fn step(&mut self, lane: Lane) -> Option<Completion> {
        let (context, machine) = (Rc::clone(&self.context), Rc::clone(&self.machine));
        let work = self.work(lane);
        work.due = None;
        let failed = work.failed;
        let QueuedPlan { id, ops, overlaps_since, .. } =
            work.plans.front_mut().expect("only a lane at work has something due");
        let plan = *id;
        if overlaps_since.is_some() {
            machine.overlapping_writes.borrow_mut().pop_front_if(|op| ops.front() == Some(op));
        }
        let result = match ops.pop_front() {
            _ if failed => Err(keel_host::disk::after_a_failure()),
            Some(op) => carry_out(&context, &machine, &op),
            None => Ok(()),
        };
        machine.begins(lane, None);
        let over = result.is_err() || ops.is_empty();
        work.failed |= result.as_ref().is_err_and(DiskFailure::may_have_lost_data);
        if over {
            work.plans.pop_front();
        }
        self.begin(lane);
        over.then_some(Completion { plan, lane, result })
    }

    /// Whether a lane is in a sync that does not end.
    fn is_hung(&mut self, lane: Lane) -> bool {
        let op = self.work(lane).plans.front().and_then(|plan| plan.ops.front());
        matches!(op, Some(DiskOp::Sync { .. }))
            && self.context.faults_of(self.machine.at).is_disk_hung
    }

    /// Counts calls at the same simulated time.
    fn count_call(&self) {
        let now = Instant::now();
        let (before, looks) = self.looked.get();
        let looks = if before == now { looks + 1 } else { 0 };
        self.looked.set((now, looks));
        if looks > CALLS_MAX {
            let name = self.machine.name();
            let what = format!("{name} is polled {CALLS_MAX} times without time passing");
            self.context.record_violation(Violation::new("livelock", what.as_str()));
            // The run has failed already; this stops the member's loop.
            panic!("{what}");
        }
    }

    async fn next_completion(&mut self) -> Completion {
        self.count_call();
        loop {
            let lanes = [(self.log.due, Lane::Log), (self.bulk.due, Lane::Bulk)];
            let next = lanes.into_iter().filter_map(|(due, lane)| Some((due?, lane)));
            let Some((due, lane)) = next.min_by_key(|(due, _)| *due) else {
                return std::future::pending().await;
            };
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            if self.is_hung(lane) {
                self.work(lane).due = Some(Instant::now() + HUNG_DISK_POLL);
                continue;
            }
            if self.machine.count_disk_op() {
                // The power fails during this operation, which is never completed.
                return std::future::pending().await;
            }
            if let Some(end) = self.step(lane) {
                return end;
            }
        }
    }
}

fn carry_out(context: &RunContext, machine: &Machine, op: &DiskOp) -> Result<(), DiskFailure> {
    let mut device = machine.device.borrow_mut();
    if let DiskOp::Sync { .. } = op
        && machine.with_random(|random| random.happens(context.knobs.write_back))
    {
        machine.with_random(|random| device.write_back_early(random));
    }
    let (action, source) = match device.execute_op(op) {
        Ok(()) => return Ok(()),
        Err(Fault::Full) => {
            context.count_reached(CoveragePoint::DiskFull);
            return Err(DiskFailure::of_allocation(name(op), io::ErrorKind::StorageFull.into()));
        }
        Err(Fault::Broken) => {
            context.count_reached(CoveragePoint::DiskFailed);
            let action = if matches!(op, DiskOp::Write { .. }) { "write" } else { "fdatasync" };
            (action, io::Error::from_raw_os_error(EIO))
        }
    };
    Err(DiskFailure { action, path: name(op), source })
}

fn name(op: &DiskOp) -> String {
    let (DiskOp::Allocate { file, .. }
    | DiskOp::Write { file, .. }
    | DiskOp::Sync { file }
    | DiskOp::Publish { file }
    | DiskOp::Remove { file }) = op;
    file.name()
}

impl Storage for WorldDisk {
    fn list(&mut self) -> Result<Vec<(File, u64)>, DiskFailure> {
        Ok(self.machine.device.borrow().list())
    }

    fn path_of(&self, _: File) -> Option<PathBuf> {
        None
    }

    fn free_space(&self) -> FreeSpace {
        let device = self.machine.device.borrow();
        FreeSpace::shared(device.free_bytes()).with_unlinked(device.mappings.unlinked())
    }

    fn reclaim(&self) {}

    fn read(&mut self, file: File, part: Range<u64>) -> Result<Bytes, DiskFailure> {
        // A start reads whole files, and a running member the chunks that it has stored.
        if matches!(file, File::State(_))
            && part.start > 0
            && self.machine.corrupts_next_chunk.get()
        {
            self.machine.corrupt_chunk(&self.context, file, &part);
        }
        let bytes = self.read_device(file, part).map_err(|source| DiskFailure {
            action: "read",
            path: file.name(),
            source,
        })?;
        Ok(self.machine.device.borrow_mut().mappings.map(file, bytes))
    }

    fn read_uncached(&mut self, file: File, part: Range<u64>) -> UncachedRead {
        let (done, read) = tokio::sync::oneshot::channel();
        let _ = done.send(self.read_device(file, part));
        read
    }

    fn read_ahead(&self) -> Option<ReadAhead> {
        None
    }

    fn submit(&mut self, plan: Plan) {
        let Plan { id, lane, ops } = plan;
        let append = match ops[..] {
            [DiskOp::Write { file, at, .. }, DiskOp::Sync { .. }] if lane == Lane::Log => {
                Some((file, at))
            }
            _ => None,
        };
        let mut overlaps_since = None;
        if let Some((file, at)) =
            append.filter(|_| self.overlaps_commits() && !self.log.plans.is_empty())
        {
            let oldest = self.log.plans.iter().find_map(|plan| plan.appends_at).unwrap_or(at);
            self.machine.device.borrow_mut().note_overlap(file, at, oldest);
            self.machine.overlapping_writes.borrow_mut().push_back(ops[0].clone());
            overlaps_since = Some(Instant::now());
        }
        let appends_at = append.map(|(_, at)| at);
        self.work(lane).plans.push_back(QueuedPlan {
            id,
            ops: ops.into(),
            appends_at,
            overlaps_since,
        });
        self.begin(lane);
    }

    fn done(&mut self) -> NextCompletion<'_> {
        Box::pin(self.next_completion())
    }

    fn writes_on_submit(&self) -> bool {
        true
    }

    fn overlaps_commits(&self) -> bool {
        // A third of the members stand for tokio.
        self.machine.at as u64 % 3 != self.context.knobs.seed % 3
    }

    fn queued(&self) -> Duration {
        // Every other member simulates a busy machine, on which it waits for a core half of the
        // time.
        if self.machine.at % 2 == 1 { self.began.elapsed() / 2 } else { Duration::ZERO }
    }

    fn spill(&mut self) -> io::Result<Box<dyn Spill>> {
        Ok(Box::new(MemorySpill::default()))
    }

    fn run_with_spill(&mut self, job: SpillJob) -> BoxedTask {
        job(self.spill())
    }

    fn set_aside(&mut self) -> Result<String, DiskFailure> {
        self.machine.device.borrow_mut().set_aside();
        self.machine.unsettled.set(true);
        Ok(String::from("aside"))
    }

    fn take_back(&mut self, copy: Option<u32>) -> Result<(), DiskFailure> {
        let mut device = self.machine.device.borrow_mut();
        match copy {
            Some(number) => device.take_back_copy(number),
            None => device.take_back(),
        }
        Ok(())
    }

    fn quarantine(&self) -> Option<Arc<dyn Quarantine>> {
        Some(self.machine.device.borrow().quarantine.open())
    }

    fn etcd_files(&self) -> Option<Arc<dyn EtcdFiles>> {
        Some(self.machine.device.borrow().etcds.open(self.context.knobs.sync))
    }

    fn remove_own_files(&mut self) -> Result<(), DiskFailure> {
        let mut device = self.machine.device.borrow_mut();
        // An import makes them anew from etcd's files.
        if self.machine.autopilot.borrow().is_some() && !device.etcds.has_database() {
            device.quarantine.note_deleted(device.clone());
        }
        device.remove_own_files();
        Ok(())
    }

    fn check(&self) -> Result<(), Failure> {
        // The device has only numbered files, which are all the member's.
        Ok(())
    }

    fn is_unsettled(&self) -> bool {
        self.machine.unsettled.get()
    }

    fn settled(&mut self) -> Result<(), DiskFailure> {
        self.machine.unsettled.set(false);
        Ok(())
    }

    fn autopilot_note(&self) -> Result<Option<String>, DiskFailure> {
        Ok(self.machine.device.borrow().note.clone())
    }

    fn set_autopilot_note(&mut self, note: Option<&str>) -> Result<(), DiskFailure> {
        let had_power = !self.machine.tripped.get();
        let loses_power = self.machine.count_disk_op();
        if !loses_power || had_power && self.machine.with_random(|random| random.happens(500)) {
            self.machine.device.borrow_mut().note = note.map(String::from);
        }
        if loses_power {
            // The call cannot stay pending. The process is ended after this step.
            let source = io::Error::from_raw_os_error(EIO);
            return Err(DiskFailure { action: "write", path: String::from("note"), source });
        }
        Ok(())
    }

    fn start_times(&self) -> String {
        self.machine.device.borrow().start_times.clone()
    }

    fn set_start_times(&mut self, text: String) -> Result<(), DiskFailure> {
        self.machine.device.borrow_mut().start_times = text;
        Ok(())
    }

    fn deployment_stamp(&self) -> Option<u64> {
        self.machine.device.borrow().deployment_stamp
    }

    fn set_deployment_stamp(&mut self, stamp: u64) -> Result<(), DiskFailure> {
        self.machine.device.borrow_mut().deployment_stamp = Some(stamp);
        Ok(())
    }

    fn before_transition(&mut self, transition: Transition) -> Result<(), DiskFailure> {
        let mut probe = self.context.start_probe.borrow_mut();
        if !probe.as_mut().is_some_and(|kills| kills(&self.machine, transition)) {
            return Ok(());
        }
        self.context.log_event(&format!("{} gets to {transition:?}", self.machine.name()));
        self.machine.tripped.set(true);
        Err(keel_host::disk::after_a_failure())
    }
}
