//! The locks of a server. They are taken before the ports are bound: with SO_REUSEPORT a second server
//! could bind the same port without an error.
//!
//! A server takes two locks: `flock` on the directory itself, which released versions check and
//! which needs no file, and, as etcd does with its files, a record lock on a file inside it. On NFS
//! the first one is local to each host, and the second one is visible to all hosts.

use super::change::make_all;
use super::failed_start::FailedStartTrace;
use super::lock_file::LockFile;
use super::{DataDir, lock_failure, lock_record, lock_with_retries, open, tried};
use crate::upgrade::format_1;
use keel_host::{Failure, Logger};
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;
use std::fs::{self, TryLockError};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// How long a server waits for another one that uses its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockWait {
    /// Until that ends, as an etcd waits.
    Unlimited,
    /// For a moment: it may be about to end.
    Short,
}

/// What a server undoes or leaves when it gives up its directories, in this order.
#[derive(Debug, Default)]
pub(super) struct ServerHold {
    log_lock_file: Option<LockFile>,
    new_log_dir: Option<NewDir>,
    failed_start: Option<FailedStartTrace>,
    #[expect(dead_code, reason = "it is only dropped")]
    lock_file: Option<LockFile>,
}

/// A directory that this process has created. It is removed if it stays empty, since etcd creates it with the log.
#[derive(Debug)]
struct NewDir(PathBuf);

impl Drop for NewDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

impl DataDir {
    /// Creates and locks the directory for a server. As etcd does, it waits while another process
    /// uses the directory: that process may be stopping, or this one may be its standby.
    ///
    /// # Errors
    ///
    /// Names what cannot be created, opened or locked.
    pub fn wait_for(path: &Path, logger: &Logger) -> Result<DataDir, Failure> {
        DataDir::for_server(path, LockWait::Unlimited, logger)
    }

    /// Creates and locks the directory for a server.
    ///
    /// # Errors
    ///
    /// Names what cannot be created, opened or locked.
    pub fn for_server(path: &Path, wait: LockWait, logger: &Logger) -> Result<DataDir, Failure> {
        let (flag, mut on_wait) = ("--data-dir", log_waiting_once(path, logger));
        let dir = open(flag, path)?;
        warn_of_rights(path, logger);
        lock_for_server(|how| flock(&dir, how), wait, &mut on_wait)
            .map_err(|error| lock_failure(flag, path, error))?;
        let lock = |file: &_| lock_for_server(|how| fcntl_lock(file, how), wait, &mut on_wait);
        let lock_file = LockFile::take(flag, path, lock)?;
        let server = ServerHold { lock_file: Some(lock_file), ..ServerHold::default() };
        Ok(DataDir { server, locks: vec![dir], ..DataDir::borrowed(path, None) })
    }

    /// Creates and locks a separate directory for the log of a server.
    ///
    /// # Errors
    ///
    /// The same as [`DataDir::lock`].
    pub fn with_server_logs(self, path: &Path) -> Result<DataDir, Failure> {
        let is_new = !path.exists();
        let mut dir = self.with_logs(path)?;
        dir.server.new_log_dir = is_new.then(|| NewDir(path.to_path_buf()));
        let how = FlockOperation::NonBlockingLockExclusive;
        let lock = |file: &_| lock_with_retries(|| lock_record(file, how));
        dir.server.log_lock_file = Some(LockFile::take("--wal-dir", path, lock)?);
        Ok(dir)
    }

    /// If the server stores nothing, the directory will look to start scripts as after a failed first start of etcd.
    pub fn trace_failed_start(&mut self) {
        let (dir, logs) = (self.path.clone(), self.log_dir.clone());
        self.server.failed_start = Some(FailedStartTrace { dir, logs });
    }

    /// Refuses files that may be whole, but not as they were named. Damage is left to the recovery, where
    /// `--self-repair` can take over. An empty `--wal-dir` gets the log of the data directory first.
    ///
    /// # Errors
    ///
    /// Names the flag that is missing or wrong.
    pub fn check_layout(&self, logger: &Logger) -> Result<(), Failure> {
        let mut relocation = self.layout().restored_log_relocation()?;
        relocation.extend(self.layout().log_relocation()?);
        if !relocation.is_empty() {
            logger.info("moving the log from the data directory to --wal-dir", &[]);
            make_all(&relocation)?;
        }
        match self.layout().check() {
            Err(error) if !error.is_damage() => return Err(error.into()),
            Ok(()) => format_1::announce(self.layout(), logger),
            Err(_) => {}
        }
        Ok(())
    }
}

/// Warns if other users of this machine may enter the data directory.
fn warn_of_rights(path: &Path, logger: &Logger) {
    let mode = fs::metadata(path).map(|dir| dir.permissions().mode());
    if let Some(error) = mode.ok().and_then(|mode| wide_rights(path, mode)) {
        logger.warn("check file permission", &[("error", error.into())]);
    }
}

/// What is wrong with a directory's rights, in etcd's words.
fn wide_rights(path: &Path, mode: u32) -> Option<String> {
    if mode & 0o077 == 0 {
        return None;
    }
    let rights = ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"];
    let rights = [6, 3, 0].map(|shift| rights[(mode >> shift & 7) as usize]).concat();
    Some(format!(
        "directory {path:?} exist, but the permission is \"d{rights}\". The recommended permission is \
         \"-rwx------\" to prevent possible unprivileged access to the data"
    ))
}

/// Returns a function that logs once that the data directory is in use.
pub(crate) fn log_waiting_once(path: &Path, logger: &Logger) -> impl FnMut() {
    let mut line = Some((logger.clone(), path.display().to_string()));
    move || {
        if let Some((logger, path)) = line.take() {
            logger.warn(
                "another process uses the data directory; waiting until it ends: stop it, or name \
                 another directory",
                &[("data-dir", path.into())],
            );
        }
    }
}

/// Waits for a lock. Calls `on_wait` if that may take long, since another process holds it.
pub(crate) fn lock_for_server(
    lock: impl Fn(FlockOperation) -> rustix::io::Result<()>,
    wait: LockWait,
    on_wait: &mut impl FnMut(),
) -> Result<(), TryLockError> {
    let try_lock = || tried(lock(FlockOperation::NonBlockingLockExclusive));
    if wait == LockWait::Short {
        return lock_with_retries(try_lock);
    }
    match try_lock() {
        Err(TryLockError::WouldBlock) => on_wait(),
        taken => return taken,
    }
    loop {
        match lock(FlockOperation::LockExclusive) {
            Err(Errno::INTR) => {}
            taken => return tried(taken),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_others_may_enter_is_reported_in_etcds_words() {
        let warning = |mode| wide_rights(Path::new("/data"), mode);
        assert_eq!(warning(0o40700), None);
        assert_eq!(
            warning(0o40755).as_deref(),
            Some(
                "directory \"/data\" exist, but the permission is \"drwxr-xr-x\". The recommended \
                 permission is \"-rwx------\" to prevent possible unprivileged access to the data"
            )
        );
    }
}
