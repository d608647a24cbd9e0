//! Calls for files that differ between systems. The tools run on Linux, macOS and Windows.

use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// Options for a new file that only its owner may use, as etcd's are. On Windows a file gets the
/// rights of its directory.
#[must_use]
pub fn private_file() -> OpenOptions {
    #[cfg_attr(windows, expect(unused_mut, reason = "there is no mode to set"))]
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// Creates a directory that only its owner may use, with those above it that are missing.
///
/// # Errors
///
/// The system's error.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(path)
}

/// The path with these bytes. On Windows they are UTF-8.
pub(crate) fn path_from_bytes(bytes: &[u8]) -> PathBuf {
    #[cfg(unix)]
    let path = <std::ffi::OsString as std::os::unix::ffi::OsStringExt>::from_vec(bytes.to_vec());
    #[cfg(windows)]
    let path = String::from_utf8_lossy(bytes).into_owned();
    path.into()
}

/// Makes changes of a directory's entries durable. Windows has no call for that: its file system keeps
/// them in order.
///
/// # Errors
///
/// The system's error.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    if cfg!(windows) {
        return Ok(());
    }
    std::fs::File::open(path)?.sync_all()
}
