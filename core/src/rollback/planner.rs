//! Turns a node's writes and checkpoints into operations on etcd's files.

use super::files::{EtcdFile, EtcdOp, EtcdRecord, RollbackOptions};
use super::login::for_etcd;
use super::renewal::REVOCATION_BYTES;
use crate::basics::limits::GROUP_BYTES;
use crate::basics::{Index, Instant, Mark, NodeId};
use crate::command::{AlarmKind, Command, Entry, HardState, Payload, Write};
use crate::node::Output;
use crate::storage::disk::Lane;
use crate::store::{Checkpoint, Cluster, View};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

/// After this time without a write, the log gets the commit index: etcd's `--force-new-cluster` drops the
/// entries after the one that it finds there.
const COMMIT_DELAY: Duration = Duration::from_millis(200);

/// How long a database waits after there was no room for it.
const POSTPONEMENT: Duration = Duration::from_secs(10);

/// Where etcd's files stand at a start.
#[derive(Clone, Debug, Default)]
pub struct EtcdFilesEnd {
    /// All of them.
    pub files: BTreeSet<EtcdFile>,
    /// The log's hard state.
    pub hard: HardState,
    /// Its last entry.
    pub last: Index,
    /// The used bytes of its last file.
    pub file_bytes: u64,
    /// The bytes of its entries after the database.
    pub log_bytes: u64,
    /// The last entry in the database.
    pub database: Index,
    /// The members and versions in it.
    pub cluster: Arc<Cluster>,
    /// The alarms in it.
    pub alarms: Arc<Vec<(NodeId, AlarmKind)>>,
}

/// What waits for etcd's files, in the node's order.
#[derive(Debug)]
enum Queued {
    /// A write, a checkpoint or a defragmentation, for the member's own files.
    Output(Output),
    /// A state for the next database, which must not get ahead of the log.
    Database(Arc<Checkpoint>),
}

/// A database on its way into its place.
#[derive(Debug)]
struct NewDatabase {
    state: Arc<Checkpoint>,
    /// Whether it is a received snapshot, which the log does not lead to.
    is_received: bool,
    /// The bytes of the log that it covers.
    log_bytes: u64,
    stage: DatabaseStage,
}

/// What is next, or in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DatabaseStage {
    Write,
    Log,
    Use,
}

#[derive(Clone, Copy, Debug)]
enum LogFlight {
    /// So many of the queued items.
    Writes(usize),
    SnapshotRecord,
}

/// The planner. Its driver treats it like [`Planner`](crate::Planner): after each call it polls both lanes, and
/// passes on what is [released](RollbackPlanner::release).
#[derive(Debug)]
pub struct RollbackPlanner {
    pub(super) options: RollbackOptions,
    /// Whether files of the log stay although the database covers them.
    pub(super) keeps_logs: bool,
    /// The files as of the last plan.
    pub(super) end: EtcdFilesEnd,
    /// The highest entry that the files hold although it was replaced; `None` while that is unknown.
    replaced_until: Option<Index>,
    queue: VecDeque<Queued>,
    released: VecDeque<Output>,
    /// That of the state that the log leads to.
    pub(super) lineage: u64,
    database: Option<NewDatabase>,
    /// Whether a state for the next one is queued.
    is_database_queued: bool,
    log_flight: Option<LogFlight>,
    is_bulk_in_flight: bool,
    /// The applied index as of the last tick without a queued write.
    applied: Index,
    /// When the log gets that as its commit index.
    commit_due: Option<Instant>,
    /// When the database becomes too old.
    database_due: Option<Instant>,
    /// The leases that end in the log after the newest database.
    revocations: u64,
    /// The newest entry that may change the membership.
    last_change: Index,
    postponed_until: Instant,
    now: Instant,
}

impl RollbackPlanner {
    /// Continues files that are durable.
    #[must_use]
    pub fn new(options: RollbackOptions, end: EtcdFilesEnd) -> RollbackPlanner {
        RollbackPlanner {
            options,
            last_change: end.last,
            end,
            keeps_logs: false,
            replaced_until: None,
            queue: VecDeque::new(),
            released: VecDeque::new(),
            lineage: 0,
            database: None,
            is_database_queued: false,
            log_flight: None,
            is_bulk_in_flight: false,
            applied: Index(0),
            commit_due: None,
            database_due: None,
            revocations: 0,
            postponed_until: Instant(0),
            now: Instant(0),
        }
    }

    /// Takes an [`Output::Persist`], [`Output::Store`] or [`Output::Defragment`].
    pub fn queue(&mut self, output: Output) {
        self.queue.push_back(Queued::Output(output));
        self.advance();
    }

