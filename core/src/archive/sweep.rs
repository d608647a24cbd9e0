//! Deletes what an archive no longer has to keep: everything before the newest whole checkpoint that
//! is old enough, so that each moment since then can still be restored.
//!
//! Whatever looks whole at any time during a sweep can be restored: a line loses its heartbeats before
//! its checkpoints, a checkpoint its manifest before its pieces, and runs go last. The size goes before the
//! manifest, so one without a manifest is a sign of damage.

use super::heartbeat::Heartbeat;
use super::names::{
    CheckpointFolder, CheckpointObject, CheckpointSize, RunName, Timeline, cluster_folder,
};
use super::requests::{list, list_after};
use super::timeline::fork::TimelineFork;
use super::{ArchiveTask, TaskResult};
use crate::basics::Index;
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};

/// The most objects in one request.
const DELETED_MAX: usize = 1000;
/// The end of the runs to delete in a line that goes as a whole.
const ALL: Index = Index(u64::MAX);

#[derive(Debug)]
enum SweepStep {
    /// List all lines.
    Lines,
    /// List the lines that the last of these follows.
    Ancestors(Vec<Timeline>),
    /// List the checkpoints of the last line.
    Checkpoints,
    /// List the heartbeats of a line that is not the current one: is it still written?
    Heartbeats(Vec<CheckpointFolder>),
    /// List its newest runs: is it too old as a whole? Then these heartbeats go first.
    Age(Vec<CheckpointFolder>, Vec<Heartbeat>),
    /// List the objects of the last of these checkpoints: is it whole?
    Keep(Vec<CheckpointFolder>),
    /// List the objects of the last of these checkpoints, and delete them; after all of them, the runs
    /// up to this entry.
    Empty(Vec<CheckpointFolder>, Index),
    /// List the runs up to this entry, and delete them.
    Runs(Index),
    /// List the links of a line that is gone, and delete them.
    Links,
    /// The same for the marks of its forks.
    Forks,
    /// Delete these objects, then go on with that step.
    Delete(Vec<String>, Box<SweepStep>),
}

/// A sweep through the lines of a cluster.
#[derive(Debug)]
pub struct ArchiveSweep {
    cluster: u64,
    /// The line that is still written.
    current: Timeline,
    /// Whether all lines lose their old checkpoints. Otherwise only the current one does, and those that
    /// it follows go as a whole: any other may belong to a cluster with the same id.
    thorough: bool,
    /// What is older has to go, in milliseconds since 1970.
    before: u64,
    /// The lines that remain, oldest last: a line is found only through the ones after it.
    lines: Vec<Timeline>,
    step: SweepStep,
    deleted: usize,
}

impl ArchiveSweep {
    /// The sweep of the member that writes `current`.
    pub(super) fn of_writer(cluster: u64, current: Timeline, before: u64) -> ArchiveSweep {
        let step = match mutant!(SweepDeletesStrangers) {
            true => SweepStep::Lines,
            false => SweepStep::Ancestors(vec![current]),
        };
        let lines = vec![current];
        ArchiveSweep { cluster, current, thorough: false, before, lines, step, deleted: 0 }
    }

    /// A sweep for an operator. The line `current` always keeps a checkpoint.
    #[must_use]
    pub fn new(cluster: u64, current: Timeline, before: u64) -> ArchiveSweep {
        let sweep = ArchiveSweep::of_writer(cluster, current, before);
        ArchiveSweep { thorough: true, step: SweepStep::Lines, ..sweep }
    }

    /// The number of deleted objects.
    #[must_use]
    pub fn deleted(&self) -> usize {
        self.deleted
    }

    /// The checkpoint that the next task lists, if all before it goes once it looks whole. A caller that
    /// can read it, and finds it damaged, answers with an empty listing.
    #[must_use]
    pub fn candidate(&self) -> Option<(Timeline, CheckpointFolder)> {
        let SweepStep::Keep(folders) = &self.step else { return None };
        self.lines.last().copied().zip(folders.last().copied())
    }

