//! Removed files, and how their blocks are freed.
//!
//! On a file system that is mounted with `discard`, as is usual on cloud machines, freeing a whole
//! log segment at once blocks commits for many milliseconds. So a removed file stays open until it
//! has no readers, and is then truncated in steps.

use super::map::Readers;
use crate::DataDir;
use keel_core::storage::disk::File;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

/// Bytes that are freed in one step.
const FREE_STEP_BYTES: u64 = 4 * 1024 * 1024;

/// Unlinked files that may still have readers.
#[derive(Debug, Default)]
pub(super) struct UnlinkedFiles {
    files: Mutex<Vec<UnlinkedFile>>,
    /// What each of them will free, until it is freed completely.
    lens: Mutex<BTreeMap<File, u64>>,
}

#[derive(Debug)]
struct UnlinkedFile {
    file: File,
    handle: Arc<fs::File>,
    readers: Readers,
}

impl UnlinkedFiles {
    /// Adds a file after its removal, with the bytes that it will free.
    pub(super) fn add(&self, file: File, handle: Arc<fs::File>, readers: Readers, bytes: u64) {
        if bytes > 0 {
            lock(&self.lens).insert(file, bytes);
        }
        lock(&self.files).push(UnlinkedFile { file, handle, readers });
    }

    /// The files that are not freed completely, with their lengths.
    pub(super) fn list(&self) -> BTreeMap<File, u64> {
        lock(&self.lens).clone()
    }

    /// Frees the files that have no readers. Calls `give_way` with the number of bytes after each
    /// step.
    pub(super) fn free_unused(&self, dir: &DataDir, give_way: impl Fn(u64)) -> io::Result<()> {
        let idle: Vec<_> = {
            let mut removed = lock(&self.files);
            let idle = |it: &mut UnlinkedFile| {
                Arc::strong_count(&it.handle) == 1 && it.readers.is_unused()
            };
            removed.extract_if(.., idle).collect()
        };
        let mut result = Ok(());
        for UnlinkedFile { file, handle, .. } in idle {
            result = result.and_then(|()| truncate(&handle, dir, &give_way));
            lock(&self.lens).remove(&file);
        }
        result
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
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
