//! `archive verify`: reads every object, and compares restored states with the hashes that the cluster had.
//!
//! Servers write and delete meanwhile. So what seems to be missing is listed again before it counts.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use super::freshness::{RestorableCluster, RestorableTimeline, current, holes, staleness};
use super::moment::{Moment, shown};
use super::recover::{Recovery, Start, damaged, forked};
use clap::Args;
use futures_util::{StreamExt, stream};
use jiff::Timestamp;
use keel_core::Index;
use keel_core::archive::{
    ArchiveManifest, CheckpointFolder, CheckpointObject, Heartbeat, RunMerge, RunName, Timeline,
    TimelineSurvey, decode_run, entry_gaps,
};
use keel_core::storage::wal::LoggedEntry;
use keel_tools::decryption::is_key_error;
use keel_tools::exit::ExitError;
use keel_tools::listing::Page;
use keel_tools::{command_line, progress};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// Checkpoints of a line whose state is restored and compared.
const SAMPLES: usize = 3;
/// Runs that are read at the same time.
const RUNS_AHEAD: usize = 32;

/// Arguments of `archive verify`.
#[derive(Debug, Args)]
pub(in super::super) struct Verify {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Fail if the newest recovery point is older than this, such as 5m
    #[arg(long, value_parser = command_line::duration)]
    max_age: Option<Duration>,
    /// Only this timeline, as `etcdutl archive status` names it
    #[arg(long)]
    line: Option<String>,
}

/// What was found.
#[derive(Default)]
struct Findings {
    /// The lines of the cluster that is being read.
    lines: Vec<RestorableTimeline>,
    /// The newest restorable moment of the cluster that is furthest behind, in milliseconds since 1970.
    until: Option<u64>,
    /// Why that is too old.
    stale: Vec<String>,
    /// Times that no line holds. That is no damage.
    holes: Vec<String>,
    objects: usize,
    bytes: u64,
    /// States with the hash that the cluster had.
    equal: usize,
    damaged: Vec<String>,
    /// The first object whose secret key is missing. That is no damage.
    locked: Option<ExitError>,
}

/// A whole checkpoint.
struct Whole {
    folder: CheckpointFolder,
    manifest: ArchiveManifest,
    /// Where its restore begins: at the checkpoint before it, if runs lead from there to it.
    base: CheckpointFolder,
}

/// The runs that were read, and whether each is good.
type Runs = BTreeMap<RunName, bool>;

pub(super) async fn run(common: &Common, verify: &Verify) -> Result<(), ExitError> {
    let args = &verify.archive;
    // Not at the end: reading a large archive takes long, and its servers go on meanwhile.
    let begun = now();
    let json = match common.write_out.as_str() {
        "simple" => false,
        "json" => true,
        other => return Err(ExitError::feature(format!("{other} not supported as output format"))),
    };
    let (mut found, mut clusters) = (Findings::default(), Vec::new());
    for catalog in common.catalogs(args).await? {
        for line in verify.lines(&catalog).await? {
            let whole = found.read_line(&catalog, line).await?;
            found.locked.take().map_or(Ok(()), Err)?;
            found.compare(common, &catalog, line, &whole).await?;
        }
        clusters.push(found.finish_cluster(&catalog).await?);
    }
    found.judge_age(&clusters, begun, verify.max_age);
    for hole in &found.holes {
        common.logger.warn(
            "no timeline of the archive covers this period",
            &[("moments", hole.as_str().into())],
        );
    }
    found.print(json)
}

impl Verify {
    async fn lines(&self, catalog: &Catalog) -> Result<Vec<Timeline>, ExitError> {
        let mut lines = catalog.lines().await?;
        if let Some(wanted) = &self.line {
            lines.retain(|line| line.to_string().eq_ignore_ascii_case(wanted.trim()));
            if lines.is_empty() {
                let Catalog { store, cluster } = catalog;
                return Err(ExitError::arguments(format!(
                    "cluster {cluster:x} in {store} has no such timeline: see `etcdutl archive \
                     status`, and --cluster"
                )));
            }
        }
        Ok(lines)
    }
}

