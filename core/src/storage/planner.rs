//! The planner of the log and the state files.
//!
//! It turns [`Output::Persist`](crate::Output) and [`Output::Store`](crate::Output) into [`Plan`]s
//! of [`DiskOp`]s. After each call, its driver polls both lanes, executes the operations of each
//! plan in order and reports [`Planner::done`]. If an operation fails, the driver ends the process,
//! unless it can [postpone](Planner::postpone) the plan.
//! Each lane has one plan in flight, unless the driver lets commits overlap, and neither waits for the
//! other. The log's plans are urgent.
//! The plans of the bulk lane are small; the driver pauses between them and starts the write-back
//! of each, because flushing much data at once stalls every commit.
//!
//! Before it polls, the driver tells the time with [`Planner::tick`], so that an idle log is sealed.

pub(crate) mod layout;
mod reclaim;
mod recovery;
mod salvage;
mod space;

pub use layout::{FileOptions, Placed};
pub use recovery::{Recovered, Recovery};
pub use salvage::{Salvaged, salvage, salvage_skipping_damage};
pub use space::RollbackClaim;

use super::disk::{Damage, DiskOp, File, Lane};
use super::disk_budget::{Demand, FreeSpace, SpacePriority};
use super::state::image::CheckpointImage;
use super::state::{ReceivedChunk, Reception, Receptions, ScrubRead, StateFiles};
use super::wal::LogPlanner;
use crate::basics::limits::STEP_WORK_MAX;
use crate::basics::{Index, Instant, Mark, Term};
use crate::command::{self, Command, Refusal, Write};
use crate::store::Checkpoint;
use crate::store::mvcc::{Chunk, DamagedChunk};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use space::SpaceLedger;

/// What [`Planner::review_space`] has found. The driver converts it into an [`Input`](crate::Input) for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceEvent {
    /// The disk has no room for more data.
    Full,
    /// The disk has room again.
    Freed,
    /// The disk is short of space that a checkpoint would free.
    Reclaim {
        /// Whether dead versions take much of it.
        defragments: bool,
    },
    /// Whether writes have to wait until the member has freed space.
    HoldsWrites(bool),
}

/// The most chunks in one report of a checkpoint. The driver maps each of them.
const REPORTED_MAX: usize = STEP_WORK_MAX as usize / 2;

/// Disk operations to execute in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The id to report to [`Planner::done`].
    pub id: u64,
    /// The lane that the plan belongs to.
    pub lane: Lane,
    /// The operations. If there are none, the plan is done at once.
    pub ops: Vec<DiskOp>,
}

/// The result of a completed plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Done {
    /// Every write up to this mark is durable.
    pub persisted: Option<Mark>,
    /// All checkpoints up to this mark are durable, and these chunks are stored in files. The same
    /// mark is reported again for further chunks, and when chunks were moved to another file.
    pub stored: Option<(Mark, Vec<Placed>)>,
}

/// The kind of the plan in flight on the bulk lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BulkJob {
    Spare,
    State,
    Reception,
    Remove,
    RemoveSpare,
    /// No operation: its end reports more chunks of the last checkpoint.
    Report,
}

/// The planner. After a recovery, the first operations must be executed before the node starts:
/// poll [`Lane::Log`], execute its plan, then build the node.
#[derive(Debug)]
pub struct Planner {
    log: LogPlanner,
    files: StateFiles,
    receptions: Receptions,
    /// The last durable checkpoint, if some of its chunks were not reported yet.
    unreported: Option<(Mark, VecDeque<Placed>)>,
    /// The chunks in all reports so far.
    reported: u64,
    /// Files that are no longer needed.
    removals: VecDeque<File>,
    /// Log segments that are no longer needed since a newer one is durable.
    obsolete_segments: VecDeque<File>,
    next_id: u64,
    /// Oldest first.
    log_flights: VecDeque<u64>,
    bulk_flight: Option<(u64, BulkJob)>,
    /// The free space that a start and its first checkpoint may need, in bytes.
    startup_bytes: u64,
    is_disk_full: bool,
    space: SpaceLedger,
}

impl Planner {
    /// The planner of an empty data directory.
    #[must_use]
    pub fn create(options: FileOptions) -> Planner {
        let files = StateFiles::create(options.clone());
        Planner::with(LogPlanner::create(options), files, VecDeque::new())
    }

