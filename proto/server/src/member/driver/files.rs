//! The driver's files: passes the planner's plans to the disk, and reports what is durable.

use super::publisher::StatePublisher;
use super::reception::Receptions;
use super::recorder::RecordedNode;
use super::scrub::Scrubber;
use super::shutdown::ShutdownPhase;
use super::spill::PendingSpill;
use crate::member::archive::ArchiveTurn;
use crate::member::monitor::notes::Notes;
use crate::member::rollback::{EtcdCompletion, RollbackRunner};
use keel_core::storage::disk::{DiskOp, Lane};
use keel_core::storage::planner::Placed;
use keel_core::storage::wal::GroupCommit;
use keel_core::store::mvcc::Chunk;
use keel_core::{Input, Instant, Mark, Node, Output, Plan, Planner, SpillBatch};
use keel_host::disk::Completion;
use keel_host::storage::Storage;
use keel_host::{Failure, Host, Time};
use std::io;
use std::time::Duration;

/// The time between two commits to the member's own log while etcd's decides. Nothing waits for them, and each
/// would take the device from one that clients wait for.
const OWN_LOG_DELAY: Duration = Duration::from_millis(50);

/// The member's files, and etcd's in rollback mode.
pub(in crate::member) struct MemberFiles<H> {
    host: H,
    /// Decides the bytes on the disk and their order.
    planner: Planner,
    /// Executes the planner's plans.
    disk: Box<dyn Storage>,
    /// Comes before the planner in rollback mode.
    rollback: Option<RollbackRunner>,
    /// Until when the member's own log waits for more writes meanwhile.
    own_log_due: Instant,
    /// The last write that the node knows to be durable.
    persisted: Mark,
    /// The number of plans in flight.
    plans: usize,
    /// Decides when the log's next plan is submitted.
    group_commit: GroupCommit,
    /// When the current plan of the bulk lane was submitted.
    bulk: Instant,
    /// What is shared with the archive, if there is one, and how much of the log that may keep.
    archive: Option<(ArchiveTurn, u64)>,
    /// The size of the removed files for which clients have had to give up their views.
    demanded_bytes: u64,
    scrubber: Scrubber,
    spill: PendingSpill,
}

/// The end of work on files.
#[derive(Debug)]
pub(super) enum FileEvent {
    Plan(Completion),
    EtcdFiles(EtcdCompletion),
    Spill(io::Result<SpillBatch>),
}

/// What the node must learn after such an event, in this order.
#[derive(Default)]
pub(super) struct FileProgress {
    pub(super) input: Option<Input>,
    pub(super) persisted: Option<Mark>,
}

impl<H: Host> MemberFiles<H> {
    pub(in crate::member) fn new(
        host: H,
        planner: Planner,
        disk: Box<dyn Storage>,
        rollback: Option<RollbackRunner>,
        archive: Option<(ArchiveTurn, u64)>,
        scrubber: Scrubber,
    ) -> Self {
        let now = host.time().now();
        MemberFiles {
            host,
            planner,
            disk,
            rollback,
            own_log_due: now,
            persisted: Mark(0),
            plans: 0,
            group_commit: GroupCommit::default(),
            bulk: now,
            archive,
            demanded_bytes: 0,
            scrubber,
            spill: PendingSpill::default(),
        }
    }

    /// For files that come and go without the node: a snapshot's, and those that the autopilot retires.
    pub(super) fn planner_and_disk(&mut self) -> (&mut Planner, &mut dyn Storage) {
        (&mut self.planner, &mut *self.disk)
    }

    pub(super) fn rollback(&mut self) -> Option<&mut RollbackRunner> {
        self.rollback.as_mut()
    }

    pub(super) fn archive_turn(&self) -> Option<&ArchiveTurn> {
        self.archive.as_ref().map(|(turn, _)| turn)
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.planner.is_disk_full()
    }

