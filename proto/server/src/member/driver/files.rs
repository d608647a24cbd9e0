//! The driver's part in writing files: it passes plans to the disk, and tells the node what is durable.

use super::{Driver, ShutdownPhase};
use crate::member::way_back::EtcdCompletion;
use keel_core::disk::{DiskOp, Lane};
use keel_core::mvcc::Chunk;
use keel_core::planner::Placed;
use keel_core::wal::GroupCommit;
use keel_core::{Input, Instant, Mark, Output, Plan};
use keel_host::disk::{Completion, Disk};
use keel_host::{Failure, Host, Time};
use std::time::Duration;

/// The time between two commits to the member's own log while etcd's decides. Nothing waits for them, and each
/// would take the device from one that clients wait for.
const OWN_LOG_DELAY: Duration = Duration::from_millis(50);

impl<H: Host, D: Disk> Driver<H, D> {
    /// Passes an output that is about the member's own files to the planner.
    pub(super) fn plan(&mut self, output: Output) {
        match output {
            Output::Persist { mark, write } => self.planner.persist(mark, write),
            Output::Store { mark, checkpoint } => {
                let begun = self.now();
                self.planner.store(mark, checkpoint);
                self.notes.checkpoint_encoded(self.now().since(begun));
            }
            Output::Defragment => self.planner.defragment(),
            other => unreachable!("{other:?} is not about files"),
        }
    }

    /// Lets the way back work. Returns when it is due again.
    pub(super) fn submit_to_etcd_files(&mut self, now: Instant) -> Option<Instant> {
        while let Some(output) = self.way_back.as_mut()?.rollback.release() {
            self.plan(output);
        }
        let way_back = self.way_back.as_mut()?;
        let due = way_back.rollback.tick(now, &self.node, &self.planner);
        way_back.submit(now, &self.planner);
        way_back.publish(&self.publisher);
        due
    }

    pub(super) fn etcd_files_completed(&mut self, end: EtcdCompletion) -> Result<(), Failure> {
        let now = self.now();
        let way_back = self.way_back.as_mut().expect("it has submitted the operations");
        if let Some((mark, took)) = way_back.completed(now, end, &mut self.planner)? {
            self.notes.synced(took);
            self.report_persisted(now, mark);
        }
        Ok(())
    }

    /// Tells the node that writes are durable, unless the other log has been faster.
    fn report_persisted(&mut self, now: Instant, mark: Mark) {
        if mark > self.persisted && self.shutdown != ShutdownPhase::Frozen {
            self.persisted = mark;
            self.publisher.prepare();
            self.node.step(now, Input::Persisted { mark });
        }
    }

    /// Whether commits wait for etcd's log, and not for the member's own.
    fn commits_in_etcd_log(&self) -> bool {
        self.way_back.as_ref().is_some_and(|it| it.rollback.is_active())
    }

    /// Measures the free space, if that is due.
    pub(super) fn review_space(&mut self, now: Instant) {
        if now < self.planner.space_review_due() {
            return;
        }
        let store_bytes = self.node.view().kv.database_usage().in_use.cast_unsigned();
        let claim = self.way_back.as_ref().map(|it| it.rollback.claim()).unwrap_or_default();
        let inputs = self.planner.review_space(now, self.disk.free_space(), store_bytes, claim);
        if self.planner.is_disk_short() {
            self.disk.reclaim();
        }
        if self.shutdown == ShutdownPhase::NotRequested {
            inputs.into_iter().for_each(|input| self.node.step(now, input));
        }
    }

    /// Whether nothing is in flight that the end of the process has to wait for.
    pub(super) fn is_disk_idle(&self) -> bool {
        self.plans == 0 && self.way_back.as_ref().is_none_or(|it| it.rollback.is_settled())
    }

    /// Until when the log's next plan waits for more writes.
    fn group_commit_deadline(&self) -> Option<Instant> {
        // At the end no more writes are expected.
        let staged =
            self.planner.staged().filter(|_| self.shutdown == ShutdownPhase::NotRequested)?;
        let until = match self.commits_in_etcd_log() {
            true => Some(self.own_log_due).filter(|due| *due > self.now()),
            false => self.group_commit.until(self.now(), staged),
        };
        until.filter(|_| !GroupCommit::is_large(self.planner.staged_bytes()))
    }

