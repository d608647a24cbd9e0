//! Threads for jobs that write to a spill. Each has its own, since it may wait long for a peer.

use crate::mapped::create_spill;
use keel_host::disk::SpillJob;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{io, thread};

#[derive(Debug, Default)]
pub(super) struct SpillThreads {
    /// Held while a spill is created. Other jobs fail meanwhile, so no threads pile up at a stalled disk.
    creating: Arc<Mutex<()>>,
}

impl SpillThreads {
    /// Starts a job with a spill in `dir`. If the system gives no thread, the job is dropped.
    pub(super) fn start(&self, dir: PathBuf, job: SpillJob) {
        let creating = Arc::clone(&self.creating);
        let body = move || {
            let spill = match creating.try_lock() {
                Ok(_creating) => create_spill(&dir),
                Err(_) => Err(io::Error::other("an earlier snapshot still waits for the disk")),
            };
            let executor = tokio::runtime::Builder::new_current_thread().build();
            executor.map(|executor| executor.block_on(job(spill)))
        };
        let _ = thread::Builder::new().name(String::from("keel-snapshot")).spawn(body);
    }
}
