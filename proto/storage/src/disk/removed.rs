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
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};

/// Bytes that are freed in one step.
const FREE_STEP_BYTES: u64 = 4 * 1024 * 1024;

/// Unlinked files that may still have readers.
#[derive(Debug, Default)]
pub(super) struct UnlinkedFiles {
    files: Mutex<Vec<UnlinkedFile>>,
    state_bytes: AtomicU64,
}

#[derive(Debug)]
struct UnlinkedFile {
    handle: Arc<fs::File>,
    readers: Readers,
    state_bytes: u64,
}

impl UnlinkedFiles {
    /// Adds a file after its removal. `state_bytes` is what it will free, if it is a state file.
    pub(super) fn add(&self, handle: Arc<fs::File>, readers: Readers, state_bytes: u64) {
        self.state_bytes.fetch_add(state_bytes, SeqCst);
        let file = UnlinkedFile { handle, readers, state_bytes };
        self.files.lock().unwrap_or_else(PoisonError::into_inner).push(file);
    }

    /// The size of the state files that are not freed completely.
    pub(super) fn state_bytes(&self) -> u64 {
        self.state_bytes.load(SeqCst)
    }

    /// Frees the files that have no readers. Calls `give_way` with the number of bytes after each
    /// step.
    pub(super) fn free_unused(&self, dir: &DataDir, give_way: impl Fn(u64)) -> io::Result<()> {
        let idle: Vec<_> = {
            let mut removed = self.files.lock().unwrap_or_else(PoisonError::into_inner);
            let idle = |it: &mut UnlinkedFile| {
                Arc::strong_count(&it.handle) == 1 && it.readers.is_unused()
            };
            removed.extract_if(.., idle).collect()
        };
        let mut result = Ok(());
        for UnlinkedFile { handle, state_bytes, .. } in idle {
            result = result.and_then(|()| truncate(&handle, dir, &give_way));
            self.state_bytes.fetch_sub(state_bytes, SeqCst);
        }
        result
    }
}

fn truncate(handle: &fs::File, dir: &DataDir, give_way: impl Fn(u64)) -> io::Result<()> {
    let about = handle.metadata()?;
    // Another hard link of the file may be a backup.
    let mut len = if about.nlink() == 0 { about.len() } else { 0 };
    while len > 0 {
        let step = len.min(FREE_STEP_BYTES);
        len -= step;
        handle.set_len(len)?;
        dir.sync_file(handle)?;
        give_way(step);
    }
    Ok(())
}
