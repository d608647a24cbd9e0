//! Notices that files of a running member were removed, and puts them back.
//!
//! A removed file can still be written and read through its descriptor, so nothing else would fail before
//! the next start. The member ends instead. But then its descriptors hold the last copy of the data, perhaps
//! on all members at once. So it copies them back to their names as it ends. A directory that was removed
//! or replaced as a whole stays as it is: that is how operators wipe a member.

use crate::data_dir::sync_dir;
use crate::portable::private_file;
use keel_core::storage::disk::Lane;
use keel_host::disk::{Completion, DiskFailure};
use std::collections::BTreeMap;
use std::io::{self, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self as queue, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use std::{fs, thread};
use tokio::sync::mpsc;

/// The pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Open files and their directories, by the paths at which they have to be.
#[derive(Debug, Default)]
pub(super) struct ExpectedFiles(Mutex<BTreeMap<PathBuf, Arc<fs::File>>>);

impl ExpectedFiles {
    /// Adds a file or directory, once it has its name.
    pub(super) fn add(&self, path: PathBuf, handle: Arc<fs::File>) {
        self.lock().insert(path, handle);
    }

    /// Adds one that is not open yet.
    pub(super) fn open(&self, path: PathBuf) -> Result<(), DiskFailure> {
        let fail =
            |source| DiskFailure { action: "open", path: path.display().to_string(), source };
        let handle = fs::File::open(&path).map_err(fail)?;
        self.add(path, Arc::new(handle));
        Ok(())
    }

    /// Takes a file out, before the member itself removes it.
    pub(super) fn forget(&self, path: &Path) {
        self.lock().remove(path);
    }

    /// Lets the member itself write a file anew, unless that is lost: it has to be missed, and put back.
    pub(super) fn replace(
        &self,
        path: PathBuf,
        write: impl FnOnce() -> Result<(), DiskFailure>,
    ) -> Result<(), DiskFailure> {
        let old = self.lock().get(&path).cloned();
        if old.is_some_and(|old| is_lost(&path, &old)) {
            return Err(DiskFailure::removed(&path));
        }
        self.forget(&path);
        write()?;
        self.open(path)
    }

    pub(super) fn forget_all(&self) {
        self.lock().clear();
    }

    /// The first path that no longer leads to its file. No lock is held while the file system is asked.
    fn first_lost(&self) -> Option<PathBuf> {
        let expected = self.lock().clone();
        let still_counts = |path: &PathBuf, handle| {
            self.lock().get(path).is_some_and(|now| Arc::ptr_eq(now, handle))
        };
        let mut lost = expected.iter().filter(|(path, handle)| is_lost(path, handle));
        lost.find(|(path, handle)| still_counts(path, handle)).map(|(path, _)| path.clone())
    }

    /// Copies removed files back, when nothing writes to them any more. The newest segment comes first: a
    /// log that lacks older ones is recognized, one that lacks its end is not.
    pub(super) fn put_back(&self) -> io::Result<()> {
        let expected = std::mem::take(&mut *self.lock());
        let is_kept = |home: &Path| expected.get(home).is_some_and(|dir| !is_lost(home, dir));
        for (path, handle) in expected.iter().rev() {
            let Some(home) = path.parent().filter(|home| is_kept(home)) else { continue };
            if !path.try_exists()? {
                copy(handle, path)?;
                sync_dir(home).map_err(|failure| failure.source)?;
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Arc<fs::File>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a path leads to nothing or to another file. Other errors are left to the disk's operations.
fn is_lost(path: &Path, handle: &fs::File) -> bool {
    match (fs::metadata(path), handle.metadata()) {
        (Ok(named), Ok(open)) => (named.dev(), named.ino()) != (open.dev(), open.ino()),
        (Err(error), _) => error.kind() == io::ErrorKind::NotFound,
        (Ok(_), Err(_)) => false,
    }
}

fn copy(mut from: &fs::File, to: &Path) -> io::Result<()> {
    let temporary = to.with_added_extension("tmp");
    let mut copy = private_file().write(true).create(true).truncate(true).open(&temporary)?;
    from.rewind()?;
    io::copy(&mut from, &mut copy)?;
    copy.sync_all()?;
    fs::rename(temporary, to)
}

/// The thread that checks the files. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct PresenceCheck {
    _running: queue::Sender<()>,
}

impl PresenceCheck {
    /// Starts the thread. It reports a lost file as a failure of the bulk lane.
    pub(super) fn start(
        files: Weak<ExpectedFiles>,
        report: mpsc::UnboundedSender<Completion>,
    ) -> Result<PresenceCheck, DiskFailure> {
        let (running, ended) = queue::channel();
        let body = move || {
            while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(path) = files.upgrade().and_then(|files| files.first_lost()) {
                    let result = Err(DiskFailure::removed(&path));
                    // The disk may be gone since.
                    let _ = report.send(Completion { plan: 0, lane: Lane::Bulk, result });
                    return;
                }
            }
        };
        let thread = thread::Builder::new().name(String::from("keel-files")).spawn(body);
        let path = String::from("the thread keel-files");
        thread.map_err(|source| DiskFailure { action: "start", path, source })?;
        Ok(PresenceCheck { _running: running })
    }
}
