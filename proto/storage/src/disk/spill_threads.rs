//! Threads for jobs that write to a spill. Each has its own, since it may wait long for a peer.

use super::files::Files;
use crate::mapped::create_spill;
use bytes::Bytes;
use keel_core::storage::disk_budget::{Demand, DiskBudget, SpacePriority};
use keel_core::storage::planner::FileOptions;
use keel_host::storage::SpillJob;
use keel_wire::files::Spill;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use std::{io, thread};

/// The bytes between two checks of the disk budget.
const CHECK_BYTES: usize = 1024 * 1024;
/// How long a spill waits for the member to give up what matters less.
const ROOM_POLLS: usize = 30;
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct SpillThreads {
    /// Held while a spill is created. Other jobs fail meanwhile, so no threads pile up at a stalled disk.
    creating: Arc<Mutex<()>>,
}

impl SpillThreads {
    /// Starts a job with a spill in `dir`. If the system gives no thread, the job is dropped.
    pub(super) fn start(&self, files: Weak<Files>, dir: PathBuf, job: SpillJob) {
        let creating = Arc::clone(&self.creating);
        let body = move || {
            let spill = match creating.try_lock() {
                Ok(_creating) => budgeted_spill(files, dir, ROOM_POLLS),
                Err(_) => Err(io::Error::other("an earlier snapshot still waits for the disk")),
            };
            let executor = tokio::runtime::Builder::new_current_thread().build();
            executor.map(|executor| executor.block_on(job(spill)))
        };
        let _ = thread::Builder::new().name(String::from("keel-snapshot")).spawn(body);
    }
}

/// A spill that leaves the member its reserve. Without room it checks so many more times before it fails.
pub(super) fn budgeted_spill(
    files: Weak<Files>,
    dir: PathBuf,
    polls: usize,
) -> io::Result<Box<dyn Spill>> {
    Ok(Box::new(BudgetedSpill { file: create_spill(&dir)?, files, dir, polls, unchecked: 0 }))
}

struct BudgetedSpill {
    file: Box<dyn Spill>,
    files: Weak<Files>,
    dir: PathBuf,
    polls: usize,
    unchecked: usize,
}

impl BudgetedSpill {
    fn wait_for_room(&self) -> io::Result<()> {
        let mut polls = 0..self.polls;
        loop {
            let free = self.files.upgrade().ok_or(io::ErrorKind::Interrupted)?.free_space();
            let budget = DiskBudget::new(&FileOptions::default(), free);
            match budget.admit(SpacePriority::Data, Demand::NONE) {
                Ok(()) => return Ok(()),
                Err(_) if polls.next().is_some() => thread::sleep(ROOM_POLL_INTERVAL),
                Err(_) => {
                    let dir = self.dir.display();
                    let line = format!(
                        "this member's disk has no room for the state: free space at {dir}"
                    );
                    return Err(io::Error::new(io::ErrorKind::StorageFull, line));
                }
            }
        }
    }
}

impl Spill for BudgetedSpill {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unchecked += bytes.len();
        if self.unchecked >= CHECK_BYTES {
            self.unchecked = 0;
            self.wait_for_room()?;
        }
        self.file.append(bytes)
    }

    fn share(&mut self) -> io::Result<Bytes> {
        self.file.share()
    }

    /// The chunks get a file of their own, so that the received database is freed before their checkpoint.
    fn begin_state(&mut self) -> io::Result<()> {
        self.file = create_spill(&self.dir)?;
        Ok(())
    }
}
