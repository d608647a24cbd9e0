//! The driver's part in receiving a snapshot.

use super::Driver;
use super::reception::{ReceptionCall, refuse_unread};
use crate::member::links::{DatabaseImport, receive_database};
use crate::peer::DatabasePart;
use crate::peer::snapshot::SnapshotAnnouncement;
use keel_core::storage::state::StateDecoder;
use keel_core::{Index, Instant};
use keel_host::{Failure, Host, Time};
use tokio::sync::{mpsc, oneshot};

impl<H: Host> Driver<H> {
    /// Starts the task for the form that the first piece shows.
    pub(super) fn receive_snapshot(
        &mut self,
        announced: SnapshotAnnouncement,
        mut pieces: mpsc::Receiver<DatabasePart>,
        answer: oneshot::Sender<Result<(), String>>,
    ) {
        let Ok(DatabasePart::Bytes(first)) = pieces.try_recv() else { return };
        let (host, (inputs, metrics)) = (self.links.host(), self.links.inputs_and_metrics());
        let (time, (planner, disk)) = (host.time().clone(), self.files.planner_and_disk());
        if StateDecoder::recognizes(&first) {
            let (now, free) = (time.now(), disk.free_space().state());
            // A member with a log may be freeing space, or need a smaller snapshot next.
            if self.node.last_entry().1 == Index(0) && self.receptions.lacks_room(now, free) {
                return host.spawn(refuse_unread(time, answer));
            }
            self.publisher.set_snapshot_refused(false);
            let task = self.receptions.begin(planner, metrics, (now, free));
            return host.spawn(task.run(time, announced, (first, pieces), answer));
        }
        let run = |job| disk.run_with_spill(job);
        let import = DatabaseImport::start(self.links.cluster(), announced, first, run);
        host.spawn(receive_database(time, import, pieces, (inputs, metrics), answer));
    }

    pub(super) fn step_reception(
        &mut self,
        now: Instant,
        call: ReceptionCall,
    ) -> Result<(), Failure> {
        match call {
            ReceptionCall::Store(reception, chunks, reply) => {
                let (planner, disk) = self.files.planner_and_disk();
                self.receptions.store(
                    planner,
                    (reception, chunks),
                    reply,
                    disk.free_space().state(),
                );
            }
            ReceptionCall::End(reception, result) => {
                self.publisher.set_snapshot_refused(self.receptions.was_refused);
                let before = self.node.lineage();
                self.step_peer_input(now, result)?;
                let installed_as = Some(self.node.lineage()).filter(|lineage| *lineage != before);
                let (planner, _) = self.files.planner_and_disk();
                planner.end_reception(reception, installed_as);
            }
        }
        Ok(())
    }
}
