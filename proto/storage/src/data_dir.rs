//! The data directory: its lock, and where its files are.

#[cfg(unix)]
mod autopilot_note;
pub(crate) mod change;
mod deployment_stamp;
#[cfg(unix)]
pub(crate) mod failed_start;
mod identity;
mod layout;
#[cfg(unix)]
mod lock_file;
#[cfg(unix)]
mod readable;
#[cfg(unix)]
mod server;
pub(crate) mod stand_ins;
#[cfg(unix)]
mod start_times;
#[cfg(all(test, unix))]
mod tests;
pub(crate) mod volume;

pub(crate) use layout::{Layout, LayoutError, segment_name, segments_in};
#[cfg(unix)]
pub use server::LockWait;
#[cfg(unix)]
pub(crate) use server::{lock_for_server, log_waiting_once};
pub use stand_ins::{WAL_STAND_IN, is_stand_in_file};

use crate::portable::{self, create_private_dir};
use keel_host::disk::DiskFailure;
use keel_host::{Failure, FailureKind};
#[cfg(unix)]
use rustix::{fs::FlockOperation, io::Errno};
use std::fs::{self, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

/// The file that a server locks. This process opens it only once: closing any descriptor of it
/// would release the lock. A server that ends removes it, unless another one may be waiting for it.
pub const LOCK_FILE: &str = "keel.lock";

/// The member's directory, and those inside it for the log segments and the state files.
pub(crate) const MEMBER_DIR: &str = "member";
pub(crate) const LOG_DIR: &str = "member/log";
pub(crate) const STATE_DIR: &str = "member/state";

/// It exists while a repair is unfinished, so that the member has no state to restart from.
#[cfg(unix)]
pub(crate) const REPAIR_MARKER: &str = "repair-unfinished";

/// Pause between attempts to take a lock, and their number: the process that holds it may be about
/// to exit.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);
const LOCK_ATTEMPTS: usize = 100;

/// A data directory that is locked by this process until it is dropped. The log may lie in another
/// directory.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    log_dir: Option<PathBuf>,
    /// Before the locks, which have to outlive it.
    #[cfg(unix)]
    server: server::ServerHold,
    /// The descriptors that hold the locks of the directories.
    locks: Vec<fs::File>,
    syncs_files: bool,
}

impl DataDir {
    /// Creates the directory if it is missing, and locks it for a tool.
    ///
    /// # Errors
    ///
    /// Names the directory that another process has locked, or that cannot be created.
    pub fn lock(path: &Path) -> Result<DataDir, Failure> {
        let lock = lock("--data-dir", path)?;
        Ok(DataDir { locks: vec![lock], ..DataDir::borrowed(path, None) })
    }

    /// Creates and locks a separate directory for the log.
    ///
    /// # Errors
    ///
    /// The same as [`DataDir::lock`].
    pub(crate) fn with_logs(mut self, path: &Path) -> Result<DataDir, Failure> {
        self.locks.push(lock("--wal-dir", path)?);
        self.log_dir = Some(path.to_path_buf());
        Ok(self)
    }

    /// For `--unsafe-no-fsync`: the contents of the log and the state are left to the page cache. As in etcd,
    /// directories are still synced.
    #[must_use]
    pub fn without_file_syncs(self) -> DataDir {
        DataDir { syncs_files: false, ..self }
    }

    /// Whether the contents of files are made durable.
    #[must_use]
    pub fn syncs_files(&self) -> bool {
        self.syncs_files
    }

    pub(crate) fn sync_file(&self, file: &fs::File) -> io::Result<()> {
        if self.syncs_files { file.sync_data() } else { Ok(()) }
    }

    /// A directory whose locks the caller holds.
    pub(crate) fn borrowed(path: &Path, logs: Option<&Path>) -> DataDir {
        DataDir {
            path: path.to_path_buf(),
            log_dir: logs.map(Path::to_path_buf),
            #[cfg(unix)]
            server: server::ServerHold::default(),
            locks: Vec::new(),
            syncs_files: true,
        }
    }

    /// The log's directory, if it is a separate one.
    pub(crate) fn log_dir(&self) -> Option<&Path> {
        self.log_dir.as_deref()
    }