impl Findings {
    /// Reads every object of a line. Returns the checkpoints that are whole.
    async fn read_line(
        &mut self,
        catalog: &Catalog,
        line: Timeline,
    ) -> Result<Vec<Whole>, ExitError> {
        let mut heartbeat = catalog.heartbeat(line).await?;
        let (mut whole, mut runs) = (self.read_checkpoints(catalog, line).await?, Runs::new());
        self.locked.take().map_or(Ok(()), Err)?;
        self.read_runs(catalog, line, None, &mut runs).await?;
        let end = runs.keys().map(|run| run.last).max().unwrap_or_default();
        let mut found = survey(&whole, &runs, heartbeat.as_ref(), end);
        if !found.is_sound() {
            // A sweep deletes heartbeats, then checkpoints, then runs: this order sees what it has done.
            self.read_runs(catalog, line, Some(end), &mut runs).await?;
            whole = still_whole(catalog, line, whole).await?;
            if whole.is_empty() && found.newest.is_some() {
                whole = self.read_checkpoints(catalog, line).await?;
            }
            heartbeat = catalog.heartbeat(line).await?.and(heartbeat);
            found = survey(&whole, &runs, heartbeat.as_ref(), end);
        }
        self.report(catalog, line, &found, &whole).await?;
        let good = good(&runs);
        self.holes.extend(whole.first().and_then(|first| before_first(line, &first.folder, &good)));
        for at in 1..whole.len() {
            let before = whole[at - 1].folder;
            if entry_gaps(&good, before.index, whole[at].folder.index).is_empty() {
                whole[at].base = before;
            }
        }
        Ok(whole)
    }

    async fn read_checkpoints(
        &mut self,
        catalog: &Catalog,
        line: Timeline,
    ) -> Result<Vec<Whole>, ExitError> {
        let mut whole = Vec::new();
        for folder in catalog.checkpoints(line).await? {
            let contents = catalog.contents(line, &folder).await?;
            self.objects += contents.objects;
            self.bytes = self.bytes.saturating_add(contents.bytes);
            if !contents.whole {
                self.note_lost_manifest(catalog, &catalog.folder(line, &folder)).await?;
                continue;
            }
            let known = self.damaged.len();
            match self.read_checkpoint(catalog, &catalog.folder(line, &folder)).await {
                Some(manifest) => whole.push(Whole { folder, manifest, base: folder }),
                None if catalog.contents(line, &folder).await?.whole => {}
                // It was swept meanwhile.
                None => self.damaged.truncate(known),
            }
        }
        Ok(whole)
    }

    async fn note_lost_manifest(
        &mut self,
        catalog: &Catalog,
        place: &str,
    ) -> Result<(), ExitError> {
        // One listing may catch a server between the two objects.
        if catalog.has_lost_manifest(place).await? && catalog.has_lost_manifest(place).await? {
            self.damaged.push(format!("{place}{} is missing", CheckpointObject::Manifest));
        }
        Ok(())
    }

    /// Reads the runs up to an entry that were not read yet, and compares those that overlap.
    async fn read_runs(
        &mut self,
        catalog: &Catalog,
        line: Timeline,
        until: Option<Index>,
        runs: &mut Runs,
    ) -> Result<(), ExitError> {
        let mut found = catalog.runs(line, Index(0), until).await?;
        found.retain(|(run, _)| !runs.contains_key(run));
        found.sort_unstable();
        let mut merge = RunMerge::with_fork(catalog.fork(line).await?);
        let bar = progress::bytes(found.iter().map(|it| it.1).fold(0, u64::saturating_add));
        let read = stream::iter(&found)
            .map(async |(run, bytes)| (*run, *bytes, read_run(catalog, line, run).await));
        let mut read = read.buffered(RUNS_AHEAD);
        while let Some((run, bytes, result)) = read.next().await {
            if let Some(result) = result? {
                runs.insert(run, self.note(result.map(|entries| merge.add(entries))));
                self.objects += 1;
                self.bytes = self.bytes.saturating_add(bytes);
            }
            bar.inc(bytes);
        }
        bar.finish_and_clear();
        let fork = merge.fork().map(|entry| forked(line, entry).to_string());
        self.damaged.extend(fork.filter(|fork| !self.damaged.contains(fork)));
        Ok(())
    }

