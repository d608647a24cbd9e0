//! File systems with a given amount of room.

use keel_testing::files;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileSystemKind {
    Ext4,
    Xfs,
    Btrfs,
    Tmpfs,
}

/// It is removed when dropped.
pub(super) struct SizedVolume {
    dir: TempDir,
    room: u64,
}

impl SizedVolume {
    /// A new file system in which any user has `room` bytes.
    pub(super) fn mount(kind: FileSystemKind, room: u64) -> io::Result<SizedVolume> {
        // The system's temporary directory may be in memory.
        let volume = SizedVolume { dir: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?, room };
        files::create_dir_all(volume.path());
        match kind {
            FileSystemKind::Ext4 => volume.mount_image("mkfs.ext4 -q -b 4096")?,
            FileSystemKind::Xfs => volume.mount_image("mkfs.xfs -q")?,
            FileSystemKind::Btrfs => volume.mount_image("mkfs.btrfs -q")?,
            FileSystemKind::Tmpfs => {
                volume.run(&format!("mount -t tmpfs -o size={room} tmpfs mounted"))?
            }
        }
        fs::set_permissions(volume.path(), Permissions::from_mode(0o777))?;
        Ok(volume)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    pub(super) fn used(&self) -> u64 {
        self.room.saturating_sub(self.available())
    }

    /// File systems have a least size and an overhead, so the image is larger, and a file takes the excess.
    fn mount_image(&self, make: &str) -> io::Result<()> {
        File::create(self.dir.path().join("image"))?.set_len(self.room * 5 / 4 + (256 << 20))?;
        self.run(&format!("{make} image && mount -o loop image mounted"))?;
        let ballast = File::create(self.path().join("ballast"))?;
        fallocate(&ballast, FallocateFlags::empty(), 0, self.available() - self.room)?;
        ballast.sync_all()
    }

    fn available(&self) -> u64 {
        let space = statvfs(self.path()).expect("a mounted volume can be measured");
        space.f_bavail * space.f_frsize
    }

    fn run(&self, line: &str) -> io::Result<()> {
        let output = Command::new("sh").args(["-c", line]).current_dir(&self.dir).output()?;
        match output.status.success() {
            true => Ok(()),
            false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim())),
        }
    }
}

impl Drop for SizedVolume {
    fn drop(&mut self) {
        // It fails only if nothing was mounted.
        let _ = self.run("umount --lazy mounted");
    }
}
