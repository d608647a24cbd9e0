//! Every state that an archive can restore is one that the cluster had. What a heartbeat calls restorable
//! was so when it was checked. The survey on which `verify` rests finds all damage, and nothing else.
//! No heartbeat vouches for the run of a copy of the cluster, and no sweep relies on a damaged checkpoint.

use super::Violation;
use super::committed::CommittedHistory;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveManifest, CheckpointFolder, CheckpointObject, CheckpointSize, Heartbeat, RunMerge,
    RunName, Timeline, TimelineFork, TimelineSurvey, cluster_folder, decode_run, run_with,
};
use keel_core::node::EntryReplay;
use keel_core::{Batch, Index, Instant, NodeId};
use keel_wire::files::MemorySpill;
use keel_wire::files::restore::restore_database;
use keel_wire::messages::convert::decode_entry;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The objects of a checkpoint.
type Objects<'a> = BTreeMap<CheckpointObject, &'a Bytes>;

/// The objects of a line.
#[derive(Default)]
struct TimelineObjects<'a> {
    checkpoints: BTreeMap<CheckpointFolder, Objects<'a>>,
    runs: BTreeMap<RunName, &'a Bytes>,
    heartbeat: Option<Heartbeat>,
}

impl<'a> TimelineObjects<'a> {
    /// Adds the object with this name in the line's folder.
    fn add(&mut self, name: &str, bytes: &'a Bytes) -> Option<()> {
        match name.split_once('/')? {
            ("log", run) => drop(self.runs.insert(RunName::parse(run)?, bytes)),
            ("heartbeat", name) if TimelineFork::parse(name).is_some() => {}
            ("heartbeat", name) => {
                self.heartbeat = self.heartbeat.max(Some(Heartbeat::parse(name)?))
            }
            ("follows", line) => drop(Timeline::parse(line)?),
            (_, object) if CheckpointSize::parse(object).is_some() => {}
            (folder, object) => {
                let checkpoint =
                    self.checkpoints.entry(CheckpointFolder::parse(folder)?).or_default();
                checkpoint.insert(CheckpointObject::parse(object)?, bytes);
            }
        }
        Some(())
    }

    /// The checkpoints that have a manifest and all of its pieces.
    fn whole(&self) -> Vec<CheckpointFolder> {
        let is_whole = |objects: &Objects<'_>| {
            let manifest =
                objects.get(&CheckpointObject::Manifest).map(|it| ArchiveManifest::decode(it));
            manifest.is_some_and(|it| it.is_ok_and(|it| it.pieces.len() + 1 == objects.len()))
        };
        self.checkpoints.iter().filter(|(_, it)| is_whole(it)).map(|(folder, _)| *folder).collect()
    }

    /// The last entry to which runs lead from this one.
    fn reach(&self, mut index: Index) -> Index {
        let names: Vec<RunName> = self.runs.keys().copied().collect();
        while let Some(run) = run_with(&names, index.next()) {
            index = run.last;
        }
        index
    }

    fn last(&self) -> Index {
        self.runs.keys().map(|run| run.last).max().unwrap_or_default()
    }
}

pub(crate) fn violation(what: impl Into<String>) -> Violation {
    Violation::new("archive", what)
}

/// The line of an object, and its name in the line's folder.
pub(crate) fn place(name: &str, cluster: u64) -> Option<(Timeline, &str)> {
    let (line, name) = name.strip_prefix(&cluster_folder(cluster))?.split_once('/')?;
    Some((Timeline::parse(line)?, name))
}

/// The heartbeat that an object is, and its line.
pub(crate) fn heartbeat_of(name: &str, cluster: u64) -> Option<(Timeline, Heartbeat)> {
    let (line, name) = place(name, cluster)?;
    Some((line, Heartbeat::parse(name.strip_prefix("heartbeat/")?)?))
}

/// The run that an object is, and its line.
pub(crate) fn run_of(name: &str, cluster: u64) -> Option<(Timeline, RunName)> {
    let (line, name) = place(name, cluster)?;
    Some((line, RunName::parse(name.strip_prefix("log/")?)?))
}

/// The checkpoint in whose folder an object is, and its line.
pub(crate) fn checkpoint_of(name: &str, cluster: u64) -> Option<(Timeline, CheckpointFolder)> {
    let (line, name) = place(name, cluster)?;
    Some((line, CheckpointFolder::parse(name.split_once('/')?.0)?))
}

/// Whether a checkpoint is whole.
pub(crate) fn is_whole(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
    (line, folder): (Timeline, CheckpointFolder),
) -> bool {
    lines(objects, cluster)
        .is_ok_and(|all| all.get(&line).is_some_and(|it| it.whole().contains(&folder)))
}

