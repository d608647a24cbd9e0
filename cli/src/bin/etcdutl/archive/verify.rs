//! `archive verify`: reads every object, and compares restored states with the hashes that the cluster had.

use super::super::common::Common;
use super::catalog::{ArchiveArgs, Catalog};
use super::moment::Moment;
use super::recover::{Recovery, Start, damaged};
use keel_core::Index;
use keel_core::archive::{
    ArchiveLine, ArchiveManifest, CheckpointFolder, CheckpointObject, RunName, decode_run, run_with,
};
use keel_tools::decryption::is_key_error;
use keel_tools::exit::ExitError;
use keel_tools::listing::Page;
use keel_tools::progress;
use serde_json::{Value, json};

/// Checkpoints of a line whose state is restored and compared.
const SAMPLES: usize = 3;

/// What was found.
#[derive(Default)]
struct Findings {
    objects: usize,
    bytes: u64,
    /// States with the hash that the cluster had.
    equal: usize,
    damaged: Vec<String>,
    /// The first object whose secret key is missing. That is no damage.
    locked: Option<ExitError>,
}

/// A whole checkpoint.
type Whole = (CheckpointFolder, ArchiveManifest);

pub(super) async fn run(common: &Common, args: &ArchiveArgs) -> Result<(), ExitError> {
    let json = match common.write_out.as_str() {
        "simple" => false,
        "json" => true,
        other => return Err(ExitError::feature(format!("{other} not supported as output format"))),
    };
    let mut found = Findings::default();
    for catalog in common.catalogs(args).await? {
        for line in catalog.lines().await? {
            let whole = found.read_line(&catalog, line).await?;
            found.locked.take().map_or(Ok(()), Err)?;
            found.compare(common, &catalog, line, &whole).await?;
        }
    }
    found.print(json)
}

impl Findings {
    /// Reads every object of a line. Returns the checkpoints that are whole.
    async fn read_line(
        &mut self,
        catalog: &Catalog,
        line: ArchiveLine,
    ) -> Result<Vec<Whole>, ExitError> {
        let mut whole: Vec<Whole> = Vec::new();
        for folder in catalog.checkpoints(line).await? {
            let contents = catalog.contents(line, &folder).await?;
            self.objects += contents.objects;
            self.bytes += contents.bytes;
            if contents.whole {
                let manifest = self.read_checkpoint(catalog, &catalog.folder(line, &folder)).await;
                whole.extend(manifest.map(|manifest| (folder, manifest)));
            }
        }
        self.locked.take().map_or(Ok(()), Err)?;
        let found = catalog.runs(line, Index(0), None).await?;
        let bar = progress::bytes(found.iter().map(|(_, bytes)| bytes).sum());
        let mut runs = Vec::new();
        for (run, bytes) in found {
            let name = format!("{}{run}", line.log_folder(catalog.cluster));
            let read = catalog.object(&name).await.and_then(|object| {
                let entries = decode_run(catalog.cluster, &run, &object);
                entries.map(drop).map_err(|why| damaged(&name, why))
            });
            if self.note(read) {
                runs.push(run);
            }
            self.objects += 1;
            self.bytes += bytes;
            bar.inc(bytes);
        }
        bar.finish_and_clear();
        self.find_gaps(line, &runs, whole.first().map(|(folder, _)| folder.index));
        Ok(whole)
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
        let name = format!("{place}{}", CheckpointObject::Manifest);
        let manifest = catalog
            .object(&name)
            .await
            .and_then(|object| ArchiveManifest::decode(&object).map_err(|why| damaged(&name, why)));
        let manifest = match manifest {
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

    /// Entries that are missing between the first whole checkpoint of a line and its end.
    fn find_gaps(&mut self, line: ArchiveLine, runs: &[RunName], checkpoint: Option<Index>) {
        let Some(mut next) = checkpoint.map(Index::next) else { return };
        let last = runs.iter().map(|run| run.last).max().unwrap_or_default();
        while next <= last {
            if let Some(run) = run_with(runs, next) {
                next = run.last.next();
                continue;
            }
            let after = runs.iter().map(|run| run.first).filter(|first| *first > next).min();
            let after = after.unwrap_or(last.next());
            self.damaged.push(format!(
                "line {line} lacks the entries {} to {}",
                next.0,
                after.prev().0
            ));
            next = after;
        }
    }

    /// Restores some checkpoints of a line, the newest among them: from the one before, with the entries
    /// between the two, if there is one.
    async fn compare(
        &mut self,
        common: &Common,
        catalog: &Catalog,
        line: ArchiveLine,
        whole: &[Whole],
    ) -> Result<(), ExitError> {
        let step = whole.len().div_ceil(SAMPLES).max(1);
        for at in (0..whole.len()).rev().step_by(step) {
            let (folder, manifest) = &whole[at];
            let mut recovery = Recovery::new(catalog, &common.logger, &std::env::temp_dir())?;
            let mut folders = catalog.checkpoints(line).await?;
            folders.retain(|other| other < folder || at == 0 && other == folder);
            let moment = Moment::Entry(folder.index);
            let opened = recovery.open_line(line, folders, moment, Start::Nearest).await;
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
                "damaged": damaged.iter().map(|line| Value::from(line.as_str())).collect::<Vec<_>>(),
            }))?;
        } else if damaged.is_empty() {
            page.line(format_args!(
                "sound: {objects} objects with {bytes} bytes; {equal} restored states have the cluster's \
                 hash"
            ))?;
        } else {
            damaged.iter().try_for_each(|line| page.line(line))?;
        }
        page.turn()?;
        match damaged.len() {
            0 => Ok(()),
            _ if json => Err(ExitError::silent()),
            count => Err(ExitError::new(format!("the archive is damaged in {count} places"))),
        }
    }
}

/// Compares a restored state with the hash in a manifest.
fn is_equal(view: &keel_core::mvcc::KvView, manifest: &ArchiveManifest) -> Result<(), String> {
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
