//! Removed log segments whose files become the next segments.
//!
//! Writing over blocks that hold data already needs no change of metadata and no new page in the cache,
//! and the file need not be filled with zeros first.

use keel_core::limits::SEGMENT_BYTES;
use keel_core::storage::disk::SEGMENT_ZEROS;
use std::collections::VecDeque;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

/// What waits at most: a checkpoint may release this much before the next segment is created.
const WAITING_BYTES_MAX: u64 = 2 * SEGMENT_BYTES;

/// Shorter segments follow a start or a defragmentation, or are on a disk that is short of space.
const FILE_BYTES_MIN: u64 = SEGMENT_BYTES / 4;

/// The files that wait. They have temporary names, so a start removes what a crash has left.
#[derive(Debug, Default)]
pub(super) struct RecycledSegments(Mutex<RecycledFiles>);

#[derive(Debug, Default)]
struct RecycledFiles {
    waiting: VecDeque<RemovedSegment>,
    /// The length of the newest segment.
    newest_len: u64,
}

#[derive(Debug)]
pub(super) struct RemovedSegment {
    pub(super) path: PathBuf,
    pub(super) len: u64,
    /// Whether its pages are [fit for a mapping](super::mappable).
    pub(super) is_mappable: bool,
}

/// Whether a file is worth keeping for segments of this length. A log that shrinks gives its space back, and
/// one that grows keeps the room for long files.
fn suits(file_len: u64, segment_len: u64) -> bool {
    (FILE_BYTES_MIN.max(segment_len / 2)..2 * segment_len).contains(&file_len)
}

impl RecycledSegments {
    /// Whether a removed segment of this length would be used again.
    pub(super) fn has_use_for(&self, len: u64) -> bool {
        let files = self.lock();
        let waiting: u64 = files.waiting.iter().map(|file| file.len).sum();
        suits(len, files.newest_len) && waiting + len <= WAITING_BYTES_MAX
    }

    /// Adds a file whose former name is durably gone, and that nobody reads.
    pub(super) fn add(&self, file: RemovedSegment) {
        self.lock().waiting.push_back(file);
    }

    /// Moves a file to `path`, as a new segment of at most this length, which the caller extends and syncs.
    /// Returns it and whether it is mappable; `None` if there is none.
    pub(super) fn take(&self, path: &Path, len: u64) -> io::Result<Option<(fs::File, bool)>> {
        let mut files = self.lock();
        files.newest_len = len;
        let (useful, useless) = files.waiting.drain(..).partition(|file| suits(file.len, len));
        files.waiting = useful;
        useless.into_iter().for_each(RemovedSegment::delete);
        let Some(RemovedSegment { path: old, is_mappable, .. }) = files.waiting.pop_front() else {
            return Ok(None);
        };
        drop(files);
        let handle = match fs::OpenOptions::new().read(true).write(true).open(&old) {
            // An operator may take it for garbage.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let about = handle.metadata()?;
        // A backup may have linked it meanwhile.
        if about.nlink() > 1 {
            return fs::remove_file(old).map(|()| None);
        }
        fs::rename(old, path)?;
        handle.set_len(about.len().min(len))?;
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

impl RemovedSegment {
    fn delete(self) {
        // The next start removes what is left.
        let _ = fs::remove_file(self.path);
    }
}

impl Drop for RecycledFiles {
    fn drop(&mut self) {
        self.waiting.drain(..).for_each(RemovedSegment::delete);
    }
}
