//! The file whose record lock keeps out the servers of other hosts.
//!
//! Scripts take a directory with any entry for a member's, so the file must not outlast `member`. But released
//! servers wait for the lock on the file that they have opened, and would not notice that it has lost its name. So a
//! server removes the file only where the kernel proves that nobody else has it open.

use super::{LOCK_FILE, lock_failure, open_lock_file};
use keel_host::Failure;
use std::fs::{self, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The locked file of a server. This process opens it only once: closing any descriptor would release the lock.
#[derive(Debug)]
pub(super) struct LockFile {
    path: PathBuf,
    file: fs::File,
}

impl LockFile {
    /// Creates the file in a directory, and takes its lock with `lock`.
    pub(super) fn take(
        flag: &str,
        dir: &Path,
        mut lock: impl FnMut(&fs::File) -> Result<(), TryLockError>,
    ) -> Result<LockFile, Failure> {
        let path = dir.join(LOCK_FILE);
        loop {
            let file = open_lock_file(flag, dir)?;
            check_mappings(flag, dir, &file)?;
            lock(&file).map_err(|error| lock_failure(flag, dir, error))?;
            // The file may have been removed during the wait, and the next server would lock another one.
            if !is_replaced(&path, &file) {
                return Ok(LockFile { path, file });
            }
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        if !is_replaced(&self.path, &self.file) && exclude_other_openers(&self.file) {
            // A file that stays does no harm to any server.
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Whether a path leads to nothing or to another file.
fn is_replaced(path: &Path, file: &fs::File) -> bool {
    match (fs::metadata(path), file.metadata()) {
        (Ok(named), Ok(open)) => (named.dev(), named.ino()) != (open.dev(), open.ino()),
        (Err(error), _) => error.kind() == io::ErrorKind::NotFound,
        (Ok(_), Err(error)) => error.kind() == io::ErrorKind::StaleNetworkFileHandle,
    }
}

/// Takes a lease, which the kernel grants only to the sole opener of a file, and which lasts until that closes it.
/// Only on a local file system does the kernel know all openers, including the clients of its NFS server.
#[cfg(target_os = "linux")]
fn exclude_other_openers(file: &fs::File) -> bool {
    use std::os::fd::AsRawFd;
    /// ext4, XFS, btrfs, ZFS, F2FS, tmpfs and overlayfs, as `statfs` names them.
    const LOCAL: [u32; 7] =
        [0xef53, 0x5846_5342, 0x9123_683e, 0x2fc1_2fc1, 0xf2f5_2010, 0x0102_1994, 0x794c_7630];
    /// `libc` lacks it.
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: both commands take a number, and change only the state of a descriptor that is open.
    let set =
        |command, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, value) == 0 };
    // Another opener would raise SIGIO, which ends a process. SIGURG is ignored.
    rustix::fs::fstatfs(file).is_ok_and(|about| LOCAL.contains(&(about.f_type as u32)))
        && set(F_SETSIG, libc::SIGURG)
        && set(libc::F_SETLEASE, libc::F_WRLCK)
}

#[cfg(not(target_os = "linux"))]
fn exclude_other_openers(_: &fs::File) -> bool {
    false
}

/// A new member maps nothing at first, so it would take writes that its next start cannot read.
fn check_mappings(flag: &str, dir: &Path, file: &fs::File) -> Result<(), Failure> {
    if crate::mapped::refuses_mappings(file) {
        return Err(Failure::new(format!(
            "{flag}: the file system of {} cannot map files into memory: use another, or mount it without direct_io",
            dir.display()
        )));
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_cannot_be_mapped_is_refused_and_an_empty_one_is_not() {
        for (file, is_refused) in
            [(fs::File::open("/dev/null"), true), (tempfile::tempfile(), false)]
        {
            let checked = check_mappings("--data-dir", Path::new("d"), &file.expect("it opens"));
            assert_eq!(checked.is_err(), is_refused);
        }
    }

    #[test]
    fn no_server_runs_without_the_lock() {
        let dir = tempfile::tempdir().expect("there is room");
        let unreachable = |_: &_| Err(TryLockError::Error(rustix::io::Errno::NOLCK.into()));
        let error = LockFile::take("--data-dir", dir.path(), unreachable).expect_err("no lock");
        assert!(error.to_string().contains("use a file system with working locks"), "{error}");
    }

    #[test]
    fn a_lock_counts_only_on_the_file_that_has_the_name() {
        let dir = tempfile::tempdir().expect("there is room");
        let (path, mut attempts) = (dir.path().join(LOCK_FILE), 0);
        let taken = LockFile::take("--data-dir", dir.path(), |_| {
            attempts += 1;
            if attempts == 1 { fs::remove_file(&path).map_err(TryLockError::Error) } else { Ok(()) }
        });
        assert!(attempts == 2 && path.exists());

        fs::remove_file(&path).expect("it is there");
        fs::write(&path, "").expect("there is room");
        drop(taken);
        assert!(path.exists(), "another server's file stays");
    }
}
