//! Wakes a thread whose executor may sleep in its first turn, until that turn has run.

use keel_host::Failure;
use signal_hook::consts::SIGURG;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// The longest time that ready tasks may have to wait for a sleeping executor.
pub(super) const TIMER_INTERVAL: Duration = Duration::from_millis(10);

/// Dropped on the watched thread once that is awake; this ends the signals.
#[derive(Debug)]
pub(crate) struct WakeGuard {
    /// Locked while a signal is sent, so that the thread it is sent to still exists.
    asleep: Arc<Mutex<bool>>,
    /// Dropping it ends the other thread.
    _awake: Sender<()>,
}

impl Drop for WakeGuard {
    fn drop(&mut self) {
        *self.asleep.lock().unwrap_or_else(PoisonError::into_inner) = false;
    }
}

/// Starts a thread that interrupts the calling thread's system calls with a signal every
/// [`TIMER_INTERVAL`].
///
/// # Errors
///
/// The system's error from registering the signal or starting the thread.
pub(crate) fn interrupt_until_awake() -> Result<WakeGuard, Failure> {
    let fail = |error: io::Error| Failure::new(format!("cannot monitor a thread: {error}"));
    // Without a handler the signal is ignored and interrupts nothing.
    signal_hook::flag::register(SIGURG, Arc::default()).map_err(fail)?;
    // SAFETY: the call only returns the id of the calling thread.
    let sleeper = unsafe { libc::pthread_self() };
    let asleep = Arc::new(Mutex::new(true));
    let (awake, started) = channel();
    let seen = Arc::clone(&asleep);
    let rouse = move || {
        while let Err(RecvTimeoutError::Timeout) = started.recv_timeout(TIMER_INTERVAL) {
            let asleep = seen.lock().unwrap_or_else(PoisonError::into_inner);
            if *asleep {
                // SAFETY: the thread exists as long as `asleep` is true, and it cannot change
                // `asleep` while the lock is held.
                unsafe { libc::pthread_kill(sleeper, SIGURG) };
            }
        }
    };
    thread::Builder::new().name(String::from("keel-rouse")).spawn(rouse).map_err(fail)?;
    Ok(WakeGuard { asleep, _awake: awake })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_in_the_kernel_is_interrupted_again_and_again() {
        let asleep = interrupt_until_awake().expect("there is a signal and a thread");
        let mut none = libc::pollfd { fd: -1, events: 0, revents: 0 };
        for _ in 0..3 {
            // SAFETY: a negative descriptor is ignored, so only a signal ends this wait.
            let came = unsafe { libc::poll(&raw mut none, 1, -1) };
            let why = io::Error::last_os_error().kind();
            assert_eq!((came, why), (-1, io::ErrorKind::Interrupted));
        }
        drop(asleep);
    }
}
