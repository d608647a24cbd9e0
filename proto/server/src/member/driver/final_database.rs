//! The last step of a clean stop in rollback mode: etcd gets a database with every committed entry.
//!
//! Leadership and clients have moved by then, and the driver no longer listens to peers. Every write is durable,
//! so a kill meanwhile loses nothing.

use super::{Driver, FINISH_MAX, ShutdownPhase};
use crate::member::runtime::{DeadlineTimer, ServerRuntime};
use crate::member::way_back::WayBack;
use keel_core::Input;
use keel_host::Failure;
use keel_host::disk::Disk;
use std::time::Duration;

/// A disk that writes less in a second is taken to hang.
const BYTES_PER_SECOND_MIN: u64 = 5_000_000;

impl<H: ServerRuntime, D: Disk> Driver<H, D> {
    pub(super) async fn write_final_database(&mut self) -> Result<(), Failure> {
        let store_bytes = self.node.view().kv.usage().in_use.cast_unsigned();
        let patience = FINISH_MAX + Duration::from_secs(store_bytes / BYTES_PER_SECOND_MIN);
        let mut timer = self.links.host().runtime.timer();
        timer.set(Some(self.now().after(patience)));
        loop {
            self.freeze_once_applied();
            let now = self.now();
            self.review_space(now);
            self.submit_to_etcd_files(now);
            self.planner.seal();
            self.submit_plans();
            if self.plans == 0 && !self.way_back.as_ref().is_some_and(|it| it.rollback.is_busy()) {
                break;
            }
            tokio::select! {
                biased;
                end = self.disk.done() => self.completed(end)?,
                Some(end) = WayBack::done(&mut self.way_back) => self.etcd_files_completed(end)?,
                () = timer.due() => break,
            }
        }
        self.way_back.iter().for_each(WayBack::log_end);
        Ok(())
    }

    /// Applies what is committed. After that the node must rest: a timer could add an entry.
    fn freeze_once_applied(&mut self) {
        if self.shutdown == ShutdownPhase::Frozen {
            return;
        }
        self.drain();
        while self.node.can_apply() {
            self.node.step(self.now(), Input::Tick);
            self.drain();
        }
        let status = self.node.status();
        if status.applied >= status.commit || self.is_disk_idle() {
            self.shutdown = ShutdownPhase::Frozen;
            self.way_back.iter_mut().for_each(WayBack::finish);
        }
    }
}
