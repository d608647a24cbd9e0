//! Rollback in a running member: keeps etcd's files within the disk budget, and current at a clean stop.
//!
//! ```text
//!   Active ─ no room ─► Draining ─ own log durable ─► Barring ─► Clearing ─► Suspended
//!     ▲                    ▲ no room                                            │ room lasts
//!     └─ database in place ┴──────────────── Resuming ◄─────────────────────────┘
//! ```
//!
//! A start uses etcd's files if their database is in place, and the member's own otherwise. So across both changes
//! each set has every acknowledged write, and the own log is not ahead of etcd's. While draining and barring, new
//! writes wait. While resuming, they go to etcd's log first, and are acknowledged from the member's own.
//! Draining also verifies the state's checksums: etcd's files may be the only intact copy.

use super::files::{EtcdOp, RollbackOptions};
use super::growth::ReplayGrowth;
use super::job::{JobOutcome, RollbackEvent, RollbackJob, WriteLimits};
use super::planner::{EtcdFilesEnd, RollbackPlanner};
use super::renewal::{AGE_MIN, PageOverhead, age_max, endangers_quota, growth_max, record_bytes};
use super::start::opening;
use crate::basics::limits::{FIRST_SEGMENT_BYTES, GROUP_BYTES};
use crate::basics::steps::Steps;
use crate::basics::{Index, Instant, Mark};
use crate::node::{Node, Output};
use crate::storage::disk::Lane;
use crate::storage::disk_budget::{Demand, DiskBudget, FILES_PER_ROOM, SpacePriority};
use crate::storage::planner::{FileOptions, Planner, RollbackClaim};
use crate::store::{Checkpoint, Cluster, View};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec;
use core::time::Duration;

