//! What a path names: a database file, or a data directory of keel or etcd.

use super::common::Common;
use super::directory::{MemberData, warn_of_damage};
use super::stale_copy::{Staleness, check_restore};
use bytes::Bytes;
use keel_core::raft::Configuration;
use keel_core::storage::disk::{Damage, File};
use keel_core::storage::wal::held;
use keel_core::{Checkpoint, HardState, Index, NodeId, RawEntry};
use keel_host::reader::Reconciled;
use keel_storage::offline::StoppedDataDir;
use keel_storage::{EtcdDir, is_stand_in_file};
use keel_tools::database_file::{self, check_hash, split_hash};
use keel_tools::exit::ExitError;
use keel_tools::go_errors;
use keel_tools::received::{decrypt_file, receive};
use keel_tools::snapshot_location::SnapshotLocation;
use keel_wire::files::bbolt::{self, Bucket, Contents, Db};
use keel_wire::files::wal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Two pages, which every database has: etcd does not read a shorter file.
pub(super) const SMALLEST: u64 = 8192;

/// A source to read. It is locked until dropped, and never written.
pub(super) enum Source {
    /// A database file: etcd's own, or a snapshot of keel or etcd, without the hash at its end.
    Database(Bytes),
    /// A data directory of keel.
    Keel(StoppedDataDir),
    /// A data directory of etcd.
    Etcd(EtcdDir),
}

impl Source {
    /// Opens a file or directory. `logs` is the log's directory if it is not in the data directory.
    pub(super) fn open_with(
        common: &Common,
        path: &Path,
        logs: Option<&Path>,
    ) -> Result<Source, ExitError> {
        let at = without_database(path).unwrap_or(path);
        let shown = path.display().to_string();
        let found =
            std::fs::metadata(at).map_err(|error| go_errors::path("stat", &shown, &error))?;
        if !found.is_dir() {
            return database(common, at);
        }
        if let Some(stopped) = open_stopped(common, at, logs)? {
            return Ok(Source::Keel(stopped));
        }
        let etcds = EtcdDir::of(at, logs);
        if !etcds.is_there() {
            let line = format!("{shown} is neither a database file nor a data directory");
            return Err(ExitError::new(line));
        }
        Ok(Source::Etcd(etcds))
    }

    /// Opens a source for its log: a directory with nothing but log files is enough.
    pub(super) fn open_log(
        common: &Common,
        path: &Path,
        logs: Option<&Path>,
    ) -> Result<Source, ExitError> {
        let found = match std::fs::read_dir(path) {
            Ok(found) => found,
            Err(_) => return Source::open_with(common, path, logs),
        };
        for name in found.filter_map(Result::ok).map(|entry| entry.file_name()) {
            let name = name.to_string_lossy();
            if wal::parse_name(&name).is_some() {
                return Ok(Source::Etcd(EtcdDir::of(path, Some(path))));
            }
            if File::parse(&format!("member/log/{name}")).is_some() {
                return Source::open_with(common, path, Some(path));
            }
        }
        Source::open_with(common, path, logs)
    }

