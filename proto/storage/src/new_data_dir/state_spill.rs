//! Writes the chunks of a state into the state files of a new directory while the state is made.

use super::{NewDataDir, planner};
use crate::mapped::map_part;
use bytes::Bytes;
use keel_core::storage::planner::{FileOptions, Placed};
use keel_core::store::mvcc::Chunk;
use keel_host::disk::DiskFailure;
use keel_wire::files::Spill;
use std::io;

/// A spill that keeps chunks in the state files, and other bytes in a temporary file.
pub struct StateSpill<'a> {
    dir: &'a mut NewDataDir,
    options: FileOptions,
    /// The chunks that are being written.
    placed: Vec<Placed>,
    others: Option<Box<dyn Spill>>,
}

impl std::fmt::Debug for StateSpill<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateSpill").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl<'a> StateSpill<'a> {
    pub(super) fn new(dir: &'a mut NewDataDir, options: FileOptions) -> StateSpill<'a> {
        StateSpill { dir, options, placed: Vec::new(), others: None }
    }

    fn others(&mut self) -> io::Result<&mut Box<dyn Spill>> {
        if self.others.is_none() {
            self.others = Some(self.dir.spill()?);
        }
        Ok(self.others.as_mut().expect("it was just created"))
    }
}

impl Spill for StateSpill<'_> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.others()?.append(bytes)
    }

    fn share(&mut self) -> io::Result<Bytes> {
        self.others()?.share()
    }

    /// Removes the files of a state that turned out to be damaged.
    fn begin_state(&mut self) -> io::Result<()> {
        self.placed.clear();
        match self.dir.planner.take() {
            Some(_) => self.dir.writer.files().map_err(cause)?.remove_all(),
            None => Ok(()),
        }
    }

    /// They are written together.
    fn append_chunk(&mut self, _: &Chunk) -> io::Result<()> {
        Ok(())
    }

    /// Returns the chunks of the call before, which are written by now.
    fn share_chunks(&mut self, chunks: Vec<Chunk>) -> io::Result<Vec<Chunk>> {
        let planner = self.dir.planner.get_or_insert_with(|| planner(self.options.clone()));
        let (ops, placed) = planner.store_ahead(chunks);
        let written = std::mem::replace(&mut self.placed, placed);
        let files = self.dir.writer.files().map_err(cause)?;
        let in_one_file = written.chunk_by(|one, next| one.file == next.file);
        let mapped = in_one_file.map(|placed| map_chunks(&files.open[&placed[0].file], placed));
        let mapped = mapped.collect::<io::Result<Vec<_>>>()?.concat();
        self.dir.writer.write(ops).map_err(cause)?;
        Ok(mapped)
    }
}

/// Maps consecutive chunks of a file at once: a process may have about 65,000 mappings.
fn map_chunks(file: &std::fs::File, placed: &[Placed]) -> io::Result<Vec<Chunk>> {
    let (Some(first), Some(last)) = (placed.first(), placed.last()) else { return Ok(Vec::new()) };
    let mapped = map_part(file, first.at..last.at + last.len)?;
    let within = |at: u64| usize::try_from(at - first.at).expect("the part was mapped");
    Placed::read_all(placed, |_, run| Ok(mapped.slice(within(run.start)..within(run.end))))
}

/// The system's error, with the name of the file.
fn cause(failure: DiskFailure) -> io::Error {
    io::Error::new(failure.source.kind(), failure)
}
