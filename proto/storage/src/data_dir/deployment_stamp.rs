//! The file by which the autopilot knows a member's files when they are copied into another deployment.

use super::change::{DirChange, make_all};
use super::{DataDir, MEMBER_DIR};
use keel_host::disk::DiskFailure;
use std::fs;
use std::path::PathBuf;

pub(super) const DEPLOYMENT_STAMP: &str = "keel.deployment";

impl DataDir {
    /// A start has refused a stamp that is there and cannot be read.
    pub(crate) fn deployment_stamp(&self) -> Option<u64> {
        parse_stamp(&fs::read(self.deployment_stamp_path()).ok()?)
    }

    pub(crate) fn set_deployment_stamp(&self, stamp: u64) -> Result<(), DiskFailure> {
        make_all(&DirChange::replace(self.deployment_stamp_path(), format!("{stamp:x}\n")))
    }

    fn deployment_stamp_path(&self) -> PathBuf {
        self.path.join(MEMBER_DIR).join(DEPLOYMENT_STAMP)
    }
}

pub(super) fn parse_stamp(file: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(file).ok()?.trim(), 16).ok()
}