    /// Whether nothing is in flight that the end of the process has to wait for.
    pub(super) fn is_settled(&self) -> bool {
        self.plans == 0 && self.rollback.as_ref().is_none_or(|it| it.machine.is_settled())
    }

    /// Whether anything is in flight, a database for etcd included.
    pub(super) fn is_busy(&self) -> bool {
        self.plans > 0 || self.rollback.as_ref().is_some_and(|it| it.machine.is_busy())
    }

    /// Takes an output that is about files.
    pub(super) fn write(&mut self, output: Output, notes: &mut Notes) {
        match &mut self.rollback {
            Some(rollback) => rollback.machine.queue(output),
            None => self.plan(output, notes),
        }
    }

    fn plan(&mut self, output: Output, notes: &mut Notes) {
        match output {
            Output::Persist { mark, write } => self.planner.persist(mark, write),
            Output::Store { mark, checkpoint } => {
                let begun = self.now();
                self.planner.store(mark, checkpoint);
                notes.checkpoint_encoded(self.now().since(begun));
            }
            Output::Defragment => self.planner.defragment(),
            other => unreachable!("{other:?} is not about files"),
        }
    }

    /// Begins a spill. Returns its end if there is no room for it.
    pub(super) fn begin_spill(&mut self, batch: SpillBatch, notes: &mut Notes) -> Option<Input> {
        if !self.planner.has_room_to_spill(&batch) {
            return Some(self.end_spill(Err(io::ErrorKind::StorageFull.into()), notes));
        }
        self.host.spawn(self.disk.run_with_spill(self.spill.begin(batch)));
        None
    }

    /// Continues the scrub. Returns whether it has found a damaged file.
    pub(super) fn scrub(&mut self, now: Instant) -> bool {
        self.scrubber.poll(now, &mut self.planner, &mut *self.disk)
    }

    /// Measures the free space, if that is due. Returns what the node should know of it.
    pub(super) fn review_space(
        &mut self,
        now: Instant,
        node: &mut RecordedNode,
        publisher: &StatePublisher,
    ) -> Vec<Input> {
        if now < self.planner.space_review_due() {
            return Vec::new();
        }
        let claim = self.rollback.as_ref().map(|it| it.machine.claim()).unwrap_or_default();
        let claim = claim.or_yielding(node.holds_room() || publisher.has_spare_copy());
        let events = self.planner.review_space(now, self.disk.free_space(), &node.view(), claim);
        let inputs = events.into_iter().map(Input::from).collect();
        if self.planner.is_disk_short() {
            self.disk.reclaim();
        }
        publisher.set_lacks_room(self.planner.lacks_room());
        if self.planner.lacks_room() {
            node.demand_room();
        }
        let needs_room = self.planner.needs_views_released(now);
        if let Some((turn, _)) = &self.archive {
            turn.demand_room(needs_room);
        }
        // Views that begin later hold none of these files, so a backup can still leave a full disk.
        let held = if needs_room { self.planner.unlinked_bytes() } else { 0 };
        if std::mem::replace(&mut self.demanded_bytes, held) < held {
            publisher.demand_room();
        }
        inputs
    }

    pub(super) fn seal(&mut self) {
        self.planner.seal();
    }

    /// Frees what it can for an etcd that may start next. Its files stand in for the older checkpoints.
    pub(super) fn vacate(&mut self) {
        if self.commits_in_etcd_log() {
            self.planner.vacate();
        }
    }

    /// Says what that etcd would find.
    pub(super) fn log_end(&self) {
        self.rollback.iter().for_each(|it| it.log_end(&*self.disk));
    }

    /// Lets rollback mode work. Returns when it is due again.
    pub(super) fn submit_to_etcd_files(
        &mut self,
        node: &Node,
        publisher: &StatePublisher,
        notes: &mut Notes,
    ) -> Option<Instant> {
        while let Some(output) = self.rollback.as_mut()?.machine.release() {
            self.plan(output, notes);
        }
        let (now, rollback) = (self.now(), self.rollback.as_mut()?);
        let due = rollback.machine.tick(now, node, &self.planner);
        rollback.submit(now, &self.planner);
        rollback.publish(|version| publisher.set_database_version(version));
        due
    }

