//! The data directory of an etcd member that is stopped.

use crate::data_dir::is_stand_in_file;
use crate::data_dir::volume::exists;
use crate::mapped::map_locked;
use crate::offline::lock;
use bytes::Bytes;
use keel_core::rollback::EtcdFile;
use keel_host::Failure;
use keel_host::reader::EtcdCopy;
use keel_wire::files::Spill;
use keel_wire::files::bbolt::Backend;
use keel_wire::files::import::{Imported, newer_database};
use keel_wire::files::names::{file_name, parse_file_name};
use keel_wire::files::restored_dir::has_mark;
use keel_wire::files::wal::{Wal, parse_name};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long to wait for the locks of an etcd that is stopping.
const ETCD_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The files of an etcd member that is stopped.
#[derive(Debug)]
pub struct EtcdDir {
    dir: PathBuf,
    snap: PathBuf,
    wal: PathBuf,
}

impl EtcdDir {
    /// The files in a data directory. `logs` is the log's directory if it is a separate one.
    #[must_use]
    pub fn of(dir: &Path, logs: Option<&Path>) -> EtcdDir {
        let wal = logs.map_or_else(|| dir.join("member/wal"), Path::to_path_buf);
        EtcdDir { dir: dir.to_path_buf(), snap: dir.join("member/snap"), wal }
    }

    /// Whether there is etcd data. A separate log directory alone does not count, nor do stand-ins.
    #[must_use]
    pub fn is_there(&self) -> bool {
        let (database, wal) = (self.database_path(), self.snap.with_file_name("wal"));
        database.exists() && !is_stand_in_file(&database)
            || list_dir(&wal).is_ok_and(|paths| paths.iter().any(|path| is_log_file(path)))
    }

    /// Whether the database has the mark of a restore, so that no etcd has run on it.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        map_etcd_file(&self.database_path(), ETCD_LOCK_TIMEOUT).is_ok_and(|bytes| has_mark(&bytes))
    }

    /// The path of the database.
    #[must_use]
    pub fn database_path(&self) -> PathBuf {
        self.path_of(EtcdFile::Database)
    }

    /// Whether a member of ours keeps these files current, or did until an etcd took over. They decide then.
    #[must_use]
    pub fn is_in_rollback_mode(&self) -> bool {
        self.path_of(EtcdFile::Marker).exists() && !is_stand_in_file(&self.database_path())
    }

    pub(crate) fn path_of(&self, file: EtcdFile) -> PathBuf {
        let [member, snap, wal] = self.homes();
        let home = match file {
            EtcdFile::Marker => member,
            EtcdFile::Log { .. } => wal,
            EtcdFile::Snap { .. } | EtcdFile::NewDatabase(_) | EtcdFile::Database => snap,
        };
        home.join(file_name(file))
    }

    /// The directories of the marker, of the database and of the log.
    pub(crate) fn homes(&self) -> [&Path; 3] {
        [self.snap.parent().expect("it lies in `member`"), &self.snap, &self.wal]
    }

    /// Where etcd looks for a log: without `--wal-dir`, and with this member's.
    pub(crate) fn log_homes(&self) -> [PathBuf; 2] {
        [self.snap.with_file_name("wal"), self.wal.clone()]
    }

    /// The files of the log, as far as they can be listed.
    pub(crate) fn log_files(&self) -> Vec<PathBuf> {
        let mut paths = list_dir(&self.wal).unwrap_or_default();
        paths.retain(|path| is_log_file(path));
        paths
    }

    /// Reads the log.
    ///
    /// # Errors
    ///
    /// Names the file that cannot be read, or the position of the damage.
    pub fn wal(&self, patience: Duration) -> Result<Wal, Failure> {
        let mut files = Vec::new();
        for path in list_dir(&self.wal)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if parse_name(&name).is_some() {
                files.push((name, map_etcd_file(&path, patience)?));
            }
        }
        let at = self.wal.display();
        if files.is_empty() {
            return Err(Failure::new(format!("{at} holds no etcd WAL")));
        }
        Wal::read(files).map_err(|damage| Failure::new(format!("{at}/{damage}")))
    }

    /// The database that etcd would start from: that of the newest snapshot received from a leader
    /// may still be a separate file.
    ///
    /// # Errors
    ///
    /// Names the file that cannot be read, or the position of the damage.
    pub fn database(&self, wal: &Wal, patience: Duration) -> Result<Bytes, Failure> {
        let path = self.database_path();
        let bytes = map_etcd_file(&path, patience)?;
        let index = Backend::open(&bytes).and_then(|backend| backend.index());
        let index =
            index.map_err(|damage| Failure::new(format!("{}: {damage}", path.display())))?;
        if let Some(newer) = newer_database(wal, index) {
            let beside = self.path_of(EtcdFile::NewDatabase(newer));
            if exists(&beside)? {
                return map_etcd_file(&beside, patience);
            }
        }
        Ok(bytes)
    }

    /// Reads the log and the database, and converts them.
    ///
    /// # Errors
    ///
    /// Names the file that cannot be read, or the position of the damage.
    pub async fn read(&self, spill: &mut dyn Spill) -> Result<Imported, Failure> {
        self.copy()?.import(spill, None).await
    }

    /// Reads the files as a server does.
    ///
    /// # Errors
    ///
    /// Names the file that cannot be read.
    pub fn copy(&self) -> Result<EtcdCopy, Failure> {
        let mut listed = Vec::new();
        for home in self.homes() {
            listed.extend(list_dir(home)?.into_iter().filter_map(|path| {
                parse_file_name(path.file_name()?.to_str()?)
                    .filter(|file| self.path_of(*file) == path)
            }));
        }
        let read = |file| map_etcd_file(&self.path_of(file), ETCD_LOCK_TIMEOUT);
        EtcdCopy::read(&self.dir, &listed, &|file| self.path_of(file).display().to_string(), &read)
    }
}

fn is_log_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| parse_name(&name.to_string_lossy()).is_some())
}

fn map_etcd_file(path: &Path, patience: Duration) -> Result<Bytes, Failure> {
    let file = fs::File::open(path).map_err(|error| import_failure("open", path, &error))?;
    lock(&file, false, patience).map_err(|error| import_failure("lock", path, &error))?;
    map_locked(file).map_err(|error| import_failure("read", path, &error))
}

/// Lists a directory; one that is missing is empty.
pub(crate) fn list_dir(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(import_failure("list", dir, &error)),
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    paths.collect::<Result<_, _>>().map_err(|error| import_failure("list", dir, &error))
}

pub(crate) fn import_failure(verb: &str, path: &Path, error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::TimedOut => Failure::new(format!(
            "{}: another process holds its lock: stop the etcd that runs on it",
            path.display()
        )),
        _ => Failure::new(format!("cannot {verb} {}: {error}", path.display())),
    }
}