    fn with(log: LogPlanner, files: StateFiles, removals: VecDeque<File>) -> Planner {
        let spent = VecDeque::new();
        Planner {
            space: SpaceLedger::new(log.options().clone(), files.live_bytes()),
            log,
            files,
            receptions: Receptions::default(),
            unreported: None,
            reported: 0,
            removals,
            obsolete_segments: spent,
            next_id: 1,
            log_flights: VecDeque::new(),
            bulk_flight: None,
            startup_bytes: 0,
            is_disk_full: false,
        }
    }

    /// Queues a write to the log.
    pub fn persist(&mut self, mark: Mark, write: Write) {
        let bytes = write.entries.iter().map(|entry| entry.payload.bytes().len() as u64);
        self.space.count_logged(bytes.sum());
        self.log.persist(mark, write);
    }

    /// Sets the time at which the log's next plans are written, in milliseconds since 1970. The log
    /// keeps it for an archive of the cluster.
    pub fn set_time(&mut self, millis: u64) {
        self.log.set_time(millis);
    }

    /// Takes the time of the driver's clock, before a poll. Returns when it has to be called again at
    /// the latest. A log that was idle for a moment gets a plan that seals it: from then on damage in
    /// its last write is no longer taken for an unfinished write.
    pub fn tick(&mut self, now: Instant) -> Option<Instant> {
        self.log.tick(now)
    }

    /// Takes the last entry that the member has applied, which a seal then records as committed. This is not for
    /// rollback mode: there etcd's log records it, and the member's own log must never be ahead of that one.
    #[doc(hidden)]
    pub fn set_applied(&mut self, entry: (Term, Index)) {
        self.log.set_applied(entry);
    }

    /// Seals the log without waiting until it was idle, after the last write of a process.
    pub fn seal(&mut self) {
        self.log.seal();
    }

    /// Takes the free space on the disk, in bytes: before the first poll after a recovery. A driver that does not
    /// [review the space](Planner::review_space) repeats it while [`is_disk_full`](Planner::is_disk_full).
    #[doc(hidden)]
    pub fn set_free_space(&mut self, bytes: u64) {
        if bytes >= self.startup_bytes {
            self.is_disk_full = false;
        } else if self.next_id == 1 {
            self.is_disk_full |= self.log.start_in_place();
        }
    }

    /// Whether the disk has no room for more data. After a start on such a disk the log continues in the segments
    /// that exist.
    #[doc(hidden)]
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// The answer to a client's command that must not be proposed. On a full disk the rest of the log is
    /// kept for what reads need, such as elections, so commands that add data are refused.
    #[doc(hidden)]
    #[must_use]
    pub fn refusal(&self, command: &Command) -> Option<Refusal> {
        (self.is_disk_full && command::adds_data(command)).then_some(Refusal::NoSpace)
    }

    /// Keeps the log's entries after `after` for an archive, even those that a checkpoint covers,
    /// unless the older segments take more than `bytes_max`.
    #[doc(hidden)]
    pub fn hold_log(&mut self, after: Index, bytes_max: u64) {
        self.log.hold(after, bytes_max);
        if self.next_id == 1 {
            self.log.avoid_another_segment();
        }
    }

    /// The number of entries that wait for the log's next plan; `None` if no write is queued.
    #[doc(hidden)]
    #[must_use]
    pub fn staged(&self) -> Option<u64> {
        self.log.staged()
    }

    /// The bytes of the records in the log's next plan.
    #[doc(hidden)]
    #[must_use]
    pub fn staged_bytes(&self) -> u64 {
        self.log.staged_bytes()
    }

    /// Queues a checkpoint. It replaces a queued one whose writing has not started.
    pub fn store(&mut self, mark: Mark, checkpoint: Arc<Checkpoint>) {
        self.space.storing += core::mem::take(&mut self.space.logged);
        self.space.checkpointed = checkpoint.kv.usage().total.cast_unsigned();
        if let Some(is_written) = self.files.replacement(checkpoint.lineage) {
            self.space.installing = Some(mark);
            self.space.storing = if is_written { 0 } else { self.space.checkpointed };
        }
        self.log.store(checkpoint.index, checkpoint.term);
        self.files.store(mark, checkpoint);
    }

    /// Writes chunks of the first checkpoint before that exists, for a tool that makes a large state in an
    /// empty directory. Returns the operations, which are executed before the next call, and where the
    /// chunks are then. Until the checkpoint is complete, no member starts on the directory.
    #[doc(hidden)]
    pub fn store_ahead(&mut self, chunks: Vec<Chunk>) -> (Vec<DiskOp>, Vec<Placed>) {
        assert!(!self.log.has_begun(), "a member's checkpoints are written as a whole");
        self.files.store_ahead(chunks)
    }