/// Checks that a checkpoint may be deleted: its line has no moment since `before`, or a later checkpoint
/// is among those that were `fit` to take its place.
pub(crate) fn check_deletion(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
    (line, folder): (Timeline, CheckpointFolder),
    fit: &BTreeSet<(Timeline, CheckpointFolder)>,
    before: u64,
) -> Result<(), Violation> {
    let found = lines(objects, cluster)?.remove(&line).unwrap_or_default();
    let is_young = found.heartbeat.is_some_and(|heartbeat| heartbeat.time >= before);
    match is_young && !fit.iter().any(|it| it.0 == line && it.1 > folder) {
        true => {
            Err(violation(format!("{folder} of {line} goes, and no later checkpoint was whole")))
        }
        false => Ok(()),
    }
}

/// Checks that a heartbeat's moment needs none of the runs that a copy had written before it.
pub(crate) fn check_unforked(
    copied: &BTreeMap<String, (u64, Bytes)>,
    cluster: u64,
    line: Timeline,
    heartbeat: &Heartbeat,
) -> Result<(), Violation> {
    let earlier = copied.iter().filter(|(_, (date, _))| *date < heartbeat.time);
    let mut runs = earlier.filter_map(|(name, _)| run_of(name, cluster));
    let checkpoint = heartbeat.unmasked().checkpoint.folder.index;
    match runs.find(|(of, run)| *of == line && run.last > checkpoint) {
        Some((_, run)) => Err(violation(format!("{line} gets {heartbeat} beside a copy's {run}"))),
        None => Ok(()),
    }
}

/// Merges the runs of each line as the tools do. They must find a fork at the first entry that both the
/// cluster and a copy have written, and yield every entry before it once.
pub(crate) fn check_forks(
    objects: &BTreeMap<String, Bytes>,
    copied: &BTreeMap<String, (u64, Bytes)>,
    cluster: u64,
) -> Result<(), Violation> {
    for (line, TimelineObjects { mut runs, .. }) in lines(objects, cluster)? {
        let copies =
            copied.iter().filter_map(|(name, (_, bytes))| Some((run_of(name, cluster)?, bytes)));
        let copies: Vec<_> =
            copies.filter(|((of, _), _)| *of == line).map(|(it, bytes)| (it.1, bytes)).collect();
        runs.extend(copies.iter().copied());
        let holders =
            |index| runs.keys().filter(|run| run.first <= index && index <= run.last).count();
        let fork =
            copies.iter().map(|(run, _)| run.first).filter(|index| holders(*index) > 1).min();
        let (mut merge, mut merged) = (RunMerge::default(), Vec::new());
        for (run, bytes) in &runs {
            merged.extend(merge.take_before(run.first));
            merge.add(decode_run(cluster, run, bytes).map_err(violation)?);
        }
        merged.extend(merge.take_before(Index(u64::MAX)));
        let held = runs.keys().flat_map(|run| run.first.0..=run.last.0).map(Index);
        let expected: BTreeSet<_> =
            held.filter(|index| fork.is_none_or(|it| *index < it)).collect();
        if merge.fork() != fork || !merged.iter().map(|it| it.entry.index).eq(expected) {
            return Err(violation(format!(
                "{line} forks at {fork:?}; its merge at {:?}",
                merge.fork()
            )));
        }
    }
    Ok(())
}

fn lines(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
) -> Result<BTreeMap<Timeline, TimelineObjects<'_>>, Violation> {
    let mut lines: BTreeMap<Timeline, TimelineObjects<'_>> = BTreeMap::new();
    for (name, bytes) in objects {
        let added = place(name, cluster)
            .and_then(|(line, name)| lines.entry(line).or_default().add(name, bytes));
        added.ok_or_else(|| violation(format!("what is {name}?")))?;
    }
    Ok(lines)
}

/// The last entry that a restore of the newest moment yields.
pub(crate) fn newest_restorable(objects: &BTreeMap<String, Bytes>, cluster: u64) -> Option<Index> {
    let lines = lines(objects, cluster).ok()?;
    lines.values().rev().find_map(|line| Some(line.reach(line.whole().last()?.index)))
}

/// Checks a heartbeat against the objects that there were since its time, at which `applied` was applied.
pub(crate) fn check_heartbeat(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
    line: Timeline,
    heartbeat: &Heartbeat,
    applied: Index,
) -> Result<(), Violation> {
    let found = lines(objects, cluster)?.remove(&line).unwrap_or_default();
    let reach = found.whole().iter().map(|folder| found.reach(folder.index)).max();
    match reach >= Some(applied.max(heartbeat.last)) {
        true => Ok(()),
        false => Err(violation(format!(
            "{line} gets the heartbeat {heartbeat} while {applied:?} is applied, but restores {reach:?}"
        ))),
    }
}

