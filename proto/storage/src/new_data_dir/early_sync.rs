//! Syncs files that are complete while others are written, so that the disk is busy from the beginning.

use keel_core::disk::File;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::thread::{self, JoinHandle};

/// Syncs one file at a time. So little waits for the disk at any moment, however large the state is.
#[derive(Debug, Default)]
pub(super) struct EarlySync {
    running: Option<(File, JoinHandle<io::Result<()>>)>,
    synced: BTreeSet<File>,
}

impl EarlySync {
    /// Begins to sync a file that is not written any more, once the one before it is synced.
    pub(super) fn begin(&mut self, file: File, opened: &fs::File) -> io::Result<()> {
        self.wait()?;
        let opened = opened.try_clone()?;
        let thread = thread::Builder::new().name(String::from("keel-sync"));
        self.running = Some((file, thread.spawn(move || opened.sync_data())?));
        Ok(())
    }

    /// Syncs a file, unless that has been done.
    pub(super) fn finish(&mut self, file: File, opened: &fs::File) -> io::Result<()> {
        self.wait()?;
        if self.synced.remove(&file) { Ok(()) } else { opened.sync_data() }
    }

    /// Waits for the file that is being synced. Its error is that of the whole directory.
    fn wait(&mut self) -> io::Result<()> {
        let Some((file, thread)) = self.running.take() else { return Ok(()) };
        thread
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the thread that syncs has failed")))?;
        self.synced.insert(file);
        Ok(())
    }
}
