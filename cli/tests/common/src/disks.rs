//! File systems that fail as disks do. Each is removed when it is dropped.

use crate::cannot_run;
use crate::files::{self, temp_dir};
use keel_sim::internal::real::TmpfsVolume;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

pub use keel_sim::internal::real::{DiskLayer, FreezableDisk};

/// The volume of the action `limit-disk`, at a new directory.
pub fn small_disk(at: &Path, bytes: u64) -> TmpfsVolume {
    files::create_dir_all(at);
    let volume = TmpfsVolume::mount(at).unwrap_or_else(|why| cannot_run(why));
    volume.resize(Some(bytes)).expect("a mounted volume can be resized");
    volume
}

/// The disk of the action `freeze-disk`.
pub fn freezable_disk() -> FreezableDisk {
    FreezableDisk::mount().unwrap_or_else(|why| cannot_run(why))
}

/// A disk whose file system, btrfs, detects when the device returns other data than was written:
/// such a block cannot be read any more.
pub struct ChecksummedDisk {
    dir: TempDir,
}

impl ChecksummedDisk {
    /// Makes and mounts one.
    pub fn mount() -> ChecksummedDisk {
        let disk = ChecksummedDisk { dir: temp_dir() };
        files::create_dir_all(disk.path());
        // A single copy of all data: with two, the file system would repair the block.
        let made = run("truncate", &["-s", "300M"], &[&disk.image()])
            && run("mkfs.btrfs", &["-q", "-m", "single", "-d", "single"], &[&disk.image()])
            && disk.attach();
        if !made {
            cannot_run("btrfs cannot be made here (btrfs-progs), or this user may not mount it");
        }
        disk
    }

    /// Where it is mounted.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }

    fn image(&self) -> PathBuf {
        self.dir.path().join("image")
    }

    fn attach(&self) -> bool {
        run("mount", &["-o", "loop"], &[&self.image(), &self.path()])
    }

    /// Changes a byte on the device, in every block that contains `bytes`.
    pub fn damage(&self, bytes: &[u8]) {
        const BLOCK: usize = 4096;
        assert!(run("umount", &[], &[&self.path()]), "no process uses it");
        let image = files::read(self.image());
        let device = File::options().write(true).open(self.image()).expect("it can be written");
        // Nearly all blocks are empty, and a search byte by byte is slow.
        let used = image.chunks(BLOCK).enumerate().filter(|(_, block)| *block != [0; BLOCK]);
        let offsets = used.flat_map(|(nth, _)| nth * BLOCK..(nth + 1) * BLOCK);
        let mut blocks = 0;
        for at in offsets.filter(|at| image[*at..].starts_with(bytes)) {
            device.write_all_at(&[image[at] ^ 1], at as u64).expect("it can be written");
            blocks += 1;
        }
        assert!(blocks > 0, "they are on the device");
        assert!(self.attach(), "it can be mounted again");
    }
}

impl Drop for ChecksummedDisk {
    fn drop(&mut self) {
        // A killed server may not be gone yet.
        run("umount", &["--lazy"], &[&self.path()]);
    }
}

fn run(program: &str, flags: &[&str], paths: &[&Path]) -> bool {
    let output = Command::new(program).args(flags).args(paths).output();
    output.is_ok_and(|output| output.status.success())
}