    /// Notes what a line lacks, and what can be restored from it.
    async fn report(
        &mut self,
        catalog: &Catalog,
        line: Timeline,
        found: &TimelineSurvey,
        whole: &[Whole],
    ) -> Result<(), ExitError> {
        let lacks = |first: Index, last: Index| {
            format!("timeline {line} lacks the entries {} to {}", first.0, last.0)
        };
        self.damaged.extend(found.gaps.iter().map(|gap| lacks(gap.first, gap.last)));
        if found.has_lost_checkpoints {
            self.damaged.push(format!("timeline {line} has no complete checkpoint left"));
        }
        if let Some(((last, until), first)) = found.newest.zip(whole.first().map(|it| it.folder)) {
            let links =
                catalog.store.objects(&line.follows_folder(catalog.cluster), "", "").await?;
            let follows = Timeline::all(links.iter().map(|(name, _)| name));
            self.lines.push(RestorableTimeline { line, follows, first, last, until });
        }
        Ok(())
    }

    /// Judges the lines of a cluster together.
    async fn finish_cluster(&mut self, catalog: &Catalog) -> Result<RestorableCluster, ExitError> {
        let lines = std::mem::take(&mut self.lines);
        if lines.is_empty() {
            let cluster = catalog.cluster;
            self.damaged.push(format!(
                "nothing of cluster {cluster:x} can be restored: it has no complete checkpoint"
            ));
        }
        self.holes.extend(holes(&lines));
        Ok(RestorableCluster { labels: catalog.labels().await?, lines })
    }

    /// Judges the clusters that should still be archived.
    fn judge_age(&mut self, clusters: &[RestorableCluster], begun: u64, max_age: Option<Duration>) {
        let hint = match clusters {
            [_] => "",
            _ => "; if its cluster no longer runs, choose another with --cluster",
        };
        for cluster in clusters {
            if clusters.iter().any(|other| cluster.is_replaced_by(other)) {
                continue;
            }
            let current = current(&cluster.lines);
            self.until = current.iter().map(|it| it.until).chain(self.until).min();
            let stale = max_age.and_then(|age| staleness(&current, begun..now(), age));
            self.stale.extend(stale.map(|why| why + hint));
        }
    }

    /// Notes an error. Returns whether there was none.
    fn note(&mut self, result: Result<(), ExitError>) -> bool {
        if result.as_ref().is_err_and(is_key_error) {
            self.locked = self.locked.take().or(result.err());
            return false;
        }
        let error = result.err().map(|error| error.to_string());
        let good = error.is_none();
        self.damaged.extend(error);
        good
    }

    async fn read_checkpoint(&mut self, catalog: &Catalog, place: &str) -> Option<ArchiveManifest> {
        let manifest = match catalog.manifest(place).await {
            Ok(manifest) => manifest,
            Err(error) => {
                self.note(Err(error));
                return None;
            }
        };
        let mut whole = true;
        for number in 0..manifest.pieces.len() {
            let piece = catalog.piece(place, &manifest, number).await;
            whole &= self.note(piece.map(drop));
        }
        whole.then_some(manifest)
    }

    /// Restores some checkpoints of a line, the newest among them: from the one before, with the entries
    /// between the two, if there is one.
    async fn compare(
        &mut self,
        common: &Common,
        catalog: &Catalog,
        line: Timeline,
        whole: &[Whole],
    ) -> Result<(), ExitError> {
        let step = whole.len().div_ceil(SAMPLES).max(1);
        for at in (0..whole.len()).rev().step_by(step) {
            let Whole { folder, manifest, base } = &whole[at];
            let mut recovery = Recovery::new(catalog, &common.logger, &std::env::temp_dir())?;
            let moment = Moment::Entry(folder.index);
            let opened = recovery.open_line(line, vec![*base], moment, Start::Nearest).await;
            let compared = match opened {
                Ok(Some(mut reader)) => loop {
                    match reader.next().await {
                        Ok(Some(_)) => {}
                        Ok(None) => break is_equal(&reader.position.replay.view().kv, manifest),
                        Err(error) => break Err(error.to_string()),
                    }
                },
                Ok(None) => continue,
                Err(error) => Err(error.to_string()),
            };
            match compared {
                Ok(()) => self.equal += 1,
                // It was swept meanwhile.
                Err(_) if !catalog.contents(line, base).await?.whole => {}
                Err(why) => {
                    let name = catalog.folder(line, folder);
                    self.damaged.push(format!("{name} cannot be restored: {why}"));
                }
            }
        }
        Ok(())
    }

