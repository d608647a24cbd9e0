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
//! Plans that only append to the tail overlap, since each write makes itself durable. They are reported in
//! order, and any other plan waits for them.
//!
//! If direct I/O is not possible, that thread copies batches into the page cache, and the ring syncs them.

use crate::direct_log::{DirectSegment, is_direct_io_unavailable};
use crate::executor::{spawn, spawn_blocking, to_io_error};
use crate::reactor::on_ring;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use glommio::io::BufferedFile;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_host::disk::{Completion, DiskFailure, LogFiles, LogLane, after_a_failure};
use std::cell::Cell;
use std::os::fd::{FromRawFd, IntoRawFd};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::{fs, io};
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
    let direct_io = Rc::new(Cell::new(true));
    let commits = CommitTask {
        files: Arc::downgrade(&files),
        report,
        has_failed: false,
        direct_io: Rc::clone(&direct_io),
        tail: None,
        appended_end: 0,
        last_synced: None,
    };
    spawn(commits.run(inbox)).detach();
    Ok(Box::new(RingLane { plans, direct_io }))
}

/// The disk's side of the lane.
#[derive(Debug)]
struct RingLane {
    plans: mpsc::UnboundedSender<(u64, PlanRest)>,
    direct_io: Rc<Cell<bool>>,
}

impl LogLane for RingLane {
    fn submit(&mut self, plan: u64, rest: PlanRest) {
        self.plans.send((plan, rest)).expect("the task ends only when this end is gone");
    }

    fn overlaps_commits(&self) -> bool {
        self.direct_io.get()
    }
}

/// A plan that only writes a batch to the tail, and perhaps syncs it.
struct Append {
    plan: u64,
    ops: Vec<DiskOp>,
    file: File,
}

impl Append {
    async fn write_to(self, tail: Rc<DirectSegment>) -> (Append, io::Result<()>) {
        let DiskOp::Write { at, bytes, .. } = &self.ops[0] else { unreachable!("it is an append") };
        let wrote = tail.write(*at, bytes).await;
        (self, wrote)
    }
}

/// Carries out plans of the log.
struct CommitTask {
    /// Between two plans only the disk holds the files, and with them the lock of the directory.
    files: Weak<dyn LogFiles>,
    report: mpsc::UnboundedSender<Completion>,
    /// After a failure every later plan fails as well.
    has_failed: bool,
    /// Whether direct I/O is in use. It is until the first batch for which it is not possible.
    direct_io: Rc<Cell<bool>>,
    /// The segment that batches are written to.
    tail: Option<Rc<DirectSegment>>,
    /// Where the appends end that may be in flight.
    appended_end: u64,
    /// The file that was synced last, and its counterpart on the ring.
    last_synced: Option<(Arc<fs::File>, BufferedFile)>,
}

impl CommitTask {
    /// Carries out plans until the disk is dropped, which each `None` here means.
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<(u64, PlanRest)>) -> Option<()> {
        let mut appends = FuturesOrdered::new();
        loop {
            let (plan, rest) = tokio::select! {
                biased;
                Some(oldest) = appends.next() => {
                    self.end_append(oldest, &mut appends).await?;
                    continue;
                }
                next = inbox.recv() => next?,
            };
            match (rest.as_ref().ok().and_then(|ops| self.begin_append(ops)), rest) {
                (Some((file, tail)), Ok(ops)) => {
                    appends.push_back(Append { plan, ops, file }.write_to(tail));
                }
                (_, rest) => {
                    while let Some(oldest) = appends.next().await {
                        self.end_append(oldest, &mut appends).await?;
                    }
                    self.carry_out_alone(plan, rest).await?;
                }
            }
        }
    }

    /// The segment to which a plan appends, if it may overlap those in flight.
    fn begin_append(&mut self, ops: &[DiskOp]) -> Option<(File, Rc<DirectSegment>)> {
        let [DiskOp::Write { file, at, .. }, ref rest @ ..] = *ops else { return None };
        let tail = self.tail.as_ref().filter(|_| !self.has_failed)?;
        let is_append = at >= self.appended_end
            && rest.iter().all(|op| *op == DiskOp::Sync { file })
            && tail.is_same_file(&self.files.upgrade()?.handle(file).ok()?);
        is_append.then(|| {
            self.appended_end = at + ops[0].written() as u64;
            (file, Rc::clone(tail))
        })
    }

    /// Reports the oldest append. If it has failed, so do the later ones, or all are repeated through the page
    /// cache.
    async fn end_append(
        &mut self,
        (oldest, wrote): (Append, io::Result<()>),
        later: &mut FuturesOrdered<impl Future<Output = (Append, io::Result<()>)>>,
    ) -> Option<()> {
        let files = self.files.upgrade()?;
        if wrote.is_ok() {
            if matches!(oldest.ops[..], [.., DiskOp::Sync { .. }]) {
                files.committed();
            }
            return self.complete(oldest.plan, Ok(()));
        }
        self.direct_io.set(false);
        self.tail = None;
        // The page cache must not be used beside direct writes.
        let later: Vec<_> = later.collect().await;
        for (Append { plan, ops, file }, wrote) in [(oldest, wrote)].into_iter().chain(later) {
            let failure = wrote.err().filter(|error| !is_direct_io_unavailable(error));
            let rest = failure.map_or(Ok(ops), |error| Err(files.failure("write", file, error)));
            self.carry_out_alone(plan, rest).await?;
        }
        Some(())
    }

    /// Carries out and reports a plan while nothing else is in flight.
    async fn carry_out_alone(&mut self, plan: u64, rest: PlanRest) -> Option<()> {
        self.appended_end = 0;
        let result = match rest {
            _ if self.has_failed => Err(after_a_failure()),
            Ok(ops) => self.carry_out(&self.files.upgrade()?, ops).await,
            Err(failure) => Err(failure),
        };
        self.complete(plan, result)
    }

    fn complete(&mut self, plan: u64, result: Result<(), DiskFailure>) -> Option<()> {
        self.has_failed |= result.as_ref().is_err_and(DiskFailure::may_have_lost_data);
        self.report.send(Completion { plan, lane: Lane::Log, result }).ok()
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
                DiskOp::Write { file, at, bytes } if self.direct_io.get() => {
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
                _ => Rc::new(DirectSegment::begin(handle).await?),
            };
            tail.write(at, pieces).await?;
            // A file that was synced before would stay open, and keep its space when it is removed.
            (self.tail, self.last_synced) = (Some(tail), None);
            Ok(())
        };
        match wrote.await {
            Ok(()) => {}
            Err(error) if is_direct_io_unavailable(&error) => self.direct_io.set(false),
            Err(error) => return Err(files.failure("write", file, error)),
        }
        Ok(self.direct_io.get())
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
        while let Err(error) = on_ring(ring.fdatasync()).await.map_err(to_io_error) {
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
    spawn_blocking(work).await.expect("the thread lives as long as the executor")
}

/// Duplicates an open file for the ring.
fn to_ring_file(handle: &fs::File) -> io::Result<BufferedFile> {
    let twin = handle.try_clone()?;
    // SAFETY: the descriptor was just duplicated from an open file, and `into_raw_fd` gave up its
    // only owner. The new `BufferedFile` owns it and closes it.
    Ok(unsafe { BufferedFile::from_raw_fd(twin.into_raw_fd()) })
}

#[cfg(test)]
mod tests;