    /// Its kind, as text.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Source::Database(_) => "a database",
            Source::Keel(_) => "a keel data directory",
            Source::Etcd(_) => "an etcd data directory",
        }
    }

    /// Whether it contains a log.
    pub(super) fn has_log(&self) -> bool {
        !matches!(self, Source::Database(_))
    }

    /// Everything that the log still holds.
    pub(super) fn log(&self, common: &Common) -> Result<LogEntries, ExitError> {
        match self {
            Source::Database(_) => Err(ExitError::new("a database file contains no log")),
            Source::Keel(stopped) => match stopped.rollback_files() {
                Some(etcds) if has_whole_log(common, stopped, &etcds)? => {
                    Source::Etcd(etcds).log(common)
                }
                Some(_) | None => logged(stopped),
            },
            Source::Etcd(etcds) => {
                let wal = etcds.wal(common.patience)?;
                let base = wal.base();
                let torn = wal.files.len().checked_sub(1).zip(wal.torn);
                let files = wal.files.iter().enumerate().map(|(nth, name)| {
                    let records = wal.records.iter().filter(|(file, ..)| *file == nth).count();
                    let cut = torn.filter(|(last, _)| *last == nth);
                    let cut = cut.map(|(_, at)| format!(", truncated by a crash at offset {at}"));
                    (name.clone(), format!("{records} records{}", cut.unwrap_or_default()))
                });
                Ok(LogEntries {
                    owner: wal.owner().unwrap_or((0, NodeId::NONE)),
                    hard: wal.hard(),
                    base,
                    entries: wal.entries_after(base)?,
                    config: wal.config_at(wal.hard().commit)?.unwrap_or_default(),
                    files: files.collect(),
                })
            }
        }
    }

    /// A snapshot, or another source if the location is a path. `logs` is as for a path.
    pub(super) async fn locate(
        common: &Common,
        from: &SnapshotLocation,
        logs: Option<&Path>,
    ) -> Result<Source, ExitError> {
        match receive(from, &common.identities, &std::env::temp_dir()).await? {
            Some(received) => verified(common, split_hash(received)),
            None => Source::open_with(common, Path::new(&from.to_string()), logs),
        }
    }

    /// The database in a snapshot, and the hash that it must have. Unless `unchecked` is set, there has to
    /// be one. A copy of a snapshot that is no file, or encrypted, is made in `dir`.
    pub(super) async fn snapshot(
        common: &Common,
        from: &SnapshotLocation,
        dir: &Path,
        unchecked: bool,
    ) -> Result<(Bytes, Option<Bytes>), ExitError> {
        let (bytes, hash) = match receive(from, &common.identities, dir).await? {
            Some(received) => split_hash(received),
            None => Source::snapshot_file(common, &from.to_string())?,
        };
        if unchecked && hash.is_none() {
            check_restore(&common.logger, Path::new(&from.to_string()), &bytes)?;
        }
        match hash {
            _ if unchecked => Ok((bytes, None)),
            Some(hash) => Ok((bytes, Some(hash))),
            None => Err(ExitError::new("snapshot missing hash but --skip-hash-check=false")),
        }
    }

    fn snapshot_file(common: &Common, path: &str) -> Result<(Bytes, Option<Bytes>), ExitError> {
        if let Some(dir) = without_database(Path::new(path)) {
            return Err(ExitError::new(format!(
                "{} is a keel data directory, which has no database file: take a snapshot with \
                 `etcdctl snapshot save`, or of a stopped member with `etcdutl snapshot salvage`",
                dir.display()
            )));
        }
        database_file::open(Path::new(path), common.patience)
    }

    /// Opens a data directory of keel; `None` if the path is none.
    pub(super) fn open_ours(
        common: &Common,
        path: &Path,
        logs: Option<&Path>,
    ) -> Result<Option<StoppedDataDir>, ExitError> {
        if !path.is_dir() {
            return Ok(None);
        }
        open_stopped(common, path, logs)
    }

    /// Reads a directory that a restore has left, which the commands for keel's directories take too; `None` if the
    /// path is none.
    pub(super) fn read_restored(
        path: &Path,
        logs: Option<&Path>,
    ) -> Result<Option<MemberData>, ExitError> {
        let etcds = Some(EtcdDir::of(path, logs));
        etcds.filter(EtcdDir::is_restored).map(|it| MemberData::import(it.copy()?)).transpose()
    }

    /// The buckets of its database, and the size of the database file if there is one.
    pub(super) fn buckets(&self, common: &Common) -> Result<(Vec<Bucket>, Option<u64>), ExitError> {
        match self {
            Source::Database(bytes) => copied(bytes),
            Source::Etcd(etcds) => {
                copied(&database_file::open(&etcds.database_path(), common.patience)?.0)
            }
            Source::Keel(stopped) => {
                let state = MemberData::read(stopped)?.into_state(&common.logger);
                Ok((contents(&state)?.into_buckets(), None))
            }
        }
    }

    /// Its state; that of a data directory includes the committed entries of the log.
    pub(super) async fn state(&self, common: &Common) -> Result<Arc<Checkpoint>, ExitError> {
        let data = match self {
            Source::Database(bytes) => return Ok(Arc::new(database_file::state(bytes).await?)),
            Source::Keel(stopped) => MemberData::read(stopped)?,
            Source::Etcd(etcds) => MemberData::import(etcds.copy()?)?,
        };
        Ok(data.into_state(&common.logger))
    }
}

/// Opens a directory of keel's. Outside rollback mode, nothing relates a database of etcd's in it to keel's files, so a
/// server refuses it too. A file that is too short for a database is a damaged stand-in.
fn open_stopped(
    common: &Common,
    dir: &Path,
    logs: Option<&Path>,
) -> Result<Option<StoppedDataDir>, ExitError> {
    let Some(stopped) = StoppedDataDir::open(dir, logs, common.patience)? else { return Ok(None) };
    let database = EtcdDir::of(dir, logs).database_path();
    let is_database =
        size_of(&database).is_ok_and(|bytes| bytes >= SMALLEST) && !is_stand_in_file(&database);
    if is_database && stopped.rollback_files().is_none() {
        return Err(ExitError::new(format!(
            "{} holds etcd data and keel data, and rollback mode is off: either may be newer; move \
             member/snap/db away to read keel's, or name that file to read etcd's",
            dir.display()
        )));
    }
    Ok(Some(stopped))
}

/// A state as a database, unless it has names that none can hold.
pub(super) fn contents(state: &Checkpoint) -> Result<Contents, ExitError> {
    bbolt::check_names(&state.auth).map_err(ExitError::new)?;
    Ok(Contents::of(state))
}