    /// The next of these that etcd's files cover, for the member's own files.
    pub fn release(&mut self) -> Option<Output> {
        self.released.pop_front()
    }

    /// Takes the time and the applied index, after all outputs of the node were polled. Returns when it has to
    /// be called again at the latest.
    pub fn tick(&mut self, now: Instant, applied: Index) -> Option<Instant> {
        self.now = now;
        if self.queue.is_empty() && applied > self.end.hard.commit {
            self.applied = applied;
            let due = self.commit_due.get_or_insert(now.after(COMMIT_DELAY));
            // A member that forgot this commit would count votes by the old membership.
            if self.end.hard.commit < self.last_change && self.last_change <= applied {
                *due = now;
            }
        }
        if applied > self.end.database && !self.has_database_under_way() {
            // A store that has shrunk is cheap to write, and its operator waits for the disk space.
            let due = now.after(self.options.age_max);
            self.database_due = Some(self.database_due.map_or(due, |earlier| earlier.min(due)));
        }
        let due = [self.commit_due, self.database_due, Some(self.postponed_until)];
        due.into_iter().flatten().filter(|due| *due > now).min()
    }

    /// Writes the commit index without waiting, after the last tick of a process.
    pub fn seal(&mut self) {
        self.commit_due = self.commit_due.map(|_| self.now);
    }

    /// Whether the database is to be written anew. Then the driver passes the node's state to
    /// [`write_database`](RollbackPlanner::write_database), or [postpones](RollbackPlanner::postpone) that.
    #[must_use]
    pub fn wants_database(&self, view: &View) -> bool {
        let RollbackOptions { file_bytes, log_bytes_max, entries_max, .. } = self.options;
        let entries = view.index.0.saturating_sub(self.end.database.0);
        if entries == 0 || self.has_database_under_way() || self.now < self.postponed_until {
            return false;
        }
        let store_bytes = view.kv.usage().in_use.cast_unsigned();
        self.end.log_bytes + self.revocations * REVOCATION_BYTES >= store_bytes.min(log_bytes_max).max(file_bytes)
            || entries >= entries_max
            || self.database_due.is_some_and(|due| due <= self.now)
            // etcd decides on a change of members by its flags of today, and opens no database of a later version.
            || differs_for_etcd(&view.cluster, &self.end.cluster)
            // etcd 3.5 forgets all alarms when it replays the end of one.
            || view.alarms != self.end.alarms
    }

    /// Makes the next database due.
    pub(super) fn demand_database(&mut self) {
        self.database_due = Some(self.now);
    }

    /// Takes the state for the next database.
    pub fn write_database(&mut self, state: Arc<Checkpoint>) {
        self.is_database_queued = true;
        self.queue.push_back(Queued::Database(state));
        self.advance();
    }

    /// The disk has no room for a second database. The log stays whole meanwhile.
    pub fn postpone(&mut self) {
        self.postponed_until = self.now.after(POSTPONEMENT);
    }

