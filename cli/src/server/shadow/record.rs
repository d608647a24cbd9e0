//! The record of a trial, in the data directory. Its presence marks the directory as a shadow's.

use keel_process::parser::shadow::{CLOSED, OPEN, has_record};
use keel_tools::exit::ExitError;
use keel_wire::messages::shadow::{KeyDifference, ShadowCounts};
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// What a restart must not forget. Times are Unix seconds.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct TrialRecord {
    pub(super) joined_at: u64,
    pub(super) initial_cluster: String,
    pub(super) counts: ShadowCounts,
    /// When the latest snapshots began, oldest first.
    pub(super) snapshots_begun: Vec<u64>,
    /// The entries that snapshots covered.
    pub(super) entries_skipped: u64,
    /// The revision of the newest snapshot, and whether a write after it has been compared.
    pub(super) snapshot_revision: i64,
    pub(super) has_compared_own_write: bool,
    pub(super) is_ahead_of_voters: bool,
    pub(super) first_key: Option<KeyDifference>,
    /// The voter and the revision of the first hash that differed.
    pub(super) first_hash: Option<(String, i64)>,
    pub(super) v2_path: Option<String>,
    pub(super) unreadable_entry: Option<String>,
}

impl TrialRecord {
    pub(super) fn new() -> TrialRecord {
        TrialRecord { joined_at: unix_seconds(), ..TrialRecord::default() }
    }
}

pub(super) fn unix_seconds() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

pub(super) struct RecordFile {
    dir: PathBuf,
}

impl RecordFile {
    pub(super) fn of(data_dir: &Path) -> RecordFile {
        RecordFile { dir: data_dir.to_owned() }
    }

    pub(super) fn exists(&self) -> Result<bool, ExitError> {
        Ok(has_record(&self.dir, OPEN)?)
    }

    pub(super) fn read(&self) -> Result<Option<TrialRecord>, ExitError> {
        let read = || Ok(serde_json::from_slice(&fs::read(self.dir.join(OPEN))?)?);
        let advice = "remove the shadow from the cluster, and start it on an empty directory";
        let failed = |error| ExitError::new(format!("{}; {advice}", self.failure("read", &error)));
        self.exists()?.then(read).transpose().map_err(failed)
    }

    /// Replaces the record, as a whole and durably.
    pub(super) fn write(&self, record: &TrialRecord) -> Result<(), String> {
        let write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
            let draft = self.dir.join(OPEN).with_extension("tmp");
            let mut file =
                File::options().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
            file.write_all(&serde_json::to_vec_pretty(record)?)?;
            file.sync_all()?;
            self.rename(&draft, OPEN)
        };
        write().map_err(|error| self.failure("write", &error))
    }

    pub(super) fn close(&self) -> Result<(), String> {
        self.rename(&self.dir.join(OPEN), CLOSED).map_err(|error| self.failure("rename", &error))
    }

    fn rename(&self, from: &Path, to: &str) -> io::Result<()> {
        fs::rename(from, self.dir.join(to))?;
        File::open(&self.dir)?.sync_all()
    }

    fn failure(&self, action: &str, error: &io::Error) -> String {
        format!("cannot {action} {}: {error}", self.dir.join(OPEN).display())
    }
}
