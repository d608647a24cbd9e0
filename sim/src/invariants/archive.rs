//! Every state that an archive can restore is one that the cluster had.

use super::Violation;
use super::committed::CommittedHistory;
use bytes::Bytes;
use keel_core::archive::{
    ArchiveLine, ArchiveManifest, CheckpointFolder, CheckpointObject, RunName, cluster_folder,
    decode_run, run_with,
};
use keel_core::node::EntryReplay;
use keel_core::{Batch, Index, Instant, NodeId};
use keel_wire::files::MemorySpill;
use keel_wire::files::restore::restore_database;
use keel_wire::messages::convert::decode_entry;
use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The objects of a checkpoint.
type Objects<'a> = BTreeMap<CheckpointObject, &'a Bytes>;

/// The objects of a line.
#[derive(Default)]
struct LineObjects<'a> {
    checkpoints: BTreeMap<CheckpointFolder, Objects<'a>>,
    runs: BTreeMap<RunName, &'a Bytes>,
}

impl<'a> LineObjects<'a> {
    /// Adds the object with this name in the line's folder.
    fn add(&mut self, name: &str, bytes: &'a Bytes) -> Option<()> {
        match name.split_once('/')? {
            ("log", run) => self.runs.insert(RunName::parse(run)?, bytes),
            (folder, object) => {
                let checkpoint =
                    self.checkpoints.entry(CheckpointFolder::parse(folder)?).or_default();
                checkpoint.insert(CheckpointObject::parse(object)?, bytes)
            }
        };
        Some(())
    }
}

fn violation(what: impl Into<String>) -> Violation {
    Violation::new("archive", what)
}

/// Restores every checkpoint, and applies the entries after it up to the next one; after the last one
/// of a line, all that there are.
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
    let mut lines: BTreeMap<ArchiveLine, LineObjects<'_>> = BTreeMap::new();
    for (name, bytes) in objects {
        let place = name.strip_prefix(&cluster_folder(cluster)).and_then(|it| it.split_once('/'));
        let added = place.and_then(|(line, name)| {
            lines.entry(ArchiveLine::parse(line)?).or_default().add(name, bytes)
        });
        added.ok_or_else(|| violation(format!("what is {name}?")))?;
    }
    let mut restored = 0;
    for (line, LineObjects { checkpoints, runs }) in &lines {
        let is_whole = |it: &Objects<'_>| it.contains_key(&CheckpointObject::Manifest);
        let whole = || checkpoints.iter().filter(|(_, objects)| is_whole(objects));
        let last = runs.keys().map(|run| run.last).max().unwrap_or_default();
        let ends = whole().skip(1).map(|(next, _)| next.index).chain([last]);
        for ((folder, objects), end) in whole().zip(ends) {
            let replay = restore(cluster, folder, objects)?;
            let what = |why| violation(format!("after {folder} in {line}: {why}"));
            apply(cluster, replay, runs, end.min(last), history).map_err(what)?;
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