    /// Submits what is due on the member's own files. Returns when more is.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        node: &Node,
        phase: ShutdownPhase,
        notes: &mut Notes,
    ) -> Option<Instant> {
        if !self.commits_in_etcd_log() {
            self.planner.set_applied(node.last_applied());
        }
        let seals = self.planner.tick(now);
        let gathers = self.submit_plans(phase, notes);
        let measures = self.planner.is_disk_short().then(|| self.planner.space_review_due());
        [seals, gathers, measures].into_iter().flatten().min()
    }

    /// Submits the next plan of each lane with room. Returns until when that of the log waits, if it
    /// does. Meanwhile writes are collected in the planner, and the next sync serves them all.
    pub(super) fn submit_plans(
        &mut self,
        phase: ShutdownPhase,
        notes: &mut Notes,
    ) -> Option<Instant> {
        self.group_commit
            .allow_overlap(self.disk.overlaps_commits() && !self.commits_in_etcd_log());
        // At the end no more writes are expected.
        let gathers = self.group_commit_deadline().filter(|_| phase == ShutdownPhase::NotRequested);
        let staged = self.planner.staged().unwrap_or(0);
        if staged > 0 {
            let date = self.host.time().unix().as_millis();
            self.planner.set_time(u64::try_from(date).unwrap_or(u64::MAX));
        }
        if gathers.is_none()
            && let Some(plan) = self.poll_log()
        {
            let left = self.planner.staged().unwrap_or(0);
            // A follower that has truncated its log may have staged less than it had written.
            let begun = self.now();
            self.own_log_due = begun.after(OWN_LOG_DELAY);
            self.group_commit.begin(begun, staged.saturating_sub(left));
            notes.logs(plan.ops.iter().map(DiskOp::written).sum());
            self.submit(plan);
            if self.disk.writes_on_submit() {
                notes.log_written(self.now().since(begun));
            }
        }
        if let Some(plan) = self.planner.poll(Lane::Bulk) {
            self.bulk = self.now();
            self.submit(plan);
        }
        gathers
    }

    /// Until when the log's next plan waits for more writes.
    fn group_commit_deadline(&self) -> Option<Instant> {
        let staged = self.planner.staged()?;
        let until = match self.commits_in_etcd_log() {
            true => Some(self.own_log_due).filter(|due| *due > self.now()),
            false => self.group_commit.until(self.now(), staged),
        };
        until.filter(|_| !GroupCommit::is_large(self.planner.staged_bytes()))
    }

    fn poll_log(&mut self) -> Option<Plan> {
        match self.group_commit.may_overlap() {
            true => self.planner.poll_overlapping(),
            false => self.planner.poll(Lane::Log),
        }
    }

    fn submit(&mut self, plan: Plan) {
        self.plans += 1;
        self.disk.submit(plan);
    }

    /// Waits for the next event; dropping the future loses nothing.
    pub(super) async fn next_event(&mut self) -> FileEvent {
        tokio::select! {
            biased;
            end = self.disk.done() => FileEvent::Plan(end),
            Some(end) = RollbackRunner::done(&mut self.rollback) => FileEvent::EtcdFiles(end),
            Some(copy) = self.spill.done() => FileEvent::Spill(copy),
        }
    }

    /// Processes an event. A failure ends the driver: no message that relies on the lost bytes was
    /// sent, since the node waits for this report.
    pub(super) fn complete(
        &mut self,
        event: FileEvent,
        phase: ShutdownPhase,
        receptions: &mut Receptions,
        notes: &mut Notes,
    ) -> Result<FileProgress, Failure> {
        let mut progress = FileProgress::default();
        match event {
            FileEvent::Plan(end) => progress = self.end_plan(end, phase, receptions, notes)?,
            FileEvent::EtcdFiles(end) => progress.persisted = self.end_etcd_write(end, notes)?,
            FileEvent::Spill(copy) => progress.input = Some(self.end_spill(copy, notes)),
        }
        if phase == ShutdownPhase::Frozen {
            return Ok(FileProgress::default());
        }
        // The other log may have been faster.
        progress.persisted.take_if(|mark| *mark <= self.persisted);
        self.persisted = progress.persisted.unwrap_or(self.persisted);
        Ok(progress)
    }

    fn end_plan(
        &mut self,
        end: Completion,
        phase: ShutdownPhase,
        receptions: &mut Receptions,
        notes: &mut Notes,
    ) -> Result<FileProgress, Failure> {
        let found_no_space = match end.result {
            Err(failure) if failure.may_have_lost_data() => return Err(failure.into()),
            result => result.is_err(),
        };
        self.plans -= 1;
        let now = self.now();
        match end.lane {
            Lane::Log => {
                let staged = self.planner.staged().unwrap_or(0);
                let took = self.group_commit.end(now, staged, || self.disk.queued());
                if !self.commits_in_etcd_log() {
                    notes.synced(took);
                }
                if !self.disk.writes_on_submit() {
                    notes.log_written(took);
                }
            }
            Lane::Bulk => notes.stored(now.since(self.bulk)),
        }
        if let Some((turn, log_bytes_max)) = &self.archive {
            self.planner.hold_log(turn.needed_after(), *log_bytes_max);
        }
        if found_no_space {
            if self.planner.postpone(now, end.plan) {
                receptions.refuse();
            }
            return Ok(FileProgress::default());
        }
        let done = self.planner.done(end.plan);
        if phase == ShutdownPhase::Frozen {
            return Ok(FileProgress::default());
        }
        if let Some(placed) = self.planner.take_received() {
            receptions.stored(self.chunks(placed)?);
        }
        let mut input = None;
        if let Some((mark, placed)) = done.stored {
            notes.checkpoint_synced(now.since(self.bulk));
            // The planner has to see the view after this, to know which files it holds.
            self.planner.expire_space();
            input = Some(Input::Stored { mark, chunks: self.chunks(placed)? });
        }
        // The disk writes a large commit while the one before it is applied.
        if done.persisted > Some(self.persisted)
            && GroupCommit::is_large(self.planner.staged_bytes())
        {
            self.submit_plans(phase, notes);
        }
        Ok(FileProgress { input, persisted: done.persisted })
    }

    fn end_etcd_write(
        &mut self,
        end: EtcdCompletion,
        notes: &mut Notes,
    ) -> Result<Option<Mark>, Failure> {
        let now = self.now();
        let rollback = self.rollback.as_mut().expect("it has submitted the operations");
        let Some((mark, took)) = rollback.completed(now, end, &mut self.planner)? else {
            return Ok(None);
        };
        notes.synced(took);
        Ok(Some(mark))
    }

    fn end_spill(&mut self, copy: io::Result<SpillBatch>, notes: &mut Notes) -> Input {
        let copy = copy.inspect_err(|error| notes.spill_failed(error)).unwrap_or_default();
        self.planner.expire_space();
        Input::Spilled(Box::new(copy))
    }

    /// Stored chunks as parts of their files: memory that the kernel can drop and read again.
    fn chunks(&mut self, placed: Vec<Placed>) -> Result<Vec<Chunk>, Failure> {
        Ok(Placed::read_all(&placed, |file, part| self.disk.read(file, part))?)
    }

    /// Whether commits wait for etcd's log, and not for the member's own.
    fn commits_in_etcd_log(&self) -> bool {
        self.rollback.as_ref().is_some_and(|it| it.machine.is_active())
    }

    fn now(&self) -> Instant {
        self.host.time().now()
    }
}
