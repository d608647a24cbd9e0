//! The tuning calls of Linux.

use super::{ThreadBlocks, TuningCall, Writeback};
use memmap2::MmapRaw;
use rustix::fs::{Advice, fadvise, statfs};
use rustix::process::{DumpableBehavior, Resource, Rlimit, set_dumpable_behavior, setrlimit};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// ext4, XFS and tmpfs, as `statfs` names them.
const OVERWRITE_IN_PLACE: [i128; 3] = [0xef53, 0x5846_5342, 0x0102_1994];

pub(super) fn thread_blocks() -> io::Result<ThreadBlocks> {
    check(TuningCall::GetRusage)?;
    // SAFETY: zeros are a valid value of a structure of numbers, and the call writes only to it.
    let (result, usage) = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage), usage)
    };
    match result {
        0 => {
            Ok(ThreadBlocks { read: usage.ru_inblock as usize, dirtied: usage.ru_oublock as usize })
        }
        _ => Err(io::Error::last_os_error()),
    }
}

/// Whether a child of this thread is killed for a call.
pub(super) fn is_fatal(call: TuningCall) -> io::Result<bool> {
    if !has_seccomp_filter().unwrap_or(true) {
        return Ok(false);
    }
    // Unlike `fork`, this runs no handlers and sends no SIGCHLD, so a program that embeds the server sees nothing.
    // SAFETY: without flags the child has a copy of all memory. It makes only system calls and then exits, so it
    // needs no lock that another thread may have held.
    let child = match unsafe {
        libc::syscall(libc::SYS_clone, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize)
    } {
        -1 => return Err(io::Error::last_os_error()),
        0 => try_and_exit(call),
        child => child as libc::pid_t,
    };
    let mut status = 0;
    // SAFETY: the call writes only to `status`.
    while unsafe { libc::waitpid(child, &raw mut status, libc::__WALL) } != child {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(status != 0)
}

fn try_and_exit(call: TuningCall) -> ! {
    // Its death must leave no core dump.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // SAFETY: each call gets an invalid first argument and no memory, so it fails without an effect.
    unsafe {
        let attempt = |number| {
            _ = libc::syscall(number, -2_isize, 0_usize, 0_usize, 0_usize, 0_usize, 0_usize)
        };
        match call {
            TuningCall::Mincore => attempt(libc::SYS_mincore),
            TuningCall::SetPriority => attempt(libc::SYS_setpriority),
            TuningCall::GetRusage => attempt(libc::SYS_getrusage),
            // The names of these two differ between architectures.
            TuningCall::Fadvise => _ = libc::posix_fadvise(-1, 0, 0, 0),
            TuningCall::SyncFileRange => _ = libc::sync_file_range(-1, 0, 0, 0),
            TuningCall::IoUring => {
                attempt(libc::SYS_io_uring_setup);
                attempt(libc::SYS_io_uring_register);
                attempt(libc::SYS_io_uring_enter);
            }
        }
        libc::_exit(0)
    }
}

/// Fails as a filter would that refuses the call, if this one kills for it.
fn check(call: TuningCall) -> io::Result<()> {
    if call.is_survivable() { Ok(()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}

/// It reads a file, since the filter may forbid `prctl`.
fn has_seccomp_filter() -> io::Result<bool> {
    let status = std::fs::read("/proc/thread-self/status")?;
    // The thread's name in it may be any bytes.
    Ok(String::from_utf8_lossy(&status)
        .lines()
        .filter_map(|line| line.strip_prefix("Seccomp:"))
        .any(|mode| mode.trim() != "0"))
}

/// On other systems this call would apply to the whole process.
pub(super) fn set_thread_niceness(niceness: i32) -> io::Result<()> {
    check(TuningCall::SetPriority)?;
    Ok(rustix::process::setpriority_process(None, niceness)?)
}

pub(super) fn disable_read_ahead(file: &File) -> io::Result<()> {
    check(TuningCall::Fadvise)?;
    Ok(fadvise(file, 0, None, Advice::Random)?)
}

pub(super) fn evict(file: &File) -> io::Result<()> {
    check(TuningCall::Fadvise)?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

pub(super) fn overwrites_in_place(dir: &Path) -> io::Result<bool> {
    Ok(OVERWRITE_IN_PLACE.contains(&statfs(dir)?.f_type.into()))
}

/// Needs Linux 5.14.
pub(super) fn populate(map: &MmapRaw) -> io::Result<()> {
    map.advise(memmap2::Advice::WillNeed)?;
    map.advise(memmap2::Advice::PopulateRead)
}

pub(super) fn open_direct(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path)
}

pub(super) fn write_back(file: &File, at: u64, len: u64, how: Writeback) -> io::Result<()> {
    check(TuningCall::SyncFileRange)?;
    let at = libc::off64_t::try_from(at).map_err(io::Error::other)?;
    let len = libc::off64_t::try_from(len).map_err(io::Error::other)?;
    let flags = match how {
        Writeback::Start => libc::SYNC_FILE_RANGE_WRITE,
        Writeback::Wait => libc::SYNC_FILE_RANGE_WAIT_BEFORE,
        Writeback::StartAndWait => libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER,
    };
    loop {
        // SAFETY: the descriptor is open, since `file` is borrowed; the call takes no memory.
        let result = unsafe { libc::sync_file_range(file.as_raw_fd(), at, len, flags) };
        match io::Error::last_os_error() {
            _ if result == 0 => return Ok(()),
            error if error.kind() == io::ErrorKind::Interrupted => {}
            error => return Err(error),
        }
    }
}