    /// Whether all that was queued is durable and released, and the log has nothing in flight.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.queue.is_empty() && self.log_flight.is_none()
    }

    /// The database that is to be written or being written, and whether it is a received snapshot.
    pub(super) fn unwritten_database(&self) -> Option<(&Checkpoint, bool)> {
        let database = self.database.as_ref().filter(|it| it.stage == DatabaseStage::Write)?;
        Some((&database.state, database.is_received))
    }

    /// Gives up a database whose writing has failed. The old one and the log are still whole.
    pub(super) fn abandon_database(&mut self) {
        let database = self.database.take().expect("a database was being written");
        assert!(database.stage == DatabaseStage::Write && !database.is_received);
        self.end.log_bytes += database.log_bytes;
        (self.is_bulk_in_flight, self.database_due) = (false, Some(self.now));
        self.advance();
    }

    /// All outputs that it still holds, in the node's order.
    pub(super) fn into_outputs(self) -> impl Iterator<Item = Output> {
        self.released.into_iter().chain(self.queue.into_iter().filter_map(|queued| match queued {
            Queued::Output(output) => Some(output),
            Queued::Database(_) => None,
        }))
    }

    pub(super) fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    pub(super) fn has_database_under_way(&self) -> bool {
        self.is_database_queued || self.database.is_some()
    }

    /// Takes what needs no write to the log from the front of the queue.
    fn advance(&mut self) {
        loop {
            match self.queue.front() {
                None | Some(Queued::Output(Output::Persist { .. })) => return,
                Some(Queued::Output(Output::Store { checkpoint, .. }))
                    if checkpoint.lineage != self.lineage =>
                {
                    // It is released, and so acknowledged, when the log leads to it.
                    if self.database.is_none() {
                        self.begin_database(Arc::clone(checkpoint), true);
                    }
                    return;
                }
                Some(_) => {}
            }
            match self.queue.pop_front().expect("it has a front") {
                Queued::Output(output) => self.released.push_back(output),
                Queued::Database(state) => {
                    self.is_database_queued = false;
                    if self.database.is_none() && state.index > self.end.database {
                        self.begin_database(state, false);
                    }
                }
            }
        }
    }

    fn begin_database(&mut self, state: Arc<Checkpoint>, is_received: bool) {
        let (log_bytes, stage) = (core::mem::take(&mut self.end.log_bytes), DatabaseStage::Write);
        (self.database_due, self.revocations) = (None, 0);
        self.database = Some(NewDatabase { state, is_received, log_bytes, stage });
    }

    /// The lane's next operations; `None` while some are in flight or if there is nothing to do.
    pub fn poll(&mut self, lane: Lane) -> Option<Vec<EtcdOp>> {
        match lane {
            Lane::Log if self.log_flight.is_some() => None,
            Lane::Bulk if self.is_bulk_in_flight => None,
            Lane::Log => self.poll_snapshot_record().or_else(|| self.poll_writes()),
            Lane::Bulk => {
                let ops = self.poll_database()?;
                self.is_bulk_in_flight = true;
                Some(ops)
            }
        }
    }

    fn poll_writes(&mut self) -> Option<Vec<EtcdOp>> {
        let (before, mut records, mut bytes, mut count) = (self.end.last, Vec::new(), 0, 0);
        let (written, mut hard) = (self.end.hard, self.end.hard);
        while let Some(Queued::Output(Output::Persist { write, .. })) = self.queue.get(count)
            && bytes < GROUP_BYTES
        {
            let known = records.len();
            if write.entries.first().is_some_and(|first| first.index <= self.end.last) {
                self.replaced_until = self.replaced_until.map(|until| until.max(self.end.last));
            }
            append_write(write, &mut hard, &mut self.end.last, &mut records);
            bytes += records[known..].iter().map(EtcdRecord::bytes).sum::<u64>();
            self.revocations += write.entries.iter().filter(|it| is_revocation(it)).count() as u64;
            let change = write.entries.iter().rfind(|entry| is_change(entry));
            self.last_change = change.map_or(self.last_change, |entry| entry.index);
            count += 1;
        }
        if count == 0 && self.commit_due.is_none_or(|due| due > self.now) {
            return None;
        }
        self.commit_due = None;
        hard.commit = hard.commit.max(self.applied).min(self.end.last);
        // Behind the entries: any prefix of a batch may be all that a crash leaves.
        records.push(EtcdRecord::State(hard));
        self.end.hard = hard;
        self.end.log_bytes += bytes;
        self.log_flight = Some(LogFlight::Writes(count));
        let is_full = self.end.file_bytes >= self.options.file_bytes;
        let next = is_full.then(|| self.begin_log(before.next(), vec![EtcdRecord::State(written)]));
        self.end.file_bytes += records.iter().map(EtcdRecord::bytes).sum::<u64>();
        Some(next.into_iter().chain([EtcdOp::Append(records)]).collect())
    }

    fn begin_log(&mut self, index: Index, records: Vec<EtcdRecord>) -> EtcdOp {
        let sequence = self.logs().next_back().map_or(0, |(sequence, _)| sequence + 1);
        let file = EtcdFile::Log { sequence, index };
        self.end.files.insert(file);
        self.end.file_bytes = 0;
        EtcdOp::BeginLog(file, records)
    }

    fn logs(&self) -> impl DoubleEndedIterator<Item = (u64, Index)> {
        self.end.files.iter().filter_map(|file| match *file {
            EtcdFile::Log { sequence, index } => Some((sequence, index)),
            _ => None,
        })
    }

    fn poll_snapshot_record(&mut self) -> Option<Vec<EtcdOp>> {
        let database = self.database.as_ref().filter(|it| it.stage == DatabaseStage::Log)?;
        let (Checkpoint { index, term, .. }, hard) = (&*database.state, &mut self.end.hard);
        hard.commit = hard.commit.max(*index);
        if *term > hard.term {
            (hard.term, hard.vote) = (*term, NodeId::NONE);
        }
        let records = vec![EtcdRecord::State(*hard), EtcdRecord::snapshot_of(&database.state)];
        self.log_flight = Some(LogFlight::SnapshotRecord);
        let ends_here = self.replaced_until.is_some_and(|until| until <= *index);
        if !database.is_received && (self.end.last > *index || ends_here) {
            return Some(vec![EtcdOp::Append(records)]);
        }
        // etcd skips the entries up to a snapshot, so they replace nothing: without one after it, the end of a
        // longer log that they have replaced would count again. And of a received snapshot each record is wrong
        // without the other. A new file has both or neither, and etcd reads no file before it.
        (self.end.last, self.replaced_until) = (*index, Some(*index));
        Some(vec![self.begin_log(self.end.last, records)])
    }

    fn poll_database(&mut self) -> Option<Vec<EtcdOp>> {
        let NewDatabase { state, stage, .. } = self.database.as_ref()?;
        let (index, term) = (state.index, state.term);
        match stage {
            DatabaseStage::Write => Some(vec![EtcdOp::WriteDatabase(Arc::clone(state))]),
            DatabaseStage::Log => None,
            DatabaseStage::Use => {
                (self.end.database, self.end.cluster) = (index, Arc::clone(&state.cluster));
                self.end.alarms = Arc::clone(&state.alarms);
                let first = self.logs().rfind(|(_, first)| *first <= index);
                let first = first.filter(|_| !self.keeps_logs).map_or(0, |(sequence, _)| sequence);
                let is_obsolete = |file: &EtcdFile| match *file {
                    EtcdFile::Log { sequence, .. } => {
                        sequence < first + u64::from(mutant!(EtcdLogTooShort))
                    }
                    // A later one may have a record that will count.
                    EtcdFile::Snap { index: of, .. } | EtcdFile::NewDatabase(of) => of < index,
                    EtcdFile::Database | EtcdFile::Marker => false,
                };
                self.end.files.insert(EtcdFile::Snap { term, index });
                self.end.files.remove(&EtcdFile::NewDatabase(index));
                let removals = self.end.files.extract_if(.., is_obsolete).map(EtcdOp::Remove);
                Some([EtcdOp::UseDatabase(index)].into_iter().chain(removals).collect())
            }
        }
    }

    /// Reports that a lane's operations have succeeded. Returns the mark up to which writes are durable.
    pub fn done(&mut self, lane: Lane) -> Option<Mark> {
        let persisted = match lane {
            Lane::Log => self.log_done(),
            Lane::Bulk => {
                assert!(
                    core::mem::take(&mut self.is_bulk_in_flight),
                    "only a plan in flight is done"
                );
                self.database.take_if(|database| database.stage == DatabaseStage::Use);
                self.database.iter_mut().for_each(|database| database.stage = DatabaseStage::Log);
                None
            }
        };
        self.advance();
        persisted
    }

    fn log_done(&mut self) -> Option<Mark> {
        let count = match self.log_flight.take().expect("only a plan in flight is done") {
            LogFlight::Writes(count) => count,
            LogFlight::SnapshotRecord => {
                let database = self.database.as_mut().expect("the record is of a database");
                database.stage = DatabaseStage::Use;
                self.lineage = database.state.lineage;
                return None;
            }
        };
        let mut persisted = None;
        for queued in self.queue.drain(..count) {
            let Queued::Output(write @ Output::Persist { mark, .. }) = queued else {
                unreachable!("a batch consists of writes")
            };
            persisted = Some(mark);
            self.released.push_back(write);
        }
        persisted
    }
}

