//! Delays or fails a process's `fsync` and `fdatasync`, with seccomp_unotify(2).
//!
//! A thread installs the filter on itself, starts the process, which inherits it, and from then on
//! answers the notifications.

#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

use super::process::spawn_background;
use keel_load::child::OwnedProcess;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::process::Command;
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

/// How soon a change of the fault reaches the syncs that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What happens to each sync.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SyncFault {
    Delay(Duration),
    Hang,
    Fail,
}

/// Starts a process whose syncs suffer the fault that was sent last. It dies without the sender.
pub(crate) fn spawn(
    command: Command,
    fault: SyncFault,
) -> io::Result<(OwnedProcess, Sender<SyncFault>)> {
    let ((sender, changes), (report, started)) = (mpsc::channel(), mpsc::channel());
    thread::Builder::new().name(String::from("syncs")).spawn(
        move || match SyncListener::install() {
            Ok(listener) => {
                let _ = report.send(spawn_background(command));
                listener.serve(fault, &changes);
            }
            Err(error) => drop(report.send(Err(error))),
        },
    )?;
    Ok((started.recv().map_err(io::Error::other)??, sender))
}

/// Checks that this kernel, and the container if there is one, allow the filter.
pub(crate) fn probe() -> io::Result<()> {
    thread::spawn(|| SyncListener::install().map(drop)).join().expect("it does not panic")
}

/// Other systems have no such filter.
#[cfg(not(target_os = "linux"))]
type SyncListener = NoListener;

#[cfg(not(target_os = "linux"))]
enum NoListener {}

#[cfg(not(target_os = "linux"))]
impl NoListener {
    fn install() -> io::Result<NoListener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn serve(&self, _: SyncFault, _: &Receiver<SyncFault>) {
        match *self {}
    }
}

#[cfg(target_os = "linux")]
struct SyncListener(OwnedFd);

#[cfg(target_os = "linux")]
impl SyncListener {
    /// Intercepts the syncs of this thread and of its future children.
    fn install() -> io::Result<SyncListener> {
        let step = |code: u32, k: u32, jt| libc::sock_filter { code: code as u16, jt, jf: 0, k };
        // It is no security boundary, so it need not check the calling convention.
        let mut steps = [
            step(libc::BPF_LD | libc::BPF_ABS, 0, 0),
            step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fsync as u32, 2),
            step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fdatasync as u32, 1),
            step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
            step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
        ];
        let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        // As with a real disk, only a fatal signal ends the wait. Go's runtime sends many others.
        let flags =
            libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
        rustix::thread::set_no_new_privs(true)?;
        let mode = libc::SECCOMP_SET_MODE_FILTER;
        // SAFETY: `program` and its steps outlive the call, which only reads them.
        let listener = unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) };
        if listener < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the call has returned a new descriptor, which nobody else owns.
        Ok(SyncListener(unsafe { OwnedFd::from_raw_fd(listener as RawFd) }))
    }

    fn serve(&self, mut fault: SyncFault, changes: &Receiver<SyncFault>) {
        let mut waiting: VecDeque<(u64, Instant)> = VecDeque::new();
        loop {
            match changes.try_recv() {
                Ok(changed) => {
                    fault = changed;
                    continue;
                }
                Err(TryRecvError::Disconnected) => return,
                Err(TryRecvError::Empty) => {}
            }
            let left = |(_, since): &(u64, Instant)| match fault {
                SyncFault::Delay(delay) => delay.saturating_sub(since.elapsed()),
                SyncFault::Hang => Duration::MAX,
                SyncFault::Fail => Duration::ZERO,
            };
            while let Some((id, _)) = waiting.pop_front_if(|sync| left(sync).is_zero()) {
                self.respond(id, fault);
            }
            let timeout = waiting.front().map_or(POLL_INTERVAL, left).min(POLL_INTERVAL);
            waiting.extend(self.receive(timeout).map(|id| (id, Instant::now())));
        }
    }

    /// The id of the next sync; `None` after the timeout, or if its caller was interrupted.
    fn receive(&self, timeout: Duration) -> Option<u64> {
        let timeout = Timespec::try_from(timeout).expect("it is short");
        let mut polled = [PollFd::new(&self.0, PollFlags::IN)];
        retry_on_intr(|| poll(&mut polled, Some(&timeout))).ok().filter(|ready| *ready > 0)?;
        let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
        let mut sync = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
        let (listener, request) = (self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV);
        // SAFETY: this request writes one `seccomp_notif`, whose size is part of its number.
        let result = unsafe { libc::ioctl(listener, request, &raw mut sync) };
        (result == 0).then_some(sync.id)
    }

    /// Lets a sync proceed or fail. The kernel refuses that only if the caller has died.
    fn respond(&self, id: u64, fault: SyncFault) {
        let (error, flags) = match fault {
            SyncFault::Fail => (-libc::EIO, 0),
            _ => (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
        };
        let mut response = libc::seccomp_notif_resp { id, val: 0, error, flags };
        let (listener, request) = (self.0.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND);
        // SAFETY: this request reads one `seccomp_notif_resp`, whose size is part of its number.
        unsafe { libc::ioctl(listener, request, &raw mut response) };
    }
}
