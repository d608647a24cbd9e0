//! Finds the checkpoint from which a moment is recovered, and reads it.

use super::catalog::Catalog;
use super::moment::{Moment, shown};
use super::replay::{MomentReader, Position};
use super::runs::TimelineRuns;
use super::timelines::TimelineChoice;
use crate::database_file::split_hash;
use crate::decryption::{is_key_error, undecryptable};
use crate::exit::ExitError;
use crate::progress;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use keel_core::Index;
use keel_core::archive::{ArchiveManifest, CheckpointFolder, CheckpointObject, Timeline};
use keel_core::node::EntryReplay;
use keel_host::Logger;
use keel_storage::compression::{decompress, decompress_run};
use keel_storage::offline::spill;
use keel_wire::files::Spill;
use keel_wire::files::restore::restore_database;
use std::path::Path;
use std::thread::{self, JoinHandle};

/// Pieces of a checkpoint that are read at the same time.
const PIECES_AHEAD: usize = 8;

/// Where to begin to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the newest checkpoint before the moment.
    Nearest,
    /// At the newest checkpoint before this time, in milliseconds since 1970; otherwise the oldest one.
    Since(u64),
}

/// Recovers the states of moments.
pub struct Recovery<'a> {
    /// The archive.
    pub catalog: &'a Catalog,
    /// Logs damage that another checkpoint makes up for.
    pub logger: &'a Logger,
    /// The line to read; by default the newest one that reaches the moment.
    pub line: Option<Timeline>,
    /// Keeps what is not on the heap.
    pub spill: Box<dyn Spill + 'a>,
}

