//! Members that archive the cluster in a store, and what they claim about it.

use super::environment::Environment;
use super::member::Process;
use super::members::Members;
use super::object_store::{ObjectStore, Response, STRANGER, StoreFaults, is_strangers};
use super::serve::alarms;
use super::{WalkEvent, member_index, member_name};
use crate::judge::invariants::archive::{self as invariant, violation};
use crate::judge::invariants::committed::CommittedHistory;
use crate::language::{CoveragePoint, Knobs};
use crate::machine::device::Device;
use crate::machine::member::CLUSTER;
use crate::machine::random::Random;
use crate::run::Violation;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveEvent, ArchiveFormat, ArchiveNote, ArchiveOptions, ArchivePlanner, ArchiveTask,
    CheckpointFolder, EntryGap, Heartbeat, SnapshotInfo, TaskResult, Timeline,
};
use keel_core::command::Refusal;
use keel_core::storage::disk::File;
use keel_core::storage::wal::{LogSource, Unreadable};
use keel_core::{Index, Input, Instant, NodeId, Order, Reply, Ticket};
use keel_storage::compression::compress;
use keel_wire::files::bbolt::{Contents, export};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// When a simulation begins, in milliseconds since 1970.
const BEGIN: u64 = 1_700_000_000_000;
/// The most intervals for which a heartbeat of a healthy archive is the newest that a member knows.
const AGE_INTERVALS: u32 = 8;
/// The retention, in intervals.
const RETENTION_INTERVALS: u32 = 20;
/// A gap in the log also ends the search for a line, in each turn to write; but not this often.
const LINES_AT_GAP_MAX: u32 = 8;
/// The most segments of the log that are kept for the archive.
const SEGMENTS_MAX: u64 = 32;

/// A request of an archiver to its node.
type NodeQuestion = fn(Ticket) -> Input;

/// The archive of the cluster.
pub(super) struct SharedArchive {
    store: ObjectStore,
    /// The last entry that any member had applied, by the dates at which an archiver asked for that.
    applied: BTreeMap<u64, Index>,
    /// The checkpoints that were older than the retention and whole when they were listed.
    fit: BTreeSet<(Timeline, CheckpointFolder)>,
}

impl SharedArchive {
    pub(super) fn new(seed: u64) -> SharedArchive {
        SharedArchive {
            store: ObjectStore::new(seed),
            applied: BTreeMap::new(),
            fit: BTreeSet::new(),
        }
    }

    /// An archiver takes its next step.
    pub(super) fn step(
        &mut self,
        at: usize,
        boot: u64,
        members: &mut Members,
        env: &mut Environment,
    ) -> Result<Option<NodeQuestion>, Violation> {
        let (now, date, writes) = (env.now(), date(env), writes_archive(at, members));
        let (wrong, applied) = (store_faults(env), members.newest_status(|it| it.applied));
        let before = date - (env.knobs().archive * RETENTION_INTERVALS).as_millis() as u64;
        if self.store.random.happens(env.knobs().stranger) {
            self.store.let_stranger_write(date);
        }
        let kept = env.knobs().segment * SEGMENTS_MAX;
        let member = &mut members[at];
        let Some(life) = member.running_process.as_mut().filter(|_| member.boot == boot) else {
            return Ok(None);
        };
        let Some(archiver) = &mut life.archiver else { return Ok(None) };
        let pause = self.store.random.span(env.knobs().archive / 40);
        let next = now.after(pause).max(member.suspended_until);
        if member.suspended_until > now {
            env.schedule_at(next, WalkEvent::Archive { member: at, boot });
            return Ok(None);
        }
        archiver.planner.set_leaderless(now, life.node.status().leader == NodeId::NONE);
        let task = archiver.planner.poll(now, date, writes);
        archiver.planner.assert_invariants();
        let mut question: Option<NodeQuestion> = None;
        match task {
            None => {}
            Some(ArchiveTask::ReadLog) => {
                let view = life.node.view();
                let mut log = DeviceLog(&member.device);
                archiver.planner.read_log(now, &mut log, (view.index, view.term));
            }
            Some(ArchiveTask::Confirm) => {
                self.applied.entry(date).or_insert(applied);
                question = Some(match archiver.planner.confirms_through_log() {
                    true => alarms,
                    false => |ticket| Input::Read { ticket },
                });
            }
            Some(ArchiveTask::TakeSnapshot) => {
                question = Some(|ticket| Input::Admin { ticket, order: Order::Export });
            }
            Some(ArchiveTask::ReadPiece { bytes }) => {
                let piece = archiver.snapshot.split_to(bytes.min(archiver.snapshot.len()));
                archiver.planner.done(now, TaskResult::Piece(piece));
            }
            Some(task) => match self.request(task, wrong, (date, before))? {
                Response::Result(result) => archiver.planner.done(now, result),
                Response::Page(objects) => archiver.planner.listed_page(now, objects),
                Response::Created(size) => archiver.planner.created(now, size),
            },
        }
        archiver.check_age(now, date)?;
        let (notes, events) = (archiver.planner.take_notes(), archiver.planner.take_events());
        archiver.check_gaps(&notes)?;
        life.planner.hold_log(archiver.planner.needed_after(), kept);
        env.schedule_at(next, WalkEvent::Archive { member: at, boot });
        for note in notes {
            on_archive_note(at, note, env);
        }
        for event in events {
            on_archive_event(at, event, env);
        }
        Ok(question)
    }

