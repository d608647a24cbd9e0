//! Members that archive the cluster in a store, which fails at times.

use super::member::Process;
use super::serve::Requester;
use super::{Walk, WalkEvent};
use crate::coverage::CoveragePoint;
use crate::device::Device;
use crate::invariants::Violation;
use crate::member::CLUSTER;
use crate::random::Random;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveNote, ArchiveOptions, ArchivePlanner, ArchiveTask, SnapshotInfo, TaskResult,
};
use keel_core::command::{Refusal, Reply};
use keel_core::disk::File;
use keel_core::wal::{LogSource, Unreadable};
use keel_core::{Index, Input, Instant, NodeId, Order, Ticket};
use keel_wire::files::bbolt::{Contents, export};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// When a simulation begins, in milliseconds since 1970.
const BEGIN: u64 = 1_700_000_000_000;
/// The most segments of the log that are kept for the archive.
const SEGMENTS_MAX: u64 = 32;

/// The store, which all members share.
pub(super) struct ArchiveStore {
    pub(super) objects: BTreeMap<String, Bytes>,
    random: Random,
}

/// The part of a process that writes the archive.
pub(super) struct Archiver {
    pub(super) planner: ArchivePlanner,
    snapshot: Bytes,
}

impl Archiver {
    fn new(interval: Duration, member: NodeId, now: Instant) -> Archiver {
        let options = ArchiveOptions {
            run_bytes: 2 << 10,
            piece_bytes: 4 << 10,
            checkpoint_log_bytes: 16 << 10,
            ..ArchiveOptions::new(CLUSTER, member, interval, interval * 20)
        };
        Archiver { planner: ArchivePlanner::new(options, now), snapshot: Bytes::new() }
    }

