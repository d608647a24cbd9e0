//! From data format 1 to 2.
//!
//! ```text
//!   verified ─► `upgrading` ─► stand-ins ─► the log's id ─► segments are renamed ─► `used`
//! ```
//!
//! [`Layout::completion`] plans these changes, since a new directory needs most of them too. The stand-ins precede the
//! segments' new names: they stop 0.1.0, which would see no log and begin a new store.

use crate::data_dir::change::DirChange;
use crate::data_dir::{Layout, MEMBER_DIR, segment_name, segments_in};
use crate::offline::StoppedDataDir;
use keel_core::storage::disk::File;
use keel_host::{Failure, Logger};
use std::path::{Path, PathBuf};

/// Whether a segment of the directory has its name of format 1.
pub(crate) fn is_in(layout: Layout<'_>) -> bool {
    segments_in(&layout.log_home()).unwrap_or_default().iter().any(has_old_name)
}

/// Whether this segment has its name of format 1.
pub(crate) fn has_old_name((file, path): &(File, PathBuf)) -> bool {
    !path.ends_with(segment_name(*file))
}

/// The file that stops etcd in format 1, if a data directory has it. It lies where etcd has a directory.
pub(crate) fn guard_in(dir: &Path) -> Option<PathBuf> {
    Some(dir.join(MEMBER_DIR).join("snap")).filter(|path| path.is_file())
}

/// Warns of the conversion, if the directory needs it.
pub(crate) fn announce(layout: Layout<'_>, logger: &Logger) {
    if is_in(layout) {
        logger.warn(
            "converting the data directory to format 2, which earlier versions cannot open",
            &[("data-dir", layout.dir.display().to_string().into())],
        );
    }
}

/// Checks that a state and a log of format 1 belong together. Only their contents tell that, so they are recovered once
/// before the conversion gives both the same id.
pub(crate) fn verify(layout: Layout<'_>) -> Result<(), Failure> {
    if is_in(layout) {
        StoppedDataDir::list(layout, Vec::new())?.recover_from_any_checkpoint()?;
    }
    Ok(())
}

/// The changes that give segments their names of format 2.
pub(crate) fn renames(segments: Vec<(File, PathBuf)>) -> impl Iterator<Item = DirChange> {
    let rename = |(file, from): (File, PathBuf)| DirChange::Rename {
        to: from.with_file_name(segment_name(file)),
        from,
    };
    segments.into_iter().filter(has_old_name).map(rename)
}
