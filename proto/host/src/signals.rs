//! Handles SIGTERM and SIGINT while no server does: they end the process at once, which is safe for
//! a member's files at any time. That is the kernel's default, too, but not for the first process
//! of a container, nor if the signals were handled before.

use super::{Failure, Logger};
use signal_hook::SigId;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag::{
    register_conditional_default, register_conditional_shutdown, register_usize,
};
use signal_hook::iterator::Signals;
use signal_hook::low_level::raise;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::thread;

/// Whether no server handles the signals: one flag for the process, since signals are its own.
static UNHANDLED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// The log for a signal that ends the process, until a server handles them.
static LOGGER: Mutex<Option<Logger>> = Mutex::new(None);

/// The signal that has arrived, or zero.
static ARRIVED: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// The id of a container's first process, for which the kernel has no default action.
const FIRST: u32 = 1;

/// From now on both signals end the process.
///
/// # Errors
///
/// The system's error.
pub fn exit_on_signals() -> Result<(), Failure> {
    static REGISTERED: OnceLock<()> = OnceLock::new();
    UNHANDLED.store(true, Ordering::SeqCst);
    if REGISTERED.set(()).is_ok() {
        for signal in [SIGTERM, SIGINT] {
            let fail = |error| Failure::new(format!("cannot handle signals: {error}"));
            register(signal).map_err(fail)?;
        }
    }
    Ok(())
}

/// From now on both signals end the process after a line in this log.
///
/// # Errors
///
/// The system's error.
pub fn log_and_exit_on_signals(logger: Logger) -> Result<(), Failure> {
    let fail = |error| Failure::new(format!("cannot handle signals: {error}"));
    exit_on_signals()?;
    *LOGGER.lock().unwrap_or_else(PoisonError::into_inner) = Some(logger);
    for signal in [SIGTERM, SIGINT] {
        register_usize(signal, Arc::clone(&ARRIVED), signal as usize).map_err(fail)?;
    }
    let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(fail)?;
    let body = move || {
        signals.forever().next();
        exit_if_signalled();
    };
    thread::Builder::new().name(String::from("keel-exit")).spawn(body).map_err(fail)?;
    UNHANDLED.store(false, Ordering::SeqCst);
    Ok(())
}

/// From now on the caller handles both signals.
pub fn disable_exit_on_signals() {
    // The caller may have missed one, and the thread that logs it may not have run yet.
    exit_if_signalled();
    UNHANDLED.store(false, Ordering::SeqCst);
}

/// Whether one of the signals has arrived since [`log_and_exit_on_signals`], whoever has handled it.
#[must_use]
pub fn has_arrived() -> bool {
    ARRIVED.load(Ordering::SeqCst) != 0
}

/// Ends the process if a signal has arrived. Later ones are no longer logged here.
fn exit_if_signalled() {
    let mut logger = LOGGER.lock().unwrap_or_else(PoisonError::into_inner);
    let (Some(logger), signal @ (SIGTERM | SIGINT)) =
        (logger.take(), ARRIVED.load(Ordering::SeqCst) as i32)
    else {
        return;
    };
    // If the log stalls, a second signal does not wait for it.
    UNHANDLED.store(true, Ordering::SeqCst);
    let name = if signal == SIGTERM { "terminated" } else { "interrupt" };
    logger.info("received signal; shutting down", &[("signal", name.into())]);
    logger.flush();
    // It fails only for a number that is no signal.
    let _ = raise(signal);
}

fn register(signal: i32) -> io::Result<SigId> {
    let unhandled = Arc::clone(&UNHANDLED);
    match std::process::id() {
        // The exit code that a shell reports for a process ended by a signal.
        FIRST => register_conditional_shutdown(signal, 128 + signal, unhandled),
        _ => register_conditional_default(signal, unhandled),
    }
}