    fn print(self, json: bool) -> Result<(), ExitError> {
        let Findings { objects, bytes, equal, damaged, .. } = self;
        let mut page = Page::new();
        if json {
            page.line(json!({
                "sound": damaged.is_empty(),
                "objects": objects,
                "bytes": bytes,
                "statesCompared": equal,
                "restorableUntil": self.until.map(shown),
                "tooOld": self.stale,
                "holes": self.holes,
                "damaged": damaged.iter().map(|line| Value::from(line.as_str())).collect::<Vec<_>>(),
            }))?;
        } else if damaged.is_empty() {
            page.line(format_args!(
                "intact: {objects} objects with {bytes} bytes; {equal} restored states have the \
                 cluster's hash; restorable until {}",
                shown(self.until.unwrap_or_default())
            ))?;
        } else {
            damaged.iter().try_for_each(|line| page.line(line))?;
        }
        page.turn()?;
        match damaged.len() {
            0 if self.stale.is_empty() => Ok(()),
            _ if json => Err(ExitError::silent()),
            0 => Err(ExitError::new(self.stale.join("; "))),
            count => Err(ExitError::new(format!("the archive is damaged in {count} places"))),
        }
    }
}

/// In milliseconds since 1970.
fn now() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// The entries of a run, or its damage; `None` if it is no longer there. A store that fails says nothing about it.
async fn read_run(
    catalog: &Catalog,
    line: Timeline,
    run: &RunName,
) -> Result<Option<Result<Vec<LoggedEntry>, ExitError>>, ExitError> {
    let name = format!("{}{run}", line.log_folder(catalog.cluster));
    let object = match catalog.object(&name).await {
        Err(_) if catalog.store.get(&name).await?.is_none() => return Ok(None),
        Err(_) => catalog.object(&name).await,
        object => object,
    };
    let decode =
        |object| decode_run(catalog.cluster, run, &object).map_err(|why| damaged(&name, why));
    Ok(Some(object.and_then(decode)))
}

/// Describes the time of which a line has runs, but no checkpoint before them.
fn before_first(line: Timeline, first: &CheckpointFolder, runs: &[RunName]) -> Option<String> {
    // A line begins with some entries that are older than it.
    let run = runs.iter().find(|run| run.last < first.index && run.earliest > line.begun)?;
    let (from, to) = (shown(run.earliest), shown(first.time));
    Some(format!("from {from} to {to}, before the oldest complete checkpoint of timeline {line}"))
}

async fn still_whole(
    catalog: &Catalog,
    line: Timeline,
    checkpoints: Vec<Whole>,
) -> Result<Vec<Whole>, ExitError> {
    let mut whole = Vec::new();
    for checkpoint in checkpoints {
        if catalog.contents(line, &checkpoint.folder).await?.whole {
            whole.push(checkpoint);
        }
    }
    Ok(whole)
}

fn good(runs: &Runs) -> Vec<RunName> {
    runs.iter().filter(|(_, is_good)| **is_good).map(|(run, _)| *run).collect()
}

fn survey(
    whole: &[Whole],
    runs: &Runs,
    heartbeat: Option<&Heartbeat>,
    end: Index,
) -> TimelineSurvey {
    let folders: Vec<_> = whole.iter().map(|it| it.folder).collect();
    TimelineSurvey::new(&folders, &good(runs), heartbeat, end)
}

/// Compares a restored state with the hash in a manifest.
fn is_equal(
    view: &keel_core::store::mvcc::KvView,
    manifest: &ArchiveManifest,
) -> Result<(), String> {
    let expected = manifest.snapshot;
    let hash = view.hash(0).map_err(|_| String::from("its state has no hash"))?;
    if (hash.revision, hash.compacted) != (expected.revision, expected.compacted) {
        let (revision, compacted) = (hash.revision, hash.compacted);
        return Err(format!("it leads to revision {revision}, compacted to {compacted}"));
    }
    match hash.hash == expected.hash {
        true => Ok(()),
        false => Err(format!("its hash is {}, and the cluster had {}", hash.hash, expected.hash)),
    }
}