impl<'a> Recovery<'a> {
    /// Recovers states with temporary files in a directory.
    pub fn new(
        catalog: &'a Catalog,
        logger: &'a Logger,
        dir: &Path,
    ) -> Result<Recovery<'a>, ExitError> {
        Ok(Recovery { catalog, logger, line: None, spill: spill(dir)? })
    }

    /// The state at a moment.
    pub async fn recover(&mut self, moment: Moment) -> Result<Position, ExitError> {
        let (choice, logger) = (TimelineChoice::of(self.catalog, self.line).await?, self.logger);
        let mut begins = None;
        for &line in choice.lines.iter().rev() {
            let folders = self.catalog.checkpoints(line).await?;
            begins = folders.first().map(|first| first.time).or(begins);
            choice.refuse_lost(line, moment)?;
            if !folders.iter().any(|folder| moment.is_after(folder)) {
                continue;
            }
            choice.refuse_rivals(line).await?;
            if let Some(mut reader) = self.open_line(line, folders, moment, Start::Nearest).await? {
                reader.skip_to_end().await?;
                reader.warn_of_end(logger);
                if let Some(found) = reader.end() {
                    choice.name_others(logger, line);
                    return Ok(found);
                }
            }
        }
        Err(self.unreached(moment, begins))
    }

    /// Opens the newest line that reaches a moment, to read all changes from `start` on.
    pub async fn open(
        &mut self,
        moment: Moment,
        start: Start,
    ) -> Result<MomentReader<'_>, ExitError> {
        let choice = TimelineChoice::of(self.catalog, self.line).await?;
        let mut begins = None;
        for &line in choice.lines.iter().rev() {
            let folders = self.catalog.checkpoints(line).await?;
            begins = folders.first().map(|first| first.time).or(begins);
            choice.refuse_lost(line, moment)?;
            if folders.iter().any(|folder| moment.is_after(folder)) {
                choice.refuse_rivals(line).await?;
                let opened = self.open_line(line, folders, moment, start).await?;
                return opened.ok_or_else(|| {
                    ExitError::new(format!(
                        "timeline {line} of the archive has no complete checkpoint"
                    ))
                });
            }
        }
        Err(self.unreached(moment, begins))
    }

    /// The error for a moment that no line has. The oldest line `begins` at that time.
    pub fn unreached(&self, moment: Moment, begins: Option<u64>) -> ExitError {
        let store = &self.catalog.store;
        ExitError::new(match (begins, moment) {
            (Some(begins), Moment::Time(time)) if time < begins => {
                format!("{store} does not reach back to {moment}: it begins at {}", shown(begins))
            }
            _ => format!("{store} does not hold {moment}: see `etcdutl archive status`"),
        })
    }

    /// Opens a line at a whole checkpoint; `None` if there is none before the moment.
    pub async fn open_line(
        &mut self,
        line: Timeline,
        mut folders: Vec<CheckpointFolder>,
        moment: Moment,
        start: Start,
    ) -> Result<Option<MomentReader<'_>>, ExitError> {
        // If a clock was set back, a time occurs twice, and the later one counts.
        let last_before = |is_before: &dyn Fn(&CheckpointFolder) -> bool| {
            folders.iter().rposition(is_before).map_or(0, |last| last + 1)
        };
        let before = last_before(&|folder| moment.is_after(folder));
        let newest = match start {
            Start::Nearest => before,
            Start::Since(time) => last_before(&|folder| folder.time <= time).max(1).min(before),
        };
        let later = folders.split_off(before);
        // What a checkpoint after the moment covers is not needed.
        let until = later.first().map(|folder| folder.index);
        let (mut damage, mut locked) = (None, None);
        for folder in folders[..newest].iter().rev().chain(&folders[newest..]) {
            if !self.catalog.contents(line, folder).await?.whole {
                continue;
            }
            match self.checkpoint(line, folder).await {
                Ok(replay) => {
                    let entries = (folder.index, until);
                    let runs = TimelineRuns::list(self.catalog, line, entries, moment).await?;
                    let position = Position { replay, line, time: folder.time };
                    let (moment, spill) = ((moment, later.is_empty()), &mut *self.spill);
                    return Ok(Some(MomentReader::new(runs, position, moment, spill)));
                }
                // The key that is missing may be one that the servers had for a while only.
                Err(error) if is_key_error(&error) => locked = locked.or(Some(error)),
                // Another checkpoint leads to the same state with more entries.
                Err(error) => {
                    let fields = [("error", error.to_string().into())];
                    self.logger.warn("a checkpoint of the archive cannot be used", &fields);
                    damage = damage.or(Some(error));
                }
            }
        }
        // An older line does not lead to the moment.
        match (locked, damage) {
            (None, None) => Ok(None),
            (Some(error), _) => Err(error),
            (None, Some(error)) => Err(self.with_advice(&error, line, &later).await?),
        }
    }

    /// Names the nearest moment after the damage that is whole.
    async fn with_advice(
        &self,
        error: &ExitError,
        line: Timeline,
        later: &[CheckpointFolder],
    ) -> Result<ExitError, ExitError> {
        for folder in later {
            if self.catalog.contents(line, folder).await?.whole {
                return Ok(nearest(error, folder.time, folder.revision));
            }
        }
        Ok(ExitError::new(format!(
            "{error}; no other checkpoint of timeline {line} leads to this point in time: choose \
             one of another timeline with --at or --line, see `etcdutl archive status`"
        )))
    }

    /// Reads a checkpoint.
    async fn checkpoint(
        &mut self,
        line: Timeline,
        folder: &CheckpointFolder,
    ) -> Result<EntryReplay, ExitError> {
        // What was read of a damaged checkpoint must not become the beginning of this one.
        drop(self.spill.share()?);
        let place = self.catalog.folder(line, folder);
        let manifest = self.catalog.manifest(&place).await?;
        let mapped = self.catalog.pieces_in_place(&place, &manifest).await;
        let check = mapped.clone().map(|all| spawn_check(place.clone(), manifest.clone(), all));
        let snapshot = match mapped {
            Some(snapshot) => snapshot,
            None => self.copy_pieces(&place, &manifest).await?,
        };
        // The manifest has the checksum of every piece, so a hash at the end is not needed.
        let (database, _) = split_hash(snapshot);
        let state = restore_database(self.catalog.cluster, &database, 0, &mut *self.spill).await;
        if let Some(check) = check {
            // It says more than an error that follows from the damage.
            check.join().map_err(|_| ExitError::new("the pieces cannot be checked"))??;
        }
        Ok(EntryReplay::new(state?))
    }

    /// Copies the pieces of a checkpoint into a temporary file, since a database is not read from its
    /// beginning to its end.
    async fn copy_pieces(
        &mut self,
        folder: &str,
        manifest: &ArchiveManifest,
    ) -> Result<Bytes, ExitError> {
        let bar = progress::bytes(manifest.bytes());
        let numbers = 0..manifest.pieces.len();
        let read = stream::iter(numbers.map(|it| self.catalog.piece(folder, manifest, it)));
        let mut pieces = read.buffered(PIECES_AHEAD);
        while let Some((name, piece)) = pieces.next().await.transpose()? {
            self.spill.append(&piece).map_err(|error| {
                ExitError::new(format!("{name} cannot be stored in a temporary file: {error}"))
            })?;
            bar.inc(piece.len() as u64);
        }
        bar.finish_and_clear();
        Ok(self.spill.share()?)
    }
}

