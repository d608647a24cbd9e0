//! etcd's files in a data directory, for the way back to etcd.

use super::files::{Files, drop_cached_pages, reserve};
use super::job_thread::JobThread;
use crate::data_dir::{WAL_STAND_IN, is_stand_in_file, lock_record, sync_dir};
use crate::etcd_dir::EtcdDir;
use crate::mapped::map_part;
use crate::portable::private_file;
use bytes::Bytes;
use keel_core::rollback::EtcdFile;
use keel_core::storage::disk::Lane;
use keel_host::disk::DiskFailure;
use keel_host::etcd_files::{DiskJob, EtcdFiles};
use keel_wire::files::names::{file_name, parse_file_name};
use rustix::fs::FlockOperation;
use std::collections::BTreeMap;
use std::fs::{self, TryLockError};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The end of our temporary names. etcd ignores files whose names end with `.tmp`.
const TEMPORARY: &str = ".keel.tmp";

#[derive(Debug)]
pub(super) struct EtcdFilesOnDisk {
    own: Arc<Files>,
    dir: EtcdDir,
    /// Each descriptor holds the lock that an etcd would hold, so that none starts beside this member.
    open: Mutex<BTreeMap<EtcdFile, Arc<fs::File>>>,
    log_thread: JobThread,
    bulk_thread: JobThread,
    is_closed: AtomicBool,
}