    /// Submits the next plan of each idle lane. Returns until when that of the log waits, if it
    /// does. A lane has one plan in flight: writes during a sync are collected in the planner, and
    /// the next sync serves them all.
    pub(super) fn submit_plans(&mut self) -> Option<Instant> {
        let gathers = self.group_commit_deadline();
        let staged = self.planner.staged().unwrap_or(0);
        if staged > 0 {
            let date = self.links.host().time().unix().as_millis();
            self.planner.set_time(u64::try_from(date).unwrap_or(u64::MAX));
        }
        if gathers.is_none()
            && let Some(plan) = self.planner.poll(Lane::Log)
        {
            let left = self.planner.staged().unwrap_or(0);
            // A follower that has truncated its log may have staged less than it had written.
            let begun = self.now();
            self.own_log_due = begun.after(OWN_LOG_DELAY);
            self.group_commit.begin(begun, staged.saturating_sub(left));
            self.notes.logs(plan.ops.iter().map(DiskOp::written).sum());
            self.submit(plan);
            if self.disk.writes_on_submit() {
                self.notes.log_written(self.now().since(begun));
            }
        }
        if let Some(plan) = self.planner.poll(Lane::Bulk) {
            self.bulk = self.now();
            self.submit(plan);
        }
        gathers
    }

    fn submit(&mut self, plan: Plan) {
        self.plans += 1;
        self.disk.submit(plan);
    }

    /// Reports to the node what is durable. A failure ends the driver: no message that relies on
    /// the lost bytes was sent, since the node waits for this report.
    pub(super) fn completed(&mut self, end: Completion) -> Result<(), Failure> {
        let found_no_space = match end.result {
            Err(failure) if failure.ends_lane() => return Err(failure.into()),
            result => result.is_err(),
        };
        self.plans -= 1;
        let now = self.now();
        match end.lane {
            Lane::Log => {
                let staged = self.planner.staged().unwrap_or(0);
                let took = self.group_commit.end(now, staged, || self.disk.queued());
                if !self.commits_in_etcd_log() {
                    self.notes.synced(took);
                }
                if !self.disk.writes_on_submit() {
                    self.notes.log_written(took);
                }
            }
            Lane::Bulk => self.notes.stored(now.since(self.bulk)),
        }
        if let Some((turn, log_bytes_max)) = &self.archive {
            self.planner.hold_log(turn.needed_after(), *log_bytes_max);
        }
        if found_no_space {
            if self.planner.postpone(now, end.plan) {
                self.receptions.refuse();
            }
            return Ok(());
        }
        let done = self.planner.done(end.plan);
        if self.shutdown == ShutdownPhase::Frozen {
            return Ok(());
        }
        if let Some(placed) = self.planner.take_received() {
            let chunks = self.chunks(placed)?;
            self.receptions.stored(chunks);
        }
        if let Some((mark, placed)) = done.stored {
            self.notes.checkpoint_synced(now.since(self.bulk));
            let chunks = self.chunks(placed)?;
            self.node.step(now, Input::Stored { mark, chunks });
        }
        if let Some(mark) = done.persisted.filter(|mark| *mark > self.persisted) {
            // The disk writes a large commit while the one before it is applied.
            if GroupCommit::is_large(self.planner.staged_bytes()) {
                self.submit_plans();
            }
            self.report_persisted(now, mark);
        }
        Ok(())
    }

    /// Stored chunks as parts of their files: memory that the kernel can drop and read again.
    fn chunks(&mut self, placed: Vec<Placed>) -> Result<Vec<Chunk>, Failure> {
        let chunk = |Placed { number, version, file, at, len }| {
            Ok(Chunk { number, version, bytes: self.disk.read(file, at..at + len)? })
        };
        placed.into_iter().map(chunk).collect()
    }
}
