//! The file of a Unix socket. As with etcd, one that an ended process left is replaced, and the file
//! goes with its listener.

use std::fs;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

/// Removes the file when it is dropped, which must happen before the listener is closed: a server
/// that waits for this one would otherwise lose its own file.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl SocketFile {
    /// Binds a listener to `path`, where no process listens.
    ///
    /// # Errors
    ///
    /// The error of `bind`, also if there is another kind of file.
    pub fn bind<S>(
        path: &Path,
        bind: impl FnOnce() -> io::Result<S>,
    ) -> io::Result<(SocketFile, S)> {
        if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
            fs::remove_file(path)?;
        }
        let listener = bind()?;
        Ok((SocketFile(path.to_path_buf()), listener))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // A file that stays does not prevent the next start.
        let _ = fs::remove_file(&self.0);
    }
}
