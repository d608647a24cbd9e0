//! Removed log segments whose files become the next segments.
//!
//! Writing over blocks that hold data already needs no change of metadata and no new page in the cache,
//! and the file need not be filled with zeros first.

use keel_core::disk::SEGMENT_ZEROS;
use keel_core::limits::SEGMENT_BYTES;
use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Files that wait at most: a checkpoint may release two segments before the next one is created.
const FILES_MAX: usize = 2;

/// The files that wait. They have temporary names, so a start removes what a crash has left.
#[derive(Debug, Default)]
pub(super) struct RecycledSegments(Mutex<RecycledFiles>);

#[derive(Debug, Default)]
struct RecycledFiles {
    /// Each with whether it is [mappable](super::mappable).
    paths: Vec<(PathBuf, bool)>,
    /// Whether the newest segment has the full length. Otherwise the store is small, and so is its log.
    are_wanted: bool,
}

impl RecycledSegments {
    /// Whether a removed segment of this length would be used again.
    pub(super) fn has_use_for(&self, len: u64) -> bool {
        let files = self.lock();
        files.are_wanted && len == SEGMENT_BYTES && files.paths.len() < FILES_MAX
    }

    /// Adds a file whose former name is durably gone, and that nobody reads.
    pub(super) fn add(&self, path: PathBuf, is_mappable: bool) {
        self.lock().paths.push((path, is_mappable));
    }

    /// Moves a file to `path`, as a new segment of this length, which the caller syncs. Returns it and
    /// whether it is mappable; `None` if there is none.
    pub(super) fn take(&self, path: &Path, len: u64) -> io::Result<Option<(fs::File, bool)>> {
        let mut files = self.lock();
        files.are_wanted = len == SEGMENT_BYTES;
        if !files.are_wanted {
            files.remove_all();
            return Ok(None);
        }
        let Some((old, is_mappable)) = files.paths.pop() else { return Ok(None) };
        drop(files);
        let handle = match fs::OpenOptions::new().read(true).write(true).open(&old) {
            // An operator may take it for garbage.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        // A backup may have linked it meanwhile.
        if handle.metadata()?.nlink() > 1 {
            return fs::remove_file(old).map(|()| None);
        }
        fs::rename(old, path)?;
        handle.write_all_at(&[0; SEGMENT_ZEROS], 0)?;
        Ok(Some((handle, is_mappable)))
    }

    /// Removes the files that wait.
    pub(super) fn clear(&self) {
        let waiting = std::mem::take(&mut *self.lock());
        drop(waiting);
    }

    fn lock(&self) -> MutexGuard<'_, RecycledFiles> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RecycledFiles {
    fn remove_all(&mut self) {
        for (path, _) in self.paths.drain(..) {
            // The next start removes what is left.
            let _ = fs::remove_file(path);
        }
    }
}

impl Drop for RecycledFiles {
    fn drop(&mut self) {
        self.remove_all();
    }
}
