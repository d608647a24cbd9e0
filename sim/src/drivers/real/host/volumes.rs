//! File systems whose size can change: each is a tmpfs in a user and mount namespace of its own. So it
//! needs no privileges, nobody else sees it, and it vanishes with its last process.

use super::process::{output_of, spawn_background};
use super::scratch::ScratchDir;
use keel_load::child::OwnedProcess;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const MOUNT: &str = r#"mount -t tmpfs -o mode=700 keel-sim "$1" && echo && exec sleep infinity"#;
/// A tmpfs cannot shrink below its contents, which may grow between a look and the change.
const RESIZE_ATTEMPTS: u64 = 8;
const PAGE_BYTES: u64 = 4096;

/// A mounted tmpfs. It does not outlive the thread that has mounted it.
#[derive(Debug)]
pub struct TmpfsVolume {
    /// Keeps the namespaces while the member is down.
    holder: OwnedProcess,
    path: PathBuf,
}

impl TmpfsVolume {
    /// Mounts it on a directory.
    pub fn mount(path: &Path) -> io::Result<TmpfsVolume> {
        let (output, writer) = io::pipe()?;
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", MOUNT, "keel-sim"]).arg(path);
        unshare.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        let holder = spawn_background(unshare)?;
        match BufReader::new(output).lines().next().transpose()? {
            Some(line) if line.is_empty() => Ok(TmpfsVolume { holder, path: path.canonicalize()? }),
            error => Err(io::Error::other(error.unwrap_or_default())),
        }
    }

    /// The words before a command that is to see the volume.
    #[must_use]
    pub fn enter(&self) -> Vec<String> {
        let target = format!("--target={}", self.holder.id());
        let words = ["nsenter", &target, "--user", "--mount", "--preserve-credentials", "--wd"];
        words.map(String::from).to_vec()
    }

    /// Where this process finds the files.
    #[must_use]
    pub fn path_from_outside(&self) -> PathBuf {
        let mut path = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        path.as_mut_os_string().push(&self.path);
        path
    }

    /// Sets the size, to no less than the contents. Without a size it may take half of the memory.
    pub fn resize(&self, bytes: Option<u64>) -> io::Result<()> {
        let Some(bytes) = bytes else { return self.remount("50%") };
        let attempt = |nth: u64| {
            let stat = rustix::fs::statvfs(self.path_from_outside())?;
            let used = (stat.f_blocks - stat.f_bfree) * stat.f_frsize;
            let slack = PAGE_BYTES * ((1 << (2 * nth)) - 1);
            // A size of zero would mean no limit.
            self.remount(&bytes.max(used + slack).max(1).to_string())
        };
        (1..RESIZE_ATTEMPTS).fold(attempt(0), |result, nth| result.or_else(|_| attempt(nth)))
    }

    fn remount(&self, size: &str) -> io::Result<()> {
        let enter = self.enter();
        let mut mount = Command::new(&enter[0]);
        mount.args(&enter[1..]).args(["mount", "-n", "-o", &format!("remount,size={size}")]);
        // With a source, `mount` does not repeat the old options, whose user id is not valid here.
        output_of(mount.arg("keel-sim").arg(&self.path)).map(drop)
    }
}

/// Checks that this user may create the namespaces, and has the tools.
pub(crate) fn probe() -> io::Result<()> {
    let dir = ScratchDir::new()?;
    TmpfsVolume::mount(dir.path())?.resize(Some(0))
}