impl EtcdFilesOnDisk {
    pub(super) fn new(own: Arc<Files>) -> EtcdFilesOnDisk {
        EtcdFilesOnDisk {
            dir: EtcdDir::of(own.dir().path(), own.dir().log_dir()),
            own,
            open: Mutex::default(),
            log_thread: JobThread::new("keel-etcd-log", 0),
            bulk_thread: JobThread::new("keel-etcd-db", 0),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Ends the threads. A database that is being written is left unfinished.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.log_thread.join();
        self.bulk_thread.join();
    }

    /// The files are about to be moved aside.
    pub(super) fn forget_all(&self) {
        self.open().clear();
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<EtcdFile, Arc<fs::File>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn temporary(&self, file: EtcdFile) -> PathBuf {
        self.dir.path_of(file).with_file_name(file_name(file) + TEMPORARY)
    }

    fn failure(&self, action: &'static str, file: EtcdFile) -> impl Fn(io::Error) -> DiskFailure {
        move |source| DiskFailure { action, path: self.path_of(file), source }
    }

    fn handle(&self, file: EtcdFile) -> Result<Arc<fs::File>, DiskFailure> {
        if let Some(handle) = self.open().get(&file) {
            return Ok(Arc::clone(handle));
        }
        let path = self.dir.path_of(file);
        let handle = fs::File::options().read(true).write(true).open(&path);
        let handle = handle.map_err(self.failure("open", file))?;
        if let EtcdFile::Log { .. } = file {
            drop_cached_pages(&path)?;
        }
        let handle = self.keep_open(file, handle)?;
        self.expect(path, &handle)?;
        Ok(handle)
    }

    /// From now on a file has to stay, and is put back if its directory does.
    fn expect(&self, path: PathBuf, handle: &Arc<fs::File>) -> Result<(), DiskFailure> {
        self.own.expected().open(home(&path).to_path_buf())?;
        self.own.expected().add(path, Arc::clone(handle));
        Ok(())
    }

    fn keep_open(&self, file: EtcdFile, handle: fs::File) -> Result<Arc<fs::File>, DiskFailure> {
        let locked = match file {
            EtcdFile::Log { .. } => lock_record(&handle, FlockOperation::NonBlockingLockExclusive),
            EtcdFile::Database | EtcdFile::NewDatabase(_) => handle.try_lock(),
            EtcdFile::Snap { .. } | EtcdFile::Marker => Ok(()),
        };
        // Where the file system has no locks, no etcd has one.
        if let Err(TryLockError::WouldBlock) = locked {
            return Err(self.failure("lock", file)(io::Error::other("an etcd runs on it")));
        }
        let handle = Arc::new(handle);
        self.open().insert(file, Arc::clone(&handle));
        Ok(handle)
    }

    /// Renames the file of this descriptor.
    fn rename(&self, from: &Path, to: EtcdFile, handle: Arc<fs::File>) -> Result<(), DiskFailure> {
        let (path, expected) = (self.dir.path_of(to), self.own.expected());
        expected.forget(from);
        expected.forget(&path);
        fs::rename(from, &path).map_err(self.failure("publish", to))?;
        sync_dir(home(&path))?;
        self.expect(path, &handle)?;
        // Closing a large file that has lost its name takes long, so not under the lock.
        let replaced = self.open().insert(to, handle);
        drop(replaced);
        Ok(())
    }

    fn list_in(&self, dir: &Path, found: &mut Vec<EtcdFile>) -> io::Result<()> {
        let entries = match fs::read_dir(dir) {
            Err(error) if is_missing(&error) => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
            let name = name.to_string_lossy();
            if name.ends_with(TEMPORARY) {
                fs::remove_file(&path)?;
            }
            found.extend(parse_file_name(&name).filter(|file| self.dir.path_of(*file) == path));
        }
        Ok(())
    }
}

impl EtcdFiles for EtcdFilesOnDisk {
    fn list(&self) -> Result<Vec<EtcdFile>, DiskFailure> {
        let mut found = Vec::new();
        for dir in self.dir.homes() {
            let fail =
                |source| DiskFailure { action: "list", path: dir.display().to_string(), source };
            self.list_in(dir, &mut found).map_err(fail)?;
        }
        found.retain(|file| *file != EtcdFile::Database || !self.is_barred());
        found.sort_unstable();
        found.dedup();
        // A rename that is visible may not be durable.
        if found.contains(&EtcdFile::Marker) {
            self.dir.homes().into_iter().filter(|dir| dir.is_dir()).try_for_each(sync_dir)?;
        }
        Ok(found)
    }

    fn path_of(&self, file: EtcdFile) -> String {
        self.dir.path_of(file).display().to_string()
    }

    fn read(&self, file: EtcdFile) -> Result<Bytes, DiskFailure> {
        let handle = self.handle(file)?;
        let mapped = handle.metadata().and_then(|about| map_part(&handle, 0..about.len()));
        mapped.map_err(self.failure("read", file))
    }

    fn create(&self, file: EtcdFile, len: u64) -> Result<(), DiskFailure> {
        let mut options = private_file();
        let handle =
            options.read(true).write(true).create(true).truncate(true).open(self.temporary(file));
        let handle = self.keep_open(file, handle.map_err(self.failure("create", file))?)?;
        // Where a file system cannot reserve blocks, writing them works or names the cause.
        match reserve(&handle, len).map_err(|error| self.failure("allocate", file)(error.into())) {
            Err(failure) if failure.is_out_of_space() => Err(failure),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    fn discard(&self, file: EtcdFile) {
        if fs::remove_file(self.temporary(file)).is_ok() {
            let closed = self.open().remove(&file);
            drop(closed);
        }
    }

    fn write(&self, file: EtcdFile, at: u64, bytes: &[u8]) -> Result<(), DiskFailure> {
        let handle = self.handle(file)?;
        let written = match file {
            EtcdFile::NewDatabase(_) if self.is_closed.load(Relaxed) => {
                Err(io::ErrorKind::Interrupted.into())
            }
            EtcdFile::NewDatabase(_) => self.own.write_in_background(&handle, at, &[bytes]),
            _ => handle.write_all_at(bytes, at),
        };
        written.map_err(self.failure("write", file))
    }

    fn sync(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        let handle = self.handle(file)?;
        self.own.dir().sync_file(&handle).map_err(self.failure("fdatasync", file))?;
        if let EtcdFile::Log { .. } = file {
            keel_host::disk::LogFiles::committed(&*self.own);
        }
        Ok(())
    }

    fn publish(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        self.rename(&self.temporary(file), file, self.handle(file)?)
    }

    fn use_as_database(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        // The database's stand-in alone stops an etcd.
        for dir in self.dir.log_homes() {
            if fs::remove_file(dir.join(WAL_STAND_IN)).is_ok() {
                sync_dir(&dir)?;
            }
        }
        self.rename(&self.dir.path_of(file), EtcdFile::Database, self.handle(file)?)?;
        self.open().remove(&file);
        Ok(())
    }

    fn remove(&self, file: EtcdFile) -> Result<(), DiskFailure> {
        let path = self.dir.path_of(file);
        self.own.expected().forget(&path);
        match fs::remove_file(&path) {
            Err(error) if is_missing(&error) => {}
            removed => removed.map_err(self.failure("remove", file))?,
        }
        let closed = self.open().remove(&file);
        drop(closed);
        sync_dir(home(&path))
    }

    fn bar(&self) -> Result<(), DiskFailure> {
        self.own.expected().forget(&self.dir.database_path());
        self.own.dir().layout().bar_etcd()?;
        self.open().remove(&EtcdFile::Database);
        Ok(())
    }

    fn back_up(&self) -> Result<Option<String>, DiskFailure> {
        let dir = self.own.dir();
        let path = crate::import::back_up(dir.path(), dir.log_dir(), &self.list()?)?;
        Ok(Some(path.display().to_string()))
    }

    fn is_barred(&self) -> bool {
        is_stand_in_file(&self.dir.database_path())
    }

    fn spawn(&self, lane: Lane, job: DiskJob) {
        match lane {
            Lane::Log => self.log_thread.run(job),
            Lane::Bulk => self.bulk_thread.run(job),
        }
    }
}

fn home(path: &Path) -> &Path {
    path.parent().expect("a file's name has a directory in it")
}

/// In data format 1, `member/snap` is a file.
fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