    /// Takes the node's reply.
    pub(super) fn on_reply(&mut self, now: Instant, reply: Result<Reply, Refusal>) {
        let result = match reply {
            Ok(Reply::Point(view)) => TaskResult::Confirmed(view.index),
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
}

impl ArchiveStore {
    pub(super) fn new(seed: u64) -> ArchiveStore {
        ArchiveStore { objects: BTreeMap::new(), random: Random::stream(seed, "archive") }
    }

    /// Carries out a request. It may fail without an effect, or look as if it had.
    fn carry_out(&mut self, task: ArchiveTask, faults: u64) -> TaskResult {
        let fails = self.random.happens(faults);
        if fails && self.random.happens(500) {
            return TaskResult::Failed;
        }
        let result = match task {
            ArchiveTask::Folders { folder } => {
                let inside =
                    self.below(&folder).filter_map(|(name, _)| Some(name.split_once('/')?.0));
                let folders: BTreeSet<&str> = inside.collect();
                TaskResult::Names(folders.into_iter().map(str::to_owned).collect())
            }
            ArchiveTask::Objects { folder, after, before } => {
                let is_between = |name: &str| {
                    name > after.as_str() && (before.is_empty() || name < before.as_str())
                };
                let inside = self.below(&folder).filter(|(name, _)| is_between(name));
                TaskResult::Objects(inside.map(|(name, size)| (name.to_owned(), size)).collect())
            }
            ArchiveTask::Put { name, bytes } => {
                self.objects.entry(name).or_insert(bytes);
                TaskResult::Done
            }
            ArchiveTask::Delete { names } => {
                for name in names {
                    self.objects.remove(&name);
                }
                TaskResult::Done
            }
            other => unreachable!("{other:?} is not for the store"),
        };
        if fails { TaskResult::Failed } else { result }
    }

    fn below<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
        let from = self.objects.range(folder.to_owned()..);
        from.map_while(move |(name, bytes)| Some((name.strip_prefix(folder)?, bytes.len() as u64)))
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

impl Walk {
    /// Whether members archive the cluster.
    pub(super) fn is_archived(&self) -> bool {
        !self.plan.knobs.archive.is_zero()
    }

    /// The date that members write into their logs, in milliseconds since 1970.
    pub(super) fn date(&self) -> u64 {
        if self.is_archived() { BEGIN + self.now.0 / 1_000_000 } else { 0 }
    }

    /// Starts the archiver of a process that has just started.
    pub(super) fn start_archiver(&mut self, at: usize) {
        let (interval, now) = (self.plan.knobs.archive, self.now);
        let member = &mut self.members[at];
        if interval.is_zero() || member.old {
            return;
        }
        let Some(life) = &mut member.running_process else { return };
        life.archiver = Some(Archiver::new(interval, Walk::id(at), now));
        let boot = member.boot;
        self.schedule_after(interval / 20, WalkEvent::Archive { member: at, boot });
    }

    /// Whether it is a member's turn to write the archive: the leader's, or that of the first one that
    /// follows it if its release has no archives.
    fn writes_archive(&self, at: usize) -> bool {
        let leader_of = |at: usize| {
            let process = self.members[at].running_process.as_ref()?;
            process.archiver.as_ref()?;
            Some(process.node.status().leader).filter(|leader| *leader != NodeId::NONE)
        };
        let Some(leader) = leader_of(at) else { return false };
        match leader_of(Walk::member_index(leader)) {
            Some(_) => leader == Walk::id(at),
            None => (0..self.members.len()).find(|at| leader_of(*at) == Some(leader)) == Some(at),
        }
    }

    /// An archiver takes its next step.
    pub(super) fn archive(&mut self, at: usize, boot: u64) -> Result<(), Violation> {
        let (now, date, writes) = (self.now, self.date(), self.writes_archive(at));
        let faults = if self.quiet { 0 } else { self.plan.knobs.store_faults };
        let kept = self.plan.knobs.segment * SEGMENTS_MAX;
        let member = &mut self.members[at];
        let Some(life) = member.running_process.as_mut().filter(|_| member.boot == boot) else {
            return Ok(());
        };
        let Some(archiver) = &mut life.archiver else { return Ok(()) };
        let pause = self.store.random.span(self.plan.knobs.archive / 40);
        let next = now.after(pause).max(member.suspended_until);
        if member.suspended_until > now {
            self.schedule_at(next, WalkEvent::Archive { member: at, boot });
            return Ok(());
        }
        let task = archiver.planner.poll(now, date, writes);
        let mut question: Option<fn(Ticket) -> Input> = None;
        match task {
            None => {}
            Some(ArchiveTask::ReadLog) => {
                let view = life.node.view();
                let mut log = DeviceLog(&member.device);
                archiver.planner.read_log(now, &mut log, (view.index, view.term));
            }
            Some(ArchiveTask::Confirm) => question = Some(|ticket| Input::Read { ticket }),
            Some(ArchiveTask::TakeSnapshot) => {
                question = Some(|ticket| Input::Admin { ticket, order: Order::Export });
            }
            Some(ArchiveTask::ReadPiece { bytes }) => {
                let piece = archiver.snapshot.split_to(bytes.min(archiver.snapshot.len()));
                archiver.planner.done(now, TaskResult::Piece(piece));
            }
            Some(task) => {
                let result = self.store.carry_out(task, faults);
                archiver.planner.done(now, result);
            }
        }
        let notes = archiver.planner.take_notes();
        life.planner.hold_log(archiver.planner.needed_after(), kept);
        self.schedule_at(next, WalkEvent::Archive { member: at, boot });
        for note in notes {
            self.on_archive_note(at, note);
        }
        let Some(question) = question else { return Ok(()) };
        let ticket = self.ticket();
        self.submit_request(at, ticket, Requester::Archiver, question(ticket))
    }

    fn on_archive_note(&mut self, at: usize, note: ArchiveNote) {
        let (point, what) = match note {
            ArchiveNote::Begun { .. } => (None, String::from("begins a line of the archive")),
            ArchiveNote::Continued { after, .. } => (
                Some(CoveragePoint::ArchiveContinued),
                format!("continues the archive after entry {}", after.0),
            ),
            ArchiveNote::LogGone { archived, first } => (
                Some(CoveragePoint::ArchiveLagged),
                format!("lacks the entries {} to {} for the archive", archived.0 + 1, first.0 - 1),
            ),
            ArchiveNote::CheckpointArchived { .. } => return,
            ArchiveNote::Removed { .. } => {
                return self.reached_points.count_reached(CoveragePoint::ArchiveShortened);
            }
        };
        if let Some(point) = point {
            self.reached_points.count_reached(point);
        }
        self.log_event(&format!("{} {what}", Walk::name(at)));
    }

    /// Whether the archive holds everything that was committed; the error says what is missing.
    pub(super) fn check_archived(&self, lives: &[&Process]) -> Result<(), String> {
        let applied = lives.iter().map(|life| life.node.status().applied).max().unwrap_or(Index(0));
        let archivers = || lives.iter().filter_map(|life| life.archiver.as_ref());
        if archivers().next().is_none() {
            return Ok(());
        }
        let archived = archivers().filter_map(|it| it.planner.archived()).max();
        match archived {
            Some(archived) if archived >= applied => Ok(()),
            _ => Err(format!("the archive ends at {archived:?}, and {applied:?} is applied")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::archive::check;
    use crate::plan::{Knobs, Plan};

    /// A cluster that was archived without faults.
    fn archived(seed: u64) -> Walk {
        let (archive, run) = (Duration::from_millis(200), Duration::from_secs(2));
        let mut world =
            Walk::new(Plan::without_actions(Knobs { seed, archive, run, ..Knobs::default() }));
        world.simulate().expect("nothing is wrong");
        world
    }

    #[test]
    fn what_is_missing_or_foreign_in_an_archive_is_seen() {
        let world = archived(1);
        let broken = |objects: &BTreeMap<String, Bytes>, history: &Walk| {
            check(objects, CLUSTER, Index(1 << 40), &mut history.committed_history.clone()).is_err()
        };
        let objects = &world.store.objects;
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
        assert!(check(objects, CLUSTER, Index(3), &mut world.committed_history.clone()).is_err());
    }
}
