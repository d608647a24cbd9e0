//! The driver's part in a spill: a thread copies the batch to a temporary file, and maps that.

use keel_core::SpillBatch;
use keel_host::storage::SpillJob;
use keel_wire::files::Spill;
use keel_wire::messages::convert::decode_entry;
use std::io;
use tokio::sync::oneshot;

/// The spill in progress, if there is one.
#[derive(Debug, Default)]
pub(super) struct PendingSpill(Option<oneshot::Receiver<io::Result<SpillBatch>>>);

impl PendingSpill {
    /// Returns the work for the thread.
    pub(super) fn begin(&mut self, batch: SpillBatch) -> SpillJob {
        let (done, pending) = oneshot::channel();
        self.0 = Some(pending);
        Box::new(move |file| {
            Box::pin(async move { drop(done.send(file.and_then(|file| copy(batch, file)))) })
        })
    }

    /// Waits for its end; dropping the future loses nothing.
    pub(super) async fn done(&mut self) -> Option<io::Result<SpillBatch>> {
        let copy = self.0.as_mut()?.await;
        self.0 = None;
        Some(copy.unwrap_or_else(|_| Err(io::Error::other("no thread could be started"))))
    }
}

fn copy(batch: SpillBatch, mut file: Box<dyn Spill>) -> io::Result<SpillBatch> {
    batch.pieces().try_for_each(|piece| file.append(piece))?;
    Ok(batch.moved_to(file.share()?, |raw| decode_entry(raw).ok()))
}
