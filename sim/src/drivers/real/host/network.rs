//! A network namespace with nothing but loopback. No process outside can connect to its ports, or listen on them.

#![cfg_attr(not(target_os = "linux"), allow(unused_imports))]

use keel_load::deadline::Deadline;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use std::cell::Cell;
use std::os::fd::AsRawFd;
use std::time::Duration;
use std::{fs, io, mem};

thread_local! {
    static IS_PRIVATE: Cell<bool> = const { Cell::new(false) };
}

/// Moves this thread into such a network for good, unless it is there. The threads and processes that it starts follow.
pub(crate) fn enter_private() -> io::Result<()> {
    if !IS_PRIVATE.get() {
        enter_new()?;
        IS_PRIVATE.set(true);
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn enter_new() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn enter_new() -> io::Result<()> {
    // Root needs no user namespace, and could not mount loop devices in one.
    match unshare(rustix::thread::UnshareFlags::NEWNET) {
        Err(Errno::PERM) => enter_with_user_namespace()?,
        result => result?,
    }
    start_loopback()
}

/// The user keeps their ids, so their program sees no difference.
#[cfg(target_os = "linux")]
fn enter_with_user_namespace() -> io::Result<()> {
    use rustix::thread::UnshareFlags;
    use tikv_jemalloc_ctl::background_thread;
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    // The kernel refuses a process with several threads. Where jemalloc has none, both calls fail and do no harm.
    let _ = background_thread::write(false);
    // A thread that was joined a moment ago still counts.
    let deadline = Deadline::new(Duration::from_secs(5), Duration::from_millis(10));
    let entered = loop {
        match unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNET) {
            Err(Errno::INVAL) if deadline.tick_blocking() => {}
            result => break result,
        }
    };
    let _ = background_thread::write(true);
    entered?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
}

#[cfg(target_os = "linux")]
fn unshare(namespaces: rustix::thread::UnshareFlags) -> Result<(), Errno> {
    // SAFETY: only `FILES` would part threads from descriptors that they own, and no caller passes it.
    unsafe { rustix::thread::unshare_unsafe(namespaces) }
}

#[cfg(target_os = "linux")]
fn start_loopback() -> io::Result<()> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
    let socket = socket_with(AddressFamily::INET, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    // SAFETY: an `ifreq` has only numbers and raw pointers, which may be zero.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    request.ifr_name[..2].copy_from_slice(&b"lo".map(|letter| letter as libc::c_char));
    request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;
    let set_flags = libc::SIOCSIFFLAGS as libc::Ioctl;
    // SAFETY: this request reads one `ifreq`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), set_flags, &raw const request) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
