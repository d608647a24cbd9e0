//! Removed files, and how their blocks are freed.
//!
//! On a file system that is mounted with `discard`, as is usual on cloud machines, freeing a whole
//! log segment at once blocks commits for many milliseconds. So a removed file stays open until it
//! has no readers, and is then truncated in steps.

use super::map::Readers;
use crate::DataDir;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, PoisonError};

/// Bytes that are freed in one step.
const FREE_STEP_BYTES: u64 = 4 * 1024 * 1024;

/// Unlinked files that may still have readers.
#[derive(Debug, Default)]
pub(super) struct UnlinkedFiles(Mutex<Vec<(Arc<fs::File>, Readers)>>);

impl UnlinkedFiles {
    /// Adds a file after its removal.
    pub(super) fn add(&self, handle: Arc<fs::File>, readers: Readers) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((handle, readers));
    }

    /// Frees the files that have no readers. Calls `give_way` with the number of bytes after each
    /// step.
    pub(super) fn free_unused(&self, dir: &DataDir, give_way: impl Fn(u64)) -> io::Result<()> {
        let idle: Vec<_> = {
            let mut removed = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let idle = |(handle, readers): &mut (Arc<fs::File>, Readers)| {
                Arc::strong_count(handle) == 1 && readers.is_unused()
            };
            removed.extract_if(.., idle).collect()
        };
        for (handle, _) in idle {
            let about = handle.metadata()?;
            // Another hard link of the file may be a backup.
            let mut len = if about.nlink() == 0 { about.len() } else { 0 };
            while len > 0 {
                let step = len.min(FREE_STEP_BYTES);
                len -= step;
                handle.set_len(len)?;
                dir.sync_file(&handle)?;
                give_way(step);
            }
        }
        Ok(())
    }
}