impl Catalog {
    /// The content of an object, decrypted. A log object is also decompressed.
    pub async fn object(&self, name: &str) -> Result<Bytes, ExitError> {
        decompress_run(self.decrypted(name).await?).map_err(|why| damaged(name, why))
    }

    pub(super) async fn decrypted(&self, name: &str) -> Result<Bytes, ExitError> {
        self.decrypt(name, self.stored(name).await?).await
    }

    async fn decrypt(&self, name: &str, stored: Bytes) -> Result<Bytes, ExitError> {
        let identities = self.store.identities();
        identities.decrypt(stored).await.map_err(|why| undecryptable(name, identities, why))
    }

    async fn stored(&self, name: &str) -> Result<Bytes, ExitError> {
        let found = self.store.get(name).await?;
        found.ok_or_else(|| ExitError::new(format!("{name} is missing")))
    }

    /// The manifest in the folder of a checkpoint.
    pub async fn manifest(&self, folder: &str) -> Result<ArchiveManifest, ExitError> {
        let name = format!("{folder}{}", CheckpointObject::Manifest);
        ArchiveManifest::decode(&self.object(&name).await?).map_err(|why| damaged(&name, why))
    }

    /// A piece of a checkpoint, and its name.
    pub async fn piece(
        &self,
        folder: &str,
        manifest: &ArchiveManifest,
        number: usize,
    ) -> Result<(String, Bytes), ExitError> {
        let name = piece_name(folder, number);
        let stored = self.stored(&name).await?;
        // A piece may begin with a user's value, which may look encrypted or compressed.
        if manifest.fits(number, &stored) {
            return Ok((name, stored));
        }
        let decrypted = self.decrypt(&name, stored).await?;
        if manifest.fits(number, &decrypted) {
            return Ok((name, decrypted));
        }
        let piece = decompress(&decrypted).unwrap_or(decrypted);
        check_piece(&name, manifest, number, &piece)?;
        Ok((name, piece))
    }

    /// All pieces of a checkpoint, not checked yet; `None` if they have to be copied before they can be
    /// read as one, as encrypted and compressed ones have, whose lengths are not those in the manifest.
    async fn pieces_in_place(&self, folder: &str, manifest: &ArchiveManifest) -> Option<Bytes> {
        let lens = manifest.pieces.iter().map(|(len, _)| *len as usize).enumerate();
        let objects: Vec<_> = lens.map(|(nth, len)| (piece_name(folder, nth), len)).collect();
        self.store.map(&objects).await
    }
}

/// Checks all pieces on a thread, while the state is read from them.
fn spawn_check(
    folder: String,
    manifest: ArchiveManifest,
    mut pieces: Bytes,
) -> JoinHandle<Result<(), ExitError>> {
    thread::spawn(move || {
        for (number, (len, _)) in manifest.pieces.iter().enumerate() {
            let piece = pieces.split_to(*len as usize);
            check_piece(&piece_name(&folder, number), &manifest, number, &piece)?;
        }
        Ok(())
    })
}

fn piece_name(folder: &str, number: usize) -> String {
    let object = CheckpointObject::Piece(u32::try_from(number).unwrap_or(u32::MAX));
    format!("{folder}{object}")
}

fn check_piece(
    name: &str,
    manifest: &ArchiveManifest,
    number: usize,
    piece: &[u8],
) -> Result<(), ExitError> {
    match manifest.fits(number, piece) {
        true => Ok(()),
        false => Err(damaged(name, "its checksum is wrong")),
    }
}

/// An error with the nearest moment that can be restored in spite of it.
pub(super) fn nearest(error: &ExitError, time: u64, revision: i64) -> ExitError {
    let time = shown(time);
    ExitError::new(format!(
        "{error}; the nearest intact recovery point is {time}: use --revision={revision}"
    ))
}

/// What to say of a line whose runs differ from an entry on.
pub fn forked(line: Timeline, entry: Index) -> ExitError {
    ExitError::new(format!(
        "timeline {line} has two histories from entry {} on, because a copy of the cluster has \
         written to it",
        entry.0
    ))
}

/// The error for an object that is not what was written.
pub fn damaged(name: &str, why: &str) -> ExitError {
    ExitError::new(format!("{name} is damaged: {why}"))
}
