//! The last step of a clean stop in rollback mode: etcd gets a database with every committed entry.
//!
//! Leadership and clients have moved by then, and the driver no longer listens to peers. Every write is durable,
//! so a kill meanwhile loses nothing.

use super::Driver;
use super::shutdown::{FINISH_MAX, ShutdownPhase};
use crate::member::rollback::RollbackRunner;
use crate::member::runtime::{DeadlineTimer, ServerRuntime};
use keel_core::Input;
use keel_host::Failure;
use std::time::Duration;

/// A disk that writes less in a second is taken to hang.
const BYTES_PER_SECOND_MIN: u64 = 5_000_000;

impl<H: ServerRuntime> Driver<H> {
    pub(super) async fn write_final_database(&mut self) -> Result<(), Failure> {
        let store_bytes = self.node.view().kv.usage().in_use.cast_unsigned();
        let patience = FINISH_MAX + Duration::from_secs(store_bytes / BYTES_PER_SECOND_MIN);
        let mut timer = self.links.host().runtime.timer();
        timer.set(Some(self.now().after(patience)));
        loop {
            self.freeze_once_applied();
            self.review_space();
            self.files.submit_to_etcd_files(&self.node, &self.publisher, &mut self.notes);
            self.files.vacate();
            self.files.seal();
            self.files.submit_plans(self.shutdown.phase(), &mut self.notes);
            if !self.files.is_busy() {
                break;
            }
            tokio::select! {
                biased;
                event = self.files.next_event() => self.step_file_event(event)?,
                () = timer.due() => break,
            }
        }
        self.files.log_end();
        Ok(())
    }

    /// Applies what is committed. After that the node must rest: a timer could add an entry.
    fn freeze_once_applied(&mut self) {
        if self.shutdown.phase() == ShutdownPhase::Frozen {
            return;
        }
        self.drain();
        while self.node.can_apply() {
            self.node.step(self.now(), Input::Tick);
            self.drain();
        }
        let status = self.node.status();
        if status.applied >= status.commit || self.files.is_settled() {
            self.shutdown.freeze();
            self.files.rollback().into_iter().for_each(RollbackRunner::finish);
        }
    }
}
