//! The driver's part in writing files: it passes plans to the disk, and tells the node what is durable.

use super::{Driver, ShutdownPhase};
use crate::member::way_back::EtcdCompletion;
use keel_core::disk::{DiskOp, Lane};
use keel_core::limits::GROUP_BYTES;
use keel_core::mvcc::Chunk;
use keel_core::planner::Placed;
use keel_core::wal::GroupCommit;
use keel_core::{Input, Instant, Output, Plan};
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
        while let Some(output) = self.way_back.as_mut()?.planner.release() {
            self.plan(output);
        }
        let way_back = self.way_back.as_mut()?;
        let due = way_back.tick(now, &self.node, || self.disk.free_bytes());
        if self.shutdown == ShutdownPhase::Done {
            way_back.planner.seal();
        }
        // What the member's own log has not taken yet stays in memory.
        if self.planner.staged_bytes() < GROUP_BYTES / 2 {
            way_back.submit(now, Lane::Log);
        }
        way_back.submit(now, Lane::Bulk);
        due
    }

    pub(super) fn etcd_files_completed(&mut self, end: EtcdCompletion) -> Result<(), Failure> {
        let now = self.now();
        let way_back = self.way_back.as_mut().expect("it has submitted the operations");
        if let Some((mark, took)) = way_back.completed(now, end)? {
            self.notes.synced(took);
            self.publisher.prepare();
            self.node.step(now, Input::Persisted { mark });
        }
        Ok(())
    }

    /// Whether nothing is in flight that the end of the process has to wait for.
    pub(super) fn is_disk_idle(&self) -> bool {
        self.plans == 0 && self.way_back.as_ref().is_none_or(|it| it.planner.is_settled())
    }

    /// Until when the log's next plan waits for more writes.
    fn group_commit_deadline(&self) -> Option<Instant> {
        // At the end no more writes are expected.
        let staged =
            self.planner.staged().filter(|_| self.shutdown == ShutdownPhase::NotRequested)?;
        let until = match self.way_back {
            Some(_) => Some(self.own_log_due).filter(|due| *due > self.now()),
            None => self.group_commit.until(self.now(), staged),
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
        end.result?;
        self.plans -= 1;
        let now = self.now();
        match end.lane {
            Lane::Log => {
                let staged = self.planner.staged().unwrap_or(0);
                let took = self.group_commit.end(now, staged, || self.disk.queued());
                if self.way_back.is_none() {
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
        let done = self.planner.done(end.plan);
        if let Some(placed) = self.planner.take_received() {
            let chunks = self.chunks(placed)?;
            self.receptions.stored(chunks);
        }
        if let Some((mark, placed)) = done.stored {
            self.notes.checkpoint_synced(now.since(self.bulk));
            let chunks = self.chunks(placed)?;
            self.node.step(now, Input::Stored { mark, chunks });
        }
        if let Some(mark) = done.persisted.filter(|_| self.way_back.is_none()) {
            // The disk writes a large commit while the one before it is applied.
            if GroupCommit::is_large(self.planner.staged_bytes()) {
                self.submit_plans();
            }
            self.publisher.prepare();
            self.node.step(now, Input::Persisted { mark });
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