    /// Begins to store the chunks of a state that a peer sends. An earlier reception ends.
    #[doc(hidden)]
    pub fn begin_reception(&mut self) -> Reception {
        let (reception, left) = self.receptions.begin(&self.files);
        self.removals.extend(left);
        reception
    }

    /// Whether a reception has not ended.
    #[doc(hidden)]
    #[must_use]
    pub fn is_receiving(&self, reception: Reception) -> bool {
        self.receptions.is_open(reception)
    }

    /// Queues the next chunks of a reception that has not ended.
    #[doc(hidden)]
    pub fn receive(&mut self, reception: Reception, chunks: Vec<ReceivedChunk>) {
        assert!(self.is_receiving(reception), "only the newest reception stores chunks");
        self.receptions.queue(chunks);
    }

    /// Where the chunks of one call of [`receive`](Planner::receive) are, once they are written, in the order
    /// of the calls.
    #[doc(hidden)]
    pub fn take_received(&mut self) -> Option<Vec<Placed>> {
        self.receptions.take_stored()
    }

    /// Whether a disk with this free space takes more chunks of the open reception. If not, the reception has
    /// to end.
    #[doc(hidden)]
    #[must_use]
    pub fn has_room_for(&self, chunks: &[ReceivedChunk], free_bytes: u64) -> bool {
        let demand = Demand::state(match self.space.is_measured() {
            true => self.receptions.least_room_for(chunks),
            false => self.receptions.room_for(chunks),
        });
        // The reserve includes an open reception, so rollback has given way before this refuses.
        let budget = self.budget_of(FreeSpace::shared(free_bytes));
        self.may_allocate() && budget.fits(SpacePriority::Essential, demand)
    }

    /// Without reports of the free space, nothing tells what a full disk still takes.
    fn may_allocate(&self) -> bool {
        !self.is_disk_full || self.space.is_measured()
    }

    /// Ends a reception. If the node has installed its state as a [lineage](Checkpoint::lineage), whose
    /// checkpoint is not queued yet, that takes over the files. Otherwise they are removed.
    #[doc(hidden)]
    pub fn end_reception(&mut self, reception: Reception, installed_as: Option<u64>) {
        match (self.receptions.end(reception), installed_as) {
            (Some(files), Some(lineage)) => self.files.adopt(lineage, files),
            (Some(files), None) => self.removals.extend(files.all()),
            (None, _) => {}
        }
    }

    /// Makes the next queued checkpoint remove nearly all dead bytes from the state files, and
    /// shortens the log.
    pub fn defragment(&mut self) {
        if self.may_allocate() {
            self.log.defragment();
        }
        self.files.defragment();
    }

    /// Why the last checkpoint was abandoned. None is completed for a store with a damaged chunk.
    #[doc(hidden)]
    #[must_use]
    pub fn damage(&self) -> Option<DamagedChunk> {
        self.files.damage
    }

    /// The scrub's next read, if one is due. The driver asks a few times a second while none is in progress.
    /// A read whose result is not reported is repeated later.
    #[doc(hidden)]
    pub fn poll_scrub(&mut self, now: Instant) -> Option<ScrubRead> {
        self.files.poll_scrub(now)
    }

    /// Takes the bytes of that read: fewer if the device has lost them. If it returns damage, the node must
    /// get [`Input::FileDamaged`](crate::Input::FileDamaged).
    #[doc(hidden)]
    pub fn scrubbed(&mut self, now: Instant, bytes: &[u8]) -> Option<Damage> {
        self.files.scrubbed(now, bytes)
    }

    /// Like [`store`](Planner::store), for a checkpoint that is already encoded.
    #[doc(hidden)]
    pub fn store_image(&mut self, mark: Mark, image: CheckpointImage) {
        self.log.store(image.index, image.term);
        self.files.store_image(mark, image);
    }

    /// The lane's next plan; `None` while one is in flight or if there is nothing to do.
    pub fn poll(&mut self, lane: Lane) -> Option<Plan> {
        let id = self.next_id;
        self.share_room();
        let ops = match lane {
            Lane::Log if !self.log_flights.is_empty() => return None,
            Lane::Bulk if self.bulk_flight.is_some() => return None,
            Lane::Log => {
                let ops = self.poll_log()?;
                self.log_flights.push_back(id);
                ops
            }
            Lane::Bulk => {
                let (bulk, ops) = self.poll_bulk()?;
                self.bulk_flight = Some((id, bulk));
                ops
            }
        };
        self.next_id += 1;
        self.space.begin_plan(id, &ops);
        Some(Plan { id, lane, ops })
    }

