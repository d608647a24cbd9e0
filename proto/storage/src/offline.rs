//! Files of stopped members, for tools: reads them without changing them, or writes them as a
//! whole.

use crate::EtcdDir;
use crate::data_dir::volume::exists;
use crate::data_dir::{LOCK_FILE, LOG_DIR, Layout, LayoutError, STATE_DIR};
use crate::mapped::{create_spill, map_locked};
pub use crate::new_data_dir::{NewDataDir, StateSpill};
use bytes::Bytes;
use keel_core::storage::disk::{Damage, File};
use keel_core::storage::planner::{FileOptions, Recovered, Recovery, Salvaged, salvage};
use keel_host::Failure;
use keel_host::disk::damaged_at;
use keel_wire::files::Spill;
use std::collections::BTreeMap;
use std::fs::{self, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[cfg(unix)]
use crate::data_dir::lock_record;

/// Pause between attempts to take a lock.
const FILE_LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Locks an open file or directory as etcd's tools do: exclusively (`alone`) or shared with other
/// readers. `patience` is the timeout; zero means none.
///
/// # Errors
///
/// `TimedOut` if another process holds the lock.
pub fn lock(file: &fs::File, alone: bool, patience: Duration) -> io::Result<()> {
    let try_lock = || if alone { file.try_lock() } else { file.try_lock_shared() };
    lock_with_timeout(try_lock, patience)
}

/// Takes shared locks that keep servers and other tools from writing in a directory.
#[cfg(unix)]
fn lock_dir(dir: &Path, patience: Duration) -> io::Result<Vec<fs::File>> {
    let opened = fs::File::open(dir)?;
    lock(&opened, false, patience)?;
    let file = lock_for_hosts(dir, patience)?;
    Ok([opened].into_iter().chain(file).collect())
}

/// Takes a shared lock on a directory's lock file: Windows locks no directories.
#[cfg(windows)]
fn lock_dir(dir: &Path, patience: Duration) -> io::Result<Vec<fs::File>> {
    let Some(file) = open_lock_file(dir)? else { return Ok(Vec::new()) };
    lock(&file, false, patience)?;
    Ok(vec![file])
}

/// Takes a shared lock on the file that a server locks for other hosts.
#[cfg(unix)]
fn lock_for_hosts(dir: &Path, patience: Duration) -> io::Result<Option<fs::File>> {
    let Some(file) = open_lock_file(dir)? else { return Ok(None) };
    let how = rustix::fs::FlockOperation::NonBlockingLockShared;
    lock_with_timeout(|| lock_record(&file, how), patience)?;
    Ok(Some(file))
}

/// `None` in a directory that no server uses.
fn open_lock_file(dir: &Path) -> io::Result<Option<fs::File>> {
    match fs::File::open(dir.join(LOCK_FILE)) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{LOCK_FILE}: {error}"))),
    }
}

fn lock_with_timeout(
    lock: impl Fn() -> Result<(), TryLockError>,
    patience: Duration,
) -> io::Result<()> {
    let mut waited = Duration::ZERO;
    loop {
        match lock() {
            Ok(()) => return Ok(()),
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) if patience.is_zero() || waited < patience => {
                std::thread::sleep(FILE_LOCK_RETRY_DELAY);
                waited += FILE_LOCK_RETRY_DELAY;
            }
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "timeout"));
            }
        }
    }
}

/// Maps a whole file, as memory that the kernel may drop and read again. The file stays locked,
/// shared with other readers, as long as any slice of it lives.
///
/// # Errors
///
/// The system's error; `TimedOut` if another process writes the file.
pub fn map(path: &Path, patience: Duration) -> io::Result<Bytes> {
    let file = fs::File::open(path)?;
    lock(&file, false, patience)?;
    map_locked(file)
}

/// Maps a whole file that is locked already.
///
/// # Errors
///
/// The system's error.
pub fn map_open(file: fs::File) -> io::Result<Bytes> {
    map_locked(file)
}

/// Creates an unlinked file in a directory for spilled bytes.
///
/// # Errors
///
/// The system's error.
pub fn spill(dir: &Path) -> io::Result<Box<dyn Spill>> {
    create_spill(dir)
}

/// The data directory of a stopped member, which cannot be started while this value exists.
#[derive(Debug)]
pub struct StoppedDataDir {
    dir: PathBuf,
    logs: Option<PathBuf>,
    files: BTreeMap<File, PathBuf>,
    _locks: Vec<fs::File>,
}

impl StoppedDataDir {
    /// Opens a directory. `logs` is the log's directory if it is a separate one. Returns `None` if
    /// there are no files of keel's.
    ///
    /// # Errors
    ///
    /// Names the directory that cannot be read, or whose member runs.
    pub fn open(
        dir: &Path,
        logs: Option<&Path>,
        patience: Duration,
    ) -> Result<Option<StoppedDataDir>, Failure> {
        let mut locks = Vec::new();
        for at in [Some(dir), logs].into_iter().flatten() {
            locks.extend(lock_dir(at, patience).map_err(|error| match error.kind() {
                io::ErrorKind::TimedOut => Failure::new(format!(
                    "{}: another process holds its lock: stop the member first",
                    at.display()
                )),
                _ => read_failure(at, &error),
            })?);
        }
        let found = StoppedDataDir::list(Layout { dir, logs }, locks)?;
        Ok((!found.files.is_empty() || found.layout().is_marked()).then_some(found))
    }