    pub(crate) fn layout(&self) -> Layout<'_> {
        Layout { dir: &self.path, logs: self.log_dir() }
    }

    /// The path of the data directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a file or directory, from its name inside the data directory.
    pub(crate) fn path_of(&self, name: &str) -> PathBuf {
        self.layout().path_of(name)
    }

    /// Creates the member's directories that are missing, durably.
    pub(crate) fn create_member_dirs(&self) -> Result<(), DiskFailure> {
        if self.log_dir.is_none() {
            self.create_inside(LOG_DIR)?;
        }
        self.create_inside(STATE_DIR)
    }

    /// Creates a directory inside the data directory and those above it, durably.
    pub(crate) fn create_inside(&self, inside: impl AsRef<Path>) -> Result<(), DiskFailure> {
        let mut path = self.path.clone();
        for part in inside.as_ref() {
            let parent = path.clone();
            path.push(part);
            if !path.is_dir() {
                create_private_dir(&path).map_err(|source| DiskFailure {
                    action: "make",
                    path: path.display().to_string(),
                    source,
                })?;
                sync_dir(&parent)?;
            }
        }
        Ok(())
    }
}

/// Makes changes of a directory's entries durable.
pub(crate) fn sync_dir(path: &Path) -> Result<(), DiskFailure> {
    let fail = |source| DiskFailure { action: "sync", path: path.display().to_string(), source };
    portable::sync_dir(path).map_err(fail)
}

/// Creates a directory if it is missing, and locks it.
pub fn lock(flag: &str, path: &Path) -> Result<fs::File, Failure> {
    let dir = open(flag, path)?;
    lock_with_retries(|| dir.try_lock()).map_err(|error| lock_failure(flag, path, error))?;
    Ok(dir)
}

/// Takes a lock, with [`LOCK_ATTEMPTS`] attempts.
fn lock_with_retries(lock: impl Fn() -> Result<(), TryLockError>) -> Result<(), TryLockError> {
    for _ in 0..LOCK_ATTEMPTS {
        match lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_RETRY_DELAY),
            taken => return taken,
        }
    }
    Err(TryLockError::WouldBlock)
}

/// Takes a record lock, which other hosts can see, or returns at once.
#[cfg(unix)]
pub(crate) fn lock_record(file: &fs::File, how: FlockOperation) -> Result<(), TryLockError> {
    tried(rustix::fs::fcntl_lock(file, how))
}

/// The result of an attempt. Systems have two errors for a lock that another process holds.
#[cfg(unix)]
fn tried(taken: rustix::io::Result<()>) -> Result<(), TryLockError> {
    taken.map_err(|error| match error {
        Errno::WOULDBLOCK | Errno::ACCESS => TryLockError::WouldBlock,
        error => TryLockError::Error(error.into()),
    })
}

/// Creates a directory if it is missing, and opens it.
#[cfg(unix)]
fn open(flag: &str, path: &Path) -> Result<fs::File, Failure> {
    use rustix::fs::{Access, AtFlags, CWD, accessat};
    create_private_dir(path).map_err(|error| data_dir_failure(flag, "make", path, &error))?;
    let dir = fs::File::open(path).map_err(|error| data_dir_failure(flag, "open", path, &error))?;
    let writable = accessat(CWD, path, Access::WRITE_OK, AtFlags::empty());
    writable.map_err(|error| data_dir_failure(flag, "write in", path, &error.into()))?;
    Ok(dir)
}

/// Creates a directory if it is missing, and opens its lock file: Windows locks no directories.
#[cfg(windows)]
fn open(flag: &str, path: &Path) -> Result<fs::File, Failure> {
    create_private_dir(path).map_err(|error| data_dir_failure(flag, "make", path, &error))?;
    open_lock_file(flag, path)
}

/// Opens the file whose lock other hosts can see.
fn open_lock_file(flag: &str, dir: &Path) -> Result<fs::File, Failure> {
    let path = dir.join(LOCK_FILE);
    let mut options = portable::private_file();
    let file = options.read(true).write(true).create(true).truncate(false).open(&path);
    file.map_err(|error| data_dir_failure(flag, "open", &path, &error))
}

fn data_dir_failure(flag: &str, what: &str, path: &Path, error: &io::Error) -> Failure {
    let denied = error.kind() == io::ErrorKind::PermissionDenied;
    let advice = if denied { ownership_advice() } else { String::new() };
    Failure::new(format!("{flag}: cannot {what} {}: {error}{advice}", path.display()))
}

/// In a container it is often unclear which user the process runs as, and who owns a volume.
#[cfg(unix)]
fn ownership_advice() -> String {
    let user = rustix::process::geteuid();
    format!("; this is user {user}: give it the directory, as with `chown`")
}

#[cfg(windows)]
fn ownership_advice() -> String {
    String::from("; give this user write permission")
}

fn lock_failure(flag: &str, path: &Path, error: TryLockError) -> Failure {
    let at = path.display();
    match error {
        TryLockError::WouldBlock => Failure::new(format!(
            "{flag}: another process holds the lock of {at}: stop it, or name another directory"
        ))
        .with_kind(FailureKind::InUse),
        TryLockError::Error(error) => Failure::new(format!(
            "{flag}: cannot lock {at}: {error}; use a file system with working locks"
        )),
    }
}
