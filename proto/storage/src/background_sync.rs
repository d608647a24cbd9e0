//! Syncs on another thread while a tool goes on writing, so that the disk is busy from the beginning.

use std::fs::File;
use std::io::{self, Write};
use std::thread::{self, JoinHandle};

/// The bytes from which on a [`SyncedFile`] begins another sync.
const SYNC_BYTES: usize = 16 * 1024 * 1024;

/// A sync that has begun.
#[derive(Debug)]
pub(crate) struct BackgroundSync(JoinHandle<io::Result<()>>);

/// A large file that is synced while it is written.
#[derive(Debug)]
pub struct SyncedFile {
    file: File,
    running: Option<BackgroundSync>,
    /// The bytes since the last sync has begun.
    unsynced: usize,
}

impl BackgroundSync {
    pub(crate) fn begin(file: &File) -> io::Result<BackgroundSync> {
        let (file, thread) =
            (file.try_clone()?, thread::Builder::new().name(String::from("keel-sync")));
        thread.spawn(move || file.sync_data()).map(BackgroundSync)
    }

    /// Waits for its end. A later sync would not report its error again.
    pub(crate) fn wait(self) -> io::Result<()> {
        self.0.join().unwrap_or_else(|_| Err(io::Error::other("the thread that syncs has failed")))
    }
}

impl SyncedFile {
    /// Takes a file that is open for writing.
    #[must_use]
    pub fn new(file: File) -> SyncedFile {
        SyncedFile { file, running: None, unsynced: 0 }
    }

    /// Makes all of it durable.
    ///
    /// # Errors
    ///
    /// This sync or an earlier one has failed.
    pub fn finish(self) -> io::Result<()> {
        self.running.map_or(Ok(()), BackgroundSync::wait)?;
        self.file.sync_all()
    }
}

impl Write for SyncedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(ended) = self.running.take_if(|sync| sync.0.is_finished()) {
            ended.wait()?;
        }
        if self.running.is_none() && self.unsynced >= SYNC_BYTES {
            (self.running, self.unsynced) = (Some(BackgroundSync::begin(&self.file)?), 0);
        }
        self.file.write(bytes).inspect(|len| self.unsynced = self.unsynced.saturating_add(*len))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_fails_in_the_background_fails_a_write() {
        // It takes all writes, and cannot be synced.
        let mut file = SyncedFile::new(File::create("/dev/null").expect("it exists"));
        file.write_all(&vec![0; SYNC_BYTES]).expect("no sync has begun");
        let error = std::iter::repeat_with(|| file.write_all(&[0])).find_map(Result::err);
        assert_eq!(error.map(|error| error.kind()), Some(io::ErrorKind::InvalidInput));
    }
}