/// How long the removal of optional files has to end a shortage, and then the removal of etcd's.
const GRACE: Duration = Duration::from_secs(2);
/// How long room must last before rollback resumes. It doubles with each suspension soon after a resumption.
const BACKOFF_MIN: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(10 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RollbackPhase {
    Active,
    Draining,
    Barring,
    Clearing,
    Suspended,
    Resuming,
}

use RollbackPhase::{Active, Barring, Clearing, Draining, Resuming, Suspended};

/// A job in flight.
#[derive(Clone, Copy, Debug)]
enum JobKind {
    /// Of [`RollbackPlanner`], on the log.
    Log,
    /// The first file of a resumed log.
    Open,
    WriteDatabase {
        index: Index,
        record_bytes: u64,
    },
    UseDatabase,
    Verify,
    Bar,
    Clear,
}

/// The check of the member's own state before it becomes the only copy.
#[derive(Debug)]
enum Verification {
    Due,
    Of(Arc<Checkpoint>),
    Over,
}

/// The ways to a final database that a clean stop has not tried yet.
#[derive(Clone, Copy, Debug)]
struct FinalAttempts {
    beside_old: bool,
    alone: bool,
}

/// The state machine. In each turn its driver passes on what is [released](Rollback::release), calls
/// [`tick`](Rollback::tick), and polls both lanes.
#[derive(Debug)]
pub struct Rollback {
    options: FileOptions,
    phase: RollbackPhase,
    /// It has no work while etcd's files are cleared or suspended.
    planner: RollbackPlanner,
    /// Outputs that do not wait for etcd's files.
    bypassed: VecDeque<Output>,
    /// While resuming: what is left of [`opening`].
    opening: VecDeque<EtcdOp>,
    log_flight: Option<JobKind>,
    bulk_flight: Option<JobKind>,
    events: VecDeque<RollbackEvent>,
    overhead: PageOverhead,
    /// Zero means none.
    quota: u64,
    /// What a replay adds to the newest database that was begun.
    growth: ReplayGrowth,
    /// What was added during the last renewal that the quota demanded. Any other may have met a quiet time.
    growth_in_renewal: Option<u64>,
    is_renewal_for_quota: bool,
    /// The state for the next database, while its leases are being copied.
    copy: Option<Steps<Arc<Checkpoint>>>,
    /// Whether this process has written the database. Of any other it knows neither the age nor what the log adds.
    is_database_own: bool,
    /// The expected length of the next database, and the length of the last.
    next_bytes: u64,
    database_bytes: u64,
    /// The members and versions of the database in place.
    stored_cluster: Arc<Cluster>,
    /// Since when the database in place lacks an applied entry, and since when the one under way does.
    stale_since: Option<Instant>,
    next_stale_since: Option<Instant>,
    /// The last entry of the newest database that was begun.
    newest: Index,
    applied: Index,
    is_postponed: bool,
    is_over_quota: bool,
    verification: Verification,
    /// When the phase ends, if the shortage or the room lasts. While draining: when that has taken too long.
    deadline: Option<Instant>,
    /// When a job of a suspension is tried again.
    retry_at: Instant,
    backoff: Duration,
    resumed_at: Option<Instant>,
    finishing: Option<FinalAttempts>,
    now: Instant,
}

impl Rollback {
    /// Continues durable files, whose database has this length.
    #[must_use]
    pub fn active(options: &FileOptions, end: EtcdFilesEnd, database_bytes: u64) -> Rollback {
        Rollback {
            options: options.clone(),
            phase: Active,
            stored_cluster: Arc::clone(&end.cluster),
            newest: end.database,
            applied: end.database,
            growth: ReplayGrowth::of_log(end.log_bytes),
            planner: RollbackPlanner::new(RollbackOptions::default(), end),
            bypassed: VecDeque::new(),
            opening: VecDeque::new(),
            log_flight: None,
            bulk_flight: None,
            events: VecDeque::new(),
            overhead: PageOverhead::UNKNOWN,
            quota: 0,
            growth_in_renewal: None,
            is_renewal_for_quota: false,
            copy: None,
            is_database_own: false,
            next_bytes: 0,
            database_bytes,
            stale_since: None,
            next_stale_since: None,
            is_postponed: false,
            is_over_quota: false,
            verification: Verification::Over,
            deadline: None,
            retry_at: Instant(0),
            backoff: BACKOFF_MIN,
            resumed_at: None,
            finishing: None,
            now: Instant(0),
        }
    }

    /// Begins on a directory where etcd is barred, and its files are cleared.
    #[must_use]
    pub fn suspended(options: &FileOptions) -> Rollback {
        let events = [RollbackEvent::Suspended(None)].into();
        Rollback {
            phase: Suspended,
            events,
            ..Rollback::active(options, EtcdFilesEnd::default(), 0)
        }
    }

    /// The same for an etcd that will have this `--quota-backend-bytes`, resolved.
    #[must_use]
    pub fn with_quota(self, bytes: i64) -> Rollback {
        Rollback { quota: u64::try_from(bytes).unwrap_or(0), ..self }
    }

    /// What a budget allows etcd's files.
    #[must_use]
    pub fn limits(options: &FileOptions, budget: &DiskBudget) -> WriteLimits {
        let longest = RollbackOptions::default().file_bytes.min(options.segment_bytes);
        let share = budget.log_room(SpacePriority::Rollback) / FILES_PER_ROOM;
        WriteLimits {
            log_file_bytes: share.max(FIRST_SEGMENT_BYTES).min(longest),
            database_bytes_max: budget.state_room(SpacePriority::Rollback),
        }
    }

    /// Takes an [`Output::Persist`], [`Output::Store`] or [`Output::Defragment`].
    pub fn queue(&mut self, output: Output) {
        if let Output::Persist { write, .. } = &output {
            write.entries.iter().for_each(|entry| self.growth.add_entry(entry));
        }
        match self.phase {
            Clearing | Suspended => self.bypassed.push_back(output),
            Active | Draining | Barring | Resuming => self.planner.queue(output),
        }
    }

    /// The next of these for the member's own files.
    pub fn release(&mut self) -> Option<Output> {
        self.bypassed.pop_front().or_else(|| self.planner.release())
    }

    /// The next thing to tell the operator.
    pub fn next_event(&mut self) -> Option<RollbackEvent> {
        self.events.pop_front()
    }

    /// Whether etcd can start on the directory, and writes are acknowledged from its log.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.phase == Active
    }

    /// The members and versions in etcd's database, while rollback is active.
    #[must_use]
    pub fn stored_cluster(&self) -> Option<&Arc<Cluster>> {
        self.is_active().then_some(&self.stored_cluster)
    }

    /// For how long the database has lacked an applied entry; `None` if it has all.
    #[must_use]
    pub fn database_lag(&self) -> Option<Duration> {
        self.stale_since.map(|since| self.now.since(since))
    }

    /// What it needs of the disk.
    #[must_use]
    pub fn claim(&self) -> RollbackClaim {
        let log = Demand::log(self.next_bytes.min(self.planner.options.log_bytes_max));
        let wanted = match self.phase {
            Active if self.planner.has_database_under_way() => log,
            Active | Resuming => log.and(Demand::state(self.next_bytes)),
            Draining | Barring | Clearing | Suspended => self.resumption_demand(),
        };
        let can_yield = match self.phase {
            Active | Resuming | Clearing => true,
            Draining | Barring => self.deadline.is_some_and(|at| self.now < at),
            Suspended => false,
        };
        RollbackClaim { wanted, can_yield }
    }

    /// Two databases and some log, so that resumed files can also be renewed.
    fn resumption_demand(&self) -> Demand {
        let log = self.next_bytes / 4 + 4 * self.options.segment_bytes.min(FIRST_SEGMENT_BYTES);
        Demand::state(2 * self.next_bytes).and(Demand::log(log))
    }

    /// Whether all that was queued is released, and the log has nothing in flight.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.planner.is_settled()
    }

    /// Asks for the final database. The node takes no more inputs.
    pub fn finish(&mut self) {
        self.copy = None;
        let tries = !mutant!(NoFinalDatabase);
        self.finishing = Some(FinalAttempts { beside_old: tries, alone: tries });
    }

    /// Whether a job is in flight.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.log_flight.is_some() || self.bulk_flight.is_some()
    }

    /// Whether the database that is being written is no longer wanted.
    #[must_use]
    pub fn cancels_database(&self) -> bool {
        let Some(JobKind::WriteDatabase { index, .. }) = self.bulk_flight else { return false };
        let is_stale = self.finishing.is_some() && index < self.applied;
        self.phase == Draining || is_stale && self.is_renewing()
    }

    /// Whether the files are whole without the database that is being written.
    fn is_renewing(&self) -> bool {
        self.is_active() && matches!(self.planner.unwritten_database(), Some((_, false)))
    }

    /// Decides what comes next, after all outputs of the node were polled. Returns when it has to be called again
    /// at the latest.
    pub fn tick(&mut self, now: Instant, node: &Node, own: &Planner) -> Option<Instant> {
        let view = node.view();
        (self.now, self.applied) = (now, view.index);
        self.measure(&view);
        if view.index > self.newest {
            self.stale_since.get_or_insert(now);
            self.next_stale_since.get_or_insert(now);
        }
        // etcd's files are then the intact copy, and must be neither replaced nor deleted.
        let is_damaged = view.kv.damage().is_some();
        match self.phase {
            _ if is_damaged => self.copy = None,
            Active | Resuming => self.suspend_if_short(own),
            Suspended => self.resume_if_room_lasts(node, own),
            Draining | Barring | Clearing => {}
        }
        let mut planner_due = None;
        if matches!(self.phase, Active | Resuming) {
            self.planner.options.file_bytes = self.write_limits(own).log_file_bytes;
            self.planner.options.age_max = if self.is_database_own {
                age_max(self.database_bytes, self.next_bytes)
            } else {
                AGE_MIN
            };
            self.planner.keeps_logs = self.options.segments_kept == 0 && !own.is_disk_short();
            self.planner.tick(now, view.index);
            if self.is_active() && !is_damaged {
                self.renew_if_due(node, &view, &own.budget());
                self.continue_copy();
            }
            if self.finishing.is_some() {
                self.planner.seal();
            }
            planner_due = self.planner.tick(now, view.index);
        }
        let is_durable = own.is_log_durable() && !self.planner.has_released();
        let is_drained = !self.is_busy() && (is_durable || mutant!(BarsBeforeDurable));
        match self.verification {
            Verification::Due => self.verification = Verification::Of(node.checkpoint()),
            Verification::Over if self.phase == Draining && is_drained && !is_damaged => {
                self.phase = Barring;
            }
            Verification::Of(_) | Verification::Over => {}
        }
        let due = [planner_due, self.deadline, Some(self.retry_at)];
        let later = due.into_iter().flatten().filter(|due| *due > now).min();
        if self.copy.is_some() { Some(now) } else { later }
    }

    fn measure(&mut self, view: &View) {
        self.growth.observe(&view.kv);
        self.next_bytes = self.overhead.database_bytes(record_bytes(&view.kv));
        // A store that hovers at the quota is reported once.
        let limit = if self.is_over_quota { self.quota / 10 * 9 } else { self.quota };
        let is_over = self.quota > 0 && self.next_bytes >= limit;
        if !core::mem::replace(&mut self.is_over_quota, is_over) && is_over {
            self.events.push_back(RollbackEvent::OverQuota(self.next_bytes));
        }
    }

    fn write_limits(&self, own: &Planner) -> WriteLimits {
        Rollback::limits(&self.options, &own.budget())
    }

    fn suspend_if_short(&mut self, own: &Planner) {
        let lacks = |priority| !own.budget().fits(priority, Demand::NONE);
        // A member that stops takes no more writes, and may be stopped to roll back.
        let is_short = lacks(SpacePriority::Rollback) && self.finishing.is_none();
        let is_urgent = is_short && lacks(SpacePriority::Data) && !own.is_removing();
        if self.has_lasted(is_short, GRACE) || is_urgent {
            self.suspend();
        }
    }

    fn has_lasted(&mut self, holds: bool, time: Duration) -> bool {
        self.deadline = holds.then(|| self.deadline.unwrap_or(self.now.after(time)));
        self.deadline.is_some_and(|at| at <= self.now)
    }

    fn suspend(&mut self) {
        if self.is_active() {
            self.verification = Verification::Due;
        }
        if matches!(self.phase, Active | Resuming) {
            let is_relapse = self.resumed_at.is_some_and(|at| self.now.since(at) < BACKOFF_MAX);
            self.backoff =
                if is_relapse { (2 * self.backoff).min(BACKOFF_MAX) } else { BACKOFF_MIN };
            (self.phase, self.deadline) = (Draining, Some(self.now.after(GRACE)));
            self.opening.clear();
            self.copy = None;
        }
    }

    fn resume_if_room_lasts(&mut self, node: &Node, own: &Planner) {
        let is_due = match &mut self.finishing {
            Some(attempts) => core::mem::take(&mut attempts.alone),
            None => {
                let has_room = own.budget().fits(SpacePriority::Rollback, self.resumption_demand());
                let takes_snapshot = own.has_open_reception() || own.is_installing();
                self.has_lasted(has_room && !takes_snapshot, self.backoff)
            }
        };
        let Some((hard, mut entries)) = is_due.then(|| node.unapplied_log()).flatten() else {
            return;
        };
        if mutant!(ResumesWithoutLog) {
            entries.clear();
        }
        let state = node.checkpoint();
        let (ops, end) = opening(Arc::clone(&state), hard, &entries);
        self.planner = RollbackPlanner::new(RollbackOptions::default(), end);
        self.planner.lineage = state.lineage;
        self.opening = ops.into();
        // The log first, so that writes need not wait for the database.
        self.opening.make_contiguous().sort_by_key(|op| !matches!(op, EtcdOp::BeginLog(..)));
        (self.phase, self.deadline, self.resumed_at) = (Resuming, None, Some(self.now));
    }

    fn renew_if_due(&mut self, node: &Node, view: &View, budget: &DiskBudget) {
        let is_under_way = self.copy.is_some() || self.planner.has_database_under_way();
        if view.index <= self.planner.end.database || is_under_way {
            return;
        }
        if let Some(attempts) = &mut self.finishing {
            // Backup scripts copy a stale database without notice. So the old files make room, if that is enough.
            let old =
                Demand::state(self.database_bytes).and(Demand::log(self.planner.end.log_bytes));
            let new = Demand::state(self.next_bytes).and(budget.margin());
            let fits_alone = budget.freeing(old).fits(SpacePriority::Rollback, new);
            if core::mem::take(&mut attempts.beside_old) {
                self.planner.write_database(node.checkpoint());
            } else if attempts.alone && fits_alone && node.unapplied_log().is_some() {
                self.suspend();
            }
            return;
        }
        // Only a new database frees the log, so the log must not take the room for that.
        let after = budget.reserving(Demand::state(self.next_bytes));
        let log_room = after.log_room(SpacePriority::Rollback);
        self.planner.options.log_bytes_max = log_room.min(RollbackOptions::default().log_bytes_max);
        let allowed = growth_max(self.quota, self.database_bytes, self.growth_in_renewal);
        let lengths = (self.database_bytes, self.next_bytes);
        let is_for_quota = endangers_quota(self.quota, lengths, self.growth.bytes(), allowed);
        if is_for_quota {
            self.planner.demand_database();
        }
        if !self.planner.wants_database(view) {
            return;
        }
        match budget.admit(SpacePriority::Rollback, Demand::state(self.next_bytes)) {
            Ok(()) => {
                self.is_renewal_for_quota = is_for_quota;
                self.growth.restart();
                self.copy = Some(node.checkpoint_in_steps());
            }
            Err(_) if self.is_postponed => {}
            Err(shortfall) => {
                self.is_postponed = true;
                self.events.push_back(RollbackEvent::Postponed(shortfall));
            }
        }
    }

    fn continue_copy(&mut self) {
        if let Some(state) = self.copy.as_mut().and_then(Steps::step) {
            self.copy = None;
            self.planner.write_database(state);
        }
    }

    /// The lane's next job; `None` while one is in flight or if there is nothing to do.
    pub fn poll(&mut self, lane: Lane, own: &Planner) -> Option<RollbackJob> {
        if self.flight(lane).is_some() || self.now < self.retry_at {
            return None;
        }
        let (kind, job) = match (self.phase, lane) {
            (Active | Resuming, Lane::Log) => self.poll_log(own)?,
            (Active | Resuming, Lane::Bulk) => self.poll_database(own)?,
            (Draining, Lane::Log) => {
                let Verification::Of(state) = &self.verification else { return None };
                (JobKind::Verify, RollbackJob::Verify(Arc::clone(state)))
            }
            (Barring, Lane::Log) => (JobKind::Bar, RollbackJob::Bar),
            (Clearing, Lane::Log) => (JobKind::Clear, RollbackJob::Clear),
            (Barring | Clearing, Lane::Bulk) | (Draining | Suspended, _) => return None,
        };
        *self.flight(lane) = Some(kind);
        Some(job)
    }

    fn flight(&mut self, lane: Lane) -> &mut Option<JobKind> {
        match lane {
            Lane::Log => &mut self.log_flight,
            Lane::Bulk => &mut self.bulk_flight,
        }
    }

    fn poll_log(&mut self, own: &Planner) -> Option<(JobKind, RollbackJob)> {
        if let Some(op @ EtcdOp::BeginLog(..)) = self.opening.front() {
            // The database that follows needs the room more.
            let log_file_bytes = self.options.segment_bytes.min(FIRST_SEGMENT_BYTES);
            let limits = WriteLimits { log_file_bytes, ..self.write_limits(own) };
            return Some((JobKind::Open, RollbackJob::Open(vec![op.clone()], limits)));
        }
        // What the own log has not taken stays in memory, and has to fit before etcd's files can go.
        if own.staged_bytes() >= GROUP_BYTES / 2 || own.is_installing() {
            return None;
        }
        let ops = self.planner.poll(Lane::Log)?;
        Some((JobKind::Log, RollbackJob::Write(ops, self.write_limits(own))))
    }

    fn poll_database(&mut self, own: &Planner) -> Option<(JobKind, RollbackJob)> {
        let ops = match self.opening.front() {
            Some(EtcdOp::BeginLog(..)) => return None,
            Some(op) => vec![op.clone()],
            None => self.planner.poll(Lane::Bulk)?,
        };
        let kind = match &ops[..] {
            [EtcdOp::WriteDatabase(state)] => {
                let (index, record_bytes) = (state.index, record_bytes(&state.kv));
                self.newest = index;
                // A renewal counts from the moment of its state.
                if !self.is_renewing() {
                    self.growth.restart();
                }
                self.next_stale_since = (self.applied > index).then_some(self.now);
                JobKind::WriteDatabase { index, record_bytes }
            }
            _ => JobKind::UseDatabase,
        };
        Some((kind, RollbackJob::Write(ops, self.write_limits(own))))
    }

    /// Takes the outcome of a lane's job. Returns the mark up to which writes may be acknowledged. What the
    /// member's own log has made durable always may.
    pub fn done(
        &mut self,
        now: Instant,
        lane: Lane,
        outcome: JobOutcome,
        own: &mut Planner,
    ) -> Option<Mark> {
        self.now = now;
        let kind = self.flight(lane).take().expect("only a job in flight is done");
        if !matches!(kind, JobKind::Log) {
            own.expire_space();
        }
        if let JobKind::WriteDatabase { record_bytes, .. } = kind
            && let JobOutcome::Wrote(bytes) | JobOutcome::TooLarge(bytes) = outcome
        {
            self.overhead = PageOverhead::of(record_bytes, bytes);
            if let JobOutcome::Wrote(_) = outcome {
                (self.database_bytes, self.is_database_own) = (bytes, true);
            }
        }
        match outcome {
            JobOutcome::Done | JobOutcome::Wrote(_) => return self.succeeded(kind, own),
            JobOutcome::TooLarge(_) | JobOutcome::NoSpace | JobOutcome::Abandoned => {
                self.failed(kind)
            }
        }
        None
    }

    fn succeeded(&mut self, kind: JobKind, own: &Planner) -> Option<Mark> {
        match kind {
            JobKind::Verify => self.verification = Verification::Over,
            // Its writes stay queued until etcd is barred.
            _ if self.phase == Draining => {}
            JobKind::Log => {
                let acknowledges = self.is_active() || mutant!(AcksWhileResuming);
                return self.planner.done(Lane::Log).filter(|_| acknowledges);
            }
            JobKind::Open | JobKind::WriteDatabase { .. } => self.end_step(),
            JobKind::UseDatabase => {
                self.end_step();
                if core::mem::take(&mut self.is_renewal_for_quota) {
                    self.growth_in_renewal = Some(self.growth.written_bytes());
                }
                self.stored_cluster = Arc::clone(&self.planner.end.cluster);
                (self.stale_since, self.is_postponed) = (self.next_stale_since, false);
                if core::mem::replace(&mut self.phase, Active) == Resuming {
                    self.events.push_back(RollbackEvent::Resumed);
                }
            }
            JobKind::Bar => {
                let idle =
                    RollbackPlanner::new(RollbackOptions::default(), EtcdFilesEnd::default());
                self.bypassed.extend(core::mem::replace(&mut self.planner, idle).into_outputs());
                (self.phase, self.deadline) = (Clearing, None);
                let room = own.budget().admit(SpacePriority::Rollback, self.resumption_demand());
                self.events.push_back(RollbackEvent::Suspended(room.err()));
            }
            JobKind::Clear => self.phase = Suspended,
        }
        None
    }

    /// Completes a step of the opening, or else the planner's.
    fn end_step(&mut self) {
        if self.opening.pop_front().is_none() {
            self.planner.done(Lane::Bulk);
        }
    }

    fn failed(&mut self, kind: JobKind) {
        match kind {
            JobKind::Bar | JobKind::Clear => self.retry_at = self.now.after(GRACE),
            JobKind::WriteDatabase { .. } if self.is_renewing() => {
                self.planner.abandon_database();
                self.planner.postpone();
            }
            _ => self.suspend(),
        }
    }
}