fn copied(bytes: &Bytes) -> Result<(Vec<Bucket>, Option<u64>), ExitError> {
    let db = Db::open(bytes)?;
    let size = db.high_water() * db.page_size() as u64;
    Ok((bbolt::copy(bytes)?, Some(size)))
}

/// The data directory in which a path looks for etcd's database.
pub(super) fn data_dir_of(path: &Path) -> Option<&Path> {
    let dir = path.ancestors().nth(3).filter(|_| path.ends_with("member/snap/db"))?;
    Some(if dir.as_os_str().is_empty() { Path::new(".") } else { dir })
}

/// The same, if it is one of keel's that has none.
fn without_database(path: &Path) -> Option<&Path> {
    let dir = data_dir_of(path)?;
    // In data format 1 a file lies where etcd has a directory.
    let is_ours = dir.join("member/snap").is_file() || is_stand_in_file(path);
    is_ours.then_some(dir)
}

/// The path of the database in an etcd data directory.
pub(super) fn database_of(data_dir: &Path) -> PathBuf {
    data_dir.join("member/snap/db")
}

/// Opens a database file. If it ends with a hash, that has to match.
fn database(common: &Common, path: &Path) -> Result<Source, ExitError> {
    match decrypt_file(path, &common.identities, &std::env::temp_dir())? {
        Some(decrypted) => verified(common, split_hash(decrypted)),
        None => {
            let (bytes, hash) = database_file::open(path, common.patience)?;
            if let Some(staleness) = Staleness::of(path, &bytes) {
                staleness.warn(&common.logger);
            }
            verified(common, (bytes, hash))
        }
    }
}

fn verified(common: &Common, (bytes, hash): (Bytes, Option<Bytes>)) -> Result<Source, ExitError> {
    if let Some(hash) = hash {
        check_hash(&common.logger, &bytes, &hash)?;
    }
    Ok(Source::Database(bytes))
}

/// The size of a file in bytes.
pub(super) fn size_of(path: &Path) -> Result<u64, ExitError> {
    let found = std::fs::metadata(path);
    let found =
        found.map_err(|error| go_errors::path("stat", &path.display().to_string(), &error))?;
    Ok(found.len())
}

/// Everything that a log still holds.
pub(super) struct LogEntries {
    /// The ids of its cluster and member.
    pub(super) owner: (u64, NodeId),
    pub(super) hard: HardState,
    /// The index before the first entry.
    pub(super) base: Index,
    pub(super) entries: Vec<RawEntry>,
    /// The current voters and learners.
    pub(super) config: Configuration,
    /// The name of each file, and a note on it.
    pub(super) files: Vec<(String, String)>,
}

/// Whether etcd's files are intact and not behind the member's own. Warns of what is wrong with either.
fn has_whole_log(
    common: &Common,
    stopped: &StoppedDataDir,
    etcds: &EtcdDir,
) -> Result<bool, ExitError> {
    let mut etcds = etcds.copy()?;
    let is_behind = match etcds.reconcile(stopped.recover().as_ref()) {
        Err(refusal) => {
            warn_of_damage(&common.logger, &refusal.to_string());
            refusal.is_damage()
        }
        Ok(reconciled) => {
            etcds.damage().for_each(|damage| warn_of_damage(&common.logger, damage));
            matches!(reconciled, Reconciled::Own(_))
        }
    };
    Ok(etcds.log.damage().is_empty() && !is_behind)
}

fn logged(stopped: &StoppedDataDir) -> Result<LogEntries, ExitError> {
    let held = held(&stopped.segments()?).map_err(|damage| {
        let Damage { file, at, why } = damage;
        ExitError::new(format!("{} is damaged at offset {at}: {why}", name_of(stopped, file)))
    })?;
    // A directory with nothing but the log has no state.
    let state =
        stopped.recover().ok().and_then(|own| MemberData::recovered(own).ok()).map(|it| it.state);
    let known = state.as_ref().map_or(Index(0), |state| state.index);
    let name = |number: u64| name_of(stopped, File::Segment(number));
    let files = held.segments.iter().map(|(number, end)| (name(*number), format!("{end} bytes")));
    Ok(LogEntries {
        owner: held.owner.unwrap_or((0, NodeId::NONE)),
        hard: HardState { commit: held.hard.commit.max(known), ..held.hard },
        base: held.base,
        entries: held.entries,
        config: state.map(|state| state.config.clone()).unwrap_or_default(),
        files: files.collect(),
    })
}

/// A file's name inside the data directory, which depends on the data format.
fn name_of(stopped: &StoppedDataDir, file: File) -> String {
    let (name, path) = (file.name(), stopped.path_of(file));
    let (home, _) = name.rsplit_once('/').unwrap_or_default();
    format!("{home}/{}", path.file_name().unwrap_or_default().display())
}