fn is_revocation(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(it) if matches!(*it.command, Command::Revoke { .. }))
}

fn is_change(entry: &Entry) -> bool {
    matches!(entry.payload, Payload::Change { .. })
}

/// Adds the records of a write, except for its commit index.
fn append_write(
    write: &Write,
    hard: &mut HardState,
    last: &mut Index,
    records: &mut Vec<EtcdRecord>,
) {
    let before = (hard.term, hard.vote);
    if let Some(new) = write.hard.filter(|new| (new.term, new.vote) != before) {
        // No entry is in the log without its term.
        (hard.term, hard.vote) = (new.term, new.vote);
        records.push(EtcdRecord::State(*hard));
    }
    // The first entry of a write that cuts the log says so by its index.
    for entry in &write.entries {
        assert!(entry.index <= last.next(), "entries reach etcd's log without a gap");
        *last = entry.index;
        records.push(EtcdRecord::Entry(for_etcd(entry)));
    }
    hard.commit = hard.commit.max(write.hard.map_or(Index(0), |new| new.commit).min(*last));
}

/// etcd's database has all of a cluster but its desired membership.
fn differs_for_etcd(one: &Cluster, other: &Cluster) -> bool {
    let Cluster { id, members, removed, version, downgrade, desired: _ } = one;
    (id, members, removed, version, downgrade)
        != (&other.id, &other.members, &other.removed, &other.version, &other.downgrade)
}
