//! etcd's files in a data directory: what they hold, and what is damaged.

use crate::Failure;
use bytes::Bytes;
use keel_core::command::AlarmKind;
use keel_core::members::Cluster;
use keel_core::rollback::EtcdFile;
use keel_core::store::minor;
use keel_core::{Config, Index, NodeId, Term};
use keel_wire::files::bbolt::Backend;
use keel_wire::files::import::{Imported, check_fit, import_stream};
use keel_wire::files::names::file_name;
use keel_wire::files::restore::cluster;
use keel_wire::files::restored_dir::RESTORED_TRANSACTION;
use keel_wire::files::wal::{Snapshot, WalStream, is_snap_intact};
use keel_wire::files::{FileError, Spill, v2_data};
use keel_wire::messages::VERSION;
use std::collections::BTreeMap;
use std::path::Path;

/// The last transaction of a database that keel has written.
pub const OWN_TRANSACTION: u64 = 1;

/// The last transaction and the last entry of the database that was imported, by the text of the marker.
#[must_use]
pub fn imported_database(marker: &str) -> Option<(u64, u64)> {
    let numbers = marker.lines().find_map(|line| line.strip_prefix("imported "))?;
    let (transaction, index) = numbers.split_once(' ')?;
    transaction.parse().ok().zip(index.parse().ok())
}

/// The database that etcd would start from.
#[derive(Debug)]
pub struct EtcdDatabase {
    /// Its file, which may not have taken its place yet.
    pub file: EtcdFile,
    /// Where that lies.
    pub path: String,
    /// Its content.
    pub bytes: Bytes,
    /// Its last transaction.
    pub transaction: u64,
    /// Its last entry.
    pub last: (Index, Term),
    /// The members and versions in it.
    pub cluster: Cluster,
    /// The alarms in it.
    pub alarms: Vec<(NodeId, AlarmKind)>,
    storage_version: Option<(u64, u64)>,
}

impl EtcdDatabase {
    fn open(
        file: EtcdFile,
        path: String,
        bytes: Bytes,
        id: u64,
    ) -> Result<EtcdDatabase, FileError> {
        let backend = Backend::open(&bytes)?;
        // Without an import, nobody else would read the pages before etcd needs them.
        backend.db().check()?;
        Ok(EtcdDatabase {
            transaction: backend.db().transaction(),
            last: (backend.index()?, backend.term()?),
            cluster: cluster(id, &backend)?,
            alarms: backend.alarms()?,
            storage_version: backend.storage_version()?.as_deref().and_then(minor),
            file,
            path,
            bytes,
        })
    }
}

/// etcd's files, which stay mapped until this is dropped.
#[derive(Debug)]
pub struct EtcdCopy {
    /// The log.
    pub log: WalStream,
    /// The database, unless it is damaged.
    pub database: Option<EtcdDatabase>,
    /// The data directory, for the operator.
    pub(super) dir: String,
    /// The damage that keeps these files from giving a state by themselves.
    pub(super) damage: Vec<String>,
    /// That of the newest `.snap` file, which only etcd needs.
    snap_damage: Option<String>,
    files: BTreeMap<EtcdFile, Bytes>,
}

impl EtcdCopy {
    /// Reads and checks those of the files in the data directory `dir` that etcd would start from.
    ///
    /// # Errors
    ///
    /// One cannot be read, or is of a later version of etcd. Damage is no error yet.
    pub fn read(
        dir: &Path,
        listed: &[EtcdFile],
        path_of: &dyn Fn(EtcdFile) -> String,
        read: &dyn Fn(EtcdFile) -> Result<Bytes, Failure>,
    ) -> Result<EtcdCopy, Failure> {
        let logs = listed.iter().filter(|file| matches!(file, EtcdFile::Log { .. }));
        let logs = logs.map(|file| read(*file).map(|bytes| (*file, bytes)));
        let mut files = logs.collect::<Result<BTreeMap<_, _>, _>>()?;
        let log =
            WalStream::read(files.iter().map(|(file, bytes)| (file_name(*file), bytes.clone())));
        let snaps =
            log.snapshots().iter().map(|it| EtcdFile::Snap { term: it.term, index: it.index });
        let snap = snaps.filter(|file| listed.contains(file)).max();
        let others =
            [EtcdFile::Marker, EtcdFile::Database, EtcdFile::NewDatabase(log.snapshot().index)];
        for file in others.into_iter().filter(|file| listed.contains(file)).chain(snap) {
            files.insert(file, read(file)?);
        }
        let (dir, (database, damage, snap_damage)) =
            (dir.display().to_string(), Default::default());
        let mut copy = EtcdCopy { log, database, dir, damage, snap_damage, files };
        copy.check_log(path_of);
        copy.check_snap(path_of);
        match copy.newest_database(path_of) {
            Ok(database) => copy.add_database(database)?,
            Err((file, why)) => copy.damage.push(format!("{}: {why}", path_of(file))),
        }
        Ok(copy)
    }

    fn check_log(&mut self, path_of: &dyn Fn(EtcdFile) -> String) {
        let any = EtcdFile::Log { sequence: 0, index: Index(0) };
        let path = path_of(any);
        let home = path.strip_suffix(&file_name(any)).unwrap_or(&path);
        self.damage.extend(self.log.damage().iter().map(|damage| format!("{home}{damage}")));
        let home = home.trim_end_matches('/');
        if self.last_log_file().is_none() {
            self.damage.push(format!("{home} holds no etcd WAL (is --wal-dir right?)"));
        } else if self.log.owner().is_none() {
            self.damage.push(format!("{home}: the log does not name its member"));
        }
    }

