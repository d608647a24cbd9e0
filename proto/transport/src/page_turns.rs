//! Turns for the pages of one port on one shard: one page begins each time that the shard has looked at its sockets.
//!
//! A request of a few bytes may cost milliseconds, as that for the metrics does, so the limit on what a connection
//! reads in one turn does not bound it. These turns are apart from those of large reads, so that a probe does not wait
//! behind lists, nor behind the pages of another port.

use keel_host::yield_to_sockets;
use tokio::sync::{Notify, Semaphore};

pub(crate) struct PageTurns {
    /// A turn is not held and not returned, so a connection that is not polled delays nobody.
    turns: Semaphore,
    was_taken: Notify,
}

impl PageTurns {
    pub(crate) fn new() -> PageTurns {
        PageTurns { turns: Semaphore::new(1), was_taken: Notify::new() }
    }

    /// Waits for a turn. On a quiet port one is ready.
    pub(crate) async fn take(&self) {
        self.turns.acquire().await.expect("nobody closes it").forget();
        self.was_taken.notify_one();
    }

    /// Gives turns for ever.
    pub(crate) async fn give(&self) {
        loop {
            self.was_taken.notified().await;
            while self.turns.available_permits() == 0 {
                yield_to_sockets().await;
                self.turns.add_permits(1);
            }
        }
    }
}
