//! The setting of the way back, and the file in which a directory keeps it.

use keel_core::members::minor;
use keel_core::rollback::EtcdFile;
use keel_host::disk::DiskFailure;
use keel_host::etcd_files::EtcdFiles;
use keel_host::reader::imported_database;
use keel_wire::messages::VERSION;
use std::fmt;
use std::str::FromStr;

/// A minor version of etcd to which there is a way back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EtcdVersion(u64);

impl EtcdVersion {
    pub(super) const OLDEST: EtcdVersion = EtcdVersion(5);
    const NEWEST: EtcdVersion = EtcdVersion(7);

    /// The oldest one that may be a member of a cluster of this version; `None` before that is decided.
    pub(super) fn of_cluster(version: &str) -> Option<EtcdVersion> {
        EtcdVersion::of_minor(minor(version)?.1)
    }

    pub(super) fn of_minor(minor: u64) -> Option<EtcdVersion> {
        let version = EtcdVersion(minor);
        (version >= EtcdVersion::OLDEST).then(|| version.min(EtcdVersion::NEWEST))
    }

    pub(super) fn minor(self) -> u64 {
        self.0
    }

    /// As a member reports it to its peers.
    pub(crate) fn reported(self) -> String {
        if self == EtcdVersion::NEWEST { VERSION.to_owned() } else { format!("{self}.0") }
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "3.{}", self.0)
    }
}

/// What the operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RollbackSetting {
    /// No etcd starts on the directory.
    Off,
    /// This version does, and later ones.
    To(EtcdVersion),
}

impl FromStr for RollbackSetting {
    type Err = &'static str;

    /// Takes `off`, or a version as operators write it: `3.6`, `v3.6.5`.
    fn from_str(text: &str) -> Result<RollbackSetting, &'static str> {
        let text = text.trim().to_ascii_lowercase();
        // YAML takes `off` for a truth value.
        if text == "off" || text == "false" {
            return Ok(RollbackSetting::Off);
        }
        let mut numbers = text.trim_start_matches('v').split('.').map(|number| number.parse().ok());
        let known = EtcdVersion::OLDEST..=EtcdVersion::NEWEST;
        match (numbers.next().flatten(), numbers.next().flatten().map(EtcdVersion)) {
            (Some(3), Some(version)) if known.contains(&version) => {
                Ok(RollbackSetting::To(version))
            }
            _ => Err("it must be off, 3.5, 3.6 or 3.7"),
        }
    }
}

/// The content of [`EtcdFile::Marker`]. A line that cannot be read counts as missing, which costs an import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) version: Option<EtcdVersion>,
    /// The last transaction and the last entry in the database that the member's own files were made from; `None`
    /// while they are being made.
    pub(super) imported: Option<(u64, u64)>,
}

impl Marker {
    pub(super) fn read(files: &dyn EtcdFiles) -> Result<Marker, DiskFailure> {
        let text = String::from_utf8_lossy(&files.read(EtcdFile::Marker)?).into_owned();
        let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
        let version = match value("version ").map(str::parse) {
            Some(Ok(RollbackSetting::To(version))) => Some(version),
            _ => None,
        };
        Ok(Marker { version, imported: imported_database(&text) })
    }

    pub(super) fn write(self, files: &dyn EtcdFiles) -> Result<(), DiskFailure> {
        let version = self.version.map(|version| format!("version {version}\n"));
        let imported = self.imported.map(|(one, other)| format!("imported {one} {other}\n"));
        let head = String::from(
            "# etcd can start on this directory. To disable rollback, start keel with \
             --etcd-rollback=off.\n",
        );
        let text: String = [Some(head), version, imported].into_iter().flatten().collect();
        super::writer::put(files, EtcdFile::Marker, 0, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_read_as_operators_write_it() {
        let to = |minor| Some(RollbackSetting::To(EtcdVersion(minor)));
        for (text, setting) in [
            ("off", Some(RollbackSetting::Off)),
            ("OFF\r", Some(RollbackSetting::Off)),
            ("3.5", to(5)),
            ("v3.6.5-0", to(6)),
            ("3.4", None),
            ("3.8", None),
            ("on", None),
            ("3", None),
        ] {
            assert_eq!(text.parse().ok(), setting, "{text:?}");
        }
    }
}