    /// The next task; `None` at the end.
    #[must_use]
    pub fn task(&self) -> Option<ArchiveTask> {
        let (cluster, line) = (self.cluster, self.lines.last());
        Some(match &self.step {
            SweepStep::Lines => ArchiveTask::Folders { folder: cluster_folder(cluster) },
            SweepStep::Ancestors(open) => list(open.last()?.follows_folder(cluster)),
            SweepStep::Checkpoints => ArchiveTask::Folders { folder: line?.folder(cluster) },
            SweepStep::Heartbeats(_) | SweepStep::Forks => list(line?.heartbeat_folder(cluster)),
            SweepStep::Age(folders, _) => {
                let after = RunName::bound_with(folders.last().map_or(Index(0), |it| it.index));
                list_after(line?.log_folder(cluster), after)
            }
            SweepStep::Keep(folders) | SweepStep::Empty(folders, _) => {
                list(format!("{}{}/", line?.folder(cluster), folders.last()?))
            }
            SweepStep::Runs(end) => ArchiveTask::Objects {
                folder: line?.log_folder(cluster),
                after: String::new(),
                before: RunName::bound(*end),
            },
            SweepStep::Links => list(line?.follows_folder(cluster)),
            SweepStep::Delete(names, _) => {
                ArchiveTask::Delete { names: names.iter().take(DELETED_MAX).cloned().collect() }
            }
        })
    }

    /// Takes the result of a task.
    pub fn done(&mut self, result: TaskResult) {
        let step = core::mem::replace(&mut self.step, SweepStep::Checkpoints);
        self.step = match (step, result) {
            (SweepStep::Lines, TaskResult::Names(names)) => {
                self.lines = Timeline::all(&names);
                self.lines.reverse();
                SweepStep::Checkpoints
            }
            (SweepStep::Checkpoints, TaskResult::Names(names)) => {
                match self.lines.last() == Some(&self.current) {
                    true => self.keep(CheckpointFolder::all(&names)),
                    false => SweepStep::Heartbeats(CheckpointFolder::all(&names)),
                }
            }
            (SweepStep::Delete(mut names, next), TaskResult::Done) => {
                self.deleted += names.drain(..names.len().min(DELETED_MAX)).count();
                delete(names, *next)
            }
            (step, TaskResult::Objects(objects)) => self.listed(step, &objects),
            // Only an answer to another task ends here.
            (step, _) => step,
        };
    }

    fn listed(&mut self, step: SweepStep, objects: &[(String, u64)]) -> SweepStep {
        let Some(&line) = self.lines.last() else { return step };
        let cluster = self.cluster;
        let names = || objects.iter().map(|(name, _)| name);
        let runs = || names().filter_map(|name| RunName::parse(name));
        match step {
            SweepStep::Ancestors(open) => self.add_ancestors(open, Timeline::all(names())),
            SweepStep::Heartbeats(folders) => {
                let heartbeats = Heartbeat::all(objects);
                let times = heartbeats.last().map(|it| it.time).into_iter();
                match self.is_young(times.chain(folders.last().map(|it| it.time))) {
                    true => self.spare(folders),
                    false => SweepStep::Age(folders, heartbeats),
                }
            }
            SweepStep::Age(folders, _) if self.is_young(runs().map(|run| run.latest)) => {
                self.spare(folders)
            }
            SweepStep::Age(folders, heartbeats) => {
                assert!(line != self.current, "the line that is written never goes as a whole");
                delete(paths(&line.heartbeat_folder(cluster), heartbeats), empty(folders, ALL))
            }
            SweepStep::Keep(mut folders) => match folders.pop() {
                Some(kept) if self.can_rely_on(objects) => {
                    assert!(folders.iter().all(|old| *old < kept), "only older checkpoints go");
                    empty(folders, kept.index)
                }
                _ if folders.is_empty() => self.next_line(),
                _ => SweepStep::Keep(folders),
            },
            SweepStep::Empty(mut folders, end) => {
                let old = folders.pop().expect("a checkpoint was listed");
                let folder = format!("{}{old}/", line.folder(cluster));
                let found = names().filter_map(|name| CheckpointObject::parse(name));
                // A store deletes the objects of one request in any order.
                let (manifest, pieces): (Vec<_>, _) =
                    found.partition(|object| *object == CheckpointObject::Manifest);
                let rest = delete(paths(&folder, pieces), empty(folders, end));
                let size = paths(&folder, CheckpointSize::named(objects));
                delete(size, delete(paths(&folder, manifest), rest))
            }
            SweepStep::Runs(end) => {
                let old = paths(&line.log_folder(cluster), runs().filter(|run| run.last <= end));
                delete(old, if end == ALL { SweepStep::Links } else { self.next_line() })
            }
            SweepStep::Links => {
                let links = paths(&line.follows_folder(cluster), Timeline::all(names()));
                delete(links, SweepStep::Forks)
            }
            SweepStep::Forks => {
                let forks = paths(&line.heartbeat_folder(cluster), TimelineFork::all(objects));
                delete(forks, self.next_line())
            }
            SweepStep::Lines | SweepStep::Checkpoints | SweepStep::Delete(..) => step,
        }
    }