/// Compares the survey of each line with what can be restored from it. Unless the store `has_lost` objects,
/// no line may be damaged.
pub(crate) fn check_verdict(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
    has_lost: bool,
) -> Result<(), Violation> {
    for (line, found) in lines(objects, cluster)? {
        let (whole, last) = (found.whole(), found.last());
        let end = found.heartbeat.map_or(last, |it| it.last.max(last));
        let is_sound = match whole.first() {
            Some(first) => found.reach(first.index) >= end,
            None => found.heartbeat.is_none(),
        };
        let reach = whole.last().map(|folder| found.reach(folder.index));
        let runs: Vec<RunName> = found.runs.keys().rev().copied().collect();
        let survey = TimelineSurvey::new(&whole, &runs, found.heartbeat.as_ref(), last);
        if (survey.is_sound(), survey.newest.map(|(last, _)| last)) != (is_sound, reach) {
            return Err(violation(format!(
                "{line} restores {reach:?}, but its survey is {survey:?}"
            )));
        }
        let manifests =
            found.checkpoints.values().filter(|it| it.contains_key(&CheckpointObject::Manifest));
        if !has_lost && (!is_sound || manifests.count() != whole.len()) {
            return Err(violation(format!(
                "{line} is damaged although nothing was lost: {survey:?}"
            )));
        }
    }
    Ok(())
}

/// Restores every whole checkpoint, and applies the entries after it up to the next one, as far as there
/// are any. Returns the number of checkpoints.
///
/// # Errors
///
/// If a state differs from the one that the cluster had, or an entry was not committed.
pub(crate) fn check_states(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
    committed: Index,
    history: &mut CommittedHistory,
) -> Result<usize, Violation> {
    let mut restored = 0;
    for (line, found) in lines(objects, cluster)? {
        let (whole, last) = (found.whole(), found.last());
        let ends = whole.iter().skip(1).map(|next| next.index).chain([last]);
        for (folder, end) in whole.iter().zip(ends) {
            let replay = restore(cluster, folder, &found.checkpoints[folder])?;
            let what = |why| violation(format!("after {folder} in {line}: {why}"));
            apply(cluster, replay, &found.runs, end.min(found.reach(folder.index)), history)
                .map_err(what)?;
            restored += 1;
        }
        if last > committed {
            return Err(violation(format!(
                "{line} ends at {last:?}, but {committed:?} is committed"
            )));
        }
    }
    Ok(restored)
}

/// Checks an archive whose store has lost nothing. Returns the number of its checkpoints.
///
/// # Errors
///
/// If a state differs from the one that the cluster had, or an entry is missing or was not committed.
pub fn check(
    objects: &BTreeMap<String, Bytes>,
    cluster: u64,
    committed: Index,
    history: &mut CommittedHistory,
) -> Result<usize, Violation> {
    check_verdict(objects, cluster, false)?;
    check_states(objects, cluster, committed, history)
}

fn restore(
    cluster: u64,
    folder: &CheckpointFolder,
    objects: &Objects<'_>,
) -> Result<EntryReplay, Violation> {
    let broken = |why: String| violation(format!("the checkpoint {folder}: {why}"));
    let manifest = ArchiveManifest::decode(objects[&CheckpointObject::Manifest]);
    let manifest = manifest.map_err(|why| broken(why.into()))?;
    let mut file = Vec::new();
    for number in 0..manifest.pieces.len() {
        let name = CheckpointObject::Piece(u32::try_from(number).expect("there are few"));
        let piece = objects.get(&name).filter(|piece| manifest.fits(number, piece));
        file.extend_from_slice(piece.ok_or_else(|| broken(format!("{name} is missing or wrong")))?);
    }
    let state = block_on(restore_database(cluster, &file, 0, &mut MemorySpill::default()));
    let state = state.map_err(|why| broken(why.to_string()))?;
    let hash = state.store.view().hash(0).map_err(|why| broken(format!("{why:?}")))?;
    let expected = manifest.snapshot;
    let same = (state.index, state.term, hash.revision)
        == (expected.index, expected.term, expected.revision);
    if !same || hash.compacted == expected.compacted && hash.hash != expected.hash {
        return Err(broken(format!("it holds {hash:?}, and its manifest says {expected:?}")));
    }
    Ok(EntryReplay::new(state))
}

/// Applies the entries up to `end`, and compares the state after each of them.
fn apply(
    cluster: u64,
    mut replay: EntryReplay,
    runs: &BTreeMap<RunName, &Bytes>,
    end: Index,
    history: &mut CommittedHistory,
) -> Result<(), String> {
    let names: Vec<RunName> = runs.keys().copied().collect();
    while replay.index() < end {
        let next = replay.index().next();
        let run = run_with(&names, next).ok_or_else(|| format!("{next:?} is missing"))?;
        for logged in decode_run(cluster, run, runs[run])? {
            if logged.entry.index != replay.index().next() {
                continue;
            }
            let before = replay.revision();
            let entry = decode_entry(logged.entry).map_err(|why| why.to_string())?;
            let events = replay.apply(entry);
            let batch = Batch { view: replay.view(), before, events };
            history
                .record_batch(NodeId::NONE, &batch, Instant(0))
                .map_err(|violation| violation.to_string())?;
        }
    }
    Ok(())
}

/// Runs a future that never waits but only yields.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let mut cx = Context::from_waker(Waker::noop());
    loop {
        if let Poll::Ready(done) = future.as_mut().poll(&mut cx) {
            return done;
        }
    }
}
