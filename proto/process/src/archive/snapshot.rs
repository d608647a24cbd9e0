//! The snapshot of the checkpoint that is being uploaded.
//!
//! It keeps removed state files on the member's disk. The store comes first, so a task of its own drops the snapshot
//! when writes need that room, even while a request to the object store hangs.

use crate::clock::SystemClock;
use keel_host::Time;
use keel_server::archive::ArchiveParts;
use keel_wire::files::bbolt::Export;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How often the task looks whether writes need the room. They are waiting by then.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

const GIVEN_UP: &str = "the archive gives up a checkpoint because writes need its disk space, and takes another \
    later: check the archive's store, or enlarge the disk";

/// A snapshot that may be gone after any wait. The default holds none.
#[derive(Default)]
pub struct HeldSnapshot(Arc<Mutex<Option<Export>>>);

impl HeldSnapshot {
    /// Holds a snapshot until writes need its disk space.
    pub fn new(file: Export, parts: &ArchiveParts) -> HeldSnapshot {
        let (held, clock) = (Arc::new(Mutex::new(Some(file))), SystemClock::new());
        let (watched, turn, logger) =
            (Arc::downgrade(&held), parts.turn.clone(), parts.logger.clone());
        tokio::spawn(async move {
            while watched.strong_count() > 0 && !turn.must_give_way() {
                clock.sleep(REVIEW_INTERVAL).await;
            }
            if let Some(held) = watched.upgrade() {
                HeldSnapshot(held).file().take();
                logger.warn(GIVEN_UP, &[]);
            }
        });
        HeldSnapshot(held)
    }

    pub(super) fn file(&self) -> MutexGuard<'_, Option<Export>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