    /// Adds the lines that the last of the `open` ones follows.
    fn add_ancestors(&mut self, mut open: Vec<Timeline>, mut found: Vec<Timeline>) -> SweepStep {
        open.pop();
        found.retain(|line| !self.lines.contains(line));
        open.extend(&found);
        self.lines.extend(found);
        self.lines.sort_unstable_by(|one, other| other.cmp(one));
        if open.is_empty() { SweepStep::Checkpoints } else { SweepStep::Ancestors(open) }
    }

    /// Whether a checkpoint with this listing makes those before it needless. Of one that does not name its
    /// size, a server cannot tell: it reads no object.
    fn can_rely_on(&self, objects: &[(String, u64)]) -> bool {
        CheckpointObject::look_whole(objects)
            && (self.thorough || CheckpointSize::named(objects).is_some())
    }

    fn is_young(&self, mut times: impl Iterator<Item = u64>) -> bool {
        times.any(|time| time >= self.before)
    }

    /// Goes on in a line that has moments to keep.
    fn spare(&mut self, folders: Vec<CheckpointFolder>) -> SweepStep {
        if self.thorough { self.keep(folders) } else { self.next_line() }
    }

    /// Looks for the checkpoint to keep: the last one that is old enough, or one before it. The times of two
    /// are compared: a single one may be of a moment at which the clock was wrong.
    fn keep(&mut self, mut folders: Vec<CheckpointFolder>) -> SweepStep {
        let old = |at: usize| folders[at].time < self.before;
        let last = (0..folders.len()).rfind(|&at| old(at) && old(at.saturating_sub(1)));
        folders.truncate(last.map_or(0, |last| last + 1));
        if folders.is_empty() { self.next_line() } else { SweepStep::Keep(folders) }
    }

    fn next_line(&mut self) -> SweepStep {
        self.lines.pop();
        SweepStep::Checkpoints
    }
}

/// Deletes checkpoints, and then the runs up to an entry.
fn empty(folders: Vec<CheckpointFolder>, end: Index) -> SweepStep {
    if folders.is_empty() { SweepStep::Runs(end) } else { SweepStep::Empty(folders, end) }
}

/// Deletes objects, if there are any, before the next step.
fn delete(names: Vec<String>, next: SweepStep) -> SweepStep {
    if names.is_empty() { next } else { SweepStep::Delete(names, Box::new(next)) }
}

fn paths<T: ToString>(folder: &str, objects: impl IntoIterator<Item = T>) -> Vec<String> {
    objects.into_iter().map(|object| [folder, &object.to_string()].concat()).collect()
}
