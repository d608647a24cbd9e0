//! The driver's part in a spill: a thread copies the batch to a temporary file, and maps that.

use super::Driver;
use keel_core::{Input, SpillBatch};
use keel_host::Host;
use keel_host::disk::{Disk, SpillJob};
use keel_wire::files::Spill;
use keel_wire::messages::convert::decode_entry;
use std::io;
use tokio::sync::oneshot;

/// The spill in progress, if there is one.
#[derive(Debug, Default)]
pub(in crate::member) struct PendingSpill(Option<oneshot::Receiver<io::Result<SpillBatch>>>);

impl PendingSpill {
    /// Waits for its end; dropping the future loses nothing.
    pub(super) async fn done(&mut self) -> Option<io::Result<SpillBatch>> {
        let copy = self.0.as_mut()?.await;
        self.0 = None;
        Some(copy.unwrap_or_else(|_| Err(io::Error::other("no thread could be started"))))
    }
}

impl<H: Host, D: Disk> Driver<H, D> {
    pub(super) fn begin_spill(&mut self, batch: SpillBatch) {
        if !self.planner.has_room_to_spill(&batch) {
            return self.end_spill(Err(io::ErrorKind::StorageFull.into()));
        }
        let (done, pending) = oneshot::channel();
        let job: SpillJob = Box::new(move |file| {
            Box::pin(async move { drop(done.send(file.and_then(|file| copy(batch, file)))) })
        });
        self.spill = PendingSpill(Some(pending));
        self.links.host().spawn(self.disk.run_with_spill(job));
    }

    pub(super) fn end_spill(&mut self, copy: io::Result<SpillBatch>) {
        let copy = copy.inspect_err(|error| self.notes.spill_failed(error)).unwrap_or_default();
        self.planner.expire_space();
        self.node.step(self.now(), Input::Spilled(Box::new(copy)));
    }
}

fn copy(batch: SpillBatch, mut file: Box<dyn Spill>) -> io::Result<SpillBatch> {
    batch.pieces().try_for_each(|piece| file.append(piece))?;
    Ok(batch.moved_to(file.share()?, |raw| decode_entry(raw).ok()))
}
