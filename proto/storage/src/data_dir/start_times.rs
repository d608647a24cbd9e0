//! The file with the times and revisions of a member's starts.

use super::change::{DirChange, make_all};
use super::{DataDir, MEMBER_DIR};
use keel_host::disk::DiskFailure;
use std::fs;
use std::path::PathBuf;

impl DataDir {
    pub(crate) fn start_times(&self) -> String {
        fs::read_to_string(self.start_times_path()).unwrap_or_default()
    }

    pub(crate) fn set_start_times(&self, text: String) -> Result<(), DiskFailure> {
        make_all(&DirChange::replace(self.start_times_path(), text))
    }

    /// It lies in `member`, because its revisions say nothing about another state.
    fn start_times_path(&self) -> PathBuf {
        self.path.join(MEMBER_DIR).join("keel.starts")
    }
}
