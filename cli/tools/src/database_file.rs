//! Database files: etcd's own, and snapshots of keel and etcd, which have a hash at their end.

use crate::exit::ExitError;
use crate::{go_errors, progress};
use bytes::Bytes;
use indicatif::ProgressBar;
use keel_core::Checkpoint;
use keel_core::store::minor;
use keel_core::store::mvcc::Chunk;
use keel_host::Logger;
use keel_storage::is_stand_in_file;
use keel_storage::offline::{map, spill};
use keel_wire::files::bbolt::{self, Backend, Db, Trailer};
use keel_wire::files::restore::restore_database;
use keel_wire::files::{MemorySpill, Spill};
use keel_wire::messages::VERSION;
use std::path::Path;
use std::time::Duration;

/// Bytes hashed between two updates of the progress bar.
const PIECE: usize = 1024 * 1024;

/// A file's contents, and the hash at its end, if there is one. `patience` is how long to wait for a process that
/// writes the file; zero means without end.
pub fn open(path: &Path, patience: Duration) -> Result<(Bytes, Option<Bytes>), ExitError> {
    let shown = path.display().to_string();
    if is_stand_in_file(path) {
        return Err(ExitError::new(format!(
            "{shown} is only a placeholder for etcd's database in a keel data directory, and holds \
             no data: take a snapshot with `etcdctl snapshot save`"
        )));
    }
    let bytes = map(path, patience);
    Ok(split_hash(bytes.map_err(|error| go_errors::path("open", &shown, &error))?))
}

/// The contents of a database file, apart from the hash at their end.
pub fn split_hash(mut bytes: Bytes) -> (Bytes, Option<Bytes>) {
    let hash = bbolt::has_trailer(bytes.len()).then(|| bytes.split_off(bytes.len() - 32));
    (bytes, hash)
}

/// Checks a snapshot against the hash at its end, with a progress bar.
pub fn check_hash(logger: &Logger, bytes: &Bytes, hash: &Bytes) -> Result<(), ExitError> {
    compare_hash(logger, bytes, hash, &progress::bytes(bytes.len() as u64))
}

/// Checks a snapshot against the hash at its end. If they differ, logs where the damage is, as far
/// as that can be found out.
pub fn compare_hash(
    logger: &Logger,
    bytes: &Bytes,
    hash: &Bytes,
    bar: &ProgressBar,
) -> Result<(), ExitError> {
    let mut found = Trailer::new();
    for piece in bytes.chunks(PIECE) {
        found.update(piece);
        bar.inc(piece.len() as u64);
    }
    bar.finish_and_clear();
    let found = found.finish();
    if found == hash {
        return Ok(());
    }
    match Db::open(bytes).and_then(|db| db.check()) {
        Err(damage) => {
            let fields = [("offset", damage.at.into()), ("error", damage.why.into())];
            logger.warn("the snapshot is damaged", &fields);
        }
        Ok(()) => logger.warn(
            "the snapshot is damaged: its pages are consistent, so bytes of keys or values, of \
             free pages, or of the hash itself were changed",
            &[("offset-of-hash", bytes.len().into())],
        ),
    }
    let numbers = |hash: &Bytes| hash.iter().map(u8::to_string).collect::<Vec<_>>().join(" ");
    let line = format!("expected sha256 [{}], got [{}]", numbers(hash), numbers(&found));
    Err(ExitError::new(line))
}

/// Refuses the database of a later etcd.
pub fn check_version(database: &[u8]) -> Result<(), ExitError> {
    let version = Backend::open(database)?.storage_version()?;
    match version.filter(|version| minor(version) > minor(VERSION)) {
        Some(version) => Err(ExitError::new(format!("version {version:?} is not supported"))),
        None => Ok(()),
    }
}

/// Builds the state of a database. Records are spilled to an unnamed file, so that only the index
/// takes memory.
pub async fn state(bytes: &Bytes) -> Result<Checkpoint, ExitError> {
    let restored = restore_database(0, bytes, 0, &mut spilled(bytes.len())).await?;
    Ok(restored.checkpoint())
}

/// A spill for the records of a database of `total` bytes: a temporary file, or memory if there can
/// be none.
pub fn spilled(total: usize) -> ObservedSpill<'static> {
    let inner = spill(&std::env::temp_dir()).unwrap_or_else(|_| Box::new(MemorySpill::default()));
    ObservedSpill::new(inner, total)
}

/// A spill with a progress bar.
pub struct ObservedSpill<'a> {
    inner: Box<dyn Spill + 'a>,
    bar: ProgressBar,
}

impl<'a> ObservedSpill<'a> {
    /// Counts what `inner` gets, of `total` bytes.
    pub fn new(inner: Box<dyn Spill + 'a>, total: usize) -> ObservedSpill<'a> {
        let bar = progress::bytes(total as u64);
        // The work begins before the first bytes come.
        bar.tick();
        ObservedSpill { inner, bar }
    }
}

impl Spill for ObservedSpill<'_> {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.bar.inc(bytes.len() as u64);
        self.inner.append(bytes)
    }

    fn share(&mut self) -> std::io::Result<Bytes> {
        self.inner.share()
    }

    fn begin_state(&mut self) -> std::io::Result<()> {
        self.inner.begin_state()
    }

    fn append_chunk(&mut self, chunk: &Chunk) -> std::io::Result<()> {
        self.bar.inc(chunk.bytes.len() as u64);
        self.inner.append_chunk(chunk)
    }

    fn share_chunks(&mut self, chunks: Vec<Chunk>) -> std::io::Result<Vec<Chunk>> {
        self.inner.share_chunks(chunks)
    }
}

impl Drop for ObservedSpill<'_> {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