    /// Carries out a request, and checks what it claims and what it leaves. What is older than `before` may go.
    fn request(
        &mut self,
        task: ArchiveTask,
        wrong: StoreFaults,
        (date, before): (u64, u64),
    ) -> Result<Response, Violation> {
        let changed = match &task {
            ArchiveTask::Put { name, .. } => std::slice::from_ref(name),
            ArchiveTask::Delete { names } => names,
            _ => &[],
        };
        if let Some(name) = changed.iter().find(|name| is_strangers(name)) {
            return Err(violation(format!("{name} belongs to another cluster")));
        }
        if let ArchiveTask::Put { name, .. } = &task
            && let Some((line, heartbeat)) = invariant::heartbeat_of(name, CLUSTER)
        {
            let mut objects = self.store.own_since(heartbeat.time);
            // It promises that no compressed object is needed to restore its point in time.
            if heartbeat.format() == ArchiveFormat::Plain {
                objects.retain(|name, _| !self.store.compressed.contains_key(name));
            }
            invariant::check_heartbeat(
                &objects,
                CLUSTER,
                line,
                &heartbeat,
                self.applied[&heartbeat.time],
            )?;
            invariant::check_unforked(&self.store.copied, CLUSTER, line, &heartbeat)?;
        }
        self.check_sweep(&task, before)?;
        let had = self.store.objects.len();
        let response = self.store.carry_out(task, wrong, date);
        if self.store.objects.len() < had {
            invariant::check_verdict(&self.store.own(), CLUSTER, self.store.has_lost)?;
        }
        Ok(response)
    }

