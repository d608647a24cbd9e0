//! Log files that only their owner reads, and that stay at their path.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// The mode of a new file. One that exists keeps what its operator has chosen.
const MODE: u32 = 0o600;

/// Opens a file to continue at its end.
pub(super) fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(MODE).open(path)
}

/// Opens `path` again if its file was renamed or removed; returns whether it did. As long as that fails,
/// the old file gets the lines.
pub(super) fn reopen_if_moved(file: &mut File, path: &Path) -> bool {
    // A pipe or device must not be replaced by a file.
    let Some(old) = file.metadata().ok().filter(fs::Metadata::is_file) else { return false };
    if fs::metadata(path).is_ok_and(|now| (now.dev(), now.ino()) == (old.dev(), old.ino())) {
        return false;
    }
    open(path).map(|new| *file = new).is_ok()
}
