//! The file in which a directory keeps its rollback mode.

use crate::member::config::{EtcdVersion, RollbackSetting};
use keel_core::rollback::EtcdFile;
use keel_host::disk::DiskFailure;
use keel_host::etcd_files::EtcdFiles;
use keel_host::reader::imported_database;

/// The content of [`EtcdFile::Marker`]. A line that cannot be read counts as missing, which costs an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) version: Option<EtcdVersion>,
    /// The last transaction and the last entry in the database that the member's own files were made from; `None`
    /// while they are being made.
    pub(super) imported: Option<(u64, u64)>,
    /// Whether etcd's files are those of a restore, and have not counted for any server. The restore's own mark goes
    /// with the database, so a start that is killed just after that needs this copy of it.
    pub(super) is_restored: bool,
}

const RESTORED: &str = "restored";

impl Marker {
    pub(super) fn read(files: &dyn EtcdFiles) -> Result<Marker, DiskFailure> {
        let text = String::from_utf8_lossy(&files.read(EtcdFile::Marker)?).into_owned();
        let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
        let version = match value("version ").map(str::parse) {
            Some(Ok(RollbackSetting::To(version))) => Some(version),
            _ => None,
        };
        let is_restored = value(RESTORED).is_some();
        Ok(Marker { version, imported: imported_database(&text), is_restored })
    }

    pub(super) fn write(self, files: &dyn EtcdFiles) -> Result<(), DiskFailure> {
        let version = self.version.map(|version| format!("version {version}\n"));
        let imported = self.imported.map(|(one, other)| format!("imported {one} {other}\n"));
        let restored = self.is_restored.then(|| format!("{RESTORED}\n"));
        let head = String::from(
            "# etcd can start on this directory. To disable rollback, start keel with \
             --etcd-rollback=off.\n",
        );
        let text: String =
            [Some(head), version, imported, restored].into_iter().flatten().collect();
        super::writer::put(files, EtcdFile::Marker, 0, text.as_bytes())
    }
}
