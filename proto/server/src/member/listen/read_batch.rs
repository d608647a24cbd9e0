//! Batches linearizable reads: with several shards, those that a shard's clients request in one
//! turn of its executor go to the driver as one.
//!
//! ```text
//!   services ── Handle::read ──► batch ──► one Input::Read ──► driver
//!            ◄── a local wake-up each ◄── one state for all reads ◄──
//! ```
//!
//! The node makes one quorum round for all waiting reads in any case. Batching saves a ticket and a
//! wake-up across threads for each, and the responses of a connection are sent together instead of
//! one by one.

use crate::Handle;
use crate::node::handle::{ReadWaiter, into_read_view};
use keel_core::{Input, Ticket};
use keel_host::Host;
use tokio::sync::mpsc;

/// The most reads in one batch.
const TOGETHER: usize = 1024;

impl Handle {
    /// The same handle for the services of one shard, on whose thread this is called.
    #[must_use]
    pub(crate) fn with_batched_reads<H: Host>(&self, host: &H) -> Handle {
        let (sender, askers) = mpsc::unbounded_channel();
        host.spawn(gather(host.clone(), self.clone(), askers));
        self.with_read_batcher(sender)
    }
}

/// Sends batches of reads until no handle is left.
async fn gather<H: Host>(host: H, handle: Handle, mut askers: mpsc::UnboundedReceiver<ReadWaiter>) {
    loop {
        let mut together = Vec::new();
        if askers.recv_many(&mut together, TOGETHER).await == 0 {
            return;
        }
        let ticket = Ticket(handle.next_id());
        // Not awaited here: later reads must not wait for earlier ones.
        let reply = handle.submit_input(ticket, Input::Read { ticket });
        host.spawn(async move {
            let point = match reply {
                Ok(reply) => reply.await.map(into_read_view),
                Err(refusal) => Err(refusal),
            };
            for asker in together {
                // The caller may have gone.
                let _ = asker.send(point.clone());
            }
        });
    }
}
