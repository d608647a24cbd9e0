//! The log lane of the disk on io_uring, which makes commits durable.
//!
//! ```text
//!   disk ──submit(plan)──► one task: the ring writes the batch, durably ───────────┐
//!                                    what else blocks: the executor's pool thread ─┤
//!   disk ◄──────────────────────── report ◄────────────────────────────────────────┘
//! ```
//!
//! The rest of the disk (file names, mappings, background writes) does not depend on an executor
//! and is passed in by the caller. No thread waits for the device: the kernel tells the ring when a
//! batch is durable. Operations that block and have no counterpart in glommio's ring, such as the
//! creation of a segment that was not prepared in time, run on a thread.
//!
//! If direct I/O is not possible, that thread copies batches into the page cache, and the ring syncs them.

use crate::direct_log::{DirectSegment, is_direct_io_unavailable};
use crate::executor::{spawn, to_io_error};
use bytes::Bytes;
use glommio::io::BufferedFile;
use keel_core::disk::{DiskOp, File, Lane};
use keel_host::disk::{Completion, DiskFailure, LogFiles, LogLane, after_a_failure};
use std::fs;
use std::io;
use std::os::fd::{FromRawFd, IntoRawFd};
use std::sync::{Arc, Weak};
use tokio::sync::mpsc;

/// The operations of a plan, or the error that has already occurred.
type PlanRest = Result<Vec<DiskOp>, DiskFailure>;

/// Creates a log lane on the ring of the calling executor. It ends when the disk drops it. This
/// function is a [`MakeLane`](keel_host::disk::MakeLane).
///
/// # Errors
///
/// None.
pub fn ring_lane(
    files: Arc<dyn LogFiles>,
    report: mpsc::UnboundedSender<Completion>,
) -> Result<Box<dyn LogLane>, DiskFailure> {
    let (plans, inbox) = mpsc::unbounded_channel();
    let commits = CommitTask { direct_io: true, tail: None, last_synced: None };
    spawn(commits.carry_out_plans(Arc::downgrade(&files), inbox, report)).detach();
    Ok(Box::new(RingLane { plans }))
}

/// The disk's side of the lane.
#[derive(Debug)]
struct RingLane {
    plans: mpsc::UnboundedSender<(u64, PlanRest)>,
}

impl LogLane for RingLane {
    fn submit(&mut self, plan: u64, rest: PlanRest) {
        self.plans.send((plan, rest)).expect("the task ends only when this end is gone");
    }
}

/// Carries out plans of the log, one at a time.
struct CommitTask {
    /// Whether direct I/O is in use. It is until the first batch for which it is not possible.
    direct_io: bool,
    /// The segment that batches are written to.
    tail: Option<DirectSegment>,
    /// The file that was synced last, and its counterpart on the ring.
    last_synced: Option<(Arc<fs::File>, BufferedFile)>,
}

impl CommitTask {
    /// Carries out plans until the sender is dropped. After a failure every later plan fails as
    /// well. Between two plans only the disk holds the files, and with them the lock of the
    /// directory.
    async fn carry_out_plans(
        mut self,
        files: Weak<dyn LogFiles>,
        mut inbox: mpsc::UnboundedReceiver<(u64, PlanRest)>,
        report: mpsc::UnboundedSender<Completion>,
    ) {
        let mut failed = false;
        while let Some((plan, rest)) = inbox.recv().await {
            let Some(files) = files.upgrade() else { return };
            let result = match rest {
                _ if failed => Err(after_a_failure()),
                Ok(ops) => self.carry_out(&files, ops).await,
                Err(failure) => Err(failure),
            };
            failed |= result.as_ref().is_err_and(DiskFailure::ends_lane);
            if report.send(Completion { plan, lane: Lane::Log, result }).is_err() {
                return;
            }
        }
    }

    /// Carries out a plan's operations in order.
    async fn carry_out(
        &mut self,
        files: &Arc<dyn LogFiles>,
        ops: Vec<DiskOp>,
    ) -> Result<(), DiskFailure> {
        let mut slow = Vec::new();
        let mut durable = None;
        for op in ops {
            match op {
                DiskOp::Write { file, at, bytes } if self.direct_io => {
                    run_blocking(files, std::mem::take(&mut slow)).await?;
                    durable = self.write(&**files, file, at, &bytes).await?.then_some(file);
                    if durable.is_none() {
                        slow.push(DiskOp::Write { file, at, bytes });
                    }
                }
                DiskOp::Sync { file } if durable == Some(file) => files.committed(),
                DiskOp::Sync { file } => {
                    run_blocking(files, std::mem::take(&mut slow)).await?;
                    self.sync(&**files, file).await?;
                }
                op => slow.push(op),
            }
        }
        run_blocking(files, slow).await
    }

    /// Writes a batch durably with direct I/O. Returns false if that is not possible; then it is
    /// not tried again.
    async fn write(
        &mut self,
        files: &dyn LogFiles,
        file: File,
        at: u64,
        pieces: &[Bytes],
    ) -> Result<bool, DiskFailure> {
        let handle = files.handle(file)?;
        let wrote = async {
            let tail = match self.tail.take() {
                Some(tail) if tail.is_same_file(&handle) => tail,
                _ => DirectSegment::begin(handle).await?,
            };
            tail.write(at, pieces).await?;
            // A file that was synced before would stay open, and keep its space when it is removed.
            (self.tail, self.last_synced) = (Some(tail), None);
            Ok(())
        };
        match wrote.await {
            Ok(()) => {}
            Err(error) if is_direct_io_unavailable(&error) => self.direct_io = false,
            Err(error) => return Err(files.failure("write", file, error)),
        }
        Ok(self.direct_io)
    }

    /// Syncs a file. The ring passes the sync to the kernel, and no thread of this process waits.
    async fn sync(&mut self, files: &dyn LogFiles, file: File) -> Result<(), DiskFailure> {
        let fail = |error| files.failure("fdatasync", file, error);
        let handle = files.handle(file)?;
        let known = self.last_synced.take().filter(|(known, _)| Arc::ptr_eq(known, &handle));
        let (_, ring) = match known {
            Some(known) => self.last_synced.insert(known),
            None => {
                let ring = to_ring_file(&handle).map_err(fail)?;
                self.last_synced.insert((handle, ring))
            }
        };
        // Some file systems, such as NFS and FUSE, interrupt the call at a signal, which is no
        // failure.
        while let Err(error) = ring.fdatasync().await.map_err(to_io_error) {
            if error.kind() != io::ErrorKind::Interrupted {
                return Err(fail(error));
            }
        }
        files.committed();
        Ok(())
    }
}

/// Carries out blocking operations on a thread.
async fn run_blocking(files: &Arc<dyn LogFiles>, ops: Vec<DiskOp>) -> Result<(), DiskFailure> {
    if ops.is_empty() {
        return Ok(());
    }
    let files = Arc::clone(files);
    let work = move || ops.iter().try_for_each(|op| files.carry_out(Lane::Log, op));
    glommio::executor().spawn_blocking(work).await
}

/// Duplicates an open file for the ring.
fn to_ring_file(handle: &fs::File) -> io::Result<BufferedFile> {
    let twin = handle.try_clone()?;
    // SAFETY: the descriptor was just duplicated from an open file, and `into_raw_fd` gave up its
    // only owner. The new `BufferedFile` owns it and closes it.
    Ok(unsafe { BufferedFile::from_raw_fd(twin.into_raw_fd()) })
}
