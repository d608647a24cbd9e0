//! Rollback mode as members with the autopilot pass it on, by etcd's minor version.

use super::marker::Marker;
use super::recovery::StoredRollback;
use super::settle::lowest_version;
use crate::member::config::{Config, EtcdVersion, RollbackSetting};
use keel_core::Boot;
use keel_host::Failure;
use keel_host::storage::Storage;

impl StoredRollback {
    /// The mode in which the member will run, also if rollback is suspended.
    pub(in crate::member) fn mode(&self, config: &Config, boot: &Boot) -> Option<u64> {
        let asked = match config.way_back {
            Some(RollbackSetting::Off) => return None,
            Some(RollbackSetting::To(version)) => Some(version),
            None => self.marker.filter(|it| !it.is_restored)?.version,
        };
        Some(asked.into_iter().fold(lowest_version(boot), Ord::max).minor())
    }
}

/// Stores the mode with a state that is being installed, so that no crash separates the two. It reads back as
/// suspended rollback, which the start resumes.
pub(in crate::member) fn inherit(disk: &dyn Storage, minor: u64) -> Result<(), Failure> {
    let Some(files) = disk.etcd_files() else { return Ok(()) };
    files.bar()?;
    Ok(Marker { version: EtcdVersion::of_minor(minor), ..Marker::default() }.write(&*files)?)
}
