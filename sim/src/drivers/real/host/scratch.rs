//! A temporary directory that is removed however this process ends.
//!
//! No destructor runs after SIGKILL or an aborting panic. So a second process removes the directory,
//! as soon as all its users have closed a pipe.

use keel_load::child::cannot_run;
use std::fs::Permissions;
use std::io::{self, PipeWriter};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const CLEANUP: &str = r#"trap '' HUP INT TERM; while read -r _; do :; done; exec rm -rf -- "$1""#;
/// etcd allocates almost this much at once.
const FREE_MEBIBYTES_MIN: u64 = 64;

/// It must be dropped after the processes that use it.
#[derive(Debug)]
pub(crate) struct ScratchDir {
    path: PathBuf,
    in_use: Option<PipeWriter>,
    cleaner: Child,
}

impl ScratchDir {
    pub(crate) fn new() -> io::Result<ScratchDir> {
        // The members' disks may hold a user's snapshot.
        let owner_only = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("keel-sim-").permissions(owner_only).tempdir();
        let dir = dir.map_err(|error| io::Error::other(format!("{error}: set TMPDIR")))?;
        check_space(dir.path())?;
        let (closed, in_use) = io::pipe()?;
        let mut sh = Command::new("/bin/sh");
        sh.args(["-c", CLEANUP, "keel-sim"]).arg(dir.path());
        sh.stdin(closed).stdout(Stdio::null()).process_group(0);
        let cleaner = sh.spawn().map_err(|error| cannot_run(&sh, &error))?;
        Ok(ScratchDir { path: dir.keep(), in_use: Some(in_use), cleaner })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// A standard input that keeps the directory until its process has ended.
    pub(crate) fn guard(&self) -> io::Result<PipeWriter> {
        self.in_use.as_ref().expect("only `drop` takes it").try_clone()
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        self.in_use = None;
        // It prints its own errors.
        let _ = self.cleaner.wait();
    }
}

/// Fails if a temporary directory is almost full: no verdict may blame a server for that.
pub(crate) fn check_space(dir: &Path) -> io::Result<()> {
    check_space_for(dir, 0)
}

/// Fails if it would be almost full with this much more in it.
pub(crate) fn check_space_for(dir: &Path, bytes: u64) -> io::Result<()> {
    let stat = rustix::fs::statvfs(dir)?;
    let needed = FREE_MEBIBYTES_MIN + bytes.div_ceil(1 << 20);
    // A file system without a limit reports no blocks.
    if stat.f_blocks == 0 || stat.f_bavail.saturating_mul(stat.f_frsize) >> 20 >= needed {
        return Ok(());
    }
    let dir = dir.display();
    let why = format!("{dir} has less than {needed} MiB left: free space, or set TMPDIR");
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}