    /// Lists directories that this process has locked, with `locks` or otherwise.
    pub(crate) fn list(
        layout: Layout<'_>,
        locks: Vec<fs::File>,
    ) -> Result<StoppedDataDir, Failure> {
        let mut files = BTreeMap::new();
        for (home, at) in [(LOG_DIR, layout.log_home()), (STATE_DIR, layout.state_home())] {
            if !exists(&at)? {
                continue;
            }
            for entry in fs::read_dir(&at).map_err(|error| read_failure(&at, &error))? {
                let entry = entry.map_err(|error| read_failure(&at, &error))?;
                let name = format!("{home}/{}", entry.file_name().to_string_lossy());
                files.extend(File::parse(&name).map(|file| (file, entry.path())));
            }
        }
        let (dir, logs) = (layout.dir.to_path_buf(), layout.logs.map(Path::to_path_buf));
        Ok(StoppedDataDir { dir, logs, files, _locks: locks })
    }

    fn layout(&self) -> Layout<'_> {
        Layout { dir: &self.dir, logs: self.logs.as_deref() }
    }

    /// etcd's files, in rollback mode. They decide then: the member's own may lag behind them.
    #[must_use]
    pub fn rollback_files(&self) -> Option<EtcdDir> {
        Some(EtcdDir::of(&self.dir, self.logs.as_deref())).filter(EtcdDir::is_in_rollback_mode)
    }

    /// Checks that the state and the log belong together, unless only a log was named.
    fn check(&self) -> Result<(), LayoutError> {
        if self.logs.as_ref() == Some(&self.dir) && !self.layout().is_marked() {
            return Ok(());
        }
        self.layout().check()
    }

    /// Where a file lies, or would lie if it is missing.
    #[must_use]
    pub fn path_of(&self, file: File) -> PathBuf {
        self.files.get(&file).cloned().unwrap_or_else(|| self.layout().path_of(&file.name()))
    }

    /// The files and their paths.
    pub fn files(&self) -> impl Iterator<Item = (File, &Path)> {
        self.files.iter().map(|(file, path)| (*file, path.as_path()))
    }

    fn read(&self, file: File) -> Result<Bytes, Failure> {
        let path = &self.files[&file];
        let opened = fs::File::open(path).map_err(|error| read_failure(path, &error))?;
        map_locked(opened).map_err(|error| read_failure(path, &error))
    }

    /// Recovers the member's state from its files, and verifies every checksum.
    ///
    /// # Errors
    ///
    /// Names the damaged file, and the position and kind of the damage.
    pub fn recover(&self) -> Result<Recovered, Failure> {
        self.recover_with(FileOptions::default())
    }

    /// Recovers as a start does, which goes on from an older checkpoint if the newest is damaged.
    pub(crate) fn recover_from_any_checkpoint(&self) -> Result<Recovered, Failure> {
        self.recover_with(FileOptions { checkpoints_kept: 0, ..FileOptions::default() })
    }

    fn recover_with(&self, options: FileOptions) -> Result<Recovered, Failure> {
        self.check()?;
        let damaged = |damage: Damage| damaged_at(&self.path_of(damage.file), &damage);
        let mut lengths = Vec::new();
        for (file, path) in &self.files {
            let len = fs::metadata(path).map_err(|error| read_failure(path, &error))?.len();
            lengths.push((*file, len));
        }
        let mut recovery = Recovery::new(options, lengths);
        while let Some(wanted) = recovery.wants() {
            recovery.feed(wanted, self.read(wanted)?).map_err(damaged)?;
        }
        let (_, recovered) = recovery.finish().map_err(damaged)?;
        Ok(recovered)
    }

    /// Reads what is sound in files that may be damaged. `passed_over` is told what was left out before
    /// that: a file that cannot be read, or a log of another directory.
    ///
    /// # Errors
    ///
    /// The log lies elsewhere, or the format is unknown.
    pub fn salvage(&self, passed_over: impl FnMut(String)) -> Result<Salvaged, Failure> {
        Ok(salvage(&self.readable_files(passed_over)?))
    }

    /// The files that a [salvage](StoppedDataDir::salvage) reads.
    pub fn readable_files(
        &self,
        mut passed_over: impl FnMut(String),
    ) -> Result<BTreeMap<File, Bytes>, Failure> {
        let mut has_own_log = true;
        match self.check() {
            Ok(()) => {}
            Err(error) if error.is_damage() => {
                // Where the state is gone, the log alone may reach back far enough.
                has_own_log = !matches!(error, LayoutError::ForeignLog { .. })
                    || self.layout().may_own_log()
                    || !self.files.contains_key(&File::Manifest);
                let outcome =
                    if has_own_log { "what is there is read" } else { "the log is left out" };
                passed_over(format!("{error}; {outcome}"));
            }
            Err(error) => return Err(error.into()),
        }
        let mut files = BTreeMap::new();
        for &file in self.files.keys().filter(|it| has_own_log || !matches!(it, File::Segment(_))) {
            match self.read(file) {
                Ok(bytes) => drop(files.insert(file, bytes)),
                Err(failure) => passed_over(failure.to_string()),
            }
        }
        Ok(files)
    }

    /// The log's segments by number.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn segments(&self) -> Result<BTreeMap<u64, Bytes>, Failure> {
        let mut segments = BTreeMap::new();
        for file in self.files.keys() {
            if let File::Segment(number) = file {
                segments.insert(*number, self.read(*file)?);
            }
        }
        Ok(segments)
    }
}

fn read_failure(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot read {}: {error}", path.display()))
}