    /// The log's next plan, even while others are in flight if it may overlap them. The log's plans must be
    /// reported as done in their order.
    #[doc(hidden)]
    pub fn poll_overlapping(&mut self) -> Option<Plan> {
        if self.log_flights.is_empty() {
            return self.poll(Lane::Log);
        }
        let plan = Plan { id: self.next_id, lane: Lane::Log, ops: self.log.poll_overlapping()? };
        self.next_id += 1;
        self.log_flights.push_back(plan.id);
        Some(plan)
    }

    /// The next plan of the bulk lane, by priority. Segments that a newer one made obsolete go
    /// first: removing them is quick and frees space, even if the process ends
    /// soon. Next comes the spare log segment, since commits may have to wait for it. No checkpoint
    /// is written before the log exists: a checkpoint without a log would look like a member that
    /// has voted and lost its log.
    fn poll_bulk(&mut self) -> Option<(BulkJob, Vec<DiskOp>)> {
        let remove = |file| (BulkJob::Remove, vec![DiskOp::Remove { file }]);
        if let Some(file) = self.obsolete_segments.pop_front() {
            return Some(remove(file));
        }
        if !self.is_disk_full
            && let Some(ops) = self.log.poll_spare()
        {
            return Some((BulkJob::Spare, ops));
        }
        if self.unreported.is_some() {
            return Some((BulkJob::Report, Vec::new()));
        }
        if let Some(file) = self.removals.pop_front() {
            return Some(remove(file));
        }
        if !self.may_allocate() || !self.log.has_begun() {
            return None;
        }
        if let Some(ops) = self.poll_state() {
            return Some((BulkJob::State, ops));
        }
        if let Some(file) = self.poll_spare_removal() {
            return Some((BulkJob::RemoveSpare, vec![DiskOp::Remove { file }]));
        }
        Some((BulkJob::Reception, self.receptions.poll(&mut self.files)?))
    }

    /// Reports that all operations of a plan were executed and its syncs succeeded.
    pub fn done(&mut self, id: u64) -> Done {
        if self.space.end_plan(id).is_some() {
            self.space.has_failed = false;
            self.expire_space();
        }
        if self.log_flights.pop_front_if(|oldest| *oldest == id).is_some() {
            let (persisted, spent) = self.log.done();
            self.obsolete_segments.extend(spent);
            return Done { persisted, stored: None };
        }
        let bulk = self.bulk_flight.take_if(|(flight, _)| *flight == id);
        let (_, bulk) = bulk.expect("only a plan in flight is done");
        match bulk {
            BulkJob::Spare => self.log.spare_done(),
            BulkJob::Reception => self.receptions.done(),
            BulkJob::Remove => self.expire_space(),
            BulkJob::RemoveSpare => self.log.spare_gone(),
            BulkJob::State => return self.state_done(),
            BulkJob::Report => return self.report(),
        }
        Done::default()
    }

    fn state_done(&mut self) -> Done {
        let Some(finished) = self.files.done() else {
            return Done::default();
        };
        self.removals.extend(finished.dropped);
        self.removals.extend(self.log.release(finished.stored));
        self.space.installing.take_if(|mark| *mark <= finished.mark);
        if !self.files.has_queued() {
            self.space.storing = 0;
        }
        if self.is_disk_short() {
            self.shed();
            self.expire_space();
        }
        self.unreported = Some((finished.mark, finished.placed.into()));
        self.report()
    }

    fn report(&mut self) -> Done {
        let (mark, mut rest) = self.unreported.take().expect("a checkpoint has ended");
        let placed = Vec::from_iter(rest.drain(..rest.len().min(REPORTED_MAX)));
        self.reported += placed.len() as u64;
        self.unreported = (!rest.is_empty()).then_some((mark, rest));
        Done { persisted: None, stored: Some((mark, placed)) }
    }

    /// The chunks that steps have gone through or reported. The simulator checks that no call adds more than a bound.
    #[doc(hidden)]
    #[must_use]
    pub fn work(&self) -> u64 {
        self.files.visits() + self.reported
    }
}