    /// Notes the checkpoint that a request lists, or checks that the one that it deletes is needless.
    fn check_sweep(&mut self, task: &ArchiveTask, before: u64) -> Result<(), Violation> {
        match task {
            ArchiveTask::Objects { folder, .. } => {
                let old = invariant::checkpoint_of(folder, CLUSTER).filter(|it| it.1.time < before);
                self.fit
                    .extend(old.filter(|it| invariant::is_whole(&self.store.own(), CLUSTER, *it)));
            }
            ArchiveTask::Delete { names } => {
                if let Some(old) = names.iter().find_map(|it| invariant::checkpoint_of(it, CLUSTER))
                {
                    invariant::check_deletion(&self.store.own(), CLUSTER, old, &self.fit, before)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether everything that was committed can be restored, and each member knows that it recently could;
    /// the error says what is missing.
    pub(super) fn check_archived(
        &self,
        lives: &[&Process],
        env: &Environment,
    ) -> Result<(), String> {
        let applied = lives.iter().map(|life| life.node.status().applied).max().unwrap_or(Index(0));
        let archivers = || lives.iter().filter_map(|life| life.archiver.as_ref());
        if archivers().next().is_none() {
            return Ok(());
        }
        let ages: Vec<_> = archivers().map(|it| it.planner.restorable_age(env.now())).collect();
        if !ages.iter().all(|age| age.is_some_and(|age| age < env.knobs().archive * AGE_INTERVALS))
        {
            return Err(format!("the newest recovery point has the ages {ages:?}"));
        }
        archivers().try_for_each(Archiver::check_format)?;
        // The tools leave the choice between a copy's line and another one to the operator.
        let (all, copied) = (self.store.own(), &self.store.copied);
        let line_of = |name: &str| invariant::place(name, CLUSTER).map(|(line, _)| line);
        let mut unforked = all.clone();
        unforked.retain(|name, _| copied.keys().all(|copy| line_of(copy) != line_of(name)));
        match [all, unforked]
            .iter()
            .filter_map(|it| invariant::newest_restorable(it, CLUSTER))
            .max()
        {
            Some(archived) if archived >= applied => Ok(()),
            archived => {
                Err(format!("the archive ends at {archived:?}, and {applied:?} is applied"))
            }
        }
    }

    /// Restores all that the archive holds. Returns the number of its checkpoints.
    pub(super) fn restore(
        &self,
        committed: Index,
        history: &mut CommittedHistory,
    ) -> Result<usize, Violation> {
        let objects = self.store.own();
        invariant::check_forks(&objects, &self.store.copied, CLUSTER)?;
        if !self.store.has_lost {
            return invariant::check(&objects, CLUSTER, committed, history);
        }
        invariant::check_verdict(&objects, CLUSTER, true)?;
        invariant::check_states(&objects, CLUSTER, committed, history)
    }
}

/// The part of a process that writes the archive.
pub(super) struct Archiver {
    pub(super) planner: ArchivePlanner,
    /// The format that it writes.
    format: ArchiveFormat,
    snapshot: Bytes,
    /// The entry after the last gap that has ended a line, and how many lines it has ended.
    gap: (Index, u32),
}

impl Archiver {
    fn new(interval: Duration, member: NodeId, format: ArchiveFormat, now: Instant) -> Archiver {
        let options = ArchiveOptions {
            run_bytes: 2 << 10,
            piece_bytes: 4 << 10,
            checkpoint_log_bytes: 16 << 10,
            compress: (format == ArchiveFormat::Compressed).then_some(compress),
            ..ArchiveOptions::new(CLUSTER, member, interval, interval * RETENTION_INTERVALS)
        };
        Archiver {
            planner: ArchivePlanner::new(options, now),
            format,
            snapshot: Bytes::new(),
            gap: (Index(0), 0),
        }
    }

    /// The archive gets the format of its writer.
    fn check_format(&self) -> Result<(), String> {
        let written = self.planner.archived().and(self.planner.heartbeat());
        match written.map(|(_, heartbeat)| heartbeat.format()) {
            Some(written) if written != self.format => {
                Err(format!("the archive's format is {written:?}, and should be {:?}", self.format))
            }
            _ => Ok(()),
        }
    }

    /// Takes the node's reply.
    pub(super) fn on_reply(&mut self, now: Instant, reply: Result<Reply, Refusal>, applied: Index) {
        let result = match reply {
            Ok(Reply::Point(view)) => TaskResult::Confirmed(view.index),
            Ok(Reply::Alarms(_)) => TaskResult::Confirmed(applied),
            Ok(Reply::Export(state)) => {
                let mut file = export(Contents::of(&state));
                let len = usize::try_from(file.total_len()).expect("it fits memory");
                self.snapshot = file.next_piece(len).expect("a database has pages");
                let hash = state.kv.hash(0).expect("the newest revision has a hash");
                TaskResult::Snapshot(SnapshotInfo {
                    index: state.index,
                    term: state.term,
                    revision: state.kv.revision(),
                    compacted: hash.compacted,
                    hash: hash.hash,
                    bytes: self.snapshot.len() as u64,
                })
            }
            Ok(other) => unreachable!("nobody asked for {other:?}"),
            Err(_) => TaskResult::Failed,
        };
        self.planner.done(now, result);
    }

    /// A new line begins behind the gap in the log that has ended the last one.
    fn check_gaps(&mut self, notes: &[ArchiveNote]) -> Result<(), Violation> {
        for note in notes {
            let ArchiveNote::LogGone { first, .. } = *note else { continue };
            self.gap = (first, if self.gap.0 == first { self.gap.1 + 1 } else { 1 });
        }
        match self.gap {
            (first, LINES_AT_GAP_MAX..) => {
                Err(violation(format!("line after line ends before {first:?}")))
            }
            _ => Ok(()),
        }
    }

    /// The age that it reports is that of a heartbeat of its own cluster, give or take the rounding of dates.
    fn check_age(&self, now: Instant, date: u64) -> Result<(), Violation> {
        let known = self.planner.heartbeat().zip(self.planner.restorable_age(now));
        let Some(((line, Heartbeat { time, .. }), age)) = known else { return Ok(()) };
        match line.member == STRANGER || age.as_millis().abs_diff((date - time).into()) > 2 {
            true => {
                Err(violation(format!("the moment {time} of {line} is not {age:?} old at {date}")))
            }
            false => Ok(()),
        }
    }
}

/// The log of a member, as its archiver reads it.
struct DeviceLog<'a>(&'a Device);

impl LogSource for DeviceLog<'_> {
    fn segments(&mut self) -> Result<Vec<u64>, Unreadable> {
        let numbers = self.0.list().into_iter().filter_map(|(file, _)| match file {
            File::Segment(number) => Some(number),
            File::State(_) | File::Manifest => None,
        });
        Ok(numbers.collect())
    }

    fn read(&mut self, segment: u64, at: u64, len: usize) -> Result<Option<Bytes>, Unreadable> {
        let file = File::Segment(segment);
        let size =
            self.0.list().into_iter().find(|(found, _)| *found == file).map(|(_, size)| size);
        Ok(size.map(|size| self.0.read(file, at, size.saturating_sub(at).min(len as u64))))
    }
}

/// Whether members archive the cluster.
pub(super) fn is_archived(env: &Environment) -> bool {
    !env.knobs().archive.is_zero()
}

/// The date that members write into their logs, in milliseconds since 1970.
pub(super) fn date(env: &Environment) -> u64 {
    if is_archived(env) { BEGIN + env.now().0 / 1_000_000 } else { 0 }
}

/// The most bytes of a member's log that wait for the archive, if it has one.
pub(super) fn log_held_for_archive(at: usize, members: &Members, env: &Environment) -> Option<u64> {
    let has_archive = !env.knobs().archive.is_zero() && !members[at].old;
    has_archive.then_some(env.knobs().segment * SEGMENTS_MAX)
}

/// Starts the archiver of a process that has just started.
pub(super) fn start_archiver(at: usize, members: &mut Members, env: &mut Environment) {
    let (interval, now) = (env.knobs().archive, env.now());
    let member = &mut members[at];
    if interval.is_zero() || member.old {
        return;
    }
    let Some(life) = &mut member.running_process else { return };
    let mut setting = Random::stream(env.knobs().seed, &format!("format {at} {}", member.boot));
    let format = match setting.happens(env.knobs().flags) {
        true => *setting.pick(&[ArchiveFormat::Plain, ArchiveFormat::Compressed]),
        false => ArchiveFormat::Compressed,
    };
    life.archiver = Some(Archiver::new(interval, member.id, format, now));
    life.planner.hold_log(Index(0), env.knobs().segment * SEGMENTS_MAX);
    let boot = member.boot;
    env.schedule_after(interval / 20, WalkEvent::Archive { member: at, boot });
}

/// Whether it is a member's turn to write the archive: the leader's, or that of the first one that
/// follows it if it acts as etcd does.
fn writes_archive(at: usize, members: &Members) -> bool {
    let leader_of = |at: usize| {
        let process = members[at].running_process.as_ref()?;
        process.archiver.as_ref()?;
        Some(process.node.status().leader).filter(|leader| *leader != NodeId::NONE)
    };
    let Some(leader) = leader_of(at) else { return false };
    match leader_of(member_index(leader)) {
        Some(_) => leader == members[at].id,
        None => (0..members.len()).find(|at| leader_of(*at) == Some(leader)) == Some(at),
    }
}

fn store_faults(env: &Environment) -> StoreFaults {
    let Knobs { store_faults, store_losses, store_refuses, stranger, .. } = *env.knobs();
    let wrong = StoreFaults {
        faults: store_faults,
        losses: store_losses,
        refuses: store_refuses,
        copies: stranger > 0,
    };
    if env.is_quiet() { StoreFaults::default() } else { wrong }
}

fn on_archive_event(at: usize, event: ArchiveEvent, env: &mut Environment) {
    let span = |entries: EntryGap| format!("the entries {} to {}", entries.first.0, entries.last.0);
    match event {
        ArchiveEvent::Filled { .. } => env.count_reached(CoveragePoint::ArchiveFilled),
        ArchiveEvent::Unfilled { .. } => {}
        _ => env.count_reached(CoveragePoint::ArchiveLost),
    }
    let what = match event {
        ArchiveEvent::CheckpointLost { index, .. } => {
            format!("misses the checkpoint of entry {} in the archive", index.0)
        }
        ArchiveEvent::EntriesLost { entries, .. } => {
            format!("misses {} in the archive", span(entries))
        }
        ArchiveEvent::Forked { entries, .. } => {
            format!("finds {} of a copy in the archive", span(entries))
        }
        ArchiveEvent::Filled { entries, .. } => {
            format!("adds {} to the archive", span(entries))
        }
        ArchiveEvent::Unfilled { entries, .. } => {
            format!("cannot add {} to the archive", span(entries))
        }
    };
    env.log_event(&format!("{} {what}", member_name(at)));
}

fn on_archive_note(at: usize, note: ArchiveNote, env: &mut Environment) {
    let (point, what) = match note {
        ArchiveNote::Begun { .. } => (None, String::from("begins a line of the archive")),
        ArchiveNote::Continued { after, .. } => (
            Some(CoveragePoint::ArchiveContinued),
            format!("continues the archive after entry {}", after.0),
        ),
        ArchiveNote::LogGone { archived, first } if first <= archived.next() => {
            (None, String::from("lacks the command by which it would know the archive"))
        }
        ArchiveNote::LogGone { archived, first } => (
            Some(CoveragePoint::ArchiveLagged),
            format!("lacks the entries {} to {} for the archive", archived.0 + 1, first.0 - 1),
        ),
        ArchiveNote::CheckpointArchived { .. } => return,
        ArchiveNote::Removed { .. } => {
            return env.count_reached(CoveragePoint::ArchiveShortened);
        }
    };
    if let Some(point) = point {
        env.count_reached(point);
    }
    env.log_event(&format!("{} {what}", member_name(at)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drivers::walk::Walk;
    use crate::judge::invariants::archive::check;
    use crate::language::Scenario;

    /// A cluster that was archived without faults.
    fn archived(seed: u64) -> Walk {
        let (archive, run) = (Duration::from_millis(200), Duration::from_secs(2));
        let mut world = Walk::new(Scenario::without_actions(Knobs {
            seed,
            archive,
            run,
            ..Knobs::miniature()
        }));
        world.simulate().expect("nothing is wrong");
        world
    }

    #[test]
    fn what_is_missing_or_foreign_in_an_archive_is_seen() {
        let world = archived(1);
        let broken = |objects: &BTreeMap<String, Bytes>, history: &Walk| {
            check(objects, CLUSTER, Index(1 << 40), &mut history.oracle.committed_history().clone())
                .is_err()
        };
        let objects = &world.archive.store.objects;
        assert!(!broken(objects, &world));
        assert!(broken(objects, &archived(2)), "another cluster had other keys");
        let runs = objects.keys().filter(|name| name.contains("/log/"));
        let second = runs.clone().nth(1).expect("it took several intervals");
        let piece = objects.keys().find(|name| name.contains("/state-")).expect("it has a state");
        for lost in [second, piece] {
            let mut objects = objects.clone();
            objects.remove(lost);
            assert!(broken(&objects, &world), "{lost} is gone");
        }
        assert!(
            check(objects, CLUSTER, Index(3), &mut world.oracle.committed_history().clone())
                .is_err()
        );
    }
}
