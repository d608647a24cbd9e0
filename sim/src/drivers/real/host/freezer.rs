//! A disk that stalls whichever way a process writes to it, io_uring included. It needs root.
//!
//! It is an ext4 on a loop device whose image lies on a second ext4. Either of them can be frozen.
//!
//! Not even SIGKILL ends a process that waits for a frozen file system. So a second process, the keeper,
//! does all freezing, and thaws when its input ends, however this process has ended. It names the file
//! systems by descriptors: a path that was unmounted meanwhile would mean one of the machine's own.

use super::scratch::ScratchDir;
use keel_load::child::cannot_run;
use std::io::{self, BufRead, BufReader, Lines, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

/// It answers its start and each command with `ok`, or with an error.
const KEEPER: &str = r#"
exec 3<&- 4<&- 5>&2 2>&1
PATH=$PATH:/usr/sbin:/sbin
trap '' HUP INT PIPE TERM
attach() {
    mkdir "$1" && truncate -s "$3" "$2" &&
        mkfs.ext4 -q -m 0 -b 4096 -N 8192 -E lazy_itable_init,lazy_journal_init "$2" &&
        mount -n -o loop,noatime,lazytime,noinit_itable "$2" "$1"
}
if attach outer outer.img 17G && attach inner outer/inner.img 16G; then
    exec 3<outer 4<inner
    echo ok
    while read -r option descriptor; do fsfreeze "$option" "/proc/self/fd/$descriptor" && echo ok; done
    exec 2>/dev/null
    fsfreeze --unfreeze /proc/self/fd/3
    fsfreeze --unfreeze /proc/self/fd/4
fi
umount -n --lazy inner outer 2>/dev/null
"#;

/// What is frozen. The numbers are the keeper's descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskLayer {
    /// Writes to the page cache go on; syncs and direct writes wait.
    Device = 3,
    /// Every write waits, as during a backup with `fsfreeze`.
    FileSystem = 4,
}

/// A disk in a temporary directory. It is thawed and removed when this is dropped.
#[derive(Debug)]
pub struct FreezableDisk {
    keeper: Child,
    answers: Lines<BufReader<ChildStdout>>,
    frozen: Option<DiskLayer>,
    dir: ScratchDir,
}

impl FreezableDisk {
    /// Creates an empty one.
    pub fn mount() -> io::Result<FreezableDisk> {
        let dir = ScratchDir::new()?;
        let mut sh = Command::new("/bin/sh");
        sh.args(["-c", KEEPER]).current_dir(dir.path()).process_group(0);
        sh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(dir.guard()?);
        let mut keeper = sh.spawn().map_err(|error| cannot_run(&sh, &error))?;
        // Its copy of the guard would block the removal after an error.
        drop(sh);
        let answers = BufReader::new(keeper.stdout.take().expect("it is piped")).lines();
        let mut disk = FreezableDisk { keeper, answers, frozen: None, dir };
        disk.read_answer().map(|()| disk)
    }

    /// Where it is mounted.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("inner")
    }

    /// The file with the blocks of its device.
    #[must_use]
    pub fn image(&self) -> PathBuf {
        self.dir.path().join("outer/inner.img")
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    /// Freezes one layer. That writes its dirty pages, so the other one is thawed first.
    pub fn freeze(&mut self, layer: DiskLayer) -> io::Result<()> {
        if self.frozen != Some(layer) {
            self.thaw()?;
            self.fsfreeze("--freeze", layer)?;
            self.frozen = Some(layer);
        }
        Ok(())
    }

    /// Lets all that waits proceed.
    pub fn thaw(&mut self) -> io::Result<()> {
        self.frozen.take().map_or(Ok(()), |layer| self.fsfreeze("--unfreeze", layer))
    }

    fn fsfreeze(&mut self, option: &str, layer: DiskLayer) -> io::Result<()> {
        writeln!(self.keeper.stdin.as_ref().expect("it is piped"), "{option} {}", layer as u8)?;
        self.read_answer()
    }

    fn read_answer(&mut self) -> io::Result<()> {
        let answer = self.answers.next().ok_or(io::ErrorKind::UnexpectedEof)??;
        if answer == "ok" { Ok(()) } else { Err(io::Error::other(answer)) }
    }
}

impl Drop for FreezableDisk {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.keeper.wait();
    }
}

/// Checks that this user may mount and freeze, and has the tools.
pub(crate) fn probe() -> io::Result<()> {
    FreezableDisk::mount()?.freeze(DiskLayer::FileSystem)
}
