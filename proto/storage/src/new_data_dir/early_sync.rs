//! Syncs files that are complete while others are written, so that the disk is busy from the beginning.

use crate::background_sync::BackgroundSync;
use keel_core::storage::disk::File;
use std::collections::BTreeSet;
use std::{fs, io};

/// Syncs one file at a time. So little waits for the disk at any moment, however large the state is.
#[derive(Debug, Default)]
pub(super) struct EarlySync {
    running: Option<(File, BackgroundSync)>,
    synced: BTreeSet<File>,
}

impl EarlySync {
    /// Begins to sync a file that is not written any more, once the one before it is synced.
    pub(super) fn begin(&mut self, file: File, opened: &fs::File) -> io::Result<()> {
        self.wait()?;
        self.running = Some((file, BackgroundSync::begin(opened)?));
        Ok(())
    }

    /// Syncs a file, unless that has been done.
    pub(super) fn finish(&mut self, file: File, opened: &fs::File) -> io::Result<()> {
        self.wait()?;
        if self.synced.remove(&file) { Ok(()) } else { opened.sync_data() }
    }

    /// Waits for the file that is being synced. Its error is that of the whole directory.
    fn wait(&mut self) -> io::Result<()> {
        let Some((file, sync)) = self.running.take() else { return Ok(()) };
        sync.wait()?;
        self.synced.insert(file);
        Ok(())
    }
}
