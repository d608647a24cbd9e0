//! The snapshot that a scenario starts from. It is only ever read.

use bytes::Bytes;
use keel_tools::database_file;
use keel_wire::files::bbolt::{Backend, Damage, strip};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long to wait for a process that has locked the file.
const LOCK_TIMEOUT: Duration = Duration::from_millis(100);

/// A snapshot of etcd or keel, or a copy of etcd's database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotFile {
    /// Absolute, so that a printed scenario runs from anywhere.
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
}

impl SnapshotFile {
    /// Finds a file without reading it.
    pub(super) fn at(path: &Path) -> Result<SnapshotFile, String> {
        let unreadable = |error| format!("cannot read {}: {error}", path.display());
        let about = path.metadata().map_err(unreadable)?;
        if !about.is_file() {
            return Err(format!(
                "{} is not a file: take a snapshot with `etcdctl snapshot save`",
                path.display()
            ));
        }
        let path = std::path::absolute(path).map_err(unreadable)?;
        Ok(SnapshotFile { path, bytes: about.len() })
    }

    /// Maps the database in it.
    pub(crate) fn database(&self) -> Result<Bytes, String> {
        self.map().map(|file| database_file::split_hash(file).0)
    }

    /// Checks the file. Returns a sentence for each way in which the members' copies will differ from it.
    pub(super) fn inspect(&self) -> Result<Vec<String>, String> {
        let (file, name) = (self.map()?, self.path.display());
        let damaged = |damage: Damage| {
            format!(
                "{name} is damaged, encrypted or no snapshot ({damage}): check it with `etcdutl snapshot status`"
            )
        };
        let checked = strip(&file).map_err(damaged)?;
        let database = checked.unwrap_or(&file);
        let backend = Backend::open(database).map_err(damaged)?;
        database_file::check_version(database)
            .map_err(|error| format!("{name}: {}", error.line))?;
        let notes = [
            (checked.is_none(), "the snapshot has no hash, so damage to it may go unnoticed"),
            (
                backend.auth().map_err(damaged)?.is_enabled(),
                "the members run without the snapshot's authentication",
            ),
            (
                !backend.alarms().map_err(damaged)?.is_empty(),
                "the members start without the snapshot's alarms",
            ),
        ];
        Ok(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, it)| it.into()).collect())
    }

    fn map(&self) -> Result<Bytes, String> {
        let name = self.path.display();
        keel_storage::offline::map(&self.path, LOCK_TIMEOUT).map_err(|error| match error.kind() {
            std::io::ErrorKind::TimedOut => {
                format!("a server uses {name}: take a snapshot with `etcdctl snapshot save`")
            }
            _ => format!("cannot read {name}: {error}"),
        })
    }
}