    fn check_snap(&mut self, path_of: &dyn Fn(EtcdFile) -> String) {
        let Snapshot { index, term, .. } = self.log.snapshot();
        let file = EtcdFile::Snap { term, index };
        let why = match self.files.get(&file) {
            None if index > Index(0) => "it is missing",
            Some(bytes) if !is_snap_intact(bytes.clone()) => "it has a wrong checksum",
            None | Some(_) => return,
        };
        self.snap_damage = Some(format!("{}: {why}", path_of(file)));
    }

    /// That of a received snapshot may still be a file of its own.
    fn newest_database(
        &self,
        path_of: &dyn Fn(EtcdFile) -> String,
    ) -> Result<EtcdDatabase, (EtcdFile, FileError)> {
        let (id, _) = self.log.owner().unwrap_or_default();
        let open = |file| {
            let bytes = self.files.get(&file).cloned().ok_or(FileError::from("it is missing"));
            let opened = bytes.and_then(|bytes| EtcdDatabase::open(file, path_of(file), bytes, id));
            opened.map_err(|why| (file, why))
        };
        let (database, snapshot) = (open(EtcdFile::Database)?, self.log.snapshot().index);
        let waiting = EtcdFile::NewDatabase(snapshot);
        let is_replaced = snapshot > database.last.0 && self.files.contains_key(&waiting);
        if is_replaced { open(waiting) } else { Ok(database) }
    }

    fn add_database(&mut self, database: EtcdDatabase) -> Result<(), Failure> {
        let path = &database.path;
        if let Some((major, minor)) =
            database.storage_version.filter(|it| Some(*it) > minor(VERSION))
        {
            return Err(Failure::new(format!(
                "{path} has storage version {major}.{minor}, which cannot be migrated: downgrade etcd to \
                 {VERSION} first"
            )));
        }
        if self.damage.is_empty()
            && let Err(why) = check_fit(&self.log, database.last.0)
        {
            self.damage.push(format!("{path}: {why}"));
        }
        self.database = Some(database);
        Ok(())
    }

    /// The file in which the log continues.
    #[must_use]
    pub fn last_log_file(&self) -> Option<EtcdFile> {
        self.files.keys().copied().rfind(|file| matches!(file, EtcdFile::Log { .. }))
    }

    /// All damage, each with its file.
    pub fn damage(&self) -> impl Iterator<Item = &str> {
        self.damage.iter().chain(&self.snap_damage).map(String::as_str)
    }

    /// Whether an etcd has written the database since the member's own files were made.
    #[must_use]
    pub fn has_etcd_run(&self) -> bool {
        let marker = self.files.get(&EtcdFile::Marker).map(|text| String::from_utf8_lossy(text));
        let Some(imported) = marker.as_deref().and_then(imported_database) else { return true };
        let found = self.database.as_ref().map(|it| (it.transaction, it.last.0.0));
        found.is_some_and(|found| found != imported && found.0 != OWN_TRANSACTION)
    }

    /// Whether the files are as a restore has left them: the database has its mark, and no entry follows.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        let is_marked = |it: &&EtcdDatabase| it.transaction == RESTORED_TRANSACTION;
        self.database.as_ref().filter(is_marked).is_some_and(|it| it.last.0 == self.log.last().0)
    }

    /// Refuses data of the v2 API, as etcd 3.6 does: no files that keel writes would have it.
    ///
    /// # Errors
    ///
    /// Names such data. It is no damage, which a repair would quarantine.
    pub fn refuse_v2_data(&self) -> Result<(), Failure> {
        if self.database.as_ref().is_some_and(|it| minor(&it.cluster.version) > Some((3, 5))) {
            return Ok(());
        }
        let snap = self.files.iter().find_map(|(file, bytes)| match file {
            EtcdFile::Snap { index, .. } => Some((*index, bytes.clone())),
            _ => None,
        });
        let (index, snap) = snap.unzip();
        let logged = self.log.entries_after(index.unwrap_or_default().max(self.log.base()));
        let Some(path) = snap.and_then(v2_data::in_snap_file).or_else(|| v2_data::in_log(logged))
        else {
            return Ok(());
        };
        Err(Failure::new(format!(
            "{} holds data of the v2 API, such as {path:?}, which cannot be migrated: delete it \
             with etcd 3.5 and restart that once with --snapshot-count=1, or discard it with \
             --etcd-rollback=off",
            self.dir
        )))
    }

    /// Converts the files; see [`import_stream`].
    ///
    /// # Errors
    ///
    /// They are damaged or hold something unknown, or the spill fails.
    pub async fn import(
        &self,
        spill: &mut dyn Spill,
        member: Option<&Config>,
    ) -> Result<Imported, Failure> {
        let database = self.database.as_ref().filter(|_| self.damage.is_empty());
        let EtcdDatabase { path, bytes, .. } = database.ok_or_else(|| self.refusal(None))?;
        import_stream(&self.log, bytes, spill, member).await.map_err(|why| match why {
            FileError::Spill(error) => Failure::new(format!("cannot import {}: {error}", self.dir)),
            FileError::Content(why) => Failure::new(format!("{}: {why}", self.dir)),
            why => self.refusal(Some(&format!("{path}: {why}"))),
        })
    }

    /// The error that names all damage in these files, and `more`.
    pub(super) fn refusal(&self, more: Option<&str>) -> Failure {
        let text = self.damage().chain(more).collect::<Vec<_>>().join("; ");
        let is_marked =
            self.database.as_ref().is_some_and(|it| it.transaction == RESTORED_TRANSACTION);
        // The start lacks the `--wal-dir` of the restore. A repair would replace what was just restored.
        match is_marked && self.last_log_file().is_none() {
            true => Failure::new(text),
            false => Failure::repairable(text),
        }
    }
}
