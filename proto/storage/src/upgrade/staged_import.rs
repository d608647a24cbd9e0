//! Imports of etcd's files as versions up to 0.2.0 made them: in `import.tmp`, from where the result was renamed.

use crate::data_dir::change::DirChange;
use crate::data_dir::volume::{exists, rename};
use crate::data_dir::{MEMBER_DIR, segments_in};
use crate::etcd_dir::import_failure;
use keel_host::Failure;
use std::fs;
use std::path::Path;

/// Completes such an import, or drops it together with its segments in `logs`.
pub(crate) fn end(dir: &Path, logs: Option<&Path>) -> Result<(), Failure> {
    let (member, staging) = (dir.join(MEMBER_DIR), dir.join("import.tmp"));
    if !exists(&staging)? {
        return Ok(());
    }
    if exists(&staging.join("done"))? && !exists(&member)? {
        rename(&staging.join(MEMBER_DIR), &member)?;
    } else if let Some(logs) = logs {
        segments_in(logs)?.into_iter().try_for_each(|(_, path)| DirChange::Remove(path).make())?;
    }
    fs::remove_dir_all(&staging).map_err(|error| import_failure("remove", &staging, &error))
}
