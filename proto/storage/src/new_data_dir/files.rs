//! The files of a new directory, and the operations on them.

use super::early_sync::EarlySync;
use crate::data_dir::{DataDir, sync_dir};
use crate::portable::private_file;
use bytes::Bytes;
use keel_core::storage::disk::{DiskOp, File};
use keel_host::disk::DiskFailure;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IoSlice, Read, Seek, SeekFrom, Write};

/// The directory, and its files. They have no lanes that run at the same time, since nothing commits
/// meanwhile.
#[derive(Debug)]
pub(super) struct NewFiles {
    pub(super) dir: DataDir,
    pub(super) open: BTreeMap<File, fs::File>,
    early: EarlySync,
}

impl NewFiles {
    pub(super) fn new(dir: DataDir) -> NewFiles {
        NewFiles { dir, open: BTreeMap::new(), early: EarlySync::default() }
    }

    /// Removes all files.
    pub(super) fn remove_all(&mut self) -> io::Result<()> {
        self.early = EarlySync::default();
        for file in std::mem::take(&mut self.open).into_keys() {
            fs::remove_file(self.dir.path_of(&file.name()))?;
        }
        Ok(())
    }

    /// Closes all files, which are about to be removed.
    pub(super) fn close_all(&mut self) {
        self.early = EarlySync::default();
        self.open.clear();
    }

    pub(super) fn carry_out_all(&mut self, ops: &[DiskOp]) -> Result<(), DiskFailure> {
        ops.iter().try_for_each(|op| self.carry_out(op))
    }

    fn carry_out(&mut self, op: &DiskOp) -> Result<(), DiskFailure> {
        match op {
            DiskOp::Allocate { file: file @ File::State(number), .. } => {
                let complete = File::State(number.wrapping_sub(1));
                if let Some(opened) = self.open.get(&complete) {
                    self.early.begin(complete, opened).map_err(self.failure("sync", complete))?;
                }
                // It grows as it is written. The server continues in a file of its own.
                self.create(*file).map(drop).map_err(self.failure("create", *file))
            }
            DiskOp::Allocate { file, len } => {
                self.allocate(*file, *len).map_err(self.failure("allocate", *file))
            }
            DiskOp::Write { file, at, bytes } => {
                write_at(&self.open[file], *at, bytes).map_err(self.failure("write", *file))
            }
            DiskOp::Sync { file } => {
                let synced = self.early.finish(*file, &self.open[file]);
                synced.map_err(self.failure("sync", *file))
            }
            DiskOp::Publish { file } => {
                let (from, to) = (file.temporary(), file.name());
                let renamed = fs::rename(self.dir.path_of(&from), self.dir.path_of(&to));
                renamed.map_err(self.failure("publish", *file))?;
                match file {
                    // The manifest, without which they do not count, is published in the same directory.
                    File::State(_) => Ok(()),
                    File::Segment(_) | File::Manifest => self.sync_parent_dir(*file),
                }
            }
            DiskOp::Remove { file } => {
                self.open.remove(file);
                let removed = fs::remove_file(self.dir.path_of(&file.name()));
                removed.map_err(self.failure("remove", *file))?;
                self.sync_parent_dir(*file)
            }
        }
    }

    /// Creates a file under its temporary name.
    fn create(&mut self, file: File) -> io::Result<&fs::File> {
        let path = self.dir.path_of(&file.temporary());
        let mut options = private_file();
        let created = options.read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(self.open.entry(file).insert_entry(created).into_mut())
    }

    /// Creates a file of zeros under its temporary name.
    fn allocate(&mut self, file: File, len: u64) -> io::Result<()> {
        let mut created = self.create(file)?;
        io::copy(&mut io::repeat(0).take(len), &mut created)?;
        created.sync_all()
    }

    fn sync_parent_dir(&self, file: File) -> Result<(), DiskFailure> {
        let path = self.dir.path_of(&file.name());
        sync_dir(path.parent().expect("a file's name has a directory in it"))
    }

    fn failure(
        &self,
        action: &'static str,
        file: File,
    ) -> impl FnOnce(io::Error) -> DiskFailure + use<> {
        let path = self.dir.path_of(&file.name()).display().to_string();
        move |source| DiskFailure { action, path, source }
    }
}

/// Writes pieces one after the other. Each chunk has three of them, so they go to the kernel together.
fn write_at(mut file: &fs::File, at: u64, pieces: &[Bytes]) -> io::Result<()> {
    file.seek(SeekFrom::Start(at))?;
    let mut slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece)).collect();
    let mut rest = &mut slices[..];
    IoSlice::advance_slices(&mut rest, 0); // Without the empty ones in front.
    while !rest.is_empty() {
        match file.write_vectored(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut rest, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
