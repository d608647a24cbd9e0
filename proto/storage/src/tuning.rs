//! System calls that only make the server faster. Other systems lack them, and so do sandboxes such as gVisor.
//!
//! `os` makes the calls. What happens without them is decided here, alike on all systems, so that a test on
//! Linux covers it. Durability rests on none of them, but on [`File::sync_data`]: `fdatasync` on Linux,
//! `F_FULLFSYNC` on macOS.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod unsupported;

#[cfg(target_os = "linux")]
use linux as os;
#[cfg(not(target_os = "linux"))]
use unsupported as os;

use memmap2::MmapRaw;
use std::fs::File;
use std::io::{self, ErrorKind, Seek};
use std::path::Path;
use std::sync::LazyLock;

/// The calls that a seccomp filter may forbid although it lets etcd run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each has the name of its system call")]
pub enum TuningCall {
    Mincore,
    SetPriority,
    GetRusage,
    Fadvise,
    SyncFileRange,
    IoUring,
}

/// The calls for which this process would be killed, as it is by systemd's filters. A process cannot ask what its
/// filter allows, so a child tries each one. If none can, those count that usual units forbid.
static FATAL_CALLS: LazyLock<Vec<TuningCall>> = LazyLock::new(|| {
    use TuningCall::{Fadvise, GetRusage, IoUring, Mincore, SetPriority, SyncFileRange};
    let is_fatal =
        |call: &TuningCall| os::is_fatal(*call).unwrap_or(matches!(call, Mincore | SetPriority));
    [Mincore, SetPriority, GetRusage, Fadvise, SyncFileRange, IoUring]
        .into_iter()
        .filter(is_fatal)
        .collect()
});

impl TuningCall {
    /// Whether the call returns, if only with an error.
    pub fn is_survivable(self) -> bool {
        !FATAL_CALLS.contains(&self)
    }
}

/// Finds the fatal calls now, and not at the first use: a child costs least while the process is small.
pub fn try_calls() {
    LazyLock::force(&FATAL_CALLS);
}

/// What to do with a file's dirty pages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Writeback {
    Start,
    Wait,
    StartAndWait,
}

/// The blocks of 512 bytes that a thread has read from devices, and made dirty in the page cache.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ThreadBlocks {
    pub(crate) read: usize,
    pub(crate) dirtied: usize,
}

impl ThreadBlocks {
    pub(crate) const BYTES: usize = 512;

    pub(crate) fn since(self, before: ThreadBlocks) -> ThreadBlocks {
        ThreadBlocks {
            read: self.read.wrapping_sub(before.read),
            dirtied: self.dirtied.wrapping_sub(before.dirtied),
        }
    }
}

/// Those of this thread; zero if the kernel does not count them.
pub(crate) fn thread_blocks() -> ThreadBlocks {
    os::thread_blocks().unwrap_or_default()
}

/// Sets the priority of this thread. With zero it keeps that of the process.
pub fn set_thread_niceness(niceness: i32) {
    if niceness != 0 {
        let _ = os::set_thread_niceness(niceness);
    }
}

/// Asks the kernel to read no more of a file than is requested.
pub fn disable_read_ahead(file: &File) {
    let _ = os::disable_read_ahead(file);
}

/// Asks the kernel to drop a file's clean pages from its cache.
pub(crate) fn evict(file: &File) {
    let _ = os::evict(file);
}

/// Whether a directory's file system is known not to copy on write.
pub(crate) fn overwrites_in_place(dir: &Path) -> bool {
    os::overwrites_in_place(dir).unwrap_or(false)
}

/// Reads a mapped file into the page cache. If the kernel does not, plain reads work or name the cause.
pub(crate) fn populate(map: &MmapRaw, mut file: &File) -> io::Result<()> {
    os::populate(map).or_else(|_| {
        file.rewind()?;
        io::copy(&mut file, &mut io::sink()).map(drop)
    })
}

/// Reads a file past the page cache if that is possible, and otherwise through it.
pub(crate) fn read_direct<T>(path: &Path, read: impl Fn(File) -> io::Result<T>) -> io::Result<T> {
    match os::open_direct(path).and_then(&read) {
        Err(error) if is_unavailable(&error) => read(File::open(path)?),
        result => result,
    }
}

/// Sends a part of a file to the device, without flushing the device's cache. Where that is not possible, the
/// file's next sync has more to write.
pub(crate) fn write_back(file: &File, at: u64, len: u64, how: Writeback) -> io::Result<()> {
    // To the kernel a length of zero means the rest of the file.
    if len == 0 { Ok(()) } else { if_available(|| os::write_back(file, at, len, how)) }
}

/// The kernel reports a failed write only once, so the next sync would succeed: such an error must not be
/// dropped, whatever number a network file system gives it. A call that is unavailable fails every time.
fn if_available(mut call: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    match call() {
        Err(error) if is_unavailable(&error) && call().is_err_and(|it| is_unavailable(&it)) => {
            Ok(())
        }
        result => result,
    }
}

/// How kernels, file systems and seccomp filters refuse what they do not know.
fn is_unavailable(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Unsupported | ErrorKind::InvalidInput | ErrorKind::PermissionDenied
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use libc::{EINVAL, EIO, ENOSPC, ENOSYS, EOPNOTSUPP, EPERM};

    /// The outcome of a call that fails with these errors, and then succeeds.
    fn outcome(errors: &[i32]) -> Option<i32> {
        let mut errors = errors.iter().copied().map(io::Error::from_raw_os_error);
        if_available(|| errors.next().map_or(Ok(()), Err)).err()?.raw_os_error()
    }

    #[test]
    fn a_missing_call_is_skipped_and_a_failed_write_is_reported() {
        for errno in [ENOSYS, EOPNOTSUPP, EINVAL, EPERM] {
            assert_eq!(outcome(&[errno, errno]), None);
            assert_eq!(outcome(&[errno]), Some(errno));
        }
        for errno in [EIO, ENOSPC] {
            assert_eq!(outcome(&[errno, errno]), Some(errno));
        }
    }
}
