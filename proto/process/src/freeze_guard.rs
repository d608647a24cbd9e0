//! Has the kernel kill this process if it stops running, which closes its connections.
//!
//! A thread keeps postponing a timer that sends `SIGKILL`. Unlike a timeout in the process, that also works after
//! `SIGSTOP`. The kernel ignores it for the first process of a PID namespace.

use std::io;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

/// While it exists, a process that freezes is killed.
#[derive(Debug)]
pub struct FreezeGuard {
    _release: Sender<()>,
}

impl FreezeGuard {
    /// A guard against a freeze of about this length, in whole seconds.
    ///
    /// # Errors
    ///
    /// The system has no timer or thread to spare, or is not Linux.
    pub fn new(limit: Duration) -> io::Result<FreezeGuard> {
        let (release, released) = mpsc::channel();
        timer::postpone_until(released, limit)?;
        Ok(FreezeGuard { _release: release })
    }
}

#[cfg(target_os = "linux")]
mod timer {
    use std::sync::mpsc::{Receiver, RecvTimeoutError};
    use std::time::Duration;
    use std::{io, mem, ptr, thread};

    pub(super) fn postpone_until(released: Receiver<()>, limit: Duration) -> io::Result<()> {
        let timer = KillTimer::new()?;
        timer.set(limit)?;
        let postpone = move || {
            while released.recv_timeout(limit / 10) == Err(RecvTimeoutError::Timeout)
                && timer.set(limit).is_ok()
            {}
        };
        thread::Builder::new().name(String::from("keel-freeze")).spawn(postpone).map(drop)
    }

    struct KillTimer(libc::timer_t);

    // SAFETY: a timer belongs to the process, so any thread may use its id.
    unsafe impl Send for KillTimer {}

    impl KillTimer {
        fn new() -> io::Result<KillTimer> {
            // SAFETY: it consists of integers and raw pointers.
            let mut event: libc::sigevent = unsafe { mem::zeroed() };
            event.sigev_notify = libc::SIGEV_SIGNAL;
            event.sigev_signo = libc::SIGKILL;
            let mut id = ptr::null_mut();
            // SAFETY: both pointers are valid during the call.
            match unsafe { libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut id) }
            {
                0 => Ok(KillTimer(id)),
                _ => Err(io::Error::last_os_error()),
            }
        }

        fn set(&self, delay: Duration) -> io::Result<()> {
            // SAFETY: it consists of integers.
            let mut times: libc::itimerspec = unsafe { mem::zeroed() };
            times.it_value.tv_sec = delay.as_secs().try_into().map_err(io::Error::other)?;
            // SAFETY: the timer exists, and the pointer for its old value may be null.
            match unsafe { libc::timer_settime(self.0, 0, &raw const times, ptr::null_mut()) } {
                0 => Ok(()),
                _ => Err(io::Error::last_os_error()),
            }
        }
    }

    impl Drop for KillTimer {
        fn drop(&mut self) {
            // SAFETY: the timer exists, and is not used again.
            unsafe { libc::timer_delete(self.0) };
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod timer {
    use std::io;
    use std::sync::mpsc::Receiver;
    use std::time::Duration;

    pub(super) fn postpone_until(_: Receiver<()>, _: Duration) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
